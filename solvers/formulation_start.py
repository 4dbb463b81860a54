"""Fits a plan to the constraints that a user has added to a PuLP or CP-SAT model.

The plan may violate those constraints. Solvers discard such a hint, and find little without one.
So a complete *first solution* is derived from the plan, in one of two ways:

- Maximise the *agreement*, a weighted sum of the variables that decide the plan, to find the
  feasible solution that is nearest to the plan. Then fix those variables, and solve for the others.
- Solve the model in ever larger *neighbourhoods*, outside of which the plan's values are fixed.

The problem may repair that solution by local search. The whole model is then searched from it,
unless it is final.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import Objective
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import CLOSED, OnSolution, Outcome, Status
from planner.solvers.engines.pulp_arrays import columns_of, sense_of, values_of
from planner.solvers.formulation import Agreement, Assignment, Formulation

Solve = Callable[..., Outcome]
"""Calls the solver, as `solve(model, run, report=None, hint=None)`."""

_FIT_SHARE = 0.75
"""Share of the remaining time to find a first solution."""
_REPAIR_SHARE = 0.5
"""Share of the remaining time to improve it by local search."""
_PROBE_SHARE = 0.25
"""Share of the remaining time after which a search ends, unless it has improved on its start."""
_SETUP_FACTOR = 4
"""A search begins with a set-up that cannot be interrupted. Its duration is estimated as this
multiple of the time in which the solver completes a solution."""


class Start(NamedTuple):
    """A plan within the instance's limits, from which a model is solved."""

    plan: Plan
    objective: Objective
    unmet_rows: Sequence[Any]
    """The added rows that the plan may violate."""
    is_feasible: bool
    """Whether the plan is known to satisfy all of the user's changes."""

    @property
    def value(self) -> float:
        """The plan's objective value."""
        assert self.objective.value is not None
        return self.objective.value

    def cost(self, value: float | None) -> float:
        """Return an objective value with the sign that makes less better; `None` is the worst."""
        if value is None:
            return math.inf
        return value if self.objective.sense == "min" else -value


def is_integer(formulation: Formulation) -> bool:
    """Return whether a model has integer variables."""
    if formulation.library != "pulp":
        return formulation.library == "cpsat"
    if formulation._fit is not None:
        return True

    # PuLP's `isMIP` also counts variables that occur nowhere.
    return any(variable.isInteger() for variable in formulation.model.exported_variables())


def solve_from(
    start: Start | None,
    formulation: Formulation,
    solve: Solve,
    run: Run,
    report: OnSolution,
    why_final: Callable[[], str | None],
    *,
    has_own_objective: bool,
) -> tuple[Outcome, list[str]]:
    """Solve a formulation, from a start if there is one and the formulation can use it.

    Parameters
    ----------
    report
        Called with the first solution, and with each improving solution of the final search.
    why_final
        Returns a note on why no search follows the first solution, or `None`.
    has_own_objective
        Whether the user has replaced the objective, for which the start is then no good solution.

    Returns
    -------
    tuple
        The best outcome, and notes for the user on how much the solver improved on the start.
    """
    model = formulation.model
    if formulation._fit is not None:
        return formulation._fit(solve, model, run), []
    if start is None or not is_integer(formulation):
        return solve(model, run, report), []

    setup_seconds = 0.0
    needs_all_time = has_own_objective
    if formulation._neighbourhoods is not None:
        first = _best_in_neighbourhoods(start, formulation, solve, run)
        # No local search repairs what the added rows have cost, so the solver must regain it.
        gain_over_start = _gain(formulation, start.value / formulation.scale, first.objective)
        needs_all_time |= gain_over_start < -CLOSED
    elif formulation.agreement is not None:
        first, setup_seconds = _nearest(start.plan, formulation, solve, run)
    elif start.is_feasible:
        return _search(formulation, solve, run, report, start.value / formulation.scale), []
    else:
        return solve(model, run, report), []

    if first.values is None or first.objective is None:
        if first.status is Status.INFEASIBLE or run.stopping():
            return first, []
        return solve(model, run, report), []

    report(first.values, first.objective, None)
    if note := why_final():
        return first, [note]

    best = replace(first, stopped_by=run.stopping() or "time")
    if not run.part().lacks(setup_seconds):
        if needs_all_time:
            found = solve(model, run, report, first.values)
        else:
            found = _search(formulation, solve, run, report, first.objective, first.values)
        best = _later_unless_worse(formulation, first, found)

    gain = _gain(formulation, first.objective, best.objective)
    if gain > CLOSED:
        return best, [f"The solver gained {100 * gain:.2f} % over the model's first solution."]
    if best.status is Status.OPTIMAL:
        return best, ["The solver only confirmed its start, as the best solution of the model."]
    return best, ["The solver's search ended without improving on its start."]


def _search(
    formulation: Formulation,
    solve: Solve,
    run: Run,
    report: OnSolution,
    known: float,
    hint: FloatArray | None = None,
) -> Outcome:
    """Search the whole model; use all the time only if a probe beats the objective `known`."""
    probe = solve(formulation.model, run.part(_PROBE_SHARE), report, hint)
    has_gained = _gain(formulation, known, probe.objective) > CLOSED
    if probe.stopped_by != "time" or not has_gained or run.stopping():
        return probe
    found = solve(formulation.model, run, report, probe.values)
    return _later_unless_worse(formulation, probe, found)


def _gain(formulation: Formulation, before: float, after: float | None) -> float:
    """Return by what fraction the model's objective has improved; negative if it is worse."""
    if after is None:
        return -math.inf
    sign = _objective_sign(formulation.model, is_cp=formulation.library == "cpsat")
    return sign * (before - after) / (abs(before) or 1.0)


def _later_unless_worse(formulation: Formulation, earlier: Outcome, later: Outcome) -> Outcome:
    """Return the `later` outcome, with the better solution; CP-SAT may ignore a complete hint."""
    if earlier.objective is None or _gain(formulation, earlier.objective, later.objective) >= 0:
        return later

    is_tie = _gain(formulation, earlier.objective, later.objective) > -CLOSED
    return replace(
        later,
        status=later.status if is_tie else Status.FEASIBLE,
        objective=earlier.objective,
        values=earlier.values,
        bound=earlier.bound if later.bound is None else later.bound,
    )


def _nearest(plan: Plan, formulation: Formulation, solve: Solve, run: Run) -> tuple[Outcome, float]:
    """Return the repaired solution of the highest agreement, and the seconds of a set-up."""
    assert formulation.agreement is not None
    model = formulation.model
    is_cp = formulation.library == "cpsat"

    agreement = formulation.agreement(plan)
    agreement_model = _agreement_model(model, agreement, is_cp=is_cp)
    nearest = solve(agreement_model, run.part(_FIT_SHARE))
    if nearest.values is None:
        # That model has a subset of the rows, so its infeasibility holds for the whole model too.
        # Its bound is on the agreement, and is dropped.
        return replace(nearest, bound=None), 0.0

    repair_run = run.part(_REPAIR_SHARE)
    if formulation._repair is not None:
        formulation._repair(plan, _plan_rows(model, agreement), repair_run)

    # With the deciding variables fixed, presolve finds the others.
    deciding = []
    for variable, _ in agreement.weights:
        # PuLP keeps the last solution in the variables themselves.
        value = nearest.values[variable.index] if is_cp else variable.varValue
        deciding.append((variable, round(value)))
    began = run.elapsed()
    first = _solve_with_fixed(formulation, deciding, solve, run)

    stopped_by = nearest.stopped_by or repair_run.ended_by or first.stopped_by
    return replace(first, stopped_by=stopped_by), _SETUP_FACTOR * (run.elapsed() - began)


def _best_in_neighbourhoods(
    start: Start, formulation: Formulation, solve: Solve, run: Run
) -> Outcome:
    """Return the best solution in the neighbourhoods of a start, of which there is at least one."""
    assert formulation._neighbourhoods is not None
    best = None
    for fixed in formulation._neighbourhoods(start.plan, start.unmet_rows):
        has_solution = best is not None and best.has_solution
        part = run.part(_PROBE_SHARE if has_solution else _FIT_SHARE)
        found = _solve_with_fixed(formulation, fixed, solve, part)
        best = found if best is None else _later_unless_worse(formulation, best, found)
        if run.stopping():
            break

    assert best is not None
    return best


def _solve_with_fixed(
    formulation: Formulation, fixed: Assignment, solve: Solve, run: Run
) -> Outcome:
    """Solve the model with some variables fixed; keep only the claims that hold without that."""
    model = formulation.model
    if formulation.library == "cpsat":
        restricted = model.clone()
        for variable, value in fixed:
            restricted.add(variable == value)
        outcome = solve(restricted, run)
    else:
        from planner.solvers.engines.pulp_model import substituted

        outcome = solve(substituted(model, fixed), run)
        if outcome.has_solution:  # The model's own variables hold the values too.
            outcome = replace(outcome, values=values_of(columns_of(model)))

    if outcome.has_solution:
        return replace(outcome, status=Status.FEASIBLE, bound=None)
    return replace(outcome, status=Status.UNKNOWN if fixed else outcome.status, bound=None)


def _agreement_model(model: Any, agreement: Agreement, *, is_cp: bool) -> Any:
    """Return a copy of the model that maximises the agreement, without its cost rows.

    `agreement.weights` pairs each deciding variable with its coefficient. `agreement.cost_rows`
    names the rows that only compute the model's own objective, and so exclude no plan.
    """
    terms = [(variable, weight) for variable, weight in agreement.weights if weight]
    if is_cp:
        copy = model.clone()
        for row in copy.proto.constraints:
            if row.name in agreement.cost_rows:
                row.clear_linear()
        copy.maximize(sum(weight * variable for variable, weight in terms))
        return copy

    from planner.solvers.engines.pulp_model import Subproblem, pulp, weighted_sum

    copy = Subproblem(model)
    copy.sense = pulp.LpMaximize
    copy.copy_rows(_plan_rows(model, agreement))
    copy.setObjective(copy.copy_expression(weighted_sum(terms)))
    return copy


def _plan_rows(model: Any, agreement: Agreement) -> list[Any]:
    """Return the rows of a PuLP model that may exclude a plan."""
    return [row for row in model.constraints() if row.name not in agreement.cost_rows]


def _objective_sign(model: Any, *, is_cp: bool) -> float:
    """Return 1 for a minimisation and -1 for a maximisation."""
    if is_cp:
        # CP-SAT stores a maximisation as a minimisation with a negative scaling factor.
        return math.copysign(1, model.proto.objective.scaling_factor)
    return sense_of(model)
