"""The parts of a plan with names in place of numbers: one row per part."""

import itertools
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from planner.formats.flow_splitting.plans.decompose import list_paths
from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.listing import StepParts, list_parts
from planner.models.flow_splitting.plan import (
    AggregatedArcsPlan,
    AggregatedPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    RulePlan,
)
from planner.models.flow_splitting.routes import Routes
from planner.models.flow_splitting.traffic import Flows
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.models.topologies.fabrics.leaf_spine import LeafSpine


class PartRow(NamedTuple):
    """One part of one flow, all positions from 0."""

    step: int
    flow: int
    name: str
    """Name of the flow, empty where it has none."""
    part: int
    size: float
    """Bytes, bytes per second or the normalised unit; see `size_column`."""
    source: str
    """Host, or the leaf or node where the flow starts at no host."""
    target: str
    path: tuple[str, ...]
    """Names of the leaf, spine and leaf, or of every node."""
    path_number: int
    """Spine times parallel links plus uplink lane; on graphs the place of the part."""
    lanes: tuple[int, int]
    """Which of the parallel links are taken up and down."""
    core: int = 0
    """Which core switch of the spine."""


def part_rows(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Yield every part that takes a path, by step, flow and part.

    Raises `CapabilityError` for plans that cannot be listed or do not fit the instance, before
    the first row.
    """
    if isinstance(plan, ExplicitPlan | AggregatedPlan | RulePlan):
        steps = list_parts(instance.view, plan)
        return (row for number, parts in enumerate(steps) for row in _rows(instance, number, parts))
    if isinstance(plan, ExplicitPathsPlan | AggregatedArcsPlan):
        return _path_rows(instance, plan)
    raise CapabilityError("the result has no plan, so there is nothing to export")


def queue_pairs(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Yield the same in whole bytes, where sizes are bytes; parts of none are left out."""
    rows = part_rows(instance, plan)
    return _whole_bytes(rows) if size_column(instance) == "bytes" else rows


def _whole_bytes(rows: Iterator[PartRow]) -> Iterator[PartRow]:
    """Cut every flow at whole bytes, so that its parts add up to the rounded message."""
    for _, parts in itertools.groupby(rows, key=lambda row: (row.step, row.flow)):
        end, cut, number = 0.0, 0, 0
        for row in parts:
            end += row.size
            size = round(end) - cut
            if size > 0:
                yield row._replace(size=size, part=number)
                cut, number = cut + size, number + 1


def size_column(instance: FlowSplitting) -> str:
    """Return what the size of a part is called in a table."""
    if instance.is_normalised:
        return "amount"
    return "bytes_per_second" if instance.workload.is_steady else "bytes"


def _rows(instance: FlowSplitting, step: int, parts: StepParts) -> Iterator[PartRow]:
    topology, fabric, flows = instance.topology, instance.view.fabric, parts.flows
    if not isinstance(topology, LeafSpine) or fabric is None:
        raise CapabilityError("this is a plan for a leaf-spine fabric, and the instance a graph")
    leaves, spines = topology.leaf_names(), topology.spine_names()
    hosts = topology.host_names()
    columns = (parts.flow, parts.number_in_flow(), parts.size, parts.spine)
    lanes = (parts.up_lane, parts.down_lane, 0 * parts.spine if parts.core is None else parts.core)
    paths = None
    if fabric.is_tiered:
        routes = Routes(fabric, flows)
        paths = Labels(instance).paths(routes, parts.flow, parts.routed(routes).route)
    for flow, part, size, spine, up, down, core in zip(
        *(column.tolist() for column in (*columns, *lanes)), strict=True
    ):
        source, target = int(flows.source[flow]), int(flows.target[flow])
        yield PartRow(
            step=step,
            flow=flow,
            name=_name(flows, flow),
            part=part,
            size=size,
            source=_end(flows.source_host[flow], hosts, leaves[source]),
            target=_end(flows.target_host[flow], hosts, leaves[target]),
            path=next(paths) if paths else (leaves[source], spines[spine], leaves[target]),
            path_number=spine * fabric.lanes + up,
            lanes=(up, down),
            core=core,
        )


def _path_rows(
    instance: FlowSplitting, plan: ExplicitPathsPlan | AggregatedArcsPlan
) -> Iterator[PartRow]:
    view, labels = instance.view, Labels(instance)
    network, nodes = view.network, labels.ends
    listed = [list_paths(view, plan, step) for step in range(len(view.steps))]
    assert network is not None

    def rows(step: int) -> Iterator[PartRow]:
        flows = view.steps[step].flows
        previous, part = -1, 0
        for item in listed[step]:
            part = part + 1 if item.flow == previous else 0
            previous = item.flow
            path = tuple(nodes[node] for node in _nodes(network, item.arcs))
            yield PartRow(
                step=step,
                flow=item.flow,
                name=_name(flows, item.flow),
                part=part,
                size=item.size,
                source=_end(flows.source_host[item.flow], labels.hosts, path[0]),
                target=_end(flows.target_host[item.flow], labels.hosts, path[-1]),
                path=path,
                path_number=part,
                lanes=(0, 0),
            )

    return (row for step in range(len(listed)) for row in rows(step))


def _nodes(network: ArcNetwork, arcs: tuple[int, ...]) -> list[int]:
    return [int(network.tail[arc]) for arc in arcs[:1]] + [int(network.head[arc]) for arc in arcs]


def _name(flows: Flows, flow: int) -> str:
    return flows.names[flow] if flows.names is not None else ""


def _end(host: int, hosts: Sequence[str], otherwise: str) -> str:
    return hosts[int(host)] if host >= 0 else otherwise
