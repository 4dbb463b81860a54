"""Solves LPs and MILPs in matrix form with HiGHS: scales, solves, and checks the solution.

`solve_linear` takes a `Linear` program, and `solve_lp` the same as separate arrays. Both obey the
time limit, gap and stop requests of a `Run`, and return an `Outcome` in the program's own units.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray
from planner.solvers.contract import Run
from planner.solvers.engines import highs_session as session
from planner.solvers.engines.appraisal import appraise
from planner.solvers.engines.linear import Linear, make_linear, without_costs
from planner.solvers.engines.logs import LogTail
from planner.solvers.engines.outcome import (
    Basis,
    OnBound,
    OnSolution,
    Outcome,
    Status,
    settle_unbounded,
)
from planner.solvers.engines.scaling import Scaling, scaling_for
from planner.solvers.engines.statuses import verdict
from planner.solvers.engines.usage import record
from planner.solvers.engines.versions import require

LpMethod = Literal["choose", "simplex", "ipm"]


def solve_lp(
    cost: FloatArray,
    matrix: Any,
    row_lower: FloatArray,
    row_upper: FloatArray,
    col_lower: FloatArray,
    col_upper: FloatArray,
    *,
    run: Run,
    integrality: NDArray[Any] | None = None,
    method: LpMethod = "choose",
    crossover: bool = True,
    hint: FloatArray | None = None,
    basis: Basis | None = None,
    on_solution: OnSolution | None = None,
    on_bound: OnBound | None = None,
    options: Mapping[str, Any] | None = None,
) -> Outcome:
    """Minimise `cost` x with `row_lower` <= `matrix` x <= `row_upper` and bounds on x.

    Parameters
    ----------
    cost, col_lower, col_upper
        n entries; bounds may be infinite.
    matrix
        m x n, `scipy.sparse` CSR or CSC.
    row_lower, row_upper
        m entries; equal for equations.
    integrality
        n entries, true where a column is an integer variable.
    method, crossover, hint, basis, on_solution, on_bound, options
        See `solve_linear`.

    Raises
    ------
    BackendError
        HiGHS failed, refused an option, or is a version with wrong answers.
    ValueError
        The arrays do not fit together.
    """
    return solve_linear(
        make_linear(cost, matrix, row_lower, row_upper, col_lower, col_upper, integrality),
        run=run,
        method=method,
        crossover=crossover,
        hint=hint,
        basis=basis,
        on_solution=on_solution,
        on_bound=on_bound,
        options=options,
    )


def solve_linear(
    program: Linear,
    *,
    run: Run,
    method: LpMethod = "choose",
    crossover: bool = True,
    hint: FloatArray | None = None,
    basis: Basis | None = None,
    on_solution: OnSolution | None = None,
    on_bound: OnBound | None = None,
    options: Mapping[str, Any] | None = None,
    library: str | None = None,
) -> Outcome:
    """Minimise a program within the limits of `run`; it is scaled first (see `scaling`).

    Parameters
    ----------
    method
        How linear programs are solved. `ipm` is many times faster on flows; without `crossover`
        its solution spreads over all optimal vertices and there is no basis.
    hint
        A MIP start: one value per variable, and NaN for the variables that HiGHS is to choose.
    basis
        A warm start for linear programs, from an earlier outcome.
    on_solution, on_bound
        Called with better solutions and bounds of mixed-integer programs.
    options
        Further options of HiGHS, by their native names.
    library
        The modelling library that built the program, which the answer names.
    """
    # `blank` is an outcome without a solution. Every result is a copy with more fields filled in.
    # `require` checks the installed version, and `run.stopping` gives a reason to stop, or `None`.
    blank = Outcome(
        status=Status.UNKNOWN,
        backend="highs",
        version=require("highs")["highspy"],
        stopped_by=run.stopping(),
    )
    if blank.stopped_by is not None:
        return blank
    if not len(program.cost):
        return _solve_empty(program, blank)

    # Note which solver ran, so that the answer can name it.
    record("ILP" if program.is_mixed_integer else "LP", "highs", library)

    scaling = scaling_for(program)
    scaled = scaling.apply(program)

    tail = LogTail("highs")  # Collects the end of the solver's log.
    settings = {"solver": method, "run_crossover": "on" if crossover else "off", **(options or {})}
    highs = session.open_highs(run, tail, settings)
    session.pass_program(highs, scaled)
    if hint is not None and program.is_mixed_integer:
        session.pass_hint(highs, scaling.values_in(hint))
    if basis is not None:
        session.pass_basis(highs, basis)
    # The callbacks receive solutions and bounds in the units of the original program.
    session.listen(highs, program, scaling, scaled, on_solution, on_bound)

    code = session.run_highs(highs, run, tail)  # The status, as HiGHS names it.
    blank = replace(blank, log=tail.text)
    if code is None:  # HiGHS failed while it was being stopped.
        return replace(blank, stopped_by=run.stopping() or "time")

    outcome = _read_outcome(code, highs, program, scaling, scaled, run=run, blank=blank)

    # Only a solved LP has duals, and crossover ensures that its solution is a vertex with a basis.
    is_vertex = crossover and outcome.duals is not None
    if is_vertex:
        return replace(outcome, basis=session.read_basis(highs))
    return outcome


def _read_outcome(
    code: str,
    highs: Any,
    program: Linear,
    scaling: Scaling,
    scaled: Linear,
    *,
    run: Run,
    blank: Outcome,
) -> Outcome:
    """Return the checked outcome of a finished solve."""
    status, stopped_by = verdict("highs", code, blank.log)
    if stopped_by == "interrupt":
        # HiGHS reports an interrupt whenever it is stopped from outside, even at the run's time
        # limit. Only the run knows the real reason.
        stopped_by = run.stopping() or stopped_by

    if status is Status.UNBOUNDED:
        # HiGHS does not always tell unbounded from infeasible. The program is unbounded only if it
        # has a solution, which a solve with a zero objective decides.
        return settle_unbounded(blank, solve_linear(without_costs(program), run=run))
    if status is Status.INFEASIBLE:
        return replace(blank, status=status)

    # The claim is what HiGHS reports for the scaled program. `appraise` checks that its values are
    # feasible, decides whether they are optimal, and converts them to the original units.
    claim = session.read_claim(highs, status, stopped_by, scaled)
    return appraise(claim, program, scaling, scaled, gap=run.budget.gap, blank=blank)


def _solve_empty(program: Linear, blank: Outcome) -> Outcome:
    """Solve a program without variables, in which every row has the value zero; HiGHS does not."""
    if (program.row_lower > 0).any() or (program.row_upper < 0).any():
        return replace(blank, status=Status.INFEASIBLE)
    value = program.offset  # The constant term of the objective.
    return replace(blank, status=Status.OPTIMAL, objective=value, bound=value, values=np.zeros(0))
