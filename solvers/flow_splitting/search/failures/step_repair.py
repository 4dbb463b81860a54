"""Repair of one step's previous subflows, to meet a target time with the fewest changes.

Every subflow with a new path or size counts as one change. Repairs of increasing scope (tabu
search, greedy splitting, the flow LP) are applied to the old subflows, and a MILP then improves the
best result.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.evaluation.budgets import overruns
from planner.models.flow_splitting.evaluation.changes import SIZE_TOLERANCE
from planner.models.flow_splitting.evaluation.subflows import unequal_flows
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import (
    TIME_SLACK,
    merge_subflows,
    rehash_broken,
    serves_every_flow,
)
from planner.solvers.flow_splitting.common.heuristics.repair import repair_overloads
from planner.solvers.flow_splitting.search.fabric.paths.column_generation import generate_columns
from planner.solvers.flow_splitting.search.fabric.paths.milp import solve_path_milp
from planner.solvers.flow_splitting.search.fabric.paths.program import path_keys
from planner.solvers.flow_splitting.search.fabric.stages.state import TARGET_FACTOR
from planner.solvers.flow_splitting.search.fabric.tabu.search import tabu_search
from planner.solvers.flow_splitting.search.failures.change_bounds import least_changes

MAX_MILP_CHOICES = 10_000
"""Flows times paths that the MILP chooses among; other flows stay as they are."""
CHANGED_PRIORITY = 10
"""Priority of a changed flow for the MILP. A flow gains 1 per node shared with a changed flow."""
BOUND_TOLERANCE = 1e-6
"""Error of the MILP's bound that is allowed for before it is rounded up."""


class StepRepair:
    """The search for subflows of one step that meet the target `time` and are close to `old`.

    `new` is a solution that was planned from scratch, and already meets the target.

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

        is_relevant = np.isin(old.flow, routes.flows_to_route) & (old.size > 0)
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
        # `rehash_broken` first gives each subflow on a failed link a random working path.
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
        links = routes.every(flows)  # [link of the path, position in `flows`, route]
        width = routes.rate[links].min(axis=0)  # The slowest link's rate; 0 if the path is down.
        position, route = np.nonzero(width)
        working_paths = np.bincount(position)
        subflow_size = routes.flows.size[flows] / working_paths

        unchanged = subflows.take(np.flatnonzero(~np.isin(subflows.flow, flows)))
        return merge_subflows(unchanged, Routed(flows[position], route, subflow_size[position]))

    def solve_milp(self, run: Run) -> None:
        """Solve the MILP: for all flows, or for as many as possible near the changed ones."""
        routes = self.routes

        # Changed flows rank first, and then those that share a leaf, pod or host with one.
        # Each array of `routes.ends` gives one such node for every flow, or -1 if it has none.
        changed = self._changed_flows(self.best)
        priority = np.where(np.isin(routes.flows_to_route, changed), CHANGED_PRIORITY, 0)
        for node_of_flow in routes.ends:
            changed_nodes = node_of_flow[changed]
            is_near = np.isin(
                node_of_flow[routes.flows_to_route], changed_nodes[changed_nodes >= 0]
            )
            priority[is_near] += 1

        max_flows = max(1, MAX_MILP_CHOICES // routes.count)
        by_priority = np.argsort(-priority, kind="stable")
        free_flows = routes.flows_to_route[by_priority[:max_flows]]
        fixed = self.best.take(np.flatnonzero(~np.isin(self.best.flow, free_flows)))

        time = self.time * TIME_SLACK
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
        old_key = path_keys(self.routes, self.old)  # `merge_subflows` has sorted these.
        new_key = path_keys(self.routes, subflows)
        index = np.searchsorted(old_key, new_key)

        # An index may point just past the end, so append an entry that matches no key.
        padded_key = np.append(old_key, -1)
        padded_size = np.append(self.old.size, 0.0)
        old_size: FloatArray = np.where(padded_key[index] == new_key, padded_size[index], 0.0)
        return old_size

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
            return len(subflows.flow) <= len(self.routes.flows_to_route)
        if self.view.splitting == "equal":
            return not len(unequal_flows(subflows.flow, subflows.size, len(flows)))
        return True
