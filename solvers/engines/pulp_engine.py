"""Solves PuLP models with HiGHS, CBC or OR-Tools, after converting them to matrix form.

The matrix form is always a minimisation, so a maximisation is negated before the solve, and its
objective, bound and dual values are negated afterwards.

PuLP's own solver classes are not used. They do not observe a run's stop requests, scale the program
or check its solution, and cannot end a CBC that ignores its limit.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.solvers.contract import Run
from planner.solvers.engines.cbc import solve_cbc
from planner.solvers.engines.highs import solve_linear
from planner.solvers.engines.ortools_linear import solve_ortools
from planner.solvers.engines.outcome import OnBound, OnSolution, Outcome
from planner.solvers.engines.pulp_arrays import hint_of, put_values, sense_of, to_linear
from planner.solvers.engines.versions import LINEAR_BACKENDS, require


def solve_pulp(
    problem: Any,
    *,
    run: Run,
    backend: str | None = None,
    hint: Mapping[str, float] | None = None,
    on_solution: OnSolution | None = None,
    on_bound: OnBound | None = None,
    options: Mapping[str, Any] | None = None,
) -> Outcome:
    """Solve a `pulp.LpProblem` and put the solution into its variables.

    The outcome's arrays follow `columns_of(problem)` and `problem.constraints()`. Its objective and
    bound have the sense of the problem.

    Parameters
    ----------
    run
        The time limit and the stop requests that the solver must observe.
    backend
        By default the one that the run names, or else HiGHS.
    hint
        Values to start from, by name of the variable; integer programs only.
    on_solution, on_bound
        Called with better solutions and bounds; HiGHS only.
    options
        Further options by their native names; HiGHS only.

    Raises
    ------
    CapabilityError
        There is no such backend.
    BackendError
        The backend failed.
    """
    if backend is None:
        backend = run.backend or LINEAR_BACKENDS[0]
    if backend not in LINEAR_BACKENDS:
        known = " or ".join(f"`{name}`" for name in LINEAR_BACKENDS)
        raise CapabilityError(f"PuLP problems cannot be solved by `{backend}`. Choose {known}.")
    # All backends need a supported version of PuLP, whose check is registered under `cbc`.
    require("cbc")

    program = to_linear(problem)
    sign = sense_of(problem)  # 1 for a minimisation, and -1 for a maximisation.
    start = None if hint is None else hint_of(problem, dict(hint))

    if backend == "cbc":
        outcome = solve_cbc(program, run=run, hint=start)
    elif backend == "ortools":
        outcome = solve_ortools(program, run=run, hint=start)
    else:
        outcome = solve_linear(
            program,
            run=run,
            hint=start,
            on_solution=_solution_in_sense(on_solution, sign),
            on_bound=None if on_bound is None else lambda bound: on_bound(sign * bound),
            options=options,
            library="PuLP",
        )

    put_values(problem, outcome.values)
    return outcome if sign == 1 else _negated(outcome)


def _negated(outcome: Outcome) -> Outcome:
    """Return the outcome of a maximisation from that of its negation."""

    def flip(value: Any) -> Any:
        return None if value is None else -value

    return replace(
        outcome,
        objective=flip(outcome.objective),
        bound=flip(outcome.bound),
        duals=flip(outcome.duals),
        reduced_costs=flip(outcome.reduced_costs),
    )


def _solution_in_sense(on_solution: OnSolution | None, sign: int) -> OnSolution | None:
    """Wrap a callback so that it gets the objective and bound in the problem's own sense."""
    if on_solution is None or sign == 1:
        return on_solution

    def on_negated_solution(values: FloatArray, objective: float, bound: float | None) -> None:
        on_solution(values, -objective, None if bound is None else -bound)

    return on_negated_solution
