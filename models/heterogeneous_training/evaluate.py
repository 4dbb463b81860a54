"""What a plan is worth, and which limits it breaks."""

import math
from collections.abc import Iterator
from itertools import pairwise

from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.heterogeneous_training.costs.layers import model_flops
from planner.models.heterogeneous_training.costs.network import Place
from planner.models.heterogeneous_training.grid import evaluate_grid
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.iteration import Iteration, places_of
from planner.models.heterogeneous_training.layer_graph import (
    evaluate_graph,
)
from planner.models.heterogeneous_training.placements import SCOPE, in_turn
from planner.models.heterogeneous_training.plan import AnyPlan, GraphPlan, GridPlan, PipelinePlan
from planner.models.heterogeneous_training.view import View
from planner.models.heterogeneous_training.warnings import warnings_of

VIOLATIONS = {
    "stages-malformed": (
        "Layers, replicas, warm-up or degrees of the stages do not add up.",
        "29 of 30 layers",
    ),
    "gpus-unavailable": (
        "A stage is on GPUs that do not exist or that another stage has.",
        "GPUs 24 to 39 of 32",
    ),
    "outside-search": ("The plan makes a choice that `search` does not offer.", "`tensor: 16`"),
    "fabric-missing": (
        "GPUs that must talk have no fabric in common.",
        "InfiniBand beside RoCE, without Ethernet",
    ),
}


def evaluate(instance: HeterogeneousTraining, plan: AnyPlan) -> Evaluation:
    """Return the time of an iteration, its parts, and the violations; a malformed plan has none."""
    if isinstance(plan, GridPlan) and instance.scattered is not None:
        return evaluate_grid(instance.scattered, plan)
    if isinstance(plan, GraphPlan) and instance.graph is not None:
        return evaluate_graph(instance.graph, plan)
    if not isinstance(plan, PipelinePlan) or not instance.clusters:
        broken = [_broken("plan-kind", "clusters", f"a {plan.kind} plan is not for this instance")]
    elif not (broken := list(_malformed(instance.view, plan))):
        played = Iteration(instance.view, plan)
        broken = [*_outside(played), *_taken(played), *_overflows(played)]
        if math.isfinite(played.time):
            return Evaluation(
                objectives=(Objective(name="iteration_time", value=played.time, unit="s"),),
                metrics=(metrics := _metrics(played)),
                violations=tuple(broken),
                scope=SCOPE if in_turn(instance.view, played.places) else "stages placed freely",
                warnings=tuple(warnings_of(played, metrics.get("mfu"))),
            )
        cut = [
            f"replicas of stage {at}" for at, x in enumerate(played.stages) if math.isinf(x.sync)
        ]
        cut += [
            f"stage {at} and the next"
            for at, x in enumerate(played.boundaries[: len(plan.stages)])
            if math.isinf(x.busy)
        ]
        broken += [_broken("fabric-missing", "clusters", where) for where in cut or ["two stages"]]
    unknown = Objective(name=instance.objective_name, value=None, unit="s")
    return Evaluation(objectives=(unknown,), metrics={}, violations=tuple(broken))


def _broken(code: str, constraint: str, where: str) -> Violation:
    return Violation(code=code, constraint=constraint, where=where)


def _malformed(view: View, plan: PipelinePlan) -> Iterator[Violation]:
    unknown = {host.cluster for stage in plan.stages for host in stage.hosts} - view.index.keys()
    if unknown:
        yield _broken("gpus-unavailable", "clusters", f"there is no cluster {min(unknown)}")
        return
    faults = [view.indivisible(plan.data, plan.micro_batch, plan.interleave, len(plan.stages))]
    if (layers := sum(stage.layers for stage in plan.stages)) != view.layers:
        faults.append(f"the stages have {layers} of {view.layers} layers")
    if plan.interleave > min(stage.layers if view.model else 1 for stage in plan.stages):
        faults.append("interleaving needs a `model`, and a layer for each chunk")
    if plan.interleave > 1 and plan.stages[0].extra_warmup:
        faults.append("extra warm-up can deadlock an interleaved schedule")
    if any(a.extra_warmup < b.extra_warmup for a, b in pairwise(plan.stages)):
        faults.append("a stage has more extra warm-up than the one before")
    for at, (tensor, parts) in enumerate(places_of(view, plan)):
        faults += [view.cannot_run(part.cluster, tensor, plan.micro_batch) for part in parts]
        if sum(part.replicas for part in parts) != plan.data:
            faults.append(f"stage {at} does not have {plan.data} replicas")
        if any(part.first % tensor for part in parts):
            faults.append(f"stage {at} does not begin at a multiple of its tensor degree")
    for where in dict.fromkeys(filter(None, faults)):
        yield _broken("stages-malformed", "training", where)


def _outside(played: Iteration) -> Iterator[Violation]:
    view, plan, search = played.view, played.plan, played.view.search
    for name, used, offered in (
        ("tensor", {stage.tensor for stage in plan.stages}, view.tensors),
        ("recompute", {stage.recompute for stage in plan.stages}, view.recomputes),
        ("pipeline", {len(plan.stages)}, view.pipelines),
        ("data", {plan.data}, view.datas),
        ("micro_batch", {plan.micro_batch}, view.micro_batches),
        ("interleave", {plan.interleave}, search.interleave),
        ("sharded_optimizer", {plan.sharded_optimizer}, view.shardings),
    ):
        for value in sorted(map(str, used.difference(offered))):
            yield _broken("outside-search", f"search.{name}", f"{value} is not offered")
        if len(used) > 1 and name not in search.per_stage:
            yield _broken("outside-search", "search.per_stage", f"stages differ in {name}")
    if plan.stages[-1].extra_warmup or plan.stages[0].extra_warmup > search.extra_warmup:
        yield _broken(
            "outside-search", "search.extra_warmup", "a stage holds too many micro-batches"
        )
    members = [{part.cluster for part in place.parts} for place in played.places]
    if not view.may_mix and max(map(len, members)) > 1:
        yield _broken("outside-search", "search.mixed_stages", "a stage is in several clusters")
    if search.every_cluster and set(view.alive).difference(*members):
        yield _broken("outside-search", "search.every_cluster", "a cluster is not used")


def _taken(played: Iteration) -> Iterator[Violation]:
    free = [0] * len(played.view.clusters)
    for (at, first, count), tensor in sorted(
        (part, x.tensor) for x in played.places for part in x.parts
    ):
        cluster, end = played.view.clusters[at], first + count * tensor
        if first < free[at] or end > cluster.gpus:
            yield _broken(
                "gpus-unavailable",
                f"clusters[{at}].nodes",
                f"GPUs {first} to {end - 1} of {cluster.name}",
            )
        free[at] = max(free[at], end)


def _overflows(played: Iteration) -> Iterator[Violation]:
    for at, stage in enumerate(played.stages):
        if stage.memory > stage.room:
            yield Violation(
                code="memory-over-limit",
                constraint="limits.memory_share",
                where=f"stage {at}",
                amount=stage.memory - stage.room,
                unit="B",
            )


def named(view: View, place: Place) -> str:
    """Return the clusters of a stage, as in `ib+roce`."""
    return "+".join(view.clusters[part.cluster].name for part in place.parts)


def _metrics(played: Iteration) -> dict[str, Metric]:
    view, plan, stages = played.view, played.plan, played.stages
    busiest = max(stages, key=lambda stage: stage.work)
    parts = [
        (x.replicas * place.tensor, view.clusters[x.cluster].gpu)
        for place in played.places
        for x in place.parts
    ]
    samples = view.training.global_batch / played.time if played.time else None
    found: dict[str, Metric] = {
        "tensor": max(stage.tensor for stage in plan.stages),
        "pipeline": len(stages),
        "data": plan.data,
        "micro_batch": plan.micro_batch,
        "interleave": plan.interleave,
        "micro_batches": played.batches,
        "gpus": sum(count for count, _ in parts),
        "samples_per_second": samples,
        "stage_layers": [stage.layers for stage in plan.stages],
        "stage_clusters": [named(view, place) for place in played.places],
        "stage_memory": [stage.memory for stage in stages],
        "peak_memory": max(stage.memory for stage in stages),
        "compute_time": played.batches * (busiest.work - busiest.collectives),
        "tensor_time": played.batches * busiest.collectives,
        "sync_time": max(stage.sync for stage in stages),
        "update_time": max(stage.update for stage in stages),
    }
    if passes := busiest.passes:
        end = stages[0].passes[-1].end
        found["stall_time"] = math.fsum(b.start - a.end for a, b in pairwise(passes))
        found["bubble_time"] = passes[0].start + (end - passes[-1].end)
        found["tail_time"] = played.time - end
    if view.model and samples:
        peak = sum(count * (gpu.peak or 0) for count, gpu in parts)
        found["tokens_per_second"] = samples * view.model.sequence
        found["mfu"] = samples * model_flops(view.model) / peak
    return found
