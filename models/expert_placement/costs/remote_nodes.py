"""The *reach* of each node: the chance that a token of another node is sent to an expert there.

With N nodes, a token visits (N - 1) r other nodes, where r is the mean reach. The node with the
highest reach receives the most tokens over the network.

A trace of all the experts of each token gives the reach directly. From loads, it is estimated by a
model of group-limited routing:

1. A token chooses half of the groups, as in DeepSeek-V3. The chance of a set of groups is
   proportional to the product of their weights (conditional Poisson sampling).
2. From each of these groups, it draws experts independently, in proportion to their loads. The
   number of draws gives the group its recorded share of the load.

Verification recomputes the layer times of saved results, so the constants must not change.
"""

import math
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.view import View

MAX_SAMPLED_TOKENS = 1024
"""Maximum number of tokens of a trace, evenly spaced, whose remote nodes are counted."""
ASSUMED_TOP_K = 8
"""Experts per token in the estimate of remote nodes, if the model does not give them."""
LOAD_EXPONENT = 1.5
"""A group's weight is its load to this power. It is fitted to the busiest node's reach under
DeepSeek-V3's rule for choosing groups, on random scores that reproduce its recorded loads."""


class _Router(NamedTuple):
    """The model of group-limited routing, fitted to the loads of some steps."""

    chosen_groups: int
    group_share: FloatArray
    """[step, group]: the group's share of the load."""
    group_chance: FloatArray
    """[step, group]: the chance that a token chooses the group."""
    draws: FloatArray
    """[step, group]: the experts that the token then draws from it, at least one."""
    expert_share: FloatArray
    """[step, group, expert of a group]: the expert's share of its group's load."""


def remote_nodes(view: View, chances: FloatArray) -> float:
    """Return the mean number of other nodes that a token goes to, given `dispatch_chances`."""
    reach = [
        node_reach(view, view.profile, layer, loads[None], chances[layer])
        for layer, loads in enumerate(view.profile.loads)
    ]
    return float((view.nodes - 1) * np.mean(reach))


def dispatch_chances(view: View, placed: IntArray, shares: FloatArray | None) -> FloatArray:
    """Return [L, nodes, E]: the chance that a node gets another node's token for an expert."""
    amounts = np.ones(placed.shape) if shares is None else shares.reshape(placed.shape)
    node_gpus = [view.node_of_gpu == node for node in range(view.nodes)]
    by_node = [sum_by_expert(placed[:, gpus], view.experts, amounts[:, gpus]) for gpus in node_gpus]
    received = np.stack(by_node, axis=1)
    chances: FloatArray = received / np.maximum(received.sum(axis=1, keepdims=True), 1e-30)

    # Under this rule, only the nodes without a replica send any token to another node. A baseline
    # without shares splits its tokens evenly instead.
    if view.fields.split == "nearest" and shares is not None:
        chances *= (received == 0).sum(axis=1, keepdims=True) / (view.nodes - 1)
    return chances


def node_reach(
    view: View, routing: Routing, layer: int, steps: FloatArray, chances: FloatArray
) -> FloatArray:
    """Return the reach [step, nodes], from a layer's loads [step, E] and `dispatch_chances`.

    A trace gives all steps the same reach.
    """
    trace = full_trace(view, routing)
    if trace is not None:
        stride = math.ceil(len(trace) / MAX_SAMPLED_TOKENS)
        chosen = trace[::stride, layer]  # [tokens, k] expert ids, padded with -1.
        token_misses = (1 - chances[:, chosen]).prod(axis=2, where=chosen >= 0)
        return np.tile(1 - token_misses.mean(axis=1), (len(steps), 1))

    # The chances [step, node, group] that a draw reaches a node, and that all of them miss it.
    router = _fitted_router(view, steps)
    by_group = chances.reshape(view.nodes, *router.expert_share.shape[1:])
    one_draw_reaches = np.einsum("sge,nge->sng", router.expert_share, by_group)
    all_draws_miss = np.maximum(1 - one_draw_reaches, 0) ** router.draws[:, None]
    return 1 - _mean_product(all_draws_miss, router.group_share, router.chosen_groups)


def min_peak_reach(view: View, routing: Routing, steps: FloatArray) -> FloatArray:
    """Return a lower bound [step] on the highest `node_reach` of any placement.

    The first draws from a token's groups go somewhere, so some node gets 1 / N of them. Choices of
    groups are negatively associated. So they all miss that node at most as often as independent
    choices would, and those do so most often if their chances are equal.
    """
    if full_trace(view, routing) is not None:
        return np.zeros(len(steps))  # The experts of each token might share a node.

    router = _fitted_router(view, steps)
    first_draws = (router.group_chance[..., None] * router.expert_share).reshape(steps.shape)
    if view.fields.split == "nearest" and not view.confined_groups:
        # At best, the spare slots put the most frequently drawn experts on every node.
        local_experts = math.ceil((view.slots_per_layer - view.experts) / (view.nodes - 1))
        first_draws = np.sort(first_draws)[:, ::-1][:, local_experts:]

    groups = router.draws.shape[1]
    trials = groups if groups > 1 else router.draws[:, 0]
    chance = first_draws.sum(axis=1) / (view.nodes * groups)
    return np.asarray(1 - (1 - chance) ** trials)


def full_trace(view: View, routing: Routing) -> NDArray[np.int16] | None:
    """Return the trace [tokens, L, k], if there is one that has all the experts of each token."""
    trace = routing.trace
    if trace is None or trace.shape[2] < (view.model.experts_per_token or 0):
        return None
    return trace


def _fitted_router(view: View, steps: FloatArray) -> _Router:
    groups = view.model.groups or 1
    if view.experts % groups:
        groups = 1
    top_k = view.model.experts_per_token or ASSUMED_TOP_K
    chosen_groups = min(max(groups // 2, 1), top_k)

    loads = steps.reshape(len(steps), groups, -1) + 1e-9  # Avoids 0 / 0 in an idle group.
    group_loads = loads.sum(axis=2)
    group_share = group_loads / group_loads.sum(axis=1, keepdims=True)

    # With the factor 0 for one group and 1 for the others, the product is 1 unless it is chosen.
    group_chance = 1 - _mean_product(1 - np.eye(groups), group_share, chosen_groups)
    draws = np.maximum(top_k * group_share / np.maximum(group_chance, group_share), 1)
    return _Router(chosen_groups, group_share, group_chance, draws, loads / group_loads[..., None])


def _mean_product(factors: FloatArray, group_share: FloatArray, chosen_groups: int) -> FloatArray:
    """Return [step, n]: the mean product of `factors` [step, n, group] over a token's groups."""
    weights = group_share[:, None] ** LOAD_EXPONENT
    total_weight = _sum_of_products(weights, chosen_groups)
    return _sum_of_products(weights * factors, chosen_groups) / total_weight


def _sum_of_products(values: FloatArray, size: int) -> FloatArray:
    """Return an elementary symmetric polynomial of the last axis: ab + ac + bc for the size 2."""
    sums = np.zeros((size + 1, *values.shape[:-1]))
    sums[0] = 1
    for value in np.moveaxis(values, -1, 0):
        sums[1:] += value * sums[:-1]
    return np.asarray(sums[size])
