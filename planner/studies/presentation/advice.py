"""Sentences on the plan behind a decision, and on how a baseline would fare instead.

A decision picks a *choice*: a group of cases that differ only in their seed, or on *adverse* axes
such as failures. The worst of them is its *deciding case*. The choice holds only if the user
deploys the plans that were found, so these sentences describe the plan, and say whether the best
baseline (current practice) would also meet the limits.

Cases are given by their numbers, and a choice by that of its first case. A *series* has the value
of a metric or an axis for each case. A `Limit` bounds one series, and its `violation` is the share
by which a value misses the bound: zero or negative if the value meets it.
"""

from collections.abc import Iterator
from contextlib import suppress

from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.readable import counted
from planner.results.messages import range_remark
from planner.solvers.headline import joined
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

    # Each adverse case was planned again, which the user must know. This does not matter for a
    # baseline, which needs no planning, or with a limit on the series `running`, which keeps the
    # intact system's plan after a failure.
    adverse_axes = decision.choices.adverse_axes
    methods = table.study.problem.solver.methods
    is_baseline = any(each.name == row.method and each.proves == "baseline" for each in methods)
    has_running_limit = any(limit.series.name == RUNNING for limit in decision.limits)
    if adverse_axes and not is_baseline and not has_running_limit:
        titles = joined([table.titles[axis] for axis in adverse_axes])
        yield f"The choice assumes replanning for each {titles}."

    # The value is a mean if the case has a seed (`-` means none). It is also one if it differs from
    # that of the stored plan, since the row then averages the draws of a randomised method.
    is_mean = table[case].labels["seed"] != "-"
    caveat = ""
    with suppress(CapabilityError, InputError):  # A study may store only the metrics.
        result = table.result_of(case)
        is_mean = is_mean or result.value != row.objective
        caveat = range_remark(result)  # Why the predicted time is uncertain; often empty.

    subject = f"The chosen {decision.noun}"
    if adverse_axes:
        subject = f"The deciding case ({table.name_of(case, adverse_axes)})"
    relation = "is judged by its mean over plans like this" if is_mean else "assumes this plan"
    yield f"{subject} {relation}: {performance.plan}.{caveat}"

    if idle := idle_gpus(table[case]):
        yield f"It leaves {counted(idle, 'GPU')} idle; costs count only the nodes in use."
    yield from _on_baseline(decision, case)


def _on_baseline(decision: Decision, case: int) -> Iterator[str]:
    """Yield whether the baseline of a case meets the limit in which it does worst."""
    baseline_values: list[tuple[Limit, float]] = []
    for limit in decision.limits:
        value = limit.under_practice(decision.cases, case)  # The baseline's value, if it has one.
        if value is not None:
            baseline_values.append((limit, value))
    baseline = decision.cases.performances.practice(case)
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
            # The baseline must meet the limit even if the prediction is wrong by `margin`, its
            # likely error as a share of the limit.
            value = limit.under_practice(table, entry.number)
            if value is None or limit.violation(value) + limit.margin(choice) > 0:
                return None
            outcomes.append((limit.violation(value), value, entry.number))

    _, worst_value, worst_case = max(outcomes)
    baseline = table.performances.practice(worst_case)
    return f"{baseline.description} ({limit.series.text(worst_value)})" if baseline else None
