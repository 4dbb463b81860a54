"""Separates the warnings that could change a decision from the caveats of the cost model.

A predicted time is shown with its *likely range*, as in `7.9 s (likely 6.7 to 9.4 s)`. A *caveat*
is a warning that only explains this uncertainty. Short answers show only the range.
"""

from planner.models.base.evaluation import PlanWarning
from planner.models.base.readable import Aside
from planner.results.messages import UNVALIDATED, range_remark, warnings_of
from planner.results.outline import Row, under
from planner.results.performance import ADVISED, shown_warnings
from planner.results.records import ResultRecord
from planner.results.shown import time_range

IN_LIKELY_RANGE = (UNVALIDATED,)
"""Codes of the warnings that a likely range expresses. It says nothing about memory."""
_IN_ANSWER = (*IN_LIKELY_RANGE, "estimate-uncertain")
"""A sharding's answer also marks an unvalidated memory, which a study's table does not."""


def is_caveat(result: ResultRecord, warning: PlanWarning) -> bool:
    """Return whether a warning only explains an uncertainty that the answer shows."""
    return warning.code in _IN_ANSWER and time_range(result.metrics) is not None


def decisive_warnings(result: ResultRecord) -> list[PlanWarning]:
    """Return the warnings that a short answer shows below its table."""
    # The advice to use a baseline is left out too, because the headline gives it.
    return [
        warning
        for warning in shown_warnings(result)
        if warning.code != ADVISED and not is_caveat(result, warning)
    ]


def caveat_rows(result: ResultRecord) -> list[Row]:
    """Return the caveats, for `explain`, the report and the page."""
    texts = [str(warning) for warning in warnings_of(result) if is_caveat(result, warning)]
    texts.append(range_remark(result).strip())
    return under("accuracy", (Aside(text) for text in texts if text))
