"""The network settings and arguments of Holmes (Yang et al. 2024)."""

from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.launch import features
from planner.formats.frameworks.launch.nccl import nccl_variables
from planner.formats.frameworks.launch.ranks import (
    GID_OPTION,
    OPTIONS,
    PROBLEMS,
    Launch,
    save,
)
from planner.formats.frameworks.megatron.forks import HOLMES
from planner.formats.frameworks.megatron.layout import arguments
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.models.heterogeneous_training.costs.interconnect.topology import INSIDE

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="holmes",
    summary="Holmes' NCCL settings per cluster as JSON, and its arguments in FILE.args.",
    problems=PROBLEMS,
    suffixes=(".json",),
    write="planner.formats.heterogeneous_training.holmes:write",
    options=OPTIONS | GID_OPTION,
    target=Target(
        program="Holmes",
        loaded_in=("Holmes 03d9522b",),
        test="test_forks.py::test_random_plans_train_like_one_rank",
        note="Tiny models train on CPU ranks, over gloo; NCCL and GPU kernels did not run.",
    ),
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write both; raises `CapabilityError` for a plan that Holmes cannot run."""
    launch = Launch(result, instance, "The export for Holmes")
    launch.check_cluster_names()
    launch.check_networks()
    clusters = {launch.view.clusters[at].name: (at,) for at in launch.members}
    kinds = []
    for name, members in (clusters | {"heter": launch.members}).items():
        nic = launch.nic(members[0], members)
        if nic and not nic.nccl_network:
            raise launch.refusal(f"NICs with `protocol: {nic.protocol}`", "export `megatron`")
        network = nic.nccl_network if nic else "Socket"
        kinds.append({"CLUSTER_NAME": name, "NCCL_NET": network, **nccl_variables(nic, options)})
    between = [nic for at in launch.members if (nic := launch.nic(at, launch.members))]
    if "NCCL_SOCKET_IFNAME" in kinds[-1]:  # The nodes of all clusters read this entry.
        devices = tuple(dict.fromkeys(name for nic in between for name in nic.devices))
        kinds[-1] |= nccl_variables(between[0].model_copy(update={"devices": devices}), options)
    if len({kind["NCCL_NET"] for kind in kinds[:-1]}) > 1:
        del kinds[0]["NCCL_NET"]  # The gradient groups of all clusters connect under this entry.
    layout, layers = launch.layout().with_recipe(gradient_bytes=4), launch.layers(options)
    model, lacking = HOLMES.model_arguments(launch.model, launch.sequence, layout.tensor)
    # A pipeline has one network, so that clusters joined by TCP should have one stage each.
    most = 2 if features.lacks_common_rdma(launch, launch.view.alive) else None
    stages = features.dividing("pipeline", launch.stages, sum(layers), "layers", most)
    fabrics = {boundary.fabric for boundary in launch.costs.boundaries} - {INSIDE}
    is_mixed = len(fabrics) > 1 and kinds[-1]["NCCL_NET"] == "Socket"
    # Only the legacy model reads the layer split, and it cannot overlap the gather.
    overlaps = layout.recipe.overlap_gradients and layout.zero_stage > 0 and layout.replicas > 1
    limits = [
        stages,
        features.slowdown(is_mixed, "RDMA and TCP in one pipeline", *stages.obstacle.changes),
        features.slowdown(overlaps, "an overlapped gather", "training.overlap_gradients=false"),
    ]
    if groups := model.get("num_query_groups"):
        what = "grouped queries unless each tensor rank has one group"
        limits.append(features.limit(layout.tensor != groups, what, f"search.tensor={groups}"))
    # Its Megatron-LM predates `--grad-reduce-in-bf16`.
    launch.allow_only("selective", obstacles=[*launch.byte_obstacles((4,)), *lacking], own=limits)
    names = [stage.hosts[0].cluster for stage in launch.plan.stages]
    runs = [[layers[at] for at in own] for _, own in groupby(range(len(names)), names.__getitem__)]
    if len(runs) > len(launch.members) or "heter" in names:
        what = "a cluster that the pipeline enters twice, or one named `heter`"
        raise launch.refusal(what, "export `megatron`")
    settings = launch.megatron_settings(sum(layers), layout) | {
        "overlap_param_gather": False,
        # Its default, Transformer Engine, stops at an assertion and ignores grouped queries.
        "transformer_impl": "local",
        "use_flash_attn": layout.recipe.flash_attention,
        "use_hetnet": True,
        "hetero_mode": "pp",
        "hetero_device_types": list(clusters),
        "hetero_pipeline_stages": [x for own in runs for x in (len(own), *own)],
    }
    launch.log_notes(
        "Holmes reads ./config.json. On each node, add --hetero-current-device-type CLUSTER, and "
        "set that cluster's NCCL_IB_*, NCCL_SOCKET_IFNAME, CUDA_DEVICE_MAX_CONNECTIONS=1 and, for "
        f"the world group, NCCL_NET={kinds[-1]['NCCL_NET']}."
    )
    return save(path, json_text(kinds) + "\n", args=arguments(settings | model))
