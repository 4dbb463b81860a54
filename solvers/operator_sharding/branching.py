"""The branching rule of the search under a memory limit.

The relaxed solution at a node is a *mix*: a convex combination of plans that fits on average. The
rule branches where the plans of the mix differ by the most bytes.

Fixing a variable of one layer would only move the fractional choice to an identical layer. So for a
group of identical variables, the rule prefers to count how many of them take a small sharding, and
to round that count down and up. Such a limit on a count is called a *quota*.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.operator_sharding.certificate import CountSplit, ValueSplit
from planner.models.operator_sharding.tables.costs import Costs
from planner.solvers.operator_sharding.mixing import Mix

_INTEGRALITY_TOLERANCE = 1e-6


class _Candidate(NamedTuple):
    split: CountSplit | ValueSplit
    is_preferred: bool
    """Whether it decides on memory in a way that no identical layer can undo."""
    bytes_at_stake: float


def split(costs: Costs, mix: Mix, *, allow_quotas: bool) -> CountSplit | ValueSplit | None:
    """Return the split to branch on; `None` if the mix is a single plan."""
    shares = np.array([plan.share for plan in mix.plans])
    values = np.array([plan.point.values for plan in mix.plans])  # [plan, variable]
    plans_differ = (values != values[0]).any(axis=0)

    # Identical variables share their cost arrays.
    groups = defaultdict(list)
    for index, variable in enumerate(costs.variables):
        groups[id(variable.resident)].append(index)

    candidates = []
    for group in groups.values():
        undecided = [index for index in group if plans_differ[index]]
        if not undecided:
            continue

        # A middle layer that differs from its neighbours costs resharding on both sides.
        middle = undecided[len(undecided) // 2]
        bytes_by_value = _resident_bytes(costs, middle)
        candidates.append(
            _value_split(middle, values[:, middle], bytes_by_value, is_unique=len(group) == 1)
        )
        if allow_quotas and len(group) > 1:
            candidates.extend(_count_splits(group, values[:, group], shares, bytes_by_value))

    if not candidates:
        return None
    best = max(candidates, key=lambda candidate: (candidate.is_preferred, candidate.bytes_at_stake))
    return best.split


def _value_split(
    variable: int, value_by_plan: IntArray, bytes_by_value: FloatArray, *, is_unique: bool
) -> _Candidate:
    """Separate a variable's values that are smaller than the largest one in the mix."""
    bytes_by_plan = bytes_by_value[value_by_plan]
    spread = float(np.ptp(bytes_by_plan))
    if spread:
        separated = np.flatnonzero(bytes_by_value < bytes_by_plan.max())
    else:
        # All values in the mix have the same size, so separate that of the first plan.
        separated = value_by_plan[:1]
    value_split = ValueSplit(variable=variable, values=tuple(separated.tolist()))
    return _Candidate(value_split, is_preferred=is_unique and spread > 0, bytes_at_stake=spread)


def _count_splits(
    group: list[int], values: IntArray, shares: FloatArray, bytes_by_value: FloatArray
) -> Iterator[_Candidate]:
    """Yield a quota for each size below which the mix has a fractional number of variables.

    `values` has the shape [plan, variable of the group].
    """
    sizes = bytes_by_value[values]
    for smaller_size, size in itertools.pairwise(np.unique(sizes).tolist()):
        mean_count = float(shares @ (sizes < size).sum(axis=1))
        if abs(mean_count - round(mean_count)) > _INTEGRALITY_TOLERANCE:
            small_values = tuple(np.flatnonzero(bytes_by_value < size).tolist())
            most = math.floor(mean_count)
            quota = CountSplit(variables=tuple(group), values=small_values, most=most)
            yield _Candidate(quota, is_preferred=True, bytes_at_stake=size - smaller_size)


def _resident_bytes(costs: Costs, variable: int) -> FloatArray:
    """Return the most bytes that each value of a variable keeps, including saved operands."""
    resident = costs.variables[variable].resident.copy()
    for term_index in costs.incident_terms[variable]:
        term = costs.terms[term_index]
        for reader in term.readers:
            if term.is_memory and reader.variable == variable:
                resident += term.table.max(axis=0)[reader.positions]
    return resident
