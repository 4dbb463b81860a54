"""The traffic between nodes as parallelism degrees and message sizes.

This compact form needs stages and process groups that line up with the nodes.

`ports` is the number of NICs of a node, and the sizes in the result are per NIC and iteration.
A process group has `members` GPUs whose ranks are `stride` apart. The group "experts" makes an
all-to-all, and all other groups are rings.
"""

from collections import Counter
from typing import Any

from planner.models.costs.traffic import Sent
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.traffic.per_gpu import (
    NodeGpus,
    StageTraffic,
    gpu_traffic_with_domains,
)
from planner.models.topologies.training_traffic import Exchange, TrainingTraffic


def traffic_by_degrees(
    iteration: Iteration, nodes: list[NodeGpus], ports: int
) -> TrainingTraffic | None:
    """Return the job by its degrees; `None` if stages or groups do not line up with the nodes.

    Each of the `nodes` maps the index of a pipeline stage to the GPUs that it has on that node.
    """
    node_count_by_stage = Counter(stage for node in nodes for stage in node)
    nodes_per_stage = max(node_count_by_stage.values())

    # A piece is the part of one stage on one node. Below, `node_gpus` is the size of a full piece.
    piece_sizes = {gpus for node in nodes for gpus in node.values()}
    node_gpus = max(piece_sizes)

    # Stages that span nodes must all have the same shape, and must not share nodes.
    stages_are_alike = len(set(node_count_by_stage.values())) == 1 and len(piece_sizes) == 1
    stages_share_nodes = any(len(node) > 1 for node in nodes)
    if nodes_per_stage > 1 and (stages_share_nodes or not stages_are_alike):
        return None

    # For each stage, what one GPU sends in each of its process groups and to the next stage.
    stage_count = len(iteration.places)
    stages = [gpu_traffic_with_domains(iteration, index, node_gpus) for index in range(stage_count)]

    # The network sees a pipeline of *segments*. A segment is one stage if stages span several
    # nodes, and otherwise one node with all the stages on it.
    nodes_per_segment = nodes_per_stage
    segment_count = len(nodes) // nodes_per_segment
    fields: dict[str, Any] = {"nodes": len(nodes), "pipeline": segment_count}
    if len(nodes) > nodes_per_segment:
        sending_nodes = nodes[:-nodes_per_segment]  # All but those of the last segment.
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
        exchange = between_nodes(name, sent_by_stage, node_gpus, ports)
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
    iteration: Iteration, stages: list[StageTraffic], sending_nodes: list[NodeGpus], ports: int
) -> dict[str, Any]:
    """Return the fields of `TrainingTraffic` that describe the sends between stages."""
    # Only a node's last stage sends to the next node. Each of its GPUs sends `output` bytes per
    # micro-batch and chunk of layers; an interleaved stage has several chunks.
    node_outputs = []
    for gpus_by_stage in sending_nodes:
        last_stage = max(gpus_by_stage)
        node_outputs.append(stages[last_stage].output * gpus_by_stage[last_stage])

    # The result has one size for all nodes, so take the largest, over all micro-batches.
    chunk_size = float(max(node_outputs) * iteration.batches / ports)

    chunks = iteration.plan.interleave
    fields: dict[str, Any] = {"pipeline_size": chunk_size * chunks}
    if chunks > 1:  # The last stage sends back to the first after each chunk but its last.
        fields |= {"interleaved": True, "wraparound_size": chunk_size * (chunks - 1)}
    return fields


def between_nodes(name: str, sent_by_stage: list[Sent], node_gpus: int, ports: int) -> Exchange:
    """Return the traffic of one kind of process group as an exchange between whole nodes.

    `sent_by_stage` has the group's shape and the bytes per GPU in each stage. With 8 GPUs per node:

    - A ring of 8 members that are 2 ranks apart spans 16 ranks, and visits 2 consecutive nodes. Two
      such rings leave each node.
    - A ring of 2 members that are 16 ranks apart spans 32 ranks, or 4 nodes. It visits every second
      one, so `node_stride` is 2 and its group has 2 nodes. Eight such rings leave each node.
    """
    members, stride, _ = sent_by_stage[0]
    spanned_nodes = members * stride // node_gpus
    node_stride = max(stride // node_gpus, 1)

    if name == "experts":
        sending_gpus = node_gpus  # In an all-to-all, every GPU sends to other nodes.
    else:
        # A node has members of this many rings, and each leaves it once.
        sending_gpus = min(stride, node_gpus)
    sizes = tuple(float(sent.size * sending_gpus / ports) for sent in sent_by_stage)

    # `TrainingTraffic` uses the name "data" for its own ring through consecutive nodes, so a
    # data-parallel ring that is listed as an exchange gets another name.
    return Exchange.model_construct(
        name="shards" if name == "data" else name,
        pattern="all_to_all" if name == "experts" else "ring",
        group=spanned_nodes // node_stride,
        stride=node_stride,
        size=sizes if len(set(sizes)) > 1 else sizes[0],
    )
