"""Vectorised evaluation of many routings on a Clos fabric, by sparse incidence matrices.

A routing is an array share[row, route]. There is one row for each flow that uses a link, step by
step; a step is a set of concurrent flows, which may be repeated. A path is one cell (row, route).

Link loads are linear in the shares, so one product with a sparse matrix [path, link] gives the
loads of a whole batch. A step lasts as long as its busiest link or NIC needs, and the objective is
the sum over the steps, weighted by their repeats. With concurrent jobs, this is the metric
`paced_time`, and not their objective, which takes a replay.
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
from planner.models.constraints.rule import Rule
from planner.models.flow_splitting.costs.constraints.kinds import is_cap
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
from planner.models.topologies.fabrics.arrays import Fabric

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


class _NextHops(NamedTuple):
    """Sparse incidences that count the next hops in each entry of the forwarding tables.

    An *entry* is a pair (target NIC, switch). A *hop* is a pair (target NIC, link), and belongs to
    the entry of the switch that sends on that link.
    """

    path_hops: Any
    """Incidence [path, hop]."""
    hop_entries: Any
    """Incidence [hop, entry]."""


class SpineShares(ArrayForm):
    """Routings on a Clos fabric; every positive share is one subflow."""

    quantity = "the share of a flow that takes each spine; a flow's shares sum to 1"

    def __init__(self, instance: FlowSplitting) -> None:
        self._instance = instance
        # An instance may let a plan leave some flows to ECMP's hashing. Shares cannot express that,
        # so this view requires the plan to fix every route.
        self.view = view = instance.view.fully_pinned
        if view.fabric is None:
            raise CapabilityError(
                "a graph has no spine shares; give `evaluate` a plan or its table"
            )
        self.routes = Routes(view.fabric)
        """The numbering of the fabric's routes and links."""
        if sum(len(step.traffic) for step in view.steps) * self.routes.count > MAX_PATHS:
            raise CapabilityError(
                f"there are over {MAX_PATHS:,} shares; merge flows into `demands`"
            )

        self.paths_by_step = [Routes(view.fabric, step.flows) for step in view.steps]
        """The flows of each step with their paths."""
        self.nic_time = np.array([nic_time(view, step) or 0.0 for step in view.steps])
        self.repeat = np.array([step.repeat for step in view.steps])

        by_step = self.paths_by_step
        rows_per_step = [len(paths.flows_to_route) for paths in by_step]
        self.step_of_row = np.repeat(np.arange(len(by_step)), rows_per_step)
        self.flow_of_row = np.concatenate([paths.flows_to_route for paths in by_step])
        self.size_of_row = np.concatenate(
            [paths.flows.size[paths.flows_to_route] for paths in by_step]
        )

        # The links of every path, as [tier, row, route]; see `_path_links`.
        links = np.concatenate([_path_links(paths) for paths in by_step], axis=1)
        self.link_loads = self._link_loads(links)
        self.is_barred = self._barred_paths(view.fabric)
        self.budgets = list(self._budgets())
        self.next_hops = self._next_hops(links) if view.per_target else None
        """`None` unless the switches forward by tables with one next hop per target NIC."""

        labels = Labels(instance)
        self.axes = {"flow": list(self._flow_names(labels)), "spine": labels.routes(self.routes)}
        # The largest temporary array per plan, by which the base class limits the size of a batch.
        self.work_size = max(self.link_loads.shape)

    def score(self, plans: FloatArray) -> Scores:
        """Evaluate shares[plan, row, route]; the time is NaN if a failed link carries traffic."""
        loads = plans.reshape(len(plans), -1) @ self.link_loads
        loads = loads.reshape(len(plans), len(self.paths_by_step), -1)  # [plan, step, link]
        # A link's time is load / rate, and is infinite if it is down and carries traffic.
        link_time = self.routes.times(loads).max(axis=2)
        time = np.maximum(link_time, self.nic_time) @ self.repeat

        feasible = np.isfinite(time)
        for is_violated in self._violations(plans):
            feasible &= ~is_violated.any(axis=1)
        return Scores(np.where(np.isfinite(time), time, np.nan), feasible)

    def meets(self, rule: Rule, plans: FloatArray) -> BoolArray:
        """Return which plans meet a cap; `score` covers the rules that pace or bar links."""
        if not is_cap(rule):
            return np.ones(len(plans), dtype=bool)
        loads = plans.reshape(len(plans), -1) @ self.link_loads
        traffic = self.repeat @ loads.reshape(len(plans), len(self.repeat), -1)
        return rule.is_met(traffic[:, self._instance.switches.working])

    def plan(self, array: FloatArray) -> ExplicitPlan:
        """Return the plan that lists the positive shares."""
        row, route = np.nonzero(array)
        up_lane, spine, core, down_lane = self.routes.choices(route)
        columns: dict[str, Any] = {
            "step": self.step_of_row[row],
            "flow": self.flow_of_row[row],
            "spine": spine,
            "size": self.size_of_row[row] * array[row, route],
        }
        if self.routes.fabric.lanes > 1:
            columns |= {"up_lane": up_lane, "down_lane": down_lane}

        if self.routes.fabric.has_cores_or_planes:
            return TieredPlan(core=core, **columns)
        return ExplicitPlan(**columns)

    def array(self, plan: FlowPlan) -> FloatArray:
        """Return share[row, route] of a plan; raises `CapabilityError` if it has no such array."""
        if not isinstance(plan, FabricPlan):
            raise CapabilityError("this is a plan for a graph, and the instance has a fabric")

        shares = []
        for paths, subflows in zip(self.paths_by_step, list_subflows(self.view, plan), strict=True):
            flow, route, size = subflows.routed(paths)  # One entry per subflow.
            if not np.isin(flow, paths.flows_to_route).all():
                raise CapabilityError("the plan routes a flow within one leaf; evaluate it first")
            table = np.zeros((len(paths.flows), paths.count))
            np.add.at(table, (flow, route), size / paths.flows.size[flow])
            shares.append(table[paths.flows_to_route])
        return np.concatenate(shares)

    def _violations(self, plans: FloatArray) -> Iterator[BoolArray]:
        """Yield is_violated[plan, constraint] for each family of constraints."""
        is_used = plans > 0
        extra_subflows = is_used.sum(axis=2) - 1  # [plan, row]

        # Every flow is sent in full, on routes that it may take.
        yield np.abs(plans.sum(axis=2) - 1) > DEMAND_TOLERANCE
        yield is_used[:, self.is_barred]

        # The instance may forbid splitting (`whole`), or require subflows of `equal` size.
        if self.view.splitting == "whole":
            yield extra_subflows > 0
        if self.view.splitting == "equal":
            yield _has_unequal_shares(plans, is_used)

        for budget in self.budgets:
            owner_extra = extra_subflows[:, budget.in_step] @ budget.row_owners  # [plan, owner]
            yield owner_extra > budget.allowed_extra

        # With routes per target, a switch sends all traffic for one target NIC on the same link.
        if self.next_hops is not None:
            path_hops, hop_entries = self.next_hops
            is_path_used = is_used.reshape(len(plans), -1)  # [plan, path]
            is_hop_used = is_path_used @ path_hops > 0  # [plan, hop]
            hops_per_entry = is_hop_used @ hop_entries  # [plan, entry]
            yield hops_per_entry > 1

    def _link_loads(self, links: IntArray) -> Any:
        """Return the sparse load [path, (step, link)] of a share of 1, given `_path_links`."""
        link_count = len(self.routes.rate)
        step_and_link = self.step_of_row[:, None] * link_count + links
        path_size = self.size_of_row[:, None] * _is_possible(links)
        return _incidence(step_and_link, len(self.paths_by_step) * link_count, path_size)

    def _barred_paths(self, fabric: Fabric) -> BoolArray:
        """Mark each [row, route] that does not exist, or that a pin or a constraint bars."""
        is_barred = []
        for paths in self.paths_by_step:
            paths_with_pins = Routes(fabric, paths.flows, keeps_pins=True)
            is_barred.append(~_is_possible(_path_links(paths_with_pins)))
        return np.concatenate(is_barred)

    def _budgets(self) -> Iterator[_RowBudget]:
        """Yield each subflow budget of the instance once for every step."""
        for step, paths in enumerate(self.paths_by_step):
            for budget in budgets(self.view.limits, paths.flows):
                # Each row has one owner, so this is [1, row].
                owner = budget.owner_of_flow[None, paths.flows_to_route]
                row_owners = _incidence(owner, len(budget.allowed_extra))
                yield _RowBudget(self.step_of_row == step, row_owners, budget.allowed_extra)

    def _next_hops(self, links: IntArray) -> _NextHops:
        """Return the incidences of paths, hops and entries, given `_path_links`."""
        target = np.concatenate(
            [targets(paths)[paths.flows_to_route] for paths in self.paths_by_step]
        )
        switch_of_link = link_tails(self.routes)
        link_count = len(switch_of_link)

        # Number the distinct hops, each encoded as target * link_count + link.
        hop_codes = target[:, None] * link_count + links  # [tier, row, route]
        distinct_codes, hops_of_path = np.unique(hop_codes, return_inverse=True)
        hop_target, hop_link = np.divmod(distinct_codes, link_count)

        # Number the distinct entries, each a column (target, switch).
        target_and_switch = [hop_target, switch_of_link[hop_link]]
        distinct_entries, entry_of_hop = np.unique(target_and_switch, axis=1, return_inverse=True)
        return _NextHops(
            path_hops=_incidence(hops_of_path, len(distinct_codes)),
            hop_entries=_incidence(entry_of_hop.reshape(1, -1), distinct_entries.shape[1]),
        )

    def _flow_names(self, labels: Labels) -> Iterator[str]:
        """Yield a unique label for each row: its step, and the flow's name or its two ends."""
        seen = Counter[str]()
        for step, flow in zip(self.step_of_row.tolist(), self.flow_of_row.tolist(), strict=True):
            flows = self.paths_by_step[step].flows
            name = flows.names[flow] if flows.names else labels.flow_ends(flows, flow)
            if len(self.paths_by_step) > 1:
                name = f"step {step}: {name}"
            seen[name] += 1
            yield name if seen[name] == 1 else f"{name} ({seen[name]})"


def _path_links(paths: Routes) -> IntArray:
    """Return link[tier, row, route] for the rows of one step."""
    return paths.every(paths.flows_to_route)


def _is_possible(links: IntArray) -> BoolArray:
    """Mark each [row, route] that the flow can take; any other has `NO_PATH` in tier 0."""
    return np.asarray(links[0] != NO_PATH)


def _has_unequal_shares(plans: FloatArray, is_used: BoolArray) -> BoolArray:
    """Mark each [plan, row] whose used routes have different shares."""
    plan_count, row_count, route_count = plans.shape
    is_unequal = np.zeros(plan_count * row_count, dtype=bool)

    # The batch is checked at once, by numbering each (plan, row) as a flow of its own.
    flow_of_share = np.flatnonzero(is_used) // route_count
    is_unequal[unequal_flows(flow_of_share, plans[is_used], len(is_unequal))] = True
    return is_unequal.reshape(plan_count, row_count)


def _incidence(group: IntArray, groups: int, weight: ArrayLike = 1.0) -> Any:
    """Return the sparse matrix [item, group] that holds an item's weight in each of its groups.

    `group[k, ...]` is the k-th group of every item. The axes after the first enumerate the items in
    C order, and `weight` is broadcast over them. `groups` is the number of columns.
    """
    items = group[0].size
    row = np.tile(np.arange(items), len(group))
    values = np.broadcast_to(weight, group.shape).ravel()
    return csr_array((values, (row, group.ravel())), shape=(items, groups))
