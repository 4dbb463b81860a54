"""The multi-mode RCPSP with time lags, budgets and breaks, as a CP-SAT model.

Activity i has a start S_i, an end E_i, and a Boolean x_m for each of its modes m. The objective is
the makespan M, or the weighted tardiness sum_i w_i T_i. The constraints have these names:

    mode        exactly one x_m of each activity; it sets the length E_i - S_i and the demands
    calendar    with breaks, the length includes pauses, and so also depends on the start
    deadline    E_i <= its latest end
    precedence  S_j >= S_i + lag, or S_j >= E_i for a successor
    makespan    M >= E_i
    budget      the chosen modes spend at most a non-renewable resource's capacity
    energy      the chosen modes' work on a renewable resource is at most capacity * M (redundant)
    capacity    a cumulative constraint for each renewable resource
    tardiness   T_i = max(0, E_i - due date)

The modes of all activities are numbered consecutively.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.rcpsp.lags import earliest_starts, latest_starts
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import Project
from planner.solvers.engines.cp_model import load_cp_model


def count_breaks(project: Project, horizon: int) -> int:
    """Return the breaks before a horizon, summed over the modes. They set the model's size."""
    total = 0
    for shift, mode_count in Counter(project.shifts).items():
        if shift is None:  # These modes have no breaks.
            continue
        # A break begins where 1 is followed by 0.
        is_working = np.diff(shift.worked(np.arange(horizon + 1)))
        total += mode_count * int((np.diff(is_working) < 0).sum())
    return total


class _Interval(NamedTuple):
    """The times of one activity, as variables, expressions or constants."""

    start: Any
    length: Any
    end: Any


class MultiModeModel:
    """The model of all plans with an objective from `min_objective` to `max_objective`.

    Parameters
    ----------
    max_objective
        Must be attainable without resource limits, so that every start has a domain.
    hint
        A plan from which the solver begins, or `None`.
    stop
        Called while the model is built; `TimeoutError` is raised if it returns true.
    horizon
        A limit on the makespan. The default is `max_objective` or, for tardiness,
        `project.horizon`, by which some optimal plan ends.
    """

    def __init__(
        self,
        project: Project,
        min_objective: int,
        max_objective: int,
        hint: RcpspPlan | None,
        stop: Callable[[], bool],
        horizon: int | None = None,
    ) -> None:
        self._project = project
        self._stop = stop
        self._cp = load_cp_model()
        self.model = self._cp.CpModel()
        self.is_chosen: dict[int, Any] = {}
        """The Boolean of each usable mode."""

        # Without a hint, a placeholder (first modes, starts at 0) supplies values that never reach
        # the solver. The three hinted arrays have one entry per activity.
        self._has_hint = hint is not None
        hinted = hint or project.plan(np.zeros_like(project.first_mode), project.first_mode)
        self._hinted_mode: list[int] = project.chosen(hinted).tolist()
        self._hinted_start = hinted.start
        self._hinted_end = project.ends(hinted)

        # A limit on the weighted tardiness implies a deadline for each activity with a due date.
        if project.minimises_tardiness:
            deadline = project.dates.deadlines(max_objective)
            min_makespan, max_makespan = 0, project.horizon
        else:
            deadline = project.dates.latest_end
            min_makespan, max_makespan = min_objective, max_objective
        if horizon is not None:
            max_makespan = horizon

        # Start windows from longest paths in `relaxed`: the shortest modes, without breaks.
        earliest = earliest_starts(project.relaxed, project.dates.earliest_start).tolist()
        latest = latest_starts(project.relaxed, np.minimum(deadline, max_makespan)).tolist()
        times = [
            self._add_activity(activity, earliest[activity], latest[activity])
            for activity in range(project.activities)
        ]
        self.starts = [interval.start for interval in times]
        self.ends = [interval.end for interval in times]
        hinted_makespan = int(self._hinted_end.max())
        self.makespan = self._variable([[min_makespan, max_makespan]], hinted_makespan)

        for activity in np.flatnonzero(deadline < max_makespan).tolist():
            self.model.add(self.ends[activity] <= int(deadline[activity])).with_name("deadline")
        self._add_precedences()
        intervals = [self.model.new_interval_var(*interval, "") for interval in times]
        for resource in range(len(project.capacity)):
            self._add_resource(resource, intervals)

        if project.minimises_tardiness:
            tardiness = self._weighted_tardiness(max_makespan)
            in_range = self.model.add_linear_constraint(tardiness, min_objective, max_objective)
            in_range.with_name("tardiness")
            self.model.minimize(tardiness)
        else:
            self.model.minimize(self.makespan)

    def plan(self, values: FloatArray) -> RcpspPlan:
        """Return the plan from the values of all variables."""
        start = np.rint(values[[variable.index for variable in self.starts]]).astype(np.int64)
        modes = [mode for mode, literal in self.is_chosen.items() if values[literal.index]]
        return self._project.plan(start, np.array(modes, np.int64))

    def _add_activity(self, activity: int, earliest: int, latest: int) -> _Interval:
        """Add an activity's start, within the given window, and its modes, length and end."""
        project, model = self._project, self.model
        hinted_start = int(self._hinted_start[activity])
        hinted_end = int(self._hinted_end[activity])
        hinted_length = hinted_end - hinted_start
        start = self._variable([[earliest, latest]], hinted_start)

        modes = project.usable_modes(activity)
        length_options = []  # Pairs of a length and the literal that selects it.
        for mode in modes:
            is_hinted_mode = mode == self._hinted_mode[activity]
            self.is_chosen[mode] = self._variable([[0, 1]], is_hinted_mode)
            if project.shifts[mode] is None:  # The mode has no breaks.
                length_options.append((int(project.duration[mode]), self.is_chosen[mode]))
                continue

            # If the mode is chosen, so is one of its lengths, which restricts the start.
            length_literals = []
            for length, start_ranges in _lengths_by_start(project, mode, earliest, latest):
                literal = self._variable([[0, 1]], is_hinted_mode and length == hinted_length)
                domain = self._cp.Domain.from_intervals(start_ranges)
                in_domain = model.add_linear_expression_in_domain(start, domain)
                in_domain.with_name("calendar").only_enforce_if(literal)
                length_literals.append(literal)
                length_options.append((length, literal))
            model.add_exactly_one([~self.is_chosen[mode], *length_literals]).with_name("calendar")
        model.add_exactly_one(self.is_chosen[mode] for mode in modes).with_name("mode")

        chosen_length = self._selected(length_options, hinted_length)
        if isinstance(chosen_length, int):
            return _Interval(start, chosen_length, start + chosen_length)
        longest = max(length for length, _ in length_options)
        end = self._variable([[earliest, latest + longest]], hinted_end)
        return _Interval(start, chosen_length, end)

    def _add_precedences(self) -> None:
        """Add the arcs of the lag graph, and those from the ends to the makespan."""
        has_successor = set()  # Activities whose end precedes another activity.
        for source, target, lag, from_end in self._project.arcs.tolist():
            if from_end:
                source_time = self.ends[source]
                has_successor.add(source)
            else:
                source_time = self.starts[source]
            self.model.add(self.starts[target] >= source_time + lag).with_name("precedence")

        for activity, end in enumerate(self.ends):
            if activity not in has_successor:
                self.model.add(self.makespan >= end).with_name("makespan")

    def _add_resource(self, resource: int, intervals: list[Any]) -> None:
        """Add the budget of a non-renewable resource, or the capacity of a renewable one."""
        project = self._project
        capacity = int(project.capacity[resource])

        # A mode's load is the units that it spends of a budget, or else duration times demand.
        loads = project.load[list(self.is_chosen), resource].tolist()
        total_load = self._cp.LinearExpr.weighted_sum(list(self.is_chosen.values()), loads)
        if not project.renewable[resource]:
            self.model.add(total_load <= capacity).with_name("budget")
            return
        self.model.add(total_load <= capacity * self.makespan).with_name("energy")

        mode_demand = project.units_in_use[:, resource].tolist()
        users = np.flatnonzero(project.max_by_activity(mode_demand)).tolist()
        demands = []
        for user in users:
            options = [
                (mode_demand[mode], self.is_chosen[mode]) for mode in project.usable_modes(user)
            ]
            demands.append(self._selected(options, mode_demand[self._hinted_mode[user]]))
        user_intervals = [intervals[user] for user in users]
        self.model.add_cumulative(user_intervals, demands, capacity).with_name("capacity")

    def _weighted_tardiness(self, max_makespan: int) -> Any:
        """Add the tardiness of each activity that has a weight, and return the weighted sum."""
        dates = self._project.dates
        max_tardiness = dates.tardiness(max(max_makespan, self._project.horizon))
        hinted_tardiness = dates.tardiness(self._hinted_end)
        weighted = np.flatnonzero(dates.weight).tolist()

        variables = [
            self._variable([[0, int(max_tardiness[activity])]], hinted_tardiness[activity])
            for activity in weighted
        ]
        for activity, tardiness in zip(weighted, variables, strict=True):
            lateness = self.ends[activity] - int(dates.due[activity])
            self.model.add_max_equality(tardiness, [0, lateness]).with_name("tardiness")
        return self._cp.LinearExpr.weighted_sum(variables, dates.weight[weighted].tolist())

    def _variable(self, ranges: list[list[int]], hint: int) -> Any:
        """Return a new integer variable whose domain is the union of ranges [low, high]."""
        variable = self.model.new_int_var_from_domain(self._cp.Domain.from_intervals(ranges), "")
        if self._has_hint:
            self.model.add_hint(variable, int(hint))
        return variable

    def _selected(self, options: list[tuple[int, Any]], hint: int) -> Any:
        """Return a variable for the value of the one option (value, literal) that is true.

        If there is no choice of value, return a constant.
        """
        if self._stop():
            raise TimeoutError
        values = sorted({value for value, _ in options})
        if len(values) < 2:
            return values[0] if values else 0

        selected = self._variable([[value, value] for value in values], hint)
        weighted_sum = sum(value * literal for value, literal in options)
        self.model.add(selected == weighted_sum).with_name("mode")
        for value, literal in options:
            self.model.add(selected == value).with_name("mode").only_enforce_if(literal)
        return selected


def _lengths_by_start(
    project: Project, mode: int, earliest: int, latest: int
) -> Iterator[tuple[int, list[list[int]]]]:
    """Yield each length of a mode, pauses included, with the ranges of starts that give it."""
    # Mark the starts that a break forbids with the length 0.
    start = np.arange(earliest, latest + 1)
    length = np.where(
        project.break_violation(mode, start) == 0, project.end(mode, start) - start, 0
    )

    # Split the starts into runs of equal length.
    run_first = np.flatnonzero(np.diff(length, prepend=-1))
    run_last = np.r_[run_first[1:], len(start)] - 1
    ranges = earliest + np.c_[run_first, run_last]  # [runs, 2]: the first and the last start.
    run_length = length[run_first]
    for value in sorted(set(run_length.tolist()) - {0}):
        yield value, ranges[run_length == value].tolist()
