"""The Pareto front of uniform plans and the near-optimal alternatives, from one enumeration.

The front holds the plans that no other beats in both memory and time, whether or not they fit. The
runners-up are the plans that fit in memory and are almost as fast as the optimum. Values within
`TIE_RTOL` count as equal.

Plans are enumerated in batches of `Points`. These are columns of `memory` and `time`, and of each
plan's position in the enumeration: `plan` for its sharding, and `variant` for its other choices.
"""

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
from planner.models.hierarchical_sharding.view import TIE_RTOL, View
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
    """The time that the objective minimises, in seconds."""
    plan: UniformPlan | None
    """`None` if only the costs are known: dynamic programming recovers only the optimum's plan."""


@dataclass(frozen=True, slots=True)
class Alternatives:
    """The uniform plans worth showing beside the optimum."""

    front: tuple[Candidate, ...]
    """The Pareto front, by increasing memory."""
    near: tuple[Candidate, ...] | None
    """The optimum and its runners-up, one per distinct (time, memory), sorted by that pair.

    `None` if there are too many plans to enumerate.
    """
    near_count: int
    """The number of such plans before `near` is truncated; 0 if `near` is `None`."""


def landscape(view: View) -> Alternatives | None:
    """Return the front and the runners-up, or `None` where the front is not known."""
    # Each `why_...` gives a reason, or `None`. The first rules out both enumeration and dynamic
    # programming, and the second only enumeration.
    if why_no_uniform_optimum(view) is not None:
        return None
    if why_not_enumerable(view) is not None:
        return _front_by_dp(view)

    space = PlanSpace(view)
    front = NO_POINTS
    best_time = np.inf
    near_batches = [NO_POINTS]
    for points in space.points():
        front = merge_front(front, points)
        fitting = points.fitting(view.memory)  # Those within the memory limit of a device.
        best_time = float(fitting.time.min(initial=best_time))
        near_batches.append(_near(fitting, best_time))

    # Early batches were compared with a slower best time, so they are filtered again.
    near = _distinct(_near(join_points(*near_batches), best_time))
    listed = near.take(slice(MAX_LISTED + 1))  # The optimum, and its runners-up.
    return Alternatives(_candidates(space, front), _candidates(space, listed), len(near))


def _front_by_dp(view: View) -> Alternatives | None:
    """Return only the front, by dynamic programming, for plans that are too many to enumerate."""
    optimum = find_optimum(view)
    if optimum is None:
        return None

    # `optimum.best` is the index in the front of the fastest plan that fits, or `None`.
    points = zip(optimum.front.memory.tolist(), optimum.front.time.tolist(), strict=True)
    front = tuple(
        Candidate(memory, time, optimum.plan(index) if index == optimum.best else None)
        for index, (memory, time) in enumerate(points)
    )
    return Alternatives(front, None, 0)


def _near(points: Points, best_time: float) -> Points:
    """Return the points that are slower than `best_time` by at most `MAX_SLOWDOWN`."""
    return points.take(points.time <= best_time * (1 + MAX_SLOWDOWN) * (1 + TIE_RTOL))


def _distinct(points: Points) -> Points:
    """Return the first enumerated point of each pair of time and memory, sorted by those two."""
    time_rank = _tolerant_ranks(points.time)
    memory_rank = _tolerant_ranks(points.memory)
    # `lexsort` sorts by its last key first.
    order = np.lexsort((points.variant, points.plan, memory_rank, time_rank))

    pairs = np.stack([time_rank[order], memory_rank[order]], axis=1)
    is_first = np.ones(len(order), dtype=bool)
    is_first[1:] = (pairs[1:] != pairs[:-1]).any(axis=1)
    return points.take(order[is_first])


def _tolerant_ranks(values: FloatArray) -> IntArray:
    """Return dense ranks, in which neighbouring values within `TIE_RTOL` share a rank."""
    order = np.argsort(values, kind="stable")
    ordered = values[order]
    starts_rank = np.zeros(len(values), dtype=bool)
    starts_rank[1:] = ordered[1:] > ordered[:-1] * (1 + TIE_RTOL)

    ranks = np.empty(len(values), dtype=np.int64)
    ranks[order] = np.cumsum(starts_rank)
    return ranks


def _candidates(space: PlanSpace, points: Points) -> tuple[Candidate, ...]:
    return tuple(map(Candidate, points.memory.tolist(), points.time.tolist(), space.plans(points)))
