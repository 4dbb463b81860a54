"""The limits of a decision, and the margin by which a predicted value meets them.

The field `choose` of a study asks for the best case that meets some limits, such as
`at_most: {duration: 30 d}`. Violations are relative: 33 days miss that limit by 0.1, and 27 days
give -0.1. A predicted value has a likely range. Its *adverse* end is the high end for an upper
limit, and the low end for a lower limit.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from planner.models.base.measures import split_item
from planner.models.base.performance import LATENCY_TIME
from planner.models.base.quantities import PERCENT
from planner.results import shown
from planner.results.durations import spelt_out
from planner.studies.definition.fields import Choose
from planner.studies.definition.figures import BASELINE, FIGURE, GAIN, RUNNING
from planner.studies.presentation.choices import Choices
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

VIOLATION_DECIMALS = 9
"""Violations are rounded to this many decimals, so that rounding errors break no limit."""


@dataclass(frozen=True, slots=True)
class Limit:
    """An upper limit if the sense of the series is `min`, or else a lower limit, in base units."""

    series: Series
    value: float
    text: str
    """What a case must do, for example `finish within 30 days`."""
    is_relative: bool = False
    """Whether it derives from the best case, and so moves with the error of the predictions."""

    def excess(self, case: int, *, with_error: bool = False) -> float:
        """Return the violation of a case; `with_error`, that at the adverse end of its range."""
        violation = self.violation(self.series.values[case])
        if with_error:
            violation += self.error_margin(case)
        return round(violation, VIOLATION_DECIMALS)

    def violation(self, value: float) -> float:
        """Return by which share of the limit a value misses it; it is not positive otherwise."""
        # For a limit of zero, the violation is absolute.
        return self.series.sign * (value - self.value) / (abs(self.value) or 1)

    def is_missed_by(self, value: float) -> bool:
        """Return whether a value misses the limit by more than a rounding error."""
        return round(self.violation(value), VIOLATION_DECIMALS) > 0

    def is_unknown_to_solver(self, table: CaseTable) -> bool:
        """Return whether the solver ignored the limit, so that another plan may meet it."""
        name = self.series.name
        metric = table.series(name)
        if metric.is_fixed or name in (BASELINE, "seconds"):
            return False  # The choice of plan changes no design, baseline or solving time.
        if self.is_relative:
            return False  # It only ranks the plans that were found.
        if is_optimised(table, self.series):
            return False  # The solver has already sought the best value.
        if _item_bound(table, self.series) is not None:
            return False  # A case that no bound rules out is undecided.

        # The solver knows of a limit only if the instance has a field for it, on the same side.
        # `table.measures` has the definition of each metric, which names that field.
        side = "at_most" if self.series.sense == "min" else "at_least"
        field = table.measures[name].limit_field if name in table.measures else None
        if field is None or field.side != side:
            return True

        # Not every instance can have that field. A feasible plan beyond the limit reveals this.
        feasible_values = [metric.values[entry.number] for entry in table if entry.is_feasible]
        return any(self.is_missed_by(value) for value in feasible_values if value is not None)

    def baseline_value(self, table: CaseTable, case: int) -> float | None:
        """Return the limited quantity of a case under current practice; `None` if it is unknown."""
        # Current practice needs no replanning, so its figure is also its running value.
        series = table.performances.main_figure if self.series.name == RUNNING else self.series
        if table.performances.has_baseline(series):
            table.performances.run_baselines([case])
        return table.performances.baseline_value(series, case)

    def error_margin(self, case: int, *, is_adverse: bool = True) -> float:
        """Return how far the violation moves at the adverse, or the other, end of the range."""
        if self.is_relative:
            return 0.0

        below, above = self.series.deviations(case)
        if self.series.sense == "min":
            deviation = above if is_adverse else below
        else:
            deviation = below if is_adverse else above
        return deviation / (abs(self.value) or 1)


def read_limits(choose: Choose, choices: Choices) -> Iterator[Limit]:
    """Yield the limits of `choose`.

    A choice is a group of cases that differ only in what the user cannot choose, such as the seed.
    `choices.pooled` gives a series with each choice's value at its first case, and else `None`.
    """
    for name, written in choose.at_most.items():
        yield _absolute_limit(choices, "at_most", name, written)
    for name, written in choose.at_least.items():
        yield _absolute_limit(choices, "at_least", name, written)

    # `near_best: {cost: 5 %}` sets a limit 5 % worse than the best value of any choice.
    for name, share in choose.near_best.items():
        series = choices.pooled(name)
        costs = (series.sign * value for value in series.values if value is not None)
        best_cost = min(costs, default=0.0)
        limit_value = series.sign * (best_cost + share * abs(best_cost))
        text = f"keep the {series.label} within {shown.percent(share)} of the best"
        yield Limit(series, limit_value, text, is_relative=True)


def _absolute_limit(choices: Choices, side: str, name: str, written: object) -> Limit:
    """Return a limit `at_most` or `at_least`, which is `written` as a number or like `30 d`."""
    as_named = choices.table.series(f"min:{name}" if side == "at_most" else f"max:{name}")
    series = choices.pooled(choices.table.performances.in_common_unit(as_named))
    counts_slots = series.unit != as_named.unit

    # If no case has a value, nothing is compared with the limit, so it is not converted.
    has_values = any(value is not None for value in series.values)
    limit_value = choices.table.study.threshold(side, name, as_named.unit) if has_values else 0.0
    # A ratio has the unit "1". It is shown in percent if the user wrote the limit so.
    if series.unit == "1" and str(written).endswith("%"):
        series = replace(series, unit=PERCENT)

    amount = str(written)
    if has_values and not isinstance(written, str):
        amount = shown.quantity(limit_value, series.unit)
    if counts_slots:  # The slots differ between the cases, so the longest are taken.
        slot = choices.table.performances.unequal_slots[-1]
        amount = f"{shown.quantity(limit_value, as_named.unit)} of {series.text(slot)}"
        limit_value *= slot

    action = "finish" if series.name == "duration" else f"keep the {series.label}"
    relation = "within" if side == "at_most" else "at or above"
    return Limit(series, limit_value, f"{action} {relation} {spelt_out(amount)}")


def best_possible(choices: Choices, series: Series) -> Series:
    """Return the best value of each choice that its bounds allow; infinite without a bound.

    A metric that the search does not improve keeps its values, unless it has a bound of its own.
    """
    table = choices.table
    if (bound_name := _item_bound(table, series)) is not None:
        metric = table.series(series.name)
        values = [_allowed_for_item(table, metric, bound_name, entry) for entry in table]
        return choices.pooled(replace(series, values=values))
    if not is_optimised(table, series):
        return series

    metric = table.series(series.name)
    values = [_allowed_by_bound(table, metric, entry) for entry in table]
    return choices.pooled(replace(series, values=values))


def _item_bound(table: CaseTable, series: Series) -> str | None:
    """Return the metric that bounds a series of one item, such as a job, or of the worst item."""
    name, item = split_item(series.name, table.measures)
    itemised = table.measures[name].itemised if name in table.measures else None
    if itemised is None or itemised.bound is None or series.sense != table.measures[name].sense:
        return None
    return f"{itemised.bound}.{item}" if item else itemised.bound


def _allowed_for_item(table: CaseTable, metric: Series, bound_name: str, entry: Entry) -> Any:
    """Return the best value that any plan of a case can give an item; infinite without a bound."""
    row = entry.row
    value = metric.values[entry.number]
    if row is None or value is None or table.is_baseline(entry.number):
        return value

    bounds = [row.metrics.get(bound_name), -metric.sign * math.inf]
    if metric.name in table.measures:  # The worst item is the objective, and so has its bound too.
        bounds.append(row.bound)
    return max((bound for bound in bounds if bound is not None), key=lambda x: metric.sign * x)


def _allowed_by_bound(table: CaseTable, metric: Series, entry: Entry) -> Any:
    """Return the value that a case would have in an optimised metric if it reached its bound."""
    row = entry.row
    value = metric.values[entry.number]
    if row is None or value is None or entry.status != "feasible":
        return value
    if table.is_baseline(entry.number):
        return value  # The case asks what current practice achieves, so there is no search.

    if row.bound is not None and metric.name == row.objective_name:
        return row.bound
    if not row.bound or not row.objective:
        return -metric.sign * math.inf

    # A metric that follows the objective, such as a duration or a throughput, improves at most by
    # the same factor.
    smaller, larger = sorted([abs(row.bound), abs(row.objective)])
    return value * smaller / larger if metric.sense == "min" else value * larger / smaller


def is_optimised(table: CaseTable, series: Series) -> bool:
    """Return whether the best plan of every case also has the best value of a series."""
    name = series.name
    if series.sense != table.series(name).sense:  # A limit may oppose the metric's own direction.
        return False
    if name in (FIGURE, GAIN, LATENCY_TIME):
        name = table.performances.figure_name or name
        if name not in table.measures:
            return True  # It is the objective in the field's unit, such as a bus bandwidth.

    # A metric `follows` the objectives whose optimum is also its own.
    follows = table.measures[name].follows if name in table.measures else ()
    return all(objective.name in (name, *follows) for objective in table.objectives)
