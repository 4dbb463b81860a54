"""The traffic between the nodes of a training job, phase by phase.

A phase is a set of flows that start together, such as the data-parallel ring. A node is a server,
and its position is its index in the job's rank order. A port is one of its NICs, and port k of
every node is on rail k. An NVLink domain is a set of nodes that exchange data without their NICs.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.quantities import AnySize, Duration
from planner.models.base.record import Count, Index, Name, Record
from planner.models.descriptions.hostlist import Hosts

Pattern = Literal["ring", "all_to_all"]
StageSizes = AnySize | tuple[AnySize, ...]
RINGS = {"data", "shards", "replicas", "expert_gradients", "context"}
"""The keys of `TrainingTraffic.flows` that denote rings, in traffic written by a training plan."""


class Exchange(Record):
    """A further phase within each pipeline stage, such as a context-parallel ring."""

    name: Name
    """Name of the phase in results."""
    pattern: Pattern
    """`ring`: each node sends to the next of its group. `all_to_all`: to all others, evenly."""
    group: Count
    """Nodes in a group."""
    stride: Count = 1
    """Distance between the positions of a group's nodes."""
    size: StageSizes
    """Bytes that a port sends per training step; one value, or one per stage."""


class PositionFlow(Record):
    """A flow between two positions of the rank order."""

    source: Index
    """Position of the sending node, from 0."""
    target: Index
    """Position of the receiving node."""
    size: AnySize
    """Bytes that a port sends per training step."""


class TrainingTraffic(Record):
    """A training job. Of n nodes in `pipeline` stages, position i is in stage i div (n / pipeline).

    Tensor groups stay within a node, port k talks to port k, and the phases run one after another.
    Sizes are bytes that one port sends per training step.
    """

    hosts: Hosts = ()
    """The servers, as a list or a range such as `"gpu[01-16]"`; if not given, all that have the
    usual number of ports. `flow_splitting` takes the first `nodes` in this order, and
    `rank_placement` chooses among them."""
    nodes: Count | None = None
    """Nodes of the job; all `hosts` if not given."""
    pipeline: Count = 1
    """Pipeline stages."""
    data_size: StageSizes = 0.0
    """Data-parallel ring: sent to the next node of the stage. One value, or one per stage."""
    pipeline_size: AnySize = 0.0
    """Activations sent to the same position of the next stage; as much comes back."""
    interleaved: bool = False
    """Whether the last stage also sends to the first, as with virtual pipeline stages."""
    wraparound_size: AnySize | None = None
    """With `interleaved`, what the last stage sends to the first; `pipeline_size` if not given."""
    expert_group: Count = 1
    """Consecutive nodes that exchange tokens all-to-all."""
    expert_size: StageSizes = 0.0
    """Total bytes sent to the other nodes of the expert group. One value, or one per stage."""
    other: tuple[Exchange, ...] = ()
    """Further phases."""
    flows: Mapping[Name, tuple[PositionFlow, ...]] = {}
    """Further phases by name, flow by flow, such as those of stages with different node counts."""
    context_ports: Count | None = None
    """The most ports of a node that the phase `context` uses. The node's first ports then carry all
    its bytes, but the sizes of the phase are still given as the mean over all ports."""
    across_rails: bool | None = None
    """Whether, in an all-to-all of `flow_splitting`, each port sends to all ports of its partners.
    On by default with `rails.forward: false`."""
    step_time: Duration | None = None
    """Predicted time of a step with computation. `rank_placement` relates its saving to it."""

    @property
    def effective_wraparound_size(self) -> float:
        """`wraparound_size` or its default."""
        return self.pipeline_size if self.wraparound_size is None else self.wraparound_size


@dataclass(frozen=True, eq=False)
class Phase:
    """Flows that start together, between positions of the rank order; one entry per flow."""

    name: str
    source: IntArray
    target: IntArray
    size: FloatArray
    """Bytes per port, as the mean over a node's ports."""
    ports: int | None = None
    """How many of a node's first ports carry the bytes; `None` for all."""

    def rail_weights(self, rails: int) -> FloatArray:
        """Return weight[rail], the multiple of `size` that each port of a node sends.

        If 2 of 4 ports carry the bytes, for example, the weights are 2, 2, 0, 0.
        """
        used = min(self.ports or rails, rails)
        return np.where(np.arange(rails) < used, rails / used, 0.0)


def phases(traffic: TrainingTraffic, nodes: int) -> tuple[Phase, ...]:
    """Return the phases that send anything, for a job whose groups divide its `nodes`."""
    stage_nodes = nodes // traffic.pipeline

    # Each node sends to the same position of the next stage; the last stage only if interleaved.
    last_stage_start = nodes - stage_nodes
    wraps_around = traffic.interleaved and nodes > stage_nodes
    senders = np.arange(nodes if wraps_around else last_stage_start)
    receivers = (senders + stage_nodes) % nodes
    activations = np.full(len(senders), traffic.pipeline_size)
    activations[last_stage_start:] = traffic.effective_wraparound_size

    def within_stages(
        name: str, pattern: Pattern, group: int, stride: int, size: StageSizes
    ) -> Phase:
        """Return the flows of groups of `group` nodes whose positions are `stride` apart."""
        # Member m of a group sends to member m + shift, modulo the group's size. A ring has only
        # the shift 1, an all-to-all has every shift, and a group of one node has none.
        shifts = np.arange(1, min(group, 2) if pattern == "ring" else group)

        # There is one flow per node and shift. In groups of 2 at stride 3, for example, the
        # position 4 is member 1 of the group (1, 4), and sends to member 0 at the position 1.
        source = np.repeat(np.arange(nodes), len(shifts))
        member = source // stride % group
        partner = (member + np.tile(shifts, nodes)) % group
        target = source + (partner - member) * stride

        # A node divides its bytes equally among its partners.
        size_by_stage = np.broadcast_to(np.asarray(size, dtype=float), traffic.pipeline)
        flow_size = size_by_stage[source // stage_nodes] / max(len(shifts), 1)
        return Phase(name, source, target, flow_size)

    listed = [
        within_stages("data", "ring", stage_nodes, 1, traffic.data_size),
        Phase("forward", senders, receivers, activations),
        Phase("backward", receivers, senders, activations),
        within_stages("experts", "all_to_all", traffic.expert_group, 1, traffic.expert_size),
        *(within_stages(x.name, x.pattern, x.group, x.stride, x.size) for x in traffic.other),
    ]
    for name, flows in traffic.flows.items():
        source = np.array([flow.source for flow in flows])
        target = np.array([flow.target for flow in flows])
        listed.append(Phase(name, source, target, np.array([flow.size for flow in flows])))

    port_limits = {"context": traffic.context_ports}  # Every other phase uses all ports.
    return tuple(
        _sending(phase, port_limits.get(phase.name)) for phase in listed if phase.size.any()
    )


def spread_rings(phase: Phase, domain: IntArray) -> Phase:
    """Return a phase of rings in which each hop between two NVLink domains is spread over nodes.

    NCCL runs one copy of a ring per NIC, and each copy leaves a domain at another of its nodes. So
    a hop is divided among pairs of the ring's members in the two domains. For example, if the ring
    0, 1, 2, 3 has the domains {0, 1} and {2, 3}, the hop from 1 to 2 becomes two flows of half the
    size, from 0 to 2 and from 1 to 3. `domain` gives the NVLink domain of each position.
    """
    flows = list(zip(phase.source.tolist(), phase.target.tolist(), phase.size, strict=True))
    inner_hops = [
        (source, target, size) for source, target, size in flows if domain[source] == domain[target]
    ]

    # `members[p]` lists the positions that hops inside a domain connect with p: its part of a ring.
    members = [[position] for position in range(len(domain))]
    for source, target, _ in inner_hops:
        joined = sorted({*members[source], *members[target]})
        for position in joined:
            members[position] = joined

    # Hops inside a domain stay as they are. For the others, members are paired in order, until the
    # side with fewer members runs out.
    spread = list(inner_hops)
    for source, target, size in flows:
        if domain[source] != domain[target]:
            pairs = list(zip(members[source], members[target], strict=False))
            spread += [(*pair, size / len(pairs)) for pair in pairs]

    sources, targets, sizes = map(np.array, zip(*spread, strict=True))
    return Phase(phase.name, sources, targets, sizes)


def _sending(phase: Phase, ports: int | None) -> Phase:
    """Return the phase without its empty flows, limited to `ports` ports; `None` for all."""
    sends = phase.size > 0
    return Phase(phase.name, phase.source[sends], phase.target[sends], phase.size[sends], ports)
