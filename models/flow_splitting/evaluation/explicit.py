"""Link loads, subflow counts and violations of explicit plans on Clos fabrics.

Such a plan lists the flow, size, spine and lanes of every subflow. On fat-trees and multi-plane
fabrics the plan is tiered, and also lists a core switch.

Subflows that name an unknown flow, switch or lane are reported and dropped. The others are summed
into link loads, whose largest load / rate is the step's time, theta. Lastly, each flow must be sent
in full, on distinct paths, and split only as `workload.splitting` allows.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.evaluation.labels import name_each
from planner.models.flow_splitting.evaluation.loads import (
    busiest_link,
    busiest_route_link,
    subflow_loads,
)
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext, StepOutcome
from planner.models.flow_splitting.evaluation.subflows import (
    SubflowCounts,
    count_subflows,
    repeated_paths,
    unequal_flows,
)
from planner.models.flow_splitting.network.routes import NO_PATH, Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPlan, TieredPlan

VIOLATIONS = {
    "lane-unknown": ("The plan names a parallel link that does not exist.", "`up_lane: 2` of 2"),
    "link-absent": ("Traffic is put on a link that is down or does not exist.", "a failed link"),
}


def evaluate_explicit(
    context: EvaluationContext, plan: ExplicitPlan, step: int, rows: IntArray, flows: Flows
) -> StepOutcome:
    """Evaluate one step on a leaf-spine fabric; its subflows are the given `rows` of the plan."""
    fabric, labels = context.fabric, context.labels
    subflows = _valid_subflows(context, plan, step, rows, flows, routed=flows.crossing_ids)
    spine, size = subflows.spine, subflows.size
    up_lane, down_lane = subflows.up_lane, subflows.down_lane
    source, target = flows.source[subflows.flow], flows.target[subflows.flow]
    loads = subflow_loads(fabric, (source, target), spine, (up_lane, down_lane), size)

    # Sizes are positive, so the subflows need only be searched if a failed link has a load.
    if loads.up[fabric.up == 0].any():
        subflows.violations += _absent_links(subflows, source, up_lane, fabric.up, labels.uplink)
    if loads.down[fabric.down == 0].any():
        subflows.violations += _absent_links(
            subflows, target, down_lane, fabric.down, labels.downlink
        )

    # Number the paths, to detect two subflows of a flow on the same one.
    path = spine
    if fabric.lanes > 1:
        path = (spine * fabric.lanes + up_lane) * fabric.lanes + down_lane
    counts = _count_and_check(subflows, flows, flows.crossing_ids, path)
    return StepOutcome(busiest_link(fabric, loads, labels), counts, tuple(subflows.violations))


def evaluate_tiered(
    context: EvaluationContext, plan: TieredPlan, step: int, rows: IntArray
) -> StepOutcome:
    """Evaluate one step on a fat-tree or a multi-plane fabric, from the given `rows` of a plan."""
    # `Routes` numbers the candidate paths and the links.
    routes = Routes(context.fabric, context.steps[step].flows)
    subflows = _valid_subflows(context, plan, step, rows, routes.flows, routes.flows_to_route)

    def remaining_routes() -> IntArray:
        """Return the route number of each subflow that has not been dropped so far."""
        core = plan.core[subflows.row]
        return routes.number(subflows.up_lane, subflows.spine, core, subflows.down_lane)

    def link_name(link: int) -> str:
        return context.labels.link(routes, link).text

    # Drop the subflows whose choices do not form a path.
    subflows.drop(_outside(plan.core[subflows.row], routes.cores), "path-broken", "flow")
    if context.fabric.has_separate_planes:
        subflows.drop(subflows.up_lane != subflows.down_lane, "path-broken", "down_lane")
    # `Routes` marks a route that a flow cannot take by `NO_PATH` in place of its first link.
    uplink = routes.links(subflows.flow, remaining_routes())[0]  # The links are [tier, subflow].
    subflows.drop(uplink == NO_PATH, "path-broken", "flow")

    route = remaining_routes()
    counts = _count_and_check(subflows, routes.flows, routes.flows_to_route, route)

    load = routes.loads(Routed(subflows.flow, route, subflows.size))
    absent = np.flatnonzero((load > 0) & (routes.rate == 0))
    subflows.violations += name_each(
        "link-absent", "topology", absent, link_name, load[absent], context.unit
    )

    busiest = busiest_route_link(routes, load, context.labels)
    return StepOutcome(busiest, counts, tuple(subflows.violations))


def _count_and_check(
    subflows: "_ValidSubflows", flows: Flows, routed: IntArray, path: IntArray
) -> SubflowCounts:
    """Count the subflows, and add to their violations any wrong totals, repeats and splits.

    `routed` lists the flows that need a path, and `path` numbers the path of each subflow.
    """
    context, step, flow = subflows.context, subflows.step, subflows.flow

    # The subflows of each routed flow must add up to its size.
    served = sum_by(flow, subflows.size, len(flows))
    selected = _selection(routed, len(flows))
    subflows.violations += context.service_violations(
        step, served[selected], flows.size[selected], routed
    )

    local_flows = len(flows) - len(routed)
    counts, per_flow = count_subflows(flow, len(flows), local_flows)

    # Only the subflows of split flows can repeat a path.
    is_split = per_flow > 1
    suspects = np.flatnonzero(is_split[flow])
    path_count = int(path[suspects].max(initial=0)) + 1
    repeated = suspects[repeated_paths(flow[suspects], path[suspects], path_count)]
    subflows.violations += context.flow_violations(
        "part-repeated", "plan.spine", step, np.unique(flow[repeated])
    )

    if context.splitting != "free":  # Flows must then be split equally, or not at all.
        unequal = unequal_flows(flow, subflows.size, len(flows))
        subflows.violations += context.split_violations(step, np.flatnonzero(is_split), unequal)
    return counts


@dataclass
class _ValidSubflows:
    """The valid subflows of one step, and the violations found so far."""

    context: EvaluationContext
    step: int
    row: IntArray
    """Row of each subflow in the plan."""
    flow: IntArray
    spine: IntArray
    size: FloatArray
    up_lane: IntArray
    down_lane: IntArray
    violations: list[Violation] = field(default_factory=list)

    def drop(self, bad: NDArray[np.bool_], code: str, column: str) -> None:
        """Remove the subflows marked `bad`, recording for each a violation that cites `column`."""
        if not bad.any():
            return

        step = self.context.labels.step(self.step)
        row = self.row
        values = getattr(self, column)

        def where(subflow: int) -> str:
            return f"{step}, entry {row[subflow]} of the plan: {column} {values[subflow]}"

        self.violations += name_each(code, f"plan.{column}", np.flatnonzero(bad), where)
        for name in ("row", "flow", "spine", "size", "up_lane", "down_lane"):
            setattr(self, name, getattr(self, name)[~bad])


def _valid_subflows(
    context: EvaluationContext,
    plan: ExplicitPlan,
    step: int,
    rows: IntArray,
    flows: Flows,
    routed: IntArray,
) -> _ValidSubflows:
    """Return the subflows in `rows` whose flow, spine and lanes exist and whose size is positive.

    `routed` lists the flows that need a path; the plan must not name the others.
    """
    selected = _selection(rows, len(plan.flow))
    # The plan's columns of lanes are empty if the fabric has no parallel links.
    first_lane = np.zeros(len(rows), dtype=np.int64)
    up_lane = plan.up_lane[selected] if len(plan.up_lane) else first_lane
    down_lane = plan.down_lane[selected] if len(plan.down_lane) else first_lane
    flow, spine, size = plan.flow[selected], plan.spine[selected], plan.size[selected]
    subflows = _ValidSubflows(context, step, rows, flow, spine, size, up_lane, down_lane)

    fabric = context.fabric
    subflows.drop(_outside(subflows.flow, len(flows)), "unknown-flow", "flow")
    if len(routed) < len(flows):
        is_local = np.bincount(routed, minlength=len(flows)) == 0  # Not in `flows_to_route`.
        subflows.drop(is_local[subflows.flow], "unknown-flow", "flow")
    subflows.drop(_outside(subflows.spine, fabric.spines), "unknown-spine", "spine")
    subflows.drop(_outside(subflows.up_lane, fabric.lanes), "lane-unknown", "up_lane")
    subflows.drop(_outside(subflows.down_lane, fabric.lanes), "lane-unknown", "down_lane")
    subflows.drop(subflows.size <= 0, "part-not-positive", "size")
    return subflows


def _selection(ascending: IntArray, count: int) -> IntArray | slice:
    """Return the indices, or a slice that avoids a copy if they select all `count` entries."""
    return slice(None) if len(ascending) == count else ascending


def _outside(index: IntArray, count: int) -> NDArray[np.bool_]:
    return (index < 0) | (index >= count)


def _absent_links(
    subflows: _ValidSubflows,
    leaf: IntArray,
    lane: IntArray,
    rate: FloatArray,
    link_name: Callable[[int, int, int], str],
) -> list[Violation]:
    """Return a violation for each failed link of one direction that subflows use, with its load.

    `leaf` and `lane` have one entry per subflow, and `rate` is rate[leaf, spine, lane].
    """
    on_absent = np.flatnonzero(rate[leaf, subflows.spine, lane] == 0)

    # Each column of `links` is a distinct (leaf, spine, lane).
    used = np.stack([leaf[on_absent], subflows.spine[on_absent], lane[on_absent]])
    links, link_of_subflow = np.unique(used, axis=1, return_inverse=True)
    loads = sum_by(link_of_subflow, subflows.size[on_absent], links.shape[1])

    def where(link: int) -> str:
        return link_name(*links[:, link].tolist())

    all_links = np.arange(links.shape[1])
    unit = subflows.context.unit
    return list(name_each("link-absent", "topology.failed_links", all_links, where, loads, unit))
