"""Times the contenders of a case, by the wall clock and in CPU time with child processes."""

import contextlib
import math
import os
import statistics
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Literal

import psutil

import planner as pl
from benchmarks.support.formatting import number
from planner.results.assessment import CLOSED, relative_gap

REPEATS = 5
"""Timed runs of a contender, after one that warms it up."""

PATIENCE = 3.0
"""Seconds of timed runs after which no more are begun. A first run this long is not repeated."""


@dataclass(frozen=True)
class Figure:
    """What one contender reached: its objective, the bound it can prove, anything worth telling."""

    objective: float | None
    bound: float | None = None
    """Re-checked without a solver."""
    note: str = ""
    word: float | None = None
    """A bound that only the contender's solver vouches for."""
    sense: Literal["min", "max"] = "min"
    """A case is maximised if one of its figures says so."""
    is_timed: bool = True
    """False where the time of the call means nothing, such as a loop of fixed duration."""

    @classmethod
    def of(cls, result: pl.Result, note: str = "") -> "Figure":
        """Return the figures of a result; a plan that breaks limits has no value."""
        sense = result.objective.sense if result.objective else "min"
        if result.violations:
            return cls(None, note="violates constraints", sense=sense)
        if result.bound_verified:
            return cls(result.value, result.bound, note, result.solver_bound, sense)
        return cls(result.value, result.checked_bound, note, result.bound, sense)

    @property
    def gaps(self) -> tuple[float, float]:
        """The gap to the best bound and to the re-checked one: 0 if closed, infinite if unknown."""
        gaps = (relative_gap(self.objective, each) for each in (self.bound, self.word))
        checked, word = (math.inf if gap is None else gap * (gap > CLOSED) for gap in gaps)
        return min(checked, word), checked

    @property
    def proof(self) -> str:
        """What is proved, and who vouches for it."""
        best, checked = self.gaps
        told = [
            f"{who}: {f'gap {number(100 * gap)} %' if gap else 'optimal'}"
            for gap, who in {best: "solver-reported", checked: "verified"}.items()
            if gap < math.inf
        ]
        return "; ".join(told) or "none"


@dataclass(frozen=True)
class Case:
    """One instance and its contenders; the first one is ours and gives the unit of ratios.

    Later ones whose name begins with "topoplan" are other settings of ours.
    """

    name: str
    size: str
    contenders: Mapping[str, Callable[[], Figure]]


@dataclass(frozen=True)
class Timing:
    """The timed runs of one contender."""

    figure: Figure
    """Of the last run."""
    seconds: tuple[float, ...]
    """Wall time of each run."""
    processor: float
    """Processor seconds per run: a mean, since those of other processes come in ticks of 10 ms."""

    @property
    def median(self) -> float:
        """Median wall time in seconds."""
        return statistics.median(self.seconds)


def measure(contender: Callable[[], Figure], repeats: int = REPEATS) -> Timing:
    """Warm a contender up, so that imports do not decide small cases; then time its runs."""
    first = _timed(contender, 1)
    return first if first.median >= PATIENCE or repeats < 1 else _timed(contender, repeats)


def _timed(contender: Callable[[], Figure], repeats: int) -> Timing:
    seconds: list[float] = []
    # Our own clock is read inside the walks over other processes, which take milliseconds.
    before = _descendants_seconds() + time.process_time()
    while len(seconds) < repeats and sum(seconds) < PATIENCE:
        start = time.perf_counter()
        figure = contender()
        seconds.append(time.perf_counter() - start)
    after = time.process_time() + _descendants_seconds()
    return Timing(figure, tuple(seconds), (after - before) / len(seconds))


def _descendants_seconds() -> float:
    """Return the processor time of the processes that this one started, ended or still running."""
    ended = os.times()
    seconds = ended.children_user + ended.children_system
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.NoSuchProcess):
            used = child.cpu_times()
            seconds += used.user + used.system + used.children_user + used.children_system
    return seconds
