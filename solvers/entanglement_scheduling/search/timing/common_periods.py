"""Timetables in which all demands share one period, scheduled by earliest deadline first.

Mixed periods and single lanes fragment a pool of several qubits. A common period, in which each
demand runs on as many lanes as it needs, leaves fewer gaps. All deadlines are then equal, so the
scheduler is list scheduling: on qubits assigned beforehand, or on any that are free.
"""

from collections.abc import Iterator
from heapq import nlargest

from planner.models.entanglement_scheduling.costs.menus import Menus
from planner.models.entanglement_scheduling.protocols.fitted.options import Option, options_of
from planner.solvers.entanglement_scheduling.search.timing.admission import AdmissionSearch

FACTORS = (0.5, 0.7, 1.0, 1.5, 2.0, 2.5, 3.0)
"""The common periods, in multiples of the longest useful period of the fast demands."""
MAX_WORK = 100_000
"""Periods times squared demands that are scheduled; the most promising period always is."""


def common_period_searches(menus: Menus) -> list[AdmissionSearch]:
    """Return a search for each common period, at the timetable of earliest deadline first.

    A new search has the timetable on any free qubits. Only that one can divide a qubit budget.
    """
    searches = [AdmissionSearch(menus.view, options) for options in _plain_options(menus)]
    if menus.view.network.spare:
        return searches

    count = max(1, MAX_WORK // max(1, len(menus.ranges)) ** 2)
    searches = nlargest(count, searches, key=lambda own: own.score)
    for search in searches:
        search.try_edf()
    return searches


def _plain_options(menus: Menus) -> Iterator[dict[int, list[Option]]]:
    """Yield for each common period each demand's shortest option, and that of least qubit time."""
    view, limit = menus.view, menus.view.instance.limits.hyperperiod
    slots = (round(factor * menus.fast / view.slot) for factor in FACTORS)
    periods = sorted({min(max(1, each), limit) for each in slots})

    by_period: dict[int, dict[int, list[Option]]] = {period: {} for period in periods}
    for j in menus.ranges:
        for option in options_of(view.network, view.demands[j], view.instance.protocols, periods):
            by_period[option.period].setdefault(j, []).append(option)

    for options in by_period.values():
        yield {j: _shortest_and_lightest(own) for j, own in options.items()}


def _shortest_and_lightest(options: list[Option]) -> list[Option]:
    shortest = min(options, key=lambda own: own.shape.length)
    lightest = min(options, key=lambda own: own.lanes * (own.shape.end - own.shape.begin).sum())
    return [shortest] if lightest is shortest else [shortest, lightest]
