"""The network of each kind of group, for Megatron's `--nccl-communicator-config-path`."""

import shlex
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING

import yaml

from planner.formats.format import Format
from planner.formats.heterogeneous_training.launch import (
    PROBLEMS,
    Launch,
    nccl_variables,
    save,
)
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="nccl-groups",
    summary="NCCL's network per group for Megatron-LM, and FILE.env with each cluster's variables.",
    problems=PROBLEMS,
    suffixes=(".yaml",),
    write="planner.formats.heterogeneous_training.nccl_groups:write",
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the groups; raises `CapabilityError` where the clusters share no fabric."""
    launch = Launch(result, instance, "NCCL")
    costs, everyone = launch.costs, launch.members
    if len(everyone) > 1 and launch.view.network.hop(everyone) is None:
        raise launch.refusal(
            "a job whose clusters have no fabric in common", "add one to their `nics`"
        )
    stages = [tuple(part.cluster for part in place.parts) for place in costs.places]
    apart = all(
        len({(x.cluster, x.replicas) for x in parts}) == 1
        for parts in zip(*(place.parts for place in costs.places), strict=False)
    )
    data, pipeline = (
        _network(launch, stages),
        _network(launch, [(at,) for at in everyone] if apart else [everyone]),
    )
    world = _network(launch, [everyone])
    notes = ["Leave NCCL_NET unset: it overrides this file."]
    for at, stage in enumerate(costs.stages):
        if stage.ring and stage.ring.per_byte:
            rate = (1 - 1 / launch.plan.data) / stage.ring.per_byte / 1e9
            notes.append(f"Stage {at}: expect a bus bandwidth of {rate:.3g} GB/s in `dp`.")
    if world == "Socket" and _network(launch, [(at,) for at in everyone]) != "Socket":
        notes.append("The world group needs sockets too, which this file cannot set; Holmes does.")
        if pipeline == "Socket" and any(a == b for a, b in pairwise(stages)):
            notes.append("`pp` takes sockets inside clusters too; the plan counts on RDMA there.")
    if data is None:
        notes.append("Stages need different networks for their gradients, so `dp` is left to NCCL.")
    groups = dict.fromkeys(("dp", "dp_cp"), data) | dict.fromkeys(
        ("pp", "mp", "embd", "pos_embd"), pipeline
    )
    text = yaml.safe_dump(
        {name: {"net_name": net} for name, net in groups.items() if net}, default_flow_style=None
    )
    return save(path, "".join(f"# {note}\n" for note in notes) + text, env=_environment(launch))


def _network(launch: Launch, groups: list[tuple[int, ...]]) -> str | None:
    """Return NCCL's name of the network of groups, if it is the same for all; `IB` covers RoCE."""
    nics = (launch.nic(members[0], members) for members in groups)
    names = {"IB" if nic and nic.protocol != "tcp" else "Socket" for nic in nics}
    return names.pop() if len(names) == 1 else None


def _environment(launch: Launch) -> str:
    launch.check_cluster_names()
    lines = ["# On each node: CLUSTER=name; . this file", "unset NCCL_NET", 'case "$CLUSTER" in']
    for at in launch.members:
        found = nccl_variables(launch.nic(at, launch.members)) | nccl_variables(
            launch.nic(at, (at,))
        )
        exports = "; ".join(f"export {name}={shlex.quote(x)}" for name, x in found.items())
        lines.append(f"  ({shlex.quote(launch.view.clusters[at].name)}) {exports} ;;")
    return "\n".join([*lines, "esac", ""])
