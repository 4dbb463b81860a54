"""The network of each kind of group, for Megatron's `--nccl-communicator-config-path`."""

# For example:
#
#     dp: {net_name: IB}
#     pp: {net_name: IB}

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import yaml

from planner.formats.format import Format, Target
from planner.formats.frameworks.launch.ranks import GID_OPTION, PROBLEMS, Launch, save
from planner.formats.frameworks.launch.transports import pool_variables
from planner.formats.frameworks.megatron.job import VERSION
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="nccl-groups",
    summary="Megatron-LM's process groups on one NCCL network; per-cluster variables in FILE.env.",
    problems=PROBLEMS,
    suffixes=(".yaml",),
    write="planner.formats.heterogeneous_training.nccl_groups:write",
    options=GID_OPTION,
    target=Target(
        program="Megatron-LM",
        test="test_training_launch.py::test_nccl_groups_are_megatrons",
        note="A test compares the file with the process groups that Megatron-Core builds.",
    ),
)

_GROUPS = (
    *("dp", "dp_cp", "ep_dp", "tp_dp", "tp_dp_cp", "inter_ep_dp", "intra_dp_cp", "intra_ep_dp"),
    *("pp", "mp", "embd", "pos_embd", "tp_ep_pp", "tp_ep_gtp_remat_pp", "intra_dist_opt_instance"),
    *("cp", "tp_cp", "ep", "ep_tp", "tp_ep_mp"),
)
"""Megatron-LM's names of the groups that may leave a node."""


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the groups; raises `CapabilityError` unless one network serves them all."""
    launch = Launch(result, instance, "A file of NCCL groups")
    pools = pool_variables(launch, options)
    launch.check_cluster_names()
    if launch.costs.transports.is_mixed:
        what = "sockets for the world group, which clusters without a common RDMA fabric need"
        raise launch.refusal(what, "export `megatron`, whose entry point sets every group")

    # The checks above leave one network for all pairs of clusters. It is `None` for the plugin of
    # a cloud provider, and the file then lists no group.
    network = launch.costs.transports.names[0][0]
    groups = {}
    if network:
        groups = {name: {"net_name": network} for name in _GROUPS}

    header = "".join(f"# {note}\n" for note in _notes(launch))
    text = header + yaml.safe_dump(groups, default_flow_style=None)
    return save(path, text, env=_environment_script(pools))


def _notes(launch: Launch) -> list[str]:
    """Return the comments at the top of the file, with the planned bandwidth of each stage."""
    notes = [f"For {VERSION}.", "Leave NCCL_NET unset: it overrides this file."]
    for number, stage in enumerate(launch.costs.stages):
        if stage.ring and stage.ring.per_byte:
            # The gradient ring takes `per_byte` seconds for each byte of the buffer, of which each
            # of its n ranks sends the share 1 - 1 / n.
            rate = (1 - 1 / launch.layout().replicas) / stage.ring.per_byte / 1e9
            notes.append(f"Stage {number}: expect a bus bandwidth of {rate:.3g} GB/s in `dp`.")
    return notes


def _environment_script(pools: Mapping[str, Mapping[str, str]]) -> str:
    """Return a shell script that exports the variables of the pool that `$CLUSTER` names."""
    lines = ["# On each node: CLUSTER=name; . this file", "unset NCCL_NET", 'case "$CLUSTER" in']
    for pool, variables in pools.items():
        exports = [f"export {name}={shlex.quote(value)}" for name, value in variables.items()]
        lines.append(f"  ({shlex.quote(pool)}) {'; '.join(exports)} ;;")
    return "\n".join([*lines, "esac", ""])
