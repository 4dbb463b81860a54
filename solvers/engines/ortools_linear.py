"""The back end `ortools`: SCIP for MILPs and GLOP for LPs, through OR-Tools' `MPSolver`.

MathOpt is not used: in OR-Tools 9.15, it fails to register its interrupt with SCIP, and prints
errors.
"""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import BackendError
from planner.solvers.contract import Run
from planner.solvers.engines.appraisal import Claim, appraise
from planner.solvers.engines.linear import Linear, without_costs
from planner.solvers.engines.outcome import Outcome, Status, gap_of_objective, settle_unbounded
from planner.solvers.engines.scaling import scaling_for
from planner.solvers.engines.search_thread import search_in_thread
from planner.solvers.engines.statuses import verdict
from planner.solvers.engines.usage import record
from planner.solvers.engines.versions import require

_SCIP_INFINITY = 1e20
_DUAL_NOISE = 1e-13
"""Share of the largest dual value below which GLOP's values are rounding errors for zero."""


def solve_ortools(program: Linear, *, run: Run, hint: FloatArray | None = None) -> Outcome:
    """Minimise a program on one thread, within the limits of `run`.

    `hint` is a MIP start: one value per variable, and NaN for those that SCIP is to choose.
    Raises `BackendError` if OR-Tools rejects the model or fails.
    """
    from ortools.linear_solver.linear_solver_pb2 import MPSolverResponseStatus

    blank = Outcome(
        status=Status.UNKNOWN,
        backend="ortools",
        version=require("ortools")["ortools"],
        stopped_by=run.stopping(),
    )
    if blank.stopped_by is not None:
        return blank
    if (program.col_lower > program.col_upper).any():  # OR-Tools would reject the model.
        return replace(blank, status=Status.INFEASIBLE)

    scaling = scaling_for(program)
    scaled = scaling.apply(program)
    solver = _open_solver(program, run)
    _load_program(solver, scaled, None if hint is None else scaling.values_in(hint))
    response = _run_solver(solver, run)

    status, stopped_by = verdict("ortools", MPSolverResponseStatus.Name(response.status))
    if status is Status.INFEASIBLE and not _may_be_unbounded(program):
        return replace(blank, status=status)
    if status in (Status.INFEASIBLE, Status.UNBOUNDED):
        # Presolve does not tell infeasible from unbounded; a solve without costs does.
        return settle_unbounded(blank, solve_ortools(without_costs(program), run=run))
    if status is not Status.OPTIMAL:
        stopped_by = run.stopping() or stopped_by

    prices = np.array(response.dual_value)
    prices[abs(prices) < _DUAL_NOISE * abs(prices).max(initial=0)] = 0

    has_solution = status is Status.OPTIMAL or len(response.variable_value) > 0
    has_bound = has_solution and abs(response.best_objective_bound) < _SCIP_INFINITY
    claim = Claim(
        status=status,
        stopped_by=stopped_by,
        values=np.array(response.variable_value) if has_solution else None,
        prices=prices if has_solution else None,
        bound=response.best_objective_bound if has_bound else None,
    )
    return appraise(claim, program, scaling, scaled, gap=run.budget.gap, blank=blank)


def _open_solver(program: Linear, run: Run) -> Any:
    """Return GLOP for an LP and SCIP for a MILP, and record which one runs."""
    from ortools.linear_solver.pywraplp import Solver

    if not program.is_mixed_integer:
        record("LP", "glop", "PuLP")
        return Solver.CreateSolver("GLOP")

    record("ILP", "scip", "PuLP")
    solver = Solver.CreateSolver("SCIP")
    # SCIP's own handler of Ctrl-C would hide the signal from the run.
    settings = f"misc/catchctrlc = FALSE\nrandomization/randomseedshift = {run.seed % 2**31}"
    if not solver.SetSolverSpecificParametersAsString(settings):
        raise BackendError(f"SCIP rejects the parameters {settings!r}")
    return solver


def _load_program(solver: Any, program: Linear, hint: FloatArray | None) -> None:
    """Pass the program and its MIP start to the solver."""
    from ortools.linear_solver.linear_solver_pb2 import MPModelProto

    model = MPModelProto(objective_offset=program.offset)
    for column, is_integer in enumerate(program.integral.tolist()):
        model.variable.add(
            lower_bound=program.col_lower[column],
            upper_bound=program.col_upper[column],
            objective_coefficient=program.cost[column],
            is_integer=is_integer,
        )

    matrix = program.matrix.tocsr()
    for row in range(matrix.shape[0]):
        entries = slice(matrix.indptr[row], matrix.indptr[row + 1])
        model.constraint.add(
            lower_bound=program.row_lower[row],
            upper_bound=program.row_upper[row],
            var_index=matrix.indices[entries].tolist(),
            coefficient=matrix.data[entries].tolist(),
        )

    if hint is not None and program.is_mixed_integer:
        known = np.flatnonzero(~np.isnan(hint))
        model.solution_hint.var_index.extend(known.tolist())
        model.solution_hint.var_value.extend(hint[known].tolist())

    if error := solver.LoadModelFromProto(model):
        raise BackendError(f"OR-Tools rejects the model: {error}")


def _run_solver(solver: Any, run: Run) -> Any:
    """Solve until the gap is reached or the run stops; return the `MPSolutionResponse`."""
    from ortools.linear_solver.linear_solver_pb2 import MPSolutionResponse
    from ortools.linear_solver.pywraplp import MPSolverParameters

    parameters = MPSolverParameters()
    parameters.SetDoubleParam(parameters.RELATIVE_MIP_GAP, gap_of_objective(run.budget.gap))
    if (seconds := run.remaining()) is not None:
        solver.SetTimeLimit(max(1, round(1000 * seconds)))  # Zero would mean no limit.

    search_in_thread(lambda: solver.Solve(parameters), solver.InterruptSolve, run)

    response = MPSolutionResponse()
    solver.FillSolutionResponseProto(response)
    return response


def _may_be_unbounded(program: Linear) -> bool:
    """Return whether the bounds of the variables let the objective fall without limit."""
    cheapest_values = np.where(program.cost > 0, program.col_lower, program.col_upper)
    return bool(np.isinf(cheapest_values[program.cost != 0]).any())
