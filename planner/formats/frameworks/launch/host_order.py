"""The nodes of a result in rank order, and the commands that start a job in that order.

A *host* is a node under its network name, and a *pool* is a set of nodes of one type. Two problems
give such an order: `heterogeneous_training` chooses a parallel layout and the GPUs that it uses,
and `rank_placement` only chooses and orders the hosts.
"""

import logging
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.catalog import get
from planner.formats.frameworks.launch.names import is_host_name
from planner.formats.frameworks.launch.ranks import HOSTS_OPTION, PLACEHOLDERS, Launch
from planner.formats.options import Options
from planner.loading.shared.expand import descriptions_in
from planner.loading.words import quote
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.results.result import Result

PROBLEMS = ("heterogeneous_training", "rank_placement")
OPTIONS = HOSTS_OPTION | {
    "gpus_per_node": (
        "for `rank_placement`: GPUs per node (default: those of its `cluster`, else one per port)"
    )
}

log = logging.getLogger(__name__)


def ordered_hosts(result: "Result") -> tuple[str, ...]:
    """Return the hosts of a feasible `rank_placement` plan, or raise `CapabilityError`."""
    hosts: tuple[str, ...] = getattr(result.plan, "hosts", ())
    if not hosts or result.violations:
        raise CapabilityError("This format needs a feasible rank order, and the result has none")
    return hosts


def gpus_by_host(result: "Result", instance: Any, options: Options) -> dict[str, int]:
    """Return the GPUs that the job uses on each node, in rank order, under shell-safe names."""
    if instance.problem == "heterogeneous_training":
        return _training_gpus(result, instance, options)
    return _placement_gpus(result, instance, options)


def _training_gpus(result: "Result", instance: Any, options: Options) -> dict[str, int]:
    """Return the GPUs by host of a training plan, which decides how many each node uses."""
    if "gpus_per_node" in options:
        raise options.refuse("gpus_per_node", "the plan has its own", "Leave it out.")

    # `Launch` lists the plan's ranks, one per GPU. "A hostfile" is the subject of its errors.
    launch = Launch(result, instance, "A hostfile", options)
    all_pools_name_hosts = all(launch.pools[rank.cluster].hosts for rank in launch.ranks())
    if not all_pools_name_hosts:
        log.warning(PLACEHOLDERS)  # It asks the user to replace names of the form `<POOL:NODE>`.

    has_scattered_ranks = bool(launch.renumbering())
    if has_scattered_ranks:
        log.warning(
            "warning: the ranks of a node are not consecutive. Start the export `megatron` or "
            "`torchtitan` with torchrun, or solve with `--set search.consecutive_ranks=true`."
        )

    return {ranks[0].host: len(ranks) for ranks in launch.ranks_by_node(allow_scattered=True)}


def _placement_gpus(result: "Result", instance: Any, options: Options) -> dict[str, int]:
    """Return the GPUs by host of a `rank_placement` plan, which only orders the hosts."""
    if "hosts" in options:
        raise options.refuse("hosts", "the plan has its own", "Leave it out.")

    hosts = ordered_hosts(result)
    for host in hosts:
        if not is_host_name(host):
            raise CapabilityError(
                f"{quote(host)} is not a host name or an IP address. Name the node as the "
                "launcher knows it, or leave it out of `workload.training.hosts`, and solve again."
            )

    # The count comes from the option, else from the description of the cluster, else from a guess.
    if "gpus_per_node" in options:
        return dict.fromkeys(hosts, options.whole("gpus_per_node", 1, least=1, most=1024))

    # The user's file, as `written`, may describe a cluster. Its `selected` pools are the job's.
    cluster = descriptions_in(result.instance.written or {}, get(instance.problem)).cluster
    pools = cluster.selected if cluster else ()
    described_gpus = {host: pool.gpus_per_node for pool in pools for host in pool.host_names}
    if all(host in described_gpus for host in hosts):
        return {host: described_gpus[host] for host in hosts}
    return dict.fromkeys(hosts, _assumed_gpus(instance, hosts[0]))


def _assumed_gpus(instance: Any, host: str) -> int:
    """Return one GPU per network port of a host, and warn of this assumption."""
    gpus = 1
    if instance.topology.kind != "groups":  # Groups of hosts, as from Slurm, have no ports.
        from planner.models.topologies.fabrics.servers import server_ports

        gpus = len(server_ports(instance.topology)[host])

    log.warning(
        "warning: assumed `gpus_per_node=%d`%s, because the instance does not describe the GPUs",
        gpus,
        " (one per port)" if gpus > 1 else "",
    )
    return gpus


def shown_path(path: Path) -> str:
    """Return a path for a shell command, always with a `/` so that it is not taken for a host."""
    return shlex.quote(str(path) if len(path.parts) > 1 else f"./{path}")


def torchrun(gpus: dict[str, int], node_rank: str) -> str:
    """Return the torchrun command for the GPUs of each host, which are in rank order.

    `node_rank` is the text that stands for a node's number, such as `$SLURM_PROCID`. The command
    uses the static rendezvous, since the c10d rendezvous would sort the hosts.
    """
    counts = set(gpus.values())
    per_node = min(counts) if len(counts) == 1 else "GPUS_OF_THIS_NODE"
    return (
        f"torchrun --nnodes {len(gpus)} --nproc-per-node {per_node} \\\n"
        f"  --node-rank {node_rank} --master-addr {next(iter(gpus))} PROGRAM"
    )


def sbatch_usage(path: Path) -> str:
    """Return the instructions for giving the order in a host file to a Slurm batch job."""
    file = shown_path(path)
    return (
        f"With the layout's export `sbatch` for these nodes:\nHOSTFILE={file} sbatch job.sbatch\n"
        "To move a layout of one pool to them, export it with:\n"
        f"--option hosts=$(cut -d' ' -f1 {file} | uniq | paste -sd, -)"
    )
