"""Divides a plan among the steps, with violations for unknown steps and missing lanes."""

import itertools
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext
from planner.models.flow_splitting.plan import (
    AggregatedPlan,
    ExplicitPlan,
    PathsByStepPlan,
    RulePlan,
)


def rule_count_violations(context: EvaluationContext, plan: RulePlan) -> Iterator[Violation]:
    """Yield a violation where a plan has more rules than there are steps."""
    surplus = len(plan.rules) - len(context.steps)
    if surplus > 0:
        where = f"there are {len(plan.rules)} rules for {len(context.steps)} steps"
        yield Violation(
            code="unknown-step", constraint="plan.rules", where=where, amount=float(surplus)
        )


def rows_by_step(
    context: EvaluationContext, plan: ExplicitPlan | AggregatedPlan | PathsByStepPlan
) -> tuple[list[Violation], list[IntArray]]:
    """Return violations for unknown steps or missing lanes, and the plan's rows for each step."""
    violations: list[Violation] = []
    unknown = np.flatnonzero((plan.step < 0) | (plan.step >= len(context.steps)))
    if len(unknown):
        where = f"entry {unknown[0]} of the plan: step {plan.step[unknown[0]]}"
        count = float(len(unknown))
        violations.append(
            Violation(code="unknown-step", constraint="plan.step", where=where, amount=count)
        )

    if isinstance(plan, ExplicitPlan) and context.fabric.lanes > 1:
        for column in ("up_lane", "down_lane"):
            if not len(getattr(plan, column)) and len(plan.step):
                where = f"{context.fabric.lanes} parallel links, and no `{column}`"
                violations.append(
                    Violation(code="lane-unknown", constraint=f"plan.{column}", where=where)
                )

    if len(context.steps) == 1:
        return violations, [np.flatnonzero(plan.step == 0)]

    # Sorted by step, the rows of each step are one slice.
    order = np.argsort(plan.step, kind="stable")
    bounds = np.searchsorted(plan.step[order], np.arange(len(context.steps) + 1))
    return violations, [order[start:stop] for start, stop in itertools.pairwise(bounds)]
