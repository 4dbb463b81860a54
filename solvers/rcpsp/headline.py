"""The answer's headline: makespan and critical path, compared with the best priority rule."""

from planner.models.base.readable import counted
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.lags import heads
from planner.models.rcpsp.plan import RcpspPlan
from planner.solvers.headline import Baseline, Headline, Outcome, named

MAX_BASELINE_ACTIVITIES = 125
"""Activities up to which the priority rules are tried."""
MAX_RELAXED_ACTIVITIES = 2_000
"""Activities up to which the makespan without resource limits is computed."""


def headline(instance: Rcpsp, plan: RcpspPlan, outcome: Outcome) -> Headline:
    """Return the critical path, the makespan and the end date."""
    activities = counted(len(plan.start), "activity", "activities")
    if instance.project.minimises_tardiness:
        return _tardiness_headline(activities, outcome)

    path = named(outcome.metrics["critical_path"])
    outcome_template = "makespan {}"
    end_date = outcome.metrics.get("end_date")
    if end_date:
        outcome_template += f" (ends {end_date})"

    is_too_large = len(plan.start) > MAX_BASELINE_ACTIVITIES
    baseline = Baseline(name="the best priority rule", method="sgs", options={"samples": 0})
    return Headline(
        decision=f"Schedule {activities} with {path} on the critical path",
        outcome=outcome_template,
        is_too_large=is_too_large,
        baselines=[] if is_too_large else [baseline],
        comparative=("shorter", "longer"),
        remark=_without_resources(instance, outcome),
    )


def _tardiness_headline(activities: str, outcome: Outcome) -> Headline:
    """Return the late activities, the weighted tardiness and the end of the project."""
    late = outcome.metrics["late_activities"]
    end_date = outcome.metrics.get("end_date")
    if end_date:
        when = f"on {end_date}"
    else:
        when = f"after {counted(int(outcome.metrics['makespan']), 'period')}"
    return Headline(
        decision=f"Schedule {activities} with {named(late) if late else 'none'} late",
        outcome="weighted tardiness {}",
        remark=f"The project ends {when}.",
    )


def _without_resources(instance: Rcpsp, outcome: Outcome) -> str:
    """Return a sentence on the makespan that precedences, lags and releases alone allow."""
    # With modes, budgets or breaks, the longest path is only a lower bound on that makespan.
    if not instance.project.is_plain or instance.view.activities > MAX_RELAXED_ACTIVITIES:
        return ""

    view = instance.view
    shortest = int((heads(view).length + view.duration).max(initial=0))
    if shortest >= outcome.value:
        return "More resources would not shorten it."
    return f"With unlimited resources it would take {counted(shortest, 'period')}."
