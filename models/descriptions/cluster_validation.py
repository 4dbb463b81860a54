"""The validation errors of a cluster description that involve several fields.

`cluster_issues` checks that names are unique, that every reference to a pool, fabric or host
exists, and that `pool`, `nodes` and `hosts` select a part of the cluster. Each `Issue` has the
location (`loc`) of the field, a message and a suggested fix.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from planner.models.base.errors import Issue, repeated
from planner.models.descriptions.nics import protocol_issues

if TYPE_CHECKING:
    from planner.models.descriptions.cluster import Cluster, Pool

_Loc = tuple[str | int, ...]

INPUT_ERRORS = {
    "selection-invalid": (
        "`pool`, `nodes` or `hosts` selects what the cluster does not have, or is ambiguous.",
        "`nodes: 4` of a cluster with two pools",
        "Name the `pool` too, or list the `hosts`.",
    ),
}


def cluster_issues(cluster: "Cluster") -> Iterator[Issue]:
    """Yield the errors of a cluster that concern several fields."""
    yield from repeated(("pools",), (pool.name for pool in cluster.pools))
    yield from protocol_issues("pools", (pool.nics for pool in cluster.pools))

    seen_hosts: set[str] = set()
    for index, pool in enumerate(cluster.pools):
        yield from _pool_issues(pool, ("pools", index), seen_hosts)
    for name, fabric in cluster.fabrics.items():
        if fabric.missing:  # The fields that its kind of topology needs, but that are not given.
            missing = ", ".join(f"`{field}`" for field in fabric.missing)
            message = f"the `{fabric.kind}` has no {missing}"
            fix = "Describe its switches, or leave the fabric out if it is non-blocking."
            yield Issue(code="missing-key", loc=("fabrics", name), message=message, fix=fix)

    for index, link in enumerate(cluster.links):
        if link.a == link.b:
            message = f"the link joins `{link.a}` to itself"
            fix = "Name two pools."
            yield Issue(code="loop", loc=("links", index), message=message, fix=fix)
    yield from _fabrics_without_nics(cluster)
    yield from _unknown_pools(cluster)
    yield from _uncabled_hosts(cluster)
    yield from _group_issues(cluster)
    yield from _selection_issues(cluster)
    yield from _missing_prices(cluster)


def _pool_issues(pool: "Pool", loc: _Loc, seen: set[str]) -> Iterator[Issue]:
    """Yield the errors of one pool, and add its hosts to `seen`."""
    for host in pool.hosts:
        if host in seen:
            message = f"the host `{host}` is listed twice"
            yield Issue(
                code="name-repeated", loc=(*loc, "hosts"), message=message, fix="Give it once."
            )
            break
        seen.add(host)
    if len({nic.fabric for nic in pool.nics}) < len(pool.nics):
        message = "two entries are on the same fabric"
        fix = "Write one entry per fabric, with `count`."
        yield Issue(code="name-repeated", loc=(*loc, "nics"), message=message, fix=fix)

    if 0 < len(pool.hosts) < pool.nodes:
        message = f"there are {len(pool.hosts)} names for {pool.nodes} nodes"
        fix = "Name every node, or leave out `nodes`."
        yield Issue(code="missing-key", loc=(*loc, "hosts"), message=message, fix=fix)

    # The GPUs of a domain communicate over their own links, such as NVLink, instead of NICs.
    if pool.gpus_per_domain > 1 and pool.gpu.link_bandwidth is None:
        message = "the bandwidth between the GPUs of a node is missing; NVLink is not assumed"
        fix = (
            "Add `link_bandwidth`, per direction: the NVLink rate, or the bus bandwidth of "
            "nccl-tests with `link: measured`."
        )
        yield Issue(code="missing-key", loc=(*loc, "gpu"), message=message, fix=fix)


def _unknown_pools(cluster: "Cluster") -> Iterator[Issue]:
    """Yield an error for each reference to a pool that does not exist."""
    pools = [pool.name for pool in cluster.pools]
    references: dict[_Loc, str | None] = {("pool",): cluster.pool}
    for index, link in enumerate(cluster.links):
        references["links", index, "a"] = link.a
        references["links", index, "b"] = link.b

    for loc, name in references.items():
        if name is not None and name not in pools:
            fix = f"Write one of {', '.join(pools)}."
            yield Issue(code="unknown-node", loc=loc, message=f"there is no pool `{name}`", fix=fix)


def _fabrics_without_nics(cluster: "Cluster") -> Iterator[Issue]:
    """Yield an error for each mention of a fabric that no NIC is on.

    No field declares a fabric's name, so the NIC's spelling may be the wrong one.
    """
    first_nic_on: dict[str, _Loc] = {}
    for pool_index, pool in enumerate(cluster.pools):
        for nic_index, nic in enumerate(pool.nics):
            first_nic_on.setdefault(nic.fabric, ("pools", pool_index, "nics", nic_index, "fabric"))

    mentions: dict[_Loc, str | None] = {("fabrics", name): name for name in cluster.fabrics}
    for index, link in enumerate(cluster.links):
        mentions["links", index, "fabric"] = link.fabric

    for loc, name in mentions.items():
        if name is None or name in first_nic_on:
            continue
        message = f"no NIC is on a fabric `{name}`"
        fix = "Give the pools `nics`."
        if first_nic_on:
            message += ", only on " + ", ".join(f"`{fabric}`" for fabric in first_nic_on)
            fix = "Use the same name here and in the NICs."
        related = tuple(first_nic_on.values())
        yield Issue(code="unknown-node", loc=loc, message=message, fix=fix, related=related)


def _uncabled_hosts(cluster: "Cluster") -> Iterator[Issue]:
    """Yield an error for each pool with nodes that a fabric's wiring does not list."""
    for index, pool in enumerate(cluster.pools):
        for nic in pool.nics:
            # NICs with the count 0 are down and need no cable.
            cabled = cluster.fabrics[nic.fabric].cabled if nic.fabric in cluster.fabrics else None
            if cabled is None or not nic.count:
                continue
            unknown = [host for host in pool.host_names if host not in cabled.ports]
            if not unknown:
                continue

            others = f", nor {len(unknown) - 1:,} more of this pool" if len(unknown) > 1 else ""
            example = next(reversed(cabled.ports), "")
            yield Issue(
                code="unknown-node",
                loc=("pools", index, "hosts"),
                message=f"the fabric `{nic.fabric}` has no server `{unknown[0]}`{others}",
                fix=f"Give the pool `hosts` that are servers of the fabric, such as "
                f"`{example}`, or add them to its `servers`.",
            )


def _group_issues(cluster: "Cluster") -> Iterator[Issue]:
    """Yield the first error of each scheduler group, which is a named list of hosts."""
    if not cluster.groups:
        return

    known = {host for pool in cluster.pools for host in pool.host_names}
    group_of: dict[str, str] = {}
    for name, hosts in cluster.groups.items():
        loc = ("groups", name)
        for host in hosts:
            if host not in known:
                message = f"no pool has the host `{host}`"
                fix = "Add it to a pool, or remove it from the group."
                yield Issue(code="unknown-node", loc=loc, message=message, fix=fix)
                break
            if host in group_of:
                message = f"the host `{host}` is already in the group `{group_of[host]}`"
                yield Issue(code="name-repeated", loc=loc, message=message, fix="Give it once.")
                break
            group_of[host] = name


def _selection_issues(cluster: "Cluster") -> Iterator[Issue]:
    """Yield an error if `nodes` or `hosts` is ambiguous, or selects what does not exist.

    Three optional fields of the cluster restrict a job: `pool` to one pool, `nodes` to that many
    nodes of a pool, and `hosts` to the named nodes.
    """

    def issue(field: str, message: str, fix: str) -> Issue:
        return Issue(code="selection-invalid", loc=(field,), message=message, fix=fix)

    pools = [pool for pool in cluster.pools if cluster.pool in (None, pool.name)]
    if cluster.nodes is not None and cluster.hosts:
        yield issue("nodes", "`nodes` and `hosts` both select nodes", "Keep one of them.")
    elif cluster.nodes is not None and len(pools) > 1:
        largest = max(pools, key=lambda pool: pool.nodes)
        fix = (
            f"Choose one, such as the largest ({largest.nodes:,} nodes) with `--set "
            f"cluster.pool={largest.name}`, list `hosts`, or change `pools[NAME].nodes`."
        )
        yield issue("nodes", f"the cluster has {len(pools)} pools to take nodes from", fix)
    elif cluster.nodes is not None and pools:
        # A pool can grow only if neither host names nor switches fix its size.
        pool = pools[0]
        is_wired = any(nic.fabric in cluster.fabrics for nic in pool.nics)
        if cluster.nodes > pool.nodes and (pool.hosts or is_wired):
            message = f"the pool `{pool.name}` has only {pool.nodes} nodes"
            yield issue("nodes", message, "Select fewer, or add nodes to the pool.")
    elif cluster.hosts and pools:
        known = {host for pool in pools for host in pool.host_names}
        if unknown := [host for host in cluster.hosts if host not in known]:
            message = f"no selected pool has the host `{unknown[0]}`"
            yield issue("hosts", message, "Use host names that the pools list.")
        elif len(set(cluster.hosts)) < len(cluster.hosts):
            yield issue("hosts", "a host is selected twice", "Give each once.")


def _missing_prices(cluster: "Cluster") -> Iterator[Issue]:
    """Yield an error for each usable pool whose table of prices lacks its GPU."""
    for index, pool in enumerate(cluster.pools):
        # `price` is a number or a table by GPU name, and `gpu_price` the one that applies.
        is_selectable = cluster.pool in (None, pool.name)
        if is_selectable and pool.price is not None and pool.gpu_price is None:
            yield Issue(
                code="missing-key",
                loc=("pools", index, "price"),
                message=f"no price is given for {pool.gpu.name}",
                fix="Add one under this name.",
            )
