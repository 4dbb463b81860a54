"""Optimal placement of shards on devices, as a maximum-weight bipartite matching.

The *overlap* of a new shard and a device is the number of the shard's parameters that the device
already holds. These are kept if the shard is placed there, and all others must move. So the
matching with the largest total overlap moves the fewest bytes. `optimal_duals` derives the dual
solution that certifies it. If that matching splits a tensor-parallel group over nodes, the plan
comes from `whole_groups` instead, and may move more than the bound.

Devices are identified here by their *position* in the list of new devices.
"""

import importlib.metadata

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.fields import ParallelLayout
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.overlaps import Overlaps
from planner.models.checkpoint_resharding.ranges import distinct, enumerate_ranges
from planner.models.checkpoint_resharding.warnings import count_split
from planner.solvers.checkpoint_resharding.matching import (
    UNMATCHED,
    max_weight_matching,
    place_unmatched_shards,
)
from planner.solvers.checkpoint_resharding.placement import (
    answer_for,
    certificate_for,
    rank_order,
    shortage_answer,
)
from planner.solvers.checkpoint_resharding.whole_groups import place_whole_groups
from planner.solvers.contract import Answer, Run

MAX_QUICK_EFFORT = 10_000_000
MAX_QUICK_RANGES = 300_000
"""Up to this estimated effort and this many ranges, solving takes some tenths of a second."""

_WHOLE_GROUPS = "Tensor-parallel groups are kept together; the bound also allows split ones."


def opening(instance: CheckpointResharding, run: Run) -> Answer | None:
    """Solve a small instance at once. For a large one, report a fallback plan and return `None`.

    This runs before `solve` is started in a worker process, which small instances thus avoid.
    """
    view = instance.view
    # The effort is estimated as shards * (shards + overlapping pairs).
    effort = view.shard_count * (view.shard_count + len(instance.overlaps.amount))
    if effort <= MAX_QUICK_EFFORT and len(view.wanted) + len(view.held) <= MAX_QUICK_RANGES:
        return solve(instance, run)

    has_enough_devices = shortage_answer(instance) is None
    if has_enough_devices:
        _report_fallback(instance, run)
    return None


def solve(instance: CheckpointResharding, run: Run) -> Answer:
    """Return a placement that moves few bytes, with dual variables that bound all placements.

    Overlaps are integers below 2^53, so the assignment is solved without rounding error.
    """
    infeasible = shortage_answer(instance)  # The proof, if there are more shards than devices.
    if infeasible is not None:
        return infeasible
    _report_fallback(instance, run)

    devices = len(instance.view.new_devices)
    match = max_weight_matching(instance.overlaps, instance.view.shard_count, devices)
    duals = optimal_duals(instance.overlaps, match, devices)

    optimum = place_unmatched_shards(match, devices)
    placement = _with_whole_groups(instance, optimum)
    answer = answer_for(instance, placement, certificate_for(instance, duals), run)

    overlaps = instance.overlaps
    keeps_less = overlaps.kept(placement) < overlaps.kept(optimum)
    return Answer(
        plan=answer.plan,
        objective=answer.objective,
        certificate=answer.certificate,
        notes=(_WHOLE_GROUPS,) if keeps_less else (),
        backends={"scipy": importlib.metadata.version("scipy")},
    )


def _with_whole_groups(instance: CheckpointResharding, placement: IntArray) -> IntArray:
    """Return the placement, or another one if it splits tensor-parallel groups needlessly."""
    view, layout, per_node = instance.view, instance.layout.new, instance.devices.per_node
    if not isinstance(layout, ParallelLayout) or per_node is None:
        return placement
    if not count_split(view.new_devices[placement], layout.tensor, per_node):
        return placement

    by_group = placement.reshape(-1, layout.tensor)
    node = view.node[view.new_devices]
    whole = place_whole_groups(instance.overlaps, node, by_group, per_node)
    return placement if whole is None else whole


def _report_fallback(instance: CheckpointResharding, run: Run) -> None:
    """Report the plan that puts shard k on the k-th device, in case the time runs out."""
    view = instance.view

    # Building a plan takes time for every range of the new shards. If there are as many ranges as
    # pairs of shard and device, the matching is faster than the fallback would be.
    if view.shard_count * len(view.new_devices) > len(view.wanted):
        answer = answer_for(instance, rank_order(view.shard_count), certificate_for(instance), run)
        run.report("numbering", answer=answer)


def optimal_duals(overlaps: Overlaps, match: IntArray, devices: int) -> tuple[IntArray, IntArray]:
    """Return duals u [shards] and v [devices] whose sum is the weight of a maximum matching.

    The duals must be non-negative, with u[s] + v[d] >= overlap[s, d] for all pairs. Complementary
    slackness fixes v: it is 0 for an unused device, and overlap[t, d] - u[t] for a device d that is
    matched to shard t. This leaves constraints on u alone:

        u[s] >= overlap[s, d]                           if d is unused,
        u[s] >= overlap[s, d] - overlap[t, d] + u[t]    if d is matched to t.

    Their smallest solution consists of longest paths, which Bellman-Ford finds. A maximum matching
    has no improving cycle, so the rounds converge. For any other matching the duals would still be
    feasible, but prove a weaker bound.
    """
    # The edges of the graph are the pairs with a positive overlap.
    edge_shard, edge_device, overlap = overlaps.shard, overlaps.position, overlaps.amount
    shards = len(match)
    matched_shards = np.flatnonzero(match != UNMATCHED)

    in_matching = match[edge_shard] == edge_device
    matched_overlap = np.zeros(shards, dtype=np.int64)
    matched_overlap[edge_shard[in_matching]] = overlap[in_matching]

    # Start with the constraints of the unused devices.
    is_used = np.zeros(devices, dtype=bool)
    is_used[match[matched_shards]] = True
    to_unused = ~is_used[edge_device]
    shard_duals = np.zeros(shards, dtype=np.int64)
    np.maximum.at(shard_duals, edge_shard[to_unused], overlap[to_unused])

    # The edges of device d are `edges_by_device[first_edge[d] : first_edge[d + 1]]`.
    edges_by_device = np.argsort(edge_device, kind="stable")
    first_edge = np.searchsorted(edge_device[edges_by_device], np.arange(devices + 1))

    # Each round relaxes the edges at the devices of those shards t whose duals have changed.
    changed = matched_shards
    for _ in range(shards + 1):
        if not len(changed):
            break

        # List all these edges, each with the index in `changed` of its device's shard.
        device = match[changed]
        changed_index, sorted_index = enumerate_ranges(first_edge[device], first_edge[device + 1])
        edges = edges_by_device[sorted_index]
        s = edge_shard[edges]
        t = changed[changed_index]

        # As v >= 0, no edge requires more of u[s] than its overlap.
        required = overlap[edges] - matched_overlap[t] + shard_duals[t]
        previous_duals = shard_duals[s]
        edge_overlap = overlap[edges]
        np.maximum.at(shard_duals, s, np.minimum(required, edge_overlap))

        raised = distinct(s[shard_duals[s] > previous_duals])
        changed = raised[match[raised] != UNMATCHED]

    # Give each device the smallest dual that covers all its edges.
    device_duals = np.zeros(devices, dtype=np.int64)
    np.maximum.at(device_duals, edge_device, overlap - shard_duals[edge_shard])
    return shard_duals, device_duals
