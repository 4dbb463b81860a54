"""The network settings and arguments of Holmes (Yang et al. 2024)."""

# Holmes is a fork of Megatron-LM for clusters with different NICs. Its JSON file has an entry for
# each cluster, and a last one, `heter`, for the traffic between the clusters:
#
#     [{"CLUSTER_NAME": "a100", "NCCL_NET": "IB"},
#      {"CLUSTER_NAME": "h100", "NCCL_NET": "IB"},
#      {"CLUSTER_NAME": "heter", "NCCL_NET": "Socket"}]
#
# A *limit* is something that Holmes lacks, such as an overlapped gather, with whether the plan uses
# it and the setting that avoids it. An *obstacle* is something that it lacks and this plan needs.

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
    from planner.models.costs.layout import Layout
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

_BETWEEN_CLUSTERS = "heter"
"""The name of the entry for the traffic between clusters."""


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write both files; raises `CapabilityError` for a plan that Holmes cannot run."""
    launch = Launch(result, instance, "The export for Holmes")
    launch.check_cluster_names()
    launch.check_networks()
    entries = _network_entries(launch, options)
    network_between = entries[-1]["NCCL_NET"]

    # Gradients have 4 bytes, because Holmes' Megatron-LM predates `--grad-reduce-in-bf16`.
    layout = launch.layout().with_recipe(gradient_bytes=4)
    layers = launch.layers_per_chunk(options)
    model_arguments, model_obstacles = HOLMES.model_arguments(
        launch.model, launch.sequence, layout.tensor
    )

    limits = _pipeline_limits(launch, layout, sum(layers), network_between)
    query_groups = model_arguments.get("num_query_groups")
    if query_groups:
        what = "grouped queries unless each tensor rank has one group"
        fix = f"search.tensor={query_groups}"
        limits.append(features.limit(layout.tensor != query_groups, what, fix))
    obstacles = [*launch.byte_obstacles(gradient_bytes=(4,)), *model_obstacles]
    launch.allow_only("selective_recompute", obstacles=obstacles, own_limits=limits)

    layer_split = _layer_split(launch, layers)
    settings = launch.megatron_settings(sum(layers), layout) | {
        "overlap_param_gather": False,
        # The default, Transformer Engine, stops at an assertion and ignores grouped queries.
        "transformer_impl": "local",
        "use_flash_attn": layout.recipe.flash_attention,
        "use_hetnet": True,
        "hetero_mode": "pp",
        "hetero_device_types": [launch.view.clusters[index].name for index in launch.used_clusters],
        "hetero_pipeline_stages": layer_split,
    }

    launch.log_notes(
        "Holmes reads ./config.json. On each node, add --hetero-current-device-type CLUSTER, and "
        "set that cluster's NCCL_IB_*, NCCL_SOCKET_IFNAME, CUDA_DEVICE_MAX_CONNECTIONS=1 and, for "
        f"the world group, NCCL_NET={network_between}."
    )
    return save(path, json_text(entries) + "\n", args=arguments(settings | model_arguments))


def _network_entries(launch: Launch, options: Options) -> list[dict[str, str]]:
    """Return the entries of the JSON file: the NCCL variables in each cluster, then between all."""
    used_clusters = launch.used_clusters
    joined_by_name: dict[str, tuple[int, ...]] = {
        launch.view.clusters[index].name: (index,) for index in used_clusters
    }
    joined_by_name[_BETWEEN_CLUSTERS] = used_clusters
    *within, between = [
        {"CLUSTER_NAME": name, **_variables_joining(launch, clusters, options)}
        for name, clusters in joined_by_name.items()
    ]

    # The nodes of all clusters read the last entry, so it must list the interfaces of them all.
    if "NCCL_SOCKET_IFNAME" in between:
        nics = [nic for index in used_clusters if (nic := launch.nic(index, joining=used_clusters))]
        devices = tuple(dict.fromkeys(device for nic in nics for device in nic.devices))
        between.update(nccl_variables(nics[0].model_copy(update={"devices": devices}), options))

    # The gradient groups of all clusters connect under the first entry, so that entry can name a
    # network only if all clusters have the same one.
    if len({entry["NCCL_NET"] for entry in within}) > 1:
        del within[0]["NCCL_NET"]
    return [*within, between]


def _variables_joining(
    launch: Launch, clusters: tuple[int, ...], options: Options
) -> dict[str, str]:
    """Return NCCL's variables for the fabric that joins some clusters, or else for sockets."""
    nic = launch.nic(clusters[0], joining=clusters)
    network = "Socket"
    if nic:
        if not nic.nccl_network:
            raise launch.refusal(f"NICs with `protocol: {nic.protocol}`", "export `megatron`")
        network = nic.nccl_network
    return {"NCCL_NET": network, **nccl_variables(nic, options)}


def _pipeline_limits(
    launch: Launch, layout: "Layout", layer_count: int, network_between: str
) -> list[features.Feature]:
    """Return what Holmes' pipeline lacks, each with whether the plan uses it and the fix."""
    # The number of stages must divide the layers, and the fix lists such divisors. A pipeline uses
    # a single network, so RDMA clusters that only TCP joins should have one stage each; the fix
    # then lists at most two stages. It considers all clusters that have nodes.
    max_stages = 2 if features.lacks_common_rdma(launch, launch.view.nonempty_clusters) else None
    stage_limit = features.dividing(
        "pipeline", launch.stage_count, count=layer_count, what="layers", most=max_stages
    )

    # A boundary joins two consecutive stages; its fabric is `INSIDE` within an NVLink domain.
    fabrics_between_nodes = {boundary.fabric for boundary in launch.costs.boundaries} - {INSIDE}
    mixes_networks = len(fabrics_between_nodes) > 1 and network_between == "Socket"

    # Only Megatron's legacy model reads the layer split, and it cannot overlap the all-gather of
    # parameters. Such a gather exists if the optimizer is sharded over several replicas.
    overlaps = layout.recipe.overlap_gradients and layout.zero_stage > 0 and layout.replicas > 1

    # A `slowdown` is a limit with which Holmes still runs, but not in the predicted time.
    return [
        stage_limit,
        features.slowdown(
            mixes_networks, "RDMA and TCP in one pipeline", *stage_limit.obstacle.changes
        ),
        features.slowdown(overlaps, "an overlapped gather", "training.overlap_gradients=false"),
    ]


def _layer_split(launch: Launch, layers: list[int]) -> list[int]:
    """Return, cluster by cluster, the number of its stages and then the layers of each stage.

    Stages of 9 and 9 layers in one cluster, and of 14 in the next, give `[2, 9, 9, 1, 14]`.
    """
    cluster_of_stage = [stage.hosts[0].cluster for stage in launch.plan.stages]
    layers_by_visit = [
        [layers[stage] for stage in stages]
        for _, stages in groupby(range(launch.stage_count), lambda stage: cluster_of_stage[stage])
    ]
    if len(layers_by_visit) > len(launch.used_clusters) or _BETWEEN_CLUSTERS in cluster_of_stage:
        what = "a cluster that the pipeline enters twice, or one named `heter`"
        raise launch.refusal(what, "export `megatron`")

    split: list[int] = []
    for stage_layers in layers_by_visit:
        split += [len(stage_layers), *stage_layers]
    return split
