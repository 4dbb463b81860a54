"""The parts of a plan with names in place of numbers: one row per part."""

import itertools
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from planner.formats.flow_splitting.plans.decompose import PathPart, list_paths
from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import (
    HASHED_NAME,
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
    route: int = 0
    """All these choices, numbered by `Routes`."""
    nics: tuple[int, int] = (-1, -1)
    """The hosts whose NICs send and receive."""


def part_rows(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Yield every part that takes a path, by step, flow and part.

    Raises `CapabilityError` for plans that cannot be listed or do not fit the instance, before
    the first row.
    """
    if isinstance(plan, ExplicitPlan | AggregatedPlan | RulePlan):
        steps = list_subflows(instance.view, plan)
        return (row for number, parts in enumerate(steps) for row in _rows(instance, number, parts))
    if isinstance(plan, ExplicitPathsPlan | AggregatedArcsPlan):
        paths = [list_paths(instance.view, plan, n) for n in range(len(instance.view.steps))]
        return (row for n, listed in enumerate(paths) for row in _path_rows(instance, n, listed))
    raise CapabilityError("the result has no plan, so there is nothing to export")


def traffic_rows(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Return `part_rows`, with a row via `ECMP` for each queue pair of a hashed flow."""
    if not uses_ecmp(plan):
        return part_rows(instance, plan)
    steps = list(forwarding(instance.view, plan))
    return (row for at, step in enumerate(steps) for row in _hashed_rows(instance, at, step))


def _hashed_rows(instance: FlowSplitting, number: int, step: Forwarding) -> Iterator[PartRow]:
    flows, flow = step.routes.flows, step.routes.routed
    route = np.zeros(len(flows), dtype=np.int64)
    route[step.pinned.flow] = step.pinned.route
    up, spine, _, down = step.routes.choices(route[flow])
    subflows = dict(zip(step.hashed.tolist(), step.subflows.tolist(), strict=True))
    for row in _rows(
        instance, number, ListedSubflows(flows, flow, spine, flows.size[flow], up, down)
    ):
        count = subflows.get(row.flow, 1)
        path = (row.path[0], HASHED_NAME, row.path[-1]) if row.flow in subflows else row.path
        for part in range(count):
            yield row._replace(part=part, size=row.size / count, path=path)


def queue_pairs(instance: FlowSplitting, plan: Plan | None) -> Iterator[PartRow]:
    """Yield `part_rows` in whole bytes, where sizes are bytes; parts of none are left out."""
    rows = part_rows(instance, plan)
    return whole_bytes(rows) if size_column(instance) == "bytes" else rows


def whole_bytes(rows: Iterator[PartRow]) -> Iterator[PartRow]:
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


def _rows(instance: FlowSplitting, step: int, parts: ListedSubflows) -> Iterator[PartRow]:
    fabric, flows, labels = instance.view.fabric, parts.flows, Labels(instance)
    assert fabric is not None
    routes = Routes(fabric, flows)
    numbers = parts.routed(routes).route
    paths = labels.paths(routes, parts.flow, numbers) if fabric.is_tiered else None
    columns = (parts.flow, parts.number_in_flow(), parts.size, numbers, *routes.choices(numbers))
    for flow, part, size, route, up, spine, core, down in zip(
        *(column.tolist() for column in columns), strict=True
    ):
        leaf = int(flows.source[flow])
        source = labels.ends[leaf]
        target = labels.ends[int(flows.target[flow])]
        yield PartRow(
            step=step,
            flow=flow,
            name=flows.names[flow] if flows.names else "",
            part=part,
            size=size,
            source=_end(flows.source_host[flow], labels.hosts, source),
            target=_end(flows.target_host[flow], labels.hosts, target),
            path=next(paths) if paths else (source, labels.spine_above(leaf, spine), target),
            path_number=spine * fabric.lanes + up,
            lanes=(up, down),
            core=core,
            route=route,
            nics=(int(flows.nics[0][flow]), int(flows.nics[1][flow])),
        )


def _path_rows(instance: FlowSplitting, step: int, listed: list[PathPart]) -> Iterator[PartRow]:
    view, labels = instance.view, Labels(instance)
    network, flows = view.network, view.steps[step].flows
    assert network is not None
    for flow, items in itertools.groupby(listed, key=lambda item: item.flow):
        for part, item in enumerate(items):
            nodes = (*network.tail[list(item.arcs[:1])], *network.head[list(item.arcs)])
            path = tuple(labels.ends[int(node)] for node in nodes)
            yield PartRow(
                step=step,
                flow=flow,
                name=flows.names[flow] if flows.names else "",
                part=part,
                size=item.size,
                source=_end(flows.source_host[flow], labels.hosts, path[0]),
                target=_end(flows.target_host[flow], labels.hosts, path[-1]),
                path=path,
                path_number=part,
                lanes=(0, 0),
            )


def _end(host: int, hosts: Sequence[str], otherwise: str) -> str:
    return hosts[int(host)] if host >= 0 else otherwise
