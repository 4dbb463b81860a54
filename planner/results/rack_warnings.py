"""Warns of a training job with unequal shares of its NVLink racks, and selects equal shares."""

import shlex
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import groupby
from typing import Any

from planner.catalog import get
from planner.loading.shared.expand import descriptions_in
from planner.models.base.evaluation import PlanWarning
from planner.models.descriptions.cluster import Pool
from planner.models.descriptions.hostlist import hostlist


def rack_warnings(instance: Any, plan: Any) -> Iterator[PlanWarning]:
    """Yield a warning for each pool of a valid pipeline plan that has a better host selection."""
    cluster = descriptions_in(instance._written or {}, get(instance.problem)).cluster
    if cluster is None or all(pool.nodes_per_domain == 1 for pool in cluster.pools):
        return
    gpus = Counter[str]()
    for place in instance.view.places(plan):
        for part in place.parts:
            gpus[instance.clusters[part.cluster].name] += part.replicas * place.tensor
    for job in cluster.selected:
        pool = next(each for each in cluster.pools if each.name == job.name)
        racks, nodes = _racks(pool, job), -(-gpus[job.name] // job.gpus_per_node)
        rack_of = {host: at for at, rack in enumerate(racks) for host in rack}
        runs = {len(list(run)) for _, run in groupby(job.host_names[:nodes], rack_of.get)}
        loses_nvlink = max(runs, default=0) > job.nodes_per_domain
        most = min(pool.nodes_per_domain, nodes)
        shares = [share for share in range(most, most // 2, -1) if nodes % share == 0]
        message = f"The job has unequal shares of the NVLink domains of `{job.name}`, so "
        if loses_nvlink:
            message += f"it is priced with `nodes_per_domain: {job.nodes_per_domain}`, "
            message += "which understates its NVLink."
            shares.append(1 << (most.bit_length() - 1))  # A power of two, which leaves nodes idle.
        else:
            message += "groups that straddle them may wait for the network."
        hosts = _equal_shares(racks, nodes, shares)
        if hosts:
            others = [x for each in cluster.selected if each != job for x in each.host_names]
            flags = "--set cluster.nodes=null " * (cluster.nodes is not None)
            flags += "--set " + shlex.quote(f"cluster.hosts={hostlist(hosts + others)}")
            message += f" If these hosts are free, compare equal shares: `{flags}`."
        else:
            message += " Select equally many hosts of each domain, in turn, in `cluster.hosts`."
        if loses_nvlink or (hosts and len(runs) > 1):
            yield PlanWarning(code="domains-uneven", field="cluster.hosts", message=message)


def _racks(pool: Pool, job: Pool) -> list[list[str]]:
    """Return each domain's hosts, without those that the job skips, which may be down or busy."""
    own, hosts = set(job.host_names), max(pool.host_names, job.host_names, key=len)
    last = max((at for at, host in enumerate(hosts) if host in own), default=0)
    racks = defaultdict(list)
    for at, host in enumerate(hosts):
        if host in own or at > last:
            racks[at // pool.nodes_per_domain].append(host)
    return [*racks.values()]


def _equal_shares(racks: list[list[str]], nodes: int, shares: list[int]) -> list[str]:
    """Return up to `nodes` hosts, with the first of the `shares` that enough racks can give."""
    for share in shares:
        parts = [rack[:share] for rack in racks if len(rack) >= share]
        if len(parts) >= nodes // share:
            return [host for part in parts[: nodes // share] for host in part]
    return []
