"""The headline: the schedule and its critical path, against priority rules."""

from planner.models.base.readable import counted
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.lags import heads
from planner.models.rcpsp.plan import RcpspPlan
from planner.solvers.headline import Baseline, Headline, Outcome, named

MOST_ACTIVITIES = 125
"""Activities up to which the priority rules are tried."""
MOST_RELAXED = 2_000
"""Activities up to which the makespan without resource limits is computed."""


def headline(instance: Rcpsp, plan: RcpspPlan, outcome: Outcome) -> Headline:
    """Return the critical path, the makespan and the end date."""
    activities = counted(len(plan.start), "activity", "activities")
    if instance.project.minimises_tardiness:
        return _tardiness(activities, outcome)
    path = named(outcome.metrics["critical_path"])
    end = outcome.metrics.get("end_date")
    baseline = Baseline(name="the best priority rule", method="sgs", options={"samples": 0})
    return Headline(
        decision=f"Schedule {activities} with {path} on the critical path",
        outcome="makespan {}" + (f" (ends {end})" if end else ""),
        is_too_large=len(plan.start) > MOST_ACTIVITIES,
        baselines=[baseline] if len(plan.start) <= MOST_ACTIVITIES else [],
        comparative=("shorter", "longer"),
        remark=_without_resources(instance, outcome),
    )


def _tardiness(activities: str, outcome: Outcome) -> Headline:
    """Return the late activities, the weighted tardiness and the end of the project."""
    late = outcome.metrics["late_activities"]
    end = outcome.metrics.get("end_date")
    when = f"on {end}" if end else f"after {counted(int(outcome.metrics['makespan']), 'period')}"
    return Headline(
        decision=f"Schedule {activities} with {named(late) if late else 'none'} late",
        outcome="weighted tardiness {}",
        remark=f"The project ends {when}.",
    )


def _without_resources(instance: Rcpsp, outcome: Outcome) -> str:
    """Return a sentence on the makespan that precedences, lags and releases alone allow."""
    if not instance.project.is_plain or instance.view.activities > MOST_RELAXED:
        return ""
    view = instance.view
    shortest = int((heads(view).length + view.duration).max(initial=0))
    if shortest >= outcome.value:
        return "More resources would not shorten it."
    return f"With unlimited resources it would take {counted(shortest, 'period')}."
