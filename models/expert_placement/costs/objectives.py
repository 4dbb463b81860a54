"""Cost functions of an expert placement: GPU loads, traffic, dispatch fan-out and moves.

A placement `placed` [L, G, c] holds one of E experts, or -1, in each of c slots of G GPUs in L
layers; `slots` [G, c] is one layer of it. An expert in several slots has *replicas*, and a slot's
*share* is the fraction of its expert's tokens that it takes. Loads are in tokens. A layer's *peak*
is the maximum over its GPUs of load / speed. A *step* is one of T recorded batches or time windows.

The objectives `load`, `step_load` and `activated_experts` are sums of peaks. `affinity` is the cost
of the tokens that change GPU between layers, and `max_link` that of the worst pair of GPUs only.
`fan_out` counts the GPUs or nodes that a token reaches. `distance` is the cost of a token's path
from its attention GPU via its expert to the next layer's attention GPU.

`total_cost` is the objective: the sum of `layer_costs`, which selects the formula, plus a penalty
for `moves` from the current placement. The functions that it calls also take a stack of placements
[..., L, G, c], and keep its leading axes. `gpu_loads` and `link_traffic` serve the reports.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.view import View, holdings


def by_expert(placed: IntArray, experts: int, amounts: FloatArray | None = None) -> NDArray[Any]:
    """Return [n, E]: each expert's number of replicas in each row of `placed` [n, ...].

    If `amounts` gives a number for each slot, return its sum over the replicas instead.
    """
    # One bincount serves all rows: each row has E + 1 bins, of which the first takes empty slots.
    row_count = len(placed)
    bins_per_row = experts + 1
    bins = placed.reshape(row_count, -1) + 1 + bins_per_row * np.arange(row_count)[:, None]
    slot_amounts = None if amounts is None else amounts.ravel()
    sums = np.bincount(bins.ravel(), slot_amounts, row_count * bins_per_row)
    return sums.reshape(row_count, bins_per_row)[:, 1:]


def by_layer(placed: IntArray, experts: int, amounts: FloatArray | None = None) -> NDArray[Any]:
    """Return [..., E]: the result of `by_expert` for each layer of `placed` [..., G, c]."""
    layers = placed.reshape(-1, *placed.shape[-2:])
    return by_expert(layers, experts, amounts).reshape(*placed.shape[:-2], experts)


def slot_loads(
    weights: FloatArray, placed: IntArray, shares: FloatArray | None = None
) -> FloatArray:
    """Return the load [n, G, c] of each slot of n layers, whose experts have `weights` [n, E].

    An expert's weight is divided among its replicas in proportion to `shares`, or else equally.
    """
    experts = weights.shape[1]
    if shares is not None:
        shares = shares.reshape(placed.shape)
    share_sums = by_layer(placed, experts, shares)
    load_per_share = weights / np.where(share_sums > 0, share_sums, 1)

    # Look up each slot's expert by its flat index into `load_per_share`.
    layer_offsets = np.arange(0, share_sums.size, experts).reshape(*placed.shape[:-2], 1, 1)
    loads = load_per_share.take(layer_offsets + placed)
    if shares is not None:
        loads = loads * shares
    return np.where(placed < 0, 0.0, loads)


def peaks(
    weights: FloatArray, placed: IntArray, speed: FloatArray, shares: FloatArray | None = None
) -> FloatArray:
    """Return the peak load [n] of each layer: the maximum over GPUs of load / speed."""
    return np.asarray((slot_loads(weights, placed, shares).sum(axis=-1) / speed).max(axis=-1))


def shares_of(view: View, placed: IntArray, planned: FloatArray | None = None) -> FloatArray | None:
    """Return the slots' shares under the engine's replica rule, or without one the `planned`.

    `None` stands for equal shares.
    """
    return planned if view.rule is None else view.rule.shares(placed)


def split_peaks(view: View, weights: FloatArray, placed: IntArray) -> FloatArray:
    """Return the `peaks` [n] under the engine's replica rule, or without one for equal shares."""
    return peaks(weights, placed, view.speed, shares_of(view, placed))


def step_peaks(
    steps: FloatArray, slots: IntArray, shares: FloatArray, speed: FloatArray
) -> FloatArray:
    """Return one layer's peak [T] in each of the `steps` [T, E], given its `shares` [G, c]."""
    # With the GPUs as the first axis, the maximum is taken over long contiguous rows.
    slots = np.moveaxis(slots, -2, 0)
    load_per_token = np.ascontiguousarray(np.moveaxis(shares / speed[:, None], -2, 0))
    expert_tokens = steps.T.take(slots, axis=0)

    # [G, ..., 1, c] @ [G, ..., c, T] sums over the slots of each GPU.
    loads = load_per_token[..., None, :] @ expert_tokens
    return np.asarray(loads.max(axis=0)[..., 0, :])


def peaks_by_step(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> FloatArray:
    """Return [L, T]: each layer's `step_peaks` with these `shares`; `None` means equal."""
    # Splitting one token per expert gives shares that sum to 1.
    shares = slot_loads(np.ones((view.layers, view.experts)), placed, shares)

    layer_peaks = []
    for layer in range(view.layers):
        slots = placed[..., layer, :, :]
        layer_shares = shares[..., layer, :, :]
        layer_peaks.append(step_peaks(routing.by_step(layer), slots, layer_shares, view.speed))
    return np.stack(layer_peaks, axis=-2)


def step_loads(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> FloatArray:
    """Return [L]: the sum of `peaks_by_step` over the steps."""
    return np.asarray(peaks_by_step(view, routing, placed, shares).sum(axis=-1))


def expert_gpus(placed: IntArray, experts: int) -> IntArray:
    """Return [L, E]: the GPU of each expert, or of its first replica."""
    return np.asarray(holdings(placed, experts).argmax(axis=-2))


def moves(view: View, placed: IntArray) -> IntArray:
    """Count [L, G] the experts that a GPU needs and does not hold in the current placement."""
    return np.asarray((holdings(placed, view.experts) & ~view.held).sum(axis=-1))


def dispatch(view: View, demand: FloatArray, slots: IntArray) -> tuple[FloatArray, FloatArray]:
    """Send tokens to the nearest replicas: on their GPU, else in their node, else anywhere.

    `demand` [G, E] are the tokens on each GPU for each expert. Returns the traffic [G, G] from GPU
    to GPU, and the tokens [G, E] that each GPU serves. This is the order of GRACE-MoE
    (arXiv 2509.25041), in expectation.
    """
    # [G, E]: the replicas of each expert on a GPU, and in that GPU's node.
    replicas = by_layer(slots[..., None, :], view.experts).astype(np.float64)
    same_node = (view.node[:, None] == view.node).astype(np.float64)
    node_replicas = same_node @ replicas

    # Divide the demand by the distance to the nearest replica.
    local_demand = np.where(replicas > 0, demand, 0.0)
    remote_demand = np.where(node_replicas == 0, demand, 0.0)
    node_demand = demand - local_demand - remote_demand

    # A GPU receives tokens in proportion to its replicas.
    node_share = replicas / np.maximum(node_replicas, 1)
    remote_share = replicas / replicas.sum(axis=-2, keepdims=True)

    local_traffic = np.eye(view.gpus) * local_demand.sum(axis=-1, keepdims=True)
    node_traffic = same_node * (node_demand @ node_share.mT)
    traffic = local_traffic + node_traffic + remote_demand @ remote_share.mT

    from_node = (same_node @ node_demand) * node_share
    from_other_nodes = remote_demand.sum(axis=-2, keepdims=True) * remote_share
    return traffic, local_demand + from_node + from_other_nodes


def token_locations(view: View, slots: IntArray, served: FloatArray | None = None) -> FloatArray:
    """Return [G, E]: the fraction of each expert's tokens that is on each GPU after a layer.

    The fractions follow the tokens `served` [G, E] by `dispatch`. If these are not given, or an
    expert has none, they follow its replicas.
    """
    amounts = by_layer(slots[..., None, :], view.experts)
    if served is not None:
        amounts = np.where(served.any(axis=-2, keepdims=True), served, amounts)
    return np.asarray(amounts / amounts.sum(axis=-2, keepdims=True))


def chain_traffic(view: View, routing: Routing, placed: IntArray) -> FloatArray:
    """Return the tokens [L - 1, G, G] from GPU to GPU if each goes straight to its next expert."""
    # Without replicas, the traffic is H[l] @ transitions[l] @ H[l + 1].T for 0/1 holdings H.
    has_no_replicas = ((placed >= 0).sum(axis=(-2, -1)) == view.experts).all()
    if has_no_replicas:
        holds = holdings(placed, view.experts).astype(np.float64)
        return np.asarray(holds[..., :-1, :, :] @ routing.transitions @ holds[..., 1:, :, :].mT)

    # With replicas, the location of an expert's tokens depends on the layer before.
    traffic = np.zeros((*placed.shape[:-3], view.layers - 1, view.gpus, view.gpus))
    layers = np.moveaxis(placed, -3, 0)
    locations = token_locations(view, layers[0])
    for layer, counts in enumerate(routing.transitions):
        traffic[..., layer, :, :], served = dispatch(view, locations @ counts, layers[layer + 1])
        locations = token_locations(view, layers[layer + 1], served)
    return traffic


def _parts_reached(chosen: NDArray[Any], part: IntArray) -> tuple[NDArray[Any], NDArray[np.bool_]]:
    """Return each token's sorted parts [tokens, k], and a mask that marks every part once.

    `chosen` [tokens, k] are expert ids, padded with -1. `part` [E] is each expert's GPU or node.
    """
    # The padding selects the appended last entry, the part -1, which the mask never marks.
    padded = np.insert(part, part.shape[-1], -1, axis=-1).astype(np.int16)
    parts = np.sort(padded.take(chosen, axis=-1))
    return parts, np.diff(parts, prepend=np.int16(-1)) > 0


def tokens_reaching(chosen: NDArray[Any], part: IntArray) -> IntArray:
    """Count, for each GPU or node, the tokens of `chosen` [tokens, k] with an expert on it.

    `part` [E] is the GPU or node of each expert.
    """
    parts, is_first = _parts_reached(chosen, part)
    return np.bincount(parts[is_first], minlength=part.max() + 1)


def fan_out(routing: Routing, part: IntArray) -> FloatArray:
    """Return [L]: the distinct GPUs or nodes that a token reaches, summed over the tokens.

    `part` [L, E] is the GPU or node of each expert.
    """
    counts = []
    for layer in range(part.shape[-2]):
        _, is_first = _parts_reached(routing.records[:, layer], part[..., layer, :])
        counts.append(is_first.sum(axis=(-2, -1)))
    return np.stack(counts, axis=-1, dtype=np.float64)


def layer_costs(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None = None
) -> FloatArray:
    """Return the objective without the move penalty, by layer or by pair of layers."""
    objective = view.fields.objective
    if objective == "step_load":
        return step_loads(view, routing, placed, shares_of(view, placed, shares))

    if view.fields.balances:  # `load` or `activated_experts`
        return peaks(routing.weights, placed, view.speed, shares_of(view, placed, shares))

    if objective == "distance":
        # `detour` [L, G] is the length of a token's path if its expert is on a given GPU.
        loads = slot_loads(routing.loads, placed).sum(axis=-1)
        return np.asarray((loads * view.detour).sum(axis=-1))

    if objective == "fan_out":
        gpu_of = expert_gpus(placed, view.experts)
        level_costs = [cost * fan_out(routing, part[gpu_of]) for cost, part in view.fan_out_levels]
        return np.asarray(sum(level_costs))

    link_costs = chain_traffic(view, routing, placed) * view.distance
    if objective == "affinity":
        return np.asarray(link_costs.sum(axis=(-2, -1)))
    return np.asarray(link_costs.max(axis=(-2, -1)))  # `max_link`


def total_costs(view: View, placed: IntArray, shares: FloatArray | None = None) -> FloatArray:
    """Return the objective of each placement of a stack."""
    penalty = view.price * moves(view, placed).sum(axis=(-2, -1)) if view.price else 0.0
    return np.asarray(layer_costs(view, view.profile, placed, shares).sum(axis=-1) + penalty)


def total_cost(view: View, placed: IntArray, shares: FloatArray | None = None) -> float:
    """Return the objective of one placement, on the routing that is planned on."""
    return float(total_costs(view, placed, shares))


def gpu_loads(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> FloatArray:
    """Return the tokens [L, G] that each GPU serves."""
    shares = shares_of(view, placed, shares)
    loads: FloatArray = slot_loads(routing.loads, placed, shares).sum(axis=2)

    # Under `affinity` with replicas (`fills_slots`), tokens take the nearest replica from the
    # second layer on. Their split among the replicas then depends on the layer before.
    if view.fields.objective == "affinity" and view.fills_slots:
        locations = token_locations(view, placed[0])
        for layer, counts in enumerate(routing.transitions, start=1):
            _, served = dispatch(view, locations @ counts, placed[layer])
            locations = token_locations(view, placed[layer], served)
            loads[layer] = locations @ routing.loads[layer]
    return loads


def link_traffic(view: View, placed: IntArray, shares: FloatArray | None) -> Iterator[FloatArray]:
    """Yield the tokens [G, G] from GPU to GPU in each exchange of the runtime.

    In a context-coherent runtime, a token goes from its expert straight to the next layer's. That
    is one exchange between consecutive layers; nothing is yielded if these transitions are unknown.
    The other runtimes dispatch a token to its experts and return it (combine) in each layer.
    """
    routing = view.profile
    if view.fields.runtime_model == "context_coherent":
        if routing.has_transitions:
            yield from chain_traffic(view, routing, placed)
        return

    # The trace gives a token's GPUs only without replicas, when exactly L x E slots are filled.
    can_use_trace = routing.trace is not None and (placed >= 0).sum() == routing.loads.size
    for layer, loads in enumerate(slot_loads(routing.loads, placed, shares).sum(axis=2)):
        if view.fields.objective == "distance":
            # One GPU dispatches all tokens of the layer, and one collects them.
            is_source = np.arange(view.gpus) == view.attention[layer]
            is_target = np.arange(view.gpus) == view.attention[layer + 1]
            yield np.outer(is_source, loads)
            yield np.outer(loads, is_target)
            continue

        # Equally many tokens originate on every GPU, and the combine reverses the dispatch.
        if view.rule is not None:
            sent = view.rule.traffic(routing.loads[layer], placed[layer])
        elif can_use_trace:
            sent = _traced_dispatch(view, layer, placed[layer])
        else:
            sent = np.tile(loads / view.gpus, (view.gpus, 1))
        yield sent
        yield sent.T


def _traced_dispatch(view: View, layer: int, slots: IntArray) -> FloatArray:
    """Return the dispatch traffic [G, G] of a layer without replicas, from the token trace.

    A token goes once to each GPU that has any of its experts. In the `hierarchical` runtime it goes
    once to each such node, whose GPUs forward it.
    """
    gpus = view.gpus
    chosen = view.profile.records[:, layer]
    gpu_of = expert_gpus(slots, view.experts)

    # The padding adds zeros for the last GPUs or nodes, in case they hold no expert.
    to_gpu = np.pad(tokens_reaching(chosen, gpu_of), (0, gpus))[:gpus]
    if view.fields.runtime_model != "hierarchical":
        return np.tile(to_gpu / gpus, (gpus, 1))

    # [G]: the tokens for each GPU's node, and the number of GPUs that share the forwarding.
    to_node = np.pad(tokens_reaching(chosen, view.node[gpu_of]), (0, gpus))[view.node]
    node_size = np.bincount(view.node)[view.node]
    same_node = view.node[:, None] == view.node

    # Within a node, each GPU forwards an equal part of the tokens for a target. Between nodes, each
    # GPU sends 1 / G of the tokens for a node, and divides them equally among that node's GPUs.
    return np.asarray(np.where(same_node, to_gpu, to_node / gpus) / node_size)
