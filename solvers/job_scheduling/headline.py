"""The answer's headline: the dispatch rule and the executors, compared with FIFO."""

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import DispatchPlan
from planner.solvers.headline import Baseline, Headline, Outcome, named

MAX_BASELINE_TASKS = 50_000
"""The most tasks that are simulated, in all, for the comparison with FIFO."""

_RULE_PHRASES = {
    "fifo": "in FIFO order",
    "fair": "with fair sharing",
    "shortest_work": "by shortest job first",
    "shortest_remaining": "by shortest remaining work",
    "hold": "by shortest remaining work, holding executors",
    "sequence": "in a fixed sequence of tasks",
}


def headline(instance: JobScheduling, plan: DispatchPlan, outcome: Outcome) -> Headline:
    """Return the rule, and the mean job completion time or the executors that it needs."""
    rule = _rule_phrase(plan)
    jobs = counted(len(instance.view.names), "job")
    failures = {"completion-over-limit": "misses the limit on the completion time"}

    if outcome.objective == "executors":
        # Finding the fewest executors for FIFO may take one simulation per number of executors.
        is_small = instance.tasks * instance.executors <= MAX_BASELINE_TASKS
        mean = readable(outcome.metrics["mean_completion"], DURATION)
        return Headline(
            decision=f"Run {jobs} {rule}, for a mean job completion time of {mean}",
            outcome="{} executors" if plan.executors > 1 else "{} executor",
            is_too_large=not is_small,
            baselines=[Baseline(name="FIFO", method="fifo")] if is_small else [],
            comparative=("fewer", "more"),
            failures=failures,
        )

    fifo = DispatchPlan(executors=instance.executors, rule="fifo")
    is_compared = instance.tasks <= MAX_BASELINE_TASKS and plan != fifo
    return Headline(
        decision=f"Run {jobs} on {counted(plan.executors, 'executor')} {rule}",
        outcome="mean job completion time {}",
        is_too_large=plan != fifo and not is_compared,
        baselines=[Baseline(name="FIFO", method="fifo", plan=lambda: fifo)] if is_compared else [],
        failures=failures,
    )


def _rule_phrase(plan: DispatchPlan) -> str:
    if plan.rule == "order":
        return f"in the priority order {named(plan.order)}"
    if plan.rule == "reserve":
        short_task = readable(plan.short_task, DURATION)
        reservation = f"keeping {counted(plan.reserved, 'core')} for tasks of up to {short_task}"
        return f"{_RULE_PHRASES['shortest_remaining']}, {reservation}"
    return _RULE_PHRASES[plan.rule]
