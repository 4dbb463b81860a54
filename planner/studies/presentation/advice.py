"""Sentences on the plan behind a decision, and on how a baseline would fare instead.

For example, in a study of spines and link failures:

    The choice assumes replanning for each failure. The deciding case (failure leaf0 - spine0)
    assumes this plan: ... The limit is missed by tuned ECMP (7.1 ms).

A *choice*, such as 8 spines, has a case for each failure and seed, and the number of the first.
Its worst case is the *deciding case*. The `violation` of a limit is relative: 33 days miss a limit
of 30 days by 0.1, and 27 days give -0.1.
"""

from collections.abc import Iterator

from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.readable import counted
from planner.results.messages import range_remark
from planner.solvers.headline import joined
from planner.studies.definition.cases import NO_SEED
from planner.studies.definition.figures import RUNNING
from planner.studies.presentation import ranking
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.limits import Limit
from planner.studies.presentation.training import idle_gpus


def advice(decision: Decision, chosen: int) -> Iterator[str]:
    """Yield sentences on the plan of the deciding case, and on its baseline."""
    table = decision.cases
    case = decision.deciding_case(chosen)
    row = table[case].row  # The summary of its solve; `None` if it has not run.
    performance = table.performances[case]  # Its plan in words and figures; `None` without one.
    if row is None or performance is None:
        return

    adverse_axes = decision.choices.adverse_axes  # Those that cannot be chosen, such as failures.
    if adverse_axes and _assumes_replanning(decision, row.method):
        titles = joined([table.titles[axis] for axis in adverse_axes])
        yield f"The choice assumes replanning for each {titles}."

    is_mean = table[case].labels["seed"] != NO_SEED
    try:
        result = table.result_of(case)
    except (CapabilityError, InputError):  # A study may store only the metrics.
        caveat = ""
    else:
        averages_random_draws = row.objective != result.value
        is_mean = is_mean or averages_random_draws
        caveat = range_remark(result)  # Why the predicted time is uncertain; often empty.

    subject = f"The chosen {decision.noun}"
    if adverse_axes:
        subject = f"The deciding case ({table.name_of(case, adverse_axes)})"
    relation = "is judged by its mean over plans like this" if is_mean else "assumes this plan"
    yield f"{subject} {relation}: {performance.plan}.{caveat}"

    if idle := idle_gpus(table[case]):
        yield f"It leaves {counted(idle, 'GPU')} idle; costs count only the nodes in use."
    yield from _on_baseline(decision, case)


def _assumes_replanning(decision: Decision, method_name: str) -> bool:
    """Return whether the limits are met by a new plan after each failure."""
    for method in decision.cases.study.problem.solver.methods:
        if method.name == method_name and method.proves == "baseline":
            return False  # A baseline needs no planning.

    limits_unchanged_plan = any(limit.series.name == RUNNING for limit in decision.limits)
    return not limits_unchanged_plan


def _on_baseline(decision: Decision, case: int) -> Iterator[str]:
    """Yield whether the baseline of a case meets the limit in which it does worst."""
    baseline_values: list[tuple[Limit, float]] = []
    for limit in decision.limits:
        value = limit.baseline_value(decision.cases, case)
        if value is not None:
            baseline_values.append((limit, value))
    baseline = decision.cases.performances.best_baseline(case)
    if not baseline_values or baseline is None:
        return

    def violation(limit_and_value: tuple[Limit, float]) -> float:
        limit, value = limit_and_value
        return limit.violation(value)

    worst_limit, worst_value = max(baseline_values, key=violation)
    described = f"{baseline.description} ({worst_limit.series.text(worst_value)})"
    if worst_limit.violation(worst_value) <= 0:
        yield f"The limit on the {worst_limit.series.label} is also met by {described}."
    elif baseline.method:
        hint = f"to choose for it, run only `--vary method={baseline.method}`"
        yield f"The limit is missed by {described}; {hint}."
    else:
        yield f"The limit is missed by {described}."


def better_choice_with_baseline(decision: Decision) -> str | None:
    """Describe the best choice that beats the chosen one, and meets the limits with a baseline.

    If nothing is chosen, any choice qualifies. Returns `None` if there is no such choice.
    """
    # Only a goal that is an axis, such as the number of spines, is known for a baseline too.
    chosen = decision.chosen
    if chosen is not None and decision.goal.name not in decision.axes:
        return None

    costs = ranking.costs(decision.cases, decision.goal)  # By case number; less is better.
    # `valid` lists the choices whose plans have no defect such as an overloaded link, best first.
    for choice in decision.valid:
        if chosen is not None and costs[choice] >= costs[chosen]:
            return None

        # A baseline can help only if the choice misses a single limit; `excess` is its violation.
        missed = [limit for limit in decision.limits if limit.excess(choice) > 0]
        if len(missed) == 1 and (baseline := _baseline_that_meets(decision, choice, missed[0])):
            return f"{decision.name(choice)}, using {baseline}"
    return None


def _baseline_that_meets(decision: Decision, choice: int, limit: Limit) -> str | None:
    """Describe a baseline and its worst value, if it meets a limit wherever the plans do not."""
    # The other limits must be on axes, whose values are the same for the plan and the baseline.
    other_limits = [other for other in decision.limits if other is not limit]
    if any(other.series.name not in decision.axes for other in other_limits):
        return None

    table = decision.cases
    planned_values = table.series(limit.series.name).values
    outcomes = []
    for entry in decision.choices.members[choice]:
        if limit.violation(planned_values[entry.number]) > 0:
            # The baseline must meet the limit even if the prediction is too optimistic.
            value = limit.baseline_value(table, entry.number)
            if value is None or limit.violation(value) + limit.error_margin(choice) > 0:
                return None
            outcomes.append((limit.violation(value), value, entry.number))

    _, worst_value, worst_case = max(outcomes)
    baseline = table.performances.best_baseline(worst_case)
    return f"{baseline.description} ({limit.series.text(worst_value)})" if baseline else None
