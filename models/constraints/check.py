"""Evaluates a plan together with the constraints of its instance, without a solver."""

from collections.abc import Iterator
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import Evaluation, PlanWarning, Violation
from planner.models.base.instance import Instance
from planner.models.base.problem_model import ProblemModel
from planner.models.base.readable import counted
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.fields import limit_words
from planner.models.constraints.rule import Rule

VIOLATIONS = {
    "constraint-violated": (
        "The plan violates one of `constraints`; the amount is that of the worst row.",
        "12 Hz under `at_most: 10 Hz`",
    ),
}

WARNINGS = {
    "constraint-empty": (
        "No entry has all the labels that a constraint selects, so that sum is 0.",
        "a `worker` and a `peer` without an edge",
    ),
}

VIOLATED = "constraint-violated"


def evaluate_plan(model: ProblemModel[Any], instance: Instance, plan: Plan) -> Evaluation:
    """Return the problem's own evaluation, with a violation for each rule that the plan breaks."""
    return with_rule_violations(model, instance, plan, model.evaluate(instance, plan))


def with_rule_violations(
    model: ProblemModel[Any], instance: Instance, plan: Plan, evaluation: Evaluation
) -> Evaluation:
    """Add the violated rules to an evaluation that has ignored them."""
    broken: list[Violation] = []
    for rule in rules_of(instance, model.quantities, plan):
        broken += _violations(rule, rule.quantity.values(instance, plan, evaluation))
    if not broken:
        return evaluation
    return evaluation.model_copy(update={"violations": (*evaluation.violations, *broken)})


def breaks_only_rules(evaluation: Evaluation | None) -> bool:
    """Return whether a plan is infeasible, but would be feasible without `constraints`."""
    violations = evaluation.violations if evaluation else ()
    return {violation.code for violation in violations} == {VIOLATED}


def rule_warnings(model: ProblemModel[Any], instance: Instance) -> Iterator[PlanWarning]:
    """Yield a warning for each empty selection. It is no error, since a failure may cause it."""
    for rule in rules_of(instance, model.quantities):
        if rule.has_empty_term:
            message = (
                f"No entry of `{rule.quantity.name}` has all the labels that `{rule.path}` "
                "selects, so that sum is 0."
            )
            yield PlanWarning(code="constraint-empty", field=rule.path, message=message)


def _violations(rule: Rule, values: FloatArray | None) -> Iterator[Violation]:
    """Yield one violation for all broken rows of a rule, if there are any."""
    if values is None:
        where = f"the plan does not determine `{rule.quantity.name}`"
        yield Violation(code=VIOLATED, constraint=rule.path, where=where)
        return

    excess = rule.excess(values)
    broken_rows = np.count_nonzero(excess)
    if not broken_rows:
        return

    row = rule.tightest_row(values)
    where = rule.row_text(row, rule.sums(values)[row])
    where += f", but must be {limit_words(rule.constraint)}"
    if broken_rows > 1:
        where += f"; it is the worst of {counted(int(broken_rows), 'violated row')}"

    dimension = rule.cells.dimension
    yield Violation(
        code=VIOLATED,
        constraint=rule.path,
        where=where,
        amount=float(excess[row]),
        unit="1" if dimension is None else dimension.unit,
    )
