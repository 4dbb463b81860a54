"""Cost functions of an expert placement: GPU loads, traffic, dispatch fan-out and moves.

A placement [L, G, c] holds one of E experts, or -1, in each of c slots of G GPUs in L layers; n
stands for any number of layers. Loads are in tokens. A slot's *share* is the fraction of its
expert's tokens that it takes. `total_cost` is the objective. The functions that it calls also take
a stack of placements [..., L, G, c], and keep its leading axes.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.view import View, holdings


def by_expert(placed: IntArray, experts: int, amounts: FloatArray | None = None) -> NDArray[Any]:
    """Return [n, E]: each expert's replicas in `placed` [n, ...], or the sum of their `amounts`."""
    rows, width = len(placed), experts + 1
    cells = (placed.reshape(rows, -1) + 1 + width * np.arange(rows)[:, None]).ravel()
    sums = np.bincount(cells, None if amounts is None else amounts.ravel(), rows * width)
    return sums.reshape(rows, width)[:, 1:]


def by_layer(placed: IntArray, experts: int, amounts: FloatArray | None = None) -> NDArray[Any]:
    """Return `by_expert` [..., E] of layers [..., G, c]."""
    layers = placed.reshape(-1, *placed.shape[-2:])
    return by_expert(layers, experts, amounts).reshape(*placed.shape[:-2], experts)


def slot_loads(
    weights: FloatArray, placed: IntArray, shares: FloatArray | None = None
) -> FloatArray:
    """Return the load [n, G, c] of each slot: `weights` [n, E] split by `shares`, or equally."""
    if shares is not None:
        shares = shares.reshape(placed.shape)
    total = by_layer(placed, weights.shape[1], shares)
    first = np.arange(0, total.size, weights.shape[1]).reshape(*placed.shape[:-2], 1, 1)
    unit = (weights / np.where(total > 0, total, 1)).take(first + placed)
    return np.where(placed < 0, 0.0, unit if shares is None else unit * shares)


def peaks(
    weights: FloatArray, placed: IntArray, speed: FloatArray, shares: FloatArray | None = None
) -> FloatArray:
    """Return the peak load [n] of each layer: the maximum over GPUs of load / speed."""
    return np.asarray((slot_loads(weights, placed, shares).sum(axis=-1) / speed).max(axis=-1))


def shares_of(view: View, placed: IntArray, planned: FloatArray | None = None) -> FloatArray | None:
    """Return the slots' shares under `split`: the engine's or the `planned`; `None` if equal."""
    return planned if view.rule is None else view.rule.shares(placed)


def split_peaks(view: View, weights: FloatArray, placed: IntArray) -> FloatArray:
    """Return the `peaks` [n] under the instance's replica rule, or with equal shares."""
    return peaks(weights, placed, view.speed, shares_of(view, placed))


def step_peaks(
    steps: FloatArray, slots: IntArray, shares: FloatArray, speed: FloatArray
) -> FloatArray:
    """Return the peak [T] in each of `steps` [T, E] of one layer [G, c] with `shares` [G, c]."""
    # With the GPUs first, the maximum is taken over long contiguous rows.
    slots, time_per_token = np.moveaxis(slots, -2, 0), np.moveaxis(shares / speed[:, None], -2, 0)
    time = np.ascontiguousarray(time_per_token)[..., None, :] @ steps.T.take(slots, axis=0)
    return np.asarray(time.max(axis=0)[..., 0, :])


def peaks_by_step(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> FloatArray:
    """Return [L, T]: each layer's `step_peaks` with these `shares`; `None` means equal."""
    shares = slot_loads(np.ones((view.layers, view.experts)), placed, shares)
    steps = map(routing.by_step, range(view.layers))
    layers = zip(steps, np.moveaxis(placed, -3, 0), np.moveaxis(shares, -3, 0), strict=True)
    return np.stack([step_peaks(*layer, view.speed) for layer in layers], axis=-2)


def step_loads(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> FloatArray:
    """Return [L]: the sum of `peaks_by_step` over the steps."""
    return np.asarray(peaks_by_step(view, routing, placed, shares).sum(axis=-1))


def expert_gpus(placed: IntArray, experts: int) -> IntArray:
    """Return [L, E]: the GPU of each expert, or of its first replica."""
    return np.asarray(holdings(placed, experts).argmax(axis=-2))


def moves(view: View, placed: IntArray) -> IntArray:
    """Return [L, G]: experts that a GPU needs and does not hold in the current placement."""
    return np.asarray((holdings(placed, view.experts) & ~view.held).sum(axis=-1))


def dispatch(view: View, demand: FloatArray, slots: IntArray) -> tuple[FloatArray, FloatArray]:
    """Send tokens to the nearest replicas: on their GPU, else in their node, else anywhere.

    `demand` [G, E] are the tokens on each GPU for each expert, `slots` [G, c] is one layer. Returns
    the traffic [G, G] and the tokens [G, E] that each GPU's replicas take. This is the order of
    GRACE-MoE (arXiv 2509.25041), in expectation.
    """
    replicas = by_layer(slots[..., None, :], view.experts).astype(np.float64)
    is_near = (view.node[:, None] == view.node).astype(np.float64)
    in_node = is_near @ replicas
    own, far = demand * (replicas > 0), demand * (in_node == 0)
    near = demand - own - far
    to_near = replicas / np.maximum(in_node, 1)
    to_far = replicas / replicas.sum(axis=-2, keepdims=True)
    local = np.eye(view.gpus) * own.sum(axis=-1, keepdims=True)
    traffic = local + is_near * (near @ to_near.mT) + far @ to_far.mT
    return traffic, own + (is_near @ near) * to_near + far.sum(axis=-2, keepdims=True) * to_far


def token_locations(view: View, slots: IntArray, taken: FloatArray | None = None) -> FloatArray:
    """Return [G, E]: each GPU's fraction of an expert's `taken` tokens, else of its replicas."""
    replicas = by_layer(slots[..., None, :], view.experts)
    mass = replicas if taken is None else np.where(taken.any(-2, keepdims=True), taken, replicas)
    return np.asarray(mass / mass.sum(axis=-2, keepdims=True))


def chain_traffic(view: View, routing: Routing, placed: IntArray) -> FloatArray:
    """Return [L - 1, G, G]: tokens that go from GPU to GPU if they stay where their expert was.

    With replicas, where the tokens of an expert are follows from the layer before.
    """
    if ((placed >= 0).sum(axis=(-2, -1)) == view.experts).all():
        held = holdings(placed, view.experts).astype(np.float64)
        return np.asarray(held[..., :-1, :, :] @ routing.transitions @ held[..., 1:, :, :].mT)
    traffic = np.zeros((*placed.shape[:-3], view.layers - 1, view.gpus, view.gpus))
    layers = np.moveaxis(placed, -3, 0)
    share = token_locations(view, layers[0])
    for layer, counts in enumerate(routing.transitions):
        traffic[..., layer, :, :], taken = dispatch(view, share @ counts, layers[layer + 1])
        share = token_locations(view, layers[layer + 1], taken)
    return traffic


def _parts_reached(chosen: NDArray[Any], part: IntArray) -> tuple[NDArray[Any], NDArray[np.bool_]]:
    """Return the sorted parts [tokens, k] of each token's experts, and the first use of each."""
    padded = np.insert(part, part.shape[-1], -1, axis=-1).astype(np.int16)
    parts = np.sort(padded.take(chosen, axis=-1))
    return parts, np.diff(parts, prepend=np.int16(-1)) > 0


def tokens_reaching(chosen: NDArray[Any], part: IntArray) -> IntArray:
    """Count, for each GPU or node, the tokens of `chosen` [tokens, k] with an expert on it.

    `part` [E] is the GPU or node of each expert.
    """
    parts, is_new = _parts_reached(chosen, part)
    return np.bincount(parts[is_new], minlength=part.max() + 1)


def fan_out(routing: Routing, part: IntArray) -> FloatArray:
    """Return [L]: distinct GPUs or nodes per token, summed; `part` [L, E] locates the experts."""
    layers = map(_parts_reached, routing.records.swapaxes(0, 1), np.moveaxis(part, -2, 0))
    return np.stack([is_new.sum(axis=(-2, -1)) for _, is_new in layers], -1, dtype=np.float64)


def layer_costs(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None = None
) -> FloatArray:
    """Return the objective without the move penalty, by layer or by pair of layers."""
    objective = view.fields.objective
    if objective == "step_load":
        return step_loads(view, routing, placed, shares_of(view, placed, shares))
    if view.fields.balances:
        return peaks(routing.weights, placed, view.speed, shares_of(view, placed, shares))
    if objective == "distance":
        load = slot_loads(routing.loads, placed).sum(axis=-1)
        return np.asarray((load * view.detour).sum(axis=-1))
    if objective == "fan_out":
        gpu_of = expert_gpus(placed, view.experts)
        levels = [cost * fan_out(routing, part[gpu_of]) for cost, part in view.fan_out_levels]
        return np.asarray(sum(levels))
    links = chain_traffic(view, routing, placed) * view.distance
    return np.asarray(links.sum((-2, -1)) if objective == "affinity" else links.max((-2, -1)))


def total_costs(view: View, placed: IntArray, shares: FloatArray | None = None) -> FloatArray:
    """Return the objective of each placement of a stack."""
    penalty = view.price * moves(view, placed).sum(axis=(-2, -1)) if view.price else 0.0
    return np.asarray(layer_costs(view, view.profile, placed, shares).sum(axis=-1) + penalty)


def total_cost(view: View, placed: IntArray, shares: FloatArray | None = None) -> float:
    """Return the objective."""
    return float(total_costs(view, placed, shares))


def gpu_loads(
    view: View, routing: Routing, placed: IntArray, shares: FloatArray | None
) -> FloatArray:
    """Return the tokens [L, G]; for `affinity` they go to the nearest replica."""
    shares = shares_of(view, placed, shares)
    loads: FloatArray = slot_loads(routing.loads, placed, shares).sum(axis=2)
    if view.fields.objective == "affinity" and view.fills_slots:
        share = token_locations(view, placed[0])
        for layer, counts in enumerate(routing.transitions, start=1):
            taken = dispatch(view, share @ counts, placed[layer])[1]
            share = token_locations(view, placed[layer], taken)
            loads[layer] = share @ routing.loads[layer]
    return loads


def link_traffic(view: View, placed: IntArray, shares: FloatArray | None) -> Iterator[FloatArray]:
    """Yield the profile's tokens [G, G] from GPU to GPU in each exchange of the runtime.

    Under dispatch and combine, equally many tokens originate on every GPU. Given a trace and no
    replicas, a token goes once to each GPU that it needs, and with `hierarchical` once to each
    other node, whose GPUs forward it. A context-coherent runtime without known transitions
    yields nothing.
    """
    routing, runtime, gpus = view.profile, view.fields.runtime_model, view.gpus
    if runtime == "context_coherent":
        yield from chain_traffic(view, routing, placed) if routing.has_transitions else ()
        return
    is_traced = routing.trace is not None and (placed >= 0).sum() == routing.loads.size
    is_near, size = view.node[:, None] == view.node, np.bincount(view.node)[view.node]
    for layer, load in enumerate(slot_loads(routing.loads, placed, shares).sum(axis=2)):
        if view.fields.objective == "distance":
            source, target = (np.arange(gpus) == gpu for gpu in view.attention[layer : layer + 2])
            yield from (np.outer(source, load), np.outer(load, target))
            continue
        out = np.tile(load / gpus, (gpus, 1))
        if view.rule is not None:
            out = view.rule.traffic(routing.loads[layer], placed[layer])
        elif is_traced:
            chosen, gpu_of = (
                routing.records[:, layer],
                expert_gpus(placed[[layer]], view.experts)[0],
            )
            to_gpu = np.pad(tokens_reaching(chosen, gpu_of), (0, gpus))[:gpus]
            out[:] = to_gpu / gpus
            if runtime == "hierarchical":
                to_node = np.pad(tokens_reaching(chosen, view.node[gpu_of]), (0, gpus))[view.node]
                out = np.where(is_near, to_gpu, to_node / gpus) / size
        yield from (out, out.T)
