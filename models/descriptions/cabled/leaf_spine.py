"""Reads the cables and working uplinks of a leaf-spine fabric or fat tree that lists its hosts.

The result is a `Cabled`: the leaf of every server port, and the rate between each leaf and all
spines after overrides and failures. The input calls each port a `host`, and its `servers`
lists the ports of each server.

The records below declare only the fields that decide this, and ignore all others.
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from pydantic import BaseModel

from planner.models.base.quantities import LinkRate
from planner.models.base.record import Count, Name
from planner.models.descriptions.cabled.oversubscription import Cable, Cabled, ports_by_server


class SpineGroup(BaseModel, defer_build=True):
    """Spines with equal links."""

    count: Count
    link_rate: LinkRate
    parallel_links: Count = 1


class Planes(BaseModel, defer_build=True):
    """Parallel copies of the fabric, each with its own copy of every leaf."""

    count: Count
    joined: bool = False
    """Whether the planes share their spines."""


class Rails(BaseModel, defer_build=True):
    """Rail-optimised wiring: each port of a server is on a different leaf, its rail."""

    forward: bool = True
    """Whether NVLink relays traffic between the rails, so that it needs no spine."""


class _Override(BaseModel, defer_build=True):
    """Links between one leaf and one spine that differ from the rest."""

    leaf: Name
    spine: Name
    up_rate: LinkRate | None = None
    down_rate: LinkRate | None = None
    parallel_links: Count | None = None


class _Failure(BaseModel, defer_build=True):
    """Failed links between a leaf and a spine; by default all of them, in all planes."""

    leaf: Name
    spine: Name
    links: Count | None = None
    plane: int | None = None


class _LeafSpine(BaseModel, defer_build=True):
    """The fields of a leaf-spine fabric or fat tree; `hosts` has the ports on each leaf."""

    hosts: dict[Name, tuple[Name, ...]]
    servers: dict[Name, tuple[Name, ...]] = {}
    nic_rate: LinkRate | None = None
    host_rates: dict[Name, LinkRate] = {}
    spines: Count | tuple[Name, ...] | None = None
    spine_groups: tuple[SpineGroup, ...]
    link_overrides: tuple[_Override, ...] = ()
    failed_links: tuple[_Failure, ...] = ()
    planes: Planes | None = None
    rails: Rails | None = None


def cabled_leaf_spine(fields: Mapping[str, Any]) -> Cabled:
    """Read a leaf-spine fabric or fat tree with `spine_groups`; raises `ValidationError`."""
    fabric = _LeafSpine.model_validate(fields)
    default_rate = fabric.nic_rate or math.inf  # A cable without a given rate limits nothing.
    cables = {}
    for leaf, hosts in fabric.hosts.items():
        for host in hosts:
            cables[host] = [Cable(leaf, fabric.host_rates.get(host, default_rate))]
    changes_rail = fabric.rails is not None and not fabric.rails.forward
    return Cabled(ports_by_server(fabric.servers, cables), cables, _uplinks(fabric), changes_rail)


def _uplinks(fabric: _LeafSpine) -> dict[str, float]:
    """Return the working rate between each leaf and all spines, in the slower direction.

    The result has the leaves with hosts, an overridden link or a failed link.
    """
    group_of_spine = [group for group in fabric.spine_groups for _ in range(group.count)]
    if isinstance(fabric.spines, tuple):
        spines = list(fabric.spines)
    else:
        spines = [f"spine{number}" for number in range(len(group_of_spine))]
    planes = range(fabric.planes.count if fabric.planes else 1)
    overrides = {(link.leaf, link.spine): link for link in fabric.link_overrides}

    # The number of failed links by leaf, spine and plane; infinite stands for all.
    failed: dict[tuple[str, str, int], float] = defaultdict(float)
    for failure in fabric.failed_links:
        failed_planes = planes if failure.plane is None else [failure.plane]
        for plane in failed_planes:
            failed[failure.leaf, failure.spine, plane] += failure.links or math.inf

    leaves = {*fabric.hosts, *(leaf for leaf, _ in overrides), *(leaf for leaf, _, _ in failed)}
    uplinks = {}
    for leaf in leaves:
        up = down = 0.0
        for spine, group in zip(spines, group_of_spine, strict=False):
            links = group.parallel_links
            up_rate = down_rate = group.link_rate
            if override := overrides.get((leaf, spine)):
                links = override.parallel_links or links
                up_rate = override.up_rate or up_rate
                down_rate = override.down_rate or down_rate

            working = sum(max(0.0, links - failed.get((leaf, spine, plane), 0)) for plane in planes)
            up += working * up_rate
            down += working * down_rate
        uplinks[leaf] = min(up, down)
    return uplinks
