"""How quantities are shown to people."""

import pytest

from planner.models.base.quantities import (
    DURATION,
    FREQUENCY,
    LENGTH,
    LINK_RATE,
    MEMORY,
    RATE,
    SIZE,
    Dimension,
    parse,
)
from planner.models.base.readable import limit, readable


@pytest.mark.parametrize(
    ("value", "dimension", "text"),
    [
        (50e9, LINK_RATE, "400 Gbit/s"),
        (50e9, RATE, "50 GB/s"),
        (0.1, LINK_RATE, "0.8 bit/s"),
        (14.96e9, SIZE, "15.0 GB"),
        (15e9, SIZE, "15 GB"),
        (999.96e6, SIZE, "1.00 GB"),
        (2.5e22, SIZE, "2.5e+04 EB"),
        (999.4 * 2**20, MEMORY, "999 MiB"),
        (999.6 * 2**20, MEMORY, "1000 MiB"),
        (-1021.3 * 2**20, MEMORY, "-1020 MiB"),
        (1023.9 * 2**20, MEMORY, "1.00 GiB"),
        (0.0, SIZE, "0 B"),
        (0.00134, DURATION, "1.34 ms"),
        (0.1 + 0.2, DURATION, "300 ms"),
        (90.0, DURATION, "90 s"),
        (9000.0, DURATION, "2.5 h"),
        (3 * 86_400.0, DURATION, "3 d"),
        (1e-12, DURATION, "0.001 ns"),
        (0.0, DURATION, "0 s"),
        (-0.25, DURATION, "-250 ms"),
        (5000.0, LENGTH, "5 km"),
        (0.05, FREQUENCY, "0.05 Hz"),
    ],
)
def test_a_quantity_is_shown_with_three_digits_in_a_natural_unit_and_parses_back(
    value: float, dimension: Dimension, text: str
) -> None:
    assert readable(value, dimension) == text
    assert parse(text, dimension) == pytest.approx(value, rel=5e-3)


def test_a_quantity_can_be_shown_at_full_precision() -> None:
    assert readable(1.544e6 / 8, LINK_RATE) == "1.54 Mbit/s"
    assert readable(1.544e6 / 8, LINK_RATE, digits=6) == "1.544 Mbit/s"


@pytest.mark.parametrize("value", [1 / 0.0015, 1 / 0.003, 1e-7 / 3, 100.0, 100_000.0])
def test_a_value_equal_to_the_displayed_limit_is_within_the_limit(value: float) -> None:
    for dimension in (FREQUENCY, DURATION):
        most, least = (limit(value, dimension, upper=upper) for upper in (True, False))
        assert value * (1 - 2e-5) < parse(most, dimension) <= value
        assert value <= parse(least, dimension) < value * (1 + 2e-5)
