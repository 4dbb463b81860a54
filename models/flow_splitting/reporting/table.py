"""A plan as a lazily built table of subflows with their endpoints, sizes and paths."""

from collections.abc import Callable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.base.table import Column, Table, pick
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Traffic
from planner.models.flow_splitting.plan import (
    HASHED,
    HASHED_NAME,
    AggregatedArcsPlan,
    AggregatedPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    FlowPlan,
    Rule,
    RulePlan,
    TieredPlan,
)
from planner.models.flow_splitting.plans.graph_plans import step_column
from planner.models.flow_splitting.plans.rules import rule_spines
from planner.models.flow_splitting.reporting.metrics import size_unit
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric

RowBuilder = Callable[[IntArray], list[Column]]
"""Builds the columns for the requested row numbers only, as plans may have millions of rows."""


def table(instance: FlowSplitting, plan: FlowPlan) -> Table:
    """Return a table with one row per subflow.

    Flows within a rack have no row, and a note counts them. Aggregated plans have a row per pair of
    leaves and spine, or per source and link. Rules are applied only to the requested rows.
    """
    view, labels = instance.view, Labels(instance)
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
        entity = "flows" if plan.queue_pairs else "subflows"
        return Table(entity, len(plan.size), make, _within_racks(instance))
    if isinstance(plan, RulePlan) and view.fabric is not None:
        ends = np.cumsum([_count_crossing(step.traffic) for step in view.steps])
        make = _rule_rows(instance, view.fabric, plan, labels, ends)
        return Table("flows", int(ends[-1]), make, _within_racks(instance))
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
        return ""
    local = sum(len(step.traffic) - _count_crossing(step.traffic) for step in view.steps)
    return f"Flows within a rack count as subflows but have no row: {local:,}" if local else ""


def _explicit_rows(instance: FlowSplitting, plan: ExplicitPlan, labels: Labels) -> RowBuilder:
    def make(rows: IntArray) -> list[Column]:
        columns = _flow_columns(instance, labels, plan.step[rows], plan.flow[rows])
        columns.append(Column("size", plan.size[rows], size_unit(instance)))
        spines = pick(labels.spines, plan.spine[rows])
        if plan.queue_pairs:
            spines = np.where(plan.spine[rows] == HASHED, HASHED_NAME, spines)
            columns.append(Column("queue pairs", np.full(len(rows), plan.queue_pairs)))
        columns.append(Column("spine", spines))
        lanes = (("uplink", plan.up_lane), ("downlink", plan.down_lane))
        fabric = instance.view.fabric
        if isinstance(plan, TieredPlan) and fabric is not None:
            paths = np.empty(len(rows), dtype=object)
            for step in np.unique(plan.step[rows]).tolist():
                routes = Routes(fabric, instance.view.steps[step].flows)
                in_step = plan.step[rows] == step
                selected = rows[in_step]
                up, down = (
                    lane[selected] if len(lane) else np.zeros_like(selected) for _, lane in lanes
                )
                route = routes.number(up, plan.spine[selected], plan.core[selected], down)
                paths[in_step] = [
                    " > ".join(switches)
                    for switches in labels.paths(routes, plan.flow[selected], route)
                ]
            columns[-1] = Column("path", paths)
        return columns + [Column(name, lane[rows]) for name, lane in lanes if len(lane)]

    return make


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
        arcs = plan.arcs[plan.path_start[subflow] : plan.path_start[subflow + 1]]
        nodes = [*network.tail[arcs[:1]].tolist(), *network.head[arcs].tolist()]
        return " > ".join(labels.ends[node] for node in nodes)

    def make(rows: IntArray) -> list[Column]:
        columns = _flow_columns(instance, labels, step_column(plan)[rows], plan.flow[rows])
        columns.append(Column("size", plan.size[rows], size_unit(instance)))
        return [*columns, Column("path", _texts([path(subflow) for subflow in rows.tolist()]))]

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


def _rule_rows(
    instance: FlowSplitting, fabric: Fabric, plan: RulePlan, labels: Labels, ends: IntArray
) -> RowBuilder:
    """Return the row builder of a rule plan; the rows of step s end before `ends[s]`."""
    steps = instance.view.steps

    def make(rows: IntArray) -> list[Column]:
        step = np.searchsorted(ends, rows, side="right")
        flow, spine, size = np.zeros_like(rows), np.zeros_like(rows), np.zeros(len(rows))
        for number in np.unique(step).tolist():
            traffic, in_step = steps[number].traffic, step == number
            index = rows[in_step] - (ends[number - 1] if number else 0)
            if isinstance(traffic, Flows):
                flow[in_step] = traffic.crosses[index]
                spine[in_step] = rule_spines(plan.rules[number], fabric, traffic)[index]
                size[in_step] = traffic.size[flow[in_step]]
            else:
                source, target = _crossing_ranks(traffic, fabric.leaves, index)
                # Flow numbers skip the pair of a rank with itself.
                flow[in_step] = source * (len(traffic.host) - 1) + target - (target > source)
                spine[in_step] = _pair_spines(plan.rules[number], fabric, traffic, source, target)
                size[in_step] = traffic.size
        columns = _flow_columns(instance, labels, step, flow)
        columns.append(Column("size", size, size_unit(instance)))
        return [*columns, Column("spine", pick(labels.spines, spine))]

    return make


def _count_crossing(traffic: Traffic) -> int:
    """Return how many flows leave their leaf."""
    if isinstance(traffic, Flows):
        return len(traffic.crosses)
    return int(len(traffic.host) ** 2 - (np.bincount(traffic.leaf) ** 2).sum())


def _crossing_ranks(traffic: AllPairs, leaves: int, index: IntArray) -> tuple[IntArray, IntArray]:
    """Return the source and target ranks of flows, given their index among inter-leaf flows."""
    others = len(traffic.host) - traffic.ranks_per_leaf(leaves)[traffic.leaf]
    ends = np.cumsum(others)
    source = np.searchsorted(ends, index, side="right")
    rest = index - (ends - others)[source]
    target = np.zeros_like(source)
    for leaf in np.unique(traffic.leaf[source]).tolist():
        in_step = traffic.leaf[source] == leaf
        target[in_step] = np.flatnonzero(traffic.leaf != leaf)[rest[in_step]]
    return source, target


def _pair_spines(
    rule: Rule, fabric: Fabric, traffic: AllPairs, source: IntArray, target: IntArray
) -> IntArray:
    """Return what `rule_spines` would for flows between ranks, without listing the others."""
    spines = rule.spines or fabric.spines
    if rule.rule in ("source_index", "target_index"):
        rank = source if rule.rule == "source_index" else target
        return np.asarray(fabric.host_place[traffic.host[rank]] % spines)
    ranks = traffic.ranks_per_leaf(fabric.leaves)
    order = np.argsort(traffic.leaf, kind="stable")
    index = np.empty(len(order), dtype=np.int64)
    index[order] = np.arange(len(order)) - np.repeat(np.cumsum(ranks) - ranks, ranks)
    used = np.cumsum(ranks > 0) - 1
    i, j = used[traffic.leaf[source]], used[traffic.leaf[target]]
    index_in_pair = index[source] * ranks[traffic.leaf[target]] + index[target]
    leaves, flows = int((ranks > 0).sum()), int(ranks.max()) ** 2
    return np.asarray((index_in_pair + flows * ((j - i) % leaves)) % spines)


def _step_columns(instance: FlowSplitting, step: IntArray) -> list[Column]:
    """Return the column of steps, none where there is one step only."""
    steps = instance.view.steps
    if len(steps) == 1:
        return []
    return [Column("step", pick([each.label for each in steps], step))]


def _flow_columns(
    instance: FlowSplitting, labels: Labels, step: IntArray, flow: IntArray
) -> list[Column]:
    """Return the columns `step`, `flow`, `from` and `to`."""
    steps = instance.view.steps
    names: NDArray[Any] = flow
    source, target = (np.empty(len(flow), dtype=object) for _ in range(2))
    for number in np.unique(step).tolist():
        traffic, in_step = steps[number].traffic, step == number
        if isinstance(traffic, AllPairs):
            ranks = traffic.ranks_of(flow[in_step])
            source[in_step], target[in_step] = (pick(labels.hosts, traffic.host[r]) for r in ranks)
        else:
            selected = flow[in_step]
            if traffic.names is not None:  # Flows with names are the only step.
                names = pick(traffic.names, selected)
            source[in_step] = _ends(labels, traffic.source_host[selected], traffic.source[selected])
            target[in_step] = _ends(labels, traffic.target_host[selected], traffic.target[selected])
    ends = [Column("from", source), Column("to", target)]
    return [*_step_columns(instance, step), Column("flow", names), *ends]


def _ends(labels: Labels, host: IntArray, leaf: IntArray) -> NDArray[Any]:
    """Return the names of hosts, those of leaves (or nodes) where a flow ends at no host."""
    return np.where(host >= 0, pick(labels.hosts, host), pick(labels.ends, leaf))


def _texts(texts: list[str]) -> NDArray[Any]:
    return np.array(texts, dtype=object)
