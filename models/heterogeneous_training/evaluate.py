"""The evaluator: objective, metrics and constraint violations of a training plan.

A pipeline plan is first checked for consistency. `Iteration` then simulates it, and it is checked
against the search space, the available GPUs and their memory. Two other kinds of instance have
their own evaluators: `scattered` devices, which a plan puts in a grid, and a `graph` of layers.
"""

import math
from collections.abc import Sequence
from itertools import pairwise

from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.heterogeneous_training.costs.graph import evaluate_graph
from planner.models.heterogeneous_training.costs.grid import evaluate_grid
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.evaluation.constraints import (
    fabric_violations,
    gpu_violations,
    memory_violations,
    search_space_violations,
    violation,
)
from planner.models.heterogeneous_training.evaluation.metrics import model_metrics, plan_metrics
from planner.models.heterogeneous_training.evaluation.run_cost import run_metrics
from planner.models.heterogeneous_training.evaluation.structure import structure_violations
from planner.models.heterogeneous_training.evaluation.warnings import warnings_of
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import AnyPlan, GraphPlan, GridPlan
from planner.models.heterogeneous_training.search_space.placements import (
    QUOTA_SCOPE,
    SCOPE,
    is_contiguous_placement,
)
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View

# For each code: its meaning, and an example.
VIOLATIONS = {
    "stages-malformed": (
        "The layers, replicas, warm-up or parallelism degrees of the stages are inconsistent.",
        "29 of 30 layers",
    ),
    "gpus-unavailable": (
        "A stage uses GPUs that do not exist or belong to another stage.",
        "GPUs 24 to 39 of 32",
    ),
    "outside-search": ("The plan uses a value that `search` does not allow.", "`tensor: 16`"),
    "framework-unsupported": (
        "The framework of `training.framework`, Megatron-LM by default, cannot run the plan.",
        "tied embeddings on several stages in TorchTitan",
    ),
    "fabric-missing": (
        "GPUs that must communicate have no fabric in common.",
        "InfiniBand and RoCE, without Ethernet",
    ),
}


def evaluate(instance: HeterogeneousTraining, plan: AnyPlan) -> Evaluation:
    """Return the iteration time, metrics and violations; a malformed plan has no time."""
    if isinstance(plan, GridPlan) and instance.scattered is not None:
        return evaluate_grid(instance.scattered, plan)
    if isinstance(plan, GraphPlan) and instance.graph is not None:
        return evaluate_graph(instance.graph, plan)
    if not isinstance(plan, PipelinePlan) or not instance.clusters:
        where = f"a {plan.kind} plan does not match this instance"
        return _without_time(instance, [violation("plan-kind", "clusters", where)])

    if violations := list(structure_violations(instance.view, plan)):
        return _without_time(instance, violations)

    iteration = Iteration(instance.view, plan)
    violations = [
        *search_space_violations(iteration),
        *gpu_violations(iteration),
        *memory_violations(iteration),
    ]
    if not math.isfinite(iteration.time):  # Some GPUs that must communicate cannot.
        return _without_time(instance, [*violations, *fabric_violations(iteration)])

    metrics = _metrics(iteration)
    return Evaluation(
        objectives=(Objective(name="iteration_time", value=iteration.time, unit="s"),),
        metrics=metrics,
        violations=tuple(violations),
        scope=_scope(instance, plan, iteration.places),
        warnings=tuple(warnings_of(iteration, metrics.get("mfu"))),
    )


def _scope(instance: HeterogeneousTraining, plan: PipelinePlan, places: Sequence[Place]) -> str:
    """Return the plan's class, since a bound holds only for the plans that a search considers."""
    if not _has_empty_chunk(plan):
        if is_contiguous_placement(instance.view, places):
            return SCOPE
        if instance.constraints and is_contiguous_placement(instance.ruled.view, places):
            return QUOTA_SCOPE
    return "stages placed freely"


def _without_time(instance: HeterogeneousTraining, violations: list[Violation]) -> Evaluation:
    """Return the evaluation of a plan that cannot run; only the model's own metrics are known."""
    unknown = Objective(name=instance.objective_name, value=None, unit="s")
    metrics = model_metrics(instance.view) if instance.clusters else {}
    return Evaluation(objectives=(unknown,), metrics=metrics, violations=tuple(violations))


def _has_empty_chunk(plan: PipelinePlan) -> bool:
    """Return whether a chunk holds nothing at all; no search makes such a plan.

    Each stage has `interleave` chunks. The first and the last stage are exempt, since the embedding
    or the loss can fill a chunk without a layer.
    """
    return any(stage.layers < plan.interleave for stage in plan.stages[1:-1])


def cluster_names(view: View, place: Place) -> str:
    """Return the clusters of a stage, as in `ib+roce`."""
    return "+".join(view.clusters[part.cluster].name for part in place.parts)


def _metrics(iteration: Iteration) -> dict[str, Metric]:
    view = iteration.view
    plan = iteration.plan
    stages = iteration.stages
    busiest = max(stages, key=lambda stage: stage.work)
    gpu_counts = [
        (part.replicas * place.tensor, view.clusters[part.cluster].gpu)
        for place in iteration.places
        for part in place.parts
    ]
    samples_per_second = view.training.global_batch / iteration.time if iteration.time else None

    metrics: dict[str, Metric] = {
        "tensor": max(stage.tensor for stage in plan.stages),
        "pipeline": len(stages),
        "data": plan.data,
        "micro_batch": plan.micro_batch,
        "interleave": plan.interleave,
        "micro_batches": iteration.batches,
        "gpus": sum(count for count, _ in gpu_counts),
        "samples_per_second": samples_per_second,
        "stage_layers": [stage.layers for stage in plan.stages],
        "stage_clusters": [cluster_names(view, place) for place in iteration.places],
        "stage_memory": [stage.memory for stage in stages],
        "peak_memory": max(stage.memory for stage in stages),
        "compute_time": iteration.batches * (busiest.work - busiest.collectives),
        "tensor_time": iteration.batches * busiest.collectives,
        "sync_time": max(stage.sync for stage in stages),
        "update_time": max(stage.update for stage in stages),
    }

    if iteration.evidence:
        metrics["time_source"] = "measured" if iteration.is_measured else "scaled"
        metrics["time_ratio"] = iteration.ratio
    # If runs have also changed the speeds of the pools, the ratio covers both effects.
    if view.corrections.speeds:
        metrics["pool_speeds"] = view.corrections.pool_speeds()
        metrics["time_ratio"] = iteration.time / Iteration(view.uncorrected, iteration.plan).time

    # The busiest stage stalls between its passes, and waits in the bubble before its first pass
    # and after its last. The tail follows the last backward pass of the first stage.
    if passes := busiest.passes:
        end = stages[0].passes[-1].end
        metrics["stall_time"] = math.fsum(b.start - a.end for a, b in pairwise(passes))
        metrics["bubble_time"] = passes[0].start + (end - passes[-1].end)
        metrics["tail_time"] = iteration.time - end

    # Tokens and FLOPs are known only if the instance describes a `model`.
    if view.model and samples_per_second:
        peak_flops = sum(count * (gpu.peak or 0) for count, gpu in gpu_counts)
        metrics["tokens_per_second"] = samples_per_second * view.sample_tokens
        metrics |= plan_metrics(iteration, samples_per_second, peak_flops)
        metrics |= run_metrics(iteration, metrics)
    return metrics
