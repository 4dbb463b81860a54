"""Choice of slot and periods: admission searches on several menus, simple protocols first."""

from collections.abc import Iterator
from heapq import nlargest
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

FIRST_BATCH, BATCH_GROWTH = 4, 2
"""Demands of the first timetable, which no deadline interrupts, and the growth of later ones."""
ROUNDS_PER_DEMAND, MAX_ROUNDS = 12, 200
"""Rounds of the admission search on each menu."""
FINAL_ROUNDS_PER_DEMAND, MAX_FINAL_ROUNDS = 20, 400
"""Further rounds on each of the two best menus."""
SCREENING_ROUNDS, ANNEALING_ROUNDS = 400, 3_000
"""Annealing rounds on each menu and on the best one, which replace those among many demands."""
COMMON_ROUNDS = 40
"""Rounds of the admission search on each common period."""
MAX_FITTED = 400
"""Demands times menus of a stage; the first menu is always tried."""
REFINEMENT, MAX_REFINED = 10, 12
"""Factor by which a last stage shortens the slot, and the demands up to which it runs."""


class Timing(NamedTuple):
    """The result of the search for periods."""

    best: Timetable
    common_edf: Timetable | None
    """The baseline in its best common period, if the search has computed it."""
    stopped_by: Literal["time", "interrupt"] | None


class _Trials:
    """The best timetable of the menus tried so far."""

    def __init__(self, menus: Menus) -> None:
        self.best = AdmissionSearch(menus.view, {})
        self.common = self.best
        """The best with one period. It loses a tie: CP-SAT gains more in mixed periods."""
        self.common_edf: Timetable | None = None

    @property
    def winner(self) -> AdmissionSearch:
        """The best of all timetables."""
        return max(self.best, self.common, key=lambda own: own.score)

    def run(self, menus: Menus, base: int, rounds: int = 0) -> AdmissionSearch:
        """Search one menu. At a deadline, the demands that have their options still count."""
        options, search = {}, None
        try:
            for demand in menus.ranges:
                options[demand] = menus.options(demand, base)
            search = AdmissionSearch(menus.view, options)
            if rounds:
                _screen(search, rounds)
        finally:
            search = search or AdmissionSearch(menus.view, options)
            self.best = max(self.best, search, key=lambda own: own.rank)
        return search

    def run_common(self, menus: Menus) -> None:
        """Note the baseline in its best common period, and improve on it in each of them."""
        searches = common_period_searches(menus)
        self.common = max(searches, key=lambda own: own.score)
        self.common_edf = self.common.timetable()
        for search in searches:
            search.improve(COMMON_ROUNDS)
            self.common = max(self.common, search, key=lambda own: own.score)

    def run_menus(self, menus: Menus, first: AdmissionSearch | None) -> None:
        """Search the usual menus, and those of demands that have no option in some of them.

        `first` is the search of the first menu, if it has run already.
        """
        count, bases = len(menus.ranges), list(BASES)
        searches: list[AdmissionSearch] = []
        for base in bases:
            if menus.ranges.keys() <= self.winner.placed.keys():
                return
            if first is not None and base == BASES[0]:
                searches.append(first)
            else:
                searches.append(self.run(menus, base, _rounds(menus)))
            if (len(searches) + 1) * count > MAX_FITTED:
                break
            lacking = (j for j in menus.ranges if j not in searches[-1].options)
            bases += [
                own for own in dict.fromkeys(map(menus.own_base, lacking)) if own not in bases
            ]

        leaders = nlargest(2, searches, key=lambda own: own.score)
        if not suits_annealing(menus.view, leaders[0].placed):
            for leader in leaders:
                leader.improve(min(FINAL_ROUNDS_PER_DEMAND * count, MAX_FINAL_ROUNDS))
                self.best = max(self.best, *searches, key=lambda own: own.rank)
        winner = max(leaders, key=lambda own: own.rank)
        winner = max(winner, self.common, key=lambda own: own.score)
        if suits_annealing(menus.view, winner.placed):
            self.anneal(winner)
        elif suits_annealing(menus.view, self.common.placed, least=1):
            # With one repetition per demand, annealing is quick, and gains more than CP-SAT.
            Annealing(self.common).run(ANNEALING_ROUNDS)

    def anneal(self, search: AdmissionSearch) -> None:
        """Anneal a timetable, and keep its gain even at a deadline."""
        try:
            Annealing(search).run(ANNEALING_ROUNDS)
        finally:
            self.best = max(self.best, search, key=lambda own: own.rank)

    def refine(self, menus: Menus) -> None:
        """Win back what rounding costs on full nodes: in a shorter slot, or else by more rounds."""
        before = self.best
        is_finer = menus.view.slot < before.view.slot
        rounds = ROUNDS_PER_DEMAND * len(menus.ranges) if is_finer else 2 * MAX_FINAL_ROUNDS
        for base in BASES:
            self.run(menus, base, rounds)
        self.best = max(before, self.best, key=lambda own: own.score)


def _batches(demands: list[int], size: int) -> Iterator[list[int]]:
    """Yield ever more of the demands, so that a deadline in their survey leaves a timetable."""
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

    if not view.network.spare:
        search.try_edf()
    search.improve(rounds)


def _demand_order(view: View) -> list[int]:
    """Return `search_order`, with ties broken regardless of the order of the input."""
    demands = [view.demands[j] for j in view.canonical_order]
    ends = [demand.ends_and_fidelity[:2] for demand in demands]
    positions = search_order(view.network, ends, [demand.mandatory for demand in demands])
    return [view.canonical_order[position] for position in positions]


def fitted_timing(instance: Fields) -> Timing:
    """Return the best timing that is found before Ctrl-C or `protocols.time_limit` ends it."""
    is_wide = instance.protocols.widened
    stopped_by: Literal["time", "interrupt"] | None = None
    narrow, wide = (instance._with_chosen("protocols", widened=each) for each in (False, True))
    trials = _Trials(Menus(narrow, ()))
    order = _demand_order(trials.best.view)
    with stop_when(bool):
        trials.run(Menus(narrow, order[:FIRST_BATCH]), BASES[0])

    try:
        for batch in _batches(order, BATCH_GROWTH * FIRST_BATCH):
            trials.run(Menus(narrow, batch), BASES[0])
        simple = Menus(narrow, order)
        first = trials.run(simple, BASES[0], _rounds(simple))

        if len(trials.best.placed) < len(order):
            for batch in _batches([j for j in order if j not in simple.ranges], 1):
                if Menus(wide, batch).ranges:
                    trials.run(Menus(wide, [*simple.ranges, *batch]), BASES[0])
            widened = Menus(wide, order)
            trials.run_common(widened)
            if widened.samples > simple.samples:
                trials.run_menus(widened, None)
            else:
                trials.run_menus(simple, first)
            is_wide = True  # The exact search may gain from candidates that this one did not use.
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
    """Return `Timing.common_edf` where the search did not need it, or a result was stored."""
    menus = Menus(instance, _demand_order(Menus(instance, ()).view))
    return max(common_period_searches(menus), key=lambda own: own.score).timetable()
