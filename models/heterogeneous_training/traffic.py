"""The traffic between the nodes of a plan, as `workload.training` of the network problems."""

from collections import Counter, defaultdict
from typing import Any, NamedTuple

from planner.models.base.errors import CapabilityError
from planner.models.costs.compute import Device
from planner.models.costs.setting import Setting
from planner.models.costs.traffic import Sent, boundary_bytes, stage_traffic, state_traffic
from planner.models.heterogeneous_training.costs.layers import largest
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.layouts.prices import NO_RINGS
from planner.models.topologies.training_traffic import Exchange, TrainingTraffic, phases

_DEGREES = {
    "context": "context",
    "experts": "expert",
    "expert_gradients": "expert",
    "shards": "shard_group",
    "replicas": "shard_group",
}
"""The field of `search` that shapes the groups of each phase."""


class _Stage(NamedTuple):
    groups: dict[str, Sent]
    output: float
    """Bytes that a GPU hands on per micro-batch and chunk."""


def training_traffic(costs: Iteration, ports: int) -> TrainingTraffic:
    """Return the job without `hosts`, for nodes that spread their bytes evenly over `ports` NICs.

    Stages that share a node count as one. Raises `CapabilityError` for a plan whose nodes do not
    form a grid of stages and replicas on one fabric.
    """
    nodes = _stages_by_node(costs)
    _check_network(costs, len(nodes))
    width, node_gpus = _grid(costs, nodes)
    stages = [_stage(costs, at, node_gpus) for at in range(len(costs.places))]
    fields: dict[str, Any] = {"nodes": len(nodes), "pipeline": len(nodes) // width}
    if len(nodes) > width:
        # A node's last stage faces the next node. Profiled outputs may differ: the largest counts.
        per_node = max(stages[max(node)].output * node[max(node)] for node in nodes[:-width])
        per_chunk = float(per_node * costs.batches / ports)
        chunks = costs.plan.interleave
        fields["pipeline_size"] = per_chunk * chunks
        if chunks > 1:
            fields |= {"interleaved": True, "wraparound_size": per_chunk * (chunks - 1)}
    other = []
    for name in stages[0].groups if width > 1 else ():
        sent = [stage.groups[name] for stage in stages]
        exchange = _between_nodes(name, sent, node_gpus, ports)
        if exchange and name == "data":
            fields["data_size"] = exchange.size
        elif exchange and name == "experts":
            fields |= {"expert_group": exchange.group, "expert_size": exchange.size}
        elif exchange:
            other.append(exchange)
    traffic = TrainingTraffic.model_construct(**fields, other=tuple(other))
    if not phases(traffic, len(nodes)):
        raise _refusal("a job that sends nothing", "give its layers `parameters` or `output`")
    return traffic


def _refusal(what: str, fix: str) -> CapabilityError:
    return CapabilityError(f"`workload.training` cannot express {what}; {fix}")


def _stages_by_node(costs: Iteration) -> list[Counter[int]]:
    """Return for each node, in rank order, how many of its GPUs each stage has."""
    nodes = defaultdict[tuple[int, int], Counter[int]](Counter)
    for stage, place in enumerate(costs.places):
        for at, first, replicas in place.parts:
            for gpu in range(first, first + replicas * place.tensor):
                nodes[at, gpu // costs.view.clusters[at].gpus_per_node][stage] += 1
    return list(nodes.values())


def _check_network(costs: Iteration, nodes: int) -> None:
    view = costs.view
    members = tuple(sorted({part.cluster for place in costs.places for part in place.parts}))
    if nodes == 1:
        raise _refusal("a job on one node", "it needs neither a rank order nor a fabric")
    for pool in (view.clusters[at] for at in members):
        if pool.gpus_per_domain > pool.gpus_per_node:
            fix = "keep the nodes of each domain together, as the export `hostfile` does"
            raise _refusal(f"the NVLink domains of `{pool.name}`, which span nodes", fix)
    hops = [view.network.hop(group) for group in (members, *((at,) for at in members))]
    is_hierarchical = any(stage.ring and stage.ring.is_hierarchical for stage in costs.stages)
    if len({hop and hop.fabric for hop in hops}) > 1 or is_hierarchical:
        fix = "solve for one pool, with `--set cluster.pool=NAME`"
        raise _refusal("pools that are joined by another fabric or by a slower link", fix)


def _grid(costs: Iteration, nodes: list[Counter[int]]) -> tuple[int, int]:
    """Return the nodes of a stage, and the most GPUs that a stage has on a node."""
    widths = Counter(stage for node in nodes for stage in node)
    shares = {gpus for node in nodes for gpus in node.values()}
    tensors = {place.tensor for place in costs.places}
    if max(widths.values()) == 1:
        return 1, max(shares)
    if len(set(widths.values())) > 1 or len(shares) > 1 or any(len(node) > 1 for node in nodes):
        fix = (
            "give every stage the same number of whole nodes, with equal GPUs per node: set "
            f"`search.pipeline` to a divisor of {len(nodes)} and `search.tensor` to one value"
        )
        raise _refusal("stages that differ in their nodes, or that end within a node", fix)
    (node_gpus,) = shares
    for field, degree in ("tensor", max(tensors)), ("expert_tensor", costs.plan.expert_tensor):
        if node_gpus % degree:
            fix = f"set `search.{field}` to divisors of {node_gpus}"
            raise _refusal(f"tensor groups of {degree} GPUs that span nodes", fix)
    return widths[0], node_gpus


def _stage(costs: Iteration, at: int, node_gpus: int) -> _Stage:
    view, layout, place = costs.view, costs.layouts[at], costs.places[at]
    spans = costs.spans[at :: len(costs.places)]
    layers = [layer for start, end in spans for layer in range(start, end)]
    if not view.has_layouts:
        choices = place.tensor, layout.micro_batch, layout.recompute
        rows = largest([view.costs(part.cluster, *choices) for part in place.parts])
        parameters = rows.parameters[layers].sum() - (layout.pipeline == 1) * rows.tied
        output = max(rows.output[end - 1] for _, end in spans)
        return _Stage(state_traffic(layout, parameters), output / layout.sequence_split)
    pool = place.parts[0].cluster
    device = Device.of(view.clusters[pool].gpu, view.constants[pool])
    setting = Setting.of(view.prices.sequence, layout, device, view.prices.links(pool, NO_RINGS))
    layers += [-1] * (at == 0) + [view.layers] * (at == layout.pipeline - 1)
    model = view.transformer
    return _Stage(stage_traffic(model, setting, layers, node_gpus), boundary_bytes(model, setting))


def _between_nodes(name: str, sent: list[Sent], node_gpus: int, ports: int) -> Exchange | None:
    """Return the part of a phase that leaves the nodes; `sent` has one entry per stage."""
    members, stride, _ = sent[0]
    span = members * stride
    if node_gpus % span == 0 or not any(each.size for each in sent):
        return None
    if span % node_gpus or (node_gpus % stride and stride % node_gpus):
        fix = f"solve with other values of `search.{_DEGREES[name]}`"
        raise _refusal(f"`{name}` groups that do not line up with nodes of {node_gpus} GPUs", fix)
    # A ring leaves a node once, however many of its members are there.
    senders = node_gpus if name == "experts" else min(stride, node_gpus)
    sizes = tuple(float(each.size * senders / ports) for each in sent)
    node_stride = max(stride // node_gpus, 1)
    return Exchange.model_construct(
        name=name,
        pattern="all_to_all" if name == "experts" else "ring",
        group=span // node_gpus // node_stride,
        stride=node_stride,
        size=sizes if len(set(sizes)) > 1 else sizes[0],
    )
