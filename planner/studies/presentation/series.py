"""A metric over all cases of a study: its values, their uncertainty and their formatting.

Some metrics, such as the duration of a training run, are predictions of a cost model. A prediction
has an expected relative error. It may also have a *likely range*: the lowest and the highest likely
ratio of the real time to the predicted time.

A single value gets the unit that suits it (`text`). The values in a table share one unit, which
stands in the heading (`number` and `shown_unit`), and in sentences on the table (`quoted`).
"""

import functools
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from planner.models.base.evaluation import Sense
from planner.models.base.measures import Unit, unit_name
from planner.models.base.readable import natural_unit
from planner.results import shown
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.sheet import Column

NEAR_ONE = 0.01
"""A plain number within this distance of 1 gets more digits."""
SCIENTIFIC = 1e-4
"""Smaller numbers are written with an exponent."""
ROUNDING_ERROR = 1e-9
"""Relative difference up to which two exact values count as equal."""
ABOUT_THE_PLANNER = ("gain", "gap", "seconds")
"""Series that measure the planner, and so do not tell how badly a failure hurts the system."""


@dataclass(frozen=True)
class Series:
    """A metric or a numeric axis over all cases."""

    name: str
    label: str
    unit: Unit
    """A physical dimension, or the name of a unit; `"1"` is a plain number."""
    sense: Sense
    """Whether less (`min`) or more (`max`) is better."""
    values: Sequence[Any]
    """By case number, in base units; `None` where a case has no value. Some metrics are names."""
    errors: Sequence[float | None] = ()
    """The expected relative error of each value; empty unless they are predictions."""
    metrics: Sequence[Mapping[str, Any]] = ()
    """All metrics of each case, which hold the likely range; empty unless values are predicted."""
    is_rate: bool = False
    """Whether the values are inversely proportional to the predicted time."""
    is_fixed: bool = False
    """Whether it is an axis or a property of the design, which no choice of plan changes."""
    if_zero: str = ""
    """For values that are 0 or 1, the clause that a 0 stands for."""
    term_names: Sequence[str] = ()
    """For a weighted sum, the series that it adds up."""

    @property
    def sources(self) -> Sequence[str]:
        """The names of the terms of a weighted sum, or else its own name."""
        return self.term_names or [self.name]

    @property
    def sign(self) -> int:
        """The factor that makes less better."""
        return 1 if self.sense == "min" else -1

    @property
    def ranks_failures(self) -> bool:
        """Whether the failure with the worst value is the worst failure."""
        return self.name not in ABOUT_THE_PLANNER

    @property
    def is_numeric(self) -> bool:
        """Whether no value is a name."""
        return not any(isinstance(value, str) for value in self.values)

    def predicted(self, entries: Sequence[Entry]) -> "Series":
        """Return the series with the errors and likely ranges of the cases, if they have any."""
        # A case that has not run has no `row`. The metric `shown.ERROR` marks a prediction.
        metrics_by_case = [entry.row.metrics if entry.row else {} for entry in entries]
        if not any(shown.ERROR in metrics for metrics in metrics_by_case):
            return self

        errors = [shown.expected_error(metrics) for metrics in metrics_by_case]
        # A predicted metric of which more is better, such as a throughput, is taken as a rate.
        return replace(self, errors=errors, metrics=metrics_by_case, is_rate=self.sense == "max")

    def error(self, case: int) -> float:
        """Return the relative error of a value; if that is unknown, the largest of any case."""
        if not self.errors:
            return 0.0
        error = self.errors[case]
        if error is None:
            return max(filter(None, self.errors), default=0.0)
        return error

    def deviations(self, case: int) -> tuple[float, float]:
        """Return by how much the real value may lie below and above a predicted one."""
        # The ratios are real value / predicted value. Without a likely range, the error sets them.
        time_range = shown.time_range(self.metrics[case]) if self.metrics else None
        if time_range is None:
            low_ratio = 1 - self.error(case)
            high_ratio = 1 + self.error(case)
        elif self.is_rate:  # The longest time gives the lowest rate.
            low_ratio = 1 / time_range.high
            high_ratio = 1 / time_range.low
        else:
            low_ratio, high_ratio = time_range

        value = abs(self.values[case])
        return value * (1 - low_ratio), value * (high_ratio - 1)

    def is_close(self, case: int, other: int) -> bool:
        """Return whether a value is within the expected error, or rounding, of another."""
        value = self.values[case]
        reference = self.values[other]
        tolerance = max(self.error(other), ROUNDING_ERROR)
        return bool(abs(value - reference) <= tolerance * abs(reference))

    def text(self, value: float | None) -> str:
        """Return a value for a sentence, with the unit that suits it."""
        if value is None:
            return shown.UNKNOWN
        if dimension := shown.dimension_of(self.unit):
            factor, unit = natural_unit(value, dimension)
            return f"{self._digits(value / factor)} {unit}"
        if value == 1:  # The unit is then in the singular.
            return shown.quantity(value, self.unit)
        if self.shown_unit.startswith("1/"):  # `5.66/s` instead of `5.66 1/s`.
            return self._digits(value) + self.shown_unit.removeprefix("1")
        return f"{self._digits(value)} {self.shown_unit}".strip()

    @functools.cached_property
    def _is_count(self) -> bool:
        """Whether all values are integers without a physical dimension."""
        numbers = (value for value in self.values if isinstance(value, float))
        return shown.dimension_of(self.unit) is None and all(map(float.is_integer, numbers))

    def _digits(self, number: float) -> str:
        """Return a number without its unit, usually with three significant digits."""
        if self.errors:  # A prediction is not exact, even if it is a count.
            return shown.rounded(number, error=None)  # Three digits, with trailing zeros.

        # Designs may differ only in the last digits of their prices.
        if self.term_names and self.is_fixed and abs(number) >= 1:
            return f"{number:,.0f}" if self._is_count else f"{number:,.2f}"

        # Near 1, as of a hit rate or a convergence factor, the distance from 1 matters.
        if self.unit == "1" and abs(number - 1) < NEAR_ONE:
            return shown.number(number, shown.MORE_DIGITS)

        # `shown.number` drops trailing zeros, and writes tiny numbers with an exponent.
        three_digits = float(f"{number:.{shown.DIGITS}g}")
        if math.isclose(number, three_digits) or abs(number) < SCIENTIFIC:
            return shown.number(three_digits)

        if self._is_count and float(number).is_integer():  # A count is written in full.
            return shown.number(number)
        return shown.rounded(three_digits, error=None)

    def with_error(self, case: int) -> str:
        """Return the value of a case, a prediction as in `17.4 d (likely 14.8 to 20.7 d)`."""
        value = self.values[case]
        metrics = self.metrics[case] if self.metrics else {}
        # The function formats an end of the range, which is given as a ratio to the value.
        likely = shown.error_words(metrics, lambda ratio: self.text(ratio * value), self.is_rate)
        return self.text(value) + likely

    @functools.cached_property
    def _scale(self) -> tuple[float, str] | None:
        """The factor and the name of the unit for a table; `None` without a physical dimension.

        The unit suits the largest value, unless that would put another value below about 0.1.
        """
        dimension = shown.dimension_of(self.unit)
        if dimension is None:
            return None

        sizes = [abs(value) for value in self.values if value and not isinstance(value, str)] or [0]
        return natural_unit(min(10 * min(sizes), max(sizes)), dimension)

    @property
    def shown_unit(self) -> str:
        """The unit in the heading of a column; empty for a plain number."""
        if self._scale is None:
            return "" if self.unit == "1" else unit_name(self.unit)
        _, unit = self._scale
        return unit

    def number(self, value: Any) -> str:
        """Return a value for a table, in `shown_unit`."""
        if not isinstance(value, int | float) or isinstance(value, bool):
            return shown.metric(value)
        factor, _ = self._scale or (1, "")
        return self._digits(value / factor)

    def quoted(self, value: float) -> str:
        """Return a value for a sentence, with the digits and the unit that it has in the table."""
        if self._scale is None:
            return self.text(value)
        return f"{self.number(value)} {self.shown_unit}"

    def quoted_bound(self, bound: float) -> str:
        """Return a bound like `quoted`, but rounded outwards, so that it still holds."""
        factor, _ = self._scale or (1, "")
        last_digit = 1.0
        if bound and not self._is_count:
            exponent = math.floor(math.log10(abs(bound / factor)))
            last_digit = factor * 10 ** (exponent + 1 - shown.DIGITS)

        # A bound has a safety margin far below its last digit, which must not lower that digit.
        steps = math.floor(round(self.sign * bound / last_digit, 3))
        return self.quoted(self.sign * steps * last_digit)

    def column(self) -> Column:
        """Return the values as a column of a table."""
        return Column(
            self.name,
            self.values,
            self.unit,
            words=lambda row: self.number(self.values[row]),
            label=self.label,
            shown_unit=self.shown_unit,
        )
