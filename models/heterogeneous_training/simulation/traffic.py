"""Inter-node traffic of a training plan, as `workload.training` of the network problems.

The cost model gives the bytes that one GPU sends in each process group and to the next stage.
`training_traffic` adds these up by node. If stages and process groups line up with the nodes, the
result is described by parallelism degrees and message sizes. Otherwise it is a list of node-to-node
flows. Its sizes are bytes per NIC and iteration.

Throughout, `ports` is the number of NICs of a node, and `index` is the number of a stage. A process
group has `members` GPUs whose ranks are `stride` apart. The group "experts" makes an all-to-all,
and all other groups are rings.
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
"""Bytes per iteration, keyed by the positions in rank order of the sending and receiving node."""


class StageTraffic(NamedTuple):
    """The bytes that one GPU of a stage sends, in each group and to the next stage."""

    groups: dict[str, Sent]
    """The shape of each process group, and the bytes per iteration, by the group's name."""
    output: float
    """Bytes that a GPU outputs per micro-batch and chunk; an interleaved stage has several."""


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
    node_size = view.clusters[iteration.places[0].parts[0].cluster].gpus_per_node
    if layout.tensor <= node_size:
        return ()

    # The buffer is a layer's whole output, of which sequence parallelism leaves each GPU a slice.
    buffer_size = gpu_traffic(iteration, 0, node_size).output * layout.sequence_split
    all_reduces = 4 * view.layers / layout.pipeline * iteration.batches  # Two per layer and pass.

    # A ring all-reduce among n GPUs makes each send 2 (n - 1) / n times the buffer.
    size = all_reduces * buffer_size * 2 * (layout.tensor - 1) / layout.tensor
    sent = Sent(members=layout.tensor, stride=1, size=size)
    return (_between_nodes("tensor", [sent], node_size, ports),)


def gpu_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return the bytes that a GPU of a stage sends, if the stage has `node_gpus` per node."""
    if iteration.view.costs.prices_layouts:
        return _layout_traffic(iteration, index, node_gpus)
    return _per_layer_traffic(iteration, index)


def _layout_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return `gpu_traffic` under the cost model that prices whole layouts, with all groups."""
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


def _gpu_traffic_with_domains(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return `gpu_traffic`, corrected for expert groups over NVLink domains of several nodes.

    The all-to-all library DeepEP sends a token once to each NVLink domain, not once to each node.
    """
    group_gpus = iteration.layouts[index].expert_gpus
    cluster = iteration.view.clusters[iteration.places[index].parts[0].cluster]

    # The fewest GPUs that any expert group has in one of its domains.
    domain_gpus = smallest_piece(group_gpus, cluster.gpus_per_domain, cluster.gpus)
    spans_multi_node_domains = cluster.gpus_per_node < domain_gpus < group_gpus
    if not spans_multi_node_domains:
        return gpu_traffic(iteration, index, node_gpus)

    # Treating each domain as a node gives the bytes for all GPUs in other domains.
    stage = gpu_traffic(iteration, index, domain_gpus)
    to_other_domains = stage.groups["experts"]

    # The result must cover all GPUs on other nodes, so it is extended at the same bytes per GPU.
    gpus_in_other_domains = group_gpus - domain_gpus
    gpus_on_other_nodes = group_gpus - node_gpus
    size = to_other_domains.size * gpus_on_other_nodes / gpus_in_other_domains
    stage.groups["experts"] = to_other_domains._replace(size=size)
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
    nodes_per_stage = max(node_counts.values())
    node_gpus = max(gpu_counts)  # The GPUs that a stage has on one node.

    # Stages that span nodes must all have the same shape, and must not share nodes.
    stages_are_alike = len(set(node_counts.values())) == 1 and len(gpu_counts) == 1
    stages_share_nodes = any(len(node) > 1 for node in nodes)
    if nodes_per_stage > 1 and (stages_share_nodes or not stages_are_alike):
        return None

    stage_count = len(iteration.places)
    stages = [
        _gpu_traffic_with_domains(iteration, index, node_gpus) for index in range(stage_count)
    ]
    fields: dict[str, Any] = {"nodes": len(nodes), "pipeline": len(nodes) // nodes_per_stage}
    if len(nodes) > nodes_per_stage:
        sending_nodes = nodes[:-nodes_per_stage]  # All but those of the last stage.
        fields |= _pipeline_fields(iteration, stages, sending_nodes, ports)
    if nodes_per_stage == 1:  # No process group leaves its node.
        return TrainingTraffic.model_construct(**fields, other=())

    group_fields = _group_fields(stages, node_gpus, ports)
    if group_fields is None:
        return None
    return TrainingTraffic.model_construct(**fields, **group_fields)


def _group_fields(stages: list[StageTraffic], node_gpus: int, ports: int) -> dict[str, Any] | None:
    """Return the fields of `TrainingTraffic` for the process groups; `None` if one is irregular."""
    fields: dict[str, Any] = {}
    other_exchanges = []
    for name, group in stages[0].groups.items():
        stays_in_node = node_gpus % (group.members * group.stride) == 0
        if stays_in_node:
            continue
        if not _lines_up_with_nodes(group, node_gpus):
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

    return fields | {"other": tuple(other_exchanges)}


def _lines_up_with_nodes(group: Sent, node_gpus: int) -> bool:
    """Return whether a group visits evenly spaced nodes, with equally many members on each."""
    spans_whole_nodes = (group.members * group.stride) % node_gpus == 0
    stride_suits_nodes = node_gpus % group.stride == 0 or group.stride % node_gpus == 0
    return spans_whole_nodes and stride_suits_nodes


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

    # `gpu_positions[stage][gpu]` is the index in `nodes` of the node with this GPU of the stage.
    gpu_positions: list[list[int]] = [[] for _ in range(stage_count)]
    for position, node in enumerate(nodes):
        for index, gpus in node.items():
            gpu_positions[index] += [position] * gpus

    phase_sizes = defaultdict[str, _FlowSizes](lambda: defaultdict(float))
    for index, positions in enumerate(gpu_positions):
        # Expert groups may straddle nodes unevenly, so they are cut into equal blocks that each lie
        # on one node. Groups of 12 GPUs on nodes of 8 give blocks of 4. A block counts as a node.
        gpus_by_node = (node[index] for node in nodes)
        block_gpus = math.gcd(iteration.layouts[index].expert_gpus, *gpus_by_node)
        stage = _gpu_traffic_with_domains(iteration, index, block_gpus)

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
                    partners, size = _group_partners(name, sent, gpu, block_gpus)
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


def _group_partners(name: str, sent: Sent, gpu: int, block_gpus: int) -> tuple[list[int], float]:
    """Return the GPUs of its stage to which `gpu` sends in one group, and the bytes to each."""
    members, stride, size = sent
    member = gpu // stride % members
    first_gpu = gpu - member * stride

    if name != "experts":
        next_in_ring = (member + 1) % members
        return [first_gpu + next_in_ring * stride], size

    # `size` is the total for the members outside this GPU's block. The members inside it are listed
    # too, which is harmless because flows within a node are dropped.
    members_in_block = block_gpus // stride
    size_per_member = size / (members - members_in_block)
    return [first_gpu + partner * stride for partner in range(members)], size_per_member


def _context_ports(iteration: Iteration, context_phase: Phase, ports: int) -> int:
    """Return how many NICs of the busiest node carry context-parallel rings.

    A GPU sends through its own NIC only. So if 2 of a node's 8 GPUs send, a quarter of its NICs
    are in use. The number of sending GPUs is the node's bytes over those of one GPU.
    """
    clusters = iteration.view.clusters
    places = iteration.places
    node_size = max(clusters[cluster].gpus_per_node for cluster in clusters_of(places))

    gpu_bytes = max(
        _gpu_traffic_with_domains(iteration, index, node_size).groups["context"].size
        for index in range(len(places))
    )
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
        # Groups stay within nodes if their size divides the stage's GPU count on every node.
        node_unit = math.gcd(*(node[index] for node in nodes))

        # They stay within NVLink domains if it divides the domains' sizes and the stage's offsets.
        domains = [iteration.view.clusters[part.cluster].gpus_per_domain for part in place.parts]
        domain_unit = math.gcd(*domains, *(part.first for part in place.parts))

        # Either will do for tensor groups, and a divisor of either unit divides their lcm.
        _require_divisor("tensor", place.tensor, math.lcm(node_unit, domain_unit))
        _require_divisor("expert_tensor", iteration.plan.expert_tensor, node_unit)


def _require_divisor(field: str, degree: int, gpus: int) -> None:
    """Raise `CapabilityError` unless `degree`, chosen under `search.<field>`, divides `gpus`."""
    if gpus % degree:
        fix = f"solve with `--set search.{field}={math.gcd(gpus, degree)}`"
        raise _refusal(f"tensor groups of {degree} GPUs that span nodes", fix)
