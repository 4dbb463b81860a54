"""The search stages for plans whose pipeline stages are spread over the nodes of their clusters.

Spreading relieves the NICs between clusters, and so favours other configurations than consecutive
GPUs do. These are ranked again, by the period bound that covers spread stages, and get their plans
from the usual heuristics.
"""

from planner.models.heterogeneous_training.certificate import PeriodCertificate
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.pacing import border_nodes, pacing_link
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.solvers.heterogeneous_training.layouts import best_first, parameters
from planner.solvers.heterogeneous_training.layouts.arrangement import arrangement_of
from planner.solvers.heterogeneous_training.layouts.certificates import certify_period_bound
from planner.solvers.heterogeneous_training.layouts.hill_climbing import climb_placements
from planner.solvers.heterogeneous_training.layouts.search import LayoutSearch, by_time


def try_spread_stages(search: LayoutSearch) -> None:
    """Submit a spread plan that clearly beats the best, and certify a bound that covers it."""
    if not search.view.search.spread_stages or not search.has_cutoff:
        return
    if search.solution and search.best_in_scope and _has_enough_nics(search, search.solution):
        return

    cutoff = search.objective
    if not (search.solution and search.solution.spread):
        cutoff /= 1 + parameters.OUT_OF_SCOPE_MARGIN
    spread = LayoutSearch(search.instance, search.soft_deadline.part(), cutoff, may_spread=True)
    try:
        spread.run_stages(_STAGES, search.budget)
    finally:
        search.stopped_by = spread.stopped_by
        for candidate in sorted(spread.simulated.values(), key=by_time):
            if candidate.time < cutoff:
                search.record(candidate)

    if search.budget.exhaustion and isinstance(search.certificate, PeriodCertificate):
        spread.objective = search.objective
        certify_period_bound(spread)
        if spread.certificate and spread.bound > search.bound:
            search.certify(spread.certificate)


def _has_enough_nics(search: LayoutSearch, plan: PipelinePlan) -> bool:
    """Return whether every node already sends to another cluster, and no link sets the pace."""
    iteration = Iteration(search.view, plan, simulate=False)
    nodes = sum(cluster.nodes for cluster in search.view.clusters)
    return len(border_nodes(iteration)) == nodes and not pacing_link(iteration, search.objective)


def _gather_needless_clusters(search: LayoutSearch) -> None:
    """Return each cluster of the best plan to consecutive GPUs, unless the plan gets slower."""
    if search.solution is None:
        return

    best = min(search.simulated.values(), key=by_time)
    for cluster in sorted(best.pipeline.spread_clusters):
        arranger = search.arranger(best.pipeline.degrees)
        arranger.spreadable = best.pipeline.spread_clusters - {cluster}
        candidate = search.candidate_on(arranger, arrangement_of(best.pipeline.places))
        if candidate and candidate.fits:
            search.improve_and_submit(candidate)
            best = search.simulated[best.pipeline.degrees]


_STAGES = (
    best_first.certify_work_bound,
    best_first.shortlist_configurations,
    best_first.tighten_lowest_bounds,
    best_first.explore_shortlist,
    climb_placements,
    _gather_needless_clusters,
)
