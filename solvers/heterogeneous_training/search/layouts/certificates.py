"""The search stages that certify a lower bound on the iteration time.

The period bound is a relaxation, valid for every stage placement; where stages may be spread, it
has a tighter form for consecutive GPUs. The exhaustion is a branch and bound over the
configurations that it leaves open, valid for contiguous placements. A certificate stores only the
bound, so each stage confirms its value by the test that verification will run.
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
from planner.models.heterogeneous_training.proofs.layouts.slots import COARSE, FINE
from planner.models.heterogeneous_training.search_space.families import Configurations
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch


def certify_period_bound(search: LayoutSearch) -> None:
    """Certify the highest time that the period bound refutes for all configurations."""
    table, value = search.table, min(search.unlisted_bound, search.target)
    covers_all = search.may_spread or not search.view.search.spread_stages
    if not covers_all and not search.best_in_scope:
        return

    for batch in search.shortlist.doubling_batches(parameters.FIRST_BOUND_BATCH):
        refined = table.prune(batch, value, search.tick, parameters.BOUND_PRECISION, FINE)
        value = float(refined.bound.min(initial=value))
    # Verification must refute this exact time, which the individual bounds do not imply.
    backoff = parameters.BOUND_PRECISION
    unrefuted = Configurations.concatenate([])
    while search.bound < value:
        # Those that stayed open at the last value are few, and the likeliest to stay open again.
        for positions in (COARSE, FINE):
            unrefuted = table.prune(unrefuted, value, search.tick, positions=positions)
        if not len(unrefuted.bound):
            unrefuted = table.open_configurations(value, search.tick)
        if not len(unrefuted.bound):
            if value == math.inf:  # Spreading makes no further plan fit.
                search.certify(PeriodCertificate(value=None))
            elif covers_all:
                search.certify(PeriodCertificate(value=value))
            else:  # It holds for contiguous placements, and leaves none of them to enumerate.
                search.certify(ExhaustionCertificate(value=value))
            search.report("bound")
            return
        value = value / (1 + backoff) if value < math.inf else float(unrefuted.bound.min())
        backoff *= 4


def certify_by_exhaustion(search: LayoutSearch) -> None:
    """Enumerate the open configurations within the step budget, and certify the bound reached."""
    if search.is_closed:
        return
    exhaustion, steps = _Exhaustion(search), search.budget.exhaustion
    value = exhaustion.bound(search.shortlist, search.unlisted_bound, steps)
    # This bound covers fewer placements, so it must close the gap or be clearly higher.
    gain = 1.0 if value == search.target else parameters.MIN_EXHAUSTION_GAIN
    if not search.best_in_scope or value <= gain * search.bound:
        return
    # Verification enumerates all that the period bound leaves open at this exact time.
    unrefuted = search.table.open_configurations(value, search.tick)
    confirmed = exhaustion.bound(unrefuted, value, parameters.CONFIRMATION_FACTOR * steps)
    value = min(value, search.target)  # The enumeration may have found a better plan.
    if confirmed == value:
        claim = value if value < math.inf else None
        search.certify(ExhaustionCertificate(value=claim, steps=exhaustion.effort.steps))


def enumerate_shortlist(search: LayoutSearch) -> None:
    """Enumerate the open configurations within the step budget, only to find a better plan."""
    steps = search.budget.exhaustion
    if search.run.budget.is_default_effort:
        steps = min(steps, parameters.BRIEF_EXHAUSTION_STEPS)
    _Exhaustion(search).bound(search.shortlist, search.unlisted_bound, steps)


class _Exhaustion:
    """Enumerates the plans of each configuration once, and submits the best to the search."""

    def __init__(self, search: LayoutSearch) -> None:
        self.search = search
        self.effort = Effort(tick=search.tick)
        self.exhausted: set[Degrees] = set()

    def bound(self, configs: Configurations, value: float, steps: float) -> float:
        """Return a lower bound, at most `value`, on the contiguous plans of the configurations.

        When a configuration exceeds its share of `steps`, the value is lowered, which prunes more.
        """
        search, effort = self.search, self.effort
        configs = configs.by_bound()
        for bound, degrees in zip(configs.bound, search.table.degrees(configs), strict=True):
            backoff = parameters.FIRST_BACKOFF
            while bound < (value := min(value, self._cutoff())) and degrees not in self.exhausted:
                attempt_steps = steps * parameters.CONFIGURATION_EFFORT_SHARE
                effort.max_steps = min(steps, effort.steps + attempt_steps)
                try:
                    faster = fastest_plan(search.factory, degrees, value, effort)
                except SpentError:
                    can_lower = backoff < parameters.MAX_BACKOFF and value < math.inf
                    can_retry = can_lower and effort.steps < steps
                    value = max(value / (1 + backoff), bound) if can_retry else bound
                    backoff *= parameters.BACKOFF_GROWTH
                    continue
                self.exhausted.add(degrees)
                if faster:
                    search.record(faster)
                    value = min(value, faster.time)  # If it ran, the search has its measured time.
        return float(min(value, search.target))

    def _cutoff(self) -> float:
        """Return the time below which the search accepts a plan with contiguous placement."""
        search = self.search
        return search.target if search.best_in_scope else search.cutoff
