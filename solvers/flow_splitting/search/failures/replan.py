"""Minimum-change rerouting: a plan as fast as a new one that keeps most previous subflows.

A plan from scratch sets the target time of each step. Repairs of increasing scope (tabu search,
greedy splitting, the flow LP) are then applied to the previous plan, and a MILP improves the best
of them. A counting argument bounds the number of changed subflows from below.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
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

MAX_MILP_CHOICES = 10_000
"""Flows times paths that the integer program chooses among; other flows stay as they are."""


STAGE_SECONDS = 5.0
"""Time of the search, and again of the integer programs, where the run has no limit."""
SCRATCH_TIME_SHARE, STAGE_TIME_SHARE = 0.5, 0.8
"""Shares of the remaining time for the plan from scratch, and for each stage of the repair."""
GAP_SHARE = 0.999
"""Share of a requested gap that is used, so that the result stays inside it."""
CHANGED_PRIORITY = 10
"""Ranks changed flows above all others, which score one per end shared with a changed flow."""


def solve(
    instance: FlowSplitting, run: Run, solve_from_scratch: Callable[[FlowSplitting, Run], Answer]
) -> Answer:
    """Return the plan closest to the previous one among those as fast as one from scratch.

    If the run's gap allows a slower plan, that slack is used to change fewer subflows.
    """
    view, scratch_run = instance.view, run.part(SCRATCH_TIME_SHARE)
    slack = 1 + run.budget.gap * GAP_SHARE if run.budget.gap > CONTINUOUS else 1.0
    # A run keeps the fastest plan reported to it, but within a wider gap a slower one may win.
    scratch_run.listener = run.relay if slack == 1 else None
    fresh = solve_from_scratch(instance, scratch_run)
    if not (
        isinstance(fresh.plan, FabricPlan) and isinstance(fresh.certificate, BoundsCertificate)
    ):
        return fresh
    assert view.fabric is not None
    scratch_run.report("new plan", answer=fresh)
    try:
        if not isinstance(run.previous, FabricPlan):
            raise CapabilityError("there is no previous plan for a fabric")
        old_steps, new_steps = (list_subflows(view, plan) for plan in (run.previous, fresh.plan))
    except CapabilityError as error:
        return replace(fresh, notes=(*fresh.notes, f"Planned from scratch: {error}."))
    proofs, steps = fresh.certificate.steps, []
    for old, new, proof in zip(old_steps, new_steps, proofs, strict=True):
        routes = Routes(view.fabric, new.flows, keeps_pins=True)
        time = max(routes.time(new.routed(routes)), proof.value * slack)
        steps.append(_StepRepair(view, routes, old.routed(routes), new.routed(routes), time))
    for stage in (_StepRepair.try_heuristics, _StepRepair.solve_milp):
        for number, step in enumerate(steps):
            if step.count > step.lower_bound and run.stopping() is None:
                steps_left = len(steps) - number
                seconds = STAGE_SECONDS * steps_left / len(steps)
                stage(step, limited_run(run, STAGE_TIME_SHARE / steps_left, seconds))
    count, lower_bound, solver_bound = np.sum(
        [(step.count, step.lower_bound, step.solver_bound) for step in steps], axis=0
    )
    min_changes = max(lower_bound, solver_bound)
    note = f"Every plan with equally fast steps changes at least {min_changes} subflows"
    answer = answer_for(
        instance,
        explicit_plan(view.fabric, [step.best for step in steps]),
        proofs,
        objective=completion_time(view, [step.routes.time(step.best) for step in steps]),
    )
    return replace(
        fresh,
        plan=answer.plan,
        objective=answer.objective,
        certificate=answer.certificate,
        notes=(f"{note} ({'says HiGHS' if solver_bound > lower_bound else 'by counting'}).",),
        deterministic=bool(fresh.deterministic and count <= solver_bound),
    )


def least_changes(routes: Routes, old: Routed, time: float) -> int:
    """Return a lower bound on the new subflows of any plan that finishes within `time`.

    Traffic that has lost its path needs new subflows, none larger than its widest path can carry.
    Also, every link whose load grows has a new subflow, so a leaf, pod or host needs one for each
    of the emptiest links that are required to hold the traffic that cannot stay.
    """
    if not len(routes.routed):
        return 0
    size = routes.flows.size
    old = old.take(np.flatnonzero(routes.width(old.flow, old.route)))
    lost = size - sum_by(old.flow, old.size, len(size))
    affected = routes.routed[(lost > SIZE_TOLERANCE * size)[routes.routed]]
    widest = [routes.rate[links].min(axis=0).max(axis=1) for links in routes.blocks(affected)]
    lower_bound = np.ceil(lost[affected] / (np.concatenate(widest) * time)).sum()
    counts = []
    load = np.minimum(routes.loads(old), routes.rate * time)
    for first, end, tier in zip(routes.first, routes.ends, routes.tiers, strict=False):
        stays = load[first:][: tier.size].reshape(len(tier), -1)
        unplaced = sum_by(end + 1, size, len(tier) + 1)[1:] / TARGET_FACTOR - stays.sum(axis=1)
        capacity = -np.sort(stays - tier.reshape(stays.shape) * time)
        counts.append((capacity.cumsum(axis=1) - capacity < unplaced[:, None]).sum(axis=1))
    for up, down in zip(counts[::2], counts[1::2], strict=True):
        lower_bound = max(lower_bound, up.sum(), down.sum(), (up + down).max())
    return int(lower_bound)


class _StepRepair:
    """The solution of one step that has the fewest changes so far, among those within `time`."""

    def __init__(self, view: View, routes: Routes, old: Routed, new: Routed, time: float) -> None:
        self.view, self.routes, self.time, self.best = view, routes, time, new
        self.old = merge_subflows(
            old.take(np.flatnonzero(np.isin(old.flow, routes.routed) & (old.size > 0)))
        )
        self.count = len(self._changed(new))
        self.lower_bound = self.solver_bound = least_changes(routes, self.old, time * TARGET_FACTOR)

    def try_heuristics(self, run: Run) -> None:
        """Try repairs of increasing scope, until one meets the lower bound."""
        for subflows in self._repairs(run):
            self._submit(subflows)
            if self.count <= self.lower_bound:
                return

    def _repairs(self, run: Run) -> Iterator[Routed | None]:
        routes, old, size = self.routes, self.old, self.routes.flows.size
        is_served = np.isclose(
            sum_by(old.flow, old.size, len(size)), size, rtol=SIZE_TOLERANCE, atol=0.0
        )
        others = self.best.take(np.flatnonzero(~is_served[self.best.flow]))
        start = merge_subflows(old.take(np.flatnonzero(is_served[old.flow])), others)
        moved = rehash_broken(routes, start, run.rng("replan"))
        distinct_paths = self.view.splitting == "equal"
        movable = (moved.route != start.route) | ~is_served[start.flow]
        moved = tabu_search(
            routes, moved, self.time, run, movable=movable, distinct_paths=distinct_paths
        )
        yield moved
        if self.view.splitting == "free":
            yield repair_overloads(routes, start, self.time, run)
        yield tabu_search(routes, moved, self.time, run, distinct_paths=distinct_paths)
        if distinct_paths:
            # Split each affected flow equally over all its remaining paths.
            affected = np.unique(start.flow[movable])
            row, route = np.nonzero(routes.rate[routes.every(affected)].min(axis=0))
            solution = Routed(affected[row], route, (size[affected] / np.bincount(row))[row])
            yield merge_subflows(
                start.take(np.flatnonzero(~np.isin(start.flow, affected))), solution
            )
        else:
            for subflows, _ in generate_columns(routes, merge_subflows(moved), self.time, run):
                yield subflows

    def solve_milp(self, run: Run) -> None:
        """Solve the integer program: of all flows, or of those changed and their neighbours."""
        routes, best = self.routes, self.best
        changed = self._changed(best)
        proximity = np.where(np.isin(routes.routed, changed), CHANGED_PRIORITY, 0)
        for end in routes.ends:
            proximity += np.isin(end[routes.routed], end[changed][end[changed] >= 0])
        free = routes.routed[
            np.argsort(-proximity, kind="stable")[: max(1, MAX_MILP_CHOICES // routes.count)]
        ]
        fixed = best.take(np.flatnonzero(~np.isin(best.flow, free)))
        subflows, outcome = solve_path_milp(
            self.view, routes, fixed, self.time * FIT_FACTOR, run, self.old
        )
        self._submit(subflows)
        if not len(fixed.flow) and outcome.bound is not None:
            self.solver_bound = min(
                self.count, max(self.lower_bound, int(np.ceil(outcome.bound - 1e-6)))
            )

    def _changed(self, subflows: Routed) -> IntArray:
        """Return the flow of each subflow whose path or size is new."""
        old, new = (
            routed.flow * self.routes.count + routed.route for routed in (self.old, subflows)
        )
        index = np.searchsorted(old, new)
        size = np.where(np.append(old, -1)[index] == new, np.append(self.old.size, 0.0)[index], 0.0)
        return np.asarray(
            subflows.flow[~np.isclose(size, subflows.size, rtol=SIZE_TOLERANCE, atol=0.0)]
        )

    def _submit(self, subflows: Routed | None) -> None:
        if subflows is None or self.routes.time(subflows) > self.time * TARGET_FACTOR:
            return
        subflows = merge_subflows(subflows)
        flows = self.routes.flows
        splitting = self.view.splitting
        is_infeasible = (
            not serves_every_flow(self.routes, subflows)
            or any(overruns(self.view.limits, flows, subflows.flow))
            or (splitting == "whole" and len(subflows.flow) > len(self.routes.routed))
            or (
                splitting == "equal"
                and len(unequal_flows(subflows.flow, subflows.size, len(flows)))
            )
        )
        if not is_infeasible and (count := len(self._changed(subflows))) < self.count:
            self.best, self.count = subflows, count
