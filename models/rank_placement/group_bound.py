"""A lower bound on the bytes that leave the groups of nodes, by two dynamic programs.

A *group* is a set of nodes, such as those under one switch. Rings and all-to-all exchanges stay
within a row of the grid of positions, and pipeline flows connect the same column of adjacent rows.
In `traffic`, `pipeline` counts the stages, and each `..._size` is bytes per port and step.

1. `least_leaving` bounds the bytes that leave any set of m positions, from only the number of them
   in each stage.
2. `lower_bound` chooses how many positions each group takes, so that the sum of these is smallest.

Both ignore that a position may need a certain type of node, which can only raise the optimum.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.training_traffic import TrainingTraffic

MOST_STEPS = 40_000_000
"""Table entries that the first program may compute; above it, a weaker bound is used."""


class GroupBound(NamedTuple):
    """A lower bound, and the division of the job that gives it."""

    value: float
    """Bytes per port that leave the groups."""
    shares: IntArray
    """The number of positions that each group takes."""


def lower_bound(traffic: TrainingTraffic, nodes: int, capacities: Sequence[int]) -> GroupBound:
    """Return the bound for a job of `nodes` nodes, in groups with `capacities` candidate nodes."""
    leaving = least_leaving(traffic, nodes, min(max(capacities), nodes))
    if sum(capacities) == nodes:  # Every group is full.
        return GroupBound(float(leaving[list(capacities)].sum()), np.array(capacities))

    # A group's bytes depend only on its share. So some optimum gives the k-th largest group the
    # k-th largest share, which is at most nodes / k, and uses at most `nodes` groups.
    largest_first = np.argsort(np.negative(capacities), kind="stable")[:nodes].tolist()

    # Knapsack: `least[n]` is the fewest bytes with n positions in the groups so far, and
    # `last_share[n]` is how many of these positions the latest group takes.
    least = np.full(nodes + 1, np.inf)
    least[0] = 0.0
    share_tables = []
    for k, group in enumerate(largest_first, start=1):
        previous = least.copy()
        last_share = np.zeros(nodes + 1, np.min_scalar_type(capacities[group]))
        for share in range(1, min(capacities[group], nodes // k) + 1):
            # For all n >= share at once, try previous[n - share] + leaving[share] for least[n].
            total = previous[:-share] + leaving[share]
            is_better = total < least[share:]
            np.copyto(least[share:], total, where=is_better)
            last_share[share:][is_better] = share
        share_tables.append(last_share)

    # Recover the shares, from the last group to the first.
    shares = np.zeros(len(capacities), np.int64)
    for group, last_share in zip(largest_first[::-1], share_tables[::-1], strict=True):
        shares[group] = last_share[nodes - shares.sum()]
    return GroupBound(float(least[nodes]), shares)


def least_leaving(traffic: TrainingTraffic, nodes: int, max_m: int) -> FloatArray:
    """Return a lower bound on the bytes that leave any m positions, for m from 0 to `max_m`.

    If x_s of the positions are in stage s, they send at least `within[s, x_s]` to the rest of that
    stage. Also, at least |x_s - x_(s+1)| of them lack their partner in the adjacent stage, and each
    of these sends `pipeline_size`. So the program minimises, over all x that add up to m,

        sum over s of within[s, x_s] + pipeline_size * |x_s - x_(s+1)|
    """
    width = nodes // traffic.pipeline
    within = _within_stages(traffic, width)
    if traffic.pipeline == 1:
        return within[0, : max_m + 1]

    counts = np.arange(min(width, max_m) + 1)  # The possible values of x_s.
    steps = traffic.pipeline * len(counts) * (max_m + 1)
    if steps > MOST_STEPS:
        return _weak_bound(traffic, nodes, max_m, within)

    # `table[x, m, variant]` is the fewest bytes with m positions so far, x of them in the latest
    # stage. An interleaved pipeline also connects its last stage with its first, so it needs one
    # variant for each x_0, and pays `wraparound[x, variant]` at the end. If that is too slow, these
    # flows are left out. After stage 0, x = m = x_0, so only the diagonal is finite.
    if traffic.interleaved and steps * len(counts) <= MOST_STEPS:
        table = np.full((len(counts), max_m + 1, len(counts)), np.inf)
        table[counts, counts, counts] = within[0, counts]
        wraparound = traffic.effective_wraparound_size * np.abs(counts[:, np.newaxis] - counts)
    else:
        table = np.full((len(counts), max_m + 1, 1), np.inf)
        table[counts, counts, 0] = within[0, counts]
        wraparound = np.zeros((len(counts), 1))

    for stage in range(1, traffic.pipeline):
        _add_pipeline_flows(table, traffic.pipeline_size)

        # Add this stage's x positions to m, and their bytes within the stage.
        for x in counts[1:]:
            table[x, x:] = table[x, :-x] + within[stage, x]
            table[x, :x] = np.inf

    bounds: FloatArray = (table + wraparound[:, np.newaxis, :]).min(axis=(0, 2))
    return bounds


def _add_pipeline_flows(table: FloatArray, size: float) -> None:
    """Set table[x] to the minimum over y of table[y] + size * |x - y|, in two sweeps."""
    for x in range(1, len(table)):
        np.minimum(table[x], table[x - 1] + size, out=table[x])
    for x in reversed(range(len(table) - 1)):
        np.minimum(table[x], table[x + 1] + size, out=table[x])


def _weak_bound(traffic: TrainingTraffic, nodes: int, max_m: int, within: FloatArray) -> FloatArray:
    """Return weaker values for `least_leaving`, which count one divided stage or stage boundary."""
    width = nodes // traffic.pipeline
    m = np.arange(max_m + 1)
    dividing_a_stage = within[:, 1:width].min(initial=np.inf)
    bounds = np.full(max_m + 1, dividing_a_stage)

    # A multiple of the width may instead consist of whole stages, next to one that is outside.
    bounds[m % width == 0] = min(dividing_a_stage, width * traffic.pipeline_size)
    bounds[m % nodes == 0] = 0.0  # Nothing leaves the empty set or the whole job.
    return bounds


def _within_stages(traffic: TrainingTraffic, width: int) -> FloatArray:
    """Return the fewest bytes that x positions send to the rest of their stage, as [stage, x].

    A stage is divided into teams that form a ring or exchange all-to-all. The fewest bytes leave
    if the x positions fill such teams one by one, so that only one team is divided.
    """
    # An exchange is (pattern, nodes per team, bytes per node). The data ring spans a whole stage.
    exchanges = [
        ("ring", width, traffic.data_size),
        ("all_to_all", traffic.expert_group, traffic.expert_size),
        *((other.pattern, other.group, other.size) for other in traffic.other),
    ]
    leaving = np.zeros((traffic.pipeline, width + 1))
    for pattern, team_size, size in exchanges:
        bytes_per_node = np.reshape(size, (-1, 1))  # One row for all stages, or one for each.
        inside = np.arange(width + 1) % team_size  # Positions in the divided team.
        if pattern == "ring":
            leaving += np.where(inside > 0, bytes_per_node, 0.0)  # One flow leaves a divided ring.
        else:
            bytes_per_flow = bytes_per_node / max(team_size - 1, 1)
            leaving += bytes_per_flow * (inside * (team_size - inside))
    return leaving
