"""The time or utilisation of a previous plan, in the terms of the answer's table."""

from planner.models.base.evaluation import Evaluation
from planner.models.base.readable import counted
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.evaluation.warnings import format_percentage
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan, uses_ecmp
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time


def describe_previous(
    instance: FlowSplitting, deployed: FlowPlan, running: FlowPlan, evaluation: Evaluation
) -> tuple[str, str]:
    """Return the figure as deployed, and the queue pairs to set if `running` has other ones."""
    figure = _figure(instance, evaluation)
    if not uses_ecmp(running):
        return figure, ""

    # Routes that pin every flow are deployed with NCCL's default.
    count = deployed.queue_pairs if uses_ecmp(deployed) else 1
    setting = counted(count, "queue pair")
    if count == running.queue_pairs:
        return f"{figure} at {setting}", ""

    as_deployed = evaluate(instance, running.model_copy(update={"queue_pairs": count}))
    both = f"{_figure(instance, as_deployed)} at {setting}, or {figure} at {running.queue_pairs}"
    return both, f"`NCCL_IB_QPS_PER_CONNECTION={running.queue_pairs}`"


def _figure(instance: FlowSplitting, evaluation: Evaluation) -> str:
    value = evaluation.objective.value
    assert value is not None
    if instance.workload.is_steady:
        return f"max utilisation {format_percentage(value)}"
    if evaluation.objective.name == "max_utilisation" and instance.view.unit != "s":
        return f"max utilisation {value:.3g}"

    startup = stated_startup(instance, {**evaluation.metrics, "completion_time": value})
    return f"{'total' if startup else 'transfer'} time {format_time(instance, value + startup)}"
