"""Tolerances, and outward rounding that keeps a bound valid despite floating-point error."""

import math

import numpy as np

from planner.models.base.arrays import FloatArray

COMBINATORIAL = 1e-9
"""Relative agreement asked of objectives that are sums and maxima of input figures."""
CONTINUOUS = 1e-6
"""Relative agreement asked of objectives of continuous programs."""


TINY, HUGE = 1e-150, 1e150
"""The range of a certificate's non-zero numbers: no product of two underflows or overflows."""


def agrees(claimed: float, recomputed: float, tolerance: float = COMBINATORIAL) -> bool:
    """Return whether two figures agree to a relative `tolerance`, zero only with zero."""
    return math.isclose(claimed, recomputed, rel_tol=tolerance, abs_tol=0.0)


def keeps_digits(numbers: FloatArray) -> bool:
    """Return whether every number is zero or of a size from `TINY` to `HUGE`.

    Products of smaller numbers may be subnormal, and then a relative error bound does not hold.
    """
    size = np.abs(numbers)
    return bool(((size == 0) | ((size >= TINY) & (size <= HUGE))).all())


def lower(value: float, operations: int = 1) -> float:
    """Return a float that is at most the exact value of a sum of `operations` rounded terms.

    Uses the standard bound of n units in the last place for n floating-point operations on
    non-negative terms (Higham, Accuracy and Stability of Numerical Algorithms, section 4.2), and
    the smallest float for each where results are too small to have all their digits. A sum that
    cannot be below zero is not rounded below it.
    """
    rounded_down = value - _error(value, operations)
    return rounded_down if value < 0 else max(rounded_down, 0.0)


def upper(value: float, operations: int = 1) -> float:
    """Return a float that is at least the exact value; see `lower`.

    Zero stays zero: if the inputs pass `keeps_digits`, it cannot be the result of an underflow.
    """
    return value + _error(value, operations) if value else value


def _error(value: float, operations: int) -> float:
    return abs(value) * operations * math.ulp(1.0) + operations * math.ulp(0.0)
