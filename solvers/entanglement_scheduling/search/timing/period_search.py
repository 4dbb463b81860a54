"""Heuristic search for `limits.periods` when rates count delivered pairs.

Each demand gets a reference protocol, and `choose_periods` finds periods that waste few of its
attempts. If first-fit insertion rejects a demand, longer periods that waste even fewer compete with
these, as do sets of harmonic periods under a jitter limit. The set in which it admits most wins.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.costs.lane_periods import (
    ReferenceProtocol,
    choose_periods,
    harmonic_periods,
    reference_for,
    select_reference,
)
from planner.models.entanglement_scheduling.evaluation.free_slots import find_starts
from planner.models.entanglement_scheduling.evaluation.objective import alternative_values
from planner.models.entanglement_scheduling.evaluation.timetable import build_timetable, occupation
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.protocols.candidates import (
    CandidateProtocol,
    all_candidates,
)
from planner.models.entanglement_scheduling.protocols.routes import search_order
from planner.models.entanglement_scheduling.view import View, compile_view, count_demands

MAX_HARMONIC_SETS, MAX_INSERTIONS = 24, 600
"""Most sets of harmonic periods that are tried, and most demands inserted over all of them."""
MAX_TABLE_CELLS = 2_000_000
"""Largest table of pools and slots into which they are inserted."""
FULL_LOAD = 0.9
"""Utilisation of a pool beyond which a timetable rarely exists."""
MAX_STRETCH = 2
"""Factor by which the hyperperiod may grow to admit more; it slows the search for a timetable."""


def search_periods(
    instance: Fields, harmonic_sets: int = MAX_HARMONIC_SETS, *, may_stretch: bool = True
) -> tuple[list[int], bool]:
    """Return periods for delivered rates, and whether the search had time to finish.

    `protocols.time_limit` may interrupt it, so demands with short routes come first.
    """
    view = compile_view(instance._with_periods([1] * count_demands(instance)))
    demands, limit = view.demands, instance.limits.hyperperiod
    ends = [demand.ends_and_fidelity[:2] for demand in demands]
    references: list[ReferenceProtocol | None] = [None] * len(demands)
    try:
        for index in search_order(view.network, ends, [demand.mandatory for demand in demands]):
            references[index] = reference_for(view, demands[index], instance.protocols)
        default = compile_view(instance._with_periods(choose_periods(references, limit)))
        longest = min(limit, MAX_TABLE_CELLS // len(view.pools))
        trials = (
            min(harmonic_sets, MAX_INSERTIONS // len(demands))
            if default.hyperperiod <= longest
            else 0
        )
        if trials and instance.protocols.routes == "auto":
            periods = choose_periods(_rerouted(view, references), limit)
            rerouted = compile_view(instance._with_periods(periods))
            if periods != default.period.tolist() and rerouted.hyperperiod <= longest:
                default = max(default, rerouted, key=first_fit_score)
        if trials and may_stretch:
            limit_of_stretch = min(longest, MAX_STRETCH * default.hyperperiod)
            default = _better_of(default, choose_periods(references, limit_of_stretch, tolerance=0))
        if not trials or all(demand.jitter is None for demand in default.demands):
            return default.period.tolist(), True
        # Strictly periodic demands meet at every multiple of the gcd of their periods, so periods
        # that divide one another can be worth many wasted attempts.
        harmonic = harmonic_periods(references, longest)[:trials]
        views = [default, *(compile_view(instance._with_periods(periods)) for periods in harmonic)]
        return max(views, key=lambda each: first_fit_score(each)[:2]).period.tolist(), True
    except StoppedError:
        return choose_periods(references, limit), False


def _better_of(view: View, periods: list[int]) -> View:
    """Return the view with other periods if first fit admits more in them, or else as it is."""
    if periods == view.period.tolist():
        return view
    score = first_fit_score(view)
    if score.admitted == len(view.demands):
        return view
    other = compile_view(view.instance._with_periods(periods))
    return other if first_fit_score(other)[:2] > score[:2] else view


def _rerouted(view: View, best: list[ReferenceProtocol | None]) -> list[ReferenceProtocol | None]:
    """Return references that avoid full pools, since a detour needs more frequent attempts."""
    network, rules = view.network.even or view.network, view.instance.protocols
    options = [all_candidates(network, *demand.ends_and_fidelity, rules) for demand in view.demands]
    references, free = list(best), FULL_LOAD * network.capacity
    for j in np.argsort([_route_count(own) for own in options], kind="stable"):
        demand = view.demands[j]
        for option in sorted(options[j], key=lambda c: -c.quality.success / c.shape.length):
            found = select_reference(demand.request, [option], network, mandatory=demand.mandatory)
            if found is None:
                continue
            use = option.shape.busy(len(free)) * demand.requested_rate * view.slot / found.success
            if (use <= free).all():
                references[j], free = found, free - use
                break
    return references


def _route_count(candidates: Sequence[CandidateProtocol]) -> int:
    """Return the number of routes among the candidates of a demand."""
    return len({candidate.path for candidate in candidates})


class FirstFit(NamedTuple):
    """What first fit admits: mandatory demands, total value, and demands in all."""

    mandatory: int = 0
    value: float = 0.0
    admitted: int = 0
    headroom: float = -np.inf
    """Minus the load that all demands would put on their busiest pools; it breaks ties."""


def first_fit_score(view: View, *, per_load: bool = False) -> FirstFit:
    """Insert the demands by falling value, or value per load; the mandatory ones first."""
    if view.network.even is not None:
        view = view.with_qubits(view.network.even.communication)
    value = [row.max(initial=0.0) for row in alternative_values(view)]
    demands, mandatory, total, admitted = view.demands, 0, 0.0, 0
    free = np.repeat(view.capacity[:, None], view.hyperperiod, axis=1)
    is_optional = np.array([not demand.mandatory for demand in demands])
    loads = [
        min((shape.load(view.capacity) / period for shape in shapes), default=1.0)
        for shapes, period in zip(view.shapes, view.period.tolist(), strict=True)
    ]
    priority = np.array(value) / (loads if per_load else 1)
    if view.instance.protocols.routes == "auto":  # Demands that can take a detour yield to others.
        priority = priority / [max(1, _route_count(own)) for own in view.candidates]
    for j in np.lexsort((view.period, -priority, is_optional)).tolist():
        for shape in view.shapes[j]:
            starts = find_starts(view, free, shape, demands[j].period, demands[j].jitter)
            if starts is not None:
                free -= occupation(view, build_timetable(view, np.array([j]), [shape], starts))
                admitted += 1
                mandatory += demands[j].mandatory
                # Under `latency` every demand is mandatory, and its value is a cost.
                if view.instance.objective != "latency":
                    total += value[j]
                break
    return FirstFit(mandatory, round(total, 9), admitted, -round(sum(loads), 9))
