"""Plans between two plans: what a price cannot reach, because equal layers all turn at once."""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

import numpy as np

from planner.models.operator_sharding.tables.costs import Costs, Point


def splice(costs: Costs, head: Point, tail: Point, capacity: float) -> Point | None:
    """Return the fastest plan that fits and takes its first variables from `head`, the rest not."""
    values, seconds, resident = list(tail.values), tail.seconds, tail.resident
    first, last = (
        [each.working.item(value) for each, value in zip(costs.variables, x.values, strict=True)]
        for x in (head, tail)
    )
    before = list(itertools.accumulate(first, max))
    after = list(itertools.accumulate(reversed(last), max, initial=0.0))[::-1]
    best, waiting = (np.inf, 0), []
    for variable in _differing(head, tail):
        waiting.append(variable)
        slower, larger = _change(costs, values, waiting, head)
        if slower == np.inf:
            continue  # The seam would want a partial sum that is not made.
        for each in waiting:
            values[each] = head.values[each]
        seconds, resident, waiting = seconds + slower, resident + larger, []
        if resident + max(before[variable], after[variable + 1]) <= capacity:
            best = min(best, (seconds, variable + 1))
    return costs.point(head.values[: best[1]] + tail.values[best[1] :]) if best[1] else None


def fill(costs: Costs, plan: Point, other: Point, capacity: float) -> Point:
    """Return `plan` with those pieces of a faster one that save most per byte and still fit.

    Pieces share no term, so that their changes add up: a knapsack, filled greedily.
    """
    values, resident, working = list(plan.values), plan.resident, plan.working
    differing = _differing(plan, other)
    pieces = [(*_change(costs, values, x, other), x) for x in _pieces(costs, differing)]
    gains = [(larger / -slower, larger, piece) for slower, larger, piece in pieces if slower < 0]
    for _, larger, piece in sorted(gains):
        peak = max(working, *(costs.variables[x].working.item(other.values[x]) for x in piece))
        if resident + larger + peak <= capacity:
            resident, working = resident + larger, peak
            for each in piece:
                values[each] = other.values[each]
    return plan if tuple(values) == plan.values else costs.point(values)


def rounded(costs: Costs, parts: list[tuple[float, Point]]) -> Point:
    """Return a plan close to a mix: equal pieces go to its plans by their shares, rounded down."""
    first = parts[0][1]
    values, alike = list(first.values), defaultdict(list)
    for piece in _pieces(costs, (x for _, other in parts for x in _differing(first, other))):
        alike[tuple(id(costs.variables[each].resident) for each in sorted(piece))].append(piece)
    for group in alike.values():
        left = 1.0
        # From the smallest to the largest, each plan overwrites all but the shares before it.
        for _, share, point in sorted(
            (_change(costs, values, group[0], x)[1], s, x) for s, x in parts
        ):
            for each in itertools.chain(*group[: math.floor(left * len(group) + 1e-6)]):
                values[each] = point.values[each]
            left -= share
    return costs.point(values)


def _differing(one: Point, other: Point) -> list[int]:
    return [at for at, (a, b) in enumerate(zip(one.values, other.values, strict=True)) if a != b]


def _pieces(costs: Costs, variables: Iterable[int]) -> Iterator[list[int]]:
    """Yield the connected sets among some variables."""
    left = set(variables)
    while left:
        piece = [left.pop()]
        for variable in piece:
            for term in (costs.terms[each] for each in costs.touching[variable]):
                near = left.intersection(end.variable for end in (term.source, *term.readers))
                left -= near
                piece += near
        yield piece


def _change(
    costs: Costs, values: list[int], piece: Sequence[int], other: Point
) -> tuple[float, float]:
    """Return the seconds and bytes that a piece of another plan adds; `values` end unchanged."""
    terms = [costs.terms[x] for x in {x for variable in piece for x in costs.touching[variable]}]
    change, old = [0.0, 0.0], [values[each] for each in piece]
    for sign, chosen in ((1, [other.values[each] for each in piece]), (-1, old)):
        for variable, value in zip(piece, chosen, strict=True):
            values[variable] = value
            change[0] += sign * costs.variables[variable].seconds.item(value)
            change[1] += sign * costs.variables[variable].resident.item(value)
        for term in terms:
            change[term.is_memory] += sign * term.cost(values)
    return change[0], change[1]
