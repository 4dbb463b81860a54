"""Link loads, subflow counts and violations of explicit plans on Clos fabrics.

Such a plan lists the flow, size, spine and lanes (parallel links) of every subflow. Invalid entries
are reported and dropped, and the remaining ones are evaluated.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.evaluation.labels import name_each
from planner.models.flow_splitting.evaluation.loads import BusiestLink, busiest_link, subflow_loads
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
    subflows = _valid_subflows(context, plan, step, rows, flows, flows.crosses)
    flow, spine, size = subflows.flow, subflows.spine, subflows.size
    up_lane, down_lane = subflows.up_lane, subflows.down_lane
    source, target = flows.source[flow], flows.target[flow]
    violations = subflows.violations
    loads = subflow_loads(fabric, (source, target), spine, (up_lane, down_lane), size)
    for leaf, rate, load, lane, name in (
        (source, fabric.up, loads.up, up_lane, labels.uplink),
        (target, fabric.down, loads.down, down_lane, labels.downlink),
    ):
        # Sizes are positive, so that every subflow shows in the load of its link.
        if load[rate == 0].any():
            on_absent = np.flatnonzero(rate[leaf, spine, lane] == 0)
            violations += _absent_links(
                leaf[on_absent],
                spine[on_absent],
                lane[on_absent],
                name,
                size[on_absent],
                context.unit,
            )
    path = (
        (spine * fabric.lanes + up_lane) * fabric.lanes + down_lane if fabric.lanes > 1 else spine
    )
    totals = _count_and_check(subflows, flows, flows.crosses, path)
    return StepOutcome(busiest_link(fabric, loads, labels), totals, tuple(violations))


def evaluate_tiered(
    context: EvaluationContext, plan: TieredPlan, step: int, rows: IntArray
) -> StepOutcome:
    """Evaluate one step on a fat-tree or a multi-plane fabric."""
    routes = Routes(context.fabric, context.steps[step].flows)
    subflows = _valid_subflows(context, plan, step, rows, routes.flows, routes.routed)

    def route() -> IntArray:
        return routes.number(
            subflows.up_lane, subflows.spine, plan.core[subflows.row], subflows.down_lane
        )

    def name(link: int) -> str:
        return " -> ".join(context.labels.link(routes, link)[:2])

    subflows.drop(_outside(plan.core[subflows.row], routes.cores), "path-broken", "flow")
    if context.fabric.keeps_lane:
        subflows.drop(subflows.up_lane != subflows.down_lane, "path-broken", "down_lane")
    subflows.drop(routes.links(subflows.flow, route())[0] == NO_PATH, "path-broken", "flow")
    totals = _count_and_check(subflows, routes.flows, routes.routed, route())
    load = routes.loads(Routed(subflows.flow, route(), subflows.size))
    times = routes.times(load)
    down = np.flatnonzero(np.isinf(times))
    subflows.violations += name_each(
        "link-absent", "topology", down, name, load[down], context.unit
    )
    theta = None if len(down) else float(times.max())
    busiest = BusiestLink(
        theta,
        name(int(times.argmax())) if theta else None,
        float(load.max()),
        load if theta else None,
    )
    return StepOutcome(busiest, totals, tuple(subflows.violations))


def _count_and_check(
    subflows: "_ValidSubflows", flows: Flows, routed: IntArray, path: IntArray
) -> SubflowCounts:
    """Count the subflows, and record unmet demand, repeated paths and forbidden splits."""
    context, step, flow, violations = (
        subflows.context,
        subflows.step,
        subflows.flow,
        subflows.violations,
    )
    served = sum_by(flow, subflows.size, len(flows))
    selected = _selection(routed, len(flows))
    violations += context.service_violations(step, served[selected], flows.size[selected], routed)
    totals, per_flow = count_subflows(flow, len(flows), len(flows) - len(routed))
    of_split_flow = np.flatnonzero((per_flow > 1)[flow])
    repeated = of_split_flow[
        repeated_paths(
            flow[of_split_flow], path[of_split_flow], int(path[of_split_flow].max(initial=0)) + 1
        )
    ]
    violations += context.flow_violations(
        "part-repeated", "plan.spine", step, np.unique(flow[repeated])
    )
    if context.splitting != "free":
        unequal = unequal_flows(flow, subflows.size, len(flows))
        violations += context.split_violations(step, np.flatnonzero(per_flow > 1), unequal)
    return totals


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
        step, row, values = self.context.labels.step(self.step), self.row, getattr(self, column)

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
    """Return the subflows whose flow, spine and lanes exist and whose size is positive."""
    zeros, selected = np.zeros(len(rows), dtype=np.int64), _selection(rows, len(plan.flow))
    up_lane, down_lane = (
        column[selected] if len(column) else zeros for column in (plan.up_lane, plan.down_lane)
    )
    flow, spine, size = plan.flow[selected], plan.spine[selected], plan.size[selected]
    subflows = _ValidSubflows(context, step, rows, flow, spine, size, up_lane, down_lane)
    fabric = context.fabric
    subflows.drop(_outside(subflows.flow, len(flows)), "unknown-flow", "flow")
    if len(routed) < len(flows):
        is_local = np.bincount(routed, minlength=len(flows)) == 0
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
    leaf: IntArray,
    spine: IntArray,
    lane: IntArray,
    name: Callable[[int, int, int], str],
    size: FloatArray,
    unit: str,
) -> list[Violation]:
    """Return a violation for each link that is not there, with the traffic put on it."""
    if not len(leaf):
        return []
    links, link_of = np.unique(np.stack([leaf, spine, lane]), axis=1, return_inverse=True)
    loads = sum_by(link_of, size, links.shape[1])

    def where(link: int) -> str:
        leaf, spine, lane = (int(index) for index in links[:, link])
        return name(leaf, spine, lane)

    all_links = np.arange(links.shape[1])
    return list(name_each("link-absent", "topology.failed_links", all_links, where, loads, unit))
