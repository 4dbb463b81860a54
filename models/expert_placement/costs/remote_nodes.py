"""The *reach* of each node: the chance that a token of another node is sent to an expert there.

With N nodes, a token visits (N - 1) r other nodes, where r is the mean reach. The node with the
highest reach receives the most tokens over the network.

A trace of all the experts of each token gives the reach directly. From loads, it is estimated by a
model of the router, in `group_routing`.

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


def remote_nodes(view: View, chances: FloatArray) -> float:
    """Return the mean number of other nodes that a token goes to, given `dispatch_chances`."""
    reach = [
        node_reach(view, view.profile, layer, loads[None], chances[layer])
        for layer, loads in enumerate(view.profile.loads)
    ]
    return float((view.nodes - 1) * np.mean(reach))


def dispatch_chances(view: View, placed: IntArray, shares: FloatArray | None) -> FloatArray:
    """Return [L, nodes, E]: the chance that a remote token for an expert goes to the node."""
    slot_shares = np.ones(placed.shape) if shares is None else shares.reshape(placed.shape)
    node_gpus = [view.node_of_gpu == node for node in range(view.nodes)]
    by_node = [
        sum_by_expert(placed[:, gpus], view.experts, slot_shares[:, gpus]) for gpus in node_gpus
    ]
    received = np.stack(by_node, axis=1)
    chances: FloatArray = received / np.maximum(received.sum(axis=1, keepdims=True), 1e-30)

    # With `nearest`, only the nodes without a replica send any token to another node. A baseline
    # without shares splits its tokens evenly instead.
    if view.fields.split == "nearest" and shares is not None:
        nodes_without_replica = (received == 0).sum(axis=1, keepdims=True)
        chances *= nodes_without_replica / (view.nodes - 1)
    return chances


def node_reach(
    view: View, routing: Routing, layer: int, step_loads: FloatArray, chances: FloatArray
) -> FloatArray:
    """Return the reach [step, nodes], from a layer's loads [step, E] and `dispatch_chances`.

    A trace gives all steps the same reach.
    """
    trace = full_trace(view, routing)
    if trace is None:
        return fitted_router(view, step_loads).reach(chances)

    stride = math.ceil(len(trace) / MAX_SAMPLED_TOKENS)
    chosen = trace[::stride, layer]  # [tokens, k] expert ids, padded with -1.
    token_misses = (1 - chances[:, chosen]).prod(axis=2, where=chosen >= 0)  # [nodes, tokens]
    reach = 1 - token_misses.mean(axis=1)
    return np.tile(reach, (len(step_loads), 1))


def min_peak_reach(view: View, routing: Routing, step_loads: FloatArray) -> FloatArray:
    """Return a lower bound [step] on the highest `node_reach` of any placement.

    With g groups, the bound is 1 - (1 - d / (N g))^g:

    1. Count only the first expert that a token draws from each of its groups. If d of these draws
       may go to other nodes, some node receives at least d / N.
    2. Choosing one group makes the others less likely (negative association). So all groups miss
       that node at most as often as independent trials would.
    3. Independent trials all miss most often if their chances are equal.
    """
    if full_trace(view, routing) is not None:
        return np.zeros(len(step_loads))  # The experts of each token might share a node.

    # By [step, E], the chance that an expert is a token's first draw from its group.
    router = fitted_router(view, step_loads)
    first_draws = (router.group_chance[..., None] * router.expert_share).reshape(step_loads.shape)
    if view.fields.split == "nearest" and not view.confined_groups:
        # Each spare slot keeps 1 / (N - 1) of one expert's remote draws local. So at best, the most
        # drawn experts are on every node, and get no remote tokens.
        experts_on_every_node = math.ceil((view.slots_per_layer - view.experts) / (view.nodes - 1))
        most_drawn_first = np.sort(first_draws)[:, ::-1]
        first_draws = most_drawn_first[:, experts_on_every_node:]

    remote_draws = first_draws.sum(axis=1)
    groups = router.draws.shape[1]
    if groups == 1:  # The independent draws from the only group are the trials instead.
        return np.asarray(1 - (1 - remote_draws / view.nodes) ** router.draws[:, 0])
    return np.asarray(1 - (1 - remote_draws / (view.nodes * groups)) ** groups)


def full_trace(view: View, routing: Routing) -> NDArray[np.int16] | None:
    """Return the trace [tokens, L, k], if there is one that has all the experts of each token."""
    trace = routing.trace
    if trace is None or trace.shape[2] < (view.model.experts_per_token or 0):
        return None
    return trace
