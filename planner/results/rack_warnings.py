"""Warns if a training job has unequal numbers of nodes in its NVLink racks, and suggests hosts.

A *rack* is an NVLink domain of several nodes, such as an NVL72, and a job's *share* of a rack is
the number of its nodes there. The cost model has one domain size per pool, and expects equal shares
of which only the last may be smaller. For other selections of hosts it takes the greatest common
divisor: shares of 14 and 18 nodes count as domains of 2. Shares of 16 and 16 avoid that loss.

Each pool of nodes appears twice: `pool` is the whole of it, and `selected` is the part that the job
may use, whose `nodes_per_domain` is the domain size that the cost model assumes.
"""

import math
import shlex
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any

from planner.catalog import get
from planner.loading.shared.expand import descriptions_in
from planner.models.base.evaluation import PlanWarning
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.hostlist import hostlist


def rack_warnings(instance: Any, plan: Any) -> Iterator[PlanWarning]:
    """Yield a warning for each pool of a valid pipeline plan that has a better host selection."""
    # Hosts are selected in the `cluster` description of the user's input, which need not have one.
    cluster = descriptions_in(instance._written or {}, get(instance.problem)).cluster
    if cluster is None or all(pool.nodes_per_domain == 1 for pool in cluster.pools):
        return

    gpus_by_pool = _used_gpus(instance, plan)
    for selected in cluster.selected:
        used_nodes = math.ceil(gpus_by_pool[selected.name] / selected.gpus_per_node)
        message = _uneven_message(cluster, selected, used_nodes)
        if message is not None:
            yield PlanWarning(code="domains-uneven", field="cluster.hosts", message=message)


def _used_gpus(instance: Any, plan: Any) -> Counter[str]:
    """Return the number of GPUs that a plan uses in each pool, by the pool's name."""
    gpus = Counter[str]()
    for stage in instance.view.places(plan):
        # A pipeline stage has one part in each pool that it uses, with `replicas` groups of
        # `tensor` GPUs. `part.cluster` indexes the pools, which an instance calls `clusters`.
        for part in stage.parts:
            pool_name = instance.clusters[part.cluster].name
            gpus[pool_name] += part.replicas * stage.tensor
    return gpus


def _uneven_message(cluster: Cluster, selected: Pool, used_nodes: int) -> str | None:
    """Return the warning for a job on the first `used_nodes` selected hosts; `None` if needless."""
    pool = next(pool for pool in cluster.pools if pool.name == selected.name)
    racks = _available_racks(pool, selected)
    shares = _distinct_shares(racks, selected.host_names[:used_nodes])
    # The cost model overlooks NVLink connections if a share exceeds the domain size it assumes.
    loses_nvlink = max(shares, default=0) > selected.nodes_per_domain

    candidates = _candidate_shares(pool, used_nodes, may_leave_idle=loses_nvlink)
    better_hosts = _equal_shares(racks, used_nodes, candidates)

    message = f"The job has unequal shares of the NVLink domains of `{selected.name}`, so "
    if loses_nvlink:
        message += f"it is priced with `nodes_per_domain: {selected.nodes_per_domain}`, "
        message += "which understates its NVLink."
    elif len(shares) > 1 and better_hosts:  # The shares differ, but fit the assumed domains.
        # This is a milder loss, so it is mentioned only if there is a remedy.
        message += "groups that straddle them may wait for the network."
    else:
        return None

    if better_hosts:
        flags = _selection_flags(cluster, selected, better_hosts)
        message += f" If these hosts are free, compare equal shares: `{flags}`."
    else:
        message += " Select equally many hosts of each domain, in turn, in `cluster.hosts`."
    return message


def _available_racks(pool: Pool, selected: Pool) -> list[list[str]]:
    """Return the hosts of each rack that a suggestion may use.

    These are the selected hosts and all that follow the last of them. Hosts that the selection
    skips are left out, since they may be down or busy.
    """
    selected_hosts = set(selected.host_names)
    # The selection is the longer list if `cluster.nodes` asks for more nodes than the pool has.
    all_hosts = max(pool.host_names, selected.host_names, key=len)
    last_selected = max(
        (position for position, host in enumerate(all_hosts) if host in selected_hosts), default=0
    )

    racks = defaultdict(list)
    for position, host in enumerate(all_hosts):
        if host in selected_hosts or position > last_selected:
            racks[position // pool.nodes_per_domain].append(host)
    return list(racks.values())


def _distinct_shares(racks: list[list[str]], hosts: Sequence[str]) -> set[int]:
    """Return the lengths of the runs of consecutive `hosts` that lie in the same rack."""
    rack_of_host = {host: index for index, rack in enumerate(racks) for host in rack}
    return {len(list(run)) for _, run in groupby(hosts, rack_of_host.get)}


def _candidate_shares(pool: Pool, nodes: int, *, may_leave_idle: bool) -> list[int]:
    """Return the shares to try for a job of `nodes` nodes, in order of preference."""
    # First come the shares that divide the job evenly and exceed half of the largest possible one,
    # in descending order. For 32 nodes in racks of 18, that is only 16.
    largest = min(pool.nodes_per_domain, nodes)
    shares = [share for share in range(largest, largest // 2, -1) if nodes % share == 0]

    # The last resort is the largest power of two, which may leave some nodes idle.
    if may_leave_idle:
        shares.append(1 << (largest.bit_length() - 1))
    return shares


def _equal_shares(racks: list[list[str]], nodes: int, shares: list[int]) -> list[str]:
    """Return up to `nodes` hosts, with the first of the `shares` that enough racks can give.

    The list is empty if there is no such share.
    """
    for share in shares:
        racks_needed = nodes // share
        large_racks = [rack for rack in racks if len(rack) >= share]
        if len(large_racks) >= racks_needed:
            return [host for rack in large_racks[:racks_needed] for host in rack[:share]]
    return []


def _selection_flags(cluster: Cluster, selected: Pool, hosts: list[str]) -> str:
    """Return the options that select `hosts` in one pool, and keep the hosts of the other pools."""
    other_hosts = [
        host for other in cluster.selected if other != selected for host in other.host_names
    ]
    flags = "--set " + shlex.quote(f"cluster.hosts={hostlist(hosts + other_hosts)}")

    # `cluster.nodes` also selects the job's nodes, so it must be cleared.
    if cluster.nodes is not None:
        flags = f"--set cluster.nodes=null {flags}"
    return flags
