"""A plan as a lazily built table of subflows with their endpoints, sizes and paths.

Plans may have millions of rows, so each kind of plan has a row builder that makes the columns only
for the rows that are requested. A plan is a set of arrays with one entry per row. On a graph
(`view.network`), it lists each subflow's path, or aggregates the traffic by source and arc. On a
leaf-spine fabric (`view.fabric`), it lists each subflow's spine, aggregates the traffic by pair of
leaves and spine, or has a rule for each step that chooses the spines.

`pick(names, indices)` looks up a name for each index. `Labels` has the names of the `hosts`, the
`spines`, and the `ends` of flows, which are the leaves of a fabric or the nodes of a graph.
"""

from collections.abc import Callable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.base.table import Column, Table, pick
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import AllPairs, crossing_count
from planner.models.flow_splitting.plan import (
    ECMP_NAME,
    LEFT_TO_ECMP,
    AggregatedArcsPlan,
    AggregatedPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    FlowPlan,
    RulePlan,
    TieredPlan,
)
from planner.models.flow_splitting.plans.graph_plans import step_column
from planner.models.flow_splitting.plans.rule_rows import RuleRows
from planner.models.flow_splitting.reporting.metrics import size_unit
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric

RowBuilder = Callable[[IntArray], list[Column]]
"""Builds the columns for the requested row numbers."""


def table(instance: FlowSplitting, plan: FlowPlan) -> Table:
    """Return a table with one row per subflow.

    Flows within a rack have no row, and a note counts them. Aggregated plans have a row per pair of
    leaves and spine, or per source and link. Rules are applied only to the requested rows.
    """
    view = instance.view
    labels = Labels(instance)
    if isinstance(plan, ExplicitPlan) and not _names_known_flows(instance, plan):
        return Table("subflows", 0, lambda _: [])

    if isinstance(plan, ExplicitPathsPlan) and view.network is not None:
        make = _path_rows(instance, view.network, plan, labels)
        return Table("subflows", len(plan.size), make, _within_racks(instance))
    if isinstance(plan, AggregatedArcsPlan) and view.network is not None:
        return Table("amounts", len(plan.size), _arc_rows(instance, view.network, plan, labels))

    if isinstance(plan, AggregatedPlan):
        return Table("amounts", len(plan.size), _aggregated_rows(instance, plan, labels))
    if isinstance(plan, ExplicitPlan):
        make = _explicit_rows(instance, plan, labels)
        # A plan with `queue_pairs` leaves flows to ECMP, and has one row for each flow.
        entity = "flows" if plan.queue_pairs else "subflows"
        return Table(entity, len(plan.size), make, _within_racks(instance))
    if isinstance(plan, RulePlan) and view.fabric is not None:
        rule_rows = RuleRows(view.fabric, view.steps, plan)
        make = _rule_rows(instance, rule_rows, labels)
        return Table("flows", rule_rows.count, make, _within_racks(instance))
    return Table("subflows", 0, lambda _: [])


def _names_known_flows(instance: FlowSplitting, plan: ExplicitPlan) -> bool:
    """Return whether each row has a flow; a plan for another instance may not."""
    counts = np.array([len(step.traffic) for step in instance.view.steps])
    if len(plan.step) != len(plan.flow) or not np.isin(plan.step, range(len(counts))).all():
        return False
    return bool((plan.flow < counts[plan.step]).all())


def _within_racks(instance: FlowSplitting) -> str:
    """Return a note on the number of flows that use no spine; empty if there are none."""
    view = instance.view
    if view.fabric is not None and view.fabric.port is not None:
        # The fabric has planes, which are parallel networks with one NIC port each. Flows within a
        # rack then choose a port, and so have rows.
        return ""
    local = sum(len(step.traffic) - crossing_count(step.traffic) for step in view.steps)
    return f"Flows within a rack count as subflows but have no row: {local:,}" if local else ""


def _explicit_rows(instance: FlowSplitting, plan: ExplicitPlan, labels: Labels) -> RowBuilder:
    fabric = instance.view.fabric

    def make(rows: IntArray) -> list[Column]:
        columns = _flow_columns(instance, labels, plan.step[rows], plan.flow[rows])
        columns.append(Column("size", plan.size[rows], size_unit(instance)))

        spines = pick(labels.spines, plan.spine[rows])
        if plan.queue_pairs:
            spines = np.where(plan.spine[rows] == LEFT_TO_ECMP, ECMP_NAME, spines)
            columns.append(Column("queue pairs", np.full(len(rows), plan.queue_pairs)))

        if isinstance(plan, TieredPlan) and fabric is not None:
            columns.append(Column("path", _tiered_paths(instance, fabric, plan, labels, rows)))
        else:
            columns.append(Column("spine", spines))

        # With just one lane, the arrays are empty.
        for name, lane in (("uplink", plan.up_lane), ("downlink", plan.down_lane)):
            if len(lane):
                columns.append(Column(name, lane[rows]))
        if isinstance(plan, TieredPlan) and fabric is not None and fabric.core_lanes > 1:
            _, core_up, core_down = Routes(fabric).core_choices(plan.core[rows])
            columns += [Column("core uplink", core_up), Column("core downlink", core_down)]
        return columns

    return make


def _tiered_paths(
    instance: FlowSplitting, fabric: Fabric, plan: TieredPlan, labels: Labels, rows: IntArray
) -> NDArray[Any]:
    """Return the switches on the path of each row as one text, on a fat-tree or planes."""
    paths = np.empty(len(rows), dtype=object)
    for step in np.unique(plan.step[rows]).tolist():
        in_step = plan.step[rows] == step
        selected = rows[in_step]
        first_lane = np.zeros_like(selected)
        up = plan.up_lane[selected] if len(plan.up_lane) else first_lane
        down = plan.down_lane[selected] if len(plan.down_lane) else first_lane

        # `number` encodes a path's two lanes, its spine and its core switch as one integer.
        routes = Routes(fabric, instance.view.steps[step].flows)
        spine = plan.spine[selected]
        route = routes.number(up, spine.clip(min=0), plan.core[selected], down)
        switches = labels.paths(routes, plan.flow[selected], route)
        paths[in_step] = [
            " > ".join((path[0], ECMP_NAME, path[-1]) if is_hashed else path)
            for path, is_hashed in zip(switches, spine == LEFT_TO_ECMP, strict=True)
        ]
    return paths


def _aggregated_rows(instance: FlowSplitting, plan: AggregatedPlan, labels: Labels) -> RowBuilder:
    def make(rows: IntArray) -> list[Column]:
        return [
            *_step_columns(instance, plan.step[rows]),
            Column("from leaf", pick(labels.ends, plan.source[rows])),
            Column("to leaf", pick(labels.ends, plan.target[rows])),
            Column("size", plan.size[rows], size_unit(instance)),
            Column("spine", pick(labels.spines, plan.spine[rows])),
        ]

    return make


def _path_rows(
    instance: FlowSplitting, network: ArcNetwork, plan: ExplicitPathsPlan, labels: Labels
) -> RowBuilder:
    def path(subflow: int) -> str:
        # `plan.arcs` holds all paths, one after the other. An arc leads from `tail` to `head`.
        arcs = plan.arcs[plan.path_start[subflow] : plan.path_start[subflow + 1]]
        nodes = [*network.tail[arcs[:1]].tolist(), *network.head[arcs].tolist()]
        return " > ".join(labels.ends[node] for node in nodes)

    def make(rows: IntArray) -> list[Column]:
        columns = _flow_columns(instance, labels, step_column(plan)[rows], plan.flow[rows])
        columns.append(Column("size", plan.size[rows], size_unit(instance)))
        paths = np.array([path(subflow) for subflow in rows.tolist()], dtype=object)
        return [*columns, Column("path", paths)]

    return make


def _arc_rows(
    instance: FlowSplitting, network: ArcNetwork, plan: AggregatedArcsPlan, labels: Labels
) -> RowBuilder:
    def make(rows: IntArray) -> list[Column]:
        arc = plan.arc[rows]
        return [
            Column("source", pick(labels.ends, plan.source[rows])),
            Column("link from", pick(labels.ends, network.tail[arc])),
            Column("link to", pick(labels.ends, network.head[arc])),
            Column("size", plan.size[rows], size_unit(instance)),
        ]

    return make


def _rule_rows(instance: FlowSplitting, rule_rows: RuleRows, labels: Labels) -> RowBuilder:
    def make(rows: IntArray) -> list[Column]:
        step, flow, spine, size = rule_rows.take(rows)
        columns = _flow_columns(instance, labels, step, flow)
        columns.append(Column("size", size, size_unit(instance)))
        return [*columns, Column("spine", pick(labels.spines, spine))]

    return make


def _step_columns(instance: FlowSplitting, step: IntArray) -> list[Column]:
    """Return the column of steps, none where there is one step only."""
    steps = instance.view.steps
    if len(steps) == 1:
        return []
    step_labels = [step.label for step in steps]
    return [Column("step", pick(step_labels, step))]


def _flow_columns(
    instance: FlowSplitting, labels: Labels, step: IntArray, flow: IntArray
) -> list[Column]:
    """Return the columns `step`, `flow`, `from` and `to`."""
    steps = instance.view.steps
    names: NDArray[Any] = flow
    source = np.empty(len(flow), dtype=object)
    target = np.empty(len(flow), dtype=object)

    for number in np.unique(step).tolist():
        traffic = steps[number].traffic
        in_step = step == number
        if isinstance(traffic, AllPairs):  # An all-to-all lists no flows; a number gives the ranks.
            source_rank, target_rank = traffic.ranks_of(flow[in_step])
            source[in_step] = pick(labels.hosts, traffic.host[source_rank])
            target[in_step] = pick(labels.hosts, traffic.host[target_rank])
        else:
            selected = flow[in_step]
            if traffic.names is not None:  # A workload with named flows has a single step.
                names = pick(traffic.names, selected)
            source[in_step] = _ends(labels, traffic.source_host[selected], traffic.source[selected])
            target[in_step] = _ends(labels, traffic.target_host[selected], traffic.target[selected])

    ends = [Column("from", source), Column("to", target)]
    return [*_step_columns(instance, step), Column("flow", names), *ends]


def _ends(labels: Labels, host: IntArray, leaf: IntArray) -> NDArray[Any]:
    """Return the name of each host, or of the leaf or node where there is no host (-1)."""
    return np.where(host >= 0, pick(labels.hosts, host), pick(labels.ends, leaf))
