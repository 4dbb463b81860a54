"""Vectorised evaluation of many routings on a Clos fabric, by sparse incidence matrices.

A routing is an array share[row, route]. There is one row for each flow that uses a link, step by
step. A route is a way across the fabric, which `Routes` numbers alike for all flows. On a plain
leaf-spine fabric it is just a spine; on others it also chooses among parallel links, planes or core
switches. A path is one cell (row, route) of the array.

Link loads are linear in the shares, so one product with a sparse matrix [path, link] gives the
loads of a whole batch. A step lasts as long as its busiest link or NIC needs, and the objective is
the sum over the steps, weighted by their repeats. Further incidence matrices count the subflows of
each budget and the next hops of each switch, which decide feasibility.

A tier is one direction of one layer of links, and a path uses at most one link of each. A pin is a
spine that the user has fixed for a flow. Under `routes: per_target`, all traffic from a switch to
one target NIC must take the same next hop.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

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
"""Limit on the cells of one routing, which bounds the memory of the incidence matrices."""


class _RowBudget(NamedTuple):
    """A limit on the subflows of each owner (a flow, a sending host or a whole step)."""

    in_step: BoolArray
    """Whether each row belongs to the step that the budget limits."""
    row_owners: Any
    """Sparse incidence [row of that step, owner]."""
    allowed_extra: IntArray
    """Subflows[owner] that are allowed beyond one per flow."""


class SpineShares(ArrayForm):
    """Routings on a Clos fabric; every positive share is one subflow."""

    quantity = "the share of a flow that takes each spine; a flow's shares sum to 1"

    def __init__(self, instance: FlowSplitting) -> None:
        # An instance may let a plan leave some flows to ECMP's hashing. Shares cannot express that,
        # so this view requires the plan to fix every route.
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

        # By step: the candidate paths of its flows, the time of its NICs, and its repeats.
        self.steps = steps = [Routes(view.fabric, step.flows) for step in view.steps]
        self.nic_time = np.array([nic_time(view, step) or 0.0 for step in view.steps])
        self.repeat = np.array([step.repeat for step in view.steps])

        # By row: the step, the flow's number within that step, and the flow's size.
        self.step = np.repeat(np.arange(len(steps)), [len(routes.routed) for routes in steps])
        self.flow = np.concatenate([routes.routed for routes in steps])
        self.size = np.concatenate([routes.flows.size[routes.routed] for routes in steps])

        # links[tier, row, route] is the link that a path uses in each tier of the fabric. A route
        # that the flow cannot take has the placeholder NO_PATH in tier 0, and adds no load.
        links = np.concatenate([routes.every(routes.routed) for routes in steps], axis=1)
        path_size = self.size[:, None] * (links[0] != NO_PATH)

        # Each step has its own copy of the links, so the matrix is [path, (step, link)].
        link_count = len(self.routes.rate)
        link_of_step = self.step[:, None] * link_count + links
        self.link_loads = _incidence(link_of_step, len(steps) * link_count, path_size)

        # is_barred[row, route] marks the routes that do not exist or that a pin rules out.
        pinned = (Routes(view.fabric, routes.flows, keeps_pins=True) for routes in steps)
        self.is_barred = np.concatenate(
            [routes.every(routes.routed)[0] == NO_PATH for routes in pinned]
        )
        self.budgets = list(self._budgets())
        self.next_hops = self._next_hops(links) if view.per_target else None

        labels = Labels(instance)
        self.axes = {"flow": list(self._flow_names(labels)), "spine": labels.routes(self.routes)}
        # The largest temporary array per plan, by which the base class limits the size of a batch.
        self.work_size = max(self.link_loads.shape)

    def score(self, plans: FloatArray) -> Scores:
        """Evaluate shares[plan, row, route]; the time is NaN if a failed link carries traffic."""
        loads = plans.reshape(len(plans), -1) @ self.link_loads
        loads = loads.reshape(len(plans), len(self.steps), -1)  # [plan, step, link]
        link_time = self.routes.times(loads).max(axis=2)
        time = np.maximum(link_time, self.nic_time) @ self.repeat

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

        if self.routes.fabric.is_tiered:
            return TieredPlan(core=core, **columns)
        return ExplicitPlan(**columns)

    def array(self, plan: FlowPlan) -> FloatArray:
        """Return share[row, route] of a plan; raises `CapabilityError` if it has no such array."""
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
        extra_subflows = is_used.sum(axis=2) - 1  # [plan, row]

        # Every flow is sent in full, on routes that it may take.
        yield np.abs(plans.sum(axis=2) - 1) > DEMAND_TOLERANCE
        yield is_used[:, self.is_barred]

        if self.view.splitting == "whole":
            yield extra_subflows > 0
        if self.view.splitting == "equal":
            # The batch is checked at once, by treating each (plan, row) as a flow of its own.
            is_unequal = np.zeros(extra_subflows.shape, dtype=bool)
            used_cells = np.flatnonzero(is_used)  # Flat indices into [plan, row, route].
            batch_flow = used_cells // self.routes.count  # Flat indices into [plan, row].
            unequal = unequal_flows(batch_flow, plans[is_used], is_unequal.size)
            is_unequal.flat[unequal] = True
            yield is_unequal

        for budget in self.budgets:
            owner_extra = extra_subflows[:, budget.in_step] @ budget.row_owners  # [plan, owner]
            yield owner_extra > budget.allowed_extra

        # With routes per target, each forwarding table entry has at most one next hop.
        if self.next_hops is not None:
            path_hops, hop_entries = self.next_hops
            is_path_used = is_used.reshape(len(plans), -1)  # [plan, path]
            is_hop_used = is_path_used @ path_hops > 0  # [plan, hop]
            hops_per_entry = is_hop_used @ hop_entries  # [plan, entry]
            yield hops_per_entry > 1

    def _budgets(self) -> Iterator[_RowBudget]:
        """Yield each subflow budget of the instance once for every step."""
        for step, routes in enumerate(self.steps):
            for budget in budgets(self.view.limits, routes.flows):
                owner = budget.owner[None, routes.routed]
                row_owners = _incidence(owner, len(budget.allowed_extra))
                yield _RowBudget(self.step == step, row_owners, budget.allowed_extra)

    def _next_hops(self, links: IntArray) -> tuple[Any, Any]:
        """Return the incidences [path, hop] and [hop, entry], given links[tier, row, route].

        A hop is a pair (target, link). A forwarding table entry is a pair (target, switch), and a
        hop belongs to the entry of the switch that sends on its link.
        """
        target = np.concatenate([targets(routes)[routes.routed] for routes in self.steps])
        sender = link_tails(self.routes)
        link_count = len(sender)

        # Number the distinct hops, each encoded as target * link_count + link.
        hop_code = target[:, None] * link_count + links  # [tier, row, route]
        hops, hop = np.unique(hop_code, return_inverse=True)
        hop_target, hop_link = np.divmod(hops, link_count)

        # Number the distinct entries; `entry` gives the entry of each hop.
        entries, entry = np.unique([hop_target, sender[hop_link]], axis=1, return_inverse=True)
        return _incidence(hop, len(hops)), _incidence(entry.reshape(1, -1), entries.shape[1])

    def _flow_names(self, labels: Labels) -> Iterator[str]:
        """Yield a unique label for each row: its step, and the flow's name or its two ends."""
        seen = Counter[str]()
        for step, flow in zip(self.step.tolist(), self.flow.tolist(), strict=True):
            flows = self.steps[step].flows
            name = flows.names[flow] if flows.names else labels.flow_ends(flows, flow)
            if len(self.steps) > 1:
                name = f"step {step}: {name}"
            seen[name] += 1
            yield name if seen[name] == 1 else f"{name} ({seen[name]})"


def _incidence(group: IntArray, groups: int, weight: ArrayLike = 1.0) -> Any:
    """Return the sparse matrix [item, group] that holds an item's weight in each of its groups.

    `group[k, ...]` is the k-th group of every item. The axes after the first enumerate the items in
    C order, and `weight` is broadcast over them. `groups` is the number of columns.
    """
    items = group[0].size
    row = np.tile(np.arange(items), len(group))
    values = np.broadcast_to(weight, group.shape).ravel()
    return csr_array((values, (row, group.ravel())), shape=(items, groups))
