"""The traffic between nodes as a list of flows, for stages and process groups of any shape.

`ports` is the number of NICs of a node, and the sizes in the result are per NIC and iteration.
A process group has `members` GPUs whose ranks are `stride` apart. The group "experts" makes an
all-to-all, and all other groups are rings.
"""

import math
from collections import defaultdict

from planner.models.costs.traffic import Sent
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.traffic.per_gpu import (
    NodeGpus,
    gpu_traffic_with_domains,
)
from planner.models.topologies.training_traffic import PositionFlow, TrainingTraffic

_FlowSizes = defaultdict[tuple[int, int], float]
"""Bytes per iteration, keyed by the positions in rank order of the sending and receiving node."""


def traffic_as_flows(iteration: Iteration, nodes: list[NodeGpus], ports: int) -> TrainingTraffic:
    """Return the job as node-to-node flows, added up GPU by GPU.

    `nodes` is in rank order. Each node maps a stage to its number of GPUs there, 0 by default.
    The flows are listed by *phase*: "forward" and "backward" for the sends of the pipeline, and
    otherwise the name of a process group.
    """
    stage_count = len(iteration.places)

    # `gpu_positions[stage][gpu]` is the index in `nodes` of the node with this GPU of the stage.
    gpu_positions: list[list[int]] = [[] for _ in range(stage_count)]
    for position, node in enumerate(nodes):
        for stage, gpus in node.items():
            gpu_positions[stage] += [position] * gpus

    phase_sizes = defaultdict[str, _FlowSizes](lambda: defaultdict(float))
    for stage, positions in enumerate(gpu_positions):
        # The formulas for one GPU's traffic take a single number of GPUs per node, but a group of
        # `expert_gpus` may straddle nodes unevenly. So it is cut into equal blocks that each lie on
        # one node, and a block counts as a node. Groups of 12 on nodes of 8 give blocks of 4.
        gpus_by_node = (node[stage] for node in nodes)
        block_gpus = math.gcd(iteration.layouts[stage].expert_gpus, *gpus_by_node)
        per_gpu = gpu_traffic_with_domains(iteration, stage, block_gpus)

        # A GPU sends `output` bytes after each of its chunks (virtual stages), in each of the
        # `batches` micro-batches. With interleaving, the last stage sends to the first.
        sending_chunks = iteration.plan.interleave
        if stage == stage_count - 1:
            sending_chunks -= 1  # The last chunk of the model sends nothing on.
        pipeline_size = per_gpu.output * iteration.batches * sending_chunks
        next_positions = gpu_positions[(stage + 1) % stage_count]

        for gpu, source in enumerate(positions):
            # The next stage may have another number of GPUs.
            target = next_positions[gpu * len(next_positions) // len(positions)]
            phase_sizes["forward"][source, target] += pipeline_size
            phase_sizes["backward"][target, source] += pipeline_size

            for name, sent in per_gpu.groups.items():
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

    # With 4 members and the stride 2, GPU 5 is member 2 of the group 1, 3, 5, 7.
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
