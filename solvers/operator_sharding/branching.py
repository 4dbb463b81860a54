"""Splits of a case that its best mix of plans does not survive."""

import itertools
import math
from collections import defaultdict

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding.certificate import CountSplit, ValueSplit
from planner.models.operator_sharding.tables.costs import Costs
from planner.solvers.operator_sharding.mixing import Mix


def split(costs: Costs, mix: Mix, *, may_count: bool) -> CountSplit | ValueSplit | None:
    """Return the split in which most bytes are undecided; `None` where the mix is one plan.

    Fixing a variable of one layer only moves the fraction to an equal layer. So where a fractional
    number of equal variables is small, that number is rounded down and up instead.
    """
    shares = np.array([share for share, _ in mix.parts])
    values = np.array([point.values for _, point in mix.parts])
    differs, groups = (values != values[0]).any(axis=0), defaultdict(list)
    for number, each in enumerate(costs.variables):
        groups[id(each.resident)].append(number)
    offers: list[tuple[bool, float, CountSplit | ValueSplit]] = []
    for group in groups.values():
        if undecided := [each for each in group if differs[each]]:
            # A layer in the middle makes the other plans pay for two seams.
            number = undecided[len(undecided) // 2]
            held, own = _held(costs, number), values[:, number]
            apart = float(np.ptp(held[own]))
            below = np.flatnonzero(held < held[own].max()) if apart else own[:1]
            single = ValueSplit(variable=number, values=tuple(below.tolist()))
            offers.append((len(group) == 1 and apart > 0, apart, single))
            sizes = held[values[:, group]]
            levels = np.unique(sizes).tolist() if may_count and len(group) > 1 else []
            for low, high in itertools.pairwise(levels):
                count = float(shares @ (sizes < high).sum(axis=1))
                if abs(count - round(count)) > 1e-6:
                    small = tuple(np.flatnonzero(held < high).tolist())
                    quota = CountSplit(variables=tuple(group), values=small, most=math.floor(count))
                    offers.append((True, high - low, quota))
    return max(offers, key=lambda offer: offer[:2])[2] if offers else None


def _held(costs: Costs, number: int) -> FloatArray:
    """Return the bytes that each value of a variable keeps resident."""
    held = costs.variables[number].resident.copy()
    for term in (costs.terms[each] for each in costs.touching[number]):
        for variable, place in term.readers:
            if term.is_memory and variable == number:
                held += term.table.max(axis=0)[place]
    return held
