"""Schedules without a solver: modes that keep the budgets, then serial generation."""

import bisect
import heapq
import itertools
from array import array
from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.lags import tails
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import NO_START, Project

_FRESH = 15
_MANY = 30
"""Ends of full stretches from which it pays to drop all gaps that are too short at once."""


def improving(
    project: Project,
    cost: FloatArray,
    rng: np.random.Generator,
    samples: int,
    stop: Callable[[], bool],
) -> Iterator[RcpspPlan]:
    """Yield ever shorter plans with modes of low `cost` (M,); none where lags run in a circle.

    The first samples place long tails first. Later ones change a few modes and the order of the
    plan at hand, and replace it unless they are much worse (threshold accepting). Each is pushed
    to the end and back (Valls, Ballestin, Quintanilla 2005), unless breaks tie it to its dates.
    """
    # A mode that fits only before the recurring breaks begin may find no start: avoid it if we can.
    always_fits = project.usable & np.isinf(project.last_start)
    allowed = np.where(project.most(always_fits)[project.owner], always_fits, project.usable)
    cost = np.where(allowed, cost / (cost.mean() or 1), np.inf)
    count, spread = len(project.first), project.duration.mean()
    extra = cost - project.least(cost)[project.owner]
    best = score = np.inf
    kept: RcpspPlan | None = None
    for sample in itertools.takewhile(lambda _: not stop(), range(samples)):
        old = None if sample < _FRESH else kept
        wish = cost + rng.random(len(cost)) * rng.choice([0.02, 0.1, 0.3]) * min(1, 100 / count)
        modes = np.lexsort((wish, project.owner))[project.first]
        if old is not None:
            modes = project.chosen(old)
            drawn = np.argsort(extra - 0.1 * rng.gumbel(size=len(cost)))[: rng.integers(5)]
            drawn = drawn[allowed[drawn]]
            modes[project.owner[drawn]] = drawn
            wish[drawn] -= 1
        if not _make_affordable(project, modes, wish, stop):
            continue
        tail = _tails(project, modes)
        noise = rng.normal(0, spread, count) * (rng.random(count) < 3 / count)
        priority = noise + (-tail if old is None else old.start)
        directions = (project.arcs, project.arcs[:, [1, 0, 2, 3]], project.arcs)
        for arcs in directions[: 1 if project.has_breaks or kept is None else 3]:
            if (placed := _serial(project, modes, arcs, priority.tolist(), stop)) is None:
                return
            start, end = placed
            priority = -1.0 * end
        if end.max() >= NO_START:
            continue
        # The mean tells apart the many plans of one makespan.
        new = end.max() + (start + tail).mean()
        if new <= score + 0.05 * spread * rng.random():
            score, kept = new, project.plan(start, modes)
        if end.max() < best:
            best = end.max()
            yield project.plan(start, modes)


def path_of_cheapest(project: Project, cost: FloatArray) -> int:
    """Return about how long the critical path is with the modes of least `cost` (M,)."""
    modes = np.lexsort((cost, ~project.usable, project.owner))[project.first]
    return int(_tails(project, modes).max())


def _tails(project: Project, modes: IntArray) -> IntArray:
    return tails(project.realised(project.plan(0 * modes, modes))).length


def left_shifted(project: Project, plan: RcpspPlan) -> RcpspPlan:
    """Return a plan in which nothing waits without cause, unless lags stand in the way."""
    modes = project.chosen(plan)
    placed = _serial(project, modes, project.arcs, plan.start.tolist(), lambda: False)
    if placed is None or (placed[0] > plan.start).any():
        return plan
    return project.plan(placed[0], modes)


def _make_affordable(
    project: Project, modes: IntArray, cost: FloatArray, stop: Callable[[], bool]
) -> bool:
    """Change modes (n,) where that saves most for its cost; return whether the budgets hold."""
    demand, budget = project.demand.T[~project.renewable], project.capacity[~project.renewable]
    weight = 1.0 / (budget + 1)
    for _ in range(min(len(cost) + 30, 1000)):
        over, now = demand[:, modes].sum(axis=1) - budget, modes[project.owner]
        if (over <= 0).all():
            return True
        if stop():
            break
        after = np.maximum(over[:, None] + demand - demand[:, now], 0)
        saved = weight @ (np.maximum(over, 0)[:, None] - after)
        worth = saved / np.maximum(cost - cost[now], 1e-9)
        if worth.max() > 0:
            # Many at once while the excess is large, so that the steps do not grow with n.
            best = np.argsort(-worth)[: 1 + (over // (4 * demand.max(axis=1) + 1)).max()]
            best = best[worth[best] > 0][::-1]
            modes[project.owner[best]] = best
        else:
            weight[over <= 0] /= 1.5
    return False


def _serial(
    project: Project,
    modes: IntArray,
    arcs: IntArray,
    priority: list[float],
    stop: Callable[[], bool],
) -> IntArray | None:
    """Return starts and ends (2, n); `None` where time is up or the arcs run in a circle."""
    count, ends = len(modes), [0] * len(modes)
    leaving: list[list[list[int]]] = [[] for _ in modes]
    for source, *arc in arcs.tolist():
        leaving[source].append(arc)
    waiting = np.bincount(arcs[:, 1], minlength=count).tolist()
    ready = sorted((priority[each], each) for each in range(count) if not waiting[each])
    start, times = [0] * count, array("q", [0])
    free = np.asfortranarray(np.tile(project.capacity, (2 * count + 1, 1)))
    for _ in modes:
        if not ready or stop():
            return None
        _, activity = heapq.heappop(ready)
        begin, end = _place(project, modes[activity], start[activity], times, free)
        start[activity], ends[activity] = begin, end
        for target, lag, from_end in leaving[activity]:
            start[target] = max(start[target], (end if from_end else begin) + lag)
            waiting[target] -= 1
            if not waiting[target]:
                heapq.heappush(ready, (priority[target], target))
    return np.array([start, ends], np.int64)


def _place(
    project: Project, mode: int, begin: int, times: "array[int]", free: IntArray
) -> tuple[int, int]:
    """Book the first stretch from `begin` on that has room; `free[k]` holds from `times[k]` on."""
    held, since = project.held[mode], bisect.bisect(times, begin) - 1
    duration = int(project.duration[mode])
    is_full = np.zeros(len(times) - since + 1, bool)
    for resource in held.nonzero()[0].tolist():
        is_full[1:] |= free[since : len(times), resource] < held[resource]
    edges = np.frombuffer(times, np.int64)[since:][is_full[1:] != is_full[:-1]]
    if len(edges) > _MANY:
        is_kept = np.ones(len(edges), bool)
        is_kept[1:-1] = (edges[2::2] - edges[1:-1:2] >= duration).repeat(2)
        edges = edges[is_kept]
    for full, past in edges.reshape(-1, 2).tolist():
        if full >= begin + duration:
            begin = project.next_start(mode, begin)
            if full >= project.end(mode, begin):
                break
        begin = max(begin, past)
    begin = project.next_start(mode, begin)
    end = int(project.end(mode, begin))
    for time in (begin, end):
        at = bisect.bisect(times, time)
        if times[at - 1] < time:
            free[at : len(times) + 1] = free[at - 1 : len(times)]
            times.insert(at, time)
    free[bisect.bisect_left(times, begin) : bisect.bisect_left(times, end)] -= held
    return begin, end
