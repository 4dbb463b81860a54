"""The table of a plan, with one row per pipeline stage, and the definitions of its metrics.

There are three kinds of plan. A `GridPlan` arranges single devices from several regions in stages
and replicas, for the input `scattered`. A `GraphPlan` divides a graph of layers into stages, for
the input `graph`. Any other plan is a pipeline on clusters of GPUs, whose iteration is simulated.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

import numpy as np

from planner.models.base.limit_field import LimitField
from planner.models.base.measures import Measure
from planner.models.base.quantities import COMPUTE, DURATION, MEMORY, PERCENT
from planner.models.base.readable import counted
from planner.models.base.table import Column, Table
from planner.models.costs.uncertainty import RANGE_METRICS
from planner.models.heterogeneous_training.costs.graph import stage_loads
from planner.models.heterogeneous_training.evaluate import cluster_names
from planner.models.heterogeneous_training.evaluation.run_cost import RUN_METRICS
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import AnyPlan, GraphPlan, GridPlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration

SAME_MEMORY = 0.99
"""Ratio from which two GPUs have one size of memory, as the H100 and the A100 with 80 GB do."""


def _memory_share(instance: HeterogeneousTraining, size: float) -> float | None:
    """Return a size as a share of the GPU memory, if all clusters have nearly the same."""
    capacities = [cluster.gpu.memory for cluster in instance.clusters if cluster.nodes]
    if not capacities or min(capacities) < SAME_MEMORY * max(capacities):
        return None
    return size / max(capacities)


def _idle(metrics: Mapping[str, Any]) -> str:
    idle = int(metrics["idle_gpus"])
    return f"{counted(idle, 'GPU')} idle" if idle else ""


METRICS = {
    # `follows` names the objectives whose best plan also has the best value of a metric.
    # `limit_field` is the input that limits a metric, and `value_for` converts a value to its unit.
    "iteration_time": Measure(
        meaning="Step time, from the first forward pass to the last optimizer update.",
        label="step time",
        unit=DURATION,
        is_predicted=True,
    ),
    "communication_time": Measure(
        meaning="For `scattered`: `sync_time` plus `boundary_time`.", unit=DURATION
    ),
    "micro_batch_time": Measure(
        meaning="For `graph`: time per micro-batch of the slowest stage.", unit=DURATION
    ),
    "tensor": Measure(meaning="Largest tensor-parallel degree.", label="TP", is_main=True),
    "pipeline": Measure(
        meaning="Pipeline-parallel degree (number of stages).", label="PP", is_main=True
    ),
    "data": Measure(meaning="Data-parallel degree.", label="DP", is_main=True),
    "context": Measure(meaning="Context-parallel degree.", label="CP", is_main=True),
    "expert": Measure(meaning="Expert-parallel degree.", label="EP", is_main=True),
    "expert_tensor": Measure(
        meaning="Tensor-parallel degree of the routed experts.", label="expert TP"
    ),
    "sharding": Measure(
        meaning="Which state is sharded over the data-parallel replicas.", is_main=True
    ),
    "micro_batch": Measure(
        meaning="Micro-batch size in samples.", label="micro-batch size", is_main=True
    ),
    "interleave": Measure(meaning="Virtual pipeline stages (chunks) per stage.", is_main=True),
    "micro_batches": Measure(meaning="Micro-batches per pipeline and iteration."),
    "gpus": Measure(meaning="GPUs in use.", label="GPUs", is_main=True),
    "idle_gpus": Measure(meaning="GPUs not in use.", label="idle GPUs", caveat=_idle),
    "parameters": Measure(meaning="Model parameters, without multi-token prediction layers."),
    "active_parameters": Measure(meaning="Parameters active per token."),
    "samples_per_second": Measure(
        meaning="Training throughput in samples.",
        sense="max",
        is_predicted=True,
        follows=("iteration_time",),
    ),
    "tokens_per_second": Measure(
        meaning="Training throughput in tokens.",
        sense="max",
        is_predicted=True,
        follows=("iteration_time",),
    ),
    "mfu": Measure(
        meaning="Model FLOPs utilisation, relative to the 16-bit peak of the GPUs in use; counts "
        "masked attention scores, as in PaLM.",
        unit=PERCENT,
        sense="max",
        label="MFU",
        is_main=True,
        is_predicted=True,
    ),
    "flops_per_gpu": Measure(
        meaning="Model FLOP/s per GPU without masked attention scores, as Megatron-LM logs it.",
        unit=COMPUTE,
        sense="max",
        label="FLOP/s per GPU",
        is_predicted=True,
    ),
    "time_source": Measure(meaning="With `measurements`: `measured`, or `scaled` by other runs."),
    "time_ratio": Measure(meaning="Step time over its prediction without `measurements`."),
    "pool_speeds": Measure(
        meaning="Measured over predicted speed of each cluster, where trials have shown it."
    ),
    "stage_layers": Measure(meaning="Layers of each stage."),
    "stage_clusters": Measure(meaning="Clusters of each stage."),
    "stage_memory": Measure(meaning="Memory per GPU in each stage.", unit=MEMORY),
    "peak_memory": Measure(
        meaning="Peak allocated memory over all stages.",
        unit=MEMORY,
        limit_field=LimitField("limits.memory_share", value_for=_memory_share),
    ),
    "expected_error": Measure(
        meaning="Mean relative error of the predicted time on similar runs held out of the "
        "calibration."
    ),
    **RANGE_METRICS,
    "reserved_memory": Measure(meaning="Peak memory reserved by PyTorch's allocator.", unit=MEMORY),
    "compute_time": Measure(
        meaning="Compute time of the busiest stage; this and the next four add up to the "
        "iteration.",
        unit=DURATION,
    ),
    "tensor_time": Measure(
        meaning="Time the busiest stage waits for TP, CP, EP and FSDP collectives.", unit=DURATION
    ),
    "stall_time": Measure(
        meaning="Time the busiest stage stalls between its first and last pass.", unit=DURATION
    ),
    "bubble_time": Measure(
        meaning="Time the busiest stage waits while the pipeline fills and drains.", unit=DURATION
    ),
    "tail_time": Measure(
        meaning="Gradient synchronisation and optimizer step after the pipeline has drained.",
        unit=DURATION,
    ),
    "sync_time": Measure(
        meaning="Longest exposed gradient synchronisation of a stage.", unit=DURATION
    ),
    "update_time": Measure(meaning="Longest optimizer step.", unit=DURATION),
    "boundary_time": Measure(
        meaning="For `scattered`: transfers at all stage boundaries, in both directions.",
        unit=DURATION,
    ),
    **RUN_METRICS,
}


def table(instance: HeterogeneousTraining, plan: AnyPlan) -> Table:
    """Return the table of a plan's stages; its evaluation must have given an objective value."""
    if isinstance(plan, GridPlan):
        # `plan.regions` has, for each stage, the region of each of its devices.
        mixes = [_counted_names(regions) for regions in plan.regions]
        columns = [Column("devices", np.array(mixes, dtype=object))]
    elif isinstance(plan, GraphPlan):
        assert instance.graph is not None
        seconds, memory = stage_loads(instance.graph, plan)
        # `layers` maps each layer to its variant, so this counts the layers of each variant.
        mixes = [_counted_names(stage.layers.values()) for stage in plan.stages]
        columns = [
            Column("layers", np.array(mixes, dtype=object)),
            Column("tensor", np.array([stage.tensor for stage in plan.stages])),
            Column("data", np.array([stage.data for stage in plan.stages])),
            Column("time", np.array(seconds), DURATION),
            Column("memory", np.array(memory), MEMORY),
        ]
    else:
        columns = _pipeline_columns(Iteration(instance.view, plan))

    return Table.of("stages", [Column("stage", np.arange(len(columns[0].values))), *columns])


def _counted_names(names: Iterable[str]) -> str:
    """Return how often each name occurs, as in `2 Ohio, 1 Tokyo`."""
    return ", ".join(f"{count} {name}" for name, count in sorted(Counter(names).items()))


def _pipeline_columns(iteration: Iteration) -> list[Column]:
    """Return the columns of the stages; a setting is shown only if the stages differ in it."""
    stages = iteration.plan.stages
    # A stage's `work` is its time per micro-batch, and `sync` that of its gradient synchronisation.
    # Its `depth` counts the forward passes whose activations it holds at once.
    costs = iteration.stages
    pools = [cluster_names(iteration.view, place) for place in iteration.places]
    tensor = [stage.tensor for stage in stages]
    recompute = [stage.recompute for stage in stages]
    return [
        Column("cluster", np.array(pools, dtype=object), label="pool"),
        Column("layers", np.array([stage.layers for stage in stages])),
        Column("tensor", np.array(tensor), label="TP", is_shown=len(set(tensor)) > 1),
        Column("recompute", np.array(recompute, dtype=object), is_shown=len(set(recompute)) > 1),
        Column("in_flight", np.array([cost.depth for cost in costs]), is_shown=False),
        Column(
            "time", np.array([cost.work for cost in costs]), DURATION, label="time per micro-batch"
        ),
        Column("sync", np.array([cost.sync for cost in costs]), DURATION, is_shown=False),
        Column("memory", np.array([cost.memory for cost in costs]), MEMORY),
    ]
