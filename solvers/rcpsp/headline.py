"""The headline: the schedule and its critical path, against priority rules."""

from planner.models.base.readable import counted
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import RcpspPlan
from planner.solvers.headline import Baseline, Headline, Outcome, named

MOST_ACTIVITIES = 125
"""Activities up to which the priority rules are tried."""


def headline(instance: Rcpsp, plan: RcpspPlan, outcome: Outcome) -> Headline:
    """Return the critical path, the makespan and the end date."""
    activities = counted(len(plan.start), "activity", "activities")
    path = named(outcome.metrics["critical_path"])
    end = outcome.metrics.get("end_date")
    baseline = Baseline(name="the best priority rule", method="sgs", options={"samples": 0})
    return Headline(
        decision=f"Schedule {activities} with {path} on the critical path",
        outcome="makespan {}" + (f" (ends {end})" if end else ""),
        baselines=[baseline] if len(plan.start) <= MOST_ACTIVITIES else [],
        comparative=("shorter", "longer"),
    )
