"""Inter-node traffic of a training plan, as `workload.training` of the network problems.

If stages and process groups line up with the nodes, `training_traffic` describes the job by
parallelism degrees and message sizes. Otherwise it lists node-to-node flows. It refuses the plans
that neither form can express.

Throughout, `ports` is the number of NICs of a node, and sizes are bytes per NIC and iteration.
"""

import math

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.costs.traffic import Sent
from planner.models.heterogeneous_training.costs.places import clusters_of
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.traffic.as_flows import traffic_as_flows
from planner.models.heterogeneous_training.simulation.traffic.by_degrees import (
    between_nodes,
    traffic_by_degrees,
)
from planner.models.heterogeneous_training.simulation.traffic.per_gpu import (
    NodeGpus,
    gpu_traffic,
    gpu_traffic_with_domains,
    stages_by_node,
)
from planner.models.topologies.training_traffic import Exchange, Phase, TrainingTraffic, phases


def training_traffic(
    iteration: Iteration, ports: int, *, is_moved: bool = False
) -> TrainingTraffic:
    """Return the traffic between the nodes of a plan, without the names of its `hosts`.

    `is_moved` says that the job will run on another cluster, which has a single fabric. Otherwise
    a plan on several fabrics raises `CapabilityError`. So does any plan that the result cannot
    express, such as one with tensor groups that span nodes.
    """
    nodes = stages_by_node(iteration)
    _check_network(iteration, len(nodes), is_moved)
    if iteration.plan.spread:
        raise _refusal("stages spread over nodes", "solve with `--set search.spread_stages=false`")
    _check_tensor_groups(iteration, nodes)

    traffic = traffic_by_degrees(iteration, nodes, ports)
    if traffic is None:
        traffic = traffic_as_flows(iteration, nodes, ports)

    phase_by_name = {phase.name: phase for phase in phases(traffic, len(nodes))}
    if not phase_by_name:
        raise _refusal("a job that sends nothing", "give its layers `parameters` or `output`")

    if "context" in phase_by_name:
        # Context-parallel rings may use only some of a node's NICs; `None` stands for all of them.
        used_ports = _context_ports(iteration, phase_by_name["context"], ports)
        context_ports = used_ports if used_ports < ports else None
        return traffic.model_copy(update={"context_ports": context_ports})
    return traffic


def tensor_rings(iteration: Iteration, ports: int) -> tuple[Exchange, ...]:
    """Return the traffic of tensor groups that span nodes, estimated from the first stage."""
    view = iteration.view
    layout = iteration.layouts[0]
    node_size = view.clusters[iteration.places[0].parts[0].cluster].gpus_per_node
    if layout.tensor <= node_size:
        return ()

    # An all-reduce acts on a layer's whole output. `output` is one GPU's slice of it, and sequence
    # parallelism makes `sequence_split` such slices.
    buffer_size = gpu_traffic(iteration, 0, node_size).output * layout.sequence_split

    # Each of the stage's layers has two all-reduces in each of a micro-batch's two passes.
    all_reduces = 4 * view.layers / layout.pipeline * iteration.batches

    # A ring all-reduce among n GPUs makes each send 2 (n - 1) / n times the buffer.
    size = all_reduces * buffer_size * 2 * (layout.tensor - 1) / layout.tensor
    sent = Sent(members=layout.tensor, stride=1, size=size)
    return (between_nodes("tensor", [sent], node_size, ports),)


def _context_ports(iteration: Iteration, context_phase: Phase, ports: int) -> int:
    """Return how many NICs of the busiest node carry context-parallel rings.

    A GPU sends through its own NIC only. So if 2 of a node's 8 GPUs send, a quarter of its NICs
    are in use. The number of sending GPUs is the node's bytes over those of one GPU.
    """
    clusters = iteration.view.clusters
    places = iteration.places
    node_size = max(clusters[cluster].gpus_per_node for cluster in clusters_of(places))

    gpu_bytes = max(
        gpu_traffic_with_domains(iteration, index, node_size).groups["context"].size
        for index in range(len(places))
    )
    # A phase lists flows, each with its `source` node and its `size`.
    nic_bytes_by_node = np.bincount(context_phase.source, weights=context_phase.size)
    node_bytes = float(nic_bytes_by_node.max()) * ports

    sending_gpus = max(round(node_bytes / gpu_bytes), 1)
    return math.ceil(sending_gpus * ports / node_size)


def _refusal(feature: str, fix: str) -> CapabilityError:
    return CapabilityError(f"`workload.training` cannot express {feature}; {fix}")


def _check_network(iteration: Iteration, node_count: int, is_moved: bool) -> None:
    """Raise `CapabilityError` unless the plan has several nodes on one uniform fabric."""
    if node_count == 1:
        raise _refusal("a job on one node", "it needs neither a rank order nor a fabric")

    # The fabric that joins all clusters, and the fabric within each; `None` where there is none.
    network = iteration.view.network
    clusters = tuple(sorted(clusters_of(iteration.places)))
    internal_hops = [network.fastest_hop((cluster,)) for cluster in clusters]
    hops = [network.fastest_hop(clusters), *internal_hops]
    fabrics = {hop.fabric if hop else None for hop in hops}

    # A stage's `ring` reduces its gradients. A hierarchical one does so within each cluster first,
    # and then between the clusters.
    is_hierarchical = any(stage.ring and stage.ring.is_hierarchical for stage in iteration.stages)
    if is_hierarchical or (len(fabrics) > 1 and not is_moved):
        fix = "solve for one pool, with `--set cluster.pool=NAME`"
        if not is_hierarchical:
            fix += ", or name a cluster with one fabric for all in the option `cluster`"
        raise _refusal("pools that are joined by another fabric or by a slower link", fix)


def _check_tensor_groups(iteration: Iteration, nodes: list[NodeGpus]) -> None:
    """Raise `CapabilityError` if a tensor group or an expert tensor group spans nodes.

    Each of `nodes` maps the index of a stage to its number of GPUs on that node, by default 0.
    """
    for index, place in enumerate(iteration.places):
        # Groups stay within nodes if their size divides the stage's GPU count on every node.
        node_unit = math.gcd(*(node[index] for node in nodes))

        # They stay within NVLink domains if it divides the domains' sizes and the stage's offsets.
        domains = [iteration.view.clusters[part.cluster].gpus_per_domain for part in place.parts]
        domain_unit = math.gcd(*domains, *(part.first for part in place.parts))

        # A tensor group may stay within a node or within a domain. One test serves for both, since
        # a divisor of either unit divides their least common multiple.
        _require_divisor("tensor", place.tensor, math.lcm(node_unit, domain_unit))
        _require_divisor("expert_tensor", iteration.plan.expert_tensor, node_unit)


def _require_divisor(field: str, degree: int, gpus: int) -> None:
    """Raise `CapabilityError` unless `degree`, chosen under `search.<field>`, divides `gpus`."""
    if gpus % degree:
        fix = f"solve with `--set search.{field}={math.gcd(gpus, degree)}`"
        raise _refusal(f"tensor groups of {degree} GPUs that span nodes", fix)
