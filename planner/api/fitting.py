"""Fits a plan to an instance's `constraints`, by solving its formulation with their rows.

The model is built in the worker process, so that a time limit or Ctrl-C can end that too. If it
omits plans that the constraints may need, such as detours, a *wider* model is solved next.
"""

import pkgutil
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from planner.api.constrained import START
from planner.api.sources import problem_of
from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Evaluation
from planner.models.base.instance import Instance
from planner.models.base.quantities import PERCENT
from planner.models.base.rounding import CONTINUOUS
from planner.models.constraints.check import evaluate_plan
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.rule import Rule
from planner.results.assessment import is_better, matches
from planner.results.shown import objective_label, objective_unit, quantity
from planner.solvers.by_formulation import conflict_in, solve_model
from planner.solvers.conflict import conflict_reason
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.formulation import Builder, Formulation, is_integer
from planner.solvers.formulation_start import Start
from planner.solvers.rule_rows import add_rules
from planner.solvers.shadow_prices import prices, why_no_prices

_TIE_SLACK = 1e-12
"""The share of the objective that a tie-break may give up, so that rounding leaves it feasible."""
_TIE_BREAK_SECONDS = 3.0


def fit(instance: Instance, run: Run) -> Answer:
    """Return the best plan within the constraints, from the answer in the option `START`."""
    relaxed: Answer = run.options[START]
    assert relaxed.plan is not None
    problem = problem_of(instance)
    builders = map(pkgutil.resolve_name, problem.formulations.values())
    builder: Builder = next(each for each in builders if each.is_in_its_mode(relaxed.plan))

    evaluation = evaluate_plan(problem.model, instance, relaxed.plan)
    violated = [violation.constraint for violation in evaluation.violations]
    start = Start(relaxed.plan, evaluation.objective, unmet_rows=(), is_feasible=False)

    run.report("build")
    try:
        formulation = _first_model(builder, instance)
    except CapabilityError as error:
        return Answer(notes=(f"No model was built for the constraints: {error}.",))

    answer = _solved(instance, formulation, start, violated, run)
    has_cost = answer.objective is None or is_better(start.objective, start.value, answer.objective)
    if not has_cost:
        return answer
    if run.stopping():  # Only the wider model could refute all plans.
        return replace(answer, infeasible=answer.infeasible and answer.solver_scope is None)

    if answer.plan is not None:
        run.report("build", answer=answer)
    wider = builder.wider(instance)
    if wider is None:
        return answer
    return _better_of(answer, _solved(instance, wider, start, violated, run), start)


def _first_model(builder: Builder, instance: Instance) -> Formulation:
    """Return the smallest model of an instance; raises `CapabilityError` if it has none."""
    if compact := builder.compact(instance):
        return compact
    if refusal := builder.refuses(instance):
        raise CapabilityError(refusal)
    return builder.build(instance)


def _solved(
    instance: Instance, formulation: Formulation, start: Start, violated: Sequence[str], run: Run
) -> Answer:
    """Solve one model with the rules; `violated` has the paths of those that the start breaks."""
    model = problem_of(instance).model
    rules = rules_of(instance, model.quantities)
    rows = add_rules(formulation, rules)
    unmet_rows = [row for rule in rules if rule.path in violated for row in rows[rule.name]]
    unmet_rows = [formulation._library.as_listed(formulation.model, row) for row in unmet_rows]

    outcomes: list[Outcome] = []
    evaluate = partial(evaluate_plan, model, instance)
    answer = solve_model(
        formulation,
        evaluate,
        run,
        start=start._replace(unmet_rows=unmet_rows),
        on_outcome=outcomes.append,
    )

    # The notes on the start describe a plan that the user never sees.
    notes = [] if answer.plan is not None else list(answer.notes)
    if answer.plan is not None:
        notes += _price_notes(instance, formulation, outcomes[-1], rules, start)
    warning = formulation._fixed_choices(answer.plan)
    answer = replace(answer, notes=tuple(notes), warnings=(warning,) if warning else ())
    if answer.plan is not None and formulation.tie_break is not None and not answer.stopped_by:
        return _with_tie_break(answer, formulation, evaluate, run)
    return _with_conflict(answer, formulation, rows, outcomes[-1], run)


def _with_tie_break(
    answer: Answer, formulation: Formulation, evaluate: Callable[[Plan], Evaluation], run: Run
) -> Answer:
    """Exchange the plan of a PuLP minimisation for an equally good one that wins its tie-break."""
    assert formulation.tie_break is not None
    assert answer.objective is not None
    run.report("solve", answer=answer)

    model = formulation.model
    model.addConstraint(model.objective <= answer.objective / formulation.scale * (1 + _TIE_SLACK))
    model.setObjective(formulation.tie_break())

    # An integer model may need long to find any such plan again.
    seconds = _TIE_BREAK_SECONDS if is_integer(formulation) else None
    other = solve_model(formulation, evaluate, run.part(seconds=seconds), change="objective")
    if other.plan is None or not matches(other.objective, answer.objective, CONTINUOUS / 2):
        return answer
    is_repeatable = answer.deterministic and other.stopped_by is None
    return replace(answer, plan=other.plan, objective=other.objective, deterministic=is_repeatable)


def _with_conflict(
    answer: Answer,
    formulation: Formulation,
    rows: Mapping[str, Sequence[Any]],
    outcome: Outcome,
    run: Run,
) -> Answer:
    """Name the rules that make a model infeasible; only an exact model refutes the instance."""
    if outcome.status is not Status.INFEASIBLE:
        return answer

    reason = conflict_reason(conflict_in(formulation, rows, run), field="constraints")
    is_refuted = answer.infeasible and formulation.accuracy == "exact"
    notes = () if is_refuted else (f"The model covers {formulation.scope}.",)
    return replace(answer, infeasible=is_refuted, reasons=(reason,), notes=notes)


def _better_of(narrow: Answer, wide: Answer, start: Start) -> Answer:
    """Return the answer of the wider model, unless the narrower one has as good a plan."""
    if narrow.objective is None or is_better(start.objective, wide.objective, narrow.objective):
        return wide
    return replace(narrow, stopped_by=narrow.stopped_by or wide.stopped_by)


def _price_notes(
    instance: Instance,
    formulation: Formulation,
    outcome: Outcome,
    rules: Sequence[Rule],
    start: Start,
) -> Iterator[str]:
    """Yield the shadow price of each binding rule of an LP or SDP: the sum over its rows."""
    if why_no_prices(formulation, outcome) or outcome.objective is None:
        return

    totals: defaultdict[str, float] = defaultdict(float)
    for family, _, price, _ in prices(formulation, outcome, built=()):
        totals[family] += abs(price)

    label = objective_label(instance.problem, start.objective)
    unit = objective_unit(instance.problem, start.objective)
    noise = CONTINUOUS * abs(outcome.objective * formulation.scale)
    for rule in rules:
        total = totals[rule.path if rule.path in formulation.constraints else rule.name]
        if total <= noise or rule.upper == 0:  # A ban is lifted, and not loosened by degrees.
            continue

        step, step_text = 1.0, "1"
        if rule.cells.dimension is PERCENT:
            step, step_text = 0.01, "one percentage point"
        elif rule.cells.dimension is not None:
            step_text = f"1 {rule.cells.dimension.unit}"
        gain = quantity(step * total, unit)
        yield f"Loosening `{rule.name}` by {step_text} improves the {label} by at most {gain}."
