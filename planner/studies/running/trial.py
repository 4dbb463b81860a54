"""Estimates the run time of a study by solving three of its cases."""

import statistics
import threading
from collections.abc import Sequence
from dataclasses import replace

from planner.models.base.errors import CapabilityError
from planner.studies.definition.cases import Case
from planner.studies.running.batch import Batch, Task
from planner.studies.running.local import attend

REPEAT_BELOW = 3
"""Mean seconds below which the loading of solvers may dominate, so that the trial is repeated."""


def seconds_per_case(batch: Batch, cases: Sequence[Case]) -> float:
    """Return the mean seconds of the first, the middle and the last case in a warm worker.

    Raises `CapabilityError` if none of them has an answer.
    """
    sample = dict.fromkeys(cases[index] for index in (0, len(cases) // 2, -1))
    batch = replace(batch, tasks=tuple(Task.for_case("", case) for case in sample))
    rows = list(attend(batch, threading.Event()))
    if all(row.has_failed for row in rows):
        raise CapabilityError(f"none of the sampled cases has an answer: {rows[0].message}")

    seconds = statistics.fmean(row.seconds for row in rows)
    if seconds < REPEAT_BELOW:
        seconds = statistics.fmean(row.seconds for row in attend(batch, threading.Event()))
    return seconds
