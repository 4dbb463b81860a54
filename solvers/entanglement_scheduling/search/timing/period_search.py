"""Heuristic search for the demands' periods (`limits.periods`) when rates count delivered pairs.

In each period, a demand runs an integer number of lanes (parallel attempts), which is rounded up to
reach its rate. A poor period therefore wastes attempts. The hyperperiod, the least common multiple
of all periods, must also stay short.

The attempts that a demand needs depend on its protocol, which is chosen only later. The search
therefore assumes a reference protocol for each demand: the one that would serve it best if it were
alone. `choose_periods` finds periods that waste little with these. If the instance is small enough,
other sets of periods compete with them, and the set in which first-fit insertion admits most wins:

1. periods for reference protocols that take detours around full pools of qubits;
2. periods with a longer hyperperiod, which waste even less;
3. under a jitter limit, harmonic periods, which divide one another.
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
from planner.models.entanglement_scheduling.costs.menus import with_few_lanes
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
    """Return a period in slots for each demand, and whether the search had time to finish.

    At most `harmonic_sets` sets of harmonic periods are tried, and a longer hyperperiod only if
    `may_stretch`. The time limit may interrupt the search, so demands with short routes come first.
    """
    # A `View` is the instance as arrays, which needs periods. Those of this one are placeholders.
    view = _view_with_periods(instance, [1] * count_demands(instance))
    demands = view.demands
    limit = instance.limits.hyperperiod
    ends = [demand.ends_and_fidelity[:2] for demand in demands]  # (source, target)
    references: list[ReferenceProtocol | None] = [None] * len(demands)

    try:
        for index in search_order(view.network, ends, [demand.mandatory for demand in demands]):
            references[index] = reference_for(view, demands[index], instance.protocols)
        best = _view_with_periods(instance, choose_periods(references, limit))

        # A comparison by first fit needs a table of all pools and slots, and inserts every demand.
        max_hyperperiod = min(limit, MAX_TABLE_CELLS // len(view.pools))
        if best.hyperperiod > max_hyperperiod:
            return best.period.tolist(), True
        max_sets = min(harmonic_sets, MAX_INSERTIONS // len(demands))
        if not max_sets:
            return best.period.tolist(), True

        if instance.protocols.routes == "auto":  # Demands may take detours.
            detour_periods = choose_periods(_rerouted(view, references), limit)
            best = _try_detour_periods(instance, best, detour_periods, max_hyperperiod)
        if may_stretch:
            best = _try_longer_hyperperiod(best, references, max_hyperperiod)
        if any(demand.jitter is not None for demand in best.demands):
            harmonic = harmonic_periods(references, max_hyperperiod)[:max_sets]
            best = _try_harmonic_periods(instance, best, harmonic)
        return best.period.tolist(), True
    except StoppedError:  # Time is up; demands that were not reached have no reference.
        return choose_periods(references, limit), False


def search_lanes[Timed: Fields](instance: Timed) -> tuple[Timed, bool]:
    """Return the instance with the `limits.lanes` that admits most, and whether all were tried.

    Few lanes make small bursts, which are faster. Each limit gets periods of its own.
    """
    has_bursts = any(link.burst for link in instance.topology.graph().links)
    if not has_bursts or not instance._is_tunable:
        return instance, True

    view = compile_view(instance)
    if not _suits_first_fit(view):
        return instance, True

    best = instance
    try:
        best_score = first_fit_score(view)
        for limited in with_few_lanes(instance, view):
            if best_score.admitted == len(view.demands):
                break
            periods, is_complete = search_periods(limited)
            if not is_complete:
                return best, False

            trial = limited._with_periods(periods)
            trial_view = compile_view(trial)
            score = first_fit_score(trial_view) if _suits_first_fit(trial_view) else FirstFit()
            if score.objective > best_score.objective:
                best, best_score = trial, score
    except StoppedError:
        return best, False
    return best, True


def _suits_first_fit(view: View) -> bool:
    has_small_table = view.hyperperiod * len(view.pools) <= MAX_TABLE_CELLS
    return has_small_table and len(view.demands) <= MAX_INSERTIONS


def _view_with_periods(instance: Fields, periods: list[int]) -> View:
    """Return the compiled instance with these periods, in slots."""
    return compile_view(instance._with_periods(periods))


def _try_detour_periods(
    instance: Fields, best: View, periods: list[int], max_hyperperiod: int
) -> View:
    """(1) Return the view with `periods` if they admit more, or as much with less load."""
    trial = _view_with_periods(instance, periods)
    if periods == best.period.tolist() or trial.hyperperiod > max_hyperperiod:
        return best
    return max(best, trial, key=first_fit_score)


def _try_longer_hyperperiod(
    best: View, references: list[ReferenceProtocol | None], max_hyperperiod: int
) -> View:
    """(2) Return the view with the least wasteful periods if they admit more, or else `best`."""
    # With a tolerance of 0, no waste is accepted for the sake of a shorter hyperperiod.
    stretched_limit = min(max_hyperperiod, MAX_STRETCH * best.hyperperiod)
    periods = choose_periods(references, stretched_limit, tolerance=0)
    if periods == best.period.tolist():
        return best

    score = first_fit_score(best)
    if score.admitted == len(best.demands):
        return best

    trial = _view_with_periods(best.instance, periods)
    return trial if first_fit_score(trial).objective > score.objective else best


def _try_harmonic_periods(instance: Fields, best: View, period_sets: list[list[int]]) -> View:
    """(3) Return the view with the set of periods that admits most; `best` wins a tie.

    Two strictly periodic demands on one qubit must both fit into the gcd of their periods. That is
    8 slots for the periods 8 and 16, but only 1 for 9 and 16. A large gcd can thus be worth many
    wasted attempts.
    """
    trials = [_view_with_periods(instance, periods) for periods in period_sets]
    return max([best, *trials], key=lambda trial: first_fit_score(trial).objective)


def _rerouted(
    view: View, references: list[ReferenceProtocol | None]
) -> list[ReferenceProtocol | None]:
    """Return reference protocols that avoid the pools which other demands have filled.

    A demand that must take a detour needs more frequent attempts, so the period that suits its
    direct route may not suit it.

    Demands with few routes choose first. Each takes the protocol with the most successes per slot
    whose mean use still fits into the pools, or else keeps its reference.
    """
    network = view.network.evenly_allocated or view.network
    rules = view.instance.protocols
    candidates = [
        all_candidates(network, *demand.ends_and_fidelity, rules) for demand in view.demands
    ]

    rerouted = list(references)
    available = FULL_LOAD * network.pool_qubits
    for j in np.argsort([_route_count(of_demand) for of_demand in candidates], kind="stable"):
        demand = view.demands[j]
        fastest_first = sorted(
            candidates[j], key=lambda candidate: -candidate.quality.success / candidate.shape.length
        )
        for candidate in fastest_first:
            reference = select_reference(
                demand.request, [candidate], network, mandatory=demand.mandatory
            )
            if reference is None:  # The candidate's lanes do not fit even on their own.
                continue

            # A pool's mean use is the qubit-slots of one attempt times the attempts per slot.
            qubit_slots = candidate.shape.qubit_slots(len(available))  # By pool.
            pairs_per_second = demand.requested_rate
            seconds_per_slot = view.slot
            pairs_per_attempt = reference.success
            use = qubit_slots * pairs_per_second * seconds_per_slot / pairs_per_attempt
            if (use <= available).all():
                rerouted[j] = reference
                available = available - use
                break
    return rerouted


def _route_count(candidates: Sequence[CandidateProtocol]) -> int:
    """Return the number of routes among the candidates of a demand."""
    return len({candidate.path for candidate in candidates})


class FirstFit(NamedTuple):
    """The result of first-fit insertion, ordered so that a larger tuple is better."""

    mandatory: int = 0
    """The number of admitted mandatory demands."""
    value: float = 0.0
    """The total value of the admitted demands."""
    admitted: int = 0
    """The number of all admitted demands."""
    negated_load: float = -np.inf
    """Minus the total load of all demands, so that less load wins a tie."""

    @property
    def objective(self) -> tuple[int, float]:
        """The score without its tie-breaks."""
        return self.mandatory, self.value


def first_fit_score(view: View, *, per_load: bool = False) -> FirstFit:
    """Insert the demands by falling value, or value per load, and return what is admitted."""
    # Insertion needs fixed pools, so a qubit budget is spread evenly over the nodes.
    if view.network.evenly_allocated is not None:
        view = view.with_qubits(view.network.evenly_allocated.communication_qubits)

    demands = view.demands
    # A demand's value is its best contribution to the objective with any candidate protocol.
    value = [row.max(initial=0.0) for row in alternative_values(view)]

    # A demand's load is the share of its busiest pool that its lightest shape takes.
    loads = [
        min((shape.load(view.pool_qubits) / period for shape in shapes), default=1.0)
        for shapes, period in zip(view.shapes, view.period.tolist(), strict=True)
    ]

    priority = np.array(value)
    if per_load:
        priority = priority / loads
    if view.instance.protocols.routes == "auto":  # Demands that can take a detour yield to others.
        priority = priority / [max(1, _route_count(candidates)) for candidates in view.candidates]

    # Mandatory demands come first, then those of high priority, then those of short period.
    is_optional = np.array([not demand.mandatory for demand in demands])
    order = np.lexsort((view.period, -priority, is_optional)).tolist()

    free_qubits = np.repeat(view.pool_qubits[:, None], view.hyperperiod, axis=1)  # (pools, slots)
    admitted = []
    for j in order:
        for shape in view.shapes[j]:
            starts = find_starts(view, free_qubits, shape, demands[j].period, demands[j].jitter)
            if starts is not None:
                timetable = build_timetable(view, np.array([j]), [shape], starts)
                free_qubits -= occupation(view, timetable)
                admitted.append(j)
                break

    # Under the objective `latency`, a value is a cost and must not be maximised. Every demand is
    # then mandatory, so the count of mandatory demands decides.
    total_value = 0.0
    if view.instance.objective != "latency":
        for j in admitted:
            total_value += value[j]

    # Rounding keeps floating-point error from breaking ties.
    mandatory = sum(demands[j].mandatory for j in admitted)
    return FirstFit(mandatory, round(total_value, 9), len(admitted), -round(sum(loads), 9))
