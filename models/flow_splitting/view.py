"""Compiles a topology and a workload into the arrays that evaluators, bounds and solvers use.

`compile_view` works in three stages:

1. Every form of workload (flows, demands, a collective, a training job or concurrent jobs) becomes
   a tuple of distinct steps. A step is a set of concurrent flows with a number of repeats.
2. Each flow is mapped to the switches at which it enters and leaves the network.
3. Traffic within a server is taken off the network. It uses the scale-up links (NVLink) instead,
   whose time is a lower bound on that of the step.

The network is either a fabric (leaves and spines) or a general graph. A host is one NIC, so a
server with eight NICs has eight hosts, which are also called its ports. A flow records both the
switch and the host at each of its ends. The host is -1 if the user named only the switch.

The traffic of a step is either listed flow by flow (`Flows`), or is an implicit all-to-all
(`AllPairs`), which lists only its ranks. ECMP hashes each of a flow's connections independently, so
a step also records how many connections NCCL opens per flow.

On a graph, no path may lead through a host. A host with a single cable is therefore folded into its
switch, and the cable's rate becomes its NIC rate. Any other host becomes two vertices, of which one
only sends and one only receives. The user's graph is said to have nodes, and the resulting network
vertices.
"""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.sidecar import Sidecar
from planner.models.flow_splitting.input.collectives import (
    Phase,
    algorithm_ranks,
    distinct_phases,
    tree_messages,
)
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
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, PerFlow, Pins, Step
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
"""Flows above which all-pairs traffic stays implicit even if a server spans several leaves. The
flows within such a server (under 1 % with 8 NICs, 7 % with 72) then count as load on the fabric."""


@dataclass(frozen=True, eq=False)
class View:
    """The array form of an instance. Exactly one of `fabric` and `network` is set."""

    fabric: Fabric | None
    network: ArcNetwork | None
    steps: tuple[Step, ...]
    """Distinct steps; a graph without hosts has exactly one."""
    splitting: Literal["free", "equal", "whole"]
    """Whether a flow may be split into subflows of any size, of equal size, or not at all."""
    unit: str
    """Unit of the objective: `s`, or `1` for normalised instances and rates on graphs."""
    limits: Limits | None = None
    """Subflow budgets; `None` if no plan could exceed one."""
    hosts: HostNetwork | None = None
    """On a graph with hosts, the mapping of its hosts and nodes to `network`."""
    is_steady: bool = False
    """Whether the traffic is rates instead of sizes."""
    plan_form: Literal["any", "paths", "amounts"] = "any"
    """The form of plan that a subproblem on a graph must return. `paths` can be joined with those
    of other steps. With `amounts` only the arc loads are used, so the subflows need not be few."""
    per_target: bool = False
    """Whether a switch has one next hop per target; `splitting` is then `whole`."""
    may_hash: bool = False
    """Whether, with `per_target`, a plan may leave some targets to ECMP instead of fixing their
    next hop. ECMP spreads a flow's queue pairs over several paths, so `splitting` is then `free`:
    a bound for unsplittable flows would not hold."""
    is_striped: bool = False
    """Whether each flow is divided equally among the planes, the parallel copies of the fabric.
    Each share (stripe) is then a flow of its own, and a NIC counts as one host per plane."""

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
        """The flows whose spine or path the user has fixed; such a workload has one step."""
        traffic = self.steps[0].traffic if self.steps else None
        return traffic.pins if isinstance(traffic, Flows) else None

    @property
    def has_latency(self) -> bool:
        """Whether this is a WAN with link latencies, which decide between equally loaded plans."""
        return self.network is not None and self.hosts is None and bool(self.network.latency.any())

    @property
    def has_route_lengths(self) -> bool:
        """Whether an LP dual bound on the fabric needs a length (dual variable) for every link.

        This is so with core switches, planes or pins. Otherwise, similar links share a length.
        """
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
        """Return the tail and head of each arc as vertex[arc, 2], with one vertex for each host."""
        assert self.network is not None
        ends = np.column_stack([self.network.tail, self.network.head])
        if self.hosts is None:
            return ends

        # `origin` maps a vertex to its node of the graph, and `start` maps a node to its sending
        # vertex. Both vertices of a host thus become the sending one.
        graph_nodes = self.hosts.origin[ends]
        return self.hosts.start[graph_nodes]


def compile_view(
    topology: LeafSpine | Graph,
    workload: Workload,
    *,
    normalised: bool,
    limits: Limits | None = None,
) -> View:
    """Return the array form of a validated topology and workload.

    `normalised` says that sizes and rates have no units.
    """
    steps = _compile_steps(workload, topology, normalised=normalised)

    hosts = network = None
    if isinstance(topology, Graph) and topology.hosts:
        # A steady workload gives rates instead of sizes. These can overload a host's cable like any
        # other link, so no host is folded then.
        hosts = compile_hosts(topology, fold=not workload.is_steady)
        network = hosts.network

        # The fluid simulation and restrictions on splitting need the paths of every single flow.
        is_listed = workload.fluid or workload.splitting != "free"
        steps = tuple(_map_to_host_graph(step, hosts, is_listed=is_listed) for step in steps)
    elif isinstance(topology, Graph):
        network = compile_network(topology)

    # Take the traffic within servers off the network. Rail k connects the k-th NIC of every server.
    # With `rails.forward`, a server also hands each outgoing flow to its NIC on the target's rail.
    if topology.rails:
        rails = compile_rails(topology, hosts)
        if workload.collective and runs_per_nic(workload.collective):
            rails = replace(rails, forward=False)  # Each ring or tree has its own NIC.
        steps = tuple(_map_to_rails(step, rails, scale_up_rate(topology)) for step in steps)
    elif topology.domains or any(collective.per_nic for collective in workload.collectives):
        # Without rails, servers are taken into account only if the topology has NVLink domains,
        # each of which counts as one server, or if a collective has NCCL's traffic (`per_nic`).
        server = host_domains(topology)
        steps = tuple(
            _separate_intra_server(step, server, scale_up_rate(topology)) for step in steps
        )

    # A switch with one next hop per target cannot split a flow, and unsplit flows need no budget.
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
    """Return the view in which each flow is divided equally among the planes of the fabric.

    If some flow has no path, the view is returned unchanged, and infeasibility is proved on it.
    """
    striping = Striping(topology)
    steps = []
    for step in view.steps:
        striped = striping.of(step)
        if striped is None:
            return view
        steps.append(striped)
    return replace(view, fabric=striping.fabric, steps=tuple(steps), is_striped=True)


def _map_to_host_graph(step: Step, hosts: HostNetwork, *, is_listed: bool) -> Step:
    """Return the step with the ends of its flows mapped to vertices of `hosts.network`.

    `is_listed` forces all-pairs traffic to be listed flow by flow.
    """
    # An implicit all-to-all has a single switch per rank, so each rank must send and receive at the
    # same vertex. `start` and `end` give these two vertices[node], which are equal for a host that
    # is folded into its switch.
    traffic = step.traffic
    if isinstance(traffic, AllPairs) and not is_listed and len(traffic) > FEW_PAIRS:
        node = hosts.node[traffic.host]
        if (hosts.start[node] == hosts.end[node]).all():
            return replace(step, traffic=replace(traffic, leaf=hosts.start[node]))

    # Each end of a flow is given as a host or, where the host is -1, as a node of the graph.
    flows = step.flows
    source_node = np.where(flows.source_host < 0, flows.source, hosts.node[flows.source_host])
    target_node = np.where(flows.target_host < 0, flows.target, hosts.node[flows.target_host])

    host_of_node = np.full(len(hosts.start), -1)
    host_of_node[hosts.node] = np.arange(len(hosts.node))
    flows = replace(
        flows,
        source=hosts.start[source_node],
        target=hosts.end[target_node],
        source_host=host_of_node[source_node],
        target_host=host_of_node[target_node],
    )
    return replace(step, traffic=flows)


def _map_to_rails(step: Step, rails: RailMap, rate: float) -> Step:
    """Return the step with every flow starting at its relay's leaf; `rate` is the scale-up rate.

    A flow's relay is the host of the sending server to which it is first handed over the scale-up
    links, or else the sender itself. It is -1 for a flow that starts at a leaf.
    """
    flows = step.flows
    relay = rails.relays(flows.source_host, flows.target_host, flows.target)
    has_relay = relay >= 0
    source = np.where(has_relay, rails.leaf[relay], flows.source)

    # A flow that is handed directly to its target never enters the fabric.
    is_inside = has_relay & (relay == flows.target_host)
    source = np.where(is_inside, flows.target, source)
    return _with_scale_up(step, replace(flows, source=source, relay=relay), rate)


def _separate_intra_server(step: Step, server: IntArray, rate: float) -> Step:
    """Return the step with the flows within a server taken off the NICs and the fabric.

    `server` is server[host], and `rate` is the scale-up rate.
    """
    # All-pairs traffic can stay implicit if each server lies below a single leaf, because its
    # internal flows then load no fabric link anyway.
    traffic = step.traffic
    if isinstance(traffic, AllPairs):
        rank_server = server[traffic.host]
        traffic = replace(traffic, server=rank_server)
        server_leaf_pairs = np.unique(np.column_stack([rank_server, traffic.leaf]), axis=0)
        spans_leaves = len(server_leaf_pairs) > len(np.unique(rank_server))
        if not spans_leaves or len(traffic) > MANY_PAIRS:
            # A rank of the fullest server sends one flow to each other rank of that server.
            bytes_inside = (traffic.ranks_in_server().max() - 1) * traffic.size
            return replace(step, traffic=traffic, scale_up_time=float(bytes_inside / rate))

    flows = step.flows
    sender, receiver = flows.source_host, flows.target_host
    is_inside = (sender >= 0) & (receiver >= 0) & (server[sender] == server[receiver])
    if not is_inside.any():
        return step

    # An internal flow is handed directly to its receiver, and so starts at its target switch.
    source = np.where(is_inside, flows.target, flows.source)
    relay = np.where(is_inside, receiver, sender)
    return _with_scale_up(step, replace(flows, source=source, relay=relay), rate)


def _with_scale_up(step: Step, flows: Flows, rate: float) -> Step:
    """Return the step with these flows, and the time of their busiest scale-up link."""
    # `scale_up` gives the sending and the receiving host[flow] of the transfer within a server, or
    # -1 for a flow without one. Adding 1 collects those flows in bin 0, which is dropped.
    sent, received = (np.bincount(host + 1, flows.size)[1:] for host in flows.scale_up())
    max_load = max(sent.max(initial=0), received.max(initial=0))
    scale_up_time = max(step.scale_up_time, float(max_load / rate))
    return replace(step, traffic=flows, scale_up_time=scale_up_time)


def _merge_jobs(workload: Workload, topology: LeafSpine | Graph, *, normalised: bool) -> Step:
    """Merge concurrent jobs into one step, in which a flow has the bytes of all its repeats."""
    steps: list[Step] = []
    names: list[str] = []
    job_of_flow: list[IntArray] = []
    for number, job in enumerate(workload.jobs):
        alone = job.alone(workload.gpus_per_nic, workload.counts_connections)
        first = 0  # Unnamed flows are numbered through all steps of their job.
        for step in _compile_steps(alone, topology, normalised=normalised):
            count = len(step.flows)
            steps.append(step)
            job_of_flow.append(np.full(count, number))
            flow_names = step.flows.names or range(first, first + count)
            names += [f"{job.name}/{name}" for name in flow_names]
            first += count

    flows = Flows(
        source=np.concatenate([step.flows.source for step in steps]),
        target=np.concatenate([step.flows.target for step in steps]),
        size=np.concatenate([step.flows.size * step.repeat for step in steps]),
        source_host=np.concatenate([step.flows.source_host for step in steps]),
        target_host=np.concatenate([step.flows.target_host for step in steps]),
        names=tuple(names),
        job=np.concatenate(job_of_flow),
    )
    scale_up_time = max(0.0, *(step.repeat * step.scale_up_time for step in steps))
    return Step("flows", 1, flows, scale_up_time, _merged_connections(steps))


def _merged_connections(steps: Sequence[Step]) -> PerFlow:
    """Return the connections[flow] of the concatenated steps, or one count if all are equal."""
    connections: list[int] = []
    for step in steps:
        connections += np.full(len(step.flows), step.connections).tolist()

    if len(set(connections)) > 1:
        return np.array(connections)
    return max(connections, default=1)


def _compile_steps(
    workload: Workload, topology: LeafSpine | Graph, *, normalised: bool
) -> tuple[Step, ...]:
    """Return the distinct steps of the workload; equal steps are one with a `repeat`.

    The workload and the topology must be valid. Listed flows and demands are a single step.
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


def _ports_by_channel(
    collective: Collective, topology: LeafSpine | Graph, hosts: IntArray
) -> tuple[IntArray, int]:
    """Return the sending host[member, channel], and the most NICs that one member has.

    A channel is one of NCCL's copies of a ring or tree, and a member is a participant between
    which the collective sends over the network. If NCCL runs one channel per NIC across several
    servers, each server is a member: 4 servers with 8 NICs give the shape (4, 8). Otherwise there
    is one channel, and each of the collective's `hosts` is a member, which gives (32, 1).
    """
    if runs_per_nic(collective):
        servers = rank_ports(collective, topology)
        if len(servers) > 1:
            return channel_ports(servers, topology), max(map(len, servers))
    return hosts[:, None], 1


def _collective_steps(
    collective: Collective, topology: LeafSpine | Graph, ranks_per_host: float
) -> tuple[Step, ...]:
    """Return the distinct steps of a collective in which `ranks_per_host` GPUs share each NIC."""
    hosts = rank_hosts(collective, topology)
    leaf = host_switches(topology)
    ports, nics_per_member = _ports_by_channel(collective, topology, hosts)
    members, channels = ports.shape

    # A channel passes through all n GPUs of a member, and only the last of them sends to another
    # member. On average, the share (n - 1) / n of a GPU's bytes thus uses the scale-up links.
    gpus_per_nic = max(ranks_per_host, 1)
    gpus_per_member = nics_per_member * gpus_per_nic
    share_inside = 1 - 1 / gpus_per_member

    ranks = algorithm_ranks(collective, len(hosts), ranks_per_host)
    connections = 1
    if collective.algorithm == "ring":
        connections = 2  # NCCL duplicates every ring.
    elif collective.algorithm == "direct":
        # Each pair of the GPUs behind two NICs has its own connection.
        connections = max(1, round(ranks_per_host**2))

    def step_of(phase: Phase) -> Step:
        """Return the step of a phase, which repeats one pattern of messages of `phase.size`."""
        if phase.pattern == "all_pairs":
            # Each of the GPUs behind a NIC sends `phase.size` to every other NIC.
            pairs = AllPairs(hosts, leaf[hosts], phase.size * ranks_per_host)
            return Step(phase.label, phase.times, pairs, connections=connections)

        bytes_inside = share_inside * phase.size
        if phase.pattern == "trees":
            sender, receiver = tree_messages(members)
            bytes_inside *= 4  # Two trees, each up and down the chain of a server's GPUs.
        else:
            sender = np.arange(members)
            receiver = phase.targets(members)

        # Each message is divided equally among the channels.
        source = ports[sender].ravel()
        target = ports[receiver].ravel()
        sizes = np.full(len(source), phase.size / channels)
        flows = Flows(leaf[source], leaf[target], sizes, source, target)
        scale_up_time = bytes_inside / scale_up_rate(topology)
        return Step(phase.label, phase.times, flows, scale_up_time, connections)

    return tuple(map(step_of, distinct_phases(collective, ranks)))


def _training_steps(workload: Workload, topology: LeafSpine | Graph) -> tuple[Step, ...]:
    """Return one step for each communication phase of a training job.

    Port k of a server sends to port k of its partner. With `training.across_rails`, each port of
    an all-to-all instead sends an equal share to every port of the partner.
    """
    training = workload.training
    assert training is not None
    servers, ports = job_ports(server_ports(topology), training)  # ports is host[server, rail].
    leaf = host_switches(topology)

    # Phases are identified by name. `phases` generates the data-parallel ring ("data"), the
    # all-to-all of the experts ("experts"), and the rings and all-to-alls of `training.other`.
    # The input may also list phases flow by flow, and those with a name in `RINGS` are rings.
    generated_rings = {"data", *(other.name for other in training.other if other.pattern == "ring")}
    listed_rings = RINGS & training.flows.keys()
    all_to_alls = {"experts", *(other.name for other in training.other)} - generated_rings

    # All rings are NCCL collectives, except that of context parallelism, which consists of sends.
    ring_collectives = (generated_rings | listed_rings) - {"context"}

    # NCCL duplicates every ring, so its flows have two connections. This applies to the listed
    # ring collectives only under the option `counts_connections`, which a new solve switches on.
    duplicated = generated_rings
    if workload.counts_connections:
        duplicated = generated_rings | ring_collectives

    steps = []
    for between_nodes in phases(training, training.nodes or len(servers)):
        phase = between_nodes
        if topology.domains and phase.name in ring_collectives:
            # NCCL runs one copy of a ring per NIC, and the copies leave an NVLink domain through
            # different servers. A hop between two domains is therefore spread over these servers.
            domain_of_server = host_domains(topology)[ports[:, 0]]
            phase = spread_rings(phase, domain_of_server)

        # The first `rails` ports of a server send, each to `peers` ports of the partner.
        # `phase.size` is the mean over all ports. If only 2 of 8 ports send, for example, these
        # have the weight 4 and the others 0.
        weights = phase.rail_weights(ports.shape[1])
        rails = np.count_nonzero(weights)
        peers = rails if training.across_rails and phase.name in all_to_alls else 1
        sending_ports = ports[phase.source, :rails]  # [pair of servers, rail]
        receiving_ports = ports[phase.target, :rails]
        flow_size = phase.size * weights.max() / peers  # [pair of servers]

        # The flows are in the order [pair of servers, sending port, peer]. With two rails and two
        # peers, the ports 0, 0, 1, 1 of a server send to the ports 0, 1, 0, 1 of its partner.
        source = sending_ports.repeat(peers)
        target = np.tile(receiving_ports, peers).ravel()
        sizes = np.repeat(flow_size, rails * peers)

        flows = Flows(leaf[source], leaf[target], sizes, source, target)
        steps.append(Step(phase.name, 1, flows, connections=2 if phase.name in duplicated else 1))
    return tuple(steps)


def _flows_from_records(flows: Sequence[Flow], topology: LeafSpine | Graph) -> Flows:
    find = _end_finder(topology)
    ends = np.array([(*find(flow.source), *find(flow.target)) for flow in flows], dtype=np.int64)
    source, source_host, target, target_host = ends.T

    has_names = any(flow.name for flow in flows)
    names = tuple(flow.name or f"flow{number}" for number, flow in enumerate(flows))
    return Flows(
        source=source,
        target=target,
        size=np.array([flow.size for flow in flows]),
        source_host=source_host,
        target_host=target_host,
        names=names if has_names else None,
    )


def _end_finder(topology: LeafSpine | Graph) -> Callable[[str], tuple[int, int]]:
    """Return a function from a name to its leaf (or node) and its host (or -1)."""
    if not isinstance(topology, LeafSpine):
        nodes = topology.node_names()
        return lambda name: (_require_known(nodes.find(name)), -1)

    hosts = topology.host_names()
    leaves = topology.leaf_names()
    leaf = host_leaves(topology)

    @functools.cache
    def find(name: str) -> tuple[int, int]:
        host = hosts.find(name)
        if host is not None:
            return int(leaf[host]), host
        return _require_known(leaves.find(name)), -1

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
            (_require_known(names.find(pair.source)), _require_known(names.find(pair.target)))
            for pair in demands.pairs
        ]
        source, target = np.array(ends, dtype=np.int64).T
        size = np.array([pair.rate if pair.size is None else pair.size for pair in demands.pairs])
        return _between_nodes(source, target, size.astype(np.float64))

    if demands.table is not None:
        loc = ("workload", "demands", "table")
        kind = "leaf" if is_fabric else "node"
        rates = demands._rate_column
        rows = read_rows(demands.table, loc, names, kind, normalised=normalised, rates=rates)
        return _between_rows(rows)

    if demands.matrix is not None:
        matrix = np.array(demands.matrix, dtype=np.float64)
    else:
        matrix = np.full((len(names), len(names)), demands.uniform or 0.0)
    return _between_matrix(matrix)


def _between_matrix(matrix: FloatArray) -> Flows:
    """Return a flow for each positive entry of amount[source, target] off the diagonal."""
    sends = matrix > 0
    np.fill_diagonal(sends, val=False)
    source, target = np.broadcast_arrays(*np.indices(matrix.shape, sparse=True))
    return _between_nodes(source[sends], target[sends], matrix[sends])


def _between_rows(rows: Rows) -> Flows:
    """Return a flow for each row with a positive amount between two different nodes."""
    keep = (rows.size > 0) & (rows.source != rows.target)
    return _between_nodes(rows.source[keep], rows.target[keep], rows.size[keep])


def _between_nodes(source: IntArray, target: IntArray, size: FloatArray) -> Flows:
    """Return flows that start and end at leaves or nodes as a whole, not at hosts."""
    no_host = np.broadcast_to(-1, len(size))
    return Flows(source, target, size, source_host=no_host, target_host=no_host)


def _require_known(position: int | None) -> int:
    if position is None:
        raise ValueError("the workload names a node that does not exist; run cross_check first")
    return position
