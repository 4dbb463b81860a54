"""Selection of a few swap-only protocols on a repeater chain, for each period of a demand.

Such a protocol generates one entangled pair on each link, and then swaps at all repeaters.
`select_swap_fits` has three steps:

1. List the cases, each a period with a number of lanes. The demand's rate determines the success
   probability that each case needs.
2. Fit the durations of the generations to each case, in every layout of the chain.
3. Of the feasible protocols of each period, keep the winners by several criteria.
"""

from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.plan import Link, Protocol
from planner.models.entanglement_scheduling.protocols.chain import Chain, ProtocolBuilder
from planner.models.entanglement_scheduling.protocols.fitted.layouts import (
    RIGHT,
    Layouts,
    Target,
    layouts,
)
from planner.models.entanglement_scheduling.protocols.fitted.swaps import Fit, fit

LANES = sorted({round(1.25**power) for power in range(42)})
"""Numbers of lanes that are tried, in steps of about 25 %. The most that fit are tried too."""


class Generation(NamedTuple):
    """The generation of a pair on one link; times are in slots.

    It is cheaper to build than the plan's record `Link`, which few generations ever become.
    """

    start: int
    duration: int
    setting: int
    """The index of the link's operating point, which is a fidelity and a rate."""
    stored: list[bool]
    """Whether the qubit at the link's left end, and that at its right end, moves to storage."""


class SwapFit(NamedTuple):
    """A selected protocol. It numbers nodes along the chain, so equal routes can share it."""

    period: int
    lanes: int
    shape: Shape
    generations: list[Generation]


class _Cases(NamedTuple):
    """The pairs of a period and a number of lanes to which swap-only protocols are fitted."""

    period: IntArray
    lanes: IntArray
    generation_success: FloatArray
    """The probability with which all generations of a lane must succeed to reach the rate."""


@lru_cache(maxsize=128)
def select_swap_fits(
    chain: Chain, target: Target, request: RateRequest, periods: tuple[int, ...], limit: int
) -> list[SwapFit]:
    """Return up to `limit` swap-only protocols for each period, with their lanes.

    A layout fixes everything about a protocol but its durations: the setting of each link, the
    order of the links, and which qubits move to storage. Fitting the durations of one layout to one
    case gives a protocol.
    """
    all_layouts = layouts(chain, target)
    lane_limits = all_layouts.lanes  # The most lanes for which each layout has qubits.
    cases = _possible_cases(chain, request, periods, lane_limits)
    fitted = fit(chain, target, cases.generation_success[:, None])  # By [case, layout].

    reaches_fidelity = fitted.werner >= target.werner
    period_of_case = cases.period[:, None]
    max_length = np.minimum(period_of_case, chain.physics.max_length)
    ends_in_time = fitted.length <= max_length
    has_qubits = cases.lanes[:, None] <= lane_limits

    # Number the feasible protocols. Protocol i has the case case_of[i] and the layout layout_of[i].
    case_of, layout_of = np.nonzero(reaches_fidelity & ends_in_time & has_qubits)
    criteria = _criteria(cases, all_layouts, fitted, case_of, layout_of)

    swap_fits = []
    for winners in _winners_by_period(cases.period[case_of], criteria):
        # One protocol may win by several criteria, and then counts once.
        for winner in list(dict.fromkeys(winners))[:limit]:
            case, layout = case_of[winner], layout_of[winner]
            by_link = zip(
                fitted.start[case, layout].tolist(),
                fitted.duration[case, layout].tolist(),
                all_layouts.setting[layout].tolist(),
                all_layouts.stored[layout].tolist(),
                strict=True,
            )
            generations = [Generation(*fields) for fields in by_link]
            shape = _swap_shape(generations, int(fitted.length[case, layout]))
            period, lanes = int(cases.period[case]), int(cases.lanes[case])
            swap_fits.append(SwapFit(period, lanes, shape, generations))
    return swap_fits


def _possible_cases(
    chain: Chain, request: RateRequest, periods: tuple[int, ...], lane_limits: IntArray
) -> _Cases:
    """Return the cases that can reach the rate, with up to the largest of `lane_limits` lanes."""
    lane_counts = {count for count in LANES if count < lane_limits.max()}
    lane_counts.update(lane_limits.tolist())
    lane_counts.discard(0)

    # A lane succeeds if all its generations and all its swaps do. The generations must therefore
    # succeed with needed_success / swap_success, which is possible only if that is below 1.
    period, lanes = np.meshgrid(periods, sorted(lane_counts))
    needed_success = request.least_success(period, lanes)
    swap_success = chain.physics.swap_success ** (chain.hops - 1)
    is_possible = needed_success < swap_success
    generation_success = needed_success[is_possible] / swap_success
    return _Cases(period[is_possible], lanes[is_possible], generation_success)


def _criteria(
    cases: _Cases, all_layouts: Layouts, fitted: Fit, case_of: IntArray, layout_of: IntArray
) -> list[NDArray[Any]]:
    """Return six criteria, each with one value per feasible protocol; the lowest value wins."""
    lanes = cases.lanes[case_of]
    length = fitted.length[case_of, layout_of]
    stored_qubits = all_layouts.stored[layout_of].sum(axis=(1, 2))  # Over links and their two ends.

    # A node's load is the time for which a lane keeps it busy, per qubit. The 4-norm stresses the
    # busiest nodes. Rounding makes ties the same on every machine.
    node_load = fitted.load[case_of, layout_of]  # [protocol, node]
    load = (lanes * np.linalg.norm(node_load, 4, axis=1)).round(6)

    # The order of the links decides when each node is busy. So one winner should have a first link
    # that ends before its right neighbour begins, and one should not. `precedes` says this for each
    # [layout, link, side].
    first_link_is_early = all_layouts.precedes[layout_of, 0, RIGHT]
    return [load, length, first_link_is_early, ~first_link_is_early, lanes, stored_qubits]


def _winners_by_period(period: IntArray, criteria: list[NDArray[Any]]) -> list[list[int]]:
    """Return for each period the protocol that wins by each criterion; `criteria[0]` breaks ties.

    For example, protocols with the periods [8, 4, 8] and the single criterion [5, 9, 2] give
    [[1], [2]]: protocol 1 wins in the period 4, and protocol 2 in the period 8.
    """
    # Each row sorts the protocols by period, and then by one criterion. A period thus begins at the
    # same column in every row, and its winners stand there.
    tie_break = criteria[0]
    rankings = np.array([np.lexsort((tie_break, criterion, period)) for criterion in criteria])
    _, first_of_period = np.unique(np.sort(period), return_index=True)
    winners: list[list[int]] = rankings[:, first_of_period].T.tolist()
    return winners


def _swap_shape(generations: list[Generation], length: int) -> Shape:
    """Return the shape of a swap-only protocol of `length` slots, on the pools of its chain."""
    segments = []  # (pool, begin, end)
    for link, (start, duration, _, stored) in enumerate(generations):
        for node, is_stored in enumerate(stored, start=link):
            communication_pool = 2 * node
            storage_pool = 2 * node + 1
            if is_stored:
                # The storage qubit is reserved from the start. The pair moves there once it is
                # generated, which frees the communication qubit early.
                segments.append((storage_pool, start, length))
                segments.append((communication_pool, start, start + duration))
            else:
                segments.append((communication_pool, start, length))
    return Shape(length, *np.array(segments).T)


def swap_protocol(chain: Chain, generations: list[Generation]) -> Protocol:
    """Return the protocol that swaps at all repeaters once the last generation has ended."""
    builder = ProtocolBuilder(chain)
    builder.operations = [
        Link(link=link, **generation._asdict()) for link, generation in enumerate(generations)
    ]
    swap_start = builder.length
    # A pair is the index of the operation that makes it, so the pair of link i has the index i.
    left_pair = 0
    for link in range(1, len(generations)):
        left_pair = builder.swap(left_pair, link, swap_start)
    return builder.protocol
