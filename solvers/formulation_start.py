"""MIP start from a plan: its completion, or else that of the feasible plan with the fewest changes.

Solvers discard a hint that violates an added constraint, and find little without one.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from planner.models.base.artefacts import Plan
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import CLOSED, OnSolution, Outcome, Status
from planner.solvers.engines.pulp_arrays import sense_of
from planner.solvers.formulation import Formulation

_SHARE = 0.6
"""Share of the time left that each of the programs may take."""


def solve_from(
    plan: Plan | None,
    formulation: Formulation,
    solve: Callable[..., Outcome],
    run: Run,
    report: OnSolution,
) -> tuple[Outcome, list[str]]:
    """Return the outcome of `solve(model, run, report, hint)`, and notes on its start."""
    model, notes = formulation.model, []
    if plan is None or formulation.encode is None:
        return solve(model, run, report), []
    wanted = formulation.encode(plan)
    first = solve(_fixed(formulation, wanted), run.part(_SHARE))
    if first.status is Status.INFEASIBLE:
        first = _nearest(formulation, wanted, solve, run)
        notes.append("The solver started from the nearest plan to `auto`'s that the model allows.")
    last = solve(model, run, report, first.values)
    if first.objective is None:
        return last, []
    is_cp = formulation.library == "cpsat"
    sign = math.copysign(1, model.proto.objective.scaling_factor) if is_cp else sense_of(model)
    # CP-SAT may return a solution that is worse than its complete hint.
    if last.objective is None or sign * last.objective > sign * first.objective:
        last = replace(last, status=Status.FEASIBLE, objective=first.objective, values=first.values)
    gain = abs(last.objective - first.objective) / (abs(first.objective) or 1.0)
    amount = f"{100 * gain:.2g} %" if gain > CLOSED else "nothing"
    return last, [*notes, f"The solver gained {amount} over the plan that it started from."]


def _nearest(
    formulation: Formulation, wanted: list[tuple[Any, int]], solve: Callable[..., Outcome], run: Run
) -> Outcome:
    """Return the solution that sets the fewest variables which are zero in `wanted`."""
    model, unused = _copy(formulation), [variable for variable, value in wanted if not value]
    if is_cp := formulation.library == "cpsat":
        model.minimize(sum(unused))
    else:
        import pulp

        model.sense, model.objective = pulp.LpMinimize, pulp.lpSum(unused)
    nearest = solve(model, run.part(_SHARE))
    if (values := nearest.values) is None:
        return nearest
    found = [(each, round(values[each.index] if is_cp else each.varValue)) for each, _ in wanted]
    # That program left the other variables, such as the peak loads, at arbitrary values.
    return solve(_fixed(formulation, found), run)


def _fixed(formulation: Formulation, values: list[tuple[Any, int]]) -> Any:
    model = _copy(formulation)
    for variable, value in values:
        model.add(variable == value)
    return model


def _copy(formulation: Formulation) -> Any:
    """Return a copy of the model with the same variables, in the same order."""
    if formulation.library == "cpsat":
        return formulation.model.clone()
    model = formulation.model.copy()
    model.addVariables(formulation.model.variables())
    return model
