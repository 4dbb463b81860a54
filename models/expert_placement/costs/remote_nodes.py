"""The reach of each node under a placement, which determines the traffic between nodes.

1. `dispatch_chances` gives the chance that a remote token goes to a node for one given expert.
2. `node_reach` combines these over all experts of a token. If each of its two experts takes it to a
   node with the chance 1/2, it goes there with the chance 1 - (1/2)^2 = 3/4.
3. `remote_nodes` turns the mean reach into the number of other nodes that a token visits.

Verification recomputes the layer times of saved results, so the constants must not change.
"""

import math

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.group_routing import fitted_router
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.view import View

MAX_SAMPLED_TOKENS = 1024
"""Maximum number of tokens of a trace, evenly spaced, whose remote nodes are counted."""


def dispatch_chances(view: View, placed: IntArray, shares: FloatArray | None) -> FloatArray:
    """Return [L, nodes, E]: the chance that a node serves the expert for a token of another node.

    Without the slots' `shares`, an expert's replicas get equal shares, whatever the replica rule.
    """
    node_shares = _node_shares(view, placed, shares)
    if shares is None or view.fields.split != "nearest":
        return node_shares

    # Of the other nodes, only those without a replica of their own send any of the expert's tokens.
    nodes_without_replica = (node_shares == 0).sum(axis=1, keepdims=True)
    sending_fraction = nodes_without_replica / (view.nodes - 1)
    return np.asarray(node_shares * sending_fraction)


def _node_shares(view: View, placed: IntArray, shares: FloatArray | None) -> FloatArray:
    """Return [L, nodes, E]: the fraction of each expert's tokens that each node serves."""
    slot_weights = np.ones(placed.shape) if shares is None else shares.reshape(placed.shape)
    by_node = []
    for node in range(view.nodes):
        gpus = view.node_of_gpu == node
        by_node.append(sum_by_expert(placed[:, gpus], view.experts, slot_weights[:, gpus]))

    node_weights = np.stack(by_node, axis=1)
    total = np.maximum(node_weights.sum(axis=1, keepdims=True), 1e-30)  # Avoids 0 / 0.
    return np.asarray(node_weights / total)


def node_reach(
    view: View, routing: Routing, layer: int, step_loads: FloatArray, chances: FloatArray
) -> FloatArray:
    """Return a layer's reach [step, nodes], from its loads [step, E] and `dispatch_chances`."""
    trace = full_trace(view, routing)
    if trace is None:
        # Loads do not say which experts a token chooses together, so a model estimates that.
        return fitted_router(view, step_loads).reach(chances)

    stride = math.ceil(len(trace) / MAX_SAMPLED_TOKENS)
    experts = trace[::stride, layer]  # [tokens, k], padded with -1.

    # A token misses a node if it does so for each of its experts.
    miss_by_expert = 1 - chances[:, experts]  # [nodes, tokens, k]
    miss_by_token = miss_by_expert.prod(axis=2, where=experts >= 0)
    reach = 1 - miss_by_token.mean(axis=1)
    return np.tile(reach, (len(step_loads), 1))  # The same for all steps.


def full_trace(view: View, routing: Routing) -> NDArray[np.int16] | None:
    """Return the trace [tokens, L, k], if there is one that has all the experts of each token."""
    trace = routing.trace
    if trace is None or trace.shape[2] < (view.model.experts_per_token or 0):
        return None
    return trace


def remote_nodes(view: View, chances: FloatArray) -> float:
    """Return the mean number of other nodes that a token goes to, given `dispatch_chances`."""
    reach_by_layer = [
        node_reach(view, view.profile, layer, step_loads=loads[None], chances=chances[layer])
        for layer, loads in enumerate(view.profile.loads)
    ]
    return float((view.nodes - 1) * np.mean(reach_by_layer))
