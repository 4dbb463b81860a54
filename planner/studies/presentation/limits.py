"""A limit of `choose`, and the margin by which a predicted value meets it."""

from dataclasses import dataclass

from planner.models.costs.uncertainty import RANGE_COVERAGE
from planner.studies.definition.figures import BASELINE, FIGURE, GAIN
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable

ONE_SIDED = 10
"""Up to 0.2.0, a limit applied to the end of a range only if its sides had at least this ratio."""


@dataclass(frozen=True, slots=True)
class Limit:
    """An upper limit on a series whose sense is `min`, or a lower limit; in its base unit."""

    series: Series
    value: float
    text: str
    """What a case must do, for example `finish within 30 days`."""
    is_relative: bool = False
    """Whether it derives from the best case, and so moves with the error of the predictions."""

    def excess(self, case: int, *, with_error: bool = False) -> float:
        """Return the relative violation; it is not positive if the case meets the limit."""
        return round(self.violation(self.series.values[case]) + with_error * self.margin(case), 9)

    def violation(self, value: float) -> float:
        """Return by which share of the limit a value misses it; it is not positive otherwise."""
        return self.series.sign * (value - self.value) / (abs(self.value) or 1)

    def is_only_checked(self, table: CaseTable) -> bool:
        """Return whether the solver ignored the limit, so that another plan may meet it."""
        name = self.series.name
        natural = table.series(name)
        is_axis = name in table.study.axes and name not in table.metrics
        if is_axis or name in (BASELINE, "seconds"):
            return False  # No plan changes these.
        if self.is_relative:
            return False  # It only ranks the plans that were found.
        if natural.sense == self.series.sense and _is_optimised(table, name):
            return False

        side = "at_most" if self.series.sense == "min" else "at_least"
        field = table.measures[name].limit_field if name in table.measures else None
        if field is None or field.side != side:
            return True
        # A feasible plan beyond the limit shows that its case could not have the field.
        values = [natural.values[entry.number] for entry in table if entry.holds]
        return any(round(self.violation(x), 9) > 0 for x in values if x is not None)

    def under_practice(self, table: CaseTable, case: int) -> float | None:
        """Return the limited value of a case under current practice, where that has one."""
        table.performances.compare([case] if table.performances.has_baseline(self.series) else ())
        return table.performances.value_under_practice(self.series, case)

    def margin(self, case: int, *, is_adverse: bool = True) -> float:
        """Return by how much `excess` may rise within the likely range, or else fall."""
        below, above = self.series.deviations(case)
        error = above if is_adverse == (self.series.sense == "min") else below
        return 0.0 if self.is_relative else error / (abs(self.value) or 1)

    def is_doubtful(self, case: int) -> bool:
        """Return whether a case misses the limit at the adverse end of its likely range."""
        metrics = self.series.metrics[case] if self.series.metrics else {}
        is_one_sided = self.margin(case) > ONE_SIDED * self.margin(case, is_adverse=False)
        # A case that an earlier release stored keeps the rule of that release.
        uses_range = RANGE_COVERAGE in metrics or is_one_sided
        return uses_range and self.excess(case, with_error=True) > 0


def _is_optimised(table: CaseTable, name: str) -> bool:
    """Return whether the best plan of every case also has the best value of a series."""
    if name in (FIGURE, GAIN):
        name = table.performances.figure_name or name
        if name not in table.measures:
            return True  # It is the objective in the field's unit, such as a bus bandwidth.
    follows = table.measures[name].follows if name in table.measures else ()
    return all(each.name in (name, *follows) for each in table.objectives)
