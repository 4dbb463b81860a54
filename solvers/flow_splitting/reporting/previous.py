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
    instance: FlowSplitting, deployed: FlowPlan, retuned: FlowPlan, evaluation: Evaluation
) -> tuple[str, str]:
    """Return a phrase on the plan's time, and the NCCL setting that must change for it, if any.

    `retuned` has the `deployed` routes on today's fabric, with newly chosen queue pairs for any
    hashed flows. `evaluation` is of `retuned`.
    """
    figure = _format_objective(instance, evaluation)
    if not uses_ecmp(retuned):
        return figure, ""

    # Routes that pin every flow are deployed with NCCL's default.
    deployed_count = deployed.queue_pairs if uses_ecmp(deployed) else 1
    deployed_setting = counted(deployed_count, "queue pair")
    if deployed_count == retuned.queue_pairs:
        return f"{figure} at {deployed_setting}", ""

    untuned = retuned.model_copy(update={"queue_pairs": deployed_count})
    untuned_figure = _format_objective(instance, evaluate(instance, untuned))
    phrase = f"{untuned_figure} at {deployed_setting}, or {figure} at {retuned.queue_pairs}"
    return phrase, f"`NCCL_IB_QPS_PER_CONNECTION={retuned.queue_pairs}`"


def _format_objective(instance: FlowSplitting, evaluation: Evaluation) -> str:
    value = evaluation.objective.value
    assert value is not None
    if instance.workload.is_steady:  # The demands are rates, as in a WAN.
        return f"max utilisation {format_percentage(value)}"
    if evaluation.objective.name == "max_utilisation" and instance.view.unit != "s":
        return f"max utilisation {value:.3g}"

    startup = stated_startup(instance, {**evaluation.metrics, "completion_time": value})
    return f"{'total' if startup else 'transfer'} time {format_time(instance, value + startup)}"
