"""Schedules without a solver: modes that keep the budgets, then serial generation."""

from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.lags import Paths, latest_starts, tails
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import Project
from planner.solvers.rcpsp.modes.serial import Placed, Serial

_FRESH = 15
_RETRIES = 100
"""Failures before the first schedule that do not count as samples; at most one per activity."""
_BLAME = 0.5
"""What a failure adds to the cost of a mode involved, per mean duration that another would save."""


def improving(
    project: Project,
    cost: FloatArray,
    rng: np.random.Generator,
    samples: int,
    stop: Callable[[], bool],
) -> Iterator[RcpspPlan]:
    """Yield ever better plans with modes of low `cost` (M,).

    The first samples place urgent activities first. Later ones change a few modes and the order of
    the plan at hand, and replace it unless they are much worse (threshold accepting). Each is
    pushed to the end and back (Valls, Ballestin, Quintanilla 2005) where dates and lags allow it.
    Slow modes that break a maximum lag or a deadline become more expensive.
    """
    # A mode that fits only before the recurring breaks begin may find no start: avoid it if we can.
    always_fits = project.usable & np.isinf(project.last_start)
    allowed = np.where(project.most(always_fits)[project.owner], always_fits, project.usable)
    cost = np.where(allowed, cost / (cost.mean() or 1), np.inf)
    count, spread = len(project.first), project.duration.mean()
    extra = cost - project.least(cost)[project.owner]
    slowness = (project.duration - project.relaxed.duration[project.owner]) / (spread or 1)
    forward = Serial(project)
    justifying = [Serial(project, backwards=True), forward] if forward.is_reversible else []
    tolerance = 0.2 * spread * (project.dates.weight.max() if project.minimises_tardiness else 1)
    best = score = np.inf
    kept: RcpspPlan | None = None
    sample, retries = 0, min(_RETRIES, count)
    while sample < samples and not stop():
        old = None if sample < _FRESH else kept
        sample += 1
        wish = cost + rng.random(len(cost)) * rng.choice([0.02, 0.1, 0.3]) * min(1, 100 / count)
        modes = np.lexsort((wish, project.owner))[project.first]
        if old is not None:
            modes = project.chosen(old)
            drawn = np.argsort(extra - 0.2 * rng.gumbel(size=len(cost)))[: rng.integers(5)]
            drawn = drawn[allowed[drawn]]
            modes[project.owner[drawn]] = drawn
            wish[drawn] -= 1
        if not _make_affordable(project, modes, wish, stop):
            continue
        tail = _tails(project, modes)
        noise = rng.normal(0, spread, count) * (rng.random(count) < 3 / count)
        placed = Placed(blamed=list(tail.cycle))
        if not tail.cycle:
            priority = _urgency(project, modes, tail.length, rng) if old is None else old.start
            placed = forward.place(modes, (priority + noise).tolist(), stop)
        for scheme in justifying if kept is not None else ():
            placed = scheme.reversed(modes, placed, stop)
        if placed.start is None or placed.end is None:
            is_blamed = np.isin(project.owner, placed.blamed)
            cost = cost + _BLAME * slowness * is_blamed
            if kept is None and retries:
                sample -= 1
                retries -= 1
            continue
        value = project.value(placed.end)
        # The mean tells apart the many plans of one value.
        new = value + (placed.start + tail.length).mean()
        if new <= score + tolerance * rng.random():
            score, kept = new, project.plan(placed.start, modes)
        if value < best:
            best = value
            yield project.plan(placed.start, modes)


def path_of_cheapest(project: Project, cost: FloatArray) -> int:
    """Return about how long the critical path is with the modes of least `cost` (M,)."""
    modes = np.lexsort((cost, ~project.usable, project.owner))[project.first]
    return int(_tails(project, modes).length.max())


def urgent_first(
    project: Project, modes: IntArray, count: int, rng: np.random.Generator
) -> IntArray:
    """Return priorities (count, n) like those of the first samples, for modes (n,) of a plan."""
    tail = _tails(project, modes).length
    return np.array([_urgency(project, modes, tail, rng) for _ in range(count)])


def _tails(project: Project, modes: IntArray) -> Paths:
    return tails(project.realised(project.plan(0 * modes, modes)))


def _urgency(
    project: Project, modes: IntArray, tail: IntArray, rng: np.random.Generator
) -> IntArray:
    """Return priorities (n,): the latest starts that meet the dates and a likely makespan."""
    dates = project.dates
    if not (dates.has_deadlines or project.minimises_tardiness):
        return -tail
    view = project.realised(project.plan(0 * modes, modes))
    busiest = (view.energy.sum(axis=0) // np.maximum(view.capacity, 1)).max(initial=0)
    makespan = max(int((project.early + tail).max()), int(busiest))
    target = np.full(len(modes), makespan)
    if project.minimises_tardiness:
        # If not all can be on time, those that cost little per period of work should wait.
        periods_per_cost = (view.duration + 1) / np.maximum(dates.weight, 1)
        patience = rng.random() * makespan * periods_per_cost / periods_per_cost.max()
        due = np.maximum(dates.due, 0) + patience.astype(np.int64)
        target = np.where(dates.weight > 0, due, due[dates.weight > 0].max(initial=0) + makespan)
    return latest_starts(view, np.minimum(target, dates.latest_end))


def left_shifted(project: Project, plan: RcpspPlan) -> RcpspPlan:
    """Return a plan in which nothing waits without cause, unless lags stand in the way."""
    modes = project.chosen(plan)
    start = Serial(project).place(modes, plan.start.tolist(), lambda: False).start
    return plan if start is None or (start > plan.start).any() else project.plan(start, modes)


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
