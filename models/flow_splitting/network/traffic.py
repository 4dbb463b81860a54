"""Traffic as arrays: listed flows or an implicit all-to-all, and their demands and NIC loads.

The traffic of a `Step` is either `Flows`, with one array entry per flow, or `AllPairs`, which
describes an all-to-all without listing its quadratically many flows.

A flow enters and leaves the network at leaf switches (on a graph, at nodes), and crosses the fabric
if these differ. Before it is sent, a flow may be handed to another host of the same server, its
relay, over the scale-up links (NVLink).
"""

import functools
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import sum_by

Hops = Mapping[tuple[str, str], list[int]]
"""A path through a graph: the working parallel arcs between each two nodes, in order."""
PerFlow = int | IntArray
"""One count for all flows of a step, or count[flow]."""


@dataclass(frozen=True, eq=False)
class Pins:
    """Flows that have to use a given spine or path."""

    key: Mapping[int, str]
    """For each pinned flow, the name or pattern by which the input field `pin` selects it."""
    spine: IntArray
    """Spine[flow] on a fabric; -1 for any."""
    hops: Mapping[int, Hops]
    """The path on a graph, by pinned flow."""

    def arcs(self, flow: int) -> set[int]:
        """Return the arcs that a pinned flow may use."""
        return {arc for parallel in self.hops[flow].values() for arc in parallel}

    def shortest(self, flow: int, length: FloatArray) -> list[int]:
        """Return for each hop of a pinned flow its shortest parallel arc, by length[arc]."""
        return [min(arcs, key=length.__getitem__) for arcs in self.hops[flow].values() if arcs]


@dataclass(frozen=True, eq=False)
class Bars:
    """The links of a fabric that each class of flows must not use. Class 0 may use all."""

    of_flow: IntArray
    """Class[flow]."""
    links: BoolArray
    """Whether [class, link] is barred; links are numbered by `Routes`."""
    rules: tuple[tuple[str, ...], ...] = ((),)
    """By class, the paths of its `constraints`; only for bars that come from these."""

    @staticmethod
    def none(flows: int, links: int) -> "Bars":
        """Return the bars that allow every flow all links."""
        return Bars(np.zeros(flows, dtype=np.int64), np.zeros((1, links), dtype=bool))

    def take(self, selected: IntArray) -> "Bars | None":
        """Return the bars of some flows; `None` if they have none."""
        of_flow = self.of_flow[selected]
        return replace(self, of_flow=of_flow) if of_flow.any() else None

    def joined(self, other: "Bars") -> "Bars":
        """Return the bars that keep each flow off the links of both."""
        pair = self.of_flow * len(other.links) + other.of_flow
        pairs, of_flow = np.unique(np.append(0, pair), return_inverse=True)
        own, others = np.divmod(pairs, len(other.links))
        return Bars(of_flow[1:], self.links[own] | other.links[others])


@dataclass(frozen=True, eq=False)
class Flows:
    """Listed flows. All arrays have one entry per flow."""

    source: IntArray
    """Leaf (or node of a graph) the flow starts at."""
    target: IntArray
    """Leaf (or node of a graph) the flow ends at."""
    size: FloatArray
    """Bytes, or a plain number if the input has no units."""
    source_host: IntArray
    """Host the flow starts at; -1 where it starts at a leaf as a whole."""
    target_host: IntArray
    """Host the flow ends at; -1 where it ends at a leaf as a whole."""
    names: tuple[str, ...] | None = None
    """Names the user gave."""
    job: IntArray | None = None
    """Job the flow belongs to, where there are jobs."""
    phase: IntArray | None = None
    """Its index in `Step.phases`, where there are jobs."""
    relay: IntArray | None = None
    """The host of the sending server that the flow is handed to first. It is `source_host` if the
    flow is not handed on, and `target_host` if the flow stays within the server."""
    pins: Pins | None = None
    stripe_of: IntArray | None = None
    """If the workload's flows are divided equally among planes (parallel copies of the fabric),
    each share is listed as a flow. This is then the number of the flow that it came from."""
    bars: Bars | None = None
    """The links that `constraints` keep the flows off."""

    @property
    def has_bars(self) -> BoolArray:
        """Whether each flow must avoid some link, and therefore cannot be hashed."""
        return np.zeros(len(self), dtype=bool) if self.bars is None else self.bars.of_flow > 0

    @functools.cached_property
    def nics(self) -> tuple[IntArray, IntArray]:
        """Hosts whose NICs send and receive each flow; -1 for none."""
        if self.relay is None:
            return self.source_host, self.target_host
        within_server = self.relay == self.target_host
        sender = np.where(within_server, -1, self.relay)
        receiver = np.where(within_server, -1, self.target_host)
        return sender, receiver

    @functools.cached_property
    def busiest_nic_load(self) -> float:
        """The most bytes that one NIC sends or receives."""
        return float(max(load.max(initial=0.0) for load in host_loads(self, hosts=0)))

    def scale_up(self) -> tuple[IntArray, IntArray]:
        """Return the hosts between which each flow moves within a server; -1 for none."""
        relay = self.source_host if self.relay is None else self.relay
        is_direct = relay == self.source_host
        return np.where(is_direct, -1, self.source_host), np.where(is_direct, -1, relay)

    def __len__(self) -> int:
        return len(self.size)

    def take(self, selected: IntArray) -> "Flows":
        """Return the ends, sizes, relays and bars of some flows."""
        return Flows(
            source=self.source[selected],
            target=self.target[selected],
            size=self.size[selected],
            source_host=self.source_host[selected],
            target_host=self.target_host[selected],
            relay=None if self.relay is None else self.relay[selected],
            bars=None if self.bars is None else self.bars.take(selected),
        )

    @functools.cached_property
    def crossing_ids(self) -> IntArray:
        """Numbers of the flows that leave their leaf."""
        return np.flatnonzero(self.source != self.target)

    @functools.cached_property
    def crossing(self) -> tuple[IntArray, IntArray, FloatArray]:
        """Source, target and size of the flows that leave their leaf."""
        # If all flows cross, a slice avoids copying the arrays.
        selected = slice(None) if len(self.crossing_ids) == len(self) else self.crossing_ids
        return self.source[selected], self.target[selected], self.size[selected]

    @functools.cached_property
    def largest_first(self) -> list[int]:
        """The flows that leave their leaf, by descending size and then by source and target."""
        source, target, size = self.crossing
        order: list[int] = self.crossing_ids[np.lexsort((target, source, -size))].tolist()
        return order

    @functools.cached_property
    def degrees(self) -> tuple[IntArray, IntArray]:
        """Number of inter-leaf flows that each leaf sends and receives, without trailing zeros."""
        source, target, _ = self.crossing
        return np.bincount(source), np.bincount(target)

    @functools.cached_property
    def equal_size(self) -> float | None:
        """The common size of the flows that leave their leaf; `None` if there is no such size."""
        _, _, sizes = self.crossing
        if len(sizes) and (sizes == sizes[0]).all():
            return float(sizes[0])
        return None


@dataclass(frozen=True, eq=False)
class AllPairs:
    """Implicit all-to-all traffic: every rank sends `size` to every other rank.

    Flow numbers follow `list_flows`: by source rank, then by target rank, oneself left out.
    """

    host: IntArray
    """Host[rank]; no host twice."""
    leaf: IntArray
    """Leaf[rank]."""
    size: float
    server: IntArray | None = None
    """Server[rank], if ranks of one server reach each other without their NICs."""

    def __len__(self) -> int:
        return len(self.host) * (len(self.host) - 1)

    def ranks_in_server(self) -> IntArray:
        """Return for each rank the number of ranks in its server, itself included."""
        if self.server is None:
            return np.ones_like(self.host)
        return np.bincount(self.server)[self.server]

    def nic_loads(self) -> FloatArray:
        """Return the bytes that the NIC of each rank sends, and receives."""
        return np.asarray((len(self.host) - self.ranks_in_server()) * self.size, np.float64)

    @property
    def equal_size(self) -> float:
        """The common size of the flows, as in `Flows`."""
        return self.size

    def ranks_per_leaf(self, leaves: int) -> IntArray:
        """Return the number of ranks below each leaf."""
        return np.bincount(self.leaf, minlength=leaves)

    def ranks_of[Index: (int, IntArray)](self, flow: Index) -> tuple[Index, Index]:
        """Return the sending and the receiving rank of a flow, or of each in an array."""
        source, offset = divmod(flow, len(self.host) - 1)
        # Flow numbers skip the pair of a rank with itself.
        return source, offset + (offset >= source)

    def list_flows(self) -> Flows:
        """List every flow, sources first; for small numbers of ranks only."""
        ranks = len(self.host)
        source, target = np.divmod(np.arange(ranks * ranks), ranks)
        keep = source != target
        source, target = source[keep], target[keep]

        # A flow within a server is handed straight to its target. Any other flow is not handed on,
        # which is recorded by making the sender its relay.
        relay = None
        if self.server is not None:
            within_server = self.server[source] == self.server[target]
            relay = self.host[np.where(within_server, target, source)]
        return Flows(
            source=self.leaf[source],
            target=self.leaf[target],
            size=np.full(len(source), self.size),
            source_host=self.host[source],
            target_host=self.host[target],
            relay=relay,
        )


Traffic = Flows | AllPairs

LISTABLE = 4_000_000
"""All-pairs steps of at most this many flows may be listed; longer ones never are."""


class JobPhase(NamedTuple):
    """One of the steps that a concurrent job runs in order, with all its repeats."""

    job: int
    label: str
    scale_up_time: float
    """Time of its traffic within servers."""
    chain_time: float
    """Time in which its flows pass along the GPUs of a server, which is not listed as flows."""


@dataclass(frozen=True, eq=False)
class Step:
    """Flows that share the network; `repeat` steps of the workload look exactly like this one."""

    label: str
    repeat: int
    traffic: Traffic
    scale_up_time: float = 0.0
    """Time of the traffic within servers, a lower bound on the step's time under any routing."""
    connections: PerFlow = 1
    """The fewest connections that NCCL opens for a flow; ECMP hashes each on its own.

    A flow of a ring has two, because NCCL duplicates every ring (its source graph/connect.cc). A
    flow of a tree has one, because the duplicate is the second tree, whose flows are listed
    separately. Point-to-point traffic may get a single connection per peer (graph/paths.cc).
    """
    phases: tuple[JobPhase, ...] = ()
    """The phases of concurrent jobs, job by job. Without them, all flows start together."""

    @functools.cached_property
    def flows_by_phase(self) -> list[IntArray]:
        """The numbers of each phase's flows, in ascending order."""
        phase = self.flows.phase
        assert phase is not None
        ends = np.cumsum(np.bincount(phase, minlength=len(self.phases)))
        return np.split(np.argsort(phase, kind="stable"), ends[:-1])

    @functools.cached_property
    def phase_steps(self) -> tuple["Step", ...]:
        """Each phase as a step of its own."""
        return tuple(
            Step(
                label=phase.label,
                repeat=1,
                traffic=self.flows.take(flows),
                scale_up_time=phase.scale_up_time,
                connections=count_of(self.connections, flows),
            )
            for phase, flows in zip(self.phases, self.flows_by_phase, strict=True)
        )

    @functools.cached_property
    def phases_by_job(self) -> dict[int, list[int]]:
        """The indices of each job's phases, in order."""
        indices: dict[int, list[int]] = {}
        for index, phase in enumerate(self.phases):
            indices.setdefault(phase.job, []).append(index)
        return indices

    @functools.cached_property
    def flows(self) -> Flows:
        """The traffic, listed."""
        return self.traffic.list_flows() if isinstance(self.traffic, AllPairs) else self.traffic

    @functools.cached_property
    def between_nodes(self) -> Flows:
        """The traffic as listed flows, with an all-to-all merged into one per pair of switches."""
        if isinstance(self.traffic, Flows):
            return self.traffic
        demand = leaf_demand(self.traffic, int(self.traffic.leaf.max()) + 1)
        source, target = np.nonzero(demand)
        no_host = np.full(len(source), -1)
        return Flows(source, target, demand[source, target], no_host, no_host)


def count_of(counts: PerFlow, flow: IntArray) -> PerFlow:
    """Return the counts of the given flows."""
    return counts[flow] if isinstance(counts, np.ndarray) else counts


def leaf_demand(traffic: Traffic, leaves: int) -> FloatArray:
    """Return amount[source leaf, target leaf]; the diagonal is zero."""
    if isinstance(traffic, AllPairs):
        ranks = traffic.ranks_per_leaf(leaves).astype(float)
        demand: FloatArray = np.outer(ranks, ranks) * traffic.size
    else:
        # Sum the sizes by their flat index into the matrix.
        pair = traffic.source * leaves
        pair += traffic.target
        demand = sum_by(pair, traffic.size, leaves, leaves)
    np.fill_diagonal(demand, 0.0)
    return demand


def nic_load(traffic: Traffic) -> float:
    """Return the most bytes that one NIC sends or receives, including flows within its leaf."""
    if isinstance(traffic, AllPairs):
        return float(traffic.nic_loads().max())
    return traffic.busiest_nic_load


def host_loads(flows: Flows, hosts: int) -> tuple[FloatArray, FloatArray]:
    """Return the bytes that each host sends, and those it receives."""
    # `end` is the sending, and then the receiving, host of each flow; -1 if it uses no NIC.
    sent, received = (
        np.bincount(end[end >= 0], flows.size[end >= 0], hosts).astype(np.float64)
        for end in flows.nics
    )
    return sent, received


def crosses_fabric(traffic: Traffic) -> bool:
    """Return whether any flow leaves its leaf."""
    return crossing_count(traffic) > 0


def crossing_count(traffic: Traffic) -> int:
    """Return the number of flows that leave their leaf."""
    if isinstance(traffic, AllPairs):
        ranks_per_leaf = np.bincount(traffic.leaf)
        return int(len(traffic.leaf) ** 2 - (ranks_per_leaf**2).sum())
    return len(traffic.crossing_ids)
