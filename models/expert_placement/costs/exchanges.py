"""The tokens on each GPU and on each link in the instance's runtime, for metrics and reports.

A placement `placed` [L, G, c] holds one of E experts, or -1, in each of c slots of G GPUs in L
layers; `slots` [G, c] is one layer of it. An expert in several slots has *replicas*. A slot's
*share* is the fraction of its expert's tokens that it takes. An *exchange* is one round in which
the GPUs send tokens to one another.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.chain import chain_traffic, dispatch, token_locations
from planner.models.expert_placement.costs.fan_out import tokens_reaching
from planner.models.expert_placement.costs.loads import shares_of, slot_loads
from planner.models.expert_placement.costs.replicas import expert_gpus
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.view import View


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

    to_gpu = _zero_extended(tokens_reaching(chosen, gpu_of), gpus)
    if view.fields.runtime_model != "hierarchical":
        return np.tile(to_gpu / gpus, (gpus, 1))

    # [G]: the tokens for each GPU's node, and the number of GPUs that share the forwarding.
    by_node = _zero_extended(tokens_reaching(chosen, view.node[gpu_of]), view.nodes)
    to_node = by_node[view.node]
    node_size = np.bincount(view.node)[view.node]

    # Within a node, each GPU forwards an equal part of the tokens for a target.
    from_same_node = to_gpu / node_size
    # Between nodes, each GPU sends 1 / G of the tokens for a node, divided among that node's GPUs.
    from_other_node = to_node / gpus / node_size

    same_node = view.node[:, None] == view.node
    return np.asarray(np.where(same_node, from_same_node, from_other_node))


def _zero_extended(counts: IntArray, length: int) -> IntArray:
    """Append zeros up to `length`, for the last GPUs or nodes if they hold no expert."""
    return np.pad(counts, (0, length - len(counts)))
