"""The times that the comments of exports state, which are those of the answer."""

from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.results.performance import headline_parts
from planner.results.result import Result
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time
from planner.solvers.flow_splitting.reporting.job_times import needs_replay


def startup_of(result: Result, instance: FlowSplitting) -> float:
    """Return the start-up time that the answer adds to every transfer time."""
    return stated_startup(instance, {**result.metrics, "completion_time": result.value})


def last_job_lines(result: Result, instance: FlowSplitting, condition: str = "") -> list[str]:
    """Return the simulated ends of the last job or flow, if the answer compares these."""
    baseline = result.performance.baseline if result.performance else None
    headline = headline_parts(result) if needs_replay(instance) else None
    if baseline is None or headline is None or headline.compared is None:
        return []

    last = "last job" if instance.workload.jobs else "last flow"
    setting = f"{baseline.description} with {baseline.note}"
    return [
        "Those are the busiest link's times. Simulated with start-up and fair sharing:",
        f"The plan's {last} ends after {format_time(instance, baseline.planned)}{condition}.",
        f"Under {setting}, the {last} ends after {format_time(instance, baseline.value)}.",
    ]
