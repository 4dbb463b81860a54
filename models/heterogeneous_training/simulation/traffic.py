"""Inter-node traffic of a training plan, as `workload.training` of the network problems.

The cost model gives the bytes that one GPU sends in each process group and to the next stage.
`training_traffic` adds these up by node. If stages and process groups line up with the nodes, the
result is described by parallelism degrees and message sizes. Otherwise it is a list of node-to-node
flows. Its sizes are bytes per NIC and iteration.

Throughout, `ports` is the number of NICs of a node, and `index` is the number of a stage. The
*position* of a node is its place in the rank order. With interleaving, a stage has several *chunks*
of layers, and sends after each.

A process group has `members` GPUs whose ranks are `stride` apart. The group "experts" makes an
all-to-all, for which it may use the library DeepEP. All other groups are rings.
"""

import math
from collections import Counter, defaultdict
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.costs.compute import Device
from planner.models.costs.groups import smallest_piece
from planner.models.costs.setting import Setting
from planner.models.costs.traffic import Sent, boundary_bytes, stage_traffic, state_traffic
from planner.models.heterogeneous_training.costs.layers import worst_case
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS
from planner.models.heterogeneous_training.costs.places import clusters_of
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.topologies.training_traffic import (
    Exchange,
    Phase,
    PositionFlow,
    TrainingTraffic,
    phases,
)

_Node = Counter[int]
"""The number of GPUs that each stage has on one node."""
_FlowSizes = defaultdict[tuple[int, int], float]
"""Bytes per iteration, keyed by the positions of the sending and the receiving node."""


class StageTraffic(NamedTuple):
    """The bytes that one GPU of a stage sends, in each group and to the next stage."""

    groups: dict[str, Sent]
    """The shape of each process group, and the bytes per iteration, by the group's name."""
    output: float
    """Bytes that a GPU outputs per micro-batch and chunk."""


def training_traffic(
    iteration: Iteration, ports: int, *, is_moved: bool = False
) -> TrainingTraffic:
    """Return the traffic between the nodes of a plan, without the names of its `hosts`.

    `is_moved` says that the job will run on another cluster, which has a single fabric. Otherwise
    a plan on several fabrics raises `CapabilityError`. So does any plan that the result cannot
    express, such as one with tensor groups that span nodes.
    """
    nodes = _stages_by_node(iteration)
    _check_network(iteration, len(nodes), is_moved)
    if iteration.plan.spread:
        raise _refusal("stages spread over nodes", "solve with `--set search.spread_stages=false`")
    _check_tensor_groups(iteration, nodes)

    traffic = _traffic_by_degrees(iteration, nodes, ports)
    if traffic is None:
        traffic = _traffic_as_flows(iteration, nodes, ports)

    phase_by_name = {phase.name: phase for phase in phases(traffic, len(nodes))}
    if not phase_by_name:
        raise _refusal("a job that sends nothing", "give its layers `parameters` or `output`")

    if "context" in phase_by_name:
        used_ports = _context_ports(iteration, phase_by_name["context"], ports)
        context_ports = used_ports if used_ports < ports else None
        return traffic.model_copy(update={"context_ports": context_ports})
    return traffic


def tensor_rings(iteration: Iteration, ports: int) -> tuple[Exchange, ...]:
    """Return the traffic of tensor groups that span nodes, estimated from the first stage."""
    view = iteration.view
    layout = iteration.layouts[0]
    node_gpus = view.clusters[iteration.places[0].parts[0].cluster].gpus_per_node
    if layout.tensor <= node_gpus:
        return ()

    # The buffer is a layer's whole output, of which sequence parallelism leaves each GPU a slice.
    buffer_size = gpu_traffic(iteration, 0, node_gpus).output * layout.sequence_split
    all_reduces = 4 * view.layers / layout.pipeline * iteration.batches  # Two per layer and pass.

    # A ring all-reduce among n GPUs makes each send 2 (n - 1) / n times the buffer.
    size = all_reduces * buffer_size * 2 * (layout.tensor - 1) / layout.tensor
    sent = Sent(members=layout.tensor, stride=1, size=size)
    return (_between_nodes("tensor", [sent], node_gpus, ports),)


def gpu_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return the bytes that a GPU of a stage sends, if the stage has `node_gpus` per node."""
    if iteration.view.costs.prices_layouts:
        return _layout_traffic(iteration, index, node_gpus)
    return _per_layer_traffic(iteration, index)


def _layout_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return `gpu_traffic` under cost model 2."""
    view = iteration.view
    layout = iteration.layouts[index]
    cluster = iteration.places[index].parts[0].cluster
    device = Device.of(view.clusters[cluster].gpu, view.constants[cluster])
    links = view.prices.links(cluster, NO_RINGS)
    setting = Setting.of(view.prices.sequence, layout, device, links)

    layers = iteration.layers_of(index)
    if index == 0:
        layers.append(-1)  # The embedding.
    if index == layout.pipeline - 1:
        layers.append(view.layers)  # The output layer.

    groups = stage_traffic(view.transformer, setting, layers, node_gpus)
    return StageTraffic(groups, boundary_bytes(view.transformer, setting))


def _per_layer_traffic(iteration: Iteration, index: int) -> StageTraffic:
    """Return `gpu_traffic` for per-layer costs, whose only groups are data-parallel."""
    layout = iteration.layouts[index]
    costs = worst_case(iteration.replica_costs(index))

    parameters = costs.parameters[iteration.layers_of(index)].sum()
    if layout.pipeline == 1:  # A single stage holds a tied embedding only once.
        parameters -= costs.tied

    output = max(iteration.stages[index].output) / layout.sequence_split
    return StageTraffic(state_traffic(layout, {"layer": parameters}), output)


def _stage_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return `gpu_traffic`, corrected for expert groups over NVLink domains of several nodes.

    DeepEP sends a token only once to each NVLink domain, not once to each node.
    """
    group_gpus = iteration.layouts[index].expert_gpus
    cluster = iteration.view.clusters[iteration.places[index].parts[0].cluster]

    # The fewest GPUs that any expert group has in one of its domains.
    domain_gpus = smallest_piece(group_gpus, cluster.gpus_per_domain, cluster.gpus)
    spans_multi_node_domains = cluster.gpus_per_node < domain_gpus < group_gpus
    if not spans_multi_node_domains:
        return gpu_traffic(iteration, index, node_gpus)

    # With domains in the place of nodes, the size is what goes to the GPUs outside the sender's
    # domain. The caller will divide it among all GPUs outside the sender's node, which are more. So
    # it is scaled up by their ratio, and each GPU in another domain receives the right amount.
    stage = gpu_traffic(iteration, index, domain_gpus)
    sent = stage.groups["experts"]
    to_all_nodes = sent.size * (group_gpus - node_gpus) / (group_gpus - domain_gpus)
    stage.groups["experts"] = sent._replace(size=to_all_nodes)
    return stage


def _stages_by_node(iteration: Iteration) -> list[_Node]:
    """Return for each node, in rank order, how many of its GPUs each stage has."""
    nodes = defaultdict[tuple[int, int], _Node](Counter)
    for stage, place in enumerate(iteration.places):
        for part in place.parts:
            for node in iteration.view.network.nodes(place, part):
                nodes[part.cluster, node][stage] += 1
    return list(nodes.values())


def _traffic_by_degrees(
    iteration: Iteration, nodes: list[_Node], ports: int
) -> TrainingTraffic | None:
    """Return the job by its degrees; `None` if stages or groups do not line up with the nodes.

    Stages that lie within the same node count as one.
    """
    node_counts = Counter(stage for node in nodes for stage in node)
    gpu_counts = {gpus for node in nodes for gpus in node.values()}
    stage_nodes = max(node_counts.values())
    node_gpus = max(gpu_counts)

    # Stages that span nodes must all have the same shape, and must not share nodes.
    stages_are_alike = len(set(node_counts.values())) == 1 and len(gpu_counts) == 1
    stages_share_nodes = any(len(node) > 1 for node in nodes)
    if stage_nodes > 1 and (stages_share_nodes or not stages_are_alike):
        return None

    stages = [_stage_traffic(iteration, index, node_gpus) for index in range(len(iteration.places))]
    fields: dict[str, Any] = {"nodes": len(nodes), "pipeline": len(nodes) // stage_nodes}
    if len(nodes) > stage_nodes:
        sending_nodes = nodes[:-stage_nodes]  # All but those of the last stage.
        fields |= _pipeline_fields(iteration, stages, sending_nodes, ports)
    if stage_nodes == 1:  # No process group leaves its node.
        return TrainingTraffic.model_construct(**fields, other=())

    other_exchanges = []
    for name, first_stage_group in stages[0].groups.items():
        stride = first_stage_group.stride
        rank_span = first_stage_group.members * stride
        if node_gpus % rank_span == 0:  # The group stays within a node.
            continue

        spans_whole_nodes = rank_span % node_gpus == 0
        stride_suits_nodes = node_gpus % stride == 0 or stride % node_gpus == 0
        if not (spans_whole_nodes and stride_suits_nodes):
            return None

        sent_by_stage = [stage.groups[name] for stage in stages]
        if not any(sent.size for sent in sent_by_stage):
            continue

        # `TrainingTraffic` has its own fields for a data-parallel ring through consecutive nodes,
        # and for the experts. All other groups are listed under `other`.
        exchange = _between_nodes(name, sent_by_stage, node_gpus, ports)
        if name == "data" and exchange.stride == 1:
            fields["data_size"] = exchange.size
        elif name == "experts":
            fields |= {"expert_group": exchange.group, "expert_size": exchange.size}
        else:
            other_exchanges.append(exchange)

    return TrainingTraffic.model_construct(**fields, other=tuple(other_exchanges))


def _pipeline_fields(
    iteration: Iteration, stages: list[StageTraffic], sending_nodes: list[_Node], ports: int
) -> dict[str, Any]:
    """Return the fields of `TrainingTraffic` that describe the sends between stages."""
    # Only a node's last stage sends to the next node. Profiled outputs may differ between stages,
    # and the largest counts.
    node_outputs = []
    for node in sending_nodes:
        last_stage = max(node)
        node_outputs.append(stages[last_stage].output * node[last_stage])
    chunk_size = float(max(node_outputs) * iteration.batches / ports)

    chunks = iteration.plan.interleave
    fields: dict[str, Any] = {"pipeline_size": chunk_size * chunks}
    if chunks > 1:  # The last stage sends back to the first after each chunk but its last.
        fields |= {"interleaved": True, "wraparound_size": chunk_size * (chunks - 1)}
    return fields


def _between_nodes(name: str, sent_by_stage: list[Sent], node_gpus: int, ports: int) -> Exchange:
    """Return the traffic of one kind of process group as an exchange between whole nodes.

    For example, with 8 GPUs per node, take rings of 8 members whose ranks are 2 apart. Each spans
    16 ranks, and so is a ring of 2 consecutive nodes. Two such rings leave each node.
    """
    members, stride, _ = sent_by_stage[0]
    rank_span = members * stride
    node_stride = max(stride // node_gpus, 1)

    if name == "experts":
        sending_gpus = node_gpus
    else:
        # A node has members of this many rings, and each leaves it once.
        sending_gpus = min(stride, node_gpus)
    sizes = tuple(float(sent.size * sending_gpus / ports) for sent in sent_by_stage)

    return Exchange.model_construct(
        name="shards" if name == "data" else name,
        pattern="all_to_all" if name == "experts" else "ring",
        group=rank_span // node_gpus // node_stride,
        stride=node_stride,
        size=sizes if len(set(sizes)) > 1 else sizes[0],
    )


def _traffic_as_flows(iteration: Iteration, nodes: list[_Node], ports: int) -> TrainingTraffic:
    """Return the job as node-to-node flows, added up GPU by GPU."""
    stage_count = len(iteration.places)

    # `gpu_positions[stage][gpu]` is the position of the node that has this GPU of the stage.
    gpu_positions: list[list[int]] = [[] for _ in range(stage_count)]
    for position, node in enumerate(nodes):
        for index, gpus in node.items():
            gpu_positions[index] += [position] * gpus

    phase_sizes = defaultdict[str, _FlowSizes](lambda: defaultdict(float))
    for index, positions in enumerate(gpu_positions):
        # An expert group consists of blocks of this size that each lie on one node. DeepEP sends
        # a token once per block.
        block = math.gcd(iteration.layouts[index].expert_gpus, *(node[index] for node in nodes))
        stage = _stage_traffic(iteration, index, block)

        sending_chunks = iteration.plan.interleave
        if index == stage_count - 1:
            sending_chunks -= 1  # The last chunk of the model sends nothing on.
        pipeline_size = stage.output * iteration.batches * sending_chunks
        next_positions = gpu_positions[(index + 1) % stage_count]

        for gpu, source in enumerate(positions):
            # The next stage may have another number of GPUs.
            target = next_positions[gpu * len(next_positions) // len(positions)]
            phase_sizes["forward"][source, target] += pipeline_size
            phase_sizes["backward"][target, source] += pipeline_size

            for name, sent in stage.groups.items():
                if sent.size:
                    partners, size = _group_partners(name, sent, gpu, block)
                    for partner in partners:
                        phase_sizes[name][source, positions[partner]] += size

    flows = {}
    for name, sizes in phase_sizes.items():
        phase_flows = tuple(
            PositionFlow.model_construct(source=source, target=target, size=float(size / ports))
            for (source, target), size in sorted(sizes.items())
            if size and source != target
        )
        if phase_flows:
            flows[name] = phase_flows
    return TrainingTraffic.model_construct(nodes=len(nodes), flows=flows)


def _group_partners(name: str, sent: Sent, gpu: int, block: int) -> tuple[list[int], float]:
    """Return the GPUs of its stage to which `gpu` sends in one group, and the bytes to each."""
    members, stride, size = sent
    member = gpu // stride % members
    first_gpu = gpu - member * stride

    if name != "experts":
        next_in_ring = (member + 1) % members
        return [first_gpu + next_in_ring * stride], size

    # `size` covers the members outside this GPU's block. Flows within a node are dropped later.
    remote_members = members - block // stride
    return [first_gpu + partner * stride for partner in range(members)], size / remote_members


def _context_ports(iteration: Iteration, context_phase: Phase, ports: int) -> int:
    """Return how many NICs of the busiest node carry context-parallel rings.

    A GPU sends through its own NIC only, so this follows from the number of GPUs that send.
    """
    clusters = iteration.view.clusters
    places = iteration.places
    node_gpus = max(clusters[cluster].gpus_per_node for cluster in clusters_of(places))

    stages = (_stage_traffic(iteration, index, node_gpus) for index in range(len(places)))
    gpu_bytes = max(stage.groups["context"].size for stage in stages)
    port_bytes_by_node = np.bincount(context_phase.source, weights=context_phase.size)
    node_bytes = float(port_bytes_by_node.max()) * ports

    sending_gpus = max(round(node_bytes / gpu_bytes), 1)
    return math.ceil(sending_gpus * ports / node_gpus)


def _refusal(feature: str, fix: str) -> CapabilityError:
    return CapabilityError(f"`workload.training` cannot express {feature}; {fix}")


def _check_network(iteration: Iteration, node_count: int, is_moved: bool) -> None:
    """Raise `CapabilityError` unless the plan has several nodes on one uniform fabric."""
    if node_count == 1:
        raise _refusal("a job on one node", "it needs neither a rank order nor a fabric")

    # The fabric that joins all clusters, and the fabric within each; `None` where there is none.
    network = iteration.view.network
    clusters = tuple(sorted(clusters_of(iteration.places)))
    hops = [network.hop(clusters), *(network.hop((cluster,)) for cluster in clusters)]
    fabrics = {hop.fabric if hop else None for hop in hops}

    is_hierarchical = any(stage.ring and stage.ring.is_hierarchical for stage in iteration.stages)
    if is_hierarchical or (len(fabrics) > 1 and not is_moved):
        fix = "solve for one pool, with `--set cluster.pool=NAME`"
        if not is_hierarchical:
            fix += ", or name a cluster with one fabric for all with `--option cluster=FILE`"
        raise _refusal("pools that are joined by another fabric or by a slower link", fix)


def _check_tensor_groups(iteration: Iteration, nodes: list[_Node]) -> None:
    """Raise `CapabilityError` if a tensor group or an expert tensor group spans nodes."""
    for index, place in enumerate(iteration.places):
        # A group stays within a node if its degree divides the stage's GPUs on every node.
        node_gpus = math.gcd(*(node[index] for node in nodes))

        # As an exception, a tensor group may span the nodes of one NVLink domain.
        domains = [iteration.view.clusters[part.cluster].gpus_per_domain for part in place.parts]
        domain_gpus = math.gcd(*domains, *(part.first for part in place.parts))

        # So a TP degree may divide either count, and their least common multiple admits both.
        for field, degree, gpus in (
            ("tensor", place.tensor, math.lcm(node_gpus, domain_gpus)),
            ("expert_tensor", iteration.plan.expert_tensor, node_gpus),
        ):
            if gpus % degree:
                fix = f"solve with `--set search.{field}={math.gcd(gpus, degree)}`"
                raise _refusal(f"tensor groups of {degree} GPUs that span nodes", fix)
