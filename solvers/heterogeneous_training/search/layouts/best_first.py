"""Best-first search over configurations (parallelism degrees), in the order of their lower bounds.

Each function is a stage of the search. The cheap work bound ranks all configurations, and the
period bound shortlists those for which plans are built.
"""

import math

import numpy as np

from planner.models.heterogeneous_training.proofs.certificate import PeriodCertificate
from planner.models.heterogeneous_training.proofs.layouts.slots import FINE
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.families import Configurations
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch


def certify_work_bound(search: LayoutSearch) -> None:
    """List the families of configurations, and certify the lowest of their work bounds."""
    table = table_of(search.view, search.tick)
    search.table = table.for_all_placements if search.may_spread else table
    bounds = table.bounds[table.below(math.inf)]
    search.certify(PeriodCertificate(value=float(bounds[0]) if len(bounds) else None))


def find_first_plan(search: LayoutSearch) -> None:
    """Explore ever larger batches of configurations until there is a time to beat."""
    if search.has_cutoff:
        return
    table, precision = search.table, parameters.FIRST_PRECISION
    families, size, batches = table.below(math.inf), parameters.FIRST_FAMILIES, []
    while len(families):
        configs = table.configurations(families[:size])
        first_batch = parameters.FIRST_CONFIGURATIONS // search.cluster_count
        for batch in configs.doubling_batches(first_batch):
            batches.append(table.prune(batch, math.inf, search.tick, precision))
            # Configurations that need every GPU may all fail for one reason, so move on early.
            for steps in (parameters.PROBE_STEPS, parameters.FIRST_STEPS):
                search.explore(batches[-1], steps, may_overrun=False)
                if np.all(search.objective < parameters.FIRST_PLAN_RATIO * batches[-1].bound):
                    break
            if search.solution:
                return
        families, size = families[size:], parameters.FAMILY_GROWTH * size
    search.explore(Configurations.concatenate(batches), parameters.FIRST_STEPS)


def shortlist_configurations(search: LayoutSearch) -> None:
    """Shortlist the configurations that may beat the best plan; of too many, the most promising."""
    table = search.table
    search.unlisted_bound = search.cutoff
    configs = table.configurations(table.below(search.cutoff))
    is_plain = configs.interleave == 1  # Their bounds are tighter than the interleaved ones.
    shortlists = [_shortlist_of(search, configs.take(x)) for x in (is_plain, ~is_plain)]
    search.shortlist = Configurations.concatenate(shortlists)


def _shortlist_of(search: LayoutSearch, configs: Configurations) -> Configurations:
    """Return the configurations with the lowest period bounds, and update `unlisted_bound`."""
    table, precision = search.table, parameters.RANKING_PRECISION
    size = search.budget.shortlist // search.cluster_count
    cutoff = search.cutoff
    listed = unranked = Configurations.concatenate([])
    for batch in configs.doubling_batches(2 * size):
        # A bisection has a high fixed cost, so it waits until its bounds can lower the cutoff.
        unranked = Configurations.concatenate([unranked, table.prune(batch, cutoff, search.tick)])
        if len(listed.bound) + len(unranked.bound) <= size or not search.has_cutoff:
            continue
        ranked = table.bisect(unranked, cutoff, search.tick, precision)
        unranked = Configurations.concatenate([])
        listed = Configurations.concatenate([listed, ranked])
        cutoff = min(cutoff, np.partition(listed.bound, size)[size] * (1 + precision))
        if search.objective > cutoff and not search.is_collecting:
            # A full list may beat the plan: look now, not after the last batch.
            search.explore(ranked, 2 * parameters.FIRST_STEPS)
            cutoff = min(cutoff, search.cutoff)
    ranked = table.bisect(unranked, cutoff, search.tick, precision)
    listed = Configurations.concatenate([listed, ranked])
    search.unlisted_bound = min(search.unlisted_bound, float(cutoff))
    return listed.take(listed.bound < cutoff)


def tighten_lowest_bounds(search: LayoutSearch) -> None:
    """Recompute the lowest bounds of the shortlist with a finer resolution of stage positions."""
    count = int(parameters.TIGHTENED_SHARE * search.budget.shortlist / search.cluster_count)
    ranked, precision = search.shortlist.by_bound(), parameters.RANKING_PRECISION
    lowest, others = ranked.take(slice(count)), ranked.take(slice(count, None))
    tightened = search.table.prune(lowest, search.cutoff, search.tick, precision, FINE)
    search.shortlist = Configurations.concatenate([tightened, others])


def prune_shortlist(search: LayoutSearch) -> None:
    """Drop the configurations that cannot reach the target; with none left, the gap is closed."""
    search.shortlist = search.table.prune(
        search.shortlist, search.target, search.tick, positions=FINE
    )
    search.bound = search.shortlist.bound.min(initial=min(search.unlisted_bound, search.target))


def explore_shortlist(search: LayoutSearch) -> None:
    """Build and simulate plans for the shortlisted configurations."""
    search.explore(search.shortlist, search.budget.exploration)


INITIAL_STAGES = (certify_work_bound, find_first_plan)
RANKING_STAGES = (shortlist_configurations, tighten_lowest_bounds)
HEURISTIC_STAGES = (*RANKING_STAGES, explore_shortlist)
"""Instead of a round, where a good plan is enough."""
