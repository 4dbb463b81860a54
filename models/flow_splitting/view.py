"""Compiles a topology and a workload into the arrays that evaluators, bounds and solvers use.

Every form of workload becomes a tuple of distinct steps. Their flows are then mapped to the
switches at which they enter and leave the network, and traffic within a server is taken off it.
"""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.sidecar import Sidecar
from planner.models.flow_splitting.input.collectives import Phase, distinct_phases, tree_messages
from planner.models.flow_splitting.input.ranks import (
    channel_ports,
    host_switches,
    rank_hosts,
    rank_ports,
    runs_per_nic,
)
from planner.models.flow_splitting.input.sidecars import Rows, read_rows
from planner.models.flow_splitting.input.workload import (
    Collective,
    Demands,
    Flow,
    Limits,
    Workload,
)
from planner.models.flow_splitting.network.striping import Striping
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Pins, Step
from planner.models.topologies.fabrics.arrays import (
    ArcNetwork,
    Fabric,
    compile_fabric,
    compile_network,
    host_leaves,
)
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.hosts import HostNetwork, compile_hosts
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.rails import RailMap, compile_rails
from planner.models.topologies.fabrics.servers import (
    host_domains,
    job_ports,
    scale_up_rate,
    server_ports,
)
from planner.models.topologies.training_traffic import RINGS, phases, spread_rings

FEW_PAIRS = 1_000
"""Flows up to which all-pairs traffic on a graph is listed, so that its plan has subflows."""
MANY_PAIRS = 1_000_000
"""Flows above which all-pairs traffic is not listed to separate that within servers. Where a
server spans leaves, that share (under 1 % with 8 NICs, 7 % with 72) still counts on the links."""


@dataclass(frozen=True, eq=False)
class View:
    """The array form of an instance. Exactly one of `fabric` and `network` is set."""

    fabric: Fabric | None
    network: ArcNetwork | None
    steps: tuple[Step, ...]
    """Distinct steps; a graph without hosts has exactly one."""
    splitting: Literal["free", "equal", "whole"]
    unit: str
    """Unit of the objective: `s`, or `1` for normalised instances and rates on graphs."""
    limits: Limits | None = None
    """Subflow budgets; `None` if no plan could exceed one."""
    hosts: HostNetwork | None = None
    """On a graph with hosts, the mapping of its hosts and nodes to `network`."""
    is_steady: bool = False
    """Whether the traffic is rates instead of sizes."""
    plan_form: Literal["any", "paths", "amounts"] = "any"
    """What a subproblem on a graph is asked for: `paths` to be joined with those of other steps,
    or only `amounts`, for which saving subflows gains nothing."""
    per_target: bool = False
    """Whether a switch has one next hop per target; `splitting` is then `whole`."""
    may_hash: bool = False
    """Whether targets may also be left to ECMP. Its queue pairs split flows, so only the bounds of
    splittable flows hold, and `splitting` is `free`."""
    is_striped: bool = False
    """Whether planes are unfolded: hosts are NIC ports, and flows are stripes (`striping.py`)."""

    @property
    def objective(self) -> Literal["completion_time", "max_utilisation"]:
        """Name of the first objective."""
        is_timed = self.network is None or (self.hosts is not None and not self.is_steady)
        return "completion_time" if is_timed else "max_utilisation"

    @property
    def fully_pinned(self) -> "View":
        """The view in which no target is left to ECMP."""
        return replace(self, splitting="whole", may_hash=False) if self.may_hash else self

    @property
    def pins(self) -> Pins | None:
        """The pinned flows; a workload with pins has one step."""
        traffic = self.steps[0].traffic if self.steps else None
        return traffic.pins if isinstance(traffic, Flows) else None

    @property
    def has_latency(self) -> bool:
        """Whether this is a WAN with link latencies, which decide between equally loaded plans."""
        return self.network is not None and self.hosts is None and bool(self.network.latency.any())

    @property
    def has_route_lengths(self) -> bool:
        """Whether metric proofs give a length to each link of `Routes`."""
        return self.fabric is not None and (self.fabric.is_tiered or self.pins is not None)

    @property
    def nic_rates(self) -> FloatArray | None:
        """Rate[host] per direction; `None` where NICs have no rates."""
        if self.hosts is not None:
            return self.hosts.nic
        if self.fabric is None or self.fabric.nic_rates is None:
            return None
        return np.broadcast_to(self.fabric.nic_rates, len(self.fabric.host_leaf))

    def arc_ends(self) -> IntArray:
        """Return node[arc, 2] of `network`; a host's receiving half counts as its sending half."""
        assert self.network is not None
        ends = np.column_stack([self.network.tail, self.network.head])
        return ends if self.hosts is None else self.hosts.start[self.hosts.origin[ends]]


def compile_view(
    topology: LeafSpine | Graph,
    workload: Workload,
    *,
    normalised: bool,
    limits: Limits | None = None,
) -> View:
    """Return the array form of a validated topology and workload."""
    steps = _compile_steps(workload, topology, normalised=normalised)
    hosts = network = None
    if isinstance(topology, Graph) and topology.hosts:
        # Steady rates can overload the cable of a host like any other, so it stays an arc.
        hosts = compile_hosts(topology, fold=not workload.is_steady)
        network = hosts.network
        is_listed = workload.fluid or workload.splitting != "free"
        steps = tuple(_map_to_host_graph(step, hosts, is_listed=is_listed) for step in steps)
    elif isinstance(topology, Graph):
        network = compile_network(topology)
    if topology.rails:
        rails = compile_rails(topology, hosts)
        if workload.collective and runs_per_nic(workload.collective):
            rails = replace(rails, forward=False)  # Each ring or tree has its own NIC.
        steps = tuple(_map_to_rails(step, rails, scale_up_rate(topology)) for step in steps)
    elif topology.domains or any(collective.per_nic for collective in workload.collectives):
        server = host_domains(topology)
        steps = tuple(
            _separate_intra_server(step, server, scale_up_rate(topology)) for step in steps
        )
    per_target = workload.routes != "per_flow"
    splitting = "whole" if per_target else workload.splitting
    return View(
        fabric=compile_fabric(topology) if isinstance(topology, LeafSpine) else None,
        network=network,
        steps=steps,
        splitting=splitting,
        unit="1" if normalised or workload.is_steady else "s",
        limits=None if limits == Limits() or splitting == "whole" else limits,
        hosts=hosts,
        is_steady=workload.is_steady,
        per_target=per_target,
    )


def with_stripes(view: View, topology: LeafSpine) -> View:
    """Return the view with striped flows; unchanged if a flow has no path, which it then proves."""
    striping = Striping(topology)
    steps = []
    for step in view.steps:
        if (striped := striping.of(step)) is None:
            return view
        steps.append(striped)
    return replace(view, fabric=striping.fabric, steps=tuple(steps), is_striped=True)


def _map_to_host_graph(step: Step, hosts: HostNetwork, *, is_listed: bool) -> Step:
    """Return the step in the network of a graph with hosts.

    Each end of a flow is given as a host or, where that is -1, as a node of the graph.
    """
    traffic = step.traffic
    if isinstance(traffic, AllPairs) and not is_listed and len(traffic) > FEW_PAIRS:
        node = hosts.node[traffic.host]
        if (hosts.start[node] == hosts.end[node]).all():
            return replace(step, traffic=replace(traffic, leaf=hosts.start[node]))
    flows = step.flows
    source = np.where(flows.source_host < 0, flows.source, hosts.node[flows.source_host])
    target = np.where(flows.target_host < 0, flows.target, hosts.node[flows.target_host])
    host = np.full(len(hosts.start), -1)
    host[hosts.node] = np.arange(len(hosts.node))
    flows = replace(
        flows,
        source=hosts.start[source],
        target=hosts.end[target],
        source_host=host[source],
        target_host=host[target],
    )
    return replace(step, traffic=flows)


def _map_to_rails(step: Step, rails: RailMap, rate: float) -> Step:
    """Return the step with every flow starting at the leaf of the NIC that sends it."""
    flows = step.flows
    relay = rails.relays(flows.source_host, flows.target_host, flows.target)
    source = np.where(relay >= 0, rails.leaf[relay], flows.source)
    source = np.where((relay >= 0) & (relay == flows.target_host), flows.target, source)
    return _with_scale_up(step, replace(flows, source=source, relay=relay), rate)


def _separate_intra_server(step: Step, server: IntArray, rate: float) -> Step:
    """Return the step with the flows within a server[host] taken off NICs and fabric."""
    traffic = step.traffic
    if isinstance(traffic, AllPairs):
        traffic = replace(traffic, server=server[traffic.host])
        server_leaves = np.unique(np.column_stack([server[traffic.host], traffic.leaf]), axis=0)
        spans_leaves = len(server_leaves) > len(np.unique(server_leaves[:, 0]))
        if not spans_leaves or len(traffic) > MANY_PAIRS:
            inside = (traffic.ranks_in_server().max() - 1) * traffic.size
            return replace(step, traffic=traffic, scale_up_time=float(inside / rate))
    flows = step.flows
    sender, receiver = flows.source_host, flows.target_host
    is_inside = (sender >= 0) & (receiver >= 0) & (server[sender] == server[receiver])
    if not is_inside.any():
        return step
    source = np.where(is_inside, flows.target, flows.source)
    relay = np.where(is_inside, receiver, sender)
    return _with_scale_up(step, replace(flows, source=source, relay=relay), rate)


def _with_scale_up(step: Step, flows: Flows, rate: float) -> Step:
    """Return the step with these flows, and the time that they need within servers."""
    max_load = max(np.bincount(end + 1, flows.size)[1:].max(initial=0) for end in flows.scale_up())
    return replace(
        step, traffic=flows, scale_up_time=max(step.scale_up_time, float(max_load / rate))
    )


def _merge_jobs(workload: Workload, topology: LeafSpine | Graph, *, normalised: bool) -> Step:
    """Merge concurrent jobs into one step, in which a flow has the bytes of all its repeats."""
    rows, names, scale_up_time = [], list[str](), 0.0
    connections: list[int] = []
    for number, job in enumerate(workload.jobs):
        first = len(names)
        alone = job.alone(workload.gpus_per_nic, workload.counts_connections)
        for step in _compile_steps(alone, topology, normalised=normalised):
            job_flows = step.flows
            hosts, size = (
                (job_flows.source_host, job_flows.target_host),
                job_flows.size * step.repeat,
            )
            rows.append(
                (job_flows.source, job_flows.target, size, *hosts, np.full(len(job_flows), number))
            )
            connections += np.full(len(job_flows), step.connections).tolist()
            indices = range(len(names) - first, len(names) - first + len(job_flows))
            names += [f"{job.name}/{name}" for name in job_flows.names or indices]
            scale_up_time = max(scale_up_time, step.repeat * step.scale_up_time)
    source, target, size, sender, receiver, owner = map(np.concatenate, zip(*rows, strict=True))
    flows = Flows(source, target, size, sender, receiver, tuple(names), owner)
    per_flow = np.array(connections) if len(set(connections)) > 1 else max(connections, default=1)
    return Step("flows", 1, flows, scale_up_time, per_flow)


def _compile_steps(
    workload: Workload, topology: LeafSpine | Graph, *, normalised: bool
) -> tuple[Step, ...]:
    """Return the distinct steps of the workload; equal steps are one with a `repeat`.

    Both have passed their checks. Flows and demands are a single step. Zero entries and
    the diagonal of a demand matrix are no flows.
    """
    if workload.collective is not None:
        ranks_per_host = workload.ranks_per_host(workload.collective)
        return _collective_steps(workload.collective, topology, ranks_per_host)
    if workload.training is not None:
        return _training_steps(workload, topology)
    if workload.jobs:
        return (_merge_jobs(workload, topology, normalised=normalised),)
    if workload.flows:
        traffic = _flows_from_records(workload.flows, topology)
    elif workload.flow_table is not None:
        traffic = _flows_from_table(workload.flow_table, topology, normalised=normalised)
    elif workload.demands is not None:
        traffic = _flows_from_demands(workload.demands, topology, normalised=normalised)
    else:
        raise ValueError("the workload is empty; run cross_check first")
    return (Step(label="demands" if workload.demands else "flows", repeat=1, traffic=traffic),)


def _collective_steps(
    collective: Collective, topology: LeafSpine | Graph, ranks_per_host: float
) -> tuple[Step, ...]:
    hosts, leaf = rank_hosts(collective, topology), host_switches(topology)
    ports = hosts[:, None]  # Host[member of the ring or tree, channel].
    nics = 1  # Of one member.
    if runs_per_nic(collective):
        servers = rank_ports(collective, topology)
        if len(servers) > 1:
            ports, nics = channel_ports(servers, topology), max(map(len, servers))
    members, channels = ports.shape
    gpus_per_nic = max(ranks_per_host, 1)
    hops_inside = 1 - 1 / (nics * gpus_per_nic)  # Hops of a channel within a server, per GPU.
    # Of the other algorithms, only a direct exchange sends more when GPUs share a NIC.
    ranks = round(len(hosts) * gpus_per_nic) if collective.algorithm == "ring" else len(hosts)
    gpu_pairs = max(1, round(ranks_per_host**2))  # Behind two NICs; each has its own connection.
    connections = {"ring": 2, "direct": gpu_pairs}.get(collective.algorithm, 1)

    def step(phase: Phase) -> Step:
        if phase.pattern == "all_pairs":
            pairs = AllPairs(hosts, leaf[hosts], phase.size * ranks_per_host)
            return Step(phase.label, phase.times, pairs, connections=connections)
        bytes_inside = hops_inside * phase.size
        if phase.pattern == "trees":
            sender, receiver = tree_messages(members)
            bytes_inside *= 4  # Two trees, each up and down the chain of a server's GPUs.
        else:
            sender, receiver = np.arange(members), phase.targets(members)
        source, target = ports[sender].ravel(), ports[receiver].ravel()
        sizes = np.full(len(source), phase.size / channels)
        flows = Flows(leaf[source], leaf[target], sizes, source, target)
        scale_up_time = bytes_inside / scale_up_rate(topology)
        return Step(phase.label, phase.times, flows, scale_up_time, connections)

    return tuple(map(step, distinct_phases(collective, ranks)))


def _training_steps(workload: Workload, topology: LeafSpine | Graph) -> tuple[Step, ...]:
    """Return a step per phase, in which port k sends to port k of a partner, or `across_rails`."""
    training = workload.training
    assert training is not None
    servers, ports = job_ports(server_ports(topology), training)
    leaf = host_switches(topology)
    rings = {"data", *(each.name for each in training.other if each.pattern == "ring")}
    # A context ring consists of sends, which keep to the NICs of their own GPUs.
    collectives = (rings | (RINGS & training.flows.keys())) - {"context"}
    all_to_alls = {"experts", *(each.name for each in training.other)} - rings
    duplicated = rings | collectives if workload.counts_connections else rings
    steps = []
    for between_nodes in phases(training, training.nodes or len(servers)):
        phase = between_nodes
        if topology.domains and phase.name in collectives:
            phase = spread_rings(phase, host_domains(topology)[ports[:, 0]])
        weights = phase.rail_weights(ports.shape[1])
        rails = np.count_nonzero(weights)
        peers = rails if training.across_rails and phase.name in all_to_alls else 1
        source = ports[phase.source, :rails].repeat(peers)
        target = np.tile(ports[phase.target, :rails], peers).ravel()
        sizes = np.repeat(phase.size * weights.max() / peers, rails * peers)
        flows = Flows(leaf[source], leaf[target], sizes, source, target)
        steps.append(Step(phase.name, 1, flows, connections=2 if phase.name in duplicated else 1))
    return tuple(steps)


def _flows_from_records(flows: Sequence[Flow], topology: LeafSpine | Graph) -> Flows:
    find = _end_finder(topology)
    ends = np.array([(*find(flow.source), *find(flow.target)) for flow in flows], dtype=np.int64)
    source, source_host, target, target_host = ends.T
    named = any(flow.name for flow in flows)
    names = tuple(flow.name or f"flow{number}" for number, flow in enumerate(flows))
    return Flows(
        source=source,
        target=target,
        size=np.array([flow.size for flow in flows]),
        source_host=source_host,
        target_host=target_host,
        names=names if named else None,
    )


def _end_finder(topology: LeafSpine | Graph) -> Callable[[str], tuple[int, int]]:
    """Return a function from a name to its leaf (or node) and its host (or -1)."""
    if not isinstance(topology, LeafSpine):
        nodes = topology.node_names()
        return lambda name: (_require_known(nodes.find(name)), -1)
    hosts, leaves = topology.host_names(), topology.leaf_names()
    leaf = host_leaves(topology)

    @functools.cache
    def find(name: str) -> tuple[int, int]:
        host = hosts.find(name)
        return (
            (int(leaf[host]), host) if host is not None else (_require_known(leaves.find(name)), -1)
        )

    return find


def _flows_from_table(sidecar: Sidecar, topology: LeafSpine | Graph, *, normalised: bool) -> Flows:
    names = topology.host_names() if isinstance(topology, LeafSpine) else topology.node_names()
    loc = ("workload", "flow_table")
    rows = read_rows(sidecar, loc, names, "host", normalised=normalised)
    if not isinstance(topology, LeafSpine):
        return _between_nodes(rows.source, rows.target, rows.size)
    leaf = host_leaves(topology)
    return Flows(leaf[rows.source], leaf[rows.target], rows.size, rows.source, rows.target)


def _flows_from_demands(
    demands: Demands, topology: LeafSpine | Graph, *, normalised: bool
) -> Flows:
    is_fabric = isinstance(topology, LeafSpine)
    names = topology.leaf_names() if isinstance(topology, LeafSpine) else topology.node_names()
    if demands.pairs:
        ends = [
            (_require_known(names.find(d.source)), _require_known(names.find(d.target)))
            for d in demands.pairs
        ]
        source, target = np.array(ends, dtype=np.int64).T
        size = np.array([d.size if d.size is not None else d.rate for d in demands.pairs])
        return _between_nodes(source, target, size.astype(np.float64))
    if demands.table is not None:
        loc, kind = ("workload", "demands", "table"), "leaf" if is_fabric else "node"
        rates = demands._rate_column
        rows = read_rows(demands.table, loc, names, kind, normalised=normalised, rates=rates)
        return _between_rows(rows)
    if demands.matrix is not None:
        matrix = np.array(demands.matrix, dtype=np.float64)
    else:
        matrix = np.full((len(names), len(names)), demands.uniform or 0.0)
    return _between_matrix(matrix)


def _between_matrix(matrix: FloatArray) -> Flows:
    sends = matrix > 0
    np.fill_diagonal(sends, val=False)
    source, target = np.broadcast_arrays(*np.indices(matrix.shape, sparse=True))
    return _between_nodes(source[sends], target[sends], matrix[sends])


def _between_rows(rows: Rows) -> Flows:
    keep = (rows.size > 0) & (rows.source != rows.target)
    return _between_nodes(rows.source[keep], rows.target[keep], rows.size[keep])


def _between_nodes(source: IntArray, target: IntArray, size: FloatArray) -> Flows:
    no_host = np.broadcast_to(-1, len(size))
    return Flows(source, target, size, source_host=no_host, target_host=no_host)


def _require_known(position: int | None) -> int:
    if position is None:
        raise ValueError("the workload names a node that does not exist; run cross_check first")
    return position
