"""Timetables in which all demands share one period, scheduled by earliest deadline first.

Mixed periods and single lanes fragment a pool of several qubits. A common period, in which each
demand runs its shortest protocol on as many lanes as it needs, leaves fewer gaps.
"""

from collections.abc import Iterator
from heapq import nlargest

from planner.models.entanglement_scheduling.fitting.admission import AdmissionSearch
from planner.models.entanglement_scheduling.fitting.options import Option, options_of
from planner.models.entanglement_scheduling.fitting.periods import Menus

FACTORS = (0.5, 0.7, 1.0, 1.5, 2.0, 2.5, 3.0)
"""The common periods, in multiples of the longest useful period of the fast demands."""
MAX_WORK = 100_000
"""Periods times squared demands that are scheduled; the most promising period always is."""


def common_period_searches(menus: Menus) -> list[AdmissionSearch]:
    """Return a search for each common period, at the timetable of earliest deadline first.

    That scheduler cannot divide a qubit budget, under which they keep their greedy timetables.
    """
    searches = [AdmissionSearch(menus.view, options) for options in _shortest_options(menus)]
    if menus.view.network.spare:
        return searches

    count = max(1, MAX_WORK // max(1, len(menus.ranges)) ** 2)
    searches = nlargest(count, searches, key=lambda own: own.score)
    for search in searches:
        search.restart_from(search.edf_timetable())
    return searches


def _shortest_options(menus: Menus) -> Iterator[dict[int, list[Option]]]:
    """Yield for each common period the shortest option of each demand that has one."""
    view, limit = menus.view, menus.view.instance.limits.hyperperiod
    slots = (round(factor * menus.fast / view.slot) for factor in FACTORS)
    periods = sorted({min(max(1, each), limit) for each in slots})

    shortest: dict[int, dict[int, list[Option]]] = {period: {} for period in periods}
    for j in menus.ranges:
        found = options_of(view.network, view.demands[j], view.instance.protocols, periods)
        for option in sorted(found, key=lambda own: own.shape.length):
            shortest[option.period].setdefault(j, [option])
    yield from shortest.values()
