"""MIP start from a plan: the solution that agrees with it most under the model's constraints.

Solvers discard a hint that violates an added constraint, and find little without one.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from planner.models.base.artefacts import Plan
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import OnSolution, Outcome, Status
from planner.solvers.engines.pulp_arrays import sense_of, values_of
from planner.solvers.formulation import Agreement, Formulation

_AGREEMENT_SHARE, _SETUP = 0.5, 4
"""Share of the time left in which the agreement is maximised, and the time that the search needs
before it can be interrupted, in multiples of that for completing the start."""


def solve_from(
    plan: Plan | None,
    formulation: Formulation,
    solve: Callable[..., Outcome],
    run: Run,
    report: OnSolution,
) -> tuple[Outcome, list[str]]:
    """Return the outcome of `solve(model, run, report, hint)`, and what it gained on its start."""
    model, is_cp = formulation.model, formulation.library == "cpsat"
    if plan is None or formulation.agreement is None:
        return solve(model, run, report), []
    agreement = formulation.agreement(plan)
    nearest = solve(_agreement_model(model, agreement, is_cp=is_cp), run.part(_AGREEMENT_SHARE))
    if (values := nearest.values) is None:
        return replace(nearest, bound=None), []  # Its rows are rows of the model, too.
    # With the main variables fixed, presolve finds the others, such as the peak loads.
    began, fixed = run.elapsed(), model.clone() if is_cp else model.copy()
    for variable, _ in agreement.weights:
        fixed.add(variable == round(values[variable.index] if is_cp else variable.varValue))
    first = solve(fixed, run)
    if first.has_solution and not is_cp:  # The copy lacks any variable that is no longer used.
        first = replace(first, values=values_of(model.variables()))
    # The start is optimal only among the fixed values, so it proves nothing.
    last = replace(first, status=Status.UNKNOWN, bound=None, stopped_by=run.stopping() or "time")
    if not run.part().lacks(_SETUP * (run.elapsed() - began)):
        last = solve(model, run, report, first.values)
    if first.objective is None:
        return last, []
    sign = math.copysign(1, model.proto.objective.scaling_factor) if is_cp else sense_of(model)
    # CP-SAT may return a solution that is worse than its complete hint.
    if last.objective is None or sign * last.objective > sign * first.objective:
        last = replace(last, status=Status.FEASIBLE, objective=first.objective, values=first.values)
    gain = abs((last.objective or 0.0) - first.objective) / (abs(first.objective) or 1.0)
    return last, [f"The solver gained {100 * gain:.2f} % over the plan that it started from."]


def _agreement_model(model: Any, agreement: Agreement, *, is_cp: bool) -> Any:
    """Return a copy that maximises the agreement, without the rows that only price a plan."""
    terms = [weight * variable for variable, weight in agreement.weights if weight]
    if is_cp:
        copy = model.clone()
        for row in copy.proto.constraints:
            if row.name in agreement.cost_rows:
                row.clear_linear()
        copy.maximize(sum(terms))
        return copy
    import pulp

    copy = pulp.LpProblem("agreement", pulp.LpMaximize)
    copy.extend(row for row in model.constraints() if row.name not in agreement.cost_rows)
    copy.setObjective(pulp.lpSum(terms))
    return copy
