"""Predicted times for the comments in exported files, such as NCCL's environment.

They are read from the result, so that a file shows the same numbers as the printed answer.
"""

from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.results.performance import headline_parts
from planner.results.result import Result
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time
from planner.solvers.flow_splitting.reporting.uneven_flows import has_uneven_flows


def startup_of(result: Result, instance: FlowSplitting) -> float:
    """Return the start-up time that the answer adds to every transfer time."""
    metrics = {**result.metrics, "completion_time": result.value}
    return stated_startup(instance, metrics)


def makespan_lines(result: Result, instance: FlowSplitting, caveat: str = "") -> list[str]:
    """Return comments on the makespans of the plan and its baseline, if the answer compares them.

    The caller puts them below its paced times, to which "Those" refers:

        Those are the busiest link's times. Simulated with start-up and fair sharing:
        The plan's last flow ends after 5 s, but stock NCCL cannot choose its paths.
        Under tuned ECMP with 4 queue pairs, the last flow ends after 6 s.

    In this example, `caveat` is ", but stock NCCL cannot choose its paths".
    """
    comparison = result.performance.baseline if result.performance else None
    if comparison is None or not _compares_makespans(result, instance):
        return []

    plan_makespan = format_time(instance, comparison.planned)
    baseline_makespan = format_time(instance, comparison.value)
    baseline = f"{comparison.description} with {comparison.note}"
    return [
        "Those are the busiest link's times. Simulated with start-up and fair sharing:",
        f"The plan's last flow ends after {plan_makespan}{caveat}.",
        f"Under {baseline}, the last flow ends after {baseline_makespan}.",
    ]


def _compares_makespans(result: Result, instance: FlowSplitting) -> bool:
    """Return whether the result's comparison with its baseline holds makespans."""
    if not has_uneven_flows(instance):
        return False

    # A headline sets `compared` only if it uses the plan's makespan in place of the paced time.
    headline = headline_parts(result)
    return headline is not None and headline.compared is not None
