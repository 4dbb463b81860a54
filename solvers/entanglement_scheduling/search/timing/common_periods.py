"""Timetables in which all demands share one period, scheduled by earliest deadline first (EDF).

Mixed periods fragment a pool of several qubits. A common period, in which each demand runs as many
lanes (parallel copies of its protocol) as its rate needs, leaves fewer gaps. All deadlines are then
equal, so EDF is list scheduling. It is run in two forms: on any qubits that are free, which is the
greedy start of an `AdmissionSearch`, and on qubits that are assigned beforehand.
"""

from heapq import nlargest

from planner.models.entanglement_scheduling.costs.menus import Menus
from planner.models.entanglement_scheduling.protocols.fitted.options import Option, options_of
from planner.solvers.entanglement_scheduling.search.timing.admission import AdmissionSearch

FACTORS = (0.5, 0.7, 1.0, 1.5, 2.0, 2.5, 3.0)
"""The common periods, in multiples of the fast demands' longest useful period."""
MAX_WORK = 100_000
"""Limit on periods times squared demands for EDF on assigned qubits."""


def common_period_searches(menus: Menus) -> list[AdmissionSearch]:
    """Return a search for each promising common period, at the better of its EDF timetables."""
    searches = [AdmissionSearch(menus.view, options) for options in _options_by_period(menus)]
    if menus.view.network.spare_qubits:  # EDF on assigned qubits cannot divide a qubit budget.
        return searches

    demands = max(1, len(menus.ranges))
    count = max(1, MAX_WORK // demands**2)
    searches = nlargest(count, searches, key=lambda search: search.score)
    for search in searches:
        search.try_edf()
    return searches


def _options_by_period(menus: Menus) -> list[dict[int, list[Option]]]:
    """Return the options of each demand in each common period, including those on detours."""
    view = menus.view
    max_period = view.instance.limits.hyperperiod
    unclipped = (round(factor * menus.fast / view.slot) for factor in FACTORS)
    periods = sorted({min(max(1, slots), max_period) for slots in unclipped})

    by_period: dict[int, dict[int, list[Option]]] = {period: {} for period in periods}
    for j in menus.ranges:
        for option in options_of(view.network, view.demands[j], view.instance.protocols, periods):
            by_period[option.period].setdefault(j, []).append(option)
    return list(by_period.values())
