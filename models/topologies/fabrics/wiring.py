"""Which leaf switch each NIC of a job is cabled to, from the description of a `cluster`.

A *pool* is a set of identical nodes, and a `PoolNic` describes the `count` NICs that each of them
has on one fabric. `cluster.pools` holds all nodes, and `cluster.selected` only those of the job.

In a fabric's fields and in `MOST_HOSTS`, a "host" is a NIC, whereas a pool's `host_names` name its
nodes. `place` is the path of the fabric in the input, for error messages.
"""

from collections import defaultdict

from pydantic import TypeAdapter, ValidationError

from planner.models.base.record import Count
from planner.models.descriptions.cluster import Cluster, Pool, PoolNic
from planner.models.descriptions.expansion import ExpansionError, given_at
from planner.models.descriptions.fabric import Fabric
from planner.models.descriptions.routes import device_names
from planner.models.topologies.naming import Naming

MOST_HOSTS = 262_144
"""The most NICs on a fabric. The limit exists because the job's NICs are named one by one."""


def nic_on(pool: Pool, fabric: str) -> PoolNic | None:
    """Return the working NICs that a pool has on a fabric."""
    return next((nic for nic in pool.nics if nic.fabric == fabric and nic.count), None)


def hosts_by_leaf(cluster: Cluster, fabric: Fabric, nic: PoolNic) -> dict[str, list[str]]:
    """Return the names of the job's NICs under each leaf, in the order of the leaves.

    `nic` describes the NICs of the job's nodes on `fabric`. The nodes of all pools fill the leaves
    in order, including nodes outside the job. With rails, a node takes one port on each leaf of a
    group of neighbouring leaves; without, all its NICs are on one leaf.
    """
    place = f'cluster.fabrics["{nic.fabric}"]'
    extra = fabric.model_extra or {}  # The user's keys that `Fabric` itself does not declare.
    if derived := extra.keys() & {"hosts", "nic_rate"}:
        key = min(derived)
        fix = f"Remove it, or write it in the instance as `topology.{key}`."
        raise ExpansionError(f"{place}.{key}", f"`{key}` comes from the pools", fix, code="one-of")

    leaves = Naming(fabric.leaves or 0, "leaf")
    has_rails = extra.get("rails") is not None
    rails = nic.count if has_rails else 1

    # The user need not give the number of rails, but it must match a node's NICs if given.
    if _count(extra, "rails.count", place) not in (None, rails):
        message = f"a node has {nic.count} NICs on `{nic.fabric}`, one for each rail"
        raise ExpansionError(f"{place}.rails", message, f"Write `count: {nic.count}`.")
    if len(leaves) % rails:
        message = f"{len(leaves)} leaves cannot be divided evenly among {rails} rails"
        fix = "Set `leaves` to the total over all rails."
        raise ExpansionError(f"{place}.leaves", message, fix)

    # On a fabric that `cluster.fabrics` describes, the nodes of all pools take ports. One that only
    # the NICs name has one switch per rail, so the nodes outside the job do not matter.
    pools = cluster.pools if nic.fabric in cluster.fabrics else cluster.selected
    ports = _ports(pools, nic.fabric, has_rails)
    group_of = _groups(ports, len(leaves) // rails, fabric, place)

    # Group g has `rails` neighbouring leaves, from leaf g x rails on. With rails, a node's k-th NIC
    # is on the k-th of them. Without, `rails` is 1, and the group is a single leaf.
    names_by_leaf: dict[int, list[str]] = defaultdict(list)
    for pool in cluster.selected:
        for node in pool.host_names:
            for number, name in enumerate(device_names([node], nic.count)):
                names_by_leaf[group_of[node] * rails + number % rails].append(name)
    return {leaves[leaf]: names_by_leaf[leaf] for leaf in sorted(names_by_leaf)}


def _ports(pools: tuple[Pool, ...], fabric: str, has_rails: bool) -> dict[str, int]:
    """Return how many ports of a leaf each node on the fabric takes."""
    wired = [(pool, nic) for pool in pools for nic in pool.nics if nic.fabric == fabric]
    nics = sum(pool.nodes * max(nic.count, 1) for pool, nic in wired)
    if nics > MOST_HOSTS:
        message = f"`{fabric}` has {nics:,} NICs, and the limit is {MOST_HOSTS:,}"
        fix = "Write `topology` with `hosts_per_leaf` in place of `cluster`."
        raise ExpansionError("cluster.pools", message, fix, code="out-of-range")

    # A node whose NICs are all down (`count: 0`) is still cabled, so it keeps its ports. It is
    # taken to have as many NICs as the best-equipped node.
    most_nics = max(nic.count for _, nic in wired)
    ports: dict[str, int] = {}
    for pool, nic in wired:
        per_leaf = 1 if has_rails else (nic.count or most_nics)
        ports |= dict.fromkeys(pool.host_names, per_leaf)
    return ports


def _groups(ports: dict[str, int], groups: int, fabric: Fabric, place: str) -> dict[str, int]:
    """Return the leaf, or with rails the group of leaves, of each node."""
    capacity = _count(fabric.model_extra or {}, "hosts_per_leaf", place)
    if capacity is None:  # The nodes are spread evenly.
        nodes_per_group = -(-len(ports) // groups)  # Rounded up.
        return {node: position // nodes_per_group for position, node in enumerate(ports)}

    # Otherwise each leaf is filled before the next, and no node is split over two.
    group_of = {}
    group = 0
    used = 0
    for host, needed in ports.items():
        if used + needed > capacity:
            group += 1
            used = 0
        used += needed
        if group >= groups or needed > capacity:
            message = f"the leaves have no ports left for the node `{host}`"
            fix = "Add leaves, or raise `hosts_per_leaf`, which counts NICs."
            raise ExpansionError(f"{place}.hosts_per_leaf", message, fix, code="out-of-range")
        group_of[host] = group
    return group_of


def _count(extra: dict[str, object], path: str, place: str) -> int | None:
    """Return the positive integer at a dotted `path` of the `extra` keys; `None` if absent."""
    try:
        return TypeAdapter[int | None](Count | None).validate_python(given_at(extra, path))
    except ValidationError:
        message = f"`{path}` is not a positive integer"
        fix = "Write a positive integer, or leave it out."
        raise ExpansionError(f"{place}.{path}", message, fix, code="wrong-type") from None
