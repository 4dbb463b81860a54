"""The evaluator: objective, metrics and constraint violations of a training plan.

A pipeline plan is first checked for consistency. `Iteration` then simulates it, and it is checked
against the search space, the available GPUs and their memory. Grids and layer graphs have their own
evaluators.

A `Place` is the GPUs of a stage, with one part for each cluster. With interleaving, a stage's
layers form several *chunks* (virtual stages).
"""

import math
from collections.abc import Iterator
from itertools import pairwise

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.costs.layout import Layout
from planner.models.heterogeneous_training.costs.degrees import Degrees, block_gpus
from planner.models.heterogeneous_training.costs.graph import evaluate_graph
from planner.models.heterogeneous_training.costs.grid import evaluate_grid
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.evaluation.metrics import model_metrics, plan_metrics
from planner.models.heterogeneous_training.evaluation.run_cost import run_metrics
from planner.models.heterogeneous_training.evaluation.violations import (
    degree_violations,
    search_violations,
    stage_errors,
)
from planner.models.heterogeneous_training.evaluation.warnings import warnings_of
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import AnyPlan, GraphPlan, GridPlan
from planner.models.heterogeneous_training.search_space.placements import (
    SCOPE,
    is_contiguous_placement,
    spreading_error,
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
        return _without_time(instance, [_violation("plan-kind", "clusters", where)])

    if violations := list(_structure_violations(instance.view, plan)):
        return _without_time(instance, violations)

    iteration = Iteration(instance.view, plan)
    violations = [
        *_search_violations(iteration),
        *_gpu_violations(iteration),
        *_memory_violations(iteration),
    ]
    if not math.isfinite(iteration.time):
        return _without_time(instance, [*violations, *_fabric_violations(iteration)])

    # The bounds hold only for the plans that the searches consider.
    is_contiguous = is_contiguous_placement(instance.view, iteration.places)
    is_searched = is_contiguous and not _has_empty_chunk(plan)

    metrics = _metrics(iteration)
    return Evaluation(
        objectives=(Objective(name="iteration_time", value=iteration.time, unit="s"),),
        metrics=metrics,
        violations=tuple(violations),
        scope=SCOPE if is_searched else "stages placed freely",
        warnings=tuple(warnings_of(iteration, metrics.get("mfu"))),
    )


def _without_time(instance: HeterogeneousTraining, violations: list[Violation]) -> Evaluation:
    """Return the evaluation of a plan that cannot run; only the model's own metrics are known."""
    unknown = Objective(name=instance.objective_name, value=None, unit="s")
    metrics = model_metrics(instance.view) if instance.clusters else {}
    return Evaluation(objectives=(unknown,), metrics=metrics, violations=tuple(violations))


def _fabric_violations(iteration: Iteration) -> list[Violation]:
    """Return the GPUs that must communicate and cannot, which makes the time infinite."""
    disconnected = []
    for index, stage in enumerate(iteration.stages):
        if math.isinf(stage.sync):
            disconnected.append(f"replicas of stage {index}")

    # There is a boundary after each chunk; those of later chunks join the same stages again.
    for index, boundary in enumerate(iteration.boundaries[: len(iteration.plan.stages)]):
        if math.isinf(boundary.busy):
            disconnected.append(f"stage {index} and the next")

    places = disconnected or ["two stages"]
    return [_violation("fabric-missing", "clusters", where) for where in places]


def _violation(code: str, constraint: str, where: str) -> Violation:
    return Violation(code=code, constraint=constraint, where=where)


def _structure_violations(view: View, plan: PipelinePlan) -> Iterator[Violation]:
    """Yield the inconsistencies that prevent a plan from being simulated."""
    unknown = plan.clusters - view.index.keys()
    if unknown:
        yield _violation("gpus-unavailable", "clusters", f"there is no cluster {min(unknown)}")
        return

    degrees = Degrees.of(plan)
    layouts = [
        degrees.layout(view.training, stage.tensor, stage.recompute) for stage in plan.stages
    ]
    if violations := degree_violations(view, layouts):
        yield from violations
        return

    errors = list(_schedule_errors(view, plan))
    places = view.places(plan)
    for index, place in enumerate(places):
        errors += stage_errors(view, plan, index, layouts[index], place)
    errors += _spreading_errors(view, plan, places, layouts)
    for where in dict.fromkeys(filter(None, errors)):
        yield _violation("stages-malformed", "training", where)


def _spreading_errors(
    view: View, plan: PipelinePlan, places: list[Place], layouts: list[Layout]
) -> Iterator[str]:
    """Yield why the stages of the clusters in `plan.spread` cannot be spread over their nodes."""
    for name in plan.spread:
        if name not in plan.clusters:
            yield f"`spread` names {name}, which has no stage"

    for place, layout in zip(places, layouts, strict=True):
        for part in place.parts:
            name = view.clusters[part.cluster].name
            if name not in plan.spread:
                continue
            if cause := spreading_error(view, places, part.cluster, int(block_gpus(layout))):
                yield f"the stages in {name} cannot be spread: {cause}"


def _has_empty_chunk(plan: PipelinePlan) -> bool:
    """Return whether a chunk holds nothing at all; no search makes such a plan."""
    return any(stage.layers < plan.interleave for stage in plan.stages[1:-1])


def has_short_stage(view: View, layers: IntArray, interleave: int) -> BoolArray:
    """Return whether a stage of `layers[..., stage]` has too few layers for its chunks."""
    stages = layers.shape[-1]
    min_layers = np.full(stages, view.costs.least_layers(interleave))

    # Under cost model 2, the first and the last stage may have one layer fewer than chunks, since
    # the embedding and the loss can each fill a chunk. A middle stage needs a layer for each chunk.
    # The exception is a model with one or two layers fewer than there are chunks in all, such as
    # 126 layers on 16 stages of 8 chunks. There, any stage may be the short one.
    missing_layers = stages * interleave - view.layers
    if missing_layers not in (1, 2):
        min_layers[1:-1] = interleave
    return np.asarray((layers < min_layers).any(axis=-1))


def _schedule_errors(view: View, plan: PipelinePlan) -> Iterator[str | None]:
    """Yield what is inconsistent in the batch, the layers and the warm-up; `None` is no error."""
    yield view.indivisible(plan.data, plan.micro_batch, plan.interleave, len(plan.stages))
    if (layers := sum(stage.layers for stage in plan.stages)) != view.layers:
        yield f"the stages have {layers} of {view.layers} layers"

    stage_layers = np.array([stage.layers for stage in plan.stages])
    is_short = has_short_stage(view, stage_layers, plan.interleave)
    if is_short or (plan.interleave > 1 and not view.model):
        yield "interleaving needs a `model`, and a layer for each chunk"

    if plan.interleave > 1 and plan.stages[0].extra_warmup:
        yield "extra warm-up can deadlock an interleaved schedule"
    if any(a.extra_warmup < b.extra_warmup for a, b in pairwise(plan.stages)):
        yield "a stage has more extra warm-up than the previous stage"
    if plan.sharded_optimizer and plan.sharding == "none":
        yield "`sharded_optimizer` contradicts `sharding: none`"


def _search_violations(iteration: Iteration) -> Iterator[Violation]:
    """Yield the choices of a plan that `search` does not allow."""
    view = iteration.view
    plan = iteration.plan
    search = view.search

    for name, used, allowed in (
        ("tensor", {stage.tensor for stage in plan.stages}, view.tensors),
        ("recompute", {stage.recompute for stage in plan.stages}, view.recomputes),
        ("pipeline", {len(plan.stages)}, view.pipelines),
        ("data", {plan.data}, view.datas),
        ("micro_batch", {plan.micro_batch}, view.micro_batches),
        ("interleave", {plan.interleave}, search.interleave),
    ):
        for value in sorted(map(str, used.difference(allowed))):
            yield _violation(
                "outside-search", f"search.{name}", f"{value} is not allowed by `search`"
            )
        if len(used) > 1 and name not in search.per_stage:
            yield _violation("outside-search", "search.per_stage", f"stages differ in {name}")

    yield from search_violations(iteration)

    # The last stage may have no extra warm-up. It never rises along a pipeline, so the first stage
    # has the most.
    if plan.stages[-1].extra_warmup or plan.stages[0].extra_warmup > search.extra_warmup:
        yield _violation(
            "outside-search", "search.extra_warmup", "a stage holds too many micro-batches"
        )
    yield from _placement_violations(iteration)


def _placement_violations(iteration: Iteration) -> Iterator[Violation]:
    """Yield the ways of placing stages on clusters that `search` does not allow."""
    view = iteration.view
    search = view.search
    stage_clusters = [{part.cluster for part in place.parts} for place in iteration.places]

    if not view.may_mix and max(map(len, stage_clusters)) > 1:
        yield _violation("outside-search", "search.mixed_stages", "a stage is in several clusters")
    for index, place in enumerate(iteration.places):
        # Only cost model 1 allows a stage several ranges of GPUs in one cluster.
        if not view.costs.may_repeat_cluster and len(stage_clusters[index]) < len(place.parts):
            where = (
                f"stage {index} names a cluster twice; its GPUs there must be one entry of `hosts`"
            )
            yield _violation("outside-search", "clusters", where)

    if iteration.plan.spread and not search.spread_stages:
        yield _violation("outside-search", "search.spread_stages", "stages are spread over nodes")
    if search.every_cluster and set(view.alive).difference(*stage_clusters):
        yield _violation("outside-search", "search.every_cluster", "a cluster is not used")


def _gpu_violations(iteration: Iteration) -> Iterator[Violation]:
    """Yield the GPU ranges that overlap an earlier one or exceed their cluster."""
    clusters = iteration.view.clusters
    parts = [(part, place.tensor) for place in iteration.places for part in place.parts]
    first_unused = [0] * len(clusters)

    for part, tensor in sorted(parts):  # By cluster, and then by the first GPU.
        cluster = clusters[part.cluster]
        end = part.first + part.replicas * tensor
        if part.first < first_unused[part.cluster] or end > cluster.gpus:
            where = f"GPUs {part.first} to {end - 1} of {cluster.name}"
            yield _violation("gpus-unavailable", f"clusters[{part.cluster}].nodes", where)
        first_unused[part.cluster] = max(first_unused[part.cluster], end)


def _memory_violations(iteration: Iteration) -> Iterator[Violation]:
    for index, stage in enumerate(iteration.stages):
        if stage.memory > stage.memory_limit:
            yield Violation(
                code="memory-over-limit",
                constraint=iteration.binding_memory_limit(index),
                where=f"stage {index}",
                amount=stage.memory - stage.memory_limit,
                unit="B",
            )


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

    # These say how measured runs have changed the prediction.
    if iteration.evidence:
        metrics["time_source"] = "measured" if iteration.is_measured else "scaled"
        metrics["time_ratio"] = iteration.ratio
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

    if view.model and samples_per_second:
        peak = sum(count * (gpu.peak or 0) for count, gpu in gpu_counts)
        metrics["tokens_per_second"] = samples_per_second * view.sample_tokens
        metrics |= plan_metrics(iteration, samples_per_second, peak)
        metrics |= run_metrics(iteration, metrics)
    return metrics
