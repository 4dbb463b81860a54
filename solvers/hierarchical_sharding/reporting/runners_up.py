"""The Pareto front of uniform plans and the near-optimal alternatives, from one enumeration."""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.pareto import (
    NO_POINTS,
    Points,
    join_points,
    merge_front,
)
from planner.models.hierarchical_sharding.costs.uniform import PlanSpace
from planner.models.hierarchical_sharding.plan import UniformPlan
from planner.models.hierarchical_sharding.view import TIE, View
from planner.solvers.hierarchical_sharding.common.uniform_optimum import (
    find_optimum,
    why_no_uniform_optimum,
    why_not_enumerable,
)

MAX_SLOWDOWN = 0.02
"""Runners-up are slower than the optimum by at most this fraction."""
MAX_LISTED = 20
"""Limit on the runners-up that are listed."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A plan with what it costs."""

    memory: float
    """Bytes per device."""
    time: float
    """Seconds, of the objective."""
    plan: UniformPlan | None
    """`None` on a front from dynamic programming, except for the optimum."""


@dataclass(frozen=True, slots=True)
class Alternatives:
    """The uniform plans worth showing beside the optimum."""

    front: tuple[Candidate, ...]
    """The Pareto front, by increasing memory."""
    near: tuple[Candidate, ...] | None
    """The optimum and its runners-up, one per distinct (time, memory) and in that order.

    `None` if there are too many plans to enumerate.
    """
    near_count: int
    """Their number before the list is truncated."""


def landscape(view: View) -> Alternatives | None:
    """Return the front and the runners-up, or `None` where the front is not known."""
    if why_no_uniform_optimum(view) is not None:
        return None
    if why_not_enumerable(view) is not None:
        return _front_by_dp(view)
    space, front, pool, best = PlanSpace(view), NO_POINTS, [NO_POINTS], np.inf
    for points in space.points():
        front = merge_front(front, points)
        fitting = points.fitting(view.memory)
        best = float(fitting.time.min(initial=best))
        pool.append(fitting.take(fitting.time <= best * (1 + MAX_SLOWDOWN) * (1 + TIE)))
    near = _distinct(join_points(*pool), best)
    listed = near.take(slice(MAX_LISTED + 1))
    return Alternatives(_candidates(space, front), _candidates(space, listed), len(near))


def _front_by_dp(view: View) -> Alternatives | None:
    optimum = find_optimum(view)
    if optimum is None:
        return None
    points = zip(optimum.front.memory.tolist(), optimum.front.time.tolist(), strict=True)
    front = tuple(
        Candidate(memory, time, optimum.plan(index) if index == optimum.best else None)
        for index, (memory, time) in enumerate(points)
    )
    return Alternatives(front, None, 0)


def _distinct(points: Points, best: float) -> Points:
    """Return one row for each pair of time and memory among those near the best time."""
    points = points.take(np.flatnonzero(points.time <= best * (1 + MAX_SLOWDOWN) * (1 + TIE)))
    time, memory = _tolerant_ranks(points.time), _tolerant_ranks(points.memory)
    order = np.lexsort((points.variant, points.plan, memory, time))
    pairs = np.stack([time[order], memory[order]], axis=1)
    is_first = np.ones(len(order), dtype=bool)
    is_first[1:] = (pairs[1:] != pairs[:-1]).any(axis=1)
    return points.take(order[is_first])


def _tolerant_ranks(values: FloatArray) -> IntArray:
    """Return dense ranks, in which neighbouring values within `TIE` share a rank."""
    order = np.argsort(values, kind="stable")
    ordered = values[order]
    steps = np.zeros(len(values), dtype=np.int64)
    steps[1:] = ordered[1:] > ordered[:-1] * (1 + TIE)
    ranks = np.empty(len(values), dtype=np.int64)
    ranks[order] = np.cumsum(steps)
    return ranks


def _candidates(space: PlanSpace, points: Points) -> tuple[Candidate, ...]:
    return tuple(map(Candidate, points.memory.tolist(), points.time.tolist(), space.plans(points)))
