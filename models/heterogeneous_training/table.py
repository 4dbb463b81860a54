"""The plan as one row per stage, and what its metrics mean."""

from collections import Counter

import numpy as np

from planner.models.base.measures import Measure
from planner.models.base.quantities import COMPUTE, DURATION, SIZE
from planner.models.base.table import Column, Table
from planner.models.heterogeneous_training.evaluate import named
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.layer_graph import (
    stage_loads,
)
from planner.models.heterogeneous_training.plan import AnyPlan, GraphPlan, GridPlan

METRICS = {
    "iteration_time": Measure(
        meaning="From the first forward pass to the last update.", unit=DURATION
    ),
    "communication_time": Measure(
        meaning="Of scattered devices: `sync_time` plus `boundary_time`.", unit=DURATION
    ),
    "micro_batch_time": Measure(meaning="Of a graph: its slowest stage.", unit=DURATION),
    "tensor": Measure(meaning="Largest tensor-parallel degree.", is_main=True),
    "pipeline": Measure(meaning="Number of stages.", is_main=True),
    "data": Measure(meaning="Data-parallel degree.", is_main=True),
    "context": Measure(meaning="Context-parallel degree.", is_main=True),
    "expert": Measure(meaning="Expert-parallel degree.", is_main=True),
    "expert_tensor": Measure(meaning="Tensor-parallel degree of the routed experts."),
    "sharding": Measure(meaning="What the replicas divide among them.", is_main=True),
    "micro_batch": Measure(meaning="Samples of a micro-batch.", is_main=True),
    "interleave": Measure(meaning="Chunks of layers per stage.", is_main=True),
    "micro_batches": Measure(meaning="Micro-batches of one pipeline in an iteration."),
    "gpus": Measure(meaning="GPUs that take part.", label="GPUs", is_main=True),
    "idle_gpus": Measure(meaning="GPUs that do not.", label="idle GPUs"),
    "parameters": Measure(meaning="Of the model, without prediction layers."),
    "active_parameters": Measure(meaning="Those of them that one token uses."),
    "samples_per_second": Measure(meaning="Global batch over iteration time.", sense="max"),
    "tokens_per_second": Measure(meaning="The same in tokens.", sense="max"),
    "mfu": Measure(
        meaning="Model FLOP, with masked attention scores as in PaLM, over the 16-bit peak of the "
        "GPUs that take part.",
        sense="max",
        label="MFU",
        is_main=True,
    ),
    "flops_per_gpu": Measure(
        meaning="Model FLOP without masked scores, as Megatron-LM logs them, per GPU and second.",
        unit=COMPUTE,
        sense="max",
        label="FLOP/s per GPU",
    ),
    "stage_layers": Measure(meaning="Layers of each stage."),
    "stage_clusters": Measure(meaning="Clusters of each stage."),
    "stage_memory": Measure(meaning="Memory of a GPU of each stage.", unit=SIZE),
    "peak_memory": Measure(meaning="The largest of them, as allocated.", unit=SIZE),
    "expected_error": Measure(
        meaning="Mean relative error of the predicted time on such runs, left out of the fit."
    ),
    "reserved_memory": Measure(meaning="What PyTorch's allocator reserves for it.", unit=SIZE),
    "compute_time": Measure(
        meaning="The busiest stage computes; with the next four, the iteration.", unit=DURATION
    ),
    "tensor_time": Measure(
        meaning="It waits for its tensor, context, expert and FSDP groups.", unit=DURATION
    ),
    "stall_time": Measure(meaning="It waits between its first and its last pass.", unit=DURATION),
    "bubble_time": Measure(meaning="It waits while the pipeline fills and drains.", unit=DURATION),
    "tail_time": Measure(
        meaning="Gradients and updates after the pipeline has drained.", unit=DURATION
    ),
    "sync_time": Measure(
        meaning="Longest synchronisation of a stage that no pass hides.", unit=DURATION
    ),
    "update_time": Measure(meaning="Longest step of the optimizer.", unit=DURATION),
    "boundary_time": Measure(
        meaning="Of scattered devices: all boundaries, both ways.", unit=DURATION
    ),
}


def table(instance: HeterogeneousTraining, plan: AnyPlan) -> Table:
    """Return the stages of a plan that has an objective."""
    if isinstance(plan, GridPlan):
        mixes = [
            ", ".join(f"{n} {name}" for name, n in sorted(Counter(row).items()))
            for row in plan.regions
        ]
        columns = [Column("devices", np.array(mixes, dtype=object))]
    elif isinstance(plan, GraphPlan):
        assert instance.graph is not None
        seconds, memory = stage_loads(instance.graph, plan)
        variants = [Counter(x.layers.values()).items() for x in plan.stages]
        mixes = [", ".join(f"{n} {name}" for name, n in sorted(row)) for row in variants]
        columns = [
            Column("layers", np.array(mixes, dtype=object)),
            Column("tensor", np.array([x.tensor for x in plan.stages])),
            Column("data", np.array([x.data for x in plan.stages])),
            Column("time", np.array(seconds), DURATION),
            Column("memory", np.array(memory), SIZE),
        ]
    else:
        played = Iteration(instance.view, plan)
        columns = [
            Column(
                "cluster", np.array([named(played.view, x) for x in played.places], dtype=object)
            ),
            Column("layers", np.array([x.layers for x in plan.stages])),
            Column("tensor", np.array([x.tensor for x in plan.stages])),
            Column("recompute", np.array([x.recompute for x in plan.stages], dtype=object)),
            Column("in_flight", np.array([x.depth for x in played.stages])),
            Column("time", np.array([x.work for x in played.stages]), DURATION),
            Column("sync", np.array([x.sync for x in played.stages]), DURATION),
            Column("memory", np.array([x.memory for x in played.stages]), SIZE),
        ]
    return Table.of("stages", [Column("stage", np.arange(len(columns[0].values))), *columns])
