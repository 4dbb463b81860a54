"""Time and memory of a pipelined layer graph in Piper's model (Tarnawski et al., NeurIPS 2021).

The pipeline never drains, so its slowest stage sets the time per micro-batch. Every stage has its
own data and tensor degree, and every layer its own variant.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterator

from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.heterogeneous_training.input.graph_fields import LayerGraph, Variant
from planner.models.heterogeneous_training.plan import GraphPlan


def layer_seconds(graph: LayerGraph, name: str, variant: Variant, stage: Collection[str]) -> float:
    """Return the time of a micro-batch in a layer, with its edges to other stages both ways."""
    edges = graph.neighbours[name].items()
    sent = sum(size + variant.sync.get(other, 0.0) for other, size in edges if other not in stage)
    return variant.time + 2 * sent / graph.bandwidth


def sync_seconds(graph: LayerGraph, data: int) -> float:
    """Return what a byte of weights adds to each micro-batch of one of `data` replicas."""
    return 4 * (data - 1) / graph.micro_batches / graph.bandwidth


def graph_bound(graph: LayerGraph) -> float:
    """Return the least device seconds of all layers, spread evenly over the devices."""
    return (
        sum(
            min(variant.time * variant.tensor for variant in each.variants) for each in graph.layers
        )
        / graph.devices
    )


def stage_loads(graph: LayerGraph, plan: GraphPlan) -> tuple[list[float], list[float]]:
    """Return the seconds per micro-batch of each stage, and the bytes on each of its devices."""
    seconds, memory, replicas = [], [], sum(stage.data for stage in plan.stages)
    for stage in plan.stages:
        variants = {
            name: graph.variants[name, stage.tensor][variant]
            for name, variant in stage.layers.items()
        }
        time = sum(
            layer_seconds(graph, name, variant, variants) for name, variant in variants.items()
        )
        time += sync_seconds(graph, stage.data) * sum(
            variant.weights for variant in variants.values()
        )
        in_flight = math.ceil(replicas / stage.data)
        seconds.append(time / stage.data)
        memory.append(
            sum(variant.memory + in_flight * variant.activations for variant in variants.values())
        )
        replicas -= stage.data
    return seconds, memory


def _malformed(graph: LayerGraph, plan: GraphPlan) -> Iterator[str]:
    if Counter(name for stage in plan.stages for name in stage.layers) != Counter(
        iter(graph.neighbours)
    ):
        yield "the stages do not contain every layer exactly once"
        return
    stage_of = {name: index for index, stage in enumerate(plan.stages) for name in stage.layers}
    for layer in graph.layers:
        stage = plan.stages[stage_of[layer.name]]
        if stage.layers[layer.name] not in graph.variants.get((layer.name, stage.tensor), ()):
            yield f"{layer.name} has no such variant for TP {stage.tensor}"
        if any(stage_of[other] > stage_of[layer.name] for other in layer.inputs):
            yield f"{layer.name} comes before one of its inputs"
    if any(graph.micro_batches % stage.data for stage in plan.stages):
        yield "a DP degree does not divide the micro-batches"
    if sum(stage.data for stage in plan.stages) > graph.micro_batches:
        yield "there are more replicas than micro-batches"


def evaluate_graph(graph: LayerGraph, plan: GraphPlan) -> Evaluation:
    """Return the time per micro-batch of the slowest stage."""
    violations = [
        Violation(code="stages-malformed", constraint="graph.layers", where=where)
        for where in _malformed(graph, plan)
    ]
    value, metrics = None, dict[str, Metric]()
    if not violations:
        seconds, memory = stage_loads(graph, plan)
        value = max(seconds)
        used = sum(stage.data * stage.tensor for stage in plan.stages)
        metrics = {"pipeline": len(seconds), "gpus": used, "peak_memory": max(memory)}
        violations += [
            Violation(
                code="memory-over-limit",
                constraint="graph.memory",
                where=f"stage {index}",
                amount=held - graph.memory,
                unit="B",
            )
            for index, held in enumerate(memory)
            if held > graph.memory_limit
        ]
        if used > graph.devices:
            where = f"{used} of {graph.devices} devices"
            violations.append(
                Violation(code="gpus-unavailable", constraint="graph.devices", where=where)
            )
    objective = Objective(name="micro_batch_time", value=value, unit="s")
    return Evaluation(objectives=(objective,), metrics=metrics, violations=tuple(violations))
