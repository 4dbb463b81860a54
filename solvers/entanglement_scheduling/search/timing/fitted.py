"""Choice of the slot length and the periods, by admission searches on several menus of periods.

An admitted demand runs its protocol once per period. Here the protocols are *fitted*: each link
attempts entanglement generation for just as long as the demand's period and rate need. The
protocols thus depend on the periods, and both are chosen together by building trial timetables.

Demands share qubits best if their periods divide one another, so each trial takes all its periods
from one *menu*. The menu with the base b has periods of b 2^i and 3 b 2^i slots; for example, base
5 gives 5, 10, 15, 20, 30, 40, 60 and so on. `Menus` chooses the slot length and prepares the menus
for a list of demands, and an `AdmissionSearch` builds a timetable from one menu. `fitted_timing`
runs the trials in three stages.
"""

from collections.abc import Iterator, KeysView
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
FIRST_BATCH = 4
"""Demands of the first timetable, which no deadline interrupts."""
BATCH_GROWTH = 2
"""Factor by which each later batch of demands grows."""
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
REFINEMENT = 10
"""Factor by which stage 3 shortens the slot."""
MAX_REFINED = 12
"""Most demands for which stage 3 runs."""

_BY_SCORE = attrgetter("score")
"""Orders searches by their admitted mandatory demands, and then by value."""
_BY_SCORE_WITH_TIE_BREAK = attrgetter("rank")
"""The same, but ties go to more demands with options, and then to fewer repetitions. Both help the
exact search by CP-SAT, which later improves the timetable."""


class Timing(NamedTuple):
    """The result of the search for periods."""

    best: Timetable
    common_edf: Timetable | None
    """The baseline, earliest deadline first, in its best common period, if it was computed."""
    stopped_by: Literal["time", "interrupt"] | None


class _Trials:
    """The best timetables of the searches run so far.

    `best` is the best search of a menu, and `best_common` the best in which all demands share one
    period. The better of the two is the `winner`.
    """

    def __init__(self, menus: Menus) -> None:
        self.best = AdmissionSearch(menus.view, {})
        self.best_common = self.best
        self.common_edf: Timetable | None = None

    @property
    def winner(self) -> AdmissionSearch:
        """The best of all searches. A menu wins a tie, as CP-SAT gains more in mixed periods."""
        return max(self.best, self.best_common, key=_BY_SCORE)

    def run(self, menus: Menus, base: int, rounds: int = 0) -> AdmissionSearch:
        """Search the menu of one base: by greedy insertion, and then for some rounds."""
        options = {}  # For each demand, the protocols and periods that it may use.
        search = None
        try:
            for demand in _servable(menus):
                options[demand] = menus.options(demand, base)
            search = AdmissionSearch(menus.view, options)
            if rounds:
                _screen(search, rounds)
        finally:
            # At a deadline, the demands whose options are known still give a timetable.
            if search is None:
                search = AdmissionSearch(menus.view, options)
            self.best = max(self.best, search, key=_BY_SCORE_WITH_TIE_BREAK)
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
        for base in bases:  # `_queue_tailored_bases` extends the list while it is traversed.
            if _servable(menus) <= self.winner.placed.keys():
                return

            if first is not None and base == BASES[0]:
                search = first
            else:
                search = self.run(menus, base, _rounds(menus))
            searches.append(search)

            work_with_next_menu = (len(searches) + 1) * len(_servable(menus))
            if work_with_next_menu > MAX_FITTED:
                break
            _queue_tailored_bases(bases, menus, search)

        self._intensify(menus, searches)

    def _intensify(self, menus: Menus, searches: list[AdmissionSearch]) -> None:
        """Improve the best searches further; annealing suits those that admit many demands."""
        top_two = nlargest(2, searches, key=_BY_SCORE)
        if not suits_annealing(menus.view, top_two[0].placed):
            rounds = min(FINAL_ROUNDS_PER_DEMAND * len(_servable(menus)), MAX_FINAL_ROUNDS)
            for search in top_two:
                search.improve(rounds)
                self.best = max(self.best, *searches, key=_BY_SCORE_WITH_TIE_BREAK)

        self._anneal_best(menus.view, max(top_two, key=_BY_SCORE_WITH_TIE_BREAK))

    def _anneal_best(self, view: View, menu_search: AdmissionSearch) -> None:
        """Anneal the better of `menu_search` and `best_common`, or failing that the latter."""
        better = max(menu_search, self.best_common, key=_BY_SCORE)
        if suits_annealing(view, better.placed):
            self.anneal(better)
            return

        # In a common period each demand runs only once. Annealing is then quick, and gains more
        # than CP-SAT, so it is used even with few admitted demands.
        if suits_annealing(view, self.best_common.placed, min_admitted=1):
            Annealing(self.best_common).run(ANNEALING_ROUNDS)

    def anneal(self, search: AdmissionSearch) -> None:
        """Anneal a timetable, and keep its gain even at a deadline."""
        try:
            Annealing(search).run(ANNEALING_ROUNDS)
        finally:
            self.best = max(self.best, search, key=_BY_SCORE_WITH_TIE_BREAK)

    def refine(self, menus: Menus) -> None:
        """Search the standard menus again in a shorter slot, which wastes less time by rounding.

        If the slot cannot be shortened, the searches get more rounds instead.
        """
        before = self.best
        is_finer = menus.view.slot < before.view.slot
        rounds = ROUNDS_PER_DEMAND * len(_servable(menus)) if is_finer else 2 * MAX_FINAL_ROUNDS
        for base in BASES:
            self.run(menus, base, rounds)

        # The earlier timetable wins a tie.
        self.best = max(before, self.best, key=_BY_SCORE)


def _servable(menus: Menus) -> KeysView[int]:
    """Return the demands that some protocol can serve if they are alone in the network."""
    return menus.ranges.keys()


def _queue_tailored_bases(bases: list[int], menus: Menus, search: AdmissionSearch) -> None:
    """Append to `bases` one that suits each demand for which the search's menu had no period."""
    for demand in _servable(menus):
        if demand not in search.options:
            tailored_base = menus.own_base(demand)
            if tailored_base not in bases:
                bases.append(tailored_base)


def _batches(demands: list[int], size: int) -> Iterator[list[int]]:
    """Yield growing prefixes of the demands, from `size` up to half of them."""
    while 2 * size <= len(demands):
        yield demands[:size]
        size *= BATCH_GROWTH


def _rounds(menus: Menus) -> int:
    return min(ROUNDS_PER_DEMAND * len(_servable(menus)), MAX_ROUNDS)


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


def _add_hard_demands(trials: _Trials, wide: Fields, order: list[int], simple_menus: Menus) -> None:
    """Add growing batches of the demands that no simple protocol serves to the first menu."""
    easy_demands = _servable(simple_menus)
    hard_demands = [demand for demand in order if demand not in easy_demands]
    for batch in _batches(hard_demands, 1):
        if _servable(Menus(wide, batch)):
            trials.run(Menus(wide, [*easy_demands, *batch]), BASES[0])


def fitted_timing(instance: Fields) -> Timing:
    """Return the best timing that is found before Ctrl-C or `protocols.time_limit` ends it.

    1. Search the first menu with *simple* protocols: shortest routes, and no distillation. Growing
       batches of the demands come first, so that an early deadline still leaves a timetable.
    2. If a demand is rejected, allow *wide* protocols, with detours and distillation. Try periods
       that all demands share, then the other menus, and improve the best timetables further.
    3. If one of only a few demands is still rejected, search again with a shorter slot.
    """
    simple = instance._with_chosen("protocols", widened=False)
    wide = instance._with_chosen("protocols", widened=True)
    result_allows_wide = instance.protocols.widened
    stopped_by: Literal["time", "interrupt"] | None = None

    # Begin with the empty timetable, which has no demands.
    trials = _Trials(Menus(simple, ()))
    order = _demand_order(trials.best.view)
    with stop_when(lambda: False):  # There must be some timetable, whatever the deadline.
        trials.run(Menus(simple, order[:FIRST_BATCH]), BASES[0])

    try:
        # Stage 1.
        for batch in _batches(order, BATCH_GROWTH * FIRST_BATCH):
            trials.run(Menus(simple, batch), BASES[0])
        simple_menus = Menus(simple, order)
        first_search = trials.run(simple_menus, BASES[0], _rounds(simple_menus))

        if len(trials.best.placed) < len(order):
            # Stage 2.
            _add_hard_demands(trials, wide, order, simple_menus)
            wide_menus = Menus(wide, order)
            trials.run_common(wide_menus)

            # `samples` counts the sampled protocols that reach their demand's rate.
            has_new_protocols = wide_menus.samples > simple_menus.samples
            if has_new_protocols:
                trials.run_menus(wide_menus, first=None)
            else:
                trials.run_menus(simple_menus, first=first_search)
            result_allows_wide = True  # CP-SAT may gain from protocols that no trial has used.

            # Stage 3.
            servable = _servable(wide_menus)
            if len(trials.winner.placed) < len(servable) <= MAX_REFINED:
                trials.refine(Menus(wide, servable, REFINEMENT))
    except StoppedError:
        stopped_by = "time"
    except KeyboardInterrupt:
        stopped_by = "interrupt"

    best = trials.winner.timetable()
    if result_allows_wide:
        best = best._replace(instance=best.instance._with_chosen("protocols", widened=True))
    return Timing(best, trials.common_edf, stopped_by)


def common_period_edf(instance: Fields) -> Timetable:
    """Compute `Timing.common_edf` on its own, for a stored result or a search that skipped it."""
    menus = Menus(instance, _demand_order(Menus(instance, ()).view))
    return max(common_period_searches(menus), key=_BY_SCORE).timetable()
