"""Reads the cables and working uplinks of a leaf-spine fabric or fat tree that lists its hosts.

The result is a `Cabled`: the leaf of every server port, and the rate between each leaf and all
spines after overrides and failures. The input calls each port a `host`, and its `servers`
lists the ports of each server.

The records below declare only the fields that decide this, and ignore all others.
"""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from pydantic import BaseModel

from planner.models.base.quantities import LinkRate
from planner.models.base.record import (
    Count,
    Name,
    NodeName,
    NodeSelection,
    NodeSelections,
)
from planner.models.descriptions.cabled.oversubscription import Cable, Cabled, ports_by_server
from planner.models.descriptions.switch_names import ClosSwitches, merged_failures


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

    leaf: NodeSelection
    spine: NodeSelection
    up_rate: LinkRate | None = None
    down_rate: LinkRate | None = None
    parallel_links: Count | None = None


class _Failure(BaseModel, defer_build=True):
    """Failed links between a leaf and a spine; by default all of them, in all planes."""

    leaf: NodeSelection
    spine: NodeSelection
    links: Count | None = None
    plane: int | None = None


class _LeafSpine(BaseModel, defer_build=True):
    """The fields of a leaf-spine fabric or fat tree; `hosts` has the ports on each leaf."""

    hosts: dict[Name, tuple[Name, ...]]
    servers: dict[Name, tuple[Name, ...]] = {}
    nic_rate: LinkRate | None = None
    host_rates: dict[Name, LinkRate] = {}
    leaves: Count | tuple[Name, ...]
    spines: Count | tuple[Name, ...] | None = None
    spine_groups: tuple[SpineGroup, ...]
    link_overrides: tuple[_Override, ...] = ()
    failed_links: tuple[_Failure, ...] = ()
    failed_switches: NodeSelections = ()
    pods: Count = 1
    cores_per_spine: int = 0
    real_names: dict[NodeName, NodeName] = {}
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
    spines = fabric.spines if isinstance(fabric.spines, tuple) else len(group_of_spine)
    switches = ClosSwitches(
        _names(fabric.leaves, "leaf"),
        _names(spines, "spine"),
        pods=fabric.pods,
        cores_per_spine=fabric.cores_per_spine,
        real_names=fabric.real_names,
    )
    leaf_names = switches.leaves.labels
    planes = range(fabric.planes.count if fabric.planes else 1)

    overrides = {}
    for link in fabric.link_overrides:
        for leaf, spine in switches.leaf_links(link.leaf, link.spine):
            overrides[leaf_names[leaf], spine] = link

    # The number of failed links by leaf, spine and plane; infinite stands for all.
    failed: dict[tuple[str, int, int], float] = defaultdict(float)
    for (leaf, spine, failed_plane), count in _failures(fabric, switches).items():
        failed_planes = planes if failed_plane is None else [failed_plane]
        for plane in failed_planes:
            failed[leaf_names[leaf], spine, plane] += count or math.inf

    leaves = {*fabric.hosts, *(leaf for leaf, _ in overrides), *(leaf for leaf, _, _ in failed)}
    uplinks = {}
    for name in leaves:
        up = down = 0.0
        for spine, group in enumerate(group_of_spine):
            links = group.parallel_links
            up_rate = down_rate = group.link_rate
            if override := overrides.get((name, spine)):
                links = override.parallel_links or links
                up_rate = override.up_rate or up_rate
                down_rate = override.down_rate or down_rate

            working = sum(max(0.0, links - failed.get((name, spine, plane), 0)) for plane in planes)
            up += working * up_rate
            down += working * down_rate
        uplinks[name] = min(up, down)
    return uplinks


def _failures(
    fabric: _LeafSpine, switches: ClosSwitches
) -> dict[tuple[int, int, int | None], int | None]:
    """Return the `merged_failures` by leaf, spine and plane."""
    failures: list[tuple[tuple[int, int, int | None], int | None]] = []
    for failed in fabric.failed_links:
        pairs = switches.leaf_links(failed.leaf, failed.spine)
        failures += [((*pair, failed.plane), failed.links) for pair in pairs]
    for text in fabric.failed_switches:
        failures += [((*pair, None), None) for pair in switches.leaf_links_of(text)]
    return merged_failures(failures)


def _names(nodes: int | tuple[str, ...], prefix: str) -> Sequence[str]:
    """Return the names of nodes that are listed, or only counted."""
    if isinstance(nodes, tuple):
        return nodes
    return [f"{prefix}{number}" for number in range(nodes)]
