"""Subflow counts (the secondary objectives), and detection of repeated or unequal subflows."""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

EQUAL_SIZE_TOLERANCE = 1e-9
"""Subflows of one flow that differ by less, relative to each other, count as equal."""


@dataclass(frozen=True, slots=True)
class SubflowCounts:
    """Subflow counts of a step; `None` if the plan does not determine them."""

    total: int | None
    split: int | None
    """Flows with more than one subflow."""
    most: int | None
    """Most subflows of one flow."""


UNKNOWN = SubflowCounts(total=None, split=None, most=None)


def sum_counts(steps: list[SubflowCounts]) -> SubflowCounts:
    """Return the statistics of all steps together; unknown as soon as one step is."""
    totals = [step.total for step in steps if step.total is not None]
    splits = [step.split for step in steps if step.split is not None]
    maxima = [step.most for step in steps if step.most is not None]
    if len(totals) < len(steps):
        return UNKNOWN
    return SubflowCounts(total=sum(totals), split=sum(splits), most=max(maxima, default=0))


def unsplit_counts(flows: int) -> SubflowCounts:
    """Return the statistics of flows none of which is split."""
    return SubflowCounts(total=flows, split=0, most=min(flows, 1))


def count_subflows(flow: IntArray, flows: int, local: int) -> tuple[SubflowCounts, IntArray]:
    """Return the counts for flow[subflow], and the number of subflows of each flow.

    Of the `flows` flows, `local` stay within their leaf; each counts as one unlisted subflow.
    """
    per_flow = np.bincount(flow, minlength=flows)
    counts = SubflowCounts(
        total=len(flow) + local,
        split=int((per_flow > 1).sum()),
        most=max(int(per_flow.max(initial=0)), min(local, 1)),
    )
    return counts, per_flow


def repeated_paths(flow: IntArray, path: IntArray, paths: int) -> IntArray:
    """Return the positions of subflows whose flow has an earlier subflow on the same path.

    `path` numbers the path of each subflow, below `paths`.
    """
    # Sorted by (flow, path), a subflow is a repetition if it equals its predecessor.
    key = flow * paths + path
    order = np.argsort(key, kind="stable")
    later, earlier = order[1:], order[:-1]
    repeated = later[key[later] == key[earlier]]
    return np.sort(repeated)


def unequal_flows(flow: IntArray, size: FloatArray, flows: int) -> IntArray:
    """Return those of the `flows` flows whose subflows differ in size; arrays are by subflow."""
    largest = np.zeros(flows)
    smallest = np.full(flows, np.inf)
    np.maximum.at(largest, flow, size)
    np.minimum.at(smallest, flow, size)

    # A flow without subflows has the spread 0.
    spread = largest - np.where(largest > 0, smallest, 0.0)
    return np.flatnonzero(spread > EQUAL_SIZE_TOLERANCE * largest)
