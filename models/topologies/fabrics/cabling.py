"""A fabric as arrays of switches, links and hosts, for forwarding tables and rank placement.

Leaf-spine fabrics, fat-trees and graphs with hosts all compile to one `Cabling`. Parallel links
between two switches are distinguished by their *lane*, a number from 0.
"""

import functools
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.base.grouping import rank_by
from planner.models.topologies.fabrics.arrays import compile_fabric
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import host_names, job_ports, server_ports
from planner.models.topologies.naming import Naming
from planner.models.topologies.training_traffic import TrainingTraffic

INPUT_ERRORS = {
    "cabling-unsupported": (
        "Forwarding tables and rank placement need hosts, each with one cable to a switch.",
        "`planes` with `forwarding`",
        "Describe each port as a host, and group the ports with `servers`.",
    ),
}


@dataclass(frozen=True, eq=False)
class Cabling:
    """Switches, the working links between them (one per direction), and hosts. Rates in byte/s."""

    switches: Naming
    tail: IntArray
    """For each link, the switch that it leaves."""
    head: IntArray
    """For each link, the switch that it enters."""
    lane: IntArray
    """For each link, its position among the parallel links from `tail` to `head`."""
    rate: FloatArray
    """The rate of each link."""
    hosts: Naming
    host_switch: IntArray
    """The switch of each host; -1 for a host without a working cable."""
    host_rate: FloatArray
    """Each host's rate per direction; infinite without a NIC limit, 0 without a working cable."""
    servers: dict[str, IntArray]
    """By server name, the hosts that are its NIC ports, in the order of their rails."""

    def job_ports(self, traffic: TrainingTraffic) -> tuple[tuple[str, ...], IntArray]:
        """Return the servers that a job may use, and their hosts as an array [server, rail]."""
        return job_ports(self.servers, traffic)

    def find_links(self, tail: IntArray, head: IntArray, lane: IntArray) -> IntArray:
        """Return the link with each tail, head and lane; -1 where there is none."""
        keys, links = self._sorted_keys
        wanted = self._key(tail, head, lane)
        # A key above all real ones lands on the last entry, whose link is -1.
        place = np.searchsorted(keys[:-1], wanted)
        return np.where(keys[place] == wanted, links[place], -1)

    def _key(self, tail: IntArray, head: IntArray, lane: IntArray) -> IntArray:
        """Return one integer for each triple, by which links are sorted and searched.

        Its digits are the lane, the tail and the head, in the base of the number of switches. With
        10 switches, lane 1 from switch 2 to switch 3 has the key 123.
        """
        return (lane * len(self.switches) + tail) * len(self.switches) + head

    @functools.cached_property
    def _sorted_keys(self) -> tuple[IntArray, IntArray]:
        """Keys in ascending order and their links; a last entry -1 serves keys beyond them."""
        keys = self._key(self.tail, self.head, self.lane)
        order = np.argsort(keys)
        return np.append(keys[order], -1), np.append(order, -1)


def switch_names(topology: LeafSpine | Graph) -> Naming:
    """Return the names of the switches: leaves, then spines pod by pod, then cores."""
    if isinstance(topology, Graph):
        hosts = set(topology.hosts)
        return Naming([node for node in topology.node_names() if node not in hosts], "switch")

    return Naming([*topology.leaf_names(), *topology.switches.above_leaves.labels], "switch")


def check_cabling(topology: LeafSpine | Graph) -> Iterator[Issue]:
    """Yield what `compile_cabling` cannot express, for a topology without other errors."""

    # An entry of `INPUT_ERRORS` is a description, an example and a fix; that fix is the default.
    def unsupported(
        field: str, what: str, fix: str = INPUT_ERRORS["cabling-unsupported"][2]
    ) -> Issue:
        message = f"forwarding tables and rank placement need hosts with one cable each, but {what}"
        return Issue(code="cabling-unsupported", loc=("topology", field), message=message, fix=fix)

    if not len(host_names(topology)):
        yield unsupported("hosts", "the topology has no hosts", "Add `hosts`.")
    elif isinstance(topology, Graph):
        # A graph has two-way `links` between `a` and `b`, and one-way `arcs`.
        hosts = set(topology.hosts)
        cables = Counter(end for link in topology.links for end in (link.a, link.b))
        in_arcs = {end for arc in topology.arcs for end in (arc.source, arc.target)}
        back_to_back = {link.a for link in topology.links if link.a in hosts and link.b in hosts}
        for what, found in (
            ("has several", [host for host in topology.hosts if cables[host] > 1]),
            ("has a one-way arc", sorted(hosts & in_arcs)),
            ("is cabled to another host", sorted(back_to_back)),
        ):
            if found:
                yield unsupported("hosts", f"`{found[0]}` {what}")
    elif topology.planes is not None:  # Parallel networks, with a cable from each host to each.
        yield unsupported("planes", "`planes` gives them several")


def compile_cabling(topology: LeafSpine | Graph) -> Cabling:
    """Compile a topology that has passed `check_topology` and `check_cabling`."""
    return _of_graph(topology) if isinstance(topology, Graph) else _of_fabric(topology)


class _Links(NamedTuple):
    """One-way links between switches, one entry per link."""

    tail: IntArray
    head: IntArray
    lane: IntArray
    rate: FloatArray


def _of_fabric(topology: LeafSpine) -> Cabling:
    """Return the cabling of a leaf-spine fabric or fat-tree, numbered as in `switch_names`."""
    fabric = compile_fabric(topology)
    hosts = topology.host_names()

    # `fabric.up` and `fabric.down` are rates [leaf, spine of its pod, lane], with 0 for a link that
    # is absent or down. The switches are numbered leaves first, then the spines pod by pod.
    leaf, spine, lane = np.nonzero(fabric.up)
    spine_switch = fabric.leaves + fabric.pod(leaf) * fabric.spines + spine
    tiers = [
        _Links(leaf, spine_switch, lane, fabric.up[leaf, spine, lane]),
        _Links(spine_switch, leaf, lane, fabric.down[leaf, spine, lane]),
    ]

    if fabric.core is not None:
        # A fat-tree also has the rates [pod, spine, link of that spine, plane]. `check_cabling`
        # refuses several planes.
        pod, spine, link, _ = np.nonzero(fabric.core)
        core, lane = np.divmod(link, fabric.core_lanes)
        spine_switch = fabric.leaves + pod * fabric.spines + spine
        first_core = fabric.leaves + len(fabric.core) * fabric.spines
        core_switch = first_core + spine * fabric.core_switches + core
        rate = fabric.core[pod, spine, link, 0]
        tiers.append(_Links(spine_switch, core_switch, lane, rate))
        tiers.append(_Links(core_switch, spine_switch, lane, rate))

    links = _Links._make(map(np.concatenate, zip(*tiers, strict=True)))
    nic_rate = topology.nic_rate or np.inf
    return Cabling(
        switches=switch_names(topology),
        tail=links.tail,
        head=links.head,
        lane=links.lane,
        rate=links.rate,
        hosts=hosts,
        host_switch=fabric.host_leaf,
        host_rate=np.array([topology.host_rates.get(host, nic_rate) for host in hosts]),
        servers=server_ports(topology),
    )


def _of_graph(graph: Graph) -> Cabling:
    """Return the cabling of a graph, in which every node that is no host is a switch."""
    switches = switch_names(graph)
    hosts = host_names(graph)

    # List both directions of every link, and then the arcs. Those that are down are included,
    # since they keep their lane.
    connections = [link for link in graph.links for _ in range(2)] + list(graph.arcs)
    ends = [pair for link in graph.links for pair in ((link.a, link.b), (link.b, link.a))]
    ends += [(arc.source, arc.target) for arc in graph.arcs]
    tail_name, head_name = np.array(ends, dtype=str).reshape(-1, 2).T
    rate = np.array([each.rate or graph.link_rate for each in connections], dtype=float)

    # `working_links` and `working_arcs` return the indices of those that are not down.
    link_of_direction = np.arange(2 * len(graph.links)) // 2
    link_works = np.isin(link_of_direction, graph.working_links())
    arc_works = np.isin(np.arange(len(graph.arcs)), graph.working_arcs())
    works = np.concatenate([link_works, arc_works])

    # `positions` gives -1 for an unknown name: for a host among the switches, and vice versa.
    tail = switches.positions(tail_name)
    head = switches.positions(head_name)
    sender = hosts.positions(tail_name)

    from_host = works & (sender >= 0)
    host_switch = np.full(len(hosts), -1)
    host_switch[sender[from_host]] = head[from_host]
    host_rate = np.zeros(len(hosts))
    host_rate[sender[from_host]] = rate[from_host]

    # `rank_by` numbers the connections that have the same tail and head from 0, giving their lanes.
    between_switches = np.flatnonzero((tail >= 0) & (head >= 0))
    lane = rank_by(tail[between_switches] * len(switches) + head[between_switches])
    is_working = works[between_switches]
    working = between_switches[is_working]

    return Cabling(
        switches=switches,
        tail=tail[working],
        head=head[working],
        lane=lane[is_working],
        rate=rate[working],
        hosts=hosts,
        host_switch=host_switch,
        host_rate=host_rate,
        servers=server_ports(graph),
    )
