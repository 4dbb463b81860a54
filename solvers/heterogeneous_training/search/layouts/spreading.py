"""The search for plans whose pipeline stages are spread over the nodes of their clusters.

A stage normally takes consecutive GPUs, and so sends to another cluster through the NICs of only a
few nodes. A *spread* stage has its replicas on the nodes in turn, and sends through more NICs.

That favours other parallelism degrees, so `try_spread_stages` runs a second heuristic search in
which stages may be spread. A search's `objective` is its time to beat, in seconds per iteration.

A spread plan must beat the best plan of the main search by a margin, because its proof is weaker.
The exhaustive search covers only contiguous placements, which are called *in scope*. A spread plan
gets the *period bound*, a relaxation that holds for all placements.
"""

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.certificate import PeriodCertificate
from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.pacing import (
    border_nodes,
    time_with_free_links,
)
from planner.solvers.heterogeneous_training.search.layouts import best_first, parameters
from planner.solvers.heterogeneous_training.search.layouts.candidates import by_time
from planner.solvers.heterogeneous_training.search.layouts.certificates import certify_period_bound
from planner.solvers.heterogeneous_training.search.layouts.hill_climbing import climb_placements
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch
from planner.solvers.heterogeneous_training.search.layouts.shrinking import (
    double_replicas,
    eliminate_clusters,
)

_SEARCH_STEPS = (
    best_first.certify_work_bound,
    *best_first.HEURISTIC_STAGES,
    climb_placements,
    eliminate_clusters,
    double_replicas,
)
"""The steps of the second search, in order; each is a function of that search."""


def try_spread_stages(search: LayoutSearch) -> None:
    """Submit a spread plan that clearly beats the best, and certify a bound that covers it."""
    input_allows_spreading = search.view.search.spread_stages
    if not input_allows_spreading or not search.has_cutoff:  # The latter: no time to beat yet.
        return

    # Spreading cannot help much if a contiguous plan already sends cheaply through all nodes.
    plan = search.solution  # `None` if the caller has only set a time to beat.
    if plan is not None and search.best_in_scope and _has_enough_nics(search, plan):
        return

    cutoff = search.objective
    # `plan.spread` names the clusters in which the plan's stages are spread.
    if plan is None or not plan.spread:  # No margin applies between two spread plans.
        cutoff /= 1 + parameters.OUT_OF_SCOPE_MARGIN

    spread = LayoutSearch(search.instance, search.soft_deadline.part(), cutoff, may_spread=True)
    try:
        spread.run_stages(_SEARCH_STEPS, search.budget)
        _submit_best(search, spread, cutoff)
        _certify_for_all_placements(search, spread)
    except StoppedError:  # Keep the best plan so far.
        search.stopped_by = spread.stopped_by or search.stopped_by
        if spread.solution:
            search.submit(spread.solution, spread.objective, in_scope=spread.best_in_scope)
        raise


def _submit_best(search: LayoutSearch, spread: LayoutSearch, cutoff: float) -> None:
    """Pass the best plan of the `spread` search to the main `search`, if it beats the cutoff."""
    best = min(spread.simulated.values(), key=by_time, default=None)
    if best and best.time < cutoff:
        search.record(_spread_only_where_needed(spread, best, cutoff))


def _certify_for_all_placements(search: LayoutSearch, spread: LayoutSearch) -> None:
    """Raise the main search's period bound, using what the `spread` search has explored."""
    # `budget.exhaustion` is the effort allowed for the exhaustive search; 0 if no proof is wanted.
    wants_bound = search.budget.exhaustion > 0
    if not wants_bound or not isinstance(search.certificate, PeriodCertificate):
        return

    # A search proves no bound above its own objective. That of `spread` began at a cutoff that may
    # be lower by the margin, so it is reset to the time of the main search's best plan.
    spread.objective = search.objective
    certify_period_bound(spread)
    if isinstance(spread.certificate, PeriodCertificate) and spread.bound > search.bound:
        search.certify(spread.certificate)


def _has_enough_nics(search: LayoutSearch, plan: PipelinePlan) -> bool:
    """Return whether every node already sends to another cluster, and these sends cost little."""
    view = search.view
    nodes = sum(cluster.nodes for cluster in view.clusters)
    # A border node is at either end of a send between clusters.
    if len(border_nodes(Iteration(view, plan, simulate=False))) < nodes:
        return False

    # The sends are cheap if they lengthen the iteration by less than the share `CHEAP_SENDS`.
    return search.objective < time_with_free_links(view, plan) * (1 + parameters.CHEAP_SENDS)


def _spread_only_where_needed(search: LayoutSearch, best: Candidate, cutoff: float) -> Candidate:
    """Undo the spreading in each cluster where it gains too little, and return that plan."""
    # The plan may become slower by the margin, but must still beat the cutoff.
    acceptable_time = min(cutoff, best.time * (1 + parameters.OUT_OF_SCOPE_MARGIN))
    for cluster in sorted(best.pipeline.spread_clusters):
        # A place is the GPUs of a stage, with one part per cluster, and `spread=0` makes them
        # consecutive. A spread stage lies in a single cluster, so its first part is its only one.
        places = [
            place._replace(spread=0) if place.parts[0].cluster == cluster else place
            for place in best.pipeline.places
        ]
        pipeline = search.factory.build(best.pipeline.degrees, places, best.pipeline.extra_warmup)
        if pipeline is None:  # This placement cannot run.
            continue

        candidate = search.simulate(best._replace(pipeline=pipeline))
        if candidate.time < acceptable_time:
            best = candidate
    return best
