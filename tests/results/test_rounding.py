"""Directed rounding, down to subnormal floats."""

from fractions import Fraction

import numpy as np
import pytest

from planner.models.base.rounding import keeps_digits, lower, upper

LEAST = 5e-324


@pytest.mark.parametrize("unit", [9 * LEAST, 40 * LEAST, 1e-310, 1e-300, 1.0, 1e200])
def test_directed_roundings_enclose_a_sum_of_products(unit: float) -> None:
    rng = np.random.default_rng(0)
    for _ in range(200):
        shares = rng.integers(1, 16, 8) / 16
        exact = sum((Fraction(share) * Fraction(unit) for share in shares.tolist()), Fraction(0))
        found = float((shares * unit).sum())
        assert Fraction(lower(found, 16)) <= exact <= Fraction(upper(found, 16))


def test_an_empty_sum_is_exact_and_no_sum_is_rounded_below_zero() -> None:
    assert (lower(0.0, 9), upper(0.0, 9), lower(LEAST, 9)) == (0.0, 0.0, 0.0)


def test_keeps_digits_rejects_tiny_huge_and_non_finite_numbers() -> None:
    assert keeps_digits(np.array([0.0, 1e-150, -1.0, 1e150]))
    assert keeps_digits(np.zeros((0, 3)))
    for number in (LEAST, 1e-200, 1e200, np.inf, np.nan):
        assert not keeps_digits(np.array([1.0, number]))
