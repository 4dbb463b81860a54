"""Parsing of numbers with units, and refusal of ambiguous ones."""

import re
from fractions import Fraction
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic_core import PydanticCustomError

from planner.models.base.quantities import (
    DURATION,
    FREQUENCY,
    LENGTH,
    LINK_RATE,
    RATE,
    SIZE,
    Dimension,
    factor_of,
    parse,
)


@pytest.mark.parametrize(
    ("dimension", "value", "texts"),
    [
        (RATE, 12.5e6, "100 mbps|100 mbit/s|100Mbps|100 Mb/s|100 MBit/s|100 megabits per second"),
        (RATE, 50e9, "400 Gbps|400 gbps|400 Gb/s|400gbit/s|400 Gbit / s|400 GbE|50 GB/s|400 Gbit"),
        (RATE, 25e9, "25 GBps|25GB/s|25 gB/s|25 GByte/s|25e9 B/s|25,000,000,000 B/s"),
        (RATE, 2e12 / 86_400, "2 TB/day|2 TB per day"),
        (LINK_RATE, 50e9, "400G|400 g|400 Gbit/s|400 GBIT/S|50 GBYTE/S|0.4T"),
        (SIZE, 64e6, "64 mB|64 MB|64MB|64_000 kB|64 000 KB|64'000'000 B|512 Mbit|512 Mb"),
        (SIZE, 80 * 2**30, "80 GiB|80GiB|80 GIB|80 gibibytes"),
        (DURATION, 1.5e-6, "1.5 µs|1.5 μs|1.5us|1500 ns|1.5 microseconds|1.5 usec"),
        (DURATION, 172_800.0, "2 days|2 d|48 h|48 hours|2880 min"),
        (DURATION, 1e6, "1 Ms"),
        (DURATION, 0.0, "0|0 s|0.0"),
        (LENGTH, 5000.0, "5km|5 km|5 KM|5.000 km|5 kilometres|5000 m"),
        (FREQUENCY, 10.0, "10 Hz|10 /s|10/s|10 1/s|10 pairs/s|10 ebit/s|0.01 KHz|10000 mHz"),
    ],
)
def test_unambiguous_spellings_give_exactly_the_same_value(
    dimension: Dimension, value: float, texts: str
) -> None:
    assert {text: parse(text, dimension) for text in texts.split("|")} == dict.fromkeys(
        texts.split("|"), value
    )


@pytest.mark.parametrize(
    ("dimension", "text", "code", "readings"),
    [
        (DURATION, "0,5 s", "number-ambiguous", ["0.5 s"]),
        (SIZE, "1.000.000 B", "number-ambiguous", ["1000000 B"]),
        (DURATION, "0,5", "number-ambiguous", []),
        (RATE, "0,5 gb/s", "number-ambiguous", []),
        (SIZE, "1,000 MB", "number-ambiguous", ["1.000 MB", "1000 MB"]),
        (SIZE, "1.234,5 MB", "number-ambiguous", ["1234.5 MB"]),
        (RATE, "400 gb/s", "quantity-unit-unknown", ["400 Gbit/s", "400 GB/s"]),
        (RATE, "400 GB/S", "quantity-unit-unknown", ["400 Gbit/s", "400 GB/s"]),
        (RATE, "400 GBPS", "quantity-unit-unknown", ["400 Gbit/s", "400 GB/s"]),
        (RATE, "400G", "quantity-unit-unknown", ["400 Gbit/s", "400 GB/s"]),
        (RATE, "10 kb/s", "quantity-unit-unknown", ["10 kbit/s", "10 kB/s"]),
        (SIZE, "16M", "quantity-unit-unknown", ["16 MB", "16 MiB"]),
        (SIZE, "16 mb", "quantity-unit-unknown", ["16 Mbit", "16 MB"]),
        (DURATION, "5 m", "quantity-unit-unknown", ["5 min", "5 ms"]),
        (FREQUENCY, "2 mhz", "quantity-unit-unknown", ["2 MHz", "2 mHz"]),
    ],
)
def test_an_ambiguous_quantity_is_refused_with_both_valid_spellings(
    dimension: Dimension, text: str, code: str, readings: list[str]
) -> None:
    with pytest.raises(PydanticCustomError) as caught:
        parse(text, dimension)
    assert caught.value.type == code
    context: Any = caught.value.context
    assert re.findall("`([^`]*)`", context["fix"]) == readings
    assert len({parse(reading, dimension) for reading in readings}) == len(readings)


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("fast", "quantity-syntax"),
        ("NDR", "quantity-syntax"),
        ("12 34 B/s", "quantity-syntax"),
        ("1.2.3 B/s", "quantity-syntax"),
        ("9" * 5_000 + ",", "quantity-syntax"),
        ("400", "quantity-unit-missing"),
        ("400 ubit/s", "quantity-unit-unknown"),
        ("1 \N{KELVIN SIGN}B/s", "quantity-unit-unknown"),
        ("400 parsec", "quantity-unit-unknown"),
        ("400 GHz", "quantity-dimension"),
        ("400 GB", "quantity-dimension"),
        ("312 TFLOPS", "quantity-dimension"),
        ("1e31 B/s", "quantity-range"),
        (float("nan"), "quantity-not-finite"),
        (True, "quantity-syntax"),
    ],
)
def test_an_invalid_rate_is_refused_with_a_specific_code(text: object, code: str) -> None:
    with pytest.raises(PydanticCustomError) as caught:
        parse(text, RATE)
    assert caught.value.type == code


@given(
    st.decimals(min_value=0, max_value=10**12, places=6),
    st.sampled_from([("Gbit/s", 10**9, 8), ("MiB/s", 2**20, 1), ("kB/min", 1000, 60)]),
)
def test_rounded_once(value: Any, unit: tuple[str, int, int]) -> None:
    """The value is the float nearest to the exact product of number and unit."""
    name, factor, parts = unit
    assert parse(f"{value} {name}", RATE) == float(Fraction(value) * factor / parts)


def test_the_error_for_a_separate_unit_quotes_no_number() -> None:
    assert factor_of("MiB", SIZE) == 2**20
    with pytest.raises(PydanticCustomError, match="`mb` can mean `Mbit` or `MB`"):
        factor_of("mb", SIZE)
