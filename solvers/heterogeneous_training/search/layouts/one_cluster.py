"""The best plan inside any one cluster: a baseline, and a stage of the search.

Across slow links the lower bounds are weak, so the shortlist of a search over all clusters may miss
the plans that need no link. Each cluster therefore gets a short heuristic search of its own, unless
a lower bound shows that it cannot beat the best plan so far.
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
        certify_work_bound(overall)  # This also computes the bound of each cluster alone.
        for seconds, plan in overall.measured:  # The plans that the user has run and timed.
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
    """Search each cluster alone, the most powerful first, and submit the plans to `overall`."""
    instance = overall.instance
    for cluster in sorted(
        instance.view.nonempty_clusters, key=lambda i: -_peak_flops(instance.clusters[i])
    ):
        # An earlier search may have left its plan and time for this cluster in the view.
        earlier_result = instance.view.best_alone.get(frozenset({cluster}))
        if earlier_result is not None:
            overall.submit(*earlier_result)
            continue

        lower_bound = overall.table.single_cluster_bounds[cluster]
        if lower_bound >= overall.time_to_beat():
            continue

        restricted = on_clusters(instance, {cluster})
        alone = LayoutSearch(restricted, overall.run.part(), cutoff=overall.time_to_beat())
        try:
            stages = (*INITIAL_STAGES, *HEURISTIC_STAGES)
            alone.run_stages(stages, StepBudget(exploration=ALONE_STEPS))
            alone.table.release_costs()
        finally:  # Keep the plan even if the run is stopped.
            overall.stopped_by = alone.stopped_by or overall.stopped_by
            if alone.solution:
                overall.submit(alone.solution, alone.objective)
        overall.tick()

        # The answer's baseline and advice need this plan too, unless a gap ended its search early.
        if alone.solution and not alone.gap:
            seconds = overall.corrected(alone.solution, alone.objective)
            instance.view.best_alone[frozenset({cluster})] = alone.solution, seconds


def _peak_flops(cluster: Cluster) -> float:
    return cluster.gpus * (cluster.gpu.peak or 0)
