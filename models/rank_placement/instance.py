"""The instance of rank placement: a fabric, a training job, and how the fabric routes."""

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
"""Sites times candidates times rails; each path takes about 40 bytes."""
MOST_ARCS = 200_000_000
"""Links times the job's leaves, up to which adaptive routing is balanced beyond `MOST_PATHS`."""

_HOSTS = ("workload", "training", "hosts")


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
    the groups, level by level. So it is with NVLink `domains`, which are then the first level.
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
        if isinstance(self.topology, Groups):
            names = traffic.hosts or tuple(self.topology.group_of)
            levels = [self.topology.group_of, *map(group_of, self.topology.further_groups)]
        elif self.topology.domains:
            names = tuple(self.cables.allocation.names)
            levels = [dict(zip(names, tier, strict=True)) for tier in self.cables.allocation.tree]
        else:
            return None
        if self.topology.domains:
            domain = {name: name for name in names} | group_of(self.topology.domains)
            distinct = dividing(map(level_of, [domain, *levels]), names)
            is_one_domain = len({domain[name] for name in names}) == 1
            levels = [domain] if is_one_domain else list(map(group_of, distinct))
        first, *further = ([level[name] for name in names] for level in levels)
        tree = sorted([first, *further], key=lambda groups: len(set(groups)))
        job = self._allocate(names, first, tree)
        others = (Grouping(replace(job, leaves=groups), traffic) for groups in further)
        return Grouping(job, traffic, tuple(others))

    @functools.cached_property
    def cables(self) -> Cables:
        """The job on a topology with cables."""
        assert not isinstance(self.topology, Groups)
        cabling = compile_cabling(self.topology)
        names, ports = cabling.job_ports(self.workload.training)
        tiers = Tiers.of(self.topology, cabling)
        pods, leaves = tiers.names_above(ports[:, 0])
        tables = None if self.routing == "adaptive" else self.topology.forwarding
        return Cables(self._allocate(names, leaves, (pods, leaves)), cabling, ports, tables, tiers)

    def _allocate(
        self, names: Sequence[str], leaves: Sequence[str], tree: Sequence[Sequence[str]]
    ) -> Allocation:
        traffic = self.workload.training
        nodes = traffic.nodes or len(names)
        pool_of = {name: at for at, pool in enumerate(self.limits.pools) for name in pool}
        pool = np.array([pool_of.get(name, len(self.limits.pools)) for name in names])
        width = nodes // traffic.pipeline
        return Allocation(names, leaves, pool, nodes, width, phases(traffic, nodes), tree)

    @property
    def has_stages(self) -> bool:
        """Whether the stage of each position is known; listed flows alone do not tell it."""
        return self.workload.training.pipeline > 1 or not self.workload.training.flows

    def summary(self) -> str:
        """Return for example `96 of 109 nodes on 8 leaves, 4 stages`."""
        job = self.allocation
        chosen = f"{job.nodes:,} of " if job.nodes < len(job.names) else ""
        nouns = ("group", "groups") if self.grouping else ("leaf", "leaves")
        leaves = counted(len(set(job.leaves)), *nouns)
        stages = counted(job.nodes // job.width, "stage")
        if not self.has_stages:
            stages = "listed flows"
        return f"{chosen}{counted(len(job.names), 'node')} on {leaves}, {stages}"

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
        servers = dict.fromkeys(topology.group_of, range(1))
        yield from (
            list(topology.issues())
            or list(check_training(self.workload.training, servers))
            or list(self._check_pools(servers))
        )

    def _check_pools(self, servers: Mapping[str, Container[Any]]) -> Iterator[Issue]:
        seen: set[str] = set()
        for at, pool in enumerate(self.limits.pools):
            loc = ("limits", "pools", at)
            for name in [name for name in pool if name not in servers][:1]:
                yield unknown_node(loc, name, "server", Naming(list(servers), "server"))
            for name in [name for name in pool if name in seen][:1]:
                message, fix = f"`{name}` is in two pools", "List each node in one pool."
                yield Issue(code="name-repeated", loc=loc, message=message, fix=fix)
            seen.update(pool)

    def _check_paths(self) -> Iterator[Issue]:
        cables, names = self.cables, self.allocation.names
        code, remove = "placement-no-path", "Remove it from `hosts`."
        if self.routing == "tables" and cables.forwarding is None:
            message = "`routing: tables` needs `topology.forwarding`"
            fix = "Import the fabric with `--option tables=FILE`, or set `routing: adaptive`."
            yield Issue(code="missing-key", loc=("routing",), message=message, fix=fix)
            return
        for node, rail in np.argwhere(cables.switch < 0)[:1]:
            message = f"port {rail} of `{names[node]}` has no working cable"
            yield Issue(code=code, loc=_HOSTS, message=message, fix=remove)
            return
        if cables.forwarding is None and cables.tiers.is_intact:
            return
        arcs = len(cables.cabling.rate) * len(np.unique(cables.switch))
        paths = len(cables.sites[0]) * cables.ports.size
        if paths > MOST_PATHS and (cables.forwarding is not None or arcs > MOST_ARCS):
            message = f"the candidates have {paths:,} paths; the limit is {MOST_PATHS:,}"
            fix = "List fewer `hosts`. `groups`, and an intact tree without tables, have no limit."
            yield Issue(code="out-of-range", loc=_HOSTS, message=message, fix=fix)
            return
        # All pairs of a rail are connected if every node reaches the first, and the first all.
        column = np.searchsorted(np.unique(cables.switch), cables.switch)
        hops = cables.balancer.hops
        is_apart = (hops[cables.switch, column[0]] < 0) | (hops[cables.switch[0], column] < 0)
        for node, rail in np.argwhere(is_apart)[:1]:
            message = f"no path connects `{names[node]}` with `{names[0]}` on port {rail}"
            yield Issue(code=code, loc=_HOSTS, message=message, fix="Remove one from `hosts`.")
            return
        try:
            _ = cables.routes
        except CapabilityError as error:
            message, _, fix = str(error).rpartition(". ")
            fix += " `routing: adaptive` needs no tables."
            yield Issue(code=code, loc=("topology", "forwarding"), message=message, fix=fix)
