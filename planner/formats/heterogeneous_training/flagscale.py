"""A FlagScale heterogeneous training configuration: one process mesh per run of equal stages."""

import math
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING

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


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write both; raises `CapabilityError` for a plan that FlagScale cannot run."""
    launch = Launch(result, instance, "The export for FlagScale", options)
    plan, layers, view = launch.plan, launch.layers(options), launch.view
    tensors = {stage.tensor for stage in plan.stages}
    tensor = math.lcm(*tensors)
    architecture, lacking = FLAGSCALE.model_arguments(launch.model, launch.sequence, tensor)
    limits = list(head_limit(launch, tensor))
    # Meshes exchange slices of the sequence, and tied embeddings need equal shards.
    if not view.training.sequence_parallel or (view.model and view.model.tied):
        what = "several TP degrees with tied embeddings or without sequence parallelism"
        limits.append(limit(len(tensors) > 1, what, "search.per_stage=[]"))
    obstacles = [*launch.byte_obstacles(), *lacking]
    launch.allow_only("tensor", "selective", obstacles=obstacles, own=limits)
    launch.check_cluster_names()
    for what, fix in launch.costs.transports.fabric_conflicts():  # Gloo joins the vendors.
        raise launch.refusal(what, fix)
    if len(list(groupby(x.hosts[0].cluster for x in plan.stages))) > len(launch.members):
        raise launch.refusal("a cluster that the pipeline enters twice", "export `megatron`")
    system = launch.megatron_settings(sum(layers))
    if launch.first.tensor != plan.stages[-1].tensor:
        system["untie_embeddings_and_output_weights"] = True
    runs = groupby(plan.stages, lambda stage: (stage.hosts[0].cluster, stage.tensor))
    meshes = [(*key, len(list(own))) for key, own in runs]
    uses_gloo = launch.costs.transports.mixes_vendors or lacks_common_rdma(launch, launch.members)
    names = "num_layers", "seq_length", "micro_batch_size", "global_batch_size"
    model = {name: system.pop(name) for name in names if name in system} | architecture
    system["hetero"] = {
        "enable_hetero": True,
        "hetero_process_meshes": [x for _, tp, pp in meshes for x in (tp, 1, 1, plan.data, pp)],
        "hetero_pipeline_layer_split": layers,
        "hetero_device_types": [name for name, _, _ in meshes],
        "hetero_current_device_type": meshes[0][0],
        # The world group and the groups between meshes then use gloo, and so TCP.
        "hetero_use_cpu_communication": uses_gloo,
    }
    config = {"system": system, "model": model}
    text = yaml.safe_dump(config, sort_keys=False, default_flow_style=None)
    hosts = "".join(f"{x[0].host} slots={len(x)} type={x[0].cluster}\n" for x in launch.nodes())
    notes = [PLACEHOLDERS] * ("<" in hosts)
    if uses_gloo:
        notes.append("All meshes are joined by gloo over TCP, which may be slower than predicted.")
    launch.log_notes(*notes)
    return save(path, text, hostfile=hosts)
