"""The search stages that certify a lower bound on the iteration time.

There are two proofs that no configuration has a plan below a given number of seconds:

- The *period bound* is a relaxation that tests whether the pipeline could process all layers in
  that time. A configuration is *open* at a time if this test cannot refute it there.
- The *exhaustion* is a branch and bound over the plans of the open configurations. It covers only
  contiguous placements.

A certificate stores only the time, so each stage first confirms it by the test that verification
will run. The time `None` claims that there is no plan.

`search.bound` is the bound certified so far. It need not rise above `search.target`, which is the
best plan's time less the permitted gap.
"""

import math

from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.proofs.certificate import (
    ExhaustionCertificate,
    PeriodCertificate,
)
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.layouts.exhaustion import fastest_plan
from planner.models.heterogeneous_training.proofs.layouts.slots.positions import COARSE, FINE
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.families import Configurations
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.heterogeneous_training.search.layouts.best_first import RANKING_STAGES
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch

_PERIOD_BACKOFF_GROWTH = 4
"""The factor by which the backoff grows each time that a period bound cannot be confirmed."""


def certify_period_bound(search: LayoutSearch) -> None:
    """Certify the highest time that the period bound refutes for all configurations."""
    covers_all_placements = _period_bound_covers_all_placements(search)
    if not covers_all_placements and not search.best_is_contiguous:
        return  # The bound would not apply to the best plan.

    bound = _confirmed_period_bound(search, _estimated_period_bound(search))
    if bound is None:
        return

    if bound == math.inf:  # No plan fits into memory, however it is placed.
        search.certify(PeriodCertificate(value=None))
    elif covers_all_placements:
        search.certify(PeriodCertificate(value=bound))
    else:
        # The bound holds only for contiguous placements, which is what an exhaustion claims. Its
        # verification finds no open configuration, and so has nothing to enumerate.
        search.certify(ExhaustionCertificate(value=bound))
    search.report("bound")


def _period_bound_covers_all_placements(search: LayoutSearch) -> bool:
    """Return whether the period bound of this search holds beyond contiguous placements.

    Spreading a stage's replicas over the nodes of its cluster may speed up its sends. If the
    instance allows that, the bound must take it into account.
    """
    instance_allows_spreading = search.view.search.spread_stages
    bound_includes_spreading = search.may_spread
    return bound_includes_spreading or not instance_allows_spreading


def _estimated_period_bound(search: LayoutSearch) -> float:
    """Return the lowest period bound of any configuration, or the target if that is lower."""
    # Only the shortlist, which has the most promising configurations, is bounded precisely. All
    # other configurations share `unlisted_bound`.
    lowest = min(search.unlisted_bound, search.target)
    for batch in search.shortlist.doubling_batches(parameters.FIRST_BOUND_BATCH):
        # `prune` returns the configurations that are open at `lowest`. Their array `bound` has the
        # period bound of each, refined to the given precision.
        refined = search.table.prune(batch, lowest, search.tick, parameters.BOUND_PRECISION, FINE)
        lowest = float(refined.bound.min(initial=lowest))
    return lowest


def _confirmed_period_bound(search: LayoutSearch, estimate: float) -> float | None:
    """Return a time at which no configuration is open; `None` if none improves on `search.bound`.

    The estimate came from tests at other times, whereas verification tests exactly the certified
    time. So the estimate is tested itself, and is lowered in growing steps until it passes.
    """
    seconds = estimate
    backoff = parameters.BOUND_PRECISION
    still_open = Configurations.concatenate([])  # None yet.
    while search.bound < seconds:
        still_open = _some_open_configurations(search, seconds, try_first=still_open)
        if not len(still_open.bound):
            return seconds

        if seconds < math.inf:
            seconds /= 1 + backoff
        else:  # Infinity cannot be lowered by a share, so go on from the lowest open bound.
            seconds = float(still_open.bound.min())
        backoff *= _PERIOD_BACKOFF_GROWTH
    return None


def _some_open_configurations(
    search: LayoutSearch, seconds: float, try_first: Configurations
) -> Configurations:
    """Return those of `try_first` that are open at `seconds`, or else all that are open there."""
    still_open = try_first
    for resolution in (COARSE, FINE):  # The coarse test is quicker, and the fine one is tighter.
        still_open = search.table.prune(still_open, seconds, search.tick, positions=resolution)
    if len(still_open.bound):
        return still_open
    return search.table.open_configurations(seconds, search.tick)


def certify_contiguous(search: LayoutSearch) -> None:
    """Bound the contiguous plans, unless the best plan is spread and so outside that proof."""
    if not search.may_spread:
        certify_by_exhaustion(search)
        return
    if search.is_closed or (search.solution and search.solution.spread):
        return

    # The bounds so far allow for spread stages. Those for contiguous plans alone are tighter.
    search.may_spread = False
    search.table = table_of(search.view)
    try:
        stages = (*RANKING_STAGES, certify_period_bound, certify_by_exhaustion)
        search.run_stages(stages, search.budget)
    finally:
        search.may_spread = True
        search.table = search.table.for_all_placements


def certify_by_exhaustion(search: LayoutSearch) -> None:
    """Enumerate the open configurations within the step budget, and certify the bound reached."""
    if search.is_closed:  # The bound is already within the permitted gap.
        return

    exhaustion = _Exhaustion(search)
    max_steps = search.budget.exhaustion  # A step of effort is about a microsecond.
    # The shortlist is enumerated, and `unlisted_bound` holds for all other configurations.
    bound = exhaustion.bound(search.shortlist, search.unlisted_bound, max_steps)
    if not search.best_is_contiguous:
        return  # The bound does not apply to the best plan.
    if bound == math.inf and search.view.rules and search.cluster_count > 1:
        return  # The rules may allow only plans that return to a cluster, or take a part of each.

    # The exhaustion covers fewer placements than the period bound. It replaces that bound only if
    # it closes the gap, or is clearly higher.
    closes_gap = bound == search.target
    min_gain = 1.0 if closes_gap else parameters.MIN_EXHAUSTION_GAIN
    if bound <= min_gain * search.bound:
        return

    # Verification will enumerate every configuration that is open at this exact time, whether it
    # is on the shortlist or not. The bound is certified only if that fits into the budget too.
    open_configs = search.table.open_configurations(bound, search.tick)
    confirmed = exhaustion.bound(open_configs, bound, parameters.CONFIRMATION_FACTOR * max_steps)
    capped_bound = min(bound, search.target)  # A better plan may have lowered the target.
    if confirmed == capped_bound:
        claim = capped_bound if capped_bound < math.inf else None
        search.certify(ExhaustionCertificate(value=claim, steps=exhaustion.effort.steps))


def enumerate_shortlist(search: LayoutSearch) -> None:
    """Enumerate the open configurations within the step budget, only to find a better plan."""
    steps = search.budget.exhaustion
    if search.run.budget.is_default_effort:  # The user has set no limit that asks for more.
        steps = min(steps, parameters.BRIEF_EXHAUSTION_STEPS)
    _Exhaustion(search).bound(search.shortlist, search.unlisted_bound, steps)


class _Exhaustion:
    """Enumerates the plans of each configuration once, and submits the best to the search."""

    def __init__(self, search: LayoutSearch) -> None:
        self.search = search
        self.effort = Effort(tick=search.tick)
        self.exhausted: set[Degrees] = set()

    def bound(self, configs: Configurations, seconds: float, max_steps: float) -> float:
        """Return a lower bound, at most `seconds`, on the contiguous plans of the configurations.

        `max_steps` limits the total effort of this object, including that of earlier calls.
        """
        configs = configs.by_bound()
        all_degrees = self.search.table.degrees(configs)
        for period_bound, degrees in zip(configs.bound, all_degrees, strict=True):
            seconds = self._exhaust(degrees, period_bound, seconds, max_steps)
        return float(min(seconds, self.search.target))

    def _exhaust(
        self, degrees: Degrees, period_bound: float, seconds: float, max_steps: float
    ) -> float:
        """Return a time, at most `seconds`, that no contiguous plan of one configuration beats.

        Each attempt enumerates the plans below `seconds`. If it runs out of steps, the next
        attempt uses a lower time, which prunes more. At worst, the period bound remains.
        """
        effort = self.effort
        backoff = parameters.FIRST_BACKOFF
        while True:
            seconds = min(seconds, self._time_to_beat())
            if period_bound >= seconds or degrees in self.exhausted:
                return seconds

            attempt_steps = max_steps * parameters.CONFIGURATION_EFFORT_SHARE
            effort.max_steps = min(max_steps, effort.steps + attempt_steps)
            try:
                faster = fastest_plan(self.search.factory, degrees, seconds, effort)
            except SpentError:  # The attempt ran out of steps.
                can_lower = backoff < parameters.MAX_BACKOFF and seconds < math.inf
                if can_lower and effort.steps < max_steps:
                    seconds = max(seconds / (1 + backoff), period_bound)
                else:
                    seconds = period_bound
                backoff *= parameters.BACKOFF_GROWTH
                continue

            self.exhausted.add(degrees)
            if faster:
                self.search.record(faster)
                seconds = min(seconds, faster.time)  # No bound can exceed the time of a plan.

    def _time_to_beat(self) -> float:
        """Return the time below which the search wants a plan with a contiguous placement."""
        if self.search.best_is_contiguous:
            return self.search.target

        # A contiguous plan has the stronger proof, so it may replace a slightly faster best plan.
        best_time_with_margin = self.search.cutoff
        return best_time_with_margin
