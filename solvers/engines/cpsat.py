"""Solves CP-SAT models within the limits of a run, and streams incumbents and bounds.

A `Run` gives the time limit, gap, seed and number of workers, and says when to stop. `solve_cpsat`
turns these into CP-SAT's parameters, runs the search in a thread that it can stop, and converts
the response into an `Outcome`. CP-SAT needs an integer objective, so callers multiply theirs by a
`scale`. A `native` value is in these integer units, and all results are divided by the scale again.
"""

import threading
from collections.abc import Mapping
from dataclasses import replace
from fractions import Fraction
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import BackendError
from planner.models.base.rounding import lower, upper
from planner.solvers.contract import Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.logs import LogTail
from planner.solvers.engines.outcome import (
    OnBound,
    OnSolution,
    Outcome,
    Status,
    gap_of_objective,
    grade,
)
from planner.solvers.engines.search_thread import search_in_thread
from planner.solvers.engines.statuses import verdict
from planner.solvers.engines.usage import record
from planner.solvers.engines.versions import require

_DEFAULT_WORKERS = 8
"""Independent of the cores: with few workers, CP-SAT may never prove an assignment optimal."""


def solve_cpsat(
    model: Any,
    *,
    run: Run,
    scale: float = 1.0,
    on_solution: OnSolution | None = None,
    on_bound: OnBound | None = None,
    options: Mapping[str, Any] | None = None,
) -> Outcome:
    """Solve a `cp_model.CpModel` within the limits of `run`.

    Several workers make the solution depend on timing. Hints belong to the model
    (`model.add_hint`). `values` has one entry per variable of the model, in order of creation.

    Parameters
    ----------
    scale
        Units of the model's integer objective per unit of the real objective:
        objective and bound are divided by it, the bound rounded outward. The bound holds for the
        real problem only if its coefficients were rounded outward too.
    on_solution, on_bound
        Called with better solutions and bounds, from the solver's threads, one call at a time.
    options
        Further CP-SAT parameters, by their native names.

    Raises
    ------
    BackendError
        The model is invalid, or a parameter does not exist.
    ValueError
        The objective has fractional coefficients.
    """
    # Every result is a copy of this outcome, with the fields that are known by then.
    blank = Outcome(
        status=Status.UNKNOWN,
        backend="cpsat",
        version=require("cpsat")["ortools"],
        stopped_by=run.stopping(),
    )
    if blank.stopped_by is not None:
        return blank
    if model.proto.has_floating_point_objective():
        raise ValueError("CP-SAT needs a whole-number objective; scale and round its coefficients")

    # Note the kind of program and the solver, so that the answer can name them.
    record("constraint program", "cpsat", "OR-Tools")
    relay = _CallbackRelay(_ScaledObjective(model, scale), on_solution, on_bound)
    return _solve(model, relay, run, options or {}, blank)


def _solve(
    model: Any, relay: "_CallbackRelay", run: Run, options: Mapping[str, Any], blank: Outcome
) -> Outcome:
    """Run CP-SAT, and return `blank` with the status, solution, bound and log filled in."""
    cp_model = load_cp_model()

    tail = LogTail("cpsat")
    solver = cp_model.CpSolver()
    solver.log_callback = tail.write_line
    solver.best_bound_callback = relay.bound
    _set_parameters(solver.parameters, run, options)

    code = search_in_thread(lambda: solver.solve(model, _callback(relay)), solver.stop_search, run)

    # `verdict` translates CP-SAT's code. For an error, it raises `BackendError` with the detail.
    error_detail = model.validate() if code == cp_model.MODEL_INVALID else tail.text
    status, _ = verdict("cpsat", code.name, error_detail)
    logged = replace(blank, log=tail.text)
    if status is Status.INFEASIBLE:
        return replace(logged, status=status)

    # CP-SAT does not say why it stopped, and may give up well before its limit on time or work.
    reason = run.stopping() or "time"
    return _outcome(solver.response_proto, status, relay, replace(logged, stopped_by=reason), run)


class _ScaledObjective:
    """Converts the model's integer objective values to real units."""

    def __init__(self, model: Any, scale: float) -> None:
        # Looking at an objective that is not there would create an empty one.
        self.exists = model.proto.has_objective()
        self._scale = scale
        # CP-SAT stores a maximisation as a minimisation with a negative scaling factor.
        self._is_maximised = self.exists and model.proto.objective.scaling_factor < 0

    def value(self, native: float) -> float:
        """Return an objective value in real units."""
        return native / self._scale

    def bound(self, native: float) -> float:
        """Return a bound in real units, weakened if the division has rounded it the wrong way."""
        value = native / self._scale
        rounding_error = Fraction(value) * Fraction(self._scale) - Fraction(native)
        if self._is_maximised:
            return upper(value) if rounding_error < 0 else value
        return lower(value) if rounding_error > 0 else value


class _CallbackRelay:
    """Passes CP-SAT's solutions and bounds to the caller in real units, one call at a time."""

    def __init__(
        self, objective: _ScaledObjective, on_solution: OnSolution | None, on_bound: OnBound | None
    ) -> None:
        self.objective = objective
        self.best_bound: float | None = None
        self._on_solution = on_solution
        self._on_bound = on_bound
        self._lock = threading.Lock()

    def bound(self, native: float) -> None:
        with self._lock:
            self.best_bound = self.objective.bound(native)
            if self._on_bound is not None:
                self._on_bound(self.best_bound)

    def solution(self, response: Any) -> None:
        if self._on_solution is None or not self.objective.exists:
            return
        with self._lock:
            objective = self.objective.value(response.objective_value)
            self._on_solution(_values(response), objective, self.best_bound)


def _callback(relay: _CallbackRelay) -> Any:
    """Return CP-SAT's solution callback. Its class is local, as OR-Tools is imported lazily."""
    cp_model = load_cp_model()

    class Callback(cp_model.CpSolverSolutionCallback):  # type: ignore[misc, name-defined]
        def on_solution_callback(self) -> None:
            relay.solution(self.response_proto)

    return Callback()


def _set_parameters(parameters: Any, run: Run, options: Mapping[str, Any]) -> None:
    """Set CP-SAT's parameters from the limits of the run; `options` override them."""
    workers = run.budget.workers or _DEFAULT_WORKERS
    remaining = run.remaining()
    settings: dict[str, Any] = {
        "num_workers": workers,
        "random_seed": run.seed % 2**31,
        # The run's gap is relative to the bound, and CP-SAT's to the objective.
        "relative_gap_limit": gap_of_objective(run.budget.gap),
        "absolute_gap_limit": 0.0,
        "log_search_progress": True,
        "log_to_stdout": False,
        "catch_sigint_signal": False,  # Its own handler would hide Ctrl-C from the run.
    }
    if workers == 1:
        # A single worker proves an assignment optimal only with the full LP relaxation.
        settings["linearization_level"] = 2
    if remaining is not None:
        settings["max_time_in_seconds"] = remaining

    for name, value in {**settings, **options}.items():
        try:
            if isinstance(value, list):
                getattr(parameters, name).extend(value)
            else:
                setattr(parameters, name, value)
        except (AttributeError, TypeError) as error:
            raise BackendError(f"CP-SAT rejects the parameter {name} = {value!r}") from error


def _outcome(
    response: Any, status: Status, relay: _CallbackRelay, blank: Outcome, run: Run
) -> Outcome:
    """Return `blank` with the solution and the bound of CP-SAT's response.

    `blank.stopped_by` is the presumed reason for an early stop. It is kept only if the search did
    stop early.
    """
    if status is Status.UNKNOWN:
        # Without a solution the response says 0, whether or not that is a bound.
        return replace(blank, bound=relay.best_bound)

    values = _values(response)
    if not relay.objective.exists:  # Without an objective, any solution is optimal.
        return replace(blank, status=Status.OPTIMAL, stopped_by=None, values=values)

    objective = relay.objective.value(response.objective_value)
    bound = relay.objective.bound(response.best_objective_bound)
    # `grade` calls the solution optimal only if the bound closes the gap, whatever CP-SAT claims.
    graded, stopped_by = grade(status, objective, bound, gap=run.budget.gap)

    # CP-SAT reports OPTIMAL once it meets the requested gap, so FEASIBLE means an early stop.
    if graded is Status.FEASIBLE and status is Status.FEASIBLE:
        stopped_by = blank.stopped_by
    return replace(
        blank, status=graded, stopped_by=stopped_by, objective=objective, bound=bound, values=values
    )


def _values(response: Any) -> FloatArray:
    return np.array(list(response.solution), np.float64)
