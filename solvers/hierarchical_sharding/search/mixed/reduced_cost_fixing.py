"""Solves the knapsack of one branch by a core ILP and reduced-cost fixing.

A plan that uses an option of reduced cost r takes at least the branch's Lagrangian bound plus r. A
first ILP over the options of least reduced cost (the core; Balas and Zemel 1980) finds a good
incumbent. If a gap remains, a second ILP includes the options that could still improve on it.
"""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.options import STATE, LayerOptions, process_groups
from planner.models.hierarchical_sharding.plan import MixedPlan, Share
from planner.models.hierarchical_sharding.proofs.lagrangian import state_budget
from planner.models.hierarchical_sharding.view import TIE
from planner.solvers.contract import Run, StopReason
from planner.solvers.engines.outcome import Status
from planner.solvers.hierarchical_sharding.common.branches import (
    Branch,
    Branches,
    branch_options,
    total_time,
)
from planner.solvers.hierarchical_sharding.formulation.columns import (
    class_columns,
    layer_counts,
    total_terms,
)
from planner.solvers.hierarchical_sharding.formulation.mixed_ilp import (
    KnapsackProgram,
    build_knapsack,
    minimise_memory,
)

CORE_COLUMNS = 24
"""Options of all classes together in the first ILP."""
MAX_COLUMNS = 6_000
"""Limit on the options of the second ILP; those of least reduced cost are kept."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BranchResult:
    """The best plan found in a branch, and the branch's bound."""

    bound: float
    """Solver-reported lower bound, in seconds."""
    time: float | None = None
    plan: MixedPlan | None = None
    stopped_by: StopReason | None = None
    backends: Mapping[str, str]


def solve_branch(
    branches: Branches, branch: Branch, cutoff: float | None, run: Run, backend: str
) -> BranchResult:
    """Return the bound of a branch, and its best plan if that beats `cutoff` seconds."""
    core = _solve_restricted(branches, branch, cutoff, run, backend, CORE_COLUMNS)
    times = [time for time in (cutoff, core.time) if time is not None]
    if times and core.bound >= min(times) * (1 - run.budget.gap):
        return core
    result = _solve_restricted(
        branches, branch, min(times, default=None), run, backend, MAX_COLUMNS
    )
    if core.time is not None and (result.time is None or core.time <= result.time):
        return replace(result, time=core.time, plan=core.plan)
    return result


def _solve_restricted(
    branches: Branches,
    branch: Branch,
    cutoff: float | None,
    run: Run,
    backend: str,
    max_columns: int,
) -> BranchResult:
    """Solve the ILP over about `max_columns` options; the bound also covers the others."""
    from planner.solvers.engines.pulp_engine import solve_pulp

    view = branches.view
    chosen, omitted = _select_options(branches, branch, cutoff, max_columns)
    classes = [
        class_columns(
            options, rows, _groups(options, rows, is_limited=view.communicators is not None)
        )
        for options, rows in zip(branches.pool, chosen, strict=True)
    ]
    time_scale = max(branch.bound, branches.time_scale)
    program = build_knapsack(view, branch, classes, time_scale, integer=True)
    outcome = solve_pulp(program.problem, run=run, backend=backend)
    omitted_bound, bound = branch.bound + omitted, branch.bound
    if outcome.status is Status.INFEASIBLE:
        bound = omitted_bound
    elif outcome.bound is not None:
        bound = max(bound, min(outcome.bound * time_scale * (1 - TIE), omitted_bound))
    result = BranchResult(bound=bound, stopped_by=outcome.stopped_by, backends=outcome.backends)
    if not outcome.has_solution:
        return result
    counts = layer_counts(program.x)
    if outcome.status is Status.OPTIMAL:
        counts = _break_tie_by_memory(program, counts, run, backend)
    totals = total_terms(program.classes, counts)
    if not _fits(branches, branch, totals):
        return result
    return replace(
        result,
        time=total_time(view, branch, totals),
        plan=_plan(branches.pool, chosen, counts, branch.schedule),
    )


def _break_tie_by_memory(
    program: KnapsackProgram, counts: list[IntArray], run: Run, backend: str
) -> list[IntArray]:
    """Return the layer counts of least memory among those as fast as `counts`."""
    from planner.solvers.engines.pulp_engine import solve_pulp

    def time(solution: list[IntArray]) -> float:
        return total_time(program.view, program.branch, total_terms(program.classes, solution))

    def memory(solution: list[IntArray]) -> float:
        return float(total_terms(program.classes, solution)[STATE])

    minimise_memory(program, time(counts))
    if not solve_pulp(program.problem, run=run, backend=backend).has_solution:
        return counts
    smaller = layer_counts(program.x)
    is_smaller = memory(smaller) < memory(counts)
    return smaller if is_smaller and time(smaller) <= time(counts) * (1 + TIE) else counts


def _groups(
    options: LayerOptions, rows: IntArray, *, is_limited: bool
) -> list[frozenset[Hashable]]:
    return [process_groups(options, row) for row in rows.tolist()] if is_limited else []


def _fits(branches: Branches, branch: Branch, totals: FloatArray) -> bool:
    view = branches.view
    if view.memory is None:
        return True
    return float(totals[STATE]) <= state_budget(view, view.schedules[branch.schedule], branch.case)


def _select_options(
    branches: Branches, branch: Branch, cutoff: float | None, max_columns: int
) -> tuple[list[IntArray], float]:
    """Return the options that may beat `cutoff`, and a bound on the others' reduced costs."""
    view = branches.view
    slack = np.inf if cutoff is None else max(cutoff - branch.bound, 0.0) * (1 + TIE) + cutoff * TIE
    costs = branches.reduced_costs(branch)
    rows = [np.flatnonzero(np.isfinite(cost) & (cost <= slack)) for cost in costs]
    if view.communicators is None:
        useful = [branch_options(view, branch, options) for options in branches.pool]
        rows = [np.intersect1d(row, kept) for row, kept in zip(rows, useful, strict=True)]
    ranked = np.sort(np.concatenate([cost[row] for cost, row in zip(costs, rows, strict=True)]))
    if len(ranked) <= max_columns:
        return rows, slack
    limit = float(ranked[max_columns])
    return [row[cost[row] <= limit] for cost, row in zip(costs, rows, strict=True)], limit


def _plan(
    options: list[LayerOptions],
    chosen: list[IntArray],
    counts: list[IntArray],
    schedule: int,
) -> MixedPlan:
    shares = [
        Share(
            layer=choices.layer.name,
            count=int(count[column]),
            sharding=choices.sharding(int(rows[column])),
        )
        for choices, rows, count in zip(options, chosen, counts, strict=True)
        for column in np.flatnonzero(count).tolist()
    ]
    return MixedPlan(shares=tuple(shares), schedule=schedule)
