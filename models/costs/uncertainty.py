"""Prediction intervals for step times: the narrowest that hold 80 % of the published runs.

`benchmarks/_training_ranges.py` derives the constants. Stored results depend on them.
"""

import math
from typing import NamedTuple

from planner.models.base.measures import Measure

ERRORS_BELOW, ERRORS_ABOVE = 1.40, 1.48
"""The ends of log(measured / predicted), in expected errors, for runs held out of the fit."""
FASTEST_UNVALIDATED, SLOWEST_UNVALIDATED = 0.98, 1.77
"""The ends of measured / predicted for runs on mixed clusters, older GPUs and TCP."""
MEASURED_ERROR, SCALED_ERROR = 0.015, 0.075
"""The expected errors of a plan that has run, and of one scaled by trials of its model on its
network; see `benchmarks/training_trials.py`."""

RANGE_METRICS = {
    "time_ratio_low": Measure(meaning="Lower end of the 80 % range of measured / predicted time."),
    "time_ratio_high": Measure(meaning="Upper end of that range; also for durations and costs."),
}


class TimeRange(NamedTuple):
    """The likely range of a measured time, in multiples of the predicted one."""

    low: float
    high: float

    @classmethod
    def of(cls, error: float, *, is_validated: bool = True) -> "TimeRange":
        """Return the range of a prediction with this expected error."""
        low, high = math.exp(-ERRORS_BELOW * error), math.exp(ERRORS_ABOVE * error)
        if not is_validated:
            low, high = FASTEST_UNVALIDATED, max(high, SLOWEST_UNVALIDATED)
        return cls(low, high)

    def metrics(self) -> dict[str, float]:
        """Return the `RANGE_METRICS`."""
        return dict(zip(RANGE_METRICS, self, strict=True))
