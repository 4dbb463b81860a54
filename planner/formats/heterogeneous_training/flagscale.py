"""A FlagScale heterogeneous training configuration: one process mesh per run of equal stages."""

# For example, two stages with TP 4 on A100 and one with TP 2 on H100, each with 2 replicas:
#
#     system:
#       hetero:
#         hetero_process_meshes: [4, 1, 1, 2, 2, 2, 1, 1, 2, 1]
#         hetero_pipeline_layer_split: [9, 9, 14]
#         hetero_device_types: [a100, h100]
#
# Each mesh is five numbers: its tensor, context, expert, data and pipeline degrees.
#
# A stage in several clusters is refused, so `stage.hosts[0].cluster` is that of the whole stage.

import math
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any

import yaml

from planner.formats.format import Format, Target
from planner.formats.frameworks.launch.features import head_limit, lacks_common_rdma, limit
from planner.formats.frameworks.launch.ranks import (
    HOSTS_OPTION,
    OPTIONS,
    PLACEHOLDERS,
    PROBLEMS,
    Launch,
    save,
)
from planner.formats.frameworks.megatron.forks import FLAGSCALE
from planner.formats.frameworks.obstacles import Obstacle
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="flagscale",
    summary="FlagScale's model, meshes and layer split, and FILE.hostfile; TP may differ by stage.",
    problems=PROBLEMS,
    suffixes=(".yaml",),
    write="planner.formats.heterogeneous_training.flagscale:write",
    options=OPTIONS | HOSTS_OPTION,
    target=Target(
        program="FlagScale",
        loaded_in=("FlagScale 16a2dd5b",),
        test="test_forks.py::test_random_plans_train_like_one_rank",
        note="Tiny models train on CPU ranks, without Transformer Engine or FlagScale's launcher.",
    ),
)

_MODEL_SETTINGS = ("num_layers", "seq_length", "micro_batch_size", "global_batch_size")
"""The arguments of Megatron-LM that go under `model` instead of `system`."""


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write both files; raises `CapabilityError` for a plan that FlagScale cannot run."""
    launch = Launch(result, instance, "The export for FlagScale", options)
    stages = launch.plan.stages
    layers = launch.layers_per_chunk(options)

    # The model's sizes must be divisible by the TP degree of every stage, and so by their least
    # common multiple. An obstacle is something in the model or plan that FlagScale cannot express.
    common_tensor = math.lcm(*(stage.tensor for stage in stages))
    architecture, model_obstacles = FLAGSCALE.model_arguments(
        launch.model, launch.sequence, common_tensor
    )
    _check_plan(launch, common_tensor, model_obstacles)

    system = launch.megatron_settings(sum(layers))
    # The first and last stages can share the embedding's weights only if they shard them alike.
    if stages[0].tensor != stages[-1].tensor:
        system["untie_embeddings_and_output_weights"] = True
    model = {name: system.pop(name) for name in _MODEL_SETTINGS if name in system} | architecture

    # NCCL cannot join GPUs of different vendors, and would choose RDMA even between clusters that
    # only TCP connects. The meshes then communicate through gloo.
    uses_gloo = launch.costs.transports.mixes_vendors or lacks_common_rdma(
        launch, launch.used_clusters
    )
    system["hetero"] = _hetero_settings(launch, layers, uses_gloo=uses_gloo)
    config = {"system": system, "model": model}
    text = yaml.safe_dump(config, sort_keys=False, default_flow_style=None)

    hostfile = "".join(
        f"{ranks[0].host} slots={len(ranks)} type={ranks[0].cluster}\n"
        for ranks in launch.ranks_by_node()
    )

    notes = []
    if not all(launch.pools[rank.cluster].hosts for rank in launch.ranks()):
        notes.append(PLACEHOLDERS)
    if uses_gloo:
        notes.append("All meshes are joined by gloo over TCP, which may be slower than predicted.")
    launch.log_notes(*notes)
    return save(path, text, hostfile=hostfile)


def _check_plan(launch: Launch, common_tensor: int, model_obstacles: Iterable[Obstacle]) -> None:
    """Raise `CapabilityError` if FlagScale cannot run the plan."""
    view = launch.view
    stages = launch.plan.stages

    # A limit is something that FlagScale lacks: whether the plan uses it, its description, and the
    # setting that avoids it. The first is that TP must divide the number of key-value heads.
    limits = list(head_limit(launch, common_tensor))

    # Meshes of different TP degrees exchange slices of the sequence, which needs sequence
    # parallelism. They also cannot tie the weights of the embedding and the output layer.
    if not view.training.sequence_parallel or (view.model and view.model.tied):
        has_several_degrees = len({stage.tensor for stage in stages}) > 1
        what = "several TP degrees with tied embeddings or without sequence parallelism"
        limits.append(limit(has_several_degrees, what, "search.per_stage=[]"))

    obstacles = [*launch.byte_obstacles(), *model_obstacles]
    launch.allow_only(
        "tensor_per_stage", "selective_recompute", obstacles=obstacles, own_limits=limits
    )

    launch.check_cluster_names()
    # Refuse networks that cannot connect the process groups. GPUs of different vendors are no
    # obstacle, because gloo can join them.
    for what, fix in launch.costs.transports.fabric_conflicts():
        raise launch.refusal(what, fix)

    visited_clusters = [name for name, _ in groupby(stage.hosts[0].cluster for stage in stages)]
    if len(visited_clusters) > len(launch.used_clusters):
        raise launch.refusal("a cluster that the pipeline enters twice", "export `megatron`")


def _hetero_settings(launch: Launch, layers: list[int], *, uses_gloo: bool) -> dict[str, Any]:
    """Return `system.hetero`; consecutive stages with one cluster and TP degree form a mesh."""
    plan = launch.plan
    mesh_degrees: list[int] = []
    mesh_clusters = []
    meshes = groupby(plan.stages, lambda stage: (stage.hosts[0].cluster, stage.tensor))
    for (cluster, tensor), stages in meshes:
        context = expert = 1
        pipeline = len(list(stages))
        mesh_degrees += [tensor, context, expert, plan.data, pipeline]
        mesh_clusters.append(cluster)

    return {
        "enable_hetero": True,
        "hetero_process_meshes": mesh_degrees,
        "hetero_pipeline_layer_split": layers,
        "hetero_device_types": mesh_clusters,
        "hetero_current_device_type": mesh_clusters[0],
        # The world group and the groups between meshes then use gloo, and so TCP.
        "hetero_use_cpu_communication": uses_gloo,
    }
