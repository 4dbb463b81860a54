"""Compiles a workload into steps: sets of concurrent flows, each with a number of repeats.

`compile_steps` accepts every form of workload. Listed flows, demands and concurrent jobs become one
step. A collective or a training job becomes one step for each distinct phase of its communication.

A flow records both the switch and the host at each of its ends. A host is one NIC, so a server with
eight NICs has eight hosts, which are also called its ports. The host is -1 if the user named only
the switch: a leaf of a fabric, or a node of a graph.

A step also records the number of connections per flow, which ECMP hashes independently, and the
time that it needs on the scale-up links (NVLink) within a server.
"""

import functools
from collections.abc import Callable, Sequence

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
    Workload,
)
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, PerFlow, Step
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.leaf_spine_arrays import host_leaves
from planner.models.topologies.fabrics.servers import (
    host_domains,
    job_ports,
    scale_up_rate,
    server_ports,
)
from planner.models.topologies.training_traffic import RINGS, TrainingTraffic, phases, spread_rings
from planner.models.topologies.training_traffic import Phase as TrainingPhase

_RING_CONNECTIONS = 2
"""The connections of a flow in a ring, since NCCL duplicates every ring."""


def compile_steps(
    workload: Workload, topology: LeafSpine | Graph, *, normalised: bool
) -> tuple[Step, ...]:
    """Return the distinct steps of the workload; equal steps are one with a `repeat`.

    The workload and the topology must be valid. Listed flows and demands are a single step.
    """
    if workload.collective is not None:
        gpus_per_nic = workload.ranks_per_host(workload.collective)
        return _collective_steps(workload.collective, topology, gpus_per_nic)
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


def _merge_jobs(workload: Workload, topology: LeafSpine | Graph, *, normalised: bool) -> Step:
    """Merge concurrent jobs into one step, in which a flow has the bytes of all its repeats."""
    steps: list[Step] = []
    names: list[str] = []
    job_of_flow: list[IntArray] = []
    for number, job in enumerate(workload.jobs):
        alone = job.alone(workload.gpus_per_nic, workload.counts_connections)
        first = 0  # Unnamed flows are numbered through all steps of their job.
        for step in compile_steps(alone, topology, normalised=normalised):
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


def _collective_steps(
    collective: Collective, topology: LeafSpine | Graph, gpus_per_nic: float
) -> tuple[Step, ...]:
    """Return one step for each distinct phase of a collective.

    `gpus_per_nic` GPUs send through each NIC. It is below 1 if a GPU has several NICs.
    """
    hosts = rank_hosts(collective, topology)
    leaf = host_switches(topology)
    ports, nics_per_member = _ports_by_channel(collective, topology, hosts)
    members, channels = ports.shape
    connections = _collective_connections(collective, gpus_per_nic)

    # A channel passes through all n GPUs of a member, and only the last of them sends to another
    # member. On average, the share (n - 1) / n of a GPU's bytes thus uses the scale-up links.
    gpus_per_member = nics_per_member * max(gpus_per_nic, 1)
    scale_up_share = 1 - 1 / gpus_per_member

    def all_pairs_step(phase: Phase) -> Step:
        """Return the step in which each GPU sends `phase.size` bytes to every other NIC."""
        pairs = AllPairs(hosts, leaf[hosts], phase.size * gpus_per_nic)
        return Step(phase.label, phase.times, pairs, connections=connections)

    def message_step(phase: Phase) -> Step:
        """Return the step in which members send messages of `phase.size` bytes to each other."""
        scale_up_bytes = scale_up_share * phase.size
        if phase.pattern == "trees":
            sender, receiver = tree_messages(members)
            scale_up_bytes *= 4  # Two trees, each up and down the chain of a server's GPUs.
        else:
            sender = np.arange(members)
            receiver = phase.targets(members)

        # Each message is divided equally among the channels.
        source = ports[sender].ravel()
        target = ports[receiver].ravel()
        sizes = np.full(len(source), phase.size / channels)
        flows = Flows(leaf[source], leaf[target], sizes, source, target)
        scale_up_time = scale_up_bytes / scale_up_rate(topology)
        return Step(phase.label, phase.times, flows, scale_up_time, connections)

    # The number of ranks only sets the sizes and repeats of the messages.
    ranks = algorithm_ranks(collective, len(hosts), gpus_per_nic)
    return tuple(
        all_pairs_step(phase) if phase.pattern == "all_pairs" else message_step(phase)
        for phase in distinct_phases(collective, ranks)
    )


def _ports_by_channel(
    collective: Collective, topology: LeafSpine | Graph, hosts: IntArray
) -> tuple[IntArray, int]:
    """Return the sending host[member, channel], and the most NICs that one member has.

    A channel is one of NCCL's copies of a ring or tree. The members are the participants between
    which it crosses the network.
    """
    if runs_per_nic(collective):
        servers = rank_ports(collective, topology)
        if len(servers) > 1:
            # Each server is a member, with a channel per NIC: 4 servers with 8 NICs give (4, 8).
            return channel_ports(servers, topology), max(map(len, servers))

    # Each NIC is a member of the only channel: the same servers give the shape (32, 1).
    return hosts[:, None], 1


def _collective_connections(collective: Collective, gpus_per_nic: float) -> int:
    """Return the connections that NCCL opens for each flow of a collective."""
    if collective.algorithm == "ring":
        return _RING_CONNECTIONS
    if collective.algorithm == "direct":
        # Each pair of the GPUs behind two NICs has its own connection.
        return max(1, round(gpus_per_nic**2))
    return 1


def _training_steps(workload: Workload, topology: LeafSpine | Graph) -> tuple[Step, ...]:
    """Return one step for each communication phase of a training job."""
    training = workload.training
    assert training is not None
    servers, ports = job_ports(server_ports(topology), training)  # ports is host[server, port].
    leaf = host_switches(topology)

    steps = []
    for phase in phases(training, training.nodes or len(servers)):
        if topology.domains and _is_ring_collective(training, phase.name):
            # NCCL runs one copy of a ring per NIC, and the copies leave an NVLink domain through
            # different servers. A hop between two domains is therefore spread over these servers.
            domain_of_server = host_domains(topology)[ports[:, 0]]
            phase = spread_rings(phase, domain_of_server)

        crosses_rails = bool(training.across_rails) and _is_all_to_all(training, phase.name)
        flows = _flows_between_ports(phase, ports, leaf, crosses_rails=crosses_rails)
        connections = _training_connections(workload, training, phase.name)
        steps.append(Step(phase.name, 1, flows, connections=connections))
    return tuple(steps)


def _is_generated_ring(training: TrainingTraffic, name: str) -> bool:
    """Return whether the named phase is the data-parallel ring, or a ring of `training.other`."""
    other_rings = [other.name for other in training.other if other.pattern == "ring"]
    return name == "data" or name in other_rings


def _is_all_to_all(training: TrainingTraffic, name: str) -> bool:
    """Return whether the named phase is the all-to-all of the experts, or of `training.other`."""
    if _is_generated_ring(training, name):
        return False
    return name == "experts" or any(other.name == name for other in training.other)


def _is_ring_collective(training: TrainingTraffic, name: str) -> bool:
    """Return whether NCCL runs the named phase as a ring collective."""
    if name == "context":
        return False  # The ring of context parallelism consists of point-to-point sends.

    # The input may also list a ring flow by flow, under one of the names in `RINGS`.
    is_listed_ring = name in training.flows and name in RINGS
    return is_listed_ring or _is_generated_ring(training, name)


def _training_connections(workload: Workload, training: TrainingTraffic, name: str) -> int:
    """Return the connections of each flow in the named phase."""
    if _is_generated_ring(training, name):
        return _RING_CONNECTIONS

    # The option `counts_connections` extends this to the rings that are listed flow by flow.
    if workload.counts_connections and _is_ring_collective(training, name):
        return _RING_CONNECTIONS
    return 1


def _flows_between_ports(
    phase: TrainingPhase, ports: IntArray, leaf: IntArray, *, crosses_rails: bool
) -> Flows:
    """Split a phase's transfers between servers into flows between their ports.

    Port k of a server sends to port k of its partner, which is on the same rail. With
    `crosses_rails`, it instead sends an equal share to each active port of the partner.
    `ports` is host[server, port], and `leaf` gives the switch of each host.
    """
    # `phase.size` has the mean bytes per port of each transfer, but only the first ports may be
    # active. If 2 of 8 are, for example, the weights are [4, 4, 0, ...]: each sends 4 x the mean.
    port_weights = phase.rail_weights(ports.shape[1])
    active_ports = np.count_nonzero(port_weights)
    bytes_per_active_port = phase.size * port_weights.max()

    flows_per_port = active_ports if crosses_rails else 1
    bytes_per_flow = bytes_per_active_port / flows_per_port

    # With two active ports and two flows per port, the ports 0, 0, 1, 1 of a server send to the
    # ports 0, 1, 0, 1 of its partner.
    sending_ports = ports[phase.source, :active_ports]  # [transfer, port]
    receiving_ports = ports[phase.target, :active_ports]
    source = sending_ports.repeat(flows_per_port)
    target = np.tile(receiving_ports, flows_per_port).ravel()
    sizes = np.repeat(bytes_per_flow, active_ports * flows_per_port)
    return Flows(leaf[source], leaf[target], sizes, source, target)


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
