"""Link loads and violations of multi-commodity flows on graphs, in path or arc form.

In path form, each subflow must follow consecutive arcs from its source to its target. The paths are
concatenated in `plan.arcs`, and that of subflow i is the slice from `path_start[i]` to
`path_start[i + 1]`. In arc form, the traffic of each source is a commodity, which must satisfy flow
conservation at every node.

An arc leads from `network.tail[arc]` to `network.head[arc]`.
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
from planner.models.topologies.fabrics.arrays import ArcNetwork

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
    """Evaluate one step in path form. Invalid subflows are reported and carry no traffic."""
    is_usable, violations = _usable_paths(context, plan, flows)

    # A hop is one entry of `plan.arcs`.
    subflow_of_hop = np.repeat(np.arange(len(plan.flow)), np.diff(plan.path_start))
    is_usable_hop = is_usable[subflow_of_hop]
    hop_size = plan.size[subflow_of_hop[is_usable_hop]]
    load = sum_by(plan.arcs[is_usable_hop], hop_size, len(context.network.rate))

    # Flows within one switch take no path, so the plan must send nothing for them.
    flow, size = plan.flow[is_usable], plan.size[is_usable]
    served = sum_by(flow, size, len(flows))
    demand = np.where(flows.source != flows.target, flows.size, 0.0)
    violations += context.service_violations(step, served, demand, np.arange(len(flows)))

    local_flows = len(flows) - len(flows.crossing_ids)
    counts, per_flow = count_subflows(flow, len(flows), local_flows)

    # Unless splitting is `free`, flows must stay unsplit or have equal subflows.
    if context.splitting != "free":
        unequal = unequal_flows(flow, size, len(flows))
        violations += context.split_violations(step, np.flatnonzero(per_flow > 1), unequal)
    repeated = _flows_with_repeated_path(plan, is_usable)
    violations += context.flow_violations("part-repeated", "plan.arcs", step, repeated)

    busiest = busiest_arc(context.network, load, context.labels)
    return StepOutcome(busiest, counts, tuple(violations))


def _usable_paths(
    context: EvaluationContext, plan: ExplicitPathsPlan, flows: Flows
) -> tuple[NDArray[np.bool_], list[Violation]]:
    """Return which subflows have a known flow, a positive size and an unbroken path."""
    flow_exists = (plan.flow >= 0) & (plan.flow < len(flows))
    flow = np.where(flow_exists, plan.flow, 0)  # Flow 0 is a placeholder for an unknown one.
    return _check_entries(
        (flow_exists, "unknown-flow", "plan.flow"),
        (plan.size > 0, "part-not-positive", "plan.size"),
        (_is_connected(context.network, plan, flows, flow), "path-broken", "plan.arcs"),
    )


def _is_connected(
    network: ArcNetwork, plan: ExplicitPathsPlan, flows: Flows, flow: IntArray
) -> NDArray[np.bool_]:
    """Return whether each subflow's path leads from the source to the target of flow[subflow]."""
    subflows = len(flow)
    hops = np.diff(plan.path_start)
    subflow_of_hop = np.repeat(np.arange(subflows), hops)

    # The path has at least one arc, and all its arcs exist.
    arc_exists = (plan.arcs >= 0) & (plan.arcs < len(network.rate))
    unknown_arcs = np.bincount(subflow_of_hop[~arc_exists], minlength=subflows)
    is_connected: NDArray[np.bool_] = (hops > 0) & (unknown_arcs == 0)

    # The tests below read index 0 in place of an unknown arc or flow, so that index must exist.
    if not len(network.rate) or not len(flows):
        return is_connected

    # Each arc begins where the previous arc of the same path ends.
    arcs = np.where(arc_exists, plan.arcs, 0)
    is_joined = network.head[arcs[:-1]] == network.tail[arcs[1:]]
    is_gap = (subflow_of_hop[1:] == subflow_of_hop[:-1]) & ~is_joined
    is_connected &= np.bincount(subflow_of_hop[1:][is_gap], minlength=subflows) == 0

    # The path begins at the flow's source and ends at its target.
    unbroken = np.flatnonzero(is_connected)
    first_arc = arcs[plan.path_start[unbroken]]
    last_arc = arcs[plan.path_start[unbroken + 1] - 1]
    starts_at_source = network.tail[first_arc] == flows.source[flow[unbroken]]
    ends_at_target = network.head[last_arc] == flows.target[flow[unbroken]]
    is_connected[unbroken] = starts_at_source & ends_at_target
    return is_connected


def _check_entries(
    *tests: tuple[NDArray[np.bool_], str, str],
) -> tuple[NDArray[np.bool_], list[Violation]]:
    """Apply (mask, code, constraint) tests; return the mask of valid entries and the violations."""
    violations: list[Violation] = []
    for passes, code, constraint in tests:
        offending = np.flatnonzero(~passes)
        violations += name_each(code, constraint, offending, lambda row: f"entry {row} of the plan")
    return np.logical_and.reduce([passes for passes, _, _ in tests]), violations


def _flows_with_repeated_path(plan: ExplicitPathsPlan, is_usable: NDArray[np.bool_]) -> IntArray:
    """Return the flows with two usable subflows on the same path."""
    hops = np.diff(plan.path_start)
    flows = []
    # Paths of one length form a matrix, whose rows (flow, arc, arc, ...) can be compared at once.
    for length in np.unique(hops[is_usable]):
        subflows = np.flatnonzero(is_usable & (hops == length))
        first_hop = plan.path_start[subflows]
        arcs = plan.arcs[first_hop[:, None] + np.arange(length)]  # [subflow, hop]
        flow_and_arcs = np.column_stack([plan.flow[subflows], arcs])
        distinct, counts = np.unique(flow_and_arcs, axis=0, return_counts=True)
        flows.append(distinct[counts > 1, 0])
    return np.unique(np.concatenate(flows)) if flows else np.zeros(0, dtype=np.int64)


def evaluate_arcs(
    context: EvaluationContext, plan: AggregatedArcsPlan, flows: Flows
) -> StepOutcome:
    """Evaluate one step in arc form, which leaves the subflow counts unknown.

    Entry i of the plan sends `size[i]` of the traffic of the node `source[i]` over `arc[i]`.
    """
    network, labels = context.network, context.labels
    source_exists = (plan.source >= 0) & (plan.source < network.nodes)
    arc_exists = (plan.arc >= 0) & (plan.arc < len(network.rate))
    is_valid, violations = _check_entries(
        (source_exists, "unknown-flow", "plan.source"),
        (arc_exists, "path-broken", "plan.arc"),
        (plan.size > 0, "part-not-positive", "plan.size"),
    )

    source, arc, size = plan.source[is_valid], plan.arc[is_valid], plan.size[is_valid]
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
    graph, whose vertices are numbered source * nodes + node. A target that its commodity does not
    reach is a violation however small its demand is.
    """
    network, labels = context.network, context.labels
    nodes = network.nodes
    vertices = nodes * nodes
    origin = np.arange(nodes) * (nodes + 1)  # Commodity s starts at the vertex s * nodes + s.
    tail = source * nodes + network.tail[arc]
    head = source * nodes + network.head[arc]
    target = flows.source * nodes + flows.target

    # The demand of an origin is negative: it supplies all targets of its commodity.
    inflow = sum_by(head, size, vertices)
    outflow = sum_by(tail, size, vertices)
    sent = sum_by(flows.source, flows.size, nodes)
    demand = sum_by(target, flows.size, vertices)
    demand[origin] -= sent
    excess = inflow - outflow - demand

    # The tolerance at a vertex is relative to a `scale`: the smallest flow that ends there, or else
    # the smallest flow of the commodity. `least_by` gives 0 where there is no flow.
    smallest_to_vertex = least_by(target, flows.size, vertices)
    smallest_of_commodity = np.repeat(least_by(flows.source, flows.size, nodes), nodes)
    is_target = smallest_to_vertex > 0
    scale = np.where(is_target, smallest_to_vertex, smallest_of_commodity)
    # An origin accumulates the errors of all its targets.
    scale[origin] = sent

    # Add the rounding error, which grows with the number of terms in the balance of a vertex. The
    # total is capped at `DEMAND_TOLERANCE` of all that the commodity sends.
    terms = np.bincount(np.concatenate([head, tail, target]), minlength=vertices)
    terms[origin] += np.bincount(flows.source, minlength=nodes)
    rounding = rounding_error(inflow + outflow + np.abs(demand), terms)
    allowed = np.minimum(
        DEMAND_TOLERANCE * scale + rounding, DEMAND_TOLERANCE * np.repeat(sent, nodes)
    )

    is_cut_off = is_target & ~_reached(tail, head, origin)
    offending = np.flatnonzero((np.abs(excess) > allowed) | is_cut_off)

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
    vertices = len(start) ** 2  # Each node is a commodity, with its own copy of all nodes.

    # Adjacency lists in CSR form: the successors of vertex v are lists[first[v] : first[v + 1]].
    order = np.argsort(tail, kind="stable")
    first = np.searchsorted(tail[order], np.arange(vertices + 1))
    lists = head[order]

    reached = np.zeros(vertices, dtype=np.bool_)
    reached[start] = True
    frontier = start
    while len(frontier):
        # Concatenate the adjacency lists of the whole frontier, without a Python loop. Entry i of
        # the concatenation is lists[i + offset[i]]. For lists[2:4] and lists[7:8], the
        # offsets are [2, 2, 5], which gives the indices [2, 3, 7].
        degree = first[frontier + 1] - first[frontier]
        start_in_concatenation = np.cumsum(degree) - degree
        offset = np.repeat(first[frontier] - start_in_concatenation, degree)
        successors = np.unique(lists[offset + np.arange(len(offset))])

        frontier = successors[~reached[successors]]
        reached[frontier] = True
    return reached
