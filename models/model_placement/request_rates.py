"""The order of the requests in a trace, and each model's request rate.

A model's rate is its number of requests, divided by the time from the trace's first request to its
last. A rate that the user gives takes precedence.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.sidecar import Sidecar
from planner.models.model_placement.trace import read_trace

MAX_TRACE_SECONDS = 1e11
"""A later time stamp, after the year 5000, must be in a smaller unit than seconds."""


def read_requests(
    trace: Sidecar, model_names: list[str], given_rate: FloatArray
) -> tuple[IntArray, FloatArray]:
    """Return the model of each request in time order, and the rates; raises `RowError`.

    A rate that is NaN in `given_rate` is counted in the trace.
    """
    rows, time = read_trace(trace)
    index_of = {name: index for index, name in enumerate(model_names)}
    requested_names = rows.columns["model"]
    requested = np.array([index_of.get(name, -1) for name in requested_names])

    if requested.min() < 0:
        row = int(requested.argmin())
        fix = "Add it to `models`, or remove its requests."
        raise rows.error("sidecar-table", row, f"there is no model `{requested_names[row]}`", fix)
    if time.max() > MAX_TRACE_SECONDS:
        row = int(time.argmax())
        fix = "Give the `unit` of the times next to `file`, such as `ms`."
        raise rows.error("sidecar-table", row, "the time is after the year 5000", fix)

    duration = np.ptp(time)
    lacks_rate = np.isnan(given_rate)
    if not duration and lacks_rate.any():
        raise rows.error("missing-key", None, "the trace spans no time", "Give every `rate`.")

    counted_rate = np.bincount(requested, minlength=len(model_names)) / (duration or 1.0)
    rate = np.where(lacks_rate, counted_rate, given_rate)
    return requested[np.argsort(time, kind="stable")], rate
