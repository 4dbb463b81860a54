"""Choice of the slot length and the periods, by admission searches on several menus of periods.

Here the protocols are *fitted*: each link attempts entanglement generation for just as long as the
demand's period and rate need. The protocols thus depend on the periods, and both are chosen
together by building trial timetables.

Demands share qubits best if their periods divide one another, so each trial takes all its periods
from one *menu*. The menu with the base b has periods of b 2^i and 3 b 2^i slots; for example, base
5 gives 5, 10, 15, 20, 30, 40, 60 and so on. `Menus` chooses the slot length and prepares the menus
for a list of demands. A *trial* builds a timetable from one menu, and lists the admitted demands in
`placed`. `fitted_timing` runs the trials in three stages; its *first menu* has the base `BASES[0]`.
"""

from collections.abc import Iterator
from typing import Literal, NamedTuple

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.compiled.network import compile_network
from planner.models.entanglement_scheduling.costs.menus import (
    BASES,
    REFINEMENT,
    Menus,
    with_few_lanes,
)
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.instance import Timetable
from planner.models.entanglement_scheduling.protocols.routes import search_order
from planner.models.entanglement_scheduling.protocols.time_limit import stop_when
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.search.timing.common_periods import (
    common_period_searches,
)
from planner.solvers.entanglement_scheduling.search.timing.trials import (
    BY_SCORE,
    Trials,
    rounds_per_menu,
    servable_demands,
)

FIRST_BATCH = 4
"""Demands of the first timetable, which no deadline interrupts."""
BATCH_GROWTH = 2
"""Factor by which each later batch of demands grows."""
MAX_REFINED = 12
"""Most demands for which stage 3 runs."""


class Timing(NamedTuple):
    """The result of the search for periods."""

    best: Timetable
    common_edf: Timetable | None
    """The baseline, earliest deadline first, in its best common period, if it was computed."""
    stopped_by: Literal["time", "interrupt"] | None


def _batches(demands: list[int], size: int) -> Iterator[list[int]]:
    """Yield growing prefixes of the demands, from `size` up to half of them."""
    while 2 * size <= len(demands):
        yield demands[:size]
        size *= BATCH_GROWTH


def _demand_order(view: View) -> list[int]:
    """Return the demands: mandatory ones first, then by route length, whatever the input order."""
    demands = [view.demands[j] for j in view.canonical_order]
    ends = [demand.ends_and_fidelity[:2] for demand in demands]  # (source, target)
    positions = search_order(view.network, ends, [demand.mandatory for demand in demands])
    return [view.canonical_order[position] for position in positions]


def _add_hard_demands(trials: Trials, wide: Fields, order: list[int], simple_menus: Menus) -> None:
    """Try the first menu with the easy demands, plus growing batches of the hard ones.

    A demand is easy if a simple protocol can serve it. `wide` is the instance that also allows
    detours and distillation.
    """
    easy_demands = servable_demands(simple_menus)
    hard_demands = [demand for demand in order if demand not in easy_demands]
    for batch in _batches(hard_demands, 1):
        if servable_demands(Menus(wide, batch)):
            trials.run(Menus(wide, [*easy_demands, *batch]), BASES[0])


class _Contender:
    """The trials under one value of `limits.lanes`, in the stages of `fitted_timing`."""

    def __init__(self, instance: Fields) -> None:
        self.simple = instance._with_chosen("protocols", widened=False)
        self.wide = instance._with_chosen("protocols", widened=True)
        self.allows_wide = instance.protocols.widened
        """Whether the result lets the exact search use wide protocols."""

        # `trials.best` is the best trial on a menu, at first the empty timetable. `trials.winner`
        # is the better of that and the best trial in which all demands share one period.
        self.menus = Menus(self.simple, ())
        self.trials = Trials(self.menus)
        self.first_search = self.trials.best
        self.order = _demand_order(self.menus.view)

    @property
    def serves_all(self) -> bool:
        return len(self.trials.best.placed) == len(self.order)

    @property
    def score(self) -> tuple[int, float]:
        return self.trials.winner.score

    def search_first_menu(self) -> None:
        """Run stage 1 on all demands."""
        self.menus = Menus(self.simple, self.order)
        self.first_search = self.trials.run(self.menus, BASES[0], rounds_per_menu(self.menus))

    def search_further(self) -> None:
        """Run stages 2 and 3."""
        trials = self.trials
        _add_hard_demands(trials, self.wide, self.order, self.menus)
        wide_menus = Menus(self.wide, self.order)
        trials.run_common(wide_menus)

        has_new_protocols = wide_menus.samples > self.menus.samples

        # `first` passes on the trial of the first menu, unless new protocols call for another.
        if has_new_protocols:
            trials.run_menus(wide_menus, first=None)
        else:
            trials.run_menus(self.menus, first=self.first_search)

        # The exact search that follows may gain from protocols that no trial has used.
        self.allows_wide = True

        servable = servable_demands(wide_menus)
        if len(trials.winner.placed) < len(servable) <= MAX_REFINED:
            trials.refine(Menus(self.wide, servable, REFINEMENT))

    def timetable(self) -> Timetable:
        """Return the best timetable so far."""
        best = self.trials.winner.timetable()
        if not self.allows_wide:
            return best
        return best._replace(instance=best.instance._with_chosen("protocols", widened=True))


def _without_rejected(limited: Fields, view: View) -> Fields | None:
    """Return `limited` without lanes for the demands that lose even on links without bursts.

    Those would enlarge the bursts for which the others are sized. Return `None` if leaving them out
    makes no link faster.
    """
    graph = limited.topology.graph()
    links = tuple(link.model_copy(update={"burst": None}) for link in graph.links)
    relaxed = _Contender(limited._with_fields(topology=graph.model_copy(update={"links": links})))
    relaxed.search_first_menu()

    optional = [j for j, demand in enumerate(view.demands) if not demand.mandatory]
    rejected = tuple(j for j in optional if j not in relaxed.trials.best.placed)
    reduced = limited._with_chosen("limits", without_lanes=rejected)
    if compile_network(reduced).settings == compile_network(limited).settings:
        return None
    return reduced


def _search(instance: Fields, contenders: list[_Contender]) -> None:
    """Run the stages for a first contender, and add those with few lanes, whose bursts are fast."""
    (given,) = contenders

    # The batches get greedy insertion only, and the full list also rounds of search.
    for batch in _batches(given.order, BATCH_GROWTH * FIRST_BATCH):
        given.trials.run(Menus(given.simple, batch), BASES[0])
    given.search_first_menu()

    for limited in with_few_lanes(instance, given.menus.view):
        few = _Contender(limited)
        contenders.append(few)
        few.search_first_menu()

        # Many demands would take too long on further menus.
        further_bases = BASES[1:] if len(few.order) == 1 else ()
        for base in further_bases:
            if not few.serves_all:
                few.trials.run(few.menus, base, rounds_per_menu(few.menus))
        if few.serves_all:
            contenders[:] = [few]
            return

    if given.serves_all:
        return
    given.search_further()

    best = max(contenders, key=BY_SCORE)
    if best is not given:
        best.search_further()
    if best.serves_all or instance.limits.without_lanes:  # The user's own list must stay.
        return

    for limited in with_few_lanes(instance, given.menus.view):
        if reduced := _without_rejected(limited, given.menus.view):
            fewer = _Contender(reduced)
            contenders.append(fewer)
            fewer.search_first_menu()

    winner = max(contenders, key=BY_SCORE)
    if winner is not best:
        winner.search_further()


def fitted_timing(instance: Fields) -> Timing:
    """Return the best timing that is found before Ctrl-C or `protocols.time_limit` ends it.

    1. Search the first menu with *simple* protocols: shortest routes, and no distillation. Growing
       batches of the demands come first, so that an early deadline still leaves a timetable.
    2. If a demand is rejected, allow *wide* protocols, with detours and distillation. Try periods
       that all demands share, then the other menus, and improve the best timetables further.
    3. If one of only a few demands is still rejected, search again with a shorter slot.

    Where links have bursts, stage 1 also runs with few lanes. Such a timetable is preferred if it
    serves all demands, and gets the other stages if it beats the one without a limit. If demands
    are still rejected, the same is tried with those left out, which makes the bursts smaller.
    """
    given = _Contender(instance)
    with stop_when(lambda: False):  # Suspend the deadline, since there must be some timetable.
        given.trials.run(Menus(given.simple, given.order[:FIRST_BATCH]), BASES[0])

    contenders = [given]
    stopped_by: Literal["time", "interrupt"] | None = None
    try:
        _search(instance, contenders)
    except StoppedError:
        stopped_by = "time"
    except KeyboardInterrupt:
        stopped_by = "interrupt"

    best = max(contenders, key=BY_SCORE)
    return Timing(best.timetable(), best.trials.common_edf, stopped_by)


def common_period_edf(instance: Fields) -> Timetable:
    """Return the best earliest-deadline-first timetable in which all demands share one period.

    This is `Timing.common_edf`, for a stored result or a search that skipped it.
    """
    menus = Menus(instance, _demand_order(Menus(instance, ()).view))
    return max(common_period_searches(menus), key=BY_SCORE).timetable()
