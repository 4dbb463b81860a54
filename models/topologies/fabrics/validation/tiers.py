"""Validation of pods, planes and rails.

A *pod* is a group of leaves and spines in a fat-tree, and core switches join the pods. *Planes* are
parallel copies of a fabric, with one port of every NIC in each; `joined` planes share their spines.
With *rails*, the k-th NIC of every server is cabled to a leaf of rail k. A fabric's `planes` and
`rails` are `None` if it has none.

Each check yields an `Issue` per error. A `Loc` is the path of the field within `topology`.
"""

import math
from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.leaf_spine import FailedCoreLink, FatTree, LeafSpine
from planner.models.topologies.fabrics.validation.links import Loc
from planner.models.topologies.fabrics.validation.selections import check_selection, no_link
from planner.models.topologies.naming import Naming, unknown_node

MOST_ROUTES = 65_536
"""Limit on the paths between two hosts of a fat-tree or of planes."""


def check_tiers(fabric: LeafSpine) -> Iterator[Issue]:
    """Yield what does not fit together among pods, planes and rails."""
    planes = fabric.planes
    for at, link in enumerate(fabric.failed_links):
        yield from _among(("failed_links", at, "plane"), link.plane, planes.count if planes else 0)

    # Rails are irregular if `servers` lists each server's ports. The leaves then need no pattern.
    if not fabric.has_irregular_rails:
        yield from _check_rails(fabric)
    if planes is not None:
        yield from _check_planes(fabric)
    if isinstance(fabric, FatTree):
        yield from _check_core(fabric)
        yield from _check_real_names(fabric)

    factors = _route_factors(fabric)
    routes = math.prod(factors.values())
    if routes > MOST_ROUTES and (planes or isinstance(fabric, FatTree)):
        message = f"two hosts have {routes:,} paths, and the limit is {MOST_ROUTES:,}"
        product = " x ".join(f"{value:,} ({name})" for name, value in factors.items() if value > 1)
        yield _issue("out-of-range", (), message, f"Lower a factor of their number: {product}.")


def _route_factors(fabric: LeafSpine) -> dict[str, int]:
    """Return the numbers of choices on a path between two hosts, by their fields."""
    # A path chooses a spine, one of the parallel links up to it, and one of those down from it.
    factors = {
        "`spines`": len(fabric.spine_names()),
        "`parallel_links`, up and down": fabric.parallel_links**2,
    }
    if fabric.planes is not None and fabric.planes.joined:  # A path may change its plane.
        factors["`planes`, up and down"] = fabric.planes.count**2
    elif fabric.planes is not None:
        factors["`planes`"] = fabric.planes.count
    if isinstance(fabric, FatTree):
        factors["`cores_per_spine`"] = fabric.cores_per_spine
        factors["`core_parallel_links`, up and down"] = fabric.core_parallel_links**2
    return factors


def _check_rails(fabric: LeafSpine) -> Iterator[Issue]:
    """Check that the leaves form groups of one per rail, with equally many hosts in a group."""
    if fabric.rails is None:
        return
    yield from _divides(("rails", "count"), fabric.rails.count, fabric)

    if fabric.hosts_per_leaf is None and fabric.hosts is None:
        fix = "Give `hosts_per_leaf` or `hosts`."
        yield _issue("missing-key", ("hosts_per_leaf",), "rails need hosts", fix)
    elif fabric.hosts and any(_differ_in_length(group) for group in fabric.rail_groups()):
        message = "the leaves that serve the same servers have different numbers of hosts"
        fix = (
            f"Give every server one host on each of {fabric.rails.count} neighbouring leaves, "
            "or list the ports of each server in `servers`."
        )
        yield _issue("out-of-range", ("hosts",), message, fix)


def _differ_in_length(hosts_by_leaf: list[tuple[str, ...]]) -> bool:
    """Return whether the leaves of a group have different numbers of hosts."""
    return len({*map(len, hosts_by_leaf)}) > 1


def _check_planes(fabric: LeafSpine) -> Iterator[Issue]:
    """Check that the planes have NICs, and that their failed ports exist."""
    assert fabric.planes is not None
    hosts = fabric.host_names()
    if fabric.nic_rate is None or not len(hosts):
        fix = "Give `hosts_per_leaf` and `nic_rate`, the rate of all ports of a NIC together."
        yield _issue("missing-key", ("planes",), "planes need hosts with a NIC rate", fix)

    for at, port in enumerate(fabric.planes.failed_ports):
        loc = ("planes", "failed_ports", at)
        yield from _among((*loc, "plane"), port.plane, fabric.planes.count)
        if hosts.find(port.host) is None:
            yield unknown_node(("topology", *loc, "host"), port.host, "host", hosts)


def _check_core(tree: FatTree) -> Iterator[Issue]:
    """Check the pods and spines of a fat-tree, and that its failed core links exist."""
    yield from _divides(("pods",), tree.pods, tree)
    if tree.spines == 0:
        yield _issue("out-of-range", ("spines",), "a fat-tree needs spines", "Use a `leaf_spine`.")

    # Joined planes share their cores, so a failed core link has no plane there.
    planes = tree.planes.count if tree.planes and not tree.planes.joined else 0
    for at, link in enumerate(tree.failed_core_links):
        loc = ("failed_core_links", at)
        yield from _check_core_link(tree, link, loc)
        yield from _among((*loc, "plane"), link.plane, planes)
        if (link.links or 0) > tree.core_parallel_links:
            message = f"{link.links} links are down, but there are {tree.core_parallel_links}"
            fix = "Give at most `core_parallel_links`, or remove `links` to fail all."
            yield _issue("out-of-range", (*loc, "links"), message, fix)


def _check_core_link(tree: FatTree, link: FailedCoreLink, loc: Loc) -> Iterator[Issue]:
    """Check that the pod, spines and core switches of an entry exist, and are linked."""
    switches = tree.switches
    issues = [
        *_among((*loc, "pod"), link.pod, tree.pods),
        *check_selection(link.spine, switches.spines, "spine", ("topology", *loc, "spine")),
    ]
    if isinstance(link.core, int):
        issues += _among((*loc, "core"), link.core, tree.cores_per_spine)
    else:
        core_loc = ("topology", *loc, "core")
        issues += check_selection(link.core, switches.cores, "core switch", core_loc)
    yield from issues
    if issues:
        return

    if link.pod is not None and link.pod not in switches.spines_by_pod(link.spine):
        message = f"`{link.spine}` is not in pod {link.pod}"
        yield _issue("unknown-link", (*loc, "pod"), message, "Remove `pod`.")
    elif not switches.core_links(link.pod, link.spine, link.core):
        yield no_link(link.spine, str(link.core), ("topology", *loc))


def _check_real_names(tree: FatTree) -> Iterator[Issue]:
    """Check that each name is for a position that exists, and that no two switches share one."""
    if not tree.real_names:
        return

    positions = Naming(tree.switches.spine_positions + tree.switches.core_positions, "switch")
    taken = {*tree.leaf_names(), *tree.host_names(), *positions} - tree.real_names.keys()
    for position, name in tree.real_names.items():
        loc = ("real_names", position)
        if positions.find(position) is None:
            yield unknown_node(("topology", *loc), position, "switch", positions)
        elif name in taken:
            message = f"`{name}` is the name of another switch or of a host"
            yield _issue("name-repeated", loc, message, "Give each its own name.")
        taken.add(name)


def _among(loc: Loc, number: int | None, count: int) -> Iterator[Issue]:
    """Check that the number of a pod, core or plane, if given, is among the `count` that exist."""
    if number is not None and number >= count:
        fix = f"Give 0 to {count - 1}." if count else f"Remove `{loc[-1]}`."
        yield _issue("out-of-range", loc, f"there is no {loc[-1]} {number} here", fix)


def _divides(loc: Loc, count: int, fabric: LeafSpine) -> Iterator[Issue]:
    """Check that `count` divides the number of leaves."""
    if (leaves := len(fabric.leaf_names())) % count:
        message = f"{leaves} leaves cannot be divided evenly among {count} {loc[0]}"
        yield _issue("out-of-range", loc, message, f"Set `leaves` to the total over all {loc[0]}.")


def _issue(code: str, loc: Loc, message: str, fix: str) -> Issue:
    return Issue(code=code, loc=("topology", *loc), message=message, fix=fix)
