"""Best-first search over configurations (parallelism degrees), in the order of their lower bounds.

There may be millions of configurations, so plans are built only for a *shortlist*. Two lower bounds
on the iteration time select it:

- The *work bound*, total work over total GPU capacity, is cheap. It is computed for each *family*:
  the configurations that differ only in their numbers of stages and chunks.
- The *period bound* tests whether the stages could process all layers within a given time.
  `table.prune` drops the configurations that fail this test, and `table.bisect` turns the test into
  a bound for each configuration. `FINE` makes the test tighter and slower.

Each public function is one stage of the search, and reads and updates the `LayoutSearch`. That
holds the best plan so far as `solution`, and its time as `objective`. Two times follow from it:

- `cutoff` is slightly above the objective. No plan above the cutoff can replace the best one.
- `target` is below the objective by the permitted gap. A bound that reaches it ends the search.

The search also keeps `unlisted_bound`, a lower bound for all configurations outside the shortlist.
`search.explore` builds and simulates plans for some configurations, within an effort that is
counted in steps. A configuration is *interleaved* if each stage has several chunks of layers.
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
    # If stages may be spread over their cluster's nodes, the bounds must hold for such plans too.
    search.table = table.for_all_placements if search.may_spread else table

    # A `PeriodCertificate` serves here too, since its verification applies the work bound first.
    # If no family may fit into memory, it has no value, which claims that there is no plan.
    bounds = table.bounds[table.below(math.inf)]  # Of the families that may fit, the lowest first.
    search.certify(PeriodCertificate(value=float(bounds[0]) if len(bounds) else None))


def find_first_plan(search: LayoutSearch) -> None:
    """Explore ever larger batches of configurations until there is a time to beat."""
    if search.has_cutoff:
        return

    table = search.table
    families = table.below(math.inf)  # The most promising first.
    family_count = parameters.FIRST_FAMILIES
    first_batch_size = parameters.FIRST_CONFIGURATIONS // search.cluster_count
    bounded_batches = []
    while len(families):
        configs = table.configurations(families[:family_count])
        for batch in configs.doubling_batches(first_batch_size):
            # Without a time to beat, this drops only the configurations that cannot fit into
            # memory. Given a precision, it also computes the period bounds of the others.
            bounded = table.prune(batch, math.inf, search.tick, parameters.FIRST_PRECISION)
            bounded_batches.append(bounded)

            # A batch gets only limited effort, since its configurations may all fail for the same
            # reason, such as needing every GPU. It first gets a short probe, and more steps only if
            # that finds no plan close to the batch's bounds.
            for steps in (parameters.PROBE_STEPS, parameters.FIRST_STEPS):
                search.explore(bounded, steps, may_overrun=False)
                if np.all(search.objective < parameters.FIRST_PLAN_RATIO * bounded.bound):
                    break
            if search.solution:
                return

        families = families[family_count:]
        family_count *= parameters.FAMILY_GROWTH

    # As a last resort, explore beyond the effort until some plan fits into memory.
    search.explore(Configurations.concatenate(bounded_batches), parameters.FIRST_STEPS)


def shortlist_configurations(search: LayoutSearch) -> None:
    """Shortlist the configurations that may beat the best plan, or the most promising of them."""
    table = search.table
    search.unlisted_bound = search.cutoff
    configs = table.configurations(table.below(search.cutoff))

    # Interleaved configurations have weaker bounds, so they would crowd the others out of one list.
    is_plain = configs.interleave == 1
    plain = _shortlist_of(search, configs.take(is_plain))
    interleaved = _shortlist_of(search, configs.take(~is_plain))
    search.shortlist = Configurations.concatenate([plain, interleaved])


def _shortlist_of(search: LayoutSearch, configs: Configurations) -> Configurations:
    """Return the configurations with the lowest period bounds, and update `unlisted_bound`.

    This is a streaming selection of about the best `size`. Each batch is tested at a cutoff. Once
    more than `size` configurations have passed, their bounds are computed, and the cutoff falls to
    the first bound that does not make the list.
    """
    table = search.table
    precision = parameters.RANKING_PRECISION
    size = search.budget.shortlist // search.cluster_count
    cutoff = search.cutoff

    ranked = Configurations.concatenate([])  # These have their period bounds.
    unranked = Configurations.concatenate([])  # These have only passed the test at a cutoff.
    for batch in configs.doubling_batches(2 * size):
        unranked = Configurations.concatenate([unranked, table.prune(batch, cutoff, search.tick)])

        # A bisection has a high fixed cost, so it waits until its bounds can lower the cutoff.
        is_overfull = len(ranked.bound) + len(unranked.bound) > size
        if not is_overfull or not search.has_cutoff:
            continue

        newly_ranked = table.bisect(unranked, cutoff, search.tick, precision)
        ranked = Configurations.concatenate([ranked, newly_ranked])
        unranked = Configurations.concatenate([])

        # Later batches must beat the first bound that no longer fits into the shortlist. The
        # bisection may have left that bound too low by the share `precision`.
        first_excluded_bound = np.partition(ranked.bound, size)[size]
        cutoff = min(cutoff, first_excluded_bound * (1 + precision))

        if search.objective > cutoff and not search.is_collecting:
            # The best plan is above the cutoff, and so prunes nothing in the later batches. Look
            # for a faster one now. A collecting search skips this: it gathers all plans below a
            # fixed time, so a faster plan would not lower its cutoff.
            search.explore(newly_ranked, 2 * parameters.FIRST_STEPS)
            cutoff = min(cutoff, search.cutoff)

    newly_ranked = table.bisect(unranked, cutoff, search.tick, precision)
    ranked = Configurations.concatenate([ranked, newly_ranked])
    search.unlisted_bound = min(search.unlisted_bound, float(cutoff))
    return ranked.take(ranked.bound < cutoff)


def tighten_lowest_bounds(search: LayoutSearch) -> None:
    """Recompute the lowest bounds of the shortlist with the tighter test, `FINE`."""
    count = int(parameters.TIGHTENED_SHARE * search.budget.shortlist / search.cluster_count)
    ranked = search.shortlist.by_bound()
    lowest = ranked.take(slice(count))
    others = ranked.take(slice(count, None))

    precision = parameters.RANKING_PRECISION
    tightened = search.table.prune(lowest, search.cutoff, search.tick, precision, FINE)
    search.shortlist = Configurations.concatenate([tightened, others])


def prune_shortlist(search: LayoutSearch) -> None:
    """Drop the configurations that cannot reach the target; with none left, the gap is closed."""
    search.shortlist = search.table.prune(
        search.shortlist, search.target, search.tick, positions=FINE
    )

    # The configurations that were just dropped take at least the target.
    bound_outside_list = min(search.unlisted_bound, search.target)
    search.bound = search.shortlist.bound.min(initial=bound_outside_list)


def explore_shortlist(search: LayoutSearch) -> None:
    """Build and simulate plans for the shortlisted configurations."""
    search.explore(search.shortlist, search.budget.exploration)


INITIAL_STAGES = (certify_work_bound, find_first_plan)
RANKING_STAGES = (shortlist_configurations, tighten_lowest_bounds)
HEURISTIC_STAGES = (*RANKING_STAGES, explore_shortlist)
"""These follow `INITIAL_STAGES` in searches that need a good plan, but no tight bound."""
