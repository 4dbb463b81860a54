"""Convex programs written in CVXPY, solved by Clarabel (interior point) or SCS (first order).

`problem.solve()` is not used, because it merges limits and failures into the same statuses. Instead
CVXPY compiles the problem to conic form, the backend is called directly, and its native status and
dual objective are read. The solution is then mapped back and checked against the constraints.

HiGHS is not offered here: through CVXPY it answers quadratic programs wrongly.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import BackendError, CapabilityError
from planner.solvers.contract import Run
from planner.solvers.engines.logs import LogTail
from planner.solvers.engines.outcome import Outcome, Status, grade, settle_unbounded
from planner.solvers.engines.statuses import verdict
from planner.solvers.engines.usage import record
from planner.solvers.engines.versions import require

CLARABEL_TOLERANCES = {"tol_gap_abs": 1e-11, "tol_gap_rel": 1e-11, "tol_feas": 1e-11}
"""Tight `options` for callers whose SDP optimises a small eigenvalue. Clarabel's default tolerances
exceed the second eigenvalue of many networks."""
_TOLERANCE = {"clarabel": 1e-6, "scs": 1e-4}
"""Largest relative violation of values that count as a solution."""
_DUAL_RESIDUAL = 1e-8
"""Largest residual of a dual point that counts as feasible: Clarabel's default `tol_feas`."""
_SCS_ACCURACY = 1e-7
"""Accuracy requested of SCS; its own default is too coarse to re-evaluate."""
_NOISE = 1e-9
"""Gap that is taken for rounding error, relative to the larger of one and the objective."""


@dataclass(frozen=True, slots=True)
class _NativeResult:
    """The backend's output, before CVXPY translates it."""

    code: str
    """The backend's own status code, such as `Solved`."""
    answer: Any
    """The backend's solution object, which CVXPY can map back to the problem's variables."""
    dual_objective: float | None
    """A lower bound on the conic form, without the objective's constant; `None` if unknown."""
    log: str


def solve_cvxpy(
    problem: Any,
    *,
    run: Run,
    backend: str = "clarabel",
    options: Mapping[str, Any] | None = None,
) -> Outcome:
    """Solve a `cvxpy.Problem` (real and convex) and put the solution into its variables.

    Clarabel's bound is its dual objective, which is valid up to its tolerances. SCS gives no bound,
    so its solution is never reported as optimal. The dual values are left in the constraints.

    Clarabel checks `run` for a stop request at every iteration. SCS obeys only the time limit, so
    call it from a worker process, which can be killed.

    Parameters
    ----------
    problem
        Its `variables()`, flattened column by column, are the `values`.
    options
        Further settings of the backend, by their native names.

    Raises
    ------
    CapabilityError
        There is no such backend.
    BackendError
        The backend failed or refused a setting.
    """
    if backend not in _TOLERANCE:
        known = " or ".join(f"`{name}`" for name in _TOLERANCE)
        raise CapabilityError(f"CVXPY problems cannot be solved by `{backend}`. Choose {known}.")

    # Every result is a copy of this outcome, with the fields that are known by then.
    blank = Outcome(
        status=Status.UNKNOWN,
        backend=backend,
        version=require(backend)[backend],
        stopped_by=run.stopping(),
    )
    if blank.stopped_by is not None:
        return blank
    return _solve(problem, run, options or {}, blank)


def _solve(problem: Any, run: Run, options: Mapping[str, Any], blank: Outcome) -> Outcome:
    """Compile the problem to conic form, call the backend, and map its solution back."""
    import cvxpy

    backend = blank.backend
    try:
        data, chain, inverse_data = problem.get_problem_data(backend.upper(), solver_opts={})
    except cvxpy.error.SolverError as error:
        raise BackendError(f"{backend} cannot solve this problem: {error}") from error
    # Note which kind of program was solved, and by which backend.
    record("SDP" if data["dims"].psd else "convex program", backend, "CVXPY")

    call_backend = _clarabel if backend == "clarabel" else _scs
    native = call_backend(data, run, options)
    # `verdict` translates the native code into a status and the limit, if any, that ended the run.
    status, stopped_by = verdict(backend, native.code, native.log)
    if status is Status.UNKNOWN:
        stopped_by = run.stopping() or stopped_by
    blank = replace(blank, stopped_by=stopped_by, log=native.log)

    if status is Status.UNBOUNDED:
        # Backends also call some infeasible problems unbounded. A solve without the objective tells
        # the two apart.
        return settle_unbounded(blank, _without_objective(problem, run, backend))
    if status is Status.INFEASIBLE:
        return replace(blank, status=status)

    has_solution = _unpack(problem, chain.invert(native.answer, inverse_data))
    if not has_solution:
        return replace(blank, status=status)

    # The conic form omits the objective's constant, which CVXPY's last reduction has stored.
    offset = float(inverse_data[-1]["offset"])
    bound = None if native.dual_objective is None else native.dual_objective + offset
    return _outcome(problem, status, bound, run.budget.gap, blank)


def _outcome(
    problem: Any, status: Status, bound: float | None, gap: float, blank: Outcome
) -> Outcome:
    """Check the solution in the problem's variables, and return it as an outcome.

    `bound` is a lower bound on the conic form, which is the negated problem for a maximisation.
    `status` is what the backend claims, and `gap` the relative gap that the user has requested.
    """
    import cvxpy

    if violation(problem) > _TOLERANCE[blank.backend]:
        _clear(problem)
        return replace(blank, status=Status.UNKNOWN)

    # Within its tolerances, the backend's bound may pass the objective, so it is clipped there.
    sign = -1.0 if isinstance(problem.objective, cvxpy.Maximize) else 1.0
    objective = float(problem.objective.value)
    if bound is not None:
        bound = sign * min(bound, sign * objective)

    # `grade` calls the solution optimal only if the bound meets the objective. Its second result
    # is `"gap"` if the backend stopped at the requested gap instead, and otherwise `None`.
    noise = _NOISE * max(1.0, abs(objective))
    graded, gap_stop = grade(status, objective, bound, gap=gap, noise=noise)
    stopped_by = None
    if graded is not Status.OPTIMAL:
        stopped_by = blank.stopped_by or gap_stop

    flattened = [np.ravel(variable.value, order="F") for variable in problem.variables()]
    values: FloatArray = np.concatenate(flattened) if flattened else np.zeros(0)
    return replace(
        blank, status=graded, stopped_by=stopped_by, objective=objective, bound=bound, values=values
    )


def violation(problem: Any) -> float:
    """Return the largest violation of a constraint or of a variable's domain.

    Measured relative to the larger of one and the largest entry on either side.
    """
    worst = 0.0
    for constraint in problem.constraints:
        sizes = [np.abs(argument.value).max(initial=1.0) for argument in constraint.args]
        worst = max(worst, float(np.max(constraint.violation(), initial=0.0)) / max(sizes))

    for variable in problem.variables():
        size = np.abs(variable.value).max(initial=1.0)
        distance = np.abs(variable.value - variable.project(variable.value)).max(initial=0.0)
        worst = max(worst, float(distance / size))
    return worst


def _clarabel(data: Any, run: Run, options: Mapping[str, Any]) -> _NativeResult:
    """Solve the conic form min x'Px / 2 + c'x, with b - Ax in a product of cones, by Clarabel."""
    import clarabel
    from cvxpy.reductions.solvers.conic_solvers import clarabel_conif
    from scipy import sparse

    size = data["c"].size
    quadratic = data.get("P", sparse.csc_array((size, size)))

    remaining = run.remaining()
    requested = {"max_threads": run.budget.workers or 1, **options}
    if remaining is not None:
        requested["time_limit"] = remaining
    try:
        # The first argument is `verbose`; the output goes to the buffer that is read below.
        settings = clarabel_conif.CLARABEL.parse_solver_opts(True, requested)
    except TypeError as error:
        raise BackendError(f"Clarabel rejects a setting: {error}") from error

    cones = clarabel_conif.dims_to_solver_cones(data["dims"])
    triangle = sparse.triu(quadratic).tocsc()
    solver = clarabel.DefaultSolver(triangle, data["c"], data["A"], data["b"], cones, settings)
    solver.print_to_buffer()
    solver.set_termination_callback(lambda info: run.stopping() is not None)
    answer = solver.solve()

    tail = LogTail("clarabel")
    tail.write(solver.get_print_buffer())

    # By weak duality, a feasible dual point is a bound even if the primal one has stalled.
    bound = float(answer.obj_val_dual)
    code = str(answer.status)
    is_dual_feasible = code == "AlmostSolved" and answer.r_dual <= _DUAL_RESIDUAL
    is_bound = (code == "Solved" or is_dual_feasible) and np.isfinite(bound)
    return _NativeResult(code, answer, bound if is_bound else None, tail.text)


def _scs(data: Any, run: Run, options: Mapping[str, Any]) -> _NativeResult:
    """Solve the conic form by SCS; the result has no bound."""
    from cvxpy.reductions.solvers.conic_solvers.scs_conif import SCS

    remaining = run.remaining()
    requested = {"eps_abs": _SCS_ACCURACY, "eps_rel": _SCS_ACCURACY, **options}
    if remaining is not None:
        requested["time_limit_secs"] = max(remaining, 1e-9)  # SCS reads zero as no limit.

    try:
        answer = SCS().solve_via_data(data, warm_start=False, verbose=False, solver_opts=requested)
    except (TypeError, ValueError) as error:
        raise BackendError(f"SCS rejects its input: {error}") from error

    info = answer["info"]
    tail = LogTail("scs")
    tail.write_line(f"{info['status']} after {info['iter']} iterations")
    tail.write_line(f"residuals {info['res_pri']:g} {info['res_dual']:g}, gap {info['gap']:g}")
    return _NativeResult(str(info["status_val"]), answer, None, tail.text)


def _without_objective(problem: Any, run: Run, backend: str) -> Outcome:
    """Solve the feasibility problem, and leave no values in the problem's variables."""
    import cvxpy

    feasibility = cvxpy.Problem(cvxpy.Minimize(0.0), problem.constraints)
    if not feasibility.variables():
        return Outcome(status=Status.OPTIMAL, backend=backend, version="", values=np.zeros(0))

    outcome = solve_cvxpy(feasibility, run=run, backend=backend)
    _clear(problem)
    return outcome


def _unpack(problem: Any, solution: Any) -> bool:
    """Put a solution into the variables; return whether there was one."""
    import cvxpy.settings

    if solution.status not in cvxpy.settings.SOLUTION_PRESENT:
        _clear(problem)
        return False
    problem.unpack(solution)
    return True


def _clear(problem: Any) -> None:
    for variable in problem.variables():
        variable.save_value(None)
