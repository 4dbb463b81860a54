"""Choice of periods under delivered rates, by exhaustive search over the hyperperiod.

A demand runs an integer number of lanes (parallel attempts) per period, so a period in which it
needs 1.2 attempts wastes 0.8. A longer period wastes less, but needs more qubits at once.
`_period_costs` weighs both, and each demand gets the cheapest divisor of the hyperperiod.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.compiled.shape import (
    Shape,
    max_lanes,
    peak_use,
    ragged_arange,
)
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.protocols.candidates import (
    CandidateProtocol,
    all_candidates,
)
from planner.models.entanglement_scheduling.view import View

MIN_SEARCH_RANGE = 4096
"""Hyperperiods up to this many slots are always tried."""
LARGEST_BASE = 127
"""Odd bases up to this give harmonic periods a resolution of under 2 %."""
COST_TOLERANCE = 0.05
"""Rise in the mean cost that is accepted in return for a shorter hyperperiod."""


class ReferenceProtocol(NamedTuple):
    """The protocol for which the period of a demand is chosen."""

    request: RateRequest
    length: int
    """Slots."""
    success: float
    max_lanes: int
    """Lanes that its nodes have qubits for."""
    mandatory: bool


def select_reference(
    request: RateRequest,
    candidates: Sequence[CandidateProtocol],
    network: Network,
    *,
    mandatory: bool,
) -> ReferenceProtocol | None:
    """Return the protocol with the least load per delivered pair on its busiest pool.

    Only protocols whose lanes fit when they run back to back qualify; `None` if there is none.
    """
    loads: dict[ReferenceProtocol, float] = {}
    capacity = network.capacity
    for candidate in candidates:
        shape, success = candidate.shape, candidate.quality.success
        lane_limit = _affordable_lanes(shape, network)
        if request.lanes(success, shape.length, lane_limit) is not None:
            reference = ReferenceProtocol(request, shape.length, success, lane_limit, mandatory)
            loads[reference] = min(shape.load(capacity) / success, loads.get(reference, np.inf))
    return min(loads, key=loads.__getitem__, default=None)


def _affordable_lanes(shape: Shape, network: Network) -> int:
    """Return the most lanes that fit every pool and, summed over the nodes, the qubit budget."""
    lane_limit = max_lanes(shape, network.capacity)
    if not network.spare:
        return lane_limit
    communication = peak_use(shape, len(network.capacity))[::2]
    counts = range(1, lane_limit + 1)
    return bisect_left(counts, True, key=lambda lanes: not network.affords(lanes * communication))


def choose_periods(
    references: Sequence[ReferenceProtocol | None], limit: int, tolerance: float = COST_TOLERANCE
) -> list[int]:
    """Return a period for each demand; all divide one hyperperiod of at most `limit` slots.

    Of the hyperperiods that serve most demands, mandatory ones first, the shortest is taken whose
    mean cost is within `tolerance` of the least. Unserved demands get it as their period.
    """
    demands = Counter(reference for reference in references if reference is not None)
    needed = [
        max(reference.length, 1 / (reference.request.rate * reference.request.slot))
        for reference in demands
    ]
    longest = int(min(limit, max([MIN_SEARCH_RANGE, *needed])))
    divisors, first = _divisors(longest)
    # Entry h - 1 of these arrays belongs to the hyperperiod h.
    served, priority, total_cost = np.zeros(longest), np.zeros(longest), np.zeros(longest)
    for reference, count in demands.items():
        cost_of_period = _period_costs(reference, np.arange(1, longest + 1))
        cost = np.minimum.reduceat(cost_of_period[divisors - 1], first[:-1])
        fits = np.isfinite(cost)
        served += count * fits
        # One mandatory demand outweighs all optional ones.
        weight = len(references) + 1 if reference.mandatory else 1
        priority += count * fits * weight
        total_cost[fits] += count * cost[fits]
    mean_cost = np.where(priority == priority.max(), total_cost / np.maximum(served, 1), np.inf)
    hyperperiod = 1 + int(np.argmax(mean_cost <= mean_cost.min() + tolerance))
    periods = divisors[first[hyperperiod - 1] : first[hyperperiod]]
    chosen = {reference: cheapest_period(reference, periods) for reference in demands}
    return [
        hyperperiod if reference is None else chosen[reference] or hyperperiod
        for reference in references
    ]


def harmonic_periods(references: Sequence[ReferenceProtocol | None], limit: int) -> list[list[int]]:
    """Return sets of periods that are powers of two times one base, the cheapest sets first."""
    rank: dict[tuple[int, ...], tuple[int, float]] = {}
    for base in range(1, min(limit, LARGEST_BASE) + 1, 2):
        allowed = base * 2 ** np.arange((limit // base).bit_length())
        chosen = [
            None if reference is None else cheapest_period(reference, allowed)
            for reference in references
        ]
        served = [
            (reference, p)
            for reference, p in zip(references, chosen, strict=True)
            if reference and p
        ]
        cost = sum(
            float(_period_costs(reference, np.array([period]))[0]) for reference, period in served
        )
        longest = max((period for _, period in served), default=1)
        rank[tuple(period or longest for period in chosen)] = -len(served), cost
    return [list(periods) for periods in sorted(rank, key=rank.__getitem__)]


def cheapest_period(reference: ReferenceProtocol, periods: IntArray) -> int | None:
    """Return the first of the periods with the least cost; `None` if the lanes fit in none."""
    cost = _period_costs(reference, periods)
    return int(periods[np.argmin(cost)]) if np.isfinite(cost.min()) else None


def _period_costs(reference: ReferenceProtocol, periods: IntArray) -> FloatArray:
    """Return the factor by which each period raises the attempts or the lanes; inf if too many."""
    request, success = reference.request, reference.success
    attempts = request.attempts(success, periods)
    fits = (periods >= reference.length) & (attempts <= reference.max_lanes)
    fewest_lanes = np.ceil(request.attempts(success, reference.length))
    cost = np.full(len(periods), np.inf)
    cost[fits] = np.ceil(attempts[fits]) / np.minimum(attempts[fits], fewest_lanes)
    return cost


def _divisors(longest: int) -> tuple[IntArray, IntArray]:
    """Return the divisors of 1 ... `longest`, ascending; those of h start at `first[h - 1]`."""
    numbers = np.arange(1, longest + 1)
    multiples = longest // numbers
    divisor = np.repeat(numbers, multiples)
    factor = 1 + ragged_arange(multiples)
    product = divisor * factor
    return divisor[np.argsort(product, kind="stable")], np.cumsum(np.bincount(product))


def reference_for(view: View, demand: DemandSpec, rules: Protocols) -> ReferenceProtocol | None:
    """Return the protocol that would deliver a demand's pairs if it were alone, at any period.

    Under a qubit budget, that of the even allocation is preferred, so that it is a fair baseline.
    """
    for network in filter(None, (view.network.even, view.network)):
        candidates = all_candidates(network, *demand.ends_and_fidelity, rules)
        reference = select_reference(
            demand.request, candidates, network, mandatory=demand.mandatory
        )
        if reference is not None:
            return reference
    return None
