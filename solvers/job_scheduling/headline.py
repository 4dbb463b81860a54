"""The headline: the dispatch rule and the executors, against FIFO."""

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import DispatchPlan
from planner.solvers.headline import Baseline, Headline, Outcome, named

MOST_TASKS = 50_000
"""Tasks of all replays together up to which FIFO is replayed."""

_RULES = {
    "fifo": "in FIFO order",
    "fair": "with fair sharing",
    "shortest_work": "by shortest job first",
    "shortest_remaining": "by shortest remaining work",
    "hold": "by shortest remaining work, holding executors",
    "sequence": "in a fixed sequence of tasks",
}


def headline(instance: JobScheduling, plan: DispatchPlan, outcome: Outcome) -> Headline:
    """Return the rule, and the mean job completion time or the executors that it needs."""
    rule = _RULES.get(plan.rule) or f"in the priority order {named(plan.order)}"
    if plan.rule == "reserve":
        short = readable(plan.short_task, DURATION)
        kept = f"keeping {counted(plan.reserved, 'core')} for tasks of up to {short}"
        rule = f"{_RULES['shortest_remaining']}, {kept}"
    jobs = counted(len(instance.view.names), "job")
    failures = {"completion-over-limit": "misses the limit on the completion time"}
    if outcome.objective == "executors":
        mean = readable(outcome.metrics["mean_completion"], DURATION)
        is_small = instance.tasks * instance.executors <= MOST_TASKS
        return Headline(
            decision=f"Run {jobs} {rule}, for a mean job completion time of {mean}",
            outcome="{} executor" + "s" * (plan.executors > 1),
            is_too_large=not is_small,
            baselines=[Baseline(name="FIFO", method="fifo")] if is_small else [],
            comparative=("fewer", "more"),
            failures=failures,
        )
    fifo = DispatchPlan(executors=instance.executors, rule="fifo")
    is_compared = instance.tasks <= MOST_TASKS and plan != fifo
    return Headline(
        decision=f"Run {jobs} on {counted(plan.executors, 'executor')} {rule}",
        outcome="mean job completion time {}",
        is_too_large=plan != fifo and not is_compared,
        baselines=[Baseline(name="FIFO", method="fifo", plan=lambda: fifo)] if is_compared else [],
        failures=failures,
    )
