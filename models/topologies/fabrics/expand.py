"""The `topology` from a fabric of the shared `cluster`; every NIC of the job is a host."""

import itertools
from collections.abc import Mapping
from typing import Any

from pydantic import TypeAdapter, ValidationError

from planner.models.base.quantities import RATE, LinkRate
from planner.models.descriptions.cluster import Cluster, Pool, PoolNic
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    link_notes,
    quantity,
    working_pools,
)
from planner.models.descriptions.fabric import Fabric
from planner.models.descriptions.job import Job
from planner.models.descriptions.routes import (
    device_names,
    gpu_bandwidth,
    links_between,
)
from planner.models.descriptions.transformer import Transformer
from planner.models.topologies.fabrics.wiring import hosts_by_leaf, nic_on

_LINK_RATES = ("link_rate", "core_rate", "up_rate", "down_rate", "rate")
_RATE = TypeAdapter[float](LinkRate)
_ALTERNATIVES = {
    "hosts": ("hosts",),
    "hosts_per_leaf": ("hosts",),
    "spines": ("spine_groups",),
    "spine_groups": ("spines", "link_rate", "parallel_links"),
}
"""A field of the user's `topology`, and the derived fields that it excludes."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `topology`, and the `ranks` of a collective where the job has an order of its own."""
    expansion = Expansion()
    if cluster is None:
        return expansion
    pools = working_pools(cluster)
    nic = _common_nic(expansion, cluster, pools)
    fabric = cluster.fabrics.get(nic.fabric) or _non_blocking(expansion, nic)
    written = fabric.model_dump(mode="json", exclude_defaults=True)
    topology = _achieved(written, nic.large_efficiency)
    if nic.large_efficiency < 1:
        expansion.notes.append(
            f"NICs and links of `{nic.fabric}` carry {nic.large_efficiency:.0%} of their line "
            "rate: the NICs' `efficiency` for large transfers."
        )
    if isinstance(rails := given_at(given, "topology.rails"), dict):
        fabric = fabric.model_copy(update={"rails": rails})
        topology.setdefault("rails", {})
    if fabric.kind == "graph":
        expansion.notes.append("A `graph` is used as written: the pools add no hosts to it.")
    else:
        topology["hosts"] = hosts_by_leaf(cluster, _with_own_leaves(fabric, given), nic)
        topology.pop("hosts_per_leaf", None)
        topology["nic_rate"] = quantity(nic.bandwidth * nic.large_efficiency, RATE)
        _add_servers(expansion, topology, pools, nic)
        _drop_foreign_ports(topology, cluster, nic)
        if not any(given_at(given, f"topology.{key}") for key in ("hosts", "hosts_per_leaf")):
            _add_ranks(expansion, topology["hosts"], pools, nic, given)
    for own, excluded in _ALTERNATIVES.items():
        if given_at(given, f"topology.{own}") is not None:
            topology = {key: value for key, value in topology.items() if key not in excluded}
    expansion.fields["topology"] = topology
    expansion.sources |= {"topology": f'cluster.fabrics["{nic.fabric}"]', "workload": "cluster"}
    expansion.uses.add("cluster")
    return expansion


def _common_nic(expansion: Expansion, cluster: Cluster, pools: tuple[Pool, ...]) -> PoolNic:
    """Return the NICs on the fastest fabric that all the job's nodes have."""
    select = f"Select one pool with `pool: {pools[0].name}`."
    common = [nic for nic in pools[0].nics if all(nic_on(pool, nic.fabric) for pool in pools)]
    if not common:
        fix = "Add NICs, for example `nics: [{fabric: ib, profile: NDR, count: 8}]`."
        message = "no fabric connects all nodes of the job"
        raise ExpansionError("cluster.pools", message, select if len(pools) > 1 else fix)
    nic = max(common, key=lambda each: each.node_bandwidth * each.large_efficiency)
    if len(common) > 1:
        expansion.notes.append(
            f"The plan is for `{nic.fabric}`, the fastest fabric. To plan for another, give these "
            "NICs `count: 0`."
        )
    nics = filter(None, (nic_on(pool, nic.fabric) for pool in pools))
    if len({(each.count, each.bandwidth, each.large_efficiency) for each in nics}) > 1:
        message = f"this problem needs identical NICs, and the pools differ on `{nic.fabric}`"
        raise ExpansionError("cluster.pools", message, select)
    for one, other in itertools.combinations(pools, 2):
        if any(link.down or link.trunk for link in links_between(cluster, one, other, nic.fabric)):
            message = f"a fabric cannot express the link between `{one.name}` and `{other.name}`"
            raise ExpansionError("cluster.links", message, select)
    return nic


def _non_blocking(expansion: Expansion, nic: PoolNic) -> Fabric:
    """Return one switch per rail; no traffic reaches the spine, which a topology must have."""
    expansion.notes.append(
        f"`{nic.fabric}` is not listed in the cluster's `fabrics`, so it is assumed "
        "non-blocking: each rail is one switch, and there are no paths to choose."
    )
    rails = {"rails": {"count": nic.count}} if nic.count > 1 else {}
    switches = {"leaves": nic.count, "spines": 1, "link_rate": quantity(nic.bandwidth, RATE)}
    return Fabric.model_validate({"kind": "leaf_spine", **switches, **rails})


def _with_own_leaves(fabric: Fabric, given: Mapping[str, Any]) -> Fabric:
    """Return the fabric with the user's `topology.leaves`, so that the hosts are wired to those."""
    try:
        own = Fabric.model_validate(
            {"kind": fabric.kind, "leaves": given_at(given, "topology.leaves")}
        )
    except ValidationError:
        return fabric  # The validation of `topology` reports it, with its line.
    return fabric.model_copy(update={"leaves": own.leaves or fabric.leaves})


def _achieved(value: Any, efficiency: float, key: str = "") -> Any:
    """Return fields of a fabric with every line rate replaced by what payload achieves."""
    if isinstance(value, dict):
        return {name: _achieved(each, efficiency, name) for name, each in value.items()}
    if isinstance(value, list):
        return [_achieved(each, efficiency) for each in value]
    if key not in _LINK_RATES:
        return value
    try:
        return quantity(_RATE.validate_python(value) * efficiency, RATE)
    except ValidationError:
        return value  # The validation of `topology` reports it, with its line.


def _add_servers(
    expansion: Expansion, topology: dict[str, Any], pools: tuple[Pool, ...], nic: PoolNic
) -> None:
    """Add the rate within a node to the rails, and note what of the nodes is not modelled."""
    if isinstance(rails := topology.get("rails"), dict):
        derived: dict[str, Any] = {"count": nic.count}
        if rate := min(filter(None, map(gpu_bandwidth, pools)), default=None):
            derived["scale_up_rate"] = quantity(rate, RATE)
        topology["rails"] = derived | rails
        expansion.notes += [note for pool in pools for note in link_notes(pool)]
    elif nic.count > 1:
        expansion.notes.append(
            "Without `rails`, intra-node traffic is charged to the NICs, so times may be "
            "overestimated."
        )
    if any(pool.gpus_per_node != nic.count for pool in pools):
        expansion.notes.append(
            f"A host is a NIC, not a GPU: a node has {nic.count}, and each sends the `size` of "
            "one rank."
        )
    if any(pool.gpus_per_domain > pool.gpus_per_node for pool in pools):
        expansion.notes.append(
            "NVLink between nodes is not modelled: all traffic that leaves a node uses the fabric."
        )


def _drop_foreign_ports(topology: dict[str, Any], cluster: Cluster, nic: PoolNic) -> None:
    """Remove the failed ports of nodes that the job does not have, since those are no hosts."""
    ports = given_at(topology, "planes.failed_ports")
    if not isinstance(ports, list):
        return
    foreign = {host for pool in cluster.pools for host in pool.host_names}
    foreign -= {host for pool in cluster.selected for host in pool.host_names}
    names = set(device_names(list(foreign), nic.count))
    kept = [port for port in ports if str(given_at(port, "host")) not in names]
    topology["planes"]["failed_ports"] = kept


def _add_ranks(
    expansion: Expansion,
    wiring: Mapping[str, list[str]],
    pools: tuple[Pool, ...],
    nic: PoolNic,
    given: Mapping[str, Any],
) -> None:
    """Say which hosts a collective runs on, and list them if their order is not the leaves'."""
    collective = given_at(given, "workload.collective")
    if not isinstance(collective, Mapping) and not given_at(given, "workload.jobs"):
        return
    nodes = [host for pool in pools for host in pool.host_names]
    ranks = device_names(nodes, nic.count)
    choices = ("ranks", "offset", "stride", "placement")
    if not isinstance(collective, Mapping) or any(key in collective for key in choices):
        expansion.notes.append(
            f"`ranks`, `offset` and `stride` count the job's {len(ranks):,} NICs node by node, in "
            "the order of the leaves."
        )
        return
    expansion.notes.append(
        f"The collective has {len(ranks):,} ranks, one per NIC of the job, from `{ranks[0]}` to "
        f"`{ranks[-1]}`."
    )
    if collective.get("algorithm") == "ring" and nic.count > 1:
        expansion.notes.append(
            f"This is one ring, which leaves each node through one of its {nic.count} NICs. NCCL "
            f"runs a ring per NIC and is up to {nic.count} times as fast; `stride: {nic.count}` "
            f"with 1/{nic.count} of the `size` plans one of its rings."
        )
    first_nics = ranks[:: nic.count]
    is_first = set(first_nics).__contains__
    if list(filter(is_first, itertools.chain(*wiring.values()))) != first_nics:
        expansion.fields["workload"] = {"collective": {"ranks": ranks}}
