"""The search stages that certify a lower bound on the iteration time.

There are two proofs, which both go through the configurations (choices of parallelism degrees):

- The *period bound* is a relaxation that tests whether the stages could process all layers within a
  given time. A configuration is *open* at a time if this test cannot refute it there, and
  `table.prune` returns the open ones. The test is either quick (`COARSE`) or tighter (`FINE`).
- The *exhaustion* is a branch and bound over the plans of the open configurations. It covers only
  *contiguous* placements, in which stages take consecutive GPUs of one cluster after another. So
  its bound counts only if the best plan has such a placement, which `search.best_in_scope` says.

A certificate stores only its value, so each function confirms that value by the test that
verification will run.

The `LayoutSearch` has a `shortlist` of the configurations with the lowest bounds, and
`unlisted_bound` holds for all others. No bound needs to exceed the search's `target`, which is the
best time less the permitted gap. Effort is counted in steps of about a microsecond.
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
    table = search.table

    # A *spread* stage has its replicas distributed over the nodes of its cluster, which may speed
    # up its sends. The table's bounds allow for that only if this search may spread stages. So they
    # miss some placements if the instance allows spread stages and this search does not.
    covers_all_placements = search.may_spread or not search.view.search.spread_stages
    if not covers_all_placements and not search.best_in_scope:
        return  # The bound would not apply to the best plan.

    # Find the lowest bound in the shortlist precisely. Each batch prunes the later ones.
    value = min(search.unlisted_bound, search.target)
    for batch in search.shortlist.doubling_batches(parameters.FIRST_BOUND_BATCH):
        refined = table.prune(batch, value, search.tick, parameters.BOUND_PRECISION, FINE)
        value = float(refined.bound.min(initial=value))

    # Verification runs the test once, at the certified value. The bounds above came from tests at
    # other times, and do not guarantee that this one refutes every configuration. So the value is
    # lowered in growing steps until no configuration is open.
    backoff = parameters.BOUND_PRECISION
    still_open = Configurations.concatenate([])
    while search.bound < value:
        # First test the few that were open at the last value, as the likeliest to be open again.
        # Only if none of them is open are all configurations tested.
        for positions in (COARSE, FINE):
            still_open = table.prune(still_open, value, search.tick, positions=positions)
        if not len(still_open.bound):
            still_open = table.open_configurations(value, search.tick)

        if not len(still_open.bound):
            if value == math.inf:  # No plan fits into memory, whether it is spread or not.
                search.certify(PeriodCertificate(value=None))
            elif covers_all_placements:
                search.certify(PeriodCertificate(value=value))
            else:
                # The bound holds only for contiguous placements, which is the scope of the
                # exhaustion. It is certified as an exhaustion with nothing left to enumerate.
                search.certify(ExhaustionCertificate(value=value))
            search.report("bound")
            return

        if value < math.inf:
            value /= 1 + backoff
        else:  # Infinity cannot be lowered by a share, so go on from the lowest open bound.
            value = float(still_open.bound.min())
        backoff *= 4


def certify_by_exhaustion(search: LayoutSearch) -> None:
    """Enumerate the open configurations within the step budget, and certify the bound reached."""
    if search.is_closed:
        return

    exhaustion = _Exhaustion(search)
    steps = search.budget.exhaustion
    value = exhaustion.bound(search.shortlist, search.unlisted_bound, steps)

    # The exhaustion covers fewer placements than the period bound. It replaces that bound only if
    # it closes the gap, or is clearly higher.
    closes_gap = value == search.target
    min_gain = 1.0 if closes_gap else parameters.MIN_EXHAUSTION_GAIN
    if not search.best_in_scope or value <= min_gain * search.bound:
        return

    # Verification will enumerate every configuration that is open at this exact time, whether it
    # is on the shortlist or not. The value is certified only if that fits into the budget too.
    open_configs = search.table.open_configurations(value, search.tick)
    confirmed = exhaustion.bound(open_configs, value, parameters.CONFIRMATION_FACTOR * steps)
    value = min(value, search.target)  # The enumeration may have found a better plan.
    if confirmed == value:
        claim = value if value < math.inf else None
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

    def bound(self, configs: Configurations, value: float, max_steps: float) -> float:
        """Return a lower bound, at most `value`, on the contiguous plans of the configurations.

        `max_steps` limits the total effort of this object, including that of earlier calls.
        """
        configs = configs.by_bound()
        all_degrees = self.search.table.degrees(configs)
        for period_bound, degrees in zip(configs.bound, all_degrees, strict=True):
            value = self._exhaust(degrees, period_bound, value, max_steps)
        return float(min(value, self.search.target))

    def _exhaust(
        self, degrees: Degrees, period_bound: float, value: float, max_steps: float
    ) -> float:
        """Return a time, at most `value`, that no contiguous plan of one configuration beats.

        Each attempt enumerates the plans below the value. If it runs out of steps, the next
        attempt uses a lower value, which prunes more. At worst, the period bound remains.
        """
        effort = self.effort
        backoff = parameters.FIRST_BACKOFF
        while True:
            value = min(value, self._cutoff())
            if period_bound >= value or degrees in self.exhausted:
                return value

            attempt_steps = max_steps * parameters.CONFIGURATION_EFFORT_SHARE
            effort.max_steps = min(max_steps, effort.steps + attempt_steps)
            try:
                faster = fastest_plan(self.search.factory, degrees, value, effort)
            except SpentError:
                can_lower = backoff < parameters.MAX_BACKOFF and value < math.inf
                if can_lower and effort.steps < max_steps:
                    value = max(value / (1 + backoff), period_bound)
                else:
                    value = period_bound
                backoff *= parameters.BACKOFF_GROWTH
                continue

            self.exhausted.add(degrees)
            if faster:
                self.search.record(faster)
                # If the user has run this plan, the search keeps its measured time, which may be
                # higher. The bound is on predicted times, so it must not exceed this prediction.
                value = min(value, faster.time)

    def _cutoff(self) -> float:
        """Return the time below which the search accepts a plan with contiguous placement.

        A contiguous plan has the stronger proof, so it replaces a best plan that is not contiguous
        even if it is slightly slower, up to `search.cutoff`.
        """
        search = self.search
        return search.target if search.best_in_scope else search.cutoff
