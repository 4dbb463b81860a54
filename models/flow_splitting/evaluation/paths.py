"""Link loads and violations of multi-commodity flows on graphs, in path or arc form.

In path form, each subflow must follow consecutive arcs from its source to its target. In arc form,
the traffic of each source is a commodity, which must satisfy flow conservation at every node.
"""

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.base.grouping import least_by, sum_by
from planner.models.flow_splitting.evaluation.labels import name_each
from planner.models.flow_splitting.evaluation.loads import busiest_arc
from planner.models.flow_splitting.evaluation.outcome import (
    DEMAND_TOLERANCE,
    EvaluationContext,
    StepOutcome,
    rounding_error,
)
from planner.models.flow_splitting.evaluation.subflows import UNKNOWN, count_subflows, unequal_flows
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan

VIOLATIONS = {
    "path-broken": (
        "The arcs of a path do not lead from the source to the target, or lead through a host.",
        "a gap in the path",
    ),
    "conservation": (
        "Flow conservation is violated at a node of a graph.",
        "traffic that vanishes",
    ),
}


def evaluate_paths(
    context: EvaluationContext, plan: ExplicitPathsPlan, flows: Flows, step: int = 0
) -> StepOutcome:
    """Evaluate one step in path form; flows within a switch take no path."""
    usable, violations = _usable_paths(context, plan, flows)
    subflow = np.repeat(np.arange(len(plan.flow)), np.diff(plan.path_start))
    on_path = usable[subflow]
    arcs, size = plan.arcs[on_path], plan.size[subflow[on_path]]
    load = sum_by(arcs, size, len(context.network.rate))
    flow, all_flows = plan.flow[usable], np.arange(len(flows))
    served = sum_by(flow, plan.size[usable], len(flows))
    demand = np.where(flows.source != flows.target, flows.size, 0.0)
    violations += context.service_violations(step, served, demand, all_flows)
    totals, per_flow = count_subflows(flow, len(flows), len(flows) - len(flows.crosses))
    if context.splitting != "free":
        unequal = unequal_flows(flow, plan.size[usable], len(flows))
        violations += context.split_violations(step, np.flatnonzero(per_flow > 1), unequal)
    violations += context.flow_violations(
        "part-repeated", "plan.arcs", step, _repeated(plan, usable)
    )
    return StepOutcome(
        busiest_arc(context.network, load, context.labels), totals, tuple(violations)
    )


def _usable_paths(
    context: EvaluationContext, plan: ExplicitPathsPlan, flows: Flows
) -> tuple[NDArray[np.bool_], list[Violation]]:
    """Return which subflows have a known flow, a positive size and an unbroken path."""
    subflows, network = len(plan.flow), context.network
    known = (plan.flow >= 0) & (plan.flow < len(flows))
    positive = plan.size > 0
    flow = np.where(known, plan.flow, 0)
    length = np.diff(plan.path_start)
    subflow = np.repeat(np.arange(subflows), length)
    arc_exists = (plan.arcs >= 0) & (plan.arcs < len(network.rate))
    is_connected = (length > 0) & (np.bincount(subflow[~arc_exists], minlength=subflows) == 0)
    if len(network.rate) and len(flows):
        arcs = np.where(arc_exists, plan.arcs, 0)
        joined = network.head[arcs[:-1]] == network.tail[arcs[1:]]
        gaps = (subflow[1:] == subflow[:-1]) & ~joined
        is_connected &= np.bincount(subflow[1:][gaps], minlength=subflows) == 0
        first, last = plan.path_start[:-1][is_connected], plan.path_start[1:][is_connected] - 1
        ends_right = (network.tail[arcs[first]] == flows.source[flow[is_connected]]) & (
            network.head[arcs[last]] == flows.target[flow[is_connected]]
        )
        is_connected[is_connected] = ends_right
    return _check_entries(
        (known, "unknown-flow", "plan.flow"),
        (positive, "part-not-positive", "plan.size"),
        (is_connected, "path-broken", "plan.arcs"),
    )


def _check_entries(
    *tests: tuple[NDArray[np.bool_], str, str],
) -> tuple[NDArray[np.bool_], list[Violation]]:
    """Apply (mask, code, constraint) tests; return the mask of valid entries and the violations."""
    violations: list[Violation] = []
    for good, code, constraint in tests:
        offending = np.flatnonzero(~good)
        violations += name_each(code, constraint, offending, lambda row: f"entry {row} of the plan")
    return np.logical_and.reduce([good for good, _, _ in tests]), violations


def _repeated(plan: ExplicitPathsPlan, usable: NDArray[np.bool_]) -> IntArray:
    """Return the flows with two subflows on the same path."""
    length = np.diff(plan.path_start)
    flows = []
    for hops in np.unique(length[usable]):
        subflows = np.flatnonzero(usable & (length == hops))
        arcs = plan.arcs[plan.path_start[subflows][:, None] + np.arange(hops)]
        rows, counts = np.unique(
            np.column_stack([plan.flow[subflows], arcs]), axis=0, return_counts=True
        )
        flows.append(rows[counts > 1, 0])
    return np.unique(np.concatenate(flows)) if flows else np.zeros(0, dtype=np.int64)


def evaluate_arcs(
    context: EvaluationContext, plan: AggregatedArcsPlan, flows: Flows
) -> StepOutcome:
    """Evaluate one step in arc form, which leaves the subflow counts unknown."""
    network, labels = context.network, context.labels
    known = (plan.source >= 0) & (plan.source < network.nodes)
    arc_exists = (plan.arc >= 0) & (plan.arc < len(network.rate))
    positive = plan.size > 0
    keep, violations = _check_entries(
        (known, "unknown-flow", "plan.source"),
        (arc_exists, "path-broken", "plan.arc"),
        (positive, "part-not-positive", "plan.size"),
    )
    source, arc, size = plan.source[keep], plan.arc[keep], plan.size[keep]
    violations += conservation_violations(context, flows, source, arc, size)
    if context.splitting != "free":
        violations.append(
            Violation(
                code="plan-kind",
                constraint="workload.splitting",
                where="a plan of kind aggregated_arcs does not tell how flows are split",
            )
        )
    load = sum_by(arc, size, len(network.rate))
    return StepOutcome(busiest_arc(network, load, labels), UNKNOWN, tuple(violations))


def conservation_violations(
    context: EvaluationContext, flows: Flows, source: IntArray, arc: IntArray, size: FloatArray
) -> list[Violation]:
    """Return a violation wherever a commodity's inflow minus outflow differs from its demand.

    `source`, `arc` and `size` are the entries of the plan. Each commodity has its own copy of the
    graph, whose vertices are numbered source * nodes + node. The tolerance is a fraction of the
    smallest demand concerned, plus rounding. A target that its commodity does not reach is a
    violation however small its demand is.
    """
    network, labels = context.network, context.labels
    nodes = network.nodes
    vertices, origin = nodes * nodes, np.arange(nodes) * (nodes + 1)
    tail, head = source * nodes + network.tail[arc], source * nodes + network.head[arc]
    target = flows.source * nodes + flows.target
    arriving, leaving = sum_by(head, size, vertices), sum_by(tail, size, vertices)
    demand, sent = sum_by(target, flows.size, vertices), sum_by(flows.source, flows.size, nodes)
    demand[origin] -= sent
    excess = arriving - leaving - demand
    smallest = least_by(target, flows.size, vertices)
    of_source = np.repeat(least_by(flows.source, flows.size, nodes), nodes)
    scale = np.where(smallest > 0, smallest, of_source)
    # What is missing at a source is what is missing at all of its targets together.
    scale[origin] = sent
    terms = np.bincount(np.concatenate([head, tail, target]), minlength=vertices)
    terms[origin] += np.bincount(flows.source, minlength=nodes)
    rounding = rounding_error(arriving + leaving + np.abs(demand), terms)
    allowed = np.minimum(
        DEMAND_TOLERANCE * scale + rounding, DEMAND_TOLERANCE * np.repeat(sent, nodes)
    )
    cut_off = (smallest > 0) & ~_reached(tail, head, origin)
    offending = np.flatnonzero((np.abs(excess) > allowed) | cut_off)

    def where(vertex: int) -> str:
        start, node = divmod(vertex, nodes)
        return f"traffic from {labels.ends[start]} at {labels.ends[node]}"

    return list(
        name_each("conservation", "workload", offending, where, excess[offending], context.unit)
    )


def _reached(tail: IntArray, head: IntArray, start: IntArray) -> NDArray[np.bool_]:
    """Return which vertices a breadth-first search reaches from `start`.

    There is one start per commodity, and no arc joins the vertices of two commodities.
    """
    vertices = len(start) ** 2
    order = np.argsort(tail, kind="stable")
    first = np.searchsorted(tail[order], np.arange(vertices + 1))
    head = head[order]
    reached = np.zeros(vertices, dtype=np.bool_)
    reached[start] = True
    frontier = start
    while len(frontier):
        count = first[frontier + 1] - first[frontier]
        begin = np.repeat(first[frontier] - np.cumsum(count) + count, count)
        ends = np.unique(head[begin + np.arange(len(begin))])
        frontier = ends[~reached[ends]]
        reached[frontier] = True
    return reached
