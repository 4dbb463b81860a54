"""Round-robin assignment of flows to spines, with greedy repair of overloaded links.

This is the method `pouring`, for hundreds of thousands of splittable flows on two tiers. With so
many, round-robin is nearly balanced. Only flows on overloaded links or at nearly saturated leaves
are considered for moving or splitting. The target is the degree bound, the time of the busiest
leaf; if repair misses it, the flow LP takes over.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import (
    answer_for,
    completion_time,
    is_infeasible,
    simple_proofs,
)
from planner.solvers.flow_splitting.common.caching import cached_per_view
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR
from planner.solvers.flow_splitting.common.heuristics.repair import repair_overloads
from planner.solvers.flow_splitting.search.by_pair import splittable_lp

MIN_FLOWS, MAX_OVERFLOWING_FLOWS = 200_000, 10_000
"""Flows from which the LP takes seconds, and the largest total overload, in flows of mean size."""
SATURATION = 0.995
"""Utilisation of a leaf from which all its flows may be moved."""
_DUMMY_LINKS = 2
"""`Routes` numbers two placeholders before the real links."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    view, flows = instance.view, instance.view.steps[0].traffic
    if view.fabric is None or view.fabric.lanes > 1 or view.splitting != "free":
        return "it needs `splitting: free` and a leaf-spine fabric without parallel links"
    if len(view.steps) > 1 or not isinstance(flows, Flows) or len(flows.crosses) < MIN_FLOWS:
        return f"it is for one step of at least {MIN_FLOWS:,} listed flows; use `routing`"
    if is_infeasible(instance) or _assign_round_robin(view) is None:
        return "too many flows overflow; use `routing`"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan at the degree bound; where that is out of reach, the one of the flow LP."""
    view = instance.view
    if (reason := refuses(instance)) or view.fabric is None:
        raise CapabilityError(reason)
    if (repaired := assign_and_repair(view, run)) is None:
        return splittable_lp.solve(instance, run)
    (flow, spine, size), time = repaired
    plan = ExplicitPlan(step=np.zeros(len(flow), dtype=np.int64), flow=flow, spine=spine, size=size)
    return answer_for(instance, plan, simple_proofs(view), objective=completion_time(view, [time]))


def assign_and_repair(view: View, run: Run) -> tuple[Routed, float] | None:
    """Return subflows of the only step that meet the degree bound, and their time; or `None`."""
    flows = view.steps[0].flows
    if view.fabric is None or (assignment := _assign_round_robin(view)) is None:
        return None
    source, target, size = flows.crossing
    spine, load, movable, time = assignment
    routes = Routes(
        view.fabric, Flows(source[movable], target[movable], size[movable], movable, movable)
    )
    before = Routed(np.arange(len(movable)), spine[movable], size[movable])
    fixed_load = np.where(routes.rate > 0, load - routes.loads(before), 0.0)
    after = repair_overloads(routes, before, time, run, fixed_load) or before
    link_time = float(routes.times(fixed_load + routes.loads(after)).max())
    if link_time > time * FIT_FACTOR:
        return None
    # The first subflow of a flow replaces its old entry, and further ones are appended.
    is_extra = np.diff(after.flow, prepend=-1) == 0
    extra = after._replace(flow=flows.crosses[movable[after.flow]]).take(np.flatnonzero(is_extra))
    flow, spine, size = Routed._make(map(np.append, (flows.crosses, spine, size), extra))
    spine[movable], size[movable] = after.route[~is_extra], after.size[~is_extra]
    return Routed(flow, spine, size), link_time


@cached_per_view
def _assign_round_robin(view: View) -> tuple[IntArray, FloatArray, IntArray, float] | None:
    """Return spine[flow], load[link], movable flows and the target; `None` if too unbalanced."""
    fabric, flows = view.fabric, view.steps[0].flows
    assert fabric is not None
    # The bound is rounded down, by more the more flows there are.
    time = simple_proofs(view)[0].value * (1 + 1e-12 + 2.3e-16 * len(flows))
    flow = flows.crosses
    source, target, size = flows.crossing
    offset = source + target
    if len(fabric.host_leaf):
        offset += (flows.source_host + flows.target_host)[flow]
    spine = (np.arange(offset.max() + 1) % fabric.spines)[offset]
    rate = Routes(fabric).rate
    up, down = source * fabric.spines + spine, target * fabric.spines + spine
    load = np.concatenate(
        [np.zeros(_DUMMY_LINKS), *(sum_by(values, size, fabric.up.size) for values in (up, down))]
    )
    excess = np.maximum(load - rate * time * FIT_FACTOR, 0.0)
    if np.ceil(excess / size.mean()).sum() > MAX_OVERFLOWING_FLOWS:
        return None
    leaf_load, leaf_rate = (
        values[_DUMMY_LINKS:].reshape(-1, fabric.spines).sum(axis=1) for values in (load, rate)
    )
    is_full = np.repeat(leaf_load > SATURATION * leaf_rate * time, fabric.spines)
    repair_up, repair_down = ((excess[_DUMMY_LINKS:] > 0) | is_full).reshape(2, -1)
    return spine, load, np.flatnonzero(repair_up[up] | repair_down[down]), time
