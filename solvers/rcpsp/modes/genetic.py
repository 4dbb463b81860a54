"""A genetic algorithm over the modes and the order of the activities.

Arrays (p, n) have one row for each of the p schedules of the population. In each generation:

1. Every schedule, the *father*, has one child. The child takes the modes and the order of the
   father's activities within a random time window, and all others from a mother. Mutation redraws
   a few modes and moves one activity.
2. The serial generation scheme builds the child backwards from target end times, and then
   forwards in the resulting order.
3. The best schedules survive, but those too near a better one rank last.

Generation respects capacities, breaks and the acyclic part of the lag graph. A schedule may violate
budgets, deadlines and the other, *soft* arcs, which are mostly maximum lags. Its total violation,
the *excess*, is added to the objective with a penalty factor that adapts.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import Project
from planner.solvers.rcpsp.genetic import diverse_first
from planner.solvers.rcpsp.modes.batch_serial import Schedules, SerialGenerator
from planner.solvers.rcpsp.modes.generation import urgent_first
from planner.solvers.rcpsp.modes.multipliers import Guide
from planner.solvers.rcpsp.modes.serial import closes_cycle

_POPULATION = 64
_MAX_CELLS = 1_000_000
"""The limit on periods times modes, and on periods times schedules: tables have these sizes."""
_WINDOW_WIDTHS = (0.2, 0.7)
"""The range of a crossover window's width, as a share of the father's makespan."""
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

_INSIDE = 1
"""The *section* of an activity that ends inside the window; 0 is before it, and 2 after it."""


def fits(project: Project, plan: RcpspPlan) -> bool:
    """Return whether the tables for improving this plan are small enough."""
    cells = max(project.total_modes, _POPULATION) * int(project.ends(plan).max())
    return cells <= _MAX_CELLS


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
        self._forward = SerialGenerator(project, hard_arcs, self._horizon)
        self._backward = SerialGenerator(
            project, hard_arcs, self._horizon, mirror_at=self._known_makespan
        )

        mode_weight = np.where(project.usable, guide.share + _MIN_MODE_WEIGHT, 0.0)
        self._cumulative_weight = np.cumsum(np.r_[0, mode_weight])
        self._spending = project.demand[:, ~project.renewable]
        """(M, budgets): what each mode spends of each non-renewable resource."""
        self._budget_unit = np.maximum(self._spending.std(axis=0), 1)
        """(budgets,): the overspending that counts as one unit of excess."""
        cost_per_period = project.dates.weight.sum() if project.minimises_tardiness else 1
        self._penalty = _INITIAL_PENALTY * float(cost_per_period * project.duration.mean())

        self._schedules = self._first_generation(known, guide)
        self.has_feasible_child = False
        """Whether any child so far had no excess."""

    def _first_generation(self, known: RcpspPlan, guide: Guide) -> Schedules:
        project, rng = self._project, self._rng
        known_modes = project.chosen(known)
        modes = self._random_modes(np.tile(np.arange(project.activities), (_POPULATION, 1)))
        priority = guide.start + rng.normal(0, project.duration.mean(), modes.shape)

        # Every second schedule ignores the guide.
        modes[::2] = known_modes
        priority[::2] = urgent_first(project, known_modes, _POPULATION // 2, rng)

        schedules = self._forward.serial(modes, priority, release=np.zeros_like(modes))

        # The first schedule is replaced by the known plan itself.
        schedules.start[0] = known.start
        schedules.end[0] = project.ends(known)
        return schedules

    def breed(self, progress: float, upper_bound: int) -> RcpspPlan | None:
        """Run one generation, and return its best feasible plan if that is below `upper_bound`.

        As `progress` goes from 0 to 1, the distance that survivors keep shrinks to zero.
        """
        children, parents = self._children(), self._schedules
        candidates = Schedules(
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
        self._schedules = Schedules(
            candidates.modes[survivors], candidates.start[survivors], candidates.end[survivors]
        )

        has_too_few_feasible = (excess[survivors] == 0).mean() < _FEASIBLE_SHARE
        factor = 1.1 if has_too_few_feasible else 0.9
        self._penalty = float(np.clip(self._penalty * factor, 1e-9, 1e15))

        best = np.lexsort((value, excess))[0]  # The least excess, and then the least objective.
        if excess[best] or value[best] >= upper_bound:
            return None
        return self._project.plan(candidates.start[best], candidates.modes[best])

    def _evaluate(self, schedules: Schedules) -> tuple[FloatArray, FloatArray]:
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

    def _lag_violation(self, schedules: Schedules) -> IntArray:
        """Return the periods (p, soft arcs) by which each arc is violated; negative for slack."""
        source, target, lag, from_end = self._soft_arcs.T
        source_end, source_start = schedules.end[:, source], schedules.start[:, source]
        source_time = np.where(from_end, source_end, source_start)
        violation: IntArray = source_time + lag - schedules.start[:, target]
        return violation

    def _lag_repairs(self) -> tuple[IntArray, IntArray]:
        """Return two random repairs of the maximum lags, as periods (p, n).

        Suppose that a *late* activity starts at 17, but must start within 5 periods of its
        *anchor*, which starts at 10. The violation is 2, and the repairs are:

        - an *advance* of 2, by which the late activity counts as earlier in the child's order;
        - a *release* time of 12, before which the anchor may not start in the child.
        """
        start = self._schedules.start
        violation = self._lag_violation(self._schedules)
        late, anchor, _, _ = self._soft_arcs.T  # A maximum lag is an arc back to its anchor.
        is_advanced, is_delayed = self._rng.random((2, *violation.shape)) < _REPAIR_PROBABILITY

        advance_by_arc = np.where(is_advanced, violation, 0)
        delayed_start = start[:, anchor] + violation
        release_by_arc = np.where(is_delayed, delayed_start, 0)
        advance = self._largest_by_activity(advance_by_arc, late)
        release = self._largest_by_activity(release_by_arc, anchor)
        return advance, release

    def _largest_by_activity(self, by_arc: IntArray, activity_of_arc: IntArray) -> IntArray:
        """Reduce values (p, arcs) to the largest (p, n) of each activity, which is at least 0."""
        largest = np.zeros(self._schedules.start.shape, np.int64)
        np.maximum.at(largest.T, activity_of_arc, by_arc.T)
        return largest

    def _children(self) -> Schedules:
        """Return one child of each schedule."""
        parents = self._schedules
        makespan = parents.end.max(axis=1)
        mother = self._draw_mothers()
        window_begin, window_end = self._draw_windows(makespan)

        # Divide each father's activities into sections by their ends, after the lag repairs.
        advance, release = self._lag_repairs()
        advanced_end = parents.end - advance
        section = (advanced_end > window_begin).astype(np.int64) + (advanced_end > window_end)
        is_from_father = section == _INSIDE

        def inherit(values: IntArray) -> IntArray:
            return np.where(is_from_father, values, values[mother])

        position = self._positions(section, inherit(advanced_end))
        modes = inherit(parents.modes)
        self._mutate(position, modes)

        target_end = self._target_ends(inherit(parents.end), np.minimum(makespan, makespan[mother]))
        return self._generate(modes, position, target_end, inherit(release))

    def _draw_mothers(self) -> IntArray:
        """Return a mother (p,) for each child: the better of two random schedules."""
        value, excess = self._evaluate(self._schedules)
        score = value + self._penalty * excess
        one, other = self._rng.integers(_POPULATION, size=(2, _POPULATION))
        mothers: IntArray = np.where(score[one] <= score[other], one, other)
        return mothers

    def _draw_windows(self, makespan: IntArray) -> tuple[FloatArray, FloatArray]:
        """Return the begin and the end (p, 1) of a random window within each makespan (p,)."""
        width = self._rng.uniform(*_WINDOW_WIDTHS, (_POPULATION, 1)) * makespan[:, None]

        # Drawing beyond [0, 1] and clipping puts some windows at the very start or end.
        relative_begin = self._rng.uniform(-0.2, 1.2, (_POPULATION, 1)).clip(0, 1)
        begin = relative_begin * (makespan[:, None] - width)
        return begin, begin + width

    def _positions(self, section: IntArray, end: IntArray) -> FloatArray:
        """Return each activity's rank (p, n) by section and then by end, with random ties."""
        key = end + section * (self._horizon + 1)
        order = (key + self._rng.random(key.shape)).argsort()
        position: FloatArray = order.argsort().astype(float)  # The inverse of the order.
        return position

    def _mutate(self, position: FloatArray, modes: IntArray) -> None:
        """Move one activity of each child and redraw a few modes, in place."""
        rng = self._rng
        activities = modes.shape[1]
        moved = rng.integers(activities, size=_POPULATION)
        position[np.arange(_POPULATION), moved] += rng.normal(0, _MUTATION_SPREAD, _POPULATION)

        child, activity = np.nonzero(rng.random(modes.shape) < _MUTATED_MODES / activities)
        modes[child, activity] = self._random_modes(activity)

    def _generate(
        self, modes: IntArray, position: FloatArray, target_end: IntArray, release: IntArray
    ) -> Schedules:
        """Schedule the children backwards from their target ends, and then forwards.

        The backward pass leaves the early periods to the activities that need them.
        """
        # In mirrored time, a target end is a release time, and the last position comes first.
        mirrored_release = np.maximum(self._known_makespan - target_end, 0)
        mirrored = self._backward.serial(modes, -position, mirrored_release)

        # The activity that ends last in mirrored time starts first. Ties are random.
        priority = self._rng.random(modes.shape) - mirrored.end
        return self._forward.serial(modes, priority, release)

    def _target_ends(self, inherited_end: IntArray, makespan: IntArray) -> IntArray:
        """Return the times (p, n) by which the children's activities should end."""
        dates = self._project.dates
        target: IntArray = np.minimum(dates.latest_end, makespan[:, None])
        if not self._project.minimises_tardiness:
            return target

        # An activity whose tardiness has a cost aims at only a share of the inherited tardiness.
        kept_share = self._rng.uniform(_MIN_KEPT_TARDINESS, 1, (_POPULATION, 1))
        tolerated_end = dates.due + (kept_share * dates.tardiness(inherited_end)).astype(np.int64)
        due_target = np.minimum(target, tolerated_end)
        return np.where(dates.weight > 0, due_target, target)

    def _random_modes(self, activities: IntArray) -> IntArray:
        """Draw a usable mode for each of the activities, with the probabilities of the guide."""
        # Roulette wheel: an activity's modes fill one interval of the cumulative weights.
        first_mode = self._project.first_mode[activities]
        low = self._cumulative_weight[first_mode]
        high = self._cumulative_weight[first_mode + self._project.mode_count[activities]]
        point = low + (high - low) * self._rng.uniform(1e-6, 1 - 1e-6, activities.shape)
        modes: IntArray = self._cumulative_weight.searchsorted(point) - 1
        return modes
