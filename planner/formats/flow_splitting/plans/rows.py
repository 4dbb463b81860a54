"""Lists the subflows of any kind of plan as rows, with names for their hosts and switches.

A plan may leave a flow *hashed*, so that ECMP in the switches chooses its paths.

`Labels` names the indices: `ends` has the leaves, or a graph's nodes, and `hosts` the hosts.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np

from planner.formats.flow_splitting.plans.decompose import PathPart, list_paths
from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import (
    ECMP_NAME,
    AggregatedArcsPlan,
    AggregatedPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    RulePlan,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.ecmp_step import Forwarding
from planner.models.flow_splitting.plans.hashing import forwarding
from planner.models.flow_splitting.plans.listing import ListedSubflows, list_subflows


class PartRow(NamedTuple):
    """One subflow. Steps, flows and all other indices count from 0."""

    step: int
    flow: int
    name: str
    """Name of the flow, empty where it has none."""
    part: int
    """The index of the subflow within its flow."""
    size: float
    """Bytes, bytes per second or the normalised unit; see `size_column`."""
    source: str
    """Host, or the leaf or node where the flow starts at no host."""
    target: str
    path: tuple[str, ...]
    """Names of the leaf, spine and leaf, or of every node."""
    path_number: int
    """The uplink of the leaf, as spine * lanes + lane; on a graph, the same as `part`."""
    lanes: tuple[int, ...]
    """Which of the parallel links are taken: up and down, or at each hop on a graph."""
    core: int = 0
    """The index of the core switch among those above the spine; 0 on two tiers."""
    core_lanes: tuple[int, int] = (0, 0)
    """Which of the parallel links are taken to the core switch, and from it."""
    route: int = 0
    """The number that encodes the spine, the core and all lanes; 0 on a graph."""
    nics: tuple[int, int] = (-1, -1)
    """The hosts whose NICs send and receive; -1 for none."""


def part_rows(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Yield every subflow that takes a path, sorted by step, flow and part.

    Raises `CapabilityError` for plans that cannot be listed or do not fit the instance, before
    the first row.
    """
    view = instance.view
    if isinstance(plan, ExplicitPlan | AggregatedPlan | RulePlan):  # Plans for a fabric.
        return _all_steps(_fabric_rows, instance, list_subflows(view, plan))
    if isinstance(plan, ExplicitPathsPlan | AggregatedArcsPlan):  # Plans for a graph.
        paths = [list_paths(view, plan, step) for step in range(len(view.steps))]
        return _all_steps(_graph_rows, instance, paths)
    raise CapabilityError("the result has no plan, so there is nothing to export")


def traffic_rows(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Return rows as `part_rows` does, but also for a plan that leaves flows to ECMP.

    A hashed flow gets a row for each of its queue pairs, with `ECMP` in place of the spine.
    """
    if not uses_ecmp(plan):
        return part_rows(instance, plan)
    return _all_steps(_ecmp_rows, instance, list(forwarding(instance.view, plan)))


def queue_pairs(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Yield `part_rows`, rounded by `whole_bytes` if the sizes are bytes."""
    rows = part_rows(instance, plan)
    return whole_bytes(rows) if size_column(instance) == "bytes" else rows


def whole_bytes(rows: Iterator[PartRow]) -> Iterator[PartRow]:
    """Round the subflows to bytes that add up to their rounded flow, and omit the empty ones.

    The running total is rounded, so three subflows of 3.33 bytes become 3, 4 and 3 bytes.
    """
    for _, subflows in itertools.groupby(rows, key=lambda row: (row.step, row.flow)):
        exact_total = 0.0
        rounded_total = 0
        part = 0
        for row in subflows:
            exact_total += row.size
            size = round(exact_total) - rounded_total
            if size > 0:
                yield row._replace(size=size, part=part)
                rounded_total += size
                part += 1


def size_column(instance: FlowSplitting) -> str:
    """Return the heading for the sizes of subflows in a table."""
    if instance.is_normalised:
        return "amount"
    return "bytes_per_second" if instance.workload.is_steady else "bytes"


def has_parallel_links(instance: FlowSplitting) -> bool:
    """Return whether several links join two nodes of a graph or of a two-tier fabric."""
    fabric, network = instance.view.fabric, instance.view.network
    if fabric is not None:
        return fabric.lanes > 1 and not fabric.has_cores_or_planes
    return network is not None and any(network.lanes())


def _all_steps[StepPlan](
    rows_of_step: Callable[[FlowSplitting, int, StepPlan], Iterator[PartRow]],
    instance: FlowSplitting,
    step_plans: Iterable[StepPlan],
) -> Iterator[PartRow]:
    for step, step_plan in enumerate(step_plans):
        yield from rows_of_step(instance, step, step_plan)


def _fabric_rows(instance: FlowSplitting, step: int, subflows: ListedSubflows) -> Iterator[PartRow]:
    """Yield the rows of one step on a fabric."""
    fabric = instance.view.fabric
    assert fabric is not None

    flows = subflows.flows
    labels = Labels(instance)
    routes = Routes(fabric, flows)
    route_numbers = subflows.routed(routes).route

    # A *tiered* fabric has core switches or parallel planes. `tiered_paths` then yields the path
    # of each subflow in turn. Any other path is simply a leaf, a spine and a leaf.
    tiered_paths = (
        labels.paths(routes, subflows.flow, route_numbers) if fabric.has_cores_or_planes else None
    )

    up_lane_column, spine_column, core, down_lane_column = routes.choices(route_numbers)
    up_lanes, spines = up_lane_column.tolist(), spine_column.tolist()
    down_lanes = down_lane_column.tolist()
    cores, core_ups, core_downs = (column.tolist() for column in routes.core_choices(core))
    parts = subflows.number_in_flow().tolist()
    senders, receivers = flows.nics

    for index, flow in enumerate(subflows.flow.tolist()):
        spine, up_lane = spines[index], up_lanes[index]
        leaf = int(flows.source[flow])
        source_leaf = labels.ends[leaf]
        target_leaf = labels.ends[int(flows.target[flow])]
        if tiered_paths is not None:
            path = next(tiered_paths)
        else:
            path = (source_leaf, labels.spine_above(leaf, spine), target_leaf)

        yield PartRow(
            step=step,
            flow=flow,
            name=flows.names[flow] if flows.names else "",
            part=parts[index],
            size=subflows.size.item(index),
            source=_end_name(flows.source_host[flow], labels.hosts, source_leaf),
            target=_end_name(flows.target_host[flow], labels.hosts, target_leaf),
            path=path,
            path_number=spine * fabric.lanes + up_lane,
            lanes=(up_lane, down_lanes[index]),
            core=cores[index],
            core_lanes=(core_ups[index], core_downs[index]),
            route=route_numbers.item(index),
            nics=(int(senders[flow]), int(receivers[flow])),
        )


def _ecmp_rows(instance: FlowSplitting, step: int, routing: Forwarding) -> Iterator[PartRow]:
    """Yield the rows of a step in which each flow is pinned to one route, or hashed by ECMP."""
    # List every flow that uses a link as a single subflow. A hashed flow gets route 0 as a
    # placeholder, whose spine is replaced in the path below.
    flows = routing.routes.flows
    listed = routing.routes.flows_to_route
    route = np.zeros(len(flows), dtype=np.int64)
    route[routing.pinned.flow] = routing.pinned.route
    up_lane, spine, core, down_lane = routing.routes.choices(route[listed])
    unsplit = ListedSubflows(
        flows,
        flow=listed,
        spine=spine,
        size=flows.size[listed],
        up_lane=up_lane,
        down_lane=down_lane,
        core=core,
    )

    # Split each hashed flow equally over its queue pairs, whose spines are not known.
    # `routing.hashed` lists these flows, and `routing.subflows` the queue pairs of each.
    queue_pair_counts = dict(zip(routing.hashed.tolist(), routing.subflows.tolist(), strict=True))
    for row in _fabric_rows(instance, step, unsplit):
        if row.flow not in queue_pair_counts:
            yield row
            continue

        count = queue_pair_counts[row.flow]
        path = (row.path[0], ECMP_NAME, row.path[-1])
        for part in range(count):
            yield row._replace(part=part, size=row.size / count, path=path, lanes=())


def _graph_rows(instance: FlowSplitting, step: int, subflows: list[PathPart]) -> Iterator[PartRow]:
    """Yield the rows of one step on a graph; `subflows` are sorted by flow."""
    network = instance.view.network
    assert network is not None
    flows = instance.view.steps[step].flows
    labels = Labels(instance)
    lanes = network.lanes()

    for flow, subflows_of_flow in itertools.groupby(subflows, key=lambda subflow: subflow.flow):
        for part, subflow in enumerate(subflows_of_flow):
            arcs = list(subflow.arcs)
            # A path visits the start (tail) of its first arc, and then the end (head) of each arc.
            nodes = (*network.tail[arcs[:1]], *network.head[arcs])
            path = tuple(labels.ends[int(node)] for node in nodes)
            yield PartRow(
                step=step,
                flow=flow,
                name=flows.names[flow] if flows.names else "",
                part=part,
                size=subflow.size,
                source=_end_name(flows.source_host[flow], labels.hosts, path[0]),
                target=_end_name(flows.target_host[flow], labels.hosts, path[-1]),
                path=path,
                path_number=part,
                lanes=tuple(lanes[arc] for arc in arcs),
            )


def _end_name(host: int, hosts: Sequence[str], switch: str) -> str:
    """Return the name of a flow's host, or that of its `switch` if the host is -1."""
    return hosts[int(host)] if host >= 0 else switch
