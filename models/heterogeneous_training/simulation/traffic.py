"""Inter-node traffic of a training plan, as `workload.training` of the network problems.

If stages and process groups line up with the nodes, the traffic is described by parallelism degrees
and message sizes. Otherwise it is a list of node-to-node flows. Sizes are bytes per NIC and
iteration.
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
from planner.models.heterogeneous_training.costs.network import clusters_of
from planner.models.heterogeneous_training.costs.part_costs import NO_RINGS
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.topologies.training_traffic import (
    Exchange,
    Phase,
    PositionFlow,
    TrainingTraffic,
    phases,
)


class StageTraffic(NamedTuple):
    """The bytes that one GPU of a stage sends, in each group and to the next stage."""

    groups: dict[str, Sent]
    output: float
    """Bytes that a GPU outputs per micro-batch and chunk."""


def gpu_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return the bytes that a GPU of a stage sends, if the stage has `node_gpus` per node."""
    if iteration.view.costs.prices_layouts:
        return _layout_traffic(iteration, index, node_gpus)
    return _per_layer_traffic(iteration, index)


def _layout_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    view = iteration.view
    layout, layers = iteration.layouts[index], iteration.layers_of(index)
    pool = iteration.places[index].parts[0].cluster
    device = Device.of(view.clusters[pool].gpu, view.constants[pool])
    links = view.prices.links(pool, NO_RINGS)
    setting = Setting.of(view.prices.sequence, layout, device, links)
    if index == 0:
        layers.append(-1)  # The embedding.
    if index == layout.pipeline - 1:
        layers.append(view.layers)  # The output layer.
    groups = stage_traffic(view.transformer, setting, layers, node_gpus)
    return StageTraffic(groups, boundary_bytes(view.transformer, setting))


def _per_layer_traffic(iteration: Iteration, index: int) -> StageTraffic:
    layout = iteration.layouts[index]
    costs = worst_case(iteration.replica_costs(index))
    parameters = costs.parameters[iteration.layers_of(index)].sum()
    if layout.pipeline == 1:
        parameters -= costs.tied
    output = max(iteration.stages[index].output) / layout.sequence_split
    return StageTraffic(state_traffic(layout, {"layer": parameters}), output)


def training_traffic(
    iteration: Iteration, ports: int, *, is_moved: bool = False
) -> TrainingTraffic:
    """Return the job without `hosts`, for nodes with `ports` NICs.

    Raises `CapabilityError` for tensor groups that span nodes, or for a plan on several fabrics,
    unless it `is_moved` to a cluster with one.
    """
    nodes = _stages_by_node(iteration)
    _check_network(iteration, len(nodes), is_moved)
    if iteration.plan.spread:
        raise _refusal("stages spread over nodes", "solve with `--set search.spread_stages=false`")
    _check_tensor_groups(iteration, nodes)
    traffic = _traffic_by_degrees(iteration, nodes, ports) or _traffic_as_flows(
        iteration, nodes, ports
    )
    sending = {phase.name: phase for phase in phases(traffic, len(nodes))}
    if not sending:
        raise _refusal("a job that sends nothing", "give its layers `parameters` or `output`")
    if "context" in sending:
        used = _context_ports(iteration, sending["context"], ports)
        return traffic.model_copy(update={"context_ports": used if used < ports else None})
    return traffic


def _context_ports(iteration: Iteration, ring: Phase, ports: int) -> int:
    """Return how many NICs of the busiest node carry context rings: a GPU sends on its own."""
    clusters, places = iteration.view.clusters, iteration.places
    node_gpus = max(clusters[part.cluster].gpus_per_node for x in places for part in x.parts)
    stages = (_stage_traffic(iteration, index, node_gpus) for index in range(len(places)))
    gpu_bytes = max(stage.groups["context"].size for stage in stages)
    node_bytes = float(np.bincount(ring.source, ring.size).max()) * ports
    senders = max(round(node_bytes / gpu_bytes), 1)
    return math.ceil(senders * ports / node_gpus)


def tensor_rings(iteration: Iteration, ports: int) -> tuple[Exchange, ...]:
    """Return the traffic of tensor groups that span nodes, estimated from the first stage."""
    view, layout = iteration.view, iteration.layouts[0]
    node_gpus = view.clusters[iteration.places[0].parts[0].cluster].gpus_per_node
    if layout.tensor <= node_gpus:
        return ()
    output = gpu_traffic(iteration, 0, node_gpus).output * layout.sequence_split
    all_reduces = 4 * view.layers / layout.pipeline * iteration.batches  # Two per layer and pass.
    size = all_reduces * output * 2 * (layout.tensor - 1) / layout.tensor
    return (_between_nodes("tensor", [Sent(layout.tensor, 1, size)], node_gpus, ports),)


def _traffic_by_degrees(
    iteration: Iteration, nodes: list[Counter[int]], ports: int
) -> TrainingTraffic | None:
    """Return the job by its degrees; `None` if stages or groups do not line up with the nodes.

    Stages that lie within one node count as one.
    """
    widths = Counter(stage for node in nodes for stage in node)
    shares = {gpus for node in nodes for gpus in node.values()}
    width = max(widths.values())
    node_gpus = max(shares)
    is_even = len(set(widths.values())) == len(shares) == max(map(len, nodes)) == 1
    if width > 1 and not is_even:
        return None
    stages = [_stage_traffic(iteration, index, node_gpus) for index in range(len(iteration.places))]
    fields: dict[str, Any] = {"nodes": len(nodes), "pipeline": len(nodes) // width}
    if len(nodes) > width:
        # A node's last stage faces the next node. Profiled outputs may differ: the largest counts.
        per_node = max(stages[max(node)].output * node[max(node)] for node in nodes[:-width])
        per_chunk = float(per_node * iteration.batches / ports)
        chunks = iteration.plan.interleave
        fields["pipeline_size"] = per_chunk * chunks
        if chunks > 1:
            fields |= {"interleaved": True, "wraparound_size": per_chunk * (chunks - 1)}
    other = []
    for name in stages[0].groups if width > 1 else ():
        sent = [stage.groups[name] for stage in stages]
        members, stride, _ = sent[0]
        span = members * stride
        if node_gpus % span == 0:
            continue
        if span % node_gpus or (node_gpus % stride and stride % node_gpus):
            return None
        if not any(each.size for each in sent):
            continue
        exchange = _between_nodes(name, sent, node_gpus, ports)
        if name == "data" and exchange.stride == 1:
            fields["data_size"] = exchange.size
        elif name == "experts":
            fields |= {"expert_group": exchange.group, "expert_size": exchange.size}
        else:
            other.append(exchange)
    return TrainingTraffic.model_construct(**fields, other=tuple(other))


def _traffic_as_flows(
    iteration: Iteration, nodes: list[Counter[int]], ports: int
) -> TrainingTraffic:
    """Return the job as listed flows, added up GPU by GPU."""
    node_of = [  # Position[stage][GPU of the stage]
        [position for position, node in enumerate(nodes) for _ in range(node[index])]
        for index in range(len(iteration.places))
    ]
    sent = defaultdict[str, defaultdict[tuple[int, int], float]](lambda: defaultdict(float))
    for index, positions in enumerate(node_of):
        # Each such block of an expert group is on one node. DeepEP sends a token once per block.
        block = math.gcd(iteration.layouts[index].expert_gpus, *(node[index] for node in nodes))
        stage = _stage_traffic(iteration, index, block)
        following = node_of[(index + 1) % len(node_of)]
        chunks = iteration.plan.interleave
        if index == len(node_of) - 1:
            chunks -= 1  # The last chunk of the model sends nothing on.
        for gpu, source in enumerate(positions):
            target = following[gpu * len(following) // len(positions)]
            sent["forward"][source, target] += stage.output * iteration.batches * chunks
            sent["backward"][target, source] += stage.output * iteration.batches * chunks
            for name, (members, stride, size) in stage.groups.items():
                member = gpu // stride % members
                partners = range(members) if name == "experts" else [(member + 1) % members]
                receivers = members - block // stride if name == "experts" else 1
                for partner in partners if size else ():
                    sent[name][source, positions[gpu + (partner - member) * stride]] += (
                        size / receivers
                    )
    flows = {
        name: tuple(
            PositionFlow.model_construct(source=source, target=target, size=float(size / ports))
            for (source, target), size in sorted(sizes.items())
            if size and source != target
        )
        for name, sizes in sent.items()
    }
    sending = {name: each for name, each in flows.items() if each}
    return TrainingTraffic.model_construct(nodes=len(nodes), flows=sending)


def _stage_traffic(iteration: Iteration, index: int, node_gpus: int) -> StageTraffic:
    """Return what a GPU sends, where DeepEP sends a token only once to each NVLink domain."""
    view, group = iteration.view, iteration.layouts[index].expert_gpus
    pool = view.clusters[iteration.places[index].parts[0].cluster]
    domain_gpus = smallest_piece(group, pool.gpus_per_domain, pool.gpus)
    if not pool.gpus_per_node < domain_gpus < group:
        return gpu_traffic(iteration, index, node_gpus)
    stage = gpu_traffic(iteration, index, domain_gpus)
    sent = stage.groups["experts"]
    # The size is shared among all other nodes, of which only those in other domains need NICs.
    to_all_nodes = sent.size * (group - node_gpus) / (group - domain_gpus)
    stage.groups["experts"] = sent._replace(size=to_all_nodes)
    return stage


def _refusal(what: str, fix: str) -> CapabilityError:
    return CapabilityError(f"`workload.training` cannot express {what}; {fix}")


def _stages_by_node(iteration: Iteration) -> list[Counter[int]]:
    """Return for each node, in rank order, how many of its GPUs each stage has."""
    nodes = defaultdict[tuple[int, int], Counter[int]](Counter)
    for stage, place in enumerate(iteration.places):
        for part in place.parts:
            for node in iteration.view.network.nodes(place, part):
                nodes[part.cluster, node][stage] += 1
    return list(nodes.values())


def _check_network(iteration: Iteration, nodes: int, is_moved: bool) -> None:
    view = iteration.view
    members = tuple(sorted(clusters_of(iteration.places)))
    if nodes == 1:
        raise _refusal("a job on one node", "it needs neither a rank order nor a fabric")
    hops = [view.network.hop(group) for group in (members, *((index,) for index in members))]
    is_hierarchical = any(stage.ring and stage.ring.is_hierarchical for stage in iteration.stages)
    if is_hierarchical or (len({hop and hop.fabric for hop in hops}) > 1 and not is_moved):
        fix = "solve for one pool, with `--set cluster.pool=NAME`"
        if not is_hierarchical:
            fix += ", or name a cluster with one fabric for all with `--option cluster=FILE`"
        raise _refusal("pools that are joined by another fabric or by a slower link", fix)


def _check_tensor_groups(iteration: Iteration, nodes: list[Counter[int]]) -> None:
    for index, place in enumerate(iteration.places):
        node_gpus = math.gcd(*(node[index] for node in nodes))
        # A tensor group may span the nodes of one NVLink domain.
        domains = [iteration.view.clusters[part.cluster].gpus_per_domain for part in place.parts]
        domain_gpus = math.gcd(*domains, *(part.first for part in place.parts))
        for field, degree, gpus in (
            ("tensor", place.tensor, math.lcm(node_gpus, domain_gpus)),
            ("expert_tensor", iteration.plan.expert_tensor, node_gpus),
        ):
            if gpus % degree:
                fix = f"solve with `--set search.{field}={math.gcd(gpus, degree)}`"
                raise _refusal(f"tensor groups of {degree} GPUs that span nodes", fix)


def _between_nodes(name: str, sent: list[Sent], node_gpus: int, ports: int) -> Exchange:
    """Return the part of a phase that leaves the nodes; `sent` has one entry per stage."""
    members, stride, _ = sent[0]
    span = members * stride
    # A ring leaves a node once, however many of its members are there.
    senders = node_gpus if name == "experts" else min(stride, node_gpus)
    sizes = tuple(float(each.size * senders / ports) for each in sent)
    node_stride = max(stride // node_gpus, 1)
    return Exchange.model_construct(
        name="shards" if name == "data" else name,
        pattern="all_to_all" if name == "experts" else "ring",
        group=span // node_gpus // node_stride,
        stride=node_stride,
        size=sizes if len(set(sizes)) > 1 else sizes[0],
    )
