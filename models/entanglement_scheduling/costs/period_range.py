"""The range of periods in which a demand can be served efficiently, from a sample of its protocols.

`survey` samples protocols that reach the demand's fidelity. It gives for each its success
probability, its length, its load (the busy time of its busiest qubits) and the most lanes that fit.

Of the protocols that also reach the rate, those with little qubit time per delivered pair are
called *useful*. Times are in seconds.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.protocols.fitted.options import survey
from planner.models.entanglement_scheduling.protocols.fitted.swaps import Survey
from planner.models.entanglement_scheduling.view import View

MIN_RATE_MARGIN = 0.99
"""Share of the needed success probability at which a sampled protocol counts as reaching the rate.
It is below 1 because a better protocol may lie between two samples."""
MAX_INEFFICIENCY = 2
"""A useful protocol takes at most this multiple of the least qubit time per delivered pair."""
WINDOW_PERIODS = 6
"""Fewest periods in the time window within which a demand must get its pairs. A window that begins
in the middle of a period loses that period, so it should contain several."""


class PeriodRange(NamedTuple):
    """The periods that serve a demand if it is alone in the network, in seconds."""

    shortest_protocol: float
    """The length of the shortest protocol that reaches the rate, which no period can undercut."""
    longest_protocol: float
    """The length of the longest useful protocol."""
    longest_period: float
    """The longest period in which a useful protocol reaches the rate."""
    safest_period: float
    """A period in the middle of the range of the protocol that exceeds the rate by most."""
    samples: int
    """Number of sampled protocols that reach the rate."""


def useful_periods(view: View, index: int) -> PeriodRange | None:
    """Return the useful periods of a demand; `None` if no sampled protocol reaches its rate."""
    demand = view.demands[index]
    if not demand.request.most_lanes:
        return None
    sampled = survey(view.network, demand, view.instance.protocols)

    # The arrays have one entry per protocol.
    margin = _rate_margins(demand, sampled, view.slot)
    reaches_rate = margin >= MIN_RATE_MARGIN
    if not reaches_rate.any():
        return None

    # From here on, only the protocols that reach the rate count.
    serving = Survey._make(column[reaches_rate] for column in sampled)
    qubit_time_per_pair = serving.load / serving.success
    is_useful = qubit_time_per_pair <= MAX_INEFFICIENCY * qubit_time_per_pair.min()

    # The margin is about the protocol's highest rate over the requested rate.
    # A protocol with the margin k works in periods from its length to about k times its length. The
    # geometric mean is equally far from both ends.
    safest_period = sampled.length[margin.argmax()] * np.sqrt(margin.max())
    return PeriodRange(
        shortest_protocol=serving.length.min(),
        longest_protocol=serving.length[is_useful].max(),
        longest_period=_longest_periods(demand, serving)[is_useful].max(),
        safest_period=safest_period,
        samples=len(serving.length),
    )


def _rate_margins(demand: DemandSpec, protocols: Survey, slot: float) -> FloatArray:
    """Return each protocol's *margin*, s / s_min, which is at least 1 if it reaches the rate.

    Here s is its success probability, and s_min the lowest that would meet the request. A protocol
    delivers most if it runs back to back, in as many lanes as the qubits allow. `slot` is the
    length of a time slot; the request counts periods in slots.
    """
    back_to_back_period = np.rint(protocols.length / slot).astype(np.int64)
    all_lanes = np.minimum(protocols.lanes, demand.request.most_lanes).astype(np.int64)
    needed_success = demand.request.least_success(back_to_back_period, all_lanes)
    return np.asarray(protocols.success / needed_success)


def _longest_periods(demand: DemandSpec, protocols: Survey) -> FloatArray:
    """Return the longest period in which each protocol reaches the rate with the fewest lanes.

    For example, a success probability of 0.5 gives 10 pairs per second in periods of up to 50 ms
    per lane. A protocol of 80 ms needs two lanes to fit into its period, which is then 100 ms.
    """
    period_per_lane = protocols.success / demand.requested_rate
    lanes = np.minimum(np.ceil(protocols.length / period_per_lane), protocols.lanes)
    period: FloatArray = period_per_lane * lanes
    if demand.request.window is None:
        return period

    # The window should hold `WINDOW_PERIODS` periods, but no period is shorter than its protocol.
    longest_for_window = np.maximum(protocols.length, demand.request.window / WINDOW_PERIODS)
    return np.asarray(np.minimum(period, longest_for_window))
