"""The time-indexed SAT model of the RCPSP (Horbach 2010; Schutt, Feydt, Stuckey, Wallace 2009).

The Boolean z(i, t) says that activity i has started by period t. It is a variable only within the
activity's window of starts; it is false before, and true from the latest start on. The end of the
project is one more activity, whose start is minimised.

    precedence   z(j, t) implies z(i, t - w)           for each arc S_j - S_i >= w
                 z(i, t) implies z(i, t + 1)
    capacity     z(i, t) and not z(i, t - d_i) imply runs(i, t)
                 sum_i r_ik runs(i, t) <= C_k          for each resource k and period t

Here S are starts, d durations, r demands and C capacities. CP-SAT solves hard projects of PSPLIB
two to three times as fast with this model as with intervals, but the model grows with the horizon.

The model is written in protobuf's text format, which is parsed several times as fast as
constraints are added one by one. A literal there is a variable's index v, or ~v for its negation.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp.lags import heads, tails
from planner.models.rcpsp.view import View
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.rcpsp.cpsat_model import MakespanModel

_MAX_WINDOW_PERIODS = 16_000
"""Periods in the windows of all activities up to which the model is worth building."""

# Variable 0 is fixed to 1, which gives literals for the two constants.
_TRUE = 0
_FALSE = ~_TRUE
_FIXED_VARIABLE = "variables{domain:[1,1]}"
_BOOLEAN_VARIABLE = "variables{domain:[0,1]}"

Started = Callable[[Any, Any], IntArray]
"""Gives the literals z(activity, time); either argument may be an array."""


class StartWindows(NamedTuple):
    """The windows of starts (n + 1,) of the n activities and of the project's end.

    Activity i has consecutive variables z(i, t), for `earliest[i]` <= t < `latest[i]`.
    """

    earliest: IntArray
    latest: IntArray
    first_variable: IntArray
    """(n + 2,): the index of z(i, earliest start); the last entry is the next unused index."""


def is_small(view: View, max_makespan: int) -> bool:
    """Return whether the model is small enough for schedules up to this makespan."""
    latest_end = max_makespan - tails(view).length + view.duration
    periods_in_windows = int((latest_end - heads(view).length).sum())
    return max(max_makespan, periods_in_windows) // view.time_gcd <= _MAX_WINDOW_PERIODS


def windows(view: View, min_makespan: int, max_makespan: int) -> StartWindows:
    """Return the windows that the longest paths to and from each activity leave."""
    earliest = np.append(heads(view).length, min_makespan)
    latest = np.append(max_makespan - tails(view).length, max_makespan)
    return StartWindows(earliest, latest, np.cumsum([1, *(latest - earliest)]))


def build(
    view: View, min_makespan: int, max_makespan: int, *, coarsen: bool = True
) -> MakespanModel:
    """Return the model of all schedules with a makespan in the given range.

    `min_makespan` must be at least the critical path. With `coarsen`, all times are divided by
    `view.time_gcd`, their greatest common divisor, so that the model has fewer periods.
    """
    time_unit = 1
    if coarsen:
        time_unit = view.time_gcd
        view = view.divided_by_gcd()
    min_units = -(-min_makespan // time_unit)  # Rounded up.
    max_units = max_makespan // time_unit
    project_end = view.activities
    earliest, latest, first_variable = windows(view, min_units, max_units)
    variable_count = int(first_variable[-1])

    def started(activity: Any, time: Any) -> IntArray:
        variable = first_variable[activity] + time - earliest[activity]
        literal = np.where(time < earliest[activity], _FALSE, variable)
        has_started: IntArray = np.where(time >= latest[activity], _TRUE, literal)
        return has_started

    def read_starts(values: FloatArray) -> IntArray:
        # In a window from 2 to 5, the values z = 0, 1, 1 give the start 5 - 2 = 3.
        running_count = np.cumsum(values.astype(np.int64))
        true_before_activity = running_count[first_variable - 1]
        true_counts = np.diff(true_before_activity)
        start: IntArray = (latest - true_counts)[:project_end] * time_unit
        return start

    lines = [_FIXED_VARIABLE] + [_BOOLEAN_VARIABLE] * (variable_count - 1)
    for source, target, weight in _arcs(view):
        times = np.arange(earliest[target], latest[target] + 1)
        lines += _clauses("precedence", ~started(target, times), started(source, times - weight))
    lines += _capacity_constraints(view, max_units, started, next_variable=variable_count)

    end_variables = list(range(first_variable[project_end], variable_count))
    lines.append(_objective(end_variables, min_makespan=min_units))

    model = load_cp_model().CpModel()
    model.proto.parse_text_format("\n".join(lines))
    return MakespanModel(model, time_unit, read_starts)


def _objective(end_variables: list[int], min_makespan: int) -> str:
    """Return the makespan: its minimum, plus one for each z(end, t) that is false."""
    if not end_variables:
        end_variables = [_TRUE]  # This adds nothing, but gives the objective a term.
    coefficients = [-1] * len(end_variables)
    offset = min_makespan + len(end_variables)
    return f"objective{{vars:{end_variables} coeffs:{coefficients} offset:{offset}}}"


def _arcs(view: View) -> list[list[int]]:
    """Return the arcs [source, target, weight] that become precedence clauses."""
    project_end = view.activities
    arcs: list[list[int]] = view.arcs.tolist()

    # A loop of weight -1 gives the clauses "z(i, t) implies z(i, t + 1)".
    arcs += [[activity, activity, -1] for activity in range(project_end + 1)]

    # An activity with a longer path to the end than its duration needs no arc of its own there.
    for activity in np.flatnonzero(tails(view).length == view.duration).tolist():
        arcs.append([activity, project_end, int(view.duration[activity])])
    return arcs


def _capacity_constraints(
    view: View, horizon: int, started: Started, next_variable: int
) -> list[str]:
    """Return the variables runs(i, t), numbered from `next_variable`, and their constraints."""
    lines = []
    users = np.flatnonzero(view.energy.any(axis=1))
    for time in range(horizon):
        has_started = started(users, time)
        has_ended = started(users, time - view.duration[users])
        may_run = (has_started != _FALSE) & (has_ended != _TRUE)
        demands = view.demand[users[may_run]]

        runs = next_variable + np.arange(len(demands))
        next_variable += len(runs)
        lines += [_BOOLEAN_VARIABLE] * len(runs)
        lines += _clauses("capacity", ~has_started[may_run], has_ended[may_run], runs)

        for demand, capacity in zip(demands.T, view.capacity.tolist(), strict=True):
            if demand.sum() > capacity:
                terms = f"vars:{runs[demand > 0].tolist()} coeffs:{demand[demand > 0].tolist()}"
                row = f"linear{{{terms} domain:[0,{capacity}]}}"
                lines.append(f"constraints{{name:'capacity' {row}}}")
    return lines


def _clauses(name: str, *literals: IntArray) -> list[str]:
    """Return one clause per position of the arrays of literals, unless it is trivially true."""
    clauses = np.stack(literals, axis=1)
    undecided = clauses[(clauses != _TRUE).all(axis=1)].tolist()
    return [f"constraints{{name:'{name}' bool_or{{literals:{clause}}}}}" for clause in undecided]
