"""The method `cpsat` for projects with modes, budgets, breaks or weighted tardiness.

`opening` samples a few schedules without a solver. `solve` then takes these steps, while a gap
between the best plan and the lower bound remains:

1. Solve a linear relaxation. Its duals, the *prices*, give a bound and a cost for each mode.
2. Sample schedules that prefer cheap modes.
3. Run CP-SAT briefly with one worker.
4. Raise the bound by Lagrangian relaxation, and improve the plan by a genetic algorithm.
5. Raise the bound by branch-and-bound trees.
6. Run CP-SAT with all workers for the remaining time.

The bounds of steps 1, 4 and 5 are *verified*: they have a proof that can be checked without a
solver. CP-SAT's bound has none, so if it closes the gap, steps 4 and 5 try to prove it again.

Each step gets a share of the remaining time.
"""

import sys
from dataclasses import replace
from typing import Any

from planner.models.rcpsp.certificate import (
    ExcludedCertificate,
    PricesProof,
)
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.prices import no_prices
from planner.models.rcpsp.project import Project
from planner.solvers.contract import Answer, Run
from planner.solvers.rcpsp.modes.infeasibility import (
    find_infeasible_component,
    trivially_infeasible,
)
from planner.solvers.rcpsp.modes.proofs import Trees, best_prices, resource_prices
from planner.solvers.rcpsp.modes.serial import closes_cycle
from planner.solvers.rcpsp.modes.steps import SINGLE_WORKER, SOLVER, TREE_WORK, Search
from planner.solvers.resources import cores

_SMALL_PROJECT = 15
"""Activities up to which a short tree is tried first; it saves loading the solvers."""
_MEDIUM_PROJECT = 50
"""Activities up to which one CP-SAT worker often closes the gap."""
_LARGE_PROJECT = 400
"""Activities above which quick prices precede the LP, and heuristics precede CP-SAT."""

_SAMPLES_WITHOUT_SOLVER = 30
"""Schedules to sample if CP-SAT is skipped and there is no time limit."""
_SAMPLES_BEFORE_BREEDING = 30


def opening(instance: Rcpsp, run: Run) -> Answer | None:
    """Search briefly without a solver, and return the answer if it is final.

    Otherwise return `None`. The best plan is left in `run.previous`, where `solve` finds it.
    """
    project = instance.project
    infeasible = trivially_infeasible(project)
    if infeasible is not None:
        return infeasible

    search = Search(project, run)
    if project.activities > _LARGE_PROJECT:
        infeasible = search.apply_prices(resource_prices(project))
        if infeasible is not None:
            return infeasible

    if project.activities <= _SMALL_PROJECT:
        search.sample(5, share=1.0)
        search.grow_trees(no_prices(project), share=0.2, work=TREE_WORK // 40)
    else:
        search.sample(1, share=1.0)
    run.previous = search.plan

    # Without a plan, a closed gap means infeasibility, whose proof is left to `solve`.
    if search.plan is not None and search.is_closed():
        return search.answer()
    return None


def solve(instance: Rcpsp, run: Run) -> Answer:
    """Return the best plan, with the best lower bound that can be proved."""
    project = instance.project
    infeasible = trivially_infeasible(project)
    if infeasible is not None:
        return infeasible

    search = Search(project, run)
    is_large = project.activities > _LARGE_PROJECT
    if is_large:
        infeasible = search.apply_prices(resource_prices(project))
        if infeasible is not None:
            return infeasible

    lp_run = run.part(1 / 3)
    prices = best_prices(project, project.horizon, lp_run)
    search.deterministic = lp_run.stopping() is None
    infeasible = search.apply_prices(prices, includes_lags=True)
    if infeasible is not None:
        return infeasible

    search.sample(3, share=1.0 if is_large else 0.5)
    if search.is_too_large_for_cpsat():
        return _sample_until_end(search, run)
    if search.plan is None:
        infeasible = find_infeasible_component(
            instance, _SMALL_PROJECT, search.stop_after(share=0.3)
        )
        if infeasible is not None:
            return infeasible

    _close_gap(search, project, prices, run.budget.workers)

    # Every feasible project has a plan with an objective of at most `max_objective`.
    if search.lower_bound > project.max_objective:
        trees = Trees(project, prices, search.stop_after(share=0.4))
        proof = trees.refute(project.horizon, TREE_WORK)
        if proof is None:
            return Answer(infeasible=True, solver=SOLVER, backends=search.backends)
        return Answer(certificate=ExcludedCertificate(proof=proof), infeasible=True)

    # Raise the verified bound. Trees for the tardiness use the multipliers, so these come first.
    if search.is_closed():
        if project.minimises_tardiness:
            search.solve_lagrangian(share=0.2)
        search.grow_trees(prices, share=0.4)
        search.solve_lagrangian(share=0.1)
    return search.answer()


def _close_gap(search: Search, project: Project, prices: PricesProof, workers: int | None) -> None:
    """Run steps 3 to 6."""
    activities = project.activities
    search.find_first_plan()
    if activities <= _LARGE_PROJECT or search.plan is None:
        search.run_cpsat(
            share=0.25 if activities <= _MEDIUM_PROJECT else 0.1, options=SINGLE_WORKER
        )
    if search.is_closed():
        return

    # The larger the project, the less CP-SAT gains, so the more time goes to the heuristics.
    relative_size = min(1.0, activities / (2 * _MEDIUM_PROJECT))
    if search.can_breed():
        has_maximum_lags = closes_cycle(project).any()
        if has_maximum_lags:
            # Sampling repairs maximum lags at once; breeding needs tens of generations for it.
            search.sample(_SAMPLES_BEFORE_BREEDING, share=0.15 * relative_size)
        search.solve_lagrangian(share=0.3)
        search.breed(generations=activities**2 // 10, share=min(0.85, 1.25 * relative_size))
    else:
        search.sample(10 * activities, share=max(0.2, 0.4 * relative_size))
        search.solve_lagrangian(share=0.3 * relative_size)
    search.grow_trees(prices, share=0.25 if project.minimises_tardiness else 0.06)

    # With few workers, none is spent on the weak linear relaxation.
    options: dict[str, Any] = {"num_workers": workers or min(8, max(2, cores()))}
    if options["num_workers"] <= 2:
        options |= {"subsolvers": ["no_lp"], "linearization_level": 0}
    search.run_cpsat(share=1.0, options=options)


def _sample_until_end(search: Search, run: Run) -> Answer:
    """Spend the rest of the run on sampling, in place of CP-SAT."""
    samples = _SAMPLES_WITHOUT_SOLVER if run.remaining() is None else sys.maxsize
    search.sample(samples, share=1.0)

    note = f"The modes overlap too many breaks for {SOLVER}; schedules were only sampled."
    answer = replace(search.answer(), notes=(note,))
    return answer if search.is_closed() else replace(answer, stopped_by=run.stopping())
