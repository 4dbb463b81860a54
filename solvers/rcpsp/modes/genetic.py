"""A genetic algorithm over the modes and the order of the activities.

There are n activities with M modes in all, numbered consecutively by activity. Arrays (p, n) have
one row for each of the p schedules of the population. In each generation:

1. Every schedule, the *father*, has one child. The child takes the modes and the order of the
   father's activities within a random time window, and all others from a mother. Mutation redraws
   a few modes and moves one activity.
2. The serial generation scheme builds the child backwards from target end times, and then
   forwards in the resulting order.
3. The best schedules survive, but those too near a better one rank last.

Generation respects capacities, breaks and the acyclic part of the lag graph. A schedule may violate
budgets, deadlines and the other, *soft* arcs, which are mostly maximum lags. Its total violation,
the *excess*, is added to the objective with a penalty factor that adapts.

All constants are tuning values.
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import Project
from planner.solvers.rcpsp.batch_generation import (
    BatchGenerator,
    pack_resources,
    predecessors,
    true_runs,
)
from planner.solvers.rcpsp.genetic import diverse_first
from planner.solvers.rcpsp.modes.generation import urgent_first
from planner.solvers.rcpsp.modes.multipliers import Guide
from planner.solvers.rcpsp.modes.serial import closes_cycle

_POPULATION = 64
_MAX_CELLS = 1_000_000
"""The limit on periods times modes, and on periods times schedules: tables have these sizes."""
_MUTATED_MODES = 2
"""The expected number of modes that a mutation redraws."""
_MUTATION_SPREAD = 5.0
"""Standard deviation of the positions by which a mutation moves an activity."""
_MIN_MODE_WEIGHT = 0.02
"""Weight added to every mode, so that the modes which the guide leaves out are tried too."""
_INITIAL_PENALTY = 0.1
"""A unit of excess first costs as much as delaying the project by this many mean durations."""
_REPAIR_PROBABILITY = 0.5
"""Probability of each of the two repairs of a maximum lag."""
_MIN_KEPT_TARDINESS = 0.5
"""The least share of its parents' tardiness that a child aims at."""
_FEASIBLE_SHARE = 0.2
"""The penalty rises while a smaller share of the population is feasible, and falls otherwise."""


def fits(project: Project, plan: RcpspPlan) -> bool:
    """Return whether the tables for improving this plan are small enough."""
    cells = max(len(project.owner), _POPULATION) * int(project.ends(plan).max())
    return cells <= _MAX_CELLS


class _Schedules(NamedTuple):
    """Several schedules, as three arrays (p, n)."""

    modes: IntArray
    start: IntArray
    end: IntArray


class Population:
    """A population that begins with a `known` plan.

    Half of the others start near the `guide`, the fractional solution of a relaxation. The rest
    take urgent activities first in the known modes, because a guide is poor if the relaxation had
    time for only a few steps.
    """

    def __init__(
        self, project: Project, known: RcpspPlan, guide: Guide, rng: np.random.Generator
    ) -> None:
        self._project = project
        self._rng = rng
        self._known_makespan = int(project.ends(known).max())
        self._horizon = 3 * self._known_makespan // 2 + 1

        # Generation places the source of every hard arc before its target. That is impossible
        # around a cycle, and needless for a negative lag that is longer than the horizon.
        _, _, lag, _ = project.arcs.T
        is_soft = closes_cycle(project) | (lag <= -self._horizon)
        self._soft_arcs = project.arcs[is_soft]
        hard_arcs = project.arcs[~is_soft]
        self._forward = _Generator(project, hard_arcs, self._horizon)
        self._backward = _Generator(project, hard_arcs, self._horizon, self._known_makespan)

        mode_weight = np.where(project.usable, guide.share + _MIN_MODE_WEIGHT, 0.0)
        self._cumulative_weight = np.cumsum(np.r_[0, mode_weight])
        self._spending = project.demand[:, ~project.renewable]
        self._budget_unit = np.maximum(self._spending.std(axis=0), 1)
        cost_per_period = project.dates.weight.sum() if project.minimises_tardiness else 1
        self._penalty = _INITIAL_PENALTY * float(cost_per_period * project.duration.mean())

        self._schedules = self._first_generation(known, guide)
        self.has_feasible_child = False
        """Whether any child so far had no excess."""

    def _first_generation(self, known: RcpspPlan, guide: Guide) -> _Schedules:
        project, rng = self._project, self._rng
        known_modes = project.chosen(known)
        modes = self._random_modes(np.tile(np.arange(len(project.first)), (_POPULATION, 1)))
        priority = guide.start + rng.normal(0, project.duration.mean(), modes.shape)
        modes[::2] = known_modes
        priority[::2] = urgent_first(project, known_modes, _POPULATION // 2, rng)

        schedules = self._forward.serial(modes, priority, release=np.zeros_like(modes))
        schedules.start[0] = known.start
        schedules.end[0] = project.ends(known)
        return schedules

    def breed(self, progress: float, upper_bound: int) -> RcpspPlan | None:
        """Run one generation, and return its best feasible plan if that is below `upper_bound`.

        As `progress` goes from 0 to 1, the distance that survivors keep shrinks to zero.
        """
        children, parents = self._children(), self._schedules
        candidates = _Schedules(
            modes=np.vstack([children.modes, parents.modes]),
            start=np.vstack([children.start, parents.start]),
            end=np.vstack([children.end, parents.end]),
        )
        value, excess = self._evaluate(candidates)
        if (excess[:_POPULATION] == 0).any():
            self.has_feasible_child = True

        ranked = (value + self._penalty * excess).argsort(kind="stable")
        min_distance = (1 - progress) * self._project.duration.mean()
        survivors = ranked[diverse_first(candidates.start[ranked], min_distance)[:_POPULATION]]
        self._schedules = _Schedules(
            candidates.modes[survivors], candidates.start[survivors], candidates.end[survivors]
        )

        has_too_few_feasible = (excess[survivors] == 0).mean() < _FEASIBLE_SHARE
        factor = 1.1 if has_too_few_feasible else 0.9
        self._penalty = float(np.clip(self._penalty * factor, 1e-9, 1e15))

        best = np.lexsort((value, excess))[0]  # The least excess, and then the least objective.
        if excess[best] or value[best] >= upper_bound:
            return None
        return self._project.plan(candidates.start[best], candidates.modes[best])

    def _evaluate(self, schedules: _Schedules) -> tuple[FloatArray, FloatArray]:
        """Return the objective (p,) and the excess (p,) of each schedule."""
        project = self._project
        end = schedules.end
        budgets = project.capacity[~project.renewable]
        overspent = self._spending[schedules.modes].sum(axis=1) - budgets
        lag_violation = np.maximum(self._lag_violation(schedules), 0).sum(axis=1)

        excess = (np.maximum(overspent, 0) / self._budget_unit).sum(axis=1)
        excess += np.maximum(end - project.dates.latest_end, 0).sum(axis=1)
        excess += (end == self._horizon).sum(axis=1)  # Activities that did not fit in the horizon.
        excess += lag_violation / max(project.duration.mean(), 1)

        if project.minimises_tardiness:
            value = project.dates.tardiness(end) @ project.dates.weight
        else:
            value = end.max(axis=1)
        return value.astype(float), excess

    def _lag_violation(self, schedules: _Schedules) -> IntArray:
        """Return the periods (p, soft arcs) by which each arc is violated; negative for slack."""
        source, target, lag, from_end = self._soft_arcs.T
        source_time = np.where(from_end, schedules.end[:, source], schedules.start[:, source])
        violation: IntArray = source_time + lag - schedules.start[:, target]
        return violation

    def _lag_repairs(self) -> tuple[IntArray, IntArray]:
        """Return advances (p, n) in the order and release times (p, n), to repair maximum lags.

        The arc of a maximum lag leads from the activity that may be late back to the *anchor*, from
        which the lag counts. At random, the late activity is advanced and the anchor is delayed.
        """
        start = self._schedules.start
        violation = self._lag_violation(self._schedules)
        late, anchor, _, _ = self._soft_arcs.T
        is_advanced, is_delayed = self._rng.random((2, *violation.shape)) < _REPAIR_PROBABILITY

        # Each activity takes the largest value that any of its arcs asks for.
        advance = np.zeros(start.shape, np.int64)
        np.maximum.at(advance.T, late, np.where(is_advanced, violation, 0).T)
        release = np.zeros(start.shape, np.int64)
        np.maximum.at(release.T, anchor, np.where(is_delayed, start[:, anchor] + violation, 0).T)
        return advance, release

    def _children(self) -> _Schedules:
        """Return one child of each schedule."""
        rng = self._rng
        parents = self._schedules
        shape = parents.modes.shape
        activities = shape[1]
        makespan = parents.end.max(axis=1)

        # Each mother is the better of two random schedules.
        value, excess = self._evaluate(parents)
        score = value + self._penalty * excess
        one, other = rng.integers(_POPULATION, size=(2, _POPULATION))
        mother = np.where(score[one] <= score[other], one, other)

        # Draw windows of 20% to 70% of the makespan. Clipping puts some at the very start or end.
        width = rng.uniform(0.2, 0.7, (_POPULATION, 1)) * makespan[:, None]
        begin = rng.uniform(-0.2, 1.2, (_POPULATION, 1)).clip(0, 1) * (makespan[:, None] - width)

        # In the father, an activity ends before the window (section 0), inside (1) or after it (2).
        advance, release = self._lag_repairs()
        advanced_end = parents.end - advance
        section = (advanced_end > begin).astype(np.int64) + (advanced_end > begin + width)
        is_inside = section == 1

        def inherit(values: IntArray) -> IntArray:
            return np.where(is_inside, values, values[mother])

        # Order the activities by section, then by inherited end, with random ties.
        key = inherit(advanced_end) + section * (self._horizon + 1)
        position = (key + rng.random(shape)).argsort().argsort().astype(float)
        modes = inherit(parents.modes)

        # Mutate the order and the modes.
        moved = rng.integers(activities, size=_POPULATION)
        position[np.arange(_POPULATION), moved] += rng.normal(0, _MUTATION_SPREAD, _POPULATION)
        child, activity = np.nonzero(rng.random(shape) < _MUTATED_MODES / activities)
        modes[child, activity] = self._random_modes(activity)

        # Building backwards from target ends leaves the early periods to activities that need them.
        # In mirrored time, a target end is a release time, and the last to end is first to start.
        target_end = self._target_ends(inherit(parents.end), np.minimum(makespan, makespan[mother]))
        mirrored_release = np.maximum(self._known_makespan - target_end, 0)
        mirrored = self._backward.serial(modes, -position, mirrored_release)
        return self._forward.serial(modes, rng.random(shape) - mirrored.end, inherit(release))

    def _target_ends(self, end: IntArray, makespan: IntArray) -> IntArray:
        """Return ends (p, n) within the deadlines and `makespan` (p,), less tardy than `end`."""
        dates = self._project.dates
        target: IntArray = np.minimum(dates.latest_end, makespan[:, None])
        if not self._project.minimises_tardiness:
            return target

        kept_share = self._rng.uniform(_MIN_KEPT_TARDINESS, 1, (_POPULATION, 1))
        tolerated_end = dates.due + (kept_share * dates.tardiness(end)).astype(np.int64)
        return np.where(dates.weight > 0, np.minimum(target, tolerated_end), target)

    def _random_modes(self, activities: IntArray) -> IntArray:
        """Draw a usable mode for each of the activities, with the probabilities of the guide."""
        # Roulette wheel: an activity's modes fill one interval of the cumulative weights.
        first_mode = self._project.first[activities]
        low = self._cumulative_weight[first_mode]
        high = self._cumulative_weight[first_mode + self._project.count[activities]]
        point = low + (high - low) * self._rng.uniform(1e-6, 1 - 1e-6, activities.shape)
        modes: IntArray = self._cumulative_weight.searchsorted(point) - 1
        return modes


class _Generator:
    """The serial generation scheme with modes and breaks, for many schedules at once.

    `arcs` (k, 4) are acyclic, as rows (source, target, lag, whether the lag counts from the end).
    An activity that cannot end before `horizon` starts and ends there. With `mirror_at`, time runs
    backwards from that period. Lags between starts are then inexact, so that gives only an order.
    """

    def __init__(
        self, project: Project, arcs: IntArray, horizon: int, mirror_at: int | None = None
    ) -> None:
        activities = len(project.first)
        self._horizon = horizon

        # Entry mode * (horizon + 1) + t has the mode's first start from t on, and its end.
        self._next_start, self._next_end = np.hstack(
            [_next_starts(project, mode, horizon, mirror_at) for mode in range(len(project.owner))]
        )
        self._max_length = max(1, int((self._next_end - self._next_start).max()))

        source, target, lag, from_end = arcs.T
        if mirror_at is not None:
            source, target = target, source
        graph = replace(project.relaxed, arcs=np.column_stack([source, target, lag]))
        self._activity_lists = BatchGenerator(graph).lists

        # The table `times` of `serial` has a row for each start, a row of zeros, and a row for each
        # end. `predecessors` pads with the zero row, whose lag can therefore be the release time.
        source_row = np.where(from_end, activities + 1 + source, source)
        by_row = replace(project.relaxed, arcs=np.column_stack([source_row, target, lag]))
        self._source_rows, self._lags = predecessors(by_row)
        if mirror_at is None:
            self._lags[:, -1] = project.dates.earliest_start

        # Pack the renewable resources into integer words, with one entry of demand per mode.
        demand = np.where(project.usable[:, None], project.held, 0)[:, project.renewable]
        capacity = project.capacity[project.renewable]
        self._words = pack_resources(
            replace(project.relaxed, duration=project.duration, demand=demand, capacity=capacity)
        )

    def serial(self, modes: IntArray, priority: FloatArray, release: IntArray) -> _Schedules:
        """Place the activities by rising priority, none before its release. Arrays are (p, n)."""
        size, activities = modes.shape
        horizon = self._horizon
        schedules = np.arange(size)
        times = np.zeros((2 * activities + 1, size), np.int64)
        source_offsets = self._source_rows.T * size  # Positions in the flattened `times`.
        lags = self._lags.T.copy()

        # Each word has a table (p, periods) of free units. `windows[s * periods + t]` is a view of
        # that table, for schedule s and the periods from t on.
        periods = horizon + self._max_length + 2
        window_periods = np.arange(self._max_length)
        tables = []
        for word in self._words:
            free_units = np.full((size, periods), word.capacity)
            windows = sliding_window_view(free_units.ravel(), self._max_length, writeable=True)
            tables.append((free_units, word.guard, word.demand[:, None], windows))

        last_end = 0
        for activity in self._activity_lists(priority).T.copy():
            # `activity` (p,) is the next activity of each schedule. Find when its lags allow it.
            mode = modes[schedules, activity]
            mode_offset = mode * (horizon + 1)
            source_time = times.take(source_offsets.take(activity, 1) + schedules)
            ready = (source_time + lags.take(activity, 1)).max(axis=0)
            ready = np.minimum(np.maximum(ready, release[schedules, activity]), horizon)

            # All resources are free from `last_end` on, so every activity fits before `end`.
            # A demand fits in a period if subtracting it leaves the word's guard bits set.
            begin = int(ready.min())
            end = int(self._next_end[mode_offset + np.maximum(ready, last_end)].max()) + 2
            has_capacity = np.ones((size, end - begin), np.bool_)
            for free_units, guard, demand, _ in tables:
                has_capacity &= (free_units[:, begin:end] - demand.take(mode, 0)) & guard == guard

            # Try the first start in each run of periods with capacity, and take each schedule's
            # first run that is long enough.
            run_begin, run_end = true_runs(has_capacity)
            schedule = run_begin // (end - begin)
            flat_to_period = begin - schedule * (end - begin)
            entry = mode_offset[schedule] + np.maximum(run_begin + flat_to_period, ready[schedule])
            is_long_enough = self._next_end[entry] <= run_end + flat_to_period
            chosen = entry[is_long_enough][schedule[is_long_enough].searchsorted(schedules)]
            starts, ends = self._next_start[chosen], self._next_end[chosen]

            is_running = window_periods < (ends - starts)[:, None]
            for _, _, demand, windows in tables:
                windows[schedules * periods + starts] -= demand.take(mode, 0) * is_running
            times[activity, schedules] = starts
            times[activities + 1 + activity, schedules] = ends
            last_end = max(last_end, int(ends.max()))
        return _Schedules(modes, times[:activities].T.copy(), times[activities + 1 :].T.copy())


def _next_starts(project: Project, mode: int, horizon: int, mirror_at: int | None) -> IntArray:
    """Return for each period up to `horizon` the mode's next start that breaks allow, and its end.

    The result is (2, horizon + 1).
    """
    times = np.arange(horizon + 1)
    start = times[project.missed(mode, times) == 0]  # The starts that no break forbids.
    end = project.end(mode, start)
    if mirror_at is not None:
        # The mirrored horizon reaches back before period 0, where there are no breaks.
        negative_starts = np.arange(mirror_at - horizon, 0)
        start = np.r_[negative_starts, start]
        end = np.r_[negative_starts + project.duration[mode], end]
        start, end = mirror_at - end[::-1], mirror_at - start[::-1]

    # The last option is for an activity that does not fit.
    is_inside = (start >= 0) & (end < horizon)
    start = np.append(start[is_inside], horizon)
    end = np.append(end[is_inside], horizon)
    next_option = start.searchsorted(times)
    return np.array([start[next_option], end[next_option]])
