"""MIP start from a plan: the solution that agrees with it most under the model's constraints.

The plan may violate constraints that the user has added to the model. Solvers discard such a hint,
and find little without one. So the PuLP or CP-SAT model is solved in three steps:

1. Maximise the *agreement*, a weighted sum of the variables that decide the plan, to find the
   feasible solution that is nearest to the plan. The problem may repair it by local search.
2. Fix those variables, and solve for the others. This gives a complete start.
3. Solve the original model with that start as its hint, unless the start is final.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import CLOSED, OnSolution, Outcome, Status
from planner.solvers.engines.pulp_arrays import sense_of, values_of
from planner.solvers.formulation import Agreement, Formulation

_AGREEMENT_SHARE = 0.5
"""Share of the remaining time for step 1, and then for its repair."""
_SETUP_FACTOR = 4
"""Step 3 begins with a set-up that cannot be interrupted. Its duration is estimated as this
multiple of the duration of step 2."""


def solve_from(
    plan: Plan | None,
    formulation: Formulation,
    solve: Callable[..., Outcome],
    run: Run,
    report: OnSolution,
    why_final: Callable[[], str | None],
) -> tuple[Outcome, list[str]]:
    """Solve a formulation, starting from a plan if there is one and the formulation can use it.

    Parameters
    ----------
    solve
        Calls the solver, as `solve(model, run, report=None, hint=None)`.
    report
        Called with the start, and with each improving solution of the final search.
    why_final
        Returns a note on why no search follows the reported start, or `None`.

    Returns
    -------
    tuple
        The best outcome, and notes for the user on how much the solver improved on the start.
    """
    model = formulation.model
    is_cp = formulation.library == "cpsat"
    if plan is None or formulation.agreement is None:
        return solve(model, run, report), []

    # Step 1. `run.part` gives it a share of the remaining time.
    agreement = formulation.agreement(plan)
    agreement_model = _agreement_model(model, agreement, is_cp=is_cp)
    nearest = solve(agreement_model, run.part(_AGREEMENT_SHARE))
    if nearest.values is None:
        # Step 1 has a subset of the model's rows, so its infeasibility holds for the model too.
        # Its bound is on the agreement, and is dropped.
        return replace(nearest, bound=None), []

    repair_run = run.part(_AGREEMENT_SHARE)
    if formulation._repair is not None:
        formulation._repair(plan, agreement_model.constraints(), repair_run)

    # Step 2. With the deciding variables fixed, presolve finds the others.
    completion_began = run.elapsed()
    start = solve(_fixed_model(model, agreement, nearest.values, is_cp=is_cp), run)
    if start.has_solution and not is_cp:
        # PuLP's copy lacks any variable that is no longer used, so its values may not line up with
        # the model's variables. The two share their variables, so the values are read from those.
        start = replace(start, values=values_of(model.variables()))
    setup_seconds = _SETUP_FACTOR * (run.elapsed() - completion_began)

    # The bound of step 2 is dropped, since it holds only for the fixed values.
    start = replace(start, bound=None, stopped_by=nearest.stopped_by or repair_run.ended_by)
    if start.values is not None and start.objective is not None:
        report(start.values, start.objective, None)
        if note := why_final():
            return replace(start, status=Status.FEASIBLE), [note]

    # Step 3. Without time for it, the start is the result.
    best = replace(start, status=Status.UNKNOWN, stopped_by=run.stopping() or "time")
    has_time_for_setup = not run.part().lacks(setup_seconds)
    if has_time_for_setup:
        best = solve(model, run, report, start.values)
    if start.objective is None:
        return best, []

    # Fall back on the start if step 3 found nothing, or something worse, which CP-SAT may return
    # even with a complete hint. Multiplied by `sign`, a larger objective is worse.
    sign = _objective_sign(model, is_cp=is_cp)
    if best.objective is None or sign * best.objective > sign * start.objective:
        best = replace(best, status=Status.FEASIBLE, objective=start.objective, values=start.values)

    gain = abs((best.objective or 0.0) - start.objective) / (abs(start.objective) or 1.0)
    if gain > CLOSED:
        return best, [f"The solver gained {100 * gain:.2f} % over the model's first solution."]
    if best.status is Status.OPTIMAL:
        return best, ["The solver only confirmed its start, as the best solution of the model."]
    return best, ["The solver's search ended without improving on its start."]


def _agreement_model(model: Any, agreement: Agreement, *, is_cp: bool) -> Any:
    """Return a copy of the model that maximises the agreement, without its cost rows.

    `agreement.weights` pairs each deciding variable with its coefficient. `agreement.cost_rows`
    names the rows that only compute the model's own objective, and so exclude no plan.
    """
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


def _fixed_model(model: Any, agreement: Agreement, values: FloatArray, *, is_cp: bool) -> Any:
    """Return a copy in which the agreement's variables are fixed at their solution of step 1."""
    copy = model.clone() if is_cp else model.copy()
    for variable, _ in agreement.weights:
        # PuLP keeps the last solution in the variables themselves.
        value = values[variable.index] if is_cp else variable.varValue
        copy.add(variable == round(value))
    return copy


def _objective_sign(model: Any, *, is_cp: bool) -> float:
    """Return 1 for a minimisation and -1 for a maximisation."""
    if is_cp:
        # CP-SAT stores a maximisation as a minimisation with a negative scaling factor.
        return math.copysign(1, model.proto.objective.scaling_factor)
    return sense_of(model)
