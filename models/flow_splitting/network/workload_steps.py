"""Compiles a workload into steps: sets of concurrent flows, each with a number of repeats.

`compile_steps` accepts every form of workload. Listed flows, demands and concurrent jobs become one
step. A collective or a training job becomes one step for each distinct phase of its communication.

A flow records both the switch and the host at each of its ends. A host is one NIC, so a server with
eight NICs has eight hosts, which are also called its ports. Rail k connects port k of every server.
The host is -1 if the user named only the switch: a leaf of a fabric, or a node of a graph.

The traffic of a step is either listed flow by flow (`Flows`), or is an implicit all-to-all
(`AllPairs`), which lists only its ranks. ECMP hashes each of a flow's connections independently, so
a step also records how many connections NCCL opens per flow. Its `scale_up_time` is the time that
it needs on the scale-up links (NVLink) within a server.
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
from planner.models.topologies.fabrics.arrays import (
    host_leaves,
)
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import (
    host_domains,
    job_ports,
    scale_up_rate,
    server_ports,
)
from planner.models.topologies.training_traffic import RINGS, phases, spread_rings


def compile_steps(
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
