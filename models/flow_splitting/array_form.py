"""Vectorised evaluation of spine shares [flow, spine], by sparse path-link incidence matrices.

The rows are the flows that use a link, step by step. The columns are the routes of `Routes`: the
spines, subdivided where there are parallel links, planes or core switches. A path is one cell.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any

import numpy as np
from numpy.typing import ArrayLike
from scipy.sparse import csr_array

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.budgets import budgets
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.evaluation.outcome import DEMAND_TOLERANCE
from planner.models.flow_splitting.evaluation.subflows import unequal_flows
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import NO_PATH, Routes
from planner.models.flow_splitting.plan import ExplicitPlan, FlowPlan, TieredPlan
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import link_tails, targets

MAX_PATHS = 5_000_000


class SpineShares(ArrayForm):
    """Routings on a Clos fabric; every positive share is one subflow."""

    quantity = "the share of a flow that takes each spine; a flow's shares sum to 1"

    def __init__(self, instance: FlowSplitting) -> None:
        self.view = view = instance.view.fully_pinned
        if view.fabric is None:
            raise CapabilityError(
                "a graph has no spine shares; give `evaluate` a plan or its table"
            )
        self.routes = Routes(view.fabric)
        if sum(len(step.traffic) for step in view.steps) * self.routes.count > MAX_PATHS:
            raise CapabilityError(
                f"there are over {MAX_PATHS:,} shares; merge flows into `demands`"
            )
        self.steps = steps = [Routes(view.fabric, step.flows) for step in view.steps]
        self.step = np.repeat(np.arange(len(steps)), [len(each.routed) for each in steps])
        self.flow = np.concatenate([each.routed for each in steps])
        self.size = np.concatenate([each.flows.size[each.routed] for each in steps])
        self.nic_time = np.array([nic_time(view, step) or 0.0 for step in view.steps])
        self.repeat = np.array([step.repeat for step in view.steps])
        links = np.concatenate([each.every(each.routed) for each in steps], axis=1)
        is_path, link_count = links[0] != NO_PATH, len(self.routes.rate)
        self.link_loads = _incidence(
            self.step[:, None] * link_count + links,
            len(steps) * link_count,
            self.size[:, None] * is_path,
        )
        pinned = (Routes(view.fabric, each.flows, keeps_pins=True) for each in steps)
        self.is_barred = np.concatenate([each.every(each.routed)[0] == NO_PATH for each in pinned])
        self.budgets = list(self._budgets())
        self.next_hops = self._next_hops(links) if view.per_target else None
        labels = Labels(instance)
        self.axes = {"flow": list(self._flow_names(labels)), "spine": labels.routes(self.routes)}
        self.work_size = max(self.link_loads.shape)

    def score(self, plans: FloatArray) -> Scores:
        """Evaluate shares [plan, flow, route]; traffic on a failed link leaves no value."""
        loads = plans.reshape(len(plans), -1) @ self.link_loads
        theta = self.routes.times(loads.reshape(len(plans), len(self.steps), -1)).max(axis=2)
        time = np.maximum(theta, self.nic_time) @ self.repeat
        feasible = np.isfinite(time)
        for is_violated in self._violations(plans):
            feasible &= ~is_violated.any(axis=1)
        return Scores(np.where(np.isfinite(time), time, np.nan), feasible)

    def plan(self, array: FloatArray) -> ExplicitPlan:
        """Return the plan that lists the positive shares."""
        row, route = np.nonzero(array)
        up, spine, core, down = self.routes.choices(route)
        columns: dict[str, Any] = {"step": self.step[row], "flow": self.flow[row], "spine": spine}
        columns["size"] = self.size[row] * array[row, route]
        if self.routes.fabric.lanes > 1:
            columns |= {"up_lane": up, "down_lane": down}
        is_tiered = self.routes.fabric.is_tiered
        return TieredPlan(core=core, **columns) if is_tiered else ExplicitPlan(**columns)

    def array(self, plan: FlowPlan) -> FloatArray:
        """Return the shares of a plan; raises `CapabilityError`."""
        if not isinstance(plan, FabricPlan):
            raise CapabilityError("this is a plan for a graph, and the instance has a fabric")
        shares = []
        for routes, subflows in zip(self.steps, list_subflows(self.view, plan), strict=True):
            flow, route, size = subflows.routed(routes)
            if not np.isin(flow, routes.routed).all():
                raise CapabilityError("the plan routes a flow within one leaf; evaluate it first")
            table = np.zeros((len(routes.flows), routes.count))
            np.add.at(table, (flow, route), size / routes.flows.size[flow])
            shares.append(table[routes.routed])
        return np.concatenate(shares)

    def _violations(self, plans: FloatArray) -> Iterator[BoolArray]:
        """Yield is_violated[plan, constraint] for each family of constraints."""
        is_used = plans > 0
        extra_subflows = is_used.sum(axis=2) - 1
        yield np.abs(plans.sum(axis=2) - 1) > DEMAND_TOLERANCE
        yield is_used[:, self.is_barred]
        if self.view.splitting == "whole":
            yield extra_subflows > 0
        if self.view.splitting == "equal":
            is_unequal = np.zeros(extra_subflows.shape, dtype=bool)
            flow = np.flatnonzero(is_used) // self.routes.count
            is_unequal.flat[unequal_flows(flow, plans[is_used], is_unequal.size)] = True
            yield is_unequal
        for rows, owners, spare in self.budgets:
            yield extra_subflows[:, rows] @ owners > spare
        if self.next_hops is not None:
            hops, table_entries = self.next_hops
            yield (is_used.reshape(len(plans), -1) @ hops > 0) @ table_entries > 1

    def _budgets(self) -> Iterator[tuple[BoolArray, Any, IntArray]]:
        """Yield each budget's rows, their incidence [row, owner], and extra subflows[owner]."""
        for step, routes in enumerate(self.steps):
            for _, owner, spare in budgets(self.view.limits, routes.flows):
                yield self.step == step, _incidence(owner[None, routes.routed], len(spare)), spare

    def _next_hops(self, links: IntArray) -> tuple[Any, Any]:
        """Return the incidences [path, hop] and [hop, forwarding table entry].

        A hop is a target with a link, and an entry is a target with a switch.
        """
        target = np.concatenate([targets(each)[each.routed] for each in self.steps])
        tail = link_tails(self.routes)
        hops, hop = np.unique(target[:, None] * len(tail) + links, return_inverse=True)
        hop_target, hop_link = np.divmod(hops, len(tail))
        entries, entry = np.unique([hop_target, tail[hop_link]], axis=1, return_inverse=True)
        return _incidence(hop, len(hops)), _incidence(entry.reshape(1, -1), entries.shape[1])

    def _flow_names(self, labels: Labels) -> Iterator[str]:
        """Yield a flow's name or `source -> target`, after its step; repeats are numbered."""
        seen = Counter[str]()
        for step, flow in zip(self.step.tolist(), self.flow.tolist(), strict=True):
            flows = self.steps[step].flows
            name = flows.names[flow] if flows.names else labels.flow_ends(flows, flow)
            if len(self.steps) > 1:
                name = f"step {step}: {name}"
            seen[name] += 1
            yield name if seen[name] == 1 else f"{name} ({seen[name]})"


def _incidence(group: IntArray, groups: int, weight: ArrayLike = 1.0) -> Any:
    """Return the sparse matrix [item, group] with an item's weight in each of group[:, *item]."""
    items = group[0].size
    cells = np.tile(np.arange(items), len(group)), group.ravel()
    return csr_array((np.broadcast_to(weight, group.shape).ravel(), cells), shape=(items, groups))
