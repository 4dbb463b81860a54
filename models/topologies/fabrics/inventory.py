"""Counts of the switches, cables and switch ports of a leaf-spine fabric or fat-tree.

Each plane has its own leaves. Joined planes share the spines and cores, and separate planes copy
them. Rails only say which host connects to which leaf, so they change no count.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine
from planner.models.topologies.fabrics.leaf_spine_arrays import installed_links


class Inventory(NamedTuple):
    """The parts of a fabric, including those that have failed."""

    switches: int
    cables: int
    """Between switches."""
    switch_ports: int | None
    """The most ports that one switch uses; `None` if the fabric states no hosts."""


def inventory_of(topology: LeafSpine) -> Inventory:
    """Return the parts of a validated fabric."""
    pods = 1
    cores_per_spine = core_lanes = 0
    if isinstance(topology, FatTree):
        pods = topology.pods
        cores_per_spine = topology.cores_per_spine
        core_lanes = topology.core_parallel_links

    planes = topology.planes.count if topology.planes else 1
    planes_per_spine = planes if topology.planes and topology.planes.joined else 1
    spines_per_pod = len(topology.spine_names()) * planes // planes_per_spine
    spines = pods * spines_per_pod
    cores = spines_per_pod * cores_per_spine

    links = installed_links(topology)  # [leaf, spine]
    switches = planes * len(links) + spines + cores
    cables = planes * int(links.sum()) + spines * cores_per_spine * core_lanes

    hosts = _hosts_by_leaf(topology)
    if not hosts.any():
        return Inventory(switches, cables, switch_ports=None)

    leaf_ports = (hosts + links.sum(axis=1)).max()
    downlinks = links.reshape(pods, -1, links.shape[1]).sum(axis=1)  # [pod, spine]
    spine_ports = planes_per_spine * downlinks.max() + cores_per_spine * core_lanes
    core_ports = pods * core_lanes
    return Inventory(switches, cables, switch_ports=int(max(leaf_ports, spine_ports, core_ports)))


def _hosts_by_leaf(topology: LeafSpine) -> IntArray:
    leaves = topology.leaf_names()
    if topology.hosts is None:
        return np.full(len(leaves), topology.hosts_per_leaf or 0)
    return np.array([len(topology.hosts.get(leaf, ())) for leaf in leaves])
