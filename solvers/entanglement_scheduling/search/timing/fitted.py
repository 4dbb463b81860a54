"""Choice of the slot length and the periods, by admission searches on several menus of periods.

An admitted demand runs its protocol once per period. Here the protocols are *fitted*: each link
attempts entanglement generation for just as long as the demand's period and rate need. The
protocols thus depend on the periods, and both are chosen together by building trial timetables.

Demands share qubits best if their periods divide one another, so each trial takes all its periods
from one *menu*. The menu with the base b has periods of b 2^i and 3 b 2^i slots; for example, base
5 gives 5, 10, 15, 20, 30, 40, 60 and so on. An `AdmissionSearch` builds a timetable from one menu.

A `Menus` object prepares these trials for a list of demands. It chooses the slot length, and finds
each demand's range of useful periods. A demand that no protocol can serve, even alone in the
network, is missing from its dictionary `ranges`.

`fitted_timing` runs these stages, and keeps the best timetable if the time runs out:

1. Search the first menu with simple protocols: shortest routes, and no distillation. Growing
   batches of the demands come first, so that an early deadline still leaves a timetable.
2. If a demand is rejected, widen the protocols to detours and distillation. Try periods that all
   demands share, then the other menus, and improve the best timetables further.
3. If one of only a few demands is still rejected, search again with a shorter slot.
"""

from collections.abc import Iterator
from heapq import nlargest
from operator import attrgetter
from typing import Literal, NamedTuple

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.costs.menus import BASES, Menus
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.instance import Timetable
from planner.models.entanglement_scheduling.protocols.routes import search_order
from planner.models.entanglement_scheduling.protocols.time_limit import stop_when
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.search.timing.admission import AdmissionSearch
from planner.solvers.entanglement_scheduling.search.timing.annealing import (
    Annealing,
    suits_annealing,
)
from planner.solvers.entanglement_scheduling.search.timing.common_periods import (
    common_period_searches,
)

# All constants are tuning values.
FIRST_BATCH, BATCH_GROWTH = 4, 2
"""Demands of the first timetable, which no deadline interrupts, and the growth of later ones."""
ROUNDS_PER_DEMAND, MAX_ROUNDS = 12, 200
"""Rounds of the admission search on each menu."""
FINAL_ROUNDS_PER_DEMAND, MAX_FINAL_ROUNDS = 20, 400
"""Further rounds on each of the two best menus."""
SCREENING_ROUNDS, ANNEALING_ROUNDS = 400, 3_000
"""Annealing rounds on each menu, and then on the best one.

If many demands are admitted, these rounds replace those of the admission search.
"""
COMMON_ROUNDS = 40
"""Rounds of the admission search on each common period."""
MAX_FITTED = 400
"""Limit on demands times menus in stage 2; the first menu is always tried."""
REFINEMENT, MAX_REFINED = 10, 12
"""Factor by which stage 3 shortens the slot, and the number of demands up to which it runs."""

_BY_SCORE = attrgetter("score")
"""Orders searches by their admitted mandatory demands, and then by value."""
_BY_RANK = attrgetter("rank")
"""The same, with ties broken in favour of the exact search that follows."""


class Timing(NamedTuple):
    """The result of the search for periods."""

    best: Timetable
    common_edf: Timetable | None
    """The baseline, earliest deadline first, in its best common period, if it was computed."""
    stopped_by: Literal["time", "interrupt"] | None


class _Trials:
    """The best timetables of the searches run so far."""

    def __init__(self, menus: Menus) -> None:
        self.best = AdmissionSearch(menus.view, {})
        self.best_common = self.best
        """The best search in which all demands share one period."""
        self.common_edf: Timetable | None = None

    @property
    def winner(self) -> AdmissionSearch:
        """The best of all searches. Mixed periods win a tie, as CP-SAT gains more in them."""
        return max(self.best, self.best_common, key=_BY_SCORE)

    def run(self, menus: Menus, base: int, rounds: int = 0) -> AdmissionSearch:
        """Search the menu of one base: by greedy insertion, and then for some rounds."""
        options = {}
        search = None
        try:
            for demand in menus.ranges:
                options[demand] = menus.options(demand, base)
            search = AdmissionSearch(menus.view, options)
            if rounds:
                _screen(search, rounds)
        finally:
            # At a deadline, the demands whose options are known still give a timetable.
            if search is None:
                search = AdmissionSearch(menus.view, options)
            self.best = max(self.best, search, key=_BY_RANK)
        return search

    def run_common(self, menus: Menus) -> None:
        """Record the baseline in its best common period, and improve on it in each such period."""
        searches = common_period_searches(menus)
        self.best_common = max(searches, key=_BY_SCORE)
        self.common_edf = self.best_common.timetable()
        for search in searches:
            search.improve(COMMON_ROUNDS)
            self.best_common = max(self.best_common, search, key=_BY_SCORE)

    def run_menus(self, menus: Menus, first: AdmissionSearch | None) -> None:
        """Search the standard menus, and extra ones for demands that have no option in a menu.

        `first` is the search of the first menu, if it has run already.
        """
        searches: list[AdmissionSearch] = []
        bases = list(BASES)
        for base in bases:  # The list grows while it is traversed.
            if menus.ranges.keys() <= self.winner.placed.keys():  # Every servable demand is served.
                return

            if first is not None and base == BASES[0]:
                search = first
            else:
                search = self.run(menus, base, _rounds(menus))
            searches.append(search)
            # Stop if one more menu would exceed the limit on the work.
            if (len(searches) + 1) * len(menus.ranges) > MAX_FITTED:
                break

            # A demand has no option if none of this menu's periods suits it. Queue a menu whose
            # base is derived from a period that does.
            for demand in menus.ranges:
                if demand not in search.options:
                    tailored_base = menus.own_base(demand)
                    if tailored_base not in bases:
                        bases.append(tailored_base)

        self._intensify(menus, searches)

    def _intensify(self, menus: Menus, searches: list[AdmissionSearch]) -> None:
        """Give the two best menus more rounds, or anneal the best if it admits many demands."""
        leaders = nlargest(2, searches, key=_BY_SCORE)
        if not suits_annealing(menus.view, leaders[0].placed):
            rounds = min(FINAL_ROUNDS_PER_DEMAND * len(menus.ranges), MAX_FINAL_ROUNDS)
            for leader in leaders:
                leader.improve(rounds)
                self.best = max(self.best, *searches, key=_BY_RANK)

        # Annealing needs many admitted demands. If the winner has too few, still anneal the
        # timetable in which all demands share one period.
        best_mixed = max(leaders, key=_BY_RANK)
        winner = max(best_mixed, self.best_common, key=_BY_SCORE)
        if suits_annealing(menus.view, winner.placed):
            self.anneal(winner)
        elif suits_annealing(menus.view, self.best_common.placed, min_admitted=1):
            # With one repetition per demand, annealing is quick, and gains more than CP-SAT.
            Annealing(self.best_common).run(ANNEALING_ROUNDS)

    def anneal(self, search: AdmissionSearch) -> None:
        """Anneal a timetable, and keep its gain even at a deadline."""
        try:
            Annealing(search).run(ANNEALING_ROUNDS)
        finally:
            self.best = max(self.best, search, key=_BY_RANK)

    def refine(self, menus: Menus) -> None:
        """Search the standard menus again in a shorter slot, which wastes less time by rounding.

        If the slot cannot be shortened, the searches get more rounds instead.
        """
        before = self.best
        is_finer = menus.view.slot < before.view.slot
        rounds = ROUNDS_PER_DEMAND * len(menus.ranges) if is_finer else 2 * MAX_FINAL_ROUNDS
        for base in BASES:
            self.run(menus, base, rounds)

        # The earlier timetable wins a tie.
        self.best = max(before, self.best, key=_BY_SCORE)


def _batches(demands: list[int], size: int) -> Iterator[list[int]]:
    """Yield growing prefixes of the demands, from `size` up to half of them."""
    while 2 * size <= len(demands):
        yield demands[:size]
        size *= BATCH_GROWTH


def _rounds(menus: Menus) -> int:
    return min(ROUNDS_PER_DEMAND * len(menus.ranges), MAX_ROUNDS)


def _screen(search: AdmissionSearch, rounds: int) -> None:
    """Improve a greedy timetable enough to compare its menu with others."""
    view = search.view
    if len(search.placed) == len(search.options):
        return
    if suits_annealing(view, search.placed):
        Annealing(search).run(SCREENING_ROUNDS)
        return

    # Earliest deadline first cannot allocate the `spare` qubits of a qubit budget.
    if not view.network.spare:
        search.try_edf()
    search.improve(rounds)


def _demand_order(view: View) -> list[int]:
    """Return the demands: mandatory ones first, then by route length, whatever the input order."""
    demands = [view.demands[j] for j in view.canonical_order]
    ends = [demand.ends_and_fidelity[:2] for demand in demands]  # (source, target)
    positions = search_order(view.network, ends, [demand.mandatory for demand in demands])
    return [view.canonical_order[position] for position in positions]


def fitted_timing(instance: Fields) -> Timing:
    """Return the best timing that is found before Ctrl-C or `protocols.time_limit` ends it."""
    # Two copies of the instance: with simple protocols only, and with detours and distillation.
    narrow = instance._with_chosen("protocols", widened=False)
    wide = instance._with_chosen("protocols", widened=True)
    # `is_wide` says whether the returned instance allows the latter.
    is_wide = instance.protocols.widened
    stopped_by: Literal["time", "interrupt"] | None = None

    # Begin with the empty timetable, which has no demands.
    trials = _Trials(Menus(narrow, ()))
    order = _demand_order(trials.best.view)
    with stop_when(lambda: False):  # There must be some timetable, whatever the deadline.
        trials.run(Menus(narrow, order[:FIRST_BATCH]), BASES[0])

    try:
        # Stage 1.
        for batch in _batches(order, BATCH_GROWTH * FIRST_BATCH):
            trials.run(Menus(narrow, batch), BASES[0])
        simple = Menus(narrow, order)
        first = trials.run(simple, BASES[0], _rounds(simple))

        if len(trials.best.placed) < len(order):
            # Stage 2. The demands that no simple protocol serves are added in batches too.
            unservable = [j for j in order if j not in simple.ranges]
            # Skip a batch if even the wider protocols serve none of its demands.
            for batch in _batches(unservable, 1):
                if Menus(wide, batch).ranges:
                    trials.run(Menus(wide, [*simple.ranges, *batch]), BASES[0])

            widened = Menus(wide, order)
            trials.run_common(widened)
            # `samples` counts the sampled protocols that reach their demand's rate. If widening has
            # added none, the simple menus suffice, and the search of the first one is reused.
            has_new_protocols = widened.samples > simple.samples
            if has_new_protocols:
                trials.run_menus(widened, None)
            else:
                trials.run_menus(simple, first)
            is_wide = True  # The exact search may gain from candidates that this one did not use.

            # Stage 3.
            if len(trials.winner.placed) < len(widened.ranges) <= MAX_REFINED:
                trials.refine(Menus(wide, widened.ranges, REFINEMENT))
    except StoppedError:
        stopped_by = "time"
    except KeyboardInterrupt:
        stopped_by = "interrupt"

    best = trials.winner.timetable()
    if is_wide:
        best = best._replace(instance=best.instance._with_chosen("protocols", widened=True))
    return Timing(best, trials.common_edf, stopped_by)


def common_period_edf(instance: Fields) -> Timetable:
    """Compute `Timing.common_edf` on its own, for a stored result or a search that skipped it."""
    menus = Menus(instance, _demand_order(Menus(instance, ()).view))
    return max(common_period_searches(menus), key=_BY_SCORE).timetable()
