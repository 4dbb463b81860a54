"""Minimum-change rerouting: a plan as fast as a new one that keeps most previous subflows.

After a failure or a change of traffic, every subflow with a new path or size has to be
reconfigured; it counts as one change. Each step of the workload is treated separately:

1. A plan from scratch sets the target time, and is the first solution.
2. Repairs of increasing scope (tabu search, greedy splitting, the flow LP) are applied to the
   previous plan. A result is kept if it meets the target with fewer changes.
3. A MILP improves the best solution.

A counting argument bounds the number of changes from below, and the search ends where it is met.
`routes.routed` lists the flows that need a path, and `Routed` holds subflows as columns.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.grouping import sum_by
from planner.models.base.rounding import CONTINUOUS
from planner.models.flow_splitting.evaluation.budgets import overruns
from planner.models.flow_splitting.evaluation.changes import SIZE_TOLERANCE
from planner.models.flow_splitting.evaluation.subflows import unequal_flows
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import answer_for, completion_time
from planner.solvers.flow_splitting.common.heuristics.construction import (
    FIT_FACTOR,
    merge_subflows,
    rehash_broken,
    serves_every_flow,
)
from planner.solvers.flow_splitting.common.heuristics.repair import repair_overloads
from planner.solvers.flow_splitting.common.subflows import explicit_plan
from planner.solvers.flow_splitting.search.fabric.path_programs import (
    generate_columns,
    solve_path_milp,
)
from planner.solvers.flow_splitting.search.fabric.routing import TARGET_FACTOR, limited_run
from planner.solvers.flow_splitting.search.fabric.tabu import tabu_search

# The constants below are tuning values.
MAX_MILP_CHOICES = 10_000
"""Flows times paths that the MILP chooses among; other flows stay as they are."""
STAGE_SECONDS = 5.0
"""Time for the repairs, and again for the MILPs, where the run has no limit."""
SCRATCH_TIME_SHARE, STAGE_TIME_SHARE = 0.5, 0.8
"""Shares of the remaining time for the plan from scratch, and for each stage after it."""
GAP_SHARE = 0.999
"""Share of a requested gap that is used, so that the result stays inside it."""
CHANGED_PRIORITY = 10
"""Priority of a changed flow for the MILP. A flow gains 1 per node shared with a changed flow."""
BOUND_TOLERANCE = 1e-6
"""Error of the MILP's bound that is allowed for before it is rounded up."""


def solve(
    instance: FlowSplitting, run: Run, solve_from_scratch: Callable[[FlowSplitting, Run], Answer]
) -> Answer:
    """Return the plan closest to `run.previous` among those as fast as one from scratch.

    If the run's gap allows a slower plan, that freedom is used to change fewer subflows. Without a
    usable previous plan, the answer is that from scratch, with a note.
    """
    view = instance.view
    allowed_slowdown = 1 + run.budget.gap * GAP_SHARE if run.budget.gap > CONTINUOUS else 1.0

    # A run keeps the fastest plan that is reported to it. If the repaired plan may be slower, the
    # plan from scratch must not be reported, or it would win.
    scratch_run = run.part(SCRATCH_TIME_SHARE)
    scratch_run.listener = run.relay if allowed_slowdown == 1 else None
    fresh = solve_from_scratch(instance, scratch_run)

    # Repairs need a plan for a fabric, and a bound for each step.
    if not isinstance(fresh.plan, FabricPlan) or not isinstance(
        fresh.certificate, BoundsCertificate
    ):
        return fresh
    assert view.fabric is not None
    scratch_run.report("new plan", answer=fresh)

    try:
        if not isinstance(run.previous, FabricPlan):
            raise CapabilityError("there is no previous plan for a fabric")
        old_steps = list_subflows(view, run.previous)
        new_steps = list_subflows(view, fresh.plan)
    except CapabilityError as error:
        return replace(fresh, notes=(*fresh.notes, f"Planned from scratch: {error}."))

    proofs = fresh.certificate.steps
    repairs = []
    for old, new, proof in zip(old_steps, new_steps, proofs, strict=True):
        routes = Routes(view.fabric, new.flows, keeps_pins=True)
        new_subflows = new.routed(routes)
        target_time = max(routes.time(new_subflows), proof.value * allowed_slowdown)
        repairs.append(_StepRepair(view, routes, old.routed(routes), new_subflows, target_time))

    _run_stages(repairs, run)

    plan = explicit_plan(view.fabric, [repair.best for repair in repairs])
    objective = completion_time(view, [repair.routes.time(repair.best) for repair in repairs])
    answer = answer_for(instance, plan, proofs, objective=objective)
    changes = sum(repair.changes for repair in repairs)

    # The repairs stop on time limits, so the answer counts as deterministic only if it is minimal.
    is_minimal = changes <= sum(repair.solver_bound for repair in repairs)
    return replace(
        fresh,
        plan=answer.plan,
        objective=answer.objective,
        certificate=answer.certificate,
        notes=(_note_on_bound(repairs),),
        deterministic=bool(fresh.deterministic and is_minimal),
    )


def _run_stages(repairs: list["_StepRepair"], run: Run) -> None:
    """Run the heuristics and then the MILP on the steps whose changes exceed their bound."""
    for stage in (_StepRepair.try_heuristics, _StepRepair.solve_milp):
        for number, repair in enumerate(repairs):
            if repair.changes > repair.counting_bound and run.stopping() is None:
                steps_left = len(repairs) - number
                seconds_left = STAGE_SECONDS * steps_left / len(repairs)
                stage(repair, limited_run(run, STAGE_TIME_SHARE / steps_left, seconds_left))


def _note_on_bound(repairs: list["_StepRepair"]) -> str:
    """Return a sentence with the lower bound on the changes, and its source."""
    counting_bound = sum(repair.counting_bound for repair in repairs)
    solver_bound = sum(repair.solver_bound for repair in repairs)

    min_changes = max(counting_bound, solver_bound)
    source = "says HiGHS" if solver_bound > counting_bound else "by counting"
    return f"Every plan with equally fast steps changes at least {min_changes} subflows ({source})."


def least_changes(routes: Routes, old: Routed, time: float) -> int:
    """Return a lower bound on the new subflows of any plan that finishes within `time`."""
    if not len(routes.routed):
        return 0

    # The width of a path is the rate of its slowest link, and so is zero if a link is down.
    surviving = old.take(np.flatnonzero(routes.width(old.flow, old.route)))
    return max(
        _bound_by_lost_traffic(routes, surviving, time),
        _bound_by_growing_links(routes, surviving, time),
    )


def _bound_by_lost_traffic(routes: Routes, surviving: Routed, time: float) -> int:
    """Return a lower bound on the new subflows, from the traffic that has lost its path.

    For example, a flow that has lost 10 bytes needs 3 if its best path carries 4 within `time`.
    """
    size = routes.flows.size
    lost = size - sum_by(surviving.flow, surviving.size, len(size))
    has_lost_traffic = lost > SIZE_TOLERANCE * size
    affected = routes.routed[has_lost_traffic[routes.routed]]

    widest = []
    for links in routes.blocks(affected):  # By [link of the path, flow, route], for some flows.
        width = routes.rate[links].min(axis=0)
        widest.append(width.max(axis=1))

    max_subflow_size = np.concatenate(widest) * time
    return int(np.ceil(lost[affected] / max_subflow_size).sum())


def _bound_by_growing_links(routes: Routes, surviving: Routed, time: float) -> int:
    """Return a lower bound on the new subflows, from the links whose load must grow.

    A *tier* is a layer of links in one direction, such as all uplinks of the leaves. Each link
    belongs to the *node* at its lower end, which is a leaf, a pod or a host.

    1. Every link whose load grows carries a new subflow.
    2. A subflow uses only one link of a tier, so the growing links of a tier need one each.
    3. No flow both leaves and enters a node, so a node's growing links, up and down, need one each.
    """
    # Surviving subflows stay on their links as far as they fit within `time`.
    staying_load = np.minimum(routes.loads(surviving), routes.rate * time)

    bound = 0
    for up_tier in range(0, len(routes.tiers), 2):  # Each is followed by its downward tier.
        up = _count_growing_links(routes, up_tier, staying_load, time)
        down = _count_growing_links(routes, up_tier + 1, staying_load, time)
        bound = max(bound, int(up.sum()), int(down.sum()), int((up + down).max()))
    return bound


def _count_growing_links(
    routes: Routes, tier: int, staying_load: FloatArray, time: float
) -> IntArray:
    """Return for each node how many of its links in a tier must take more than `staying_load`.

    The rest of the node's traffic needs the fewest links if it fills the emptiest ones first. For
    example, 6 bytes need two links if the free capacities are 5, 3 and 1.
    """
    rate = routes.tiers[tier]
    node_count = len(rate)
    tier_links = slice(routes.first[tier], routes.first[tier + 1])

    # Both arrays are indexed by [node, link of the node].
    staying = staying_load[tier_links].reshape(node_count, -1)
    capacity = rate.reshape(staying.shape) * time

    # Flows that skip this tier have the node -1; the shift by one drops them.
    node_of_flow = routes.ends[tier]
    traffic = sum_by(node_of_flow + 1, routes.flows.size, node_count + 1)[1:]
    unplaced = traffic / TARGET_FACTOR - staying.sum(axis=1)  # The factor allows for rounding.

    # A link is needed if the emptier ones before it do not suffice.
    free_capacity = -np.sort(staying - capacity)  # In descending order for each node.
    capacity_before = free_capacity.cumsum(axis=1) - free_capacity
    return np.asarray((capacity_before < unplaced[:, None]).sum(axis=1))


class _StepRepair:
    """The search for subflows of one step that meet the target `time` and are close to `old`.

    Attributes
    ----------
    best, changes
        The best solution so far, which is `new` at first, and its number of changed subflows.
    counting_bound, solver_bound
        Lower bounds on the changes: by counting, and including what the MILP has shown.
    """

    def __init__(self, view: View, routes: Routes, old: Routed, new: Routed, time: float) -> None:
        self.view = view
        self.routes = routes
        self.time = time

        is_relevant = np.isin(old.flow, routes.routed) & (old.size > 0)
        self.old = merge_subflows(old.take(np.flatnonzero(is_relevant)))

        self.best = new
        self.changes = len(self._changed_flows(new))
        self.counting_bound = least_changes(routes, self.old, time * TARGET_FACTOR)
        self.solver_bound = self.counting_bound

    def try_heuristics(self, run: Run) -> None:
        """Try repairs of increasing scope, until one meets the lower bound."""
        for subflows in self._repairs(run):
            self._submit(subflows)
            if self.changes <= self.counting_bound:
                return

    def _repairs(self, run: Run) -> Iterator[Routed | None]:
        """Yield candidate solutions, which may be infeasible, or `None` where a repair failed."""
        routes = self.routes
        size = routes.flows.size
        is_equal = self.view.splitting == "equal"

        # Flows whose size is unchanged start with their old subflows, and others with the new ones.
        old_size = sum_by(self.old.flow, self.old.size, len(size))
        has_old_size = np.isclose(old_size, size, rtol=SIZE_TOLERANCE, atol=0.0)
        start = merge_subflows(
            self.old.take(np.flatnonzero(has_old_size[self.old.flow])),
            self.best.take(np.flatnonzero(~has_old_size[self.best.flow])),
        )

        # 1. Move only the subflows that change anyway: those on failed links or of resized flows.
        rehashed = rehash_broken(routes, start, run.rng("replan"))
        is_affected = (rehashed.route != start.route) | ~has_old_size[start.flow]
        moved = tabu_search(
            routes, rehashed, self.time, run, movable=is_affected, distinct_paths=is_equal
        )
        yield moved

        # 2. Split flows greedily.
        if self.view.splitting == "free":
            yield repair_overloads(routes, start, self.time, run)

        # 3. Move any subflow.
        yield tabu_search(routes, moved, self.time, run, distinct_paths=is_equal)

        # 4. Split the affected flows as finely as possible, or solve the flow LP.
        if is_equal:
            yield self._split_over_all_paths(start, np.unique(start.flow[is_affected]))
        else:
            for result in generate_columns(routes, merge_subflows(moved), self.time, run):
                yield result.subflows

    def _split_over_all_paths(self, subflows: Routed, flows: IntArray) -> Routed:
        """Return the subflows, with the given flows split equally over all their working paths."""
        routes = self.routes
        width = routes.rate[routes.every(flows)].min(axis=0)  # By [position in `flows`, route].
        position, route = np.nonzero(width)
        working_paths = np.bincount(position)
        subflow_size = routes.flows.size[flows] / working_paths

        unchanged = subflows.take(np.flatnonzero(~np.isin(subflows.flow, flows)))
        return merge_subflows(unchanged, Routed(flows[position], route, subflow_size[position]))

    def solve_milp(self, run: Run) -> None:
        """Solve the MILP: for all flows, or for as many as possible near the changed ones."""
        routes = self.routes

        # Changed flows rank first, and then those that share a leaf, pod or host with one.
        changed = self._changed_flows(self.best)
        priority = np.where(np.isin(routes.routed, changed), CHANGED_PRIORITY, 0)
        for node_of_flow in routes.ends:
            changed_nodes = node_of_flow[changed]
            is_near = np.isin(node_of_flow[routes.routed], changed_nodes[changed_nodes >= 0])
            priority[is_near] += 1

        max_flows = max(1, MAX_MILP_CHOICES // routes.count)
        free_flows = routes.routed[np.argsort(-priority, kind="stable")[:max_flows]]
        fixed = self.best.take(np.flatnonzero(~np.isin(self.best.flow, free_flows)))

        time = self.time * FIT_FACTOR
        subflows, outcome = solve_path_milp(self.view, routes, fixed, time, run, old=self.old)
        self._submit(subflows)

        # The solver's bound holds for the step only if no flow was fixed.
        if not len(fixed.flow) and outcome.bound is not None:
            milp_bound = int(np.ceil(outcome.bound - BOUND_TOLERANCE))
            self.solver_bound = min(self.changes, max(self.counting_bound, milp_bound))

    def _changed_flows(self, subflows: Routed) -> IntArray:
        """Return the flow of each subflow whose path or size is new."""
        old_size = self._old_sizes(subflows)
        is_unchanged = np.isclose(old_size, subflows.size, rtol=SIZE_TOLERANCE, atol=0.0)
        return np.asarray(subflows.flow[~is_unchanged])

    def _old_sizes(self, subflows: Routed) -> FloatArray:
        """Return for each subflow the size that its flow had on the same path; 0 if it had none."""
        # Encode each pair (flow, route) as one key. `merge_subflows` has sorted the old ones.
        old_key = self.old.flow * self.routes.count + self.old.route
        new_key = subflows.flow * self.routes.count + subflows.route
        index = np.searchsorted(old_key, new_key)

        # An index may point just past the end, so append an entry that matches no key.
        padded_key = np.append(old_key, -1)
        padded_size = np.append(self.old.size, 0.0)
        return np.where(padded_key[index] == new_key, padded_size[index], 0.0)

    def _submit(self, subflows: Routed | None) -> None:
        """Keep a candidate if it meets the target time, is feasible, and has fewer changes."""
        if subflows is None or self.routes.time(subflows) > self.time * TARGET_FACTOR:
            return

        subflows = merge_subflows(subflows)
        if not self._is_feasible(subflows):
            return

        changes = len(self._changed_flows(subflows))
        if changes < self.changes:
            self.best = subflows
            self.changes = changes

    def _is_feasible(self, subflows: Routed) -> bool:
        """Return whether subflows carry all flows, within the budgets and the rule of splitting."""
        flows = self.routes.flows
        if not serves_every_flow(self.routes, subflows):
            return False
        if any(overruns(self.view.limits, flows, subflows.flow)):
            return False

        if self.view.splitting == "whole":
            return len(subflows.flow) <= len(self.routes.routed)
        if self.view.splitting == "equal":
            return not len(unequal_flows(subflows.flow, subflows.size, len(flows)))
        return True
