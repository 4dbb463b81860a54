"""The instance of rank placement: a fabric, a training job, and how the fabric routes.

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
from planner.models.topologies.fabrics.unused import overridden_defaults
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
"""Limit on the stored paths, which take about 40 bytes each."""
MOST_ARCS = 200_000_000
"""Adaptive routing may exceed `MOST_PATHS` if (links) x (leaves of candidates) is at most this."""

_Level = dict[str, str]
"""A division of the nodes into groups, such as pods or leaves: the group of each node."""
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
        if isinstance(self.topology, Groups):
            names = self.workload.training.hosts or tuple(self.topology.group_of)
            # `group_of` inverts the user's lists {group: nodes} to {node: group}.
            levels = [self.topology.group_of, *map(group_of, self.topology.further_groups)]
        elif self.topology.domains:
            names = tuple(self.cables.allocation.names)
            pods_and_leaves = self.cables.allocation.tree
            levels = [dict(zip(names, groups, strict=True)) for groups in pods_and_leaves]
        else:
            return None

        if self.topology.domains:
            levels = _with_domains(group_of(self.topology.domains), levels, names)
        return self._grouping_on(levels, names)

    def _grouping_on(self, levels: list[_Level], names: Sequence[str]) -> Grouping:
        """Return the job on the candidates `names`, with a `Grouping` for each level.

        Orders are compared by the traffic on the first level, and each further level breaks ties.
        In the allocation of a level, its groups take the place of the leaves.
        """
        traffic = self.workload.training
        groups_by_level = [[level[name] for name in names] for level in levels]
        coarsest_first = sorted(groups_by_level, key=lambda groups: len(set(groups)))

        first, *further = groups_by_level
        job = self._allocate(names, leaves=first, tree=coarsest_first)
        tie_breakers = (Grouping(replace(job, leaves=groups), traffic) for groups in further)
        return Grouping(job, traffic, tuple(tie_breakers))

    @functools.cached_property
    def cables(self) -> Cables:
        """The job on a topology with cables."""
        assert not isinstance(self.topology, Groups)
        cabling = compile_cabling(self.topology)
        names, ports = cabling.job_ports(self.workload.training)
        tiers = Tiers.of(self.topology, cabling)

        # A candidate belongs to the pod and leaf of its first port.
        first_ports = ports[:, 0]
        pods, leaves = tiers.names_above(first_ports)
        tables = None if self.routing == "adaptive" else self.topology.forwarding
        job = self._allocate(names, leaves, tree=(pods, leaves))
        return Cables(allocation=job, cabling=cabling, ports=ports, forwarding=tables, tiers=tiers)

    def _allocate(
        self, names: Sequence[str], leaves: Sequence[str], tree: Sequence[Sequence[str]]
    ) -> Allocation:
        """Return the job on the candidates `names`.

        `leaves[candidate]` is its leaf switch or group. `tree[level][candidate]` is its pod, leaf
        or group on each level, from the top down.
        """
        traffic = self.workload.training
        nodes = traffic.nodes or len(names)  # By default, the job takes all candidates.

        pool_of = {name: index for index, pool in enumerate(self.limits.pools) for name in pool}
        unlisted_pool = len(self.limits.pools)
        pool = np.array([pool_of.get(name, unlisted_pool) for name in names])
        return Allocation(
            names=names,
            leaves=leaves,
            pool=pool,
            nodes=nodes,
            width=nodes // traffic.pipeline,
            phases=phases(traffic, nodes),
            tree=tree,
        )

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

    def _unused(self) -> Iterator[tuple[str, str]]:
        if not isinstance(self.topology, Groups):
            yield from overridden_defaults(self.topology)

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

        # The checks need the ports of each server, which groups do not state.
        single_port = range(1)
        servers = dict.fromkeys(topology.group_of, single_port)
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
        has_tables = cables.forwarding is not None
        if self.routing == "tables" and not has_tables:
            message = "`routing: tables` needs `topology.forwarding`"
            fix = "Import the fabric with the option `tables`, or set `routing: adaptive`."
            yield Issue(code="missing-key", loc=("routing",), message=message, fix=fix)
            return

        issue = _uncabled_port(cables, self.allocation.names)

        # A tree with all its links is connected, and adaptive routing on it needs no paths.
        if issue is None and (has_tables or not cables.tiers.is_intact):
            issue = (
                _too_many_paths(cables)
                or _disconnected_port(cables, self.allocation.names)
                or _broken_table(cables)
            )
        if issue is not None:
            yield issue


def _uncabled_port(cables: Cables, names: Sequence[str]) -> Issue | None:
    """Return an error for the first port of a candidate that leads to no switch."""
    # `cables.switch[candidate, rail]` is the switch of a port; negative if it has none.
    uncabled_ports = np.argwhere(cables.switch < 0)
    if not len(uncabled_ports):
        return None

    node, rail = uncabled_ports[0].tolist()
    message = f"port {rail} of `{names[node]}` has no working cable"
    fix = "Remove it from `hosts`."
    return Issue(code="placement-no-path", loc=_HOSTS, message=message, fix=fix)


def _too_many_paths(cables: Cables) -> Issue | None:
    """Return an error if the routes between the candidates would need too much memory."""
    # Nodes with the same switches form a *site*, and share one path to each port of each candidate.
    paths = len(cables.sites.switches) * cables.ports.size
    if paths <= MOST_PATHS:
        return None

    link_count = len(cables.cabling.rate)
    leaf_count = len(np.unique(cables.switch))
    is_adaptive = cables.forwarding is None
    if is_adaptive and link_count * leaf_count <= MOST_ARCS:
        return None

    message = f"the candidates have {paths:,} paths; the limit is {MOST_PATHS:,}"
    fix = "List fewer `hosts`. `groups`, and an intact tree without tables, have no limit."
    return Issue(code="out-of-range", loc=_HOSTS, message=message, fix=fix)


def _disconnected_port(cables: Cables, names: Sequence[str]) -> Issue | None:
    """Return an error for the first port without a path to or from the first candidate.

    If there is none, every pair of nodes is connected on every rail.
    """
    # The columns of `hops` are the candidates' leaves, in ascending order.
    hops = cables.balancer.hops
    switch = cables.switch  # [candidate, rail], as are the arrays below.
    column = np.searchsorted(np.unique(switch), switch)
    hops_to_first = hops[switch, column[0]]
    hops_from_first = hops[switch[0], column]

    disconnected_ports = np.argwhere((hops_to_first < 0) | (hops_from_first < 0))
    if not len(disconnected_ports):
        return None

    node, rail = disconnected_ports[0].tolist()
    message = f"no path connects `{names[node]}` with `{names[0]}` on port {rail}"
    fix = "Remove one from `hosts`."
    return Issue(code="placement-no-path", loc=_HOSTS, message=message, fix=fix)


def _broken_table(cables: Cables) -> Issue | None:
    """Return an error if the forwarding tables lack a path between two candidates."""
    try:
        _ = cables.routes  # Computing the routes follows the tables.
    except CapabilityError as error:
        message = str(error).removesuffix(".")
        fix = "`routing: adaptive` needs no tables."
        loc = ("topology", "forwarding")
        return Issue(code="placement-no-path", loc=loc, message=message, fix=fix)
    return None


def _with_domains(
    listed_domains: _Level, levels: list[_Level], names: Sequence[str]
) -> list[_Level]:
    """Return the NVLink domains as the first level, followed by those `levels` that matter."""
    # A node in no listed domain is a domain of its own.
    domain_of = {name: name for name in names} | listed_domains
    if len({domain_of[name] for name in names}) == 1:  # No traffic leaves a single domain.
        return [domain_of]
    return _without_redundant([domain_of, *levels], names)


def _without_redundant(levels: list[_Level], names: Sequence[str]) -> list[_Level]:
    """Drop each level that puts all `names` in one group, or groups them as an earlier one does."""
    nodes_by_group = map(level_of, levels)
    return [group_of(kept) for kept in dividing(nodes_by_group, names)]
