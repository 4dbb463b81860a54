"""A lower bound on the bytes that leave the groups, by two dynamic programs.

The first bounds the bytes that leave any m positions. The second divides the positions among the
groups. Both ignore pools, which can only make the optimum larger.
"""

from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.training_traffic import TrainingTraffic

MOST_STEPS = 40_000_000
"""Table entries that the first program may compute; above it, a weaker bound is used."""


def lower_bound(
    traffic: TrainingTraffic, nodes: int, free: Sequence[int]
) -> tuple[float, IntArray]:
    """Return the bound in bytes per port, and the number of nodes per group that gives it.

    `free` has the candidates of each group; together they are at least `nodes`.
    """
    cut = least_leaving(traffic, nodes, min(max(free), nodes))
    if sum(free) == nodes:
        return float(cut[list(free)].sum()), np.array(free)
    # All groups have the same costs, so the k-th largest may take the k-th largest share.
    largest_first = np.argsort(np.negative(free), kind="stable")[:nodes]
    least = np.full(nodes + 1, np.inf)  # By the number of positions placed so far.
    least[0] = 0.0
    choices = []
    for rank, group in enumerate(largest_first, start=1):
        before = least.copy()
        taken = np.zeros(nodes + 1, np.min_scalar_type(free[group]))
        for share in range(1, min(free[group], nodes // rank) + 1):
            total = before[:-share] + cut[share]
            is_better = total < least[share:]
            np.copyto(least[share:], total, where=is_better)
            taken[share:][is_better] = share
        choices.append(taken)
    shares = np.zeros(len(free), np.int64)
    for group, taken in zip(largest_first[::-1], choices[::-1], strict=True):
        shares[group] = taken[nodes - shares.sum()]
    return float(least[nodes]), shares


def least_leaving(traffic: TrainingTraffic, nodes: int, most: int) -> FloatArray:
    """Return a lower bound on the bytes that leave any m positions, for m from 0 to `most`."""
    width = nodes // traffic.pipeline
    within = _within_stages(traffic, width)
    counts = np.arange(min(width, most) + 1)
    steps = traffic.pipeline * len(counts) * (most + 1)
    if traffic.pipeline == 1:
        return within[0, : most + 1]
    if steps > MOST_STEPS:
        # Some stage is divided, or else whole stages border on one that is outside.
        divided = within[:, 1:width].min(initial=np.inf)
        whole = min(divided, width * traffic.pipeline_size)
        sizes = np.arange(most + 1)
        return np.where(sizes % width, divided, whole * (sizes % nodes > 0))
    if traffic.interleaved and steps * len(counts) <= MOST_STEPS:
        first = counts[:, np.newaxis]  # One table for each count in the first stage.
        closing = traffic.effective_wraparound_size * np.abs(counts[:, np.newaxis] - counts)
    else:
        first = counts[np.newaxis, :]
        closing = np.zeros((len(counts), 1))
    # table[positions in this stage, positions so far, choice for the first stage]
    table = np.full((len(counts), most + 1, len(first)), np.inf)
    table[first, first, np.arange(len(first))[:, np.newaxis]] = within[0, first]
    for stage in range(1, traffic.pipeline):
        # Each position more or fewer than in the stage before lacks a partner there.
        for count in counts[1:]:
            np.minimum(table[count], table[count - 1] + traffic.pipeline_size, out=table[count])
        for count in counts[-2::-1]:
            np.minimum(table[count], table[count + 1] + traffic.pipeline_size, out=table[count])
        for count in counts[1:]:
            table[count, count:] = table[count, :-count] + within[stage, count]
            table[count, :count] = np.inf
    least: FloatArray = (table + closing[:, np.newaxis, :]).min(axis=(0, 2))
    return least


def _within_stages(traffic: TrainingTraffic, width: int) -> FloatArray:
    """Return the least bytes that x positions send to the rest of their stage, as [stage, x].

    Each phase loses least if x fills its groups one by one, so that only one of them is divided.
    """
    exchanges = [
        ("ring", width, traffic.data_size),
        ("all_to_all", traffic.expert_group, traffic.expert_size),
        *((each.pattern, each.group, each.size) for each in traffic.other),
    ]
    least = np.zeros((traffic.pipeline, width + 1))
    for pattern, group, size in exchanges:
        inside = np.arange(width + 1) % group
        flows = inside > 0 if pattern == "ring" else inside * (group - inside)
        partners = 1 if pattern == "ring" else max(group - 1, 1)
        least += np.reshape(size, (-1, 1)) / partners * flows
    return least
