"""Choice of the demands' periods, by exhaustive search over the hyperperiod.

This applies where a demand's rate counts delivered pairs, so that failed attempts must be made up
for. A demand runs an integer number of lanes. If its rate needs 1.2 attempts per period, it must
run 2 lanes, which wastes 0.8 of a lane. In a period five times as long it runs exactly 6 lanes and
wastes none, but it holds three times as many qubits at once. `_period_costs` weighs both effects.

`reference_for` first picks one protocol per demand. `choose_periods` then tries every hyperperiod,
the time after which the schedule repeats, and gives each demand its cheapest divisor as the period.
Periods are in slots.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS, Network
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
    """The demand's rate. Its `attempts(success, period)` are those needed per period, unrounded."""
    length: int
    """Slots that one run of the protocol takes."""
    success: float
    """Probability that one attempt delivers a pair."""
    max_lanes: int
    """Lanes that its nodes have qubits for."""
    mandatory: bool
    """Whether the demand must be admitted."""


def select_reference(
    request: RateRequest,
    candidates: Sequence[CandidateProtocol],
    network: Network,
    *,
    mandatory: bool,
) -> ReferenceProtocol | None:
    """Return the protocol with the least load per delivered pair on its busiest pool.

    A protocol's load is the slots that it takes per qubit of its busiest pool. Only protocols whose
    lanes fit when they run back to back qualify; the result is `None` if there is none.
    """
    loads: dict[ReferenceProtocol, float] = {}
    capacity = network.pool_qubits
    for candidate in candidates:
        shape = candidate.shape
        success = candidate.quality.success
        lane_limit = _affordable_lanes(shape, network)
        # Back to back, the period equals the protocol's length.
        if request.lanes(success, shape.length, lane_limit) is None:
            continue

        reference = ReferenceProtocol(request, shape.length, success, lane_limit, mandatory)
        loads[reference] = min(shape.load(capacity) / success, loads.get(reference, np.inf))
    return min(loads, key=loads.__getitem__, default=None)


def _affordable_lanes(shape: Shape, network: Network) -> int:
    """Return the most lanes that fit every pool and, summed over the nodes, the qubit budget."""
    lane_limit = max_lanes(shape, network.pool_qubits)
    if not network.spare_qubits:
        return lane_limit

    # The communication qubits that one lane needs at each node.
    lane_use = peak_use(shape, len(network.pool_qubits))[COMMUNICATION_POOLS]

    # Each node's capacity includes all spare qubits, since any one node could get them. `affords`
    # checks that they suffice for all nodes together. Bisect for the first count that fails. If
    # that is 4, say, its index in 1, 2, ... is 3, which is also the largest affordable count.
    counts = range(1, lane_limit + 1)
    return bisect_left(counts, True, key=lambda lanes: not network.affords(lanes * lane_use))


def choose_periods(
    references: Sequence[ReferenceProtocol | None], limit: int, tolerance: float = COST_TOLERANCE
) -> list[int]:
    """Return a period for each demand; all divide one hyperperiod of at most `limit` slots.

    `references` has one entry per demand, which is `None` if no protocol serves the demand. Of the
    hyperperiods that serve most demands, mandatory ones first, the shortest is taken whose mean
    cost is within `tolerance` of the lowest. Unserved demands get the hyperperiod as their period.
    """
    demands_with = Counter(reference for reference in references if reference is not None)

    # Search far enough for each protocol's length, and for each demand's slots between two pairs.
    # `rate` is in pairs per second, and `slot` in seconds.
    needed_slots = [
        max(reference.length, 1 / (reference.request.rate * reference.request.slot))
        for reference in demands_with
    ]
    longest = int(min(limit, max([MIN_SEARCH_RANGE, *needed_slots])))
    divisors, first = _divisors(longest)

    # Score all hyperperiods at once. Entry h - 1 of these arrays belongs to the hyperperiod h.
    served = np.zeros(longest)
    priority = np.zeros(longest)
    total_cost = np.zeros(longest)
    for reference, count in demands_with.items():
        cost_of_period = _period_costs(reference, np.arange(1, longest + 1))
        # The cost of each hyperperiod's cheapest divisor: `reduceat` takes the minimum over each
        # hyperperiod's run of `divisors`, and `first` says where these runs begin.
        cost = np.minimum.reduceat(cost_of_period[divisors - 1], first[:-1])
        fits = np.isfinite(cost)

        # One mandatory demand outweighs all optional ones.
        weight = len(references) + 1 if reference.mandatory else 1
        served[fits] += count
        priority[fits] += count * weight
        total_cost[fits] += count * cost[fits]

    # Only the hyperperiods of the highest priority compete; the others get an infinite cost.
    mean_cost = np.where(priority == priority.max(), total_cost / np.maximum(served, 1), np.inf)
    is_near_best = mean_cost <= mean_cost.min() + tolerance
    hyperperiod = 1 + int(np.argmax(is_near_best))

    allowed = divisors[first[hyperperiod - 1] : first[hyperperiod]]
    period_of: dict[ReferenceProtocol | None, int | None] = {
        reference: cheapest_period(reference, allowed) for reference in demands_with
    }
    return [period_of.get(reference) or hyperperiod for reference in references]


def harmonic_periods(references: Sequence[ReferenceProtocol | None], limit: int) -> list[list[int]]:
    """Return alternative lists of one period per demand, each an odd base times powers of two.

    Lists that serve more demands come first, and among these the cheapest. An unserved demand gets
    the longest period of its list, and no period exceeds `limit`.
    """
    rank: dict[tuple[int, ...], tuple[int, float]] = {}
    for base in range(1, min(limit, LARGEST_BASE) + 1, 2):
        powers_within_limit = (limit // base).bit_length()
        allowed = base * 2 ** np.arange(powers_within_limit)
        chosen = [
            None if reference is None else cheapest_period(reference, allowed)
            for reference in references
        ]

        costs = []  # One per served demand.
        longest = 1
        for reference, period in zip(references, chosen, strict=True):
            if reference is not None and period is not None:
                costs.append(float(_period_costs(reference, np.array([period]))[0]))
                longest = max(longest, period)

        assignment = tuple(period or longest for period in chosen)
        rank[assignment] = (-len(costs), sum(costs))

    return [list(periods) for periods in sorted(rank, key=rank.__getitem__)]


def cheapest_period(reference: ReferenceProtocol, periods: IntArray) -> int | None:
    """Return the first of the periods with the least cost; `None` if the lanes fit in none."""
    cost = _period_costs(reference, periods)
    return int(periods[np.argmin(cost)]) if np.isfinite(cost.min()) else None


def _period_costs(reference: ReferenceProtocol, periods: IntArray) -> FloatArray:
    """Return the cost of each period, which is 1 at best, and infinite if the protocol cannot fit.

    The cost is the larger of two ratios. The first measures waste: the lanes, which are the needed
    attempts rounded up, over these attempts. The second measures the qubits held at once: the lanes
    over `fewest_lanes`, those of the shortest possible period, which is the protocol's length.
    With 1.2 attempts and `fewest_lanes` of 1, the cost is max(2 / 1.2, 2 / 1) = 2.
    """
    attempts = reference.request.attempts(reference.success, periods)
    fits = (periods >= reference.length) & (attempts <= reference.max_lanes)
    fewest_lanes = np.ceil(reference.request.attempts(reference.success, reference.length))

    cost = np.full(len(periods), np.inf)
    # max(lanes / attempts, lanes / fewest_lanes), as one quotient.
    fitting_attempts = attempts[fits]
    cost[fits] = np.ceil(fitting_attempts) / np.minimum(fitting_attempts, fewest_lanes)
    return cost


def _divisors(longest: int) -> tuple[IntArray, IntArray]:
    """Return the divisors of each number up to `longest` in one array, and the offsets `first`.

    The divisors of h are `divisors[first[h - 1] : first[h]]`, in ascending order.
    """
    # List all pairs with divisor * factor <= longest, and group them by their product.
    numbers = np.arange(1, longest + 1)
    multiples = longest // numbers
    divisor = np.repeat(numbers, multiples)
    factor = 1 + ragged_arange(multiples)
    product = divisor * factor

    first = np.cumsum(np.bincount(product))  # Entry h counts the divisors of 1 to h.
    return divisor[np.argsort(product, kind="stable")], first


def reference_for(view: View, demand: DemandSpec, rules: Protocols) -> ReferenceProtocol | None:
    """Return the protocol that would serve a demand alone, at any period; `None` if there is none.

    Under a qubit budget, a protocol that works with the budget spread evenly over the nodes is
    preferred, so that this even allocation is a fair baseline.
    """
    networks = [view.network]
    if view.network.evenly_allocated is not None:
        networks = [view.network.evenly_allocated, view.network]

    for network in networks:
        candidates = all_candidates(network, *demand.ends_and_fidelity, rules)
        reference = select_reference(
            demand.request, candidates, network, mandatory=demand.mandatory
        )
        if reference is not None:
            return reference
    return None
