"""The best plan inside any one cluster: a baseline, and a stage of the search.

Across slow links the lower bounds are weak, so the shortlist of a search over all clusters may miss
the plans that need no link.
"""

import contextlib

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.best_first import (
    HEURISTIC_STAGES,
    INITIAL_STAGES,
    certify_work_bound,
)
from planner.solvers.heterogeneous_training.search.layouts.narrowing import on_clusters
from planner.solvers.heterogeneous_training.search.layouts.parameters import ALONE_STEPS
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch, StepBudget


def in_one_cluster(instance: HeterogeneousTraining, run: Run) -> LayoutSearch:
    """Return a search with the best plan found inside any one cluster."""
    overall = LayoutSearch(instance, run)
    with contextlib.suppress(StoppedError):
        certify_work_bound(overall)
        for seconds, plan in overall.measured:
            if len(plan.clusters) == 1:
                overall.submit(plan, seconds)
        _search_each_cluster(overall)
    return overall


def try_single_clusters(search: LayoutSearch) -> None:
    """Submit the best plan inside one cluster, unless the search has ruled those out."""
    has_choice = search.cluster_count > 1 and not search.view.search.every_cluster
    if has_choice and not search.is_closed:
        _search_each_cluster(search)


def _search_each_cluster(overall: LayoutSearch) -> None:
    instance = overall.instance
    for kept in sorted(instance.view.alive, key=lambda index: -_peak(instance.clusters[index])):
        if known := instance.view.best_alone.get(frozenset({kept})):
            overall.submit(*known)
        # Only a plan that beats those of the other clusters matters.
        if known or overall.table.single_cluster_bounds[kept] >= overall.objective:
            continue

        alone = LayoutSearch(on_clusters(instance, {kept}), overall.run.part(), overall.objective)
        try:
            stages = (*INITIAL_STAGES, *HEURISTIC_STAGES)
            alone.run_stages(stages, StepBudget(exploration=ALONE_STEPS))
            alone.table.release_costs()
        finally:
            if alone.solution:
                overall.submit(alone.solution, alone.objective)
        overall.tick()


def _peak(cluster: Cluster) -> float:
    return cluster.gpus * (cluster.gpu.peak or 0)
