"""Separates the warnings that could change a decision from the caveats of the cost model."""

from planner.models.base.evaluation import PlanWarning
from planner.models.base.readable import Aside
from planner.results.messages import UNVALIDATED, range_remark, warnings_of
from planner.results.outline import Row, under
from planner.results.performance import ADVISED
from planner.results.records import ResultRecord
from planner.results.shown import time_range

_IN_LIKELY_RANGE = (UNVALIDATED, "estimate-uncertain", "gpu-partly-validated")
"""Codes of the warnings that a likely range expresses."""


def is_caveat(result: ResultRecord, warning: PlanWarning) -> bool:
    """Return whether a warning only tells why the likely range is as wide as it is."""
    return warning.code in _IN_LIKELY_RANGE and time_range(result.metrics) is not None


def decisive_warnings(result: ResultRecord) -> list[PlanWarning]:
    """Return the warnings that stand below the table; the sentence advises a baseline itself."""
    warnings = (each for each in warnings_of(result) if each.code != ADVISED)
    return [each for each in warnings if not is_caveat(result, each)]


def caveat_rows(result: ResultRecord) -> list[Row]:
    """Return the caveats, for `explain`, the report and the page."""
    texts = [str(each) for each in warnings_of(result) if is_caveat(result, each)]
    texts.append(range_remark(result).strip())
    return under("accuracy", (Aside(text) for text in texts if text))
