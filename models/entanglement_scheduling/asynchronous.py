"""Estimated rate of a repeater chain without a timetable, which swaps as soon as it can."""

from collections.abc import Sequence

import numpy as np

HORIZON = 40.0
"""Mean waiting times of the slowest link after which all links have a pair, but for rounding."""
POINTS = 4001


def asynchronous_rate(
    link_rates: Sequence[float], qubits: Sequence[int], swap_success: float
) -> float | None:
    """Return pairs per second, with no guarantee of fidelity or timing; `None` if qubits lack.

    Each set of one qubit per link end waits until all links have a pair, the maximum of
    exponential times, and then swaps.

    Parameters
    ----------
    link_rates
        (hops,): mean pairs per second of each link.
    qubits
        (hops + 1,): communication qubits of each node; an inner node needs two per set.

    """
    sets = min(qubits[0], qubits[-1], *(count // 2 for count in qubits[1:-1]))
    if sets == 0:
        return None
    times = np.linspace(0.0, HORIZON / min(link_rates), POINTS)
    all_ready = np.prod(-np.expm1(-np.outer(link_rates, times)), axis=0)
    mean_wait = float(np.trapezoid(1 - all_ready, times))
    return float(sets * swap_success ** (len(link_rates) - 1) / mean_wait)
