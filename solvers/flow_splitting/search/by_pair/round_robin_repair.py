"""Round-robin assignment of flows to spines, with greedy repair of overloaded links.

This is the method `pouring`, for hundreds of thousands of splittable flows on two tiers. With so
many, round-robin is nearly balanced. Only flows on overloaded links or at nearly saturated leaves
are considered for moving or splitting. The aim is the *degree bound*: the largest ratio of a leaf's
traffic to the total rate of its links. If the repair misses it, the flow LP takes over.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import (
    answer_for,
    completion_time,
    is_infeasible,
    simple_proofs,
)
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.common.heuristics.repair import repair_overloads
from planner.solvers.flow_splitting.search.by_pair import splittable_lp

MIN_FLOWS = 200_000
"""Flows from which the LP takes seconds, so that avoiding it pays."""
MAX_OVERFLOWING_FLOWS = 10_000
"""Largest total overload that is repaired, in flows of mean size."""
SATURATION = 0.995
"""Utilisation of a leaf from which all its flows may be moved."""

_FIXED_MARGIN = 1e-12
_MARGIN_PER_FLOW = 2.3e-16
"""Just above the machine epsilon. Both margins make up for the rounding of the degree bound."""

_PLACEHOLDER_LINKS = 2
"""The first link numbers of `Routes`, which stand for "no link" and "no path".

They are followed by the uplinks [leaf, spine], and then by the downlinks."""


class _Assignment(NamedTuple):
    """A round-robin assignment. Flows are given by their position in `flows.crossing_ids`."""

    spine: IntArray
    """The spine of each flow."""
    load: FloatArray
    """Load[link], numbered as in `Routes`."""
    movable: IntArray
    """The flows that the repair may move or split."""
    target_time: float
    """The degree bound, with a margin for its rounding error."""


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    view = instance.view
    flows = view.steps[0].traffic
    if view.fabric is None or view.fabric.lanes > 1 or view.splitting != "free":
        return "it needs `splitting: free` and a leaf-spine fabric without parallel links"
    if len(view.steps) > 1 or not isinstance(flows, Flows) or len(flows.crossing_ids) < MIN_FLOWS:
        return f"it is for one step of at least {MIN_FLOWS:,} listed flows; use `routing`"
    if is_infeasible(instance) or _assign_round_robin(view) is None:
        return "too many flows overflow; use `routing`"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan at the degree bound; where that is out of reach, the one of the flow LP."""
    view = instance.view
    reason = refuses(instance)
    if reason or view.fabric is None:
        raise CapabilityError(reason)

    repaired = assign_and_repair(view, run)
    if repaired is None:
        return splittable_lp.solve(instance, run)

    (flow, spine, size), time = repaired
    plan = ExplicitPlan(step=np.zeros(len(flow), dtype=np.int64), flow=flow, spine=spine, size=size)
    return answer_for(instance, plan, simple_proofs(view), objective=completion_time(view, [time]))


def assign_and_repair(view: View, run: Run) -> tuple[Routed, float] | None:
    """Return the subflows of the only step and their time; `None` if they miss the degree bound.

    Without parallel links, the route of a subflow is its spine.
    """
    flows = view.steps[0].flows
    if view.fabric is None:
        return None
    assignment = _assign_round_robin(view)
    if assignment is None:
        return None

    # The repair sees only the movable flows, numbered from 0. The others are a fixed load.
    source, target, size = flows.crossing
    movable = assignment.movable
    no_host = np.full(len(movable), -1)  # A placeholder for the source and target hosts.
    movable_flows = Flows(source[movable], target[movable], size[movable], no_host, no_host)
    routes = Routes(view.fabric, movable_flows)
    before = Routed(np.arange(len(movable)), assignment.spine[movable], size[movable])

    # All flows on a link that is down are movable. Its fixed load is set to exactly zero, since any
    # rounding error would make its time infinite.
    fixed_load = np.where(routes.rate > 0, assignment.load - routes.loads(before), 0.0)

    # The repair returns `None` if the run stops before it has a result.
    after = repair_overloads(routes, before, assignment.target_time, run, fixed_load) or before
    link_time = float(routes.times(fixed_load + routes.loads(after)).max())
    if link_time > assignment.target_time * TIME_SLACK:
        return None
    return _merge_repair(flows, assignment, after), link_time


def _merge_repair(flows: Flows, assignment: _Assignment, repaired: Routed) -> Routed:
    """Return the subflows of the whole step, given those of the movable flows, sorted by flow."""
    _, _, size = flows.crossing
    movable = assignment.movable
    # The flow of each repaired subflow.
    number_in_step = flows.crossing_ids[movable][repaired.flow]
    is_first_subflow = np.diff(repaired.flow, prepend=-1) != 0
    is_extra = ~is_first_subflow

    # The result has one entry for each flow, followed by the further subflows of split flows.
    subflows = Routed(
        flow=np.append(flows.crossing_ids, number_in_step[is_extra]),
        route=np.append(assignment.spine, repaired.route[is_extra]),
        size=np.append(size, repaired.size[is_extra]),
    )

    # A movable flow's own entry changes from its round-robin spine to its first subflow.
    subflows.route[movable] = repaired.route[is_first_subflow]
    subflows.size[movable] = repaired.size[is_first_subflow]
    return subflows


@cached_per_view
def _assign_round_robin(view: View) -> _Assignment | None:
    """Return the assignment for the only step; `None` if it leaves too much to repair."""
    fabric = view.fabric
    assert fabric is not None
    flows = view.steps[0].flows
    source, target, size = flows.crossing

    # The proven bound of the only step is rounded down, by an amount that grows with its flows.
    degree_bound = simple_proofs(view)[0].value
    target_time = degree_bound * (1 + _FIXED_MARGIN + _MARGIN_PER_FLOW * len(flows))

    spine = _round_robin_spines(fabric, flows)

    # Each flow's two links, as flat indices into [leaf, spine], which is the shape of `fabric.up`.
    uplink = source * fabric.spines + spine
    downlink = target * fabric.spines + spine
    up_load = sum_by(uplink, size, fabric.up.size)
    down_load = sum_by(downlink, size, fabric.up.size)
    load = np.concatenate([np.zeros(_PLACEHOLDER_LINKS), up_load, down_load])
    rate = Routes(fabric).rate

    # The traffic that each link cannot carry within the target time.
    overload = np.maximum(load - rate * target_time * TIME_SLACK, 0.0)
    if np.ceil(overload / size.mean()).sum() > MAX_OVERFLOWING_FLOWS:
        return None

    # A flow is movable if one of its links is overloaded, or belongs to a nearly saturated leaf.
    is_overloaded = overload[_PLACEHOLDER_LINKS:] > 0
    is_critical = is_overloaded | _is_at_saturated_leaf(load, rate, target_time, fabric.spines)
    is_critical_up, is_critical_down = np.split(is_critical, 2)
    movable = np.flatnonzero(is_critical_up[uplink] | is_critical_down[downlink])
    return _Assignment(spine, load, movable, target_time)


def _round_robin_spines(fabric: Fabric, flows: Flows) -> IntArray:
    """Return the spine of each flow: the sum of its leaf and host numbers, modulo the spines.

    Thus the flows of one sender to consecutive receivers take the spines in turn, and vice versa.
    """
    source, target, _ = flows.crossing
    turn = source + target
    has_hosts = len(fabric.host_leaf) > 0
    if has_hosts:
        turn += (flows.source_host + flows.target_host)[flows.crossing_ids]

    spine_of_turn = np.arange(turn.max() + 1) % fabric.spines  # A table saves a division per flow.
    return np.asarray(spine_of_turn[turn])


def _is_at_saturated_leaf(
    load: FloatArray, rate: FloatArray, time: float, spines: int
) -> BoolArray:
    """Return for each uplink and then each downlink whether its leaf is nearly full that way."""
    # A row has all uplinks of one leaf, or all its downlinks.
    leaf_load = load[_PLACEHOLDER_LINKS:].reshape(-1, spines).sum(axis=1)
    leaf_rate = rate[_PLACEHOLDER_LINKS:].reshape(-1, spines).sum(axis=1)
    is_saturated = leaf_load > SATURATION * leaf_rate * time
    return np.repeat(is_saturated, spines)
