"""The instance of rank placement: a fabric, a training job, and how the fabric routes.

The job has a number of *positions*, the lines of its host file. Each is filled with one of the
*candidates*, the nodes that the job may use. Port k of every node forms *rail* k.

The instance is compiled in one of two ways. If the topology has links with rates, `cables` gives
the time of an order. If it only has groups of nodes, or has NVLink domains, `grouping` gives the
bytes that leave the groups. Both hold an `Allocation`, with the candidates and the job's traffic.
"""

import functools
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any, Literal

import numpy as np
from pydantic import Field

from planner.models.base.errors import CapabilityError, Issue
from planner.models.base.instance import Instance
from planner.models.base.readable import counted
from planner.models.base.record import Record
from planner.models.descriptions.hostlist import Hosts
from planner.models.descriptions.levels import dividing, group_of, level_of
from planner.models.rank_placement.allocation import Allocation
from planner.models.rank_placement.cables import Cables
from planner.models.rank_placement.groups import Grouping, Groups
from planner.models.rank_placement.tiers import Tiers
from planner.models.topologies.fabrics.cabling import check_cabling, compile_cabling
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine
from planner.models.topologies.fabrics.servers import job_notes
from planner.models.topologies.fabrics.validation import check_topology
from planner.models.topologies.fabrics.validation.training import check_training
from planner.models.topologies.naming import Naming, unknown_node
from planner.models.topologies.training_traffic import TrainingTraffic, phases

INPUT_ERRORS = {
    "placement-no-path": (
        "Two nodes that the job may use have no path, in the cables or in the forwarding tables.",
        "a table without an entry for `gpu07/2`",
        "Remove the node from `hosts`, or import the fabric and its tables again.",
    ),
}
MOST_PATHS = 10_000_000
"""Limit on the stored paths, which take about 40 bytes each. There is one to each port of each
candidate from each *site*, a set of nodes that have the same switches."""
MOST_ARCS = 200_000_000
"""Adaptive routing may exceed `MOST_PATHS` if (links) x (leaves of candidates) is at most this."""

_HOSTS = ("workload", "training", "hosts")
"""The path of the field that lists the candidates, for locating errors."""


class Workload(Record):
    """The traffic."""

    training: TrainingTraffic
    """The job. Its `hosts` are the candidates, and their order is the one to improve on."""


class Limits(Record):
    """Which node may take which position."""

    pools: tuple[Hosts, ...] = ()
    """Sets of interchangeable nodes, such as one per GPU type. Position i takes a node of the same
    pool as `hosts[i]`. Nodes that are not listed form one more pool."""


class RankPlacement(Instance):
    """Choose the nodes of a training job and their rank order.

    The objective is the communication time of a training step: the sum over its phases of the time
    that the busiest link or NIC needs. On `groups`, which have no rates, it is the traffic between
    the groups, level by level. With NVLink `domains` it is that traffic too, and the domains are
    the first level.
    """

    problem: Literal["rank_placement"]
    """Name of the problem in the catalog."""
    schema_version: Literal[1, 2]
    units: Literal["physical"] = "physical"
    """Quantities carry their unit."""
    topology: Annotated[LeafSpine | FatTree | Graph | Groups, Field(discriminator="kind")]
    """The network."""
    workload: Workload
    """The traffic."""
    routing: Literal["tables", "adaptive"] | None = None
    """`tables` follows `topology.forwarding`; `adaptive` balances flows over all shortest paths.
    If not given, `tables` where the topology has them."""
    limits: Limits = Limits()
    """Which node may take which position."""

    @functools.cached_property
    def allocation(self) -> Allocation:
        """The candidates and the job's phases."""
        return (self.grouping or self.cables).allocation

    @functools.cached_property
    def grouping(self) -> Grouping | None:
        """The job on `groups` or `domains`; `None` where the objective is a time."""
        traffic = self.workload.training

        # A *level* maps each candidate to its group. Orders are compared by the traffic on the
        # first level, and each further level breaks ties. `group_of` makes a level of the user's
        # lists, {group: nodes}.
        if isinstance(self.topology, Groups):
            names = traffic.hosts or tuple(self.topology.group_of)
            levels = [self.topology.group_of, *map(group_of, self.topology.further_groups)]
        elif self.topology.domains:
            names = tuple(self.cables.allocation.names)
            # The cables give two levels: `tree` has the pod of each candidate, then its leaf.
            levels = [dict(zip(names, tier, strict=True)) for tier in self.cables.allocation.tree]
        else:
            return None
        if self.topology.domains:
            levels = _with_domains(group_of(self.topology.domains), levels, names)

        # From here on, a level is a list with the group of each candidate. Each gets a `Grouping`,
        # in whose allocation the groups take the place of the leaves.
        first, *further = ([level[name] for name in names] for level in levels)
        coarsest_first = sorted([first, *further], key=lambda groups: len(set(groups)))
        job = self._allocate(names, first, coarsest_first)
        further_levels = (Grouping(replace(job, leaves=groups), traffic) for groups in further)
        return Grouping(job, traffic, tuple(further_levels))

    @functools.cached_property
    def cables(self) -> Cables:
        """The job on a topology with cables."""
        assert not isinstance(self.topology, Groups)
        cabling = compile_cabling(self.topology)
        names, ports = cabling.job_ports(self.workload.training)
        tiers = Tiers.of(self.topology, cabling)

        # `ports` is [candidate, rail]. A candidate belongs to the pod and leaf of its first port.
        first_ports = ports[:, 0]
        pods, leaves = tiers.names_above(first_ports)
        tables = None if self.routing == "adaptive" else self.topology.forwarding
        return Cables(self._allocate(names, leaves, (pods, leaves)), cabling, ports, tables, tiers)

    def _allocate(
        self, names: Sequence[str], leaves: Sequence[str], tree: Sequence[Sequence[str]]
    ) -> Allocation:
        """Return the job on the candidates `names`.

        `leaves[candidate]` is its leaf switch or group. `tree[level][candidate]` is its pod, leaf
        or group on each level, from the top down.
        """
        traffic = self.workload.training
        nodes = traffic.nodes or len(names)  # By default, the job takes all candidates.
        stage_width = nodes // traffic.pipeline

        pool_of = {name: index for index, pool in enumerate(self.limits.pools) for name in pool}
        unlisted_pool = len(self.limits.pools)
        pool = np.array([pool_of.get(name, unlisted_pool) for name in names])
        return Allocation(names, leaves, pool, nodes, stage_width, phases(traffic, nodes), tree)

    @property
    def has_stages(self) -> bool:
        """Whether pipeline stages are known. They are not if the job only lists its `flows`."""
        return self.workload.training.pipeline > 1 or not self.workload.training.flows

    def summary(self) -> str:
        """Return for example `96 of 109 nodes on 8 leaves, 4 stages`."""
        job = self.allocation
        nodes = counted(len(job.names), "node")
        if job.nodes < len(job.names):
            nodes = f"{job.nodes:,} of {nodes}"

        nouns = ("group", "groups") if self.grouping else ("leaf", "leaves")
        leaves = counted(len(set(job.leaves)), *nouns)
        stages = counted(job.nodes // job.width, "stage") if self.has_stages else "listed flows"
        return f"{nodes} on {leaves}, {stages}"

    def _notes_on_names(self, given: Mapping[str, Any]) -> Iterator[str]:
        """Yield which servers are not candidates, if the user has not listed the candidates."""
        if not isinstance(self.topology, Groups):
            yield from job_notes(self.cables.cabling.servers, self.workload.training)

    def cross_check(self) -> Iterator[Issue]:
        """Yield the errors of the first check that finds any; each relies on those before it."""
        topology = self.topology
        if self.topology.domains and self.routing:
            message = "with `domains` the objective is traffic, which no routing changes"
            yield Issue(code="one-of", loc=("routing",), message=message, fix="Keep one of them.")

        if isinstance(topology, Groups):
            yield from self._check_groups(topology)
            return
        yield from (
            list(check_topology(topology))
            or list(check_cabling(topology))
            or list(check_training(self.workload.training, topology))
            or list(self._check_pools(self.cables.cabling.servers))
            or list(self._check_paths())
        )

    def _check_groups(self, topology: Groups) -> Iterator[Issue]:
        if self.routing is not None:
            message = "`groups` have no cables to route over"
            fix = "Remove `routing`, or import the fabric's `ibnetdiscover` output."
            yield Issue(code="out-of-range", loc=("routing",), message=message, fix=fix)

        # The checks take the ports of each server. In a group, each counts as having one port.
        servers = dict.fromkeys(topology.group_of, range(1))
        yield from (
            list(topology.issues())
            or list(check_training(self.workload.training, servers))
            or list(self._check_pools(servers))
        )

    def _check_pools(self, servers: Mapping[str, Container[Any]]) -> Iterator[Issue]:
        """Yield the first unknown and the first repeated node of each pool."""
        seen: set[str] = set()
        for index, pool in enumerate(self.limits.pools):
            loc = ("limits", "pools", index)
            unknown = [name for name in pool if name not in servers]
            if unknown:
                yield unknown_node(loc, unknown[0], "server", Naming(list(servers), "server"))

            repeated = [name for name in pool if name in seen]
            if repeated:
                message = f"`{repeated[0]}` is in two pools"
                fix = "List each node in one pool."
                yield Issue(code="name-repeated", loc=loc, message=message, fix=fix)
            seen.update(pool)

    def _check_paths(self) -> Iterator[Issue]:
        """Yield the first reason why the traffic between the candidates cannot be routed."""
        cables = self.cables
        names = self.allocation.names
        code = "placement-no-path"
        has_tables = cables.forwarding is not None
        if self.routing == "tables" and not has_tables:
            message = "`routing: tables` needs `topology.forwarding`"
            fix = "Import the fabric with `--option tables=FILE`, or set `routing: adaptive`."
            yield Issue(code="missing-key", loc=("routing",), message=message, fix=fix)
            return

        # `cables.switch[candidate, rail]` is the switch of a port; negative if it has none.
        uncabled_ports = np.argwhere(cables.switch < 0)
        if len(uncabled_ports):
            node, rail = uncabled_ports[0]
            message = f"port {rail} of `{names[node]}` has no working cable"
            yield Issue(code=code, loc=_HOSTS, message=message, fix="Remove it from `hosts`.")
            return

        # A tree with all its links is connected, and adaptive routing on it needs no paths.
        if not has_tables and cables.tiers.is_intact:
            return

        leaves = np.unique(cables.switch)
        link_count = len(cables.cabling.rate)
        site_count = len(cables.sites.switches)
        arcs = link_count * len(leaves)
        paths = site_count * cables.ports.size
        if paths > MOST_PATHS and (has_tables or arcs > MOST_ARCS):
            message = f"the candidates have {paths:,} paths; the limit is {MOST_PATHS:,}"
            fix = "List fewer `hosts`. `groups`, and an intact tree without tables, have no limit."
            yield Issue(code="out-of-range", loc=_HOSTS, message=message, fix=fix)
            return

        # All pairs of a rail are connected if every node reaches the first node and back.
        hops = cables.balancer.hops  # [switch, index in `leaves`]; -1 without a path.
        leaf_index = np.searchsorted(leaves, cables.switch)  # [candidate, rail]
        # Both results are [candidate, rail]. The first candidate's row is broadcast to all.
        hops_to_first = hops[cables.switch, leaf_index[0]]
        hops_from_first = hops[cables.switch[0], leaf_index]
        disconnected_ports = np.argwhere((hops_to_first < 0) | (hops_from_first < 0))
        if len(disconnected_ports):
            node, rail = disconnected_ports[0]
            message = f"no path connects `{names[node]}` with `{names[0]}` on port {rail}"
            yield Issue(code=code, loc=_HOSTS, message=message, fix="Remove one from `hosts`.")
            return

        # Computing the routes follows the tables. The last sentence of its error is the fix.
        try:
            _ = cables.routes
        except CapabilityError as error:
            message, _, fix = str(error).rpartition(". ")
            fix += " `routing: adaptive` needs no tables."
            yield Issue(code=code, loc=("topology", "forwarding"), message=message, fix=fix)


def _with_domains(
    listed_domains: dict[str, str], levels: list[dict[str, str]], names: Sequence[str]
) -> list[dict[str, str]]:
    """Put the NVLink domains before `levels`, each of which maps a node to its group."""
    # A node in no listed domain is a domain of its own.
    domain_of = {name: name for name in names} | listed_domains
    if len({domain_of[name] for name in names}) == 1:  # No traffic leaves a single domain.
        return [domain_of]

    # `dividing` drops the levels that have one group, or the same groups as an earlier level. It
    # takes them as {group: nodes}, to which `level_of` converts and from which `group_of` returns.
    as_node_lists = map(level_of, [domain_of, *levels])
    return list(map(group_of, dividing(as_node_lists, names)))
