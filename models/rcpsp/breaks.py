"""Working-time arithmetic for resources with breaks (Kreter, Schutt, Stuckey 2017).

An activity works in the periods in which all its resources work, and keeps them while it pauses.
This set of periods is its *shift*.

Breaks can recur for ever, so a shift is stored as a finite pattern: an irregular beginning, which
holds all single breaks and holidays, and then one *cycle* that repeats. With W for work:

    W W . . W   W W .   W W .   ...
    beginning   cycle   cycle

A query about a later time removes whole cycles, looks the rest up in the pattern, and adds the
cycles back.
"""

import functools
import math
from collections.abc import Iterable
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.rcpsp.calendar import Calendar
from planner.models.rcpsp.fields import Fields, Resource


class Shift:
    """The periods in which some resources all work.

    `works` marks them in the pattern, whose last `cycle` periods repeat for ever.

    The methods take an integer or an array of integers. They write max(x, 0) as `(x > 0) * x`,
    which works for both and keeps a Python integer a Python integer.
    """

    def __init__(self, works: NDArray[np.bool_], cycle: int) -> None:
        self.cycle = cycle
        self.cycles_begin = len(works) - cycle
        """The period in which the first cycle begins."""
        self.work_per_cycle = int(works[self.cycles_begin :].sum())
        """Working periods in a cycle; 0 if work stops for good after the beginning."""
        self._work_in_beginning = int(works[: self.cycles_begin].sum())

        self._worked_before = np.concatenate([[0], np.cumsum(works)])
        """By time, the number of working periods before it."""
        self._working_periods = np.append(np.flatnonzero(works), len(works))
        """The working periods of the pattern, and then the first period after the pattern."""

    def worked(self, time: Any) -> Any:
        """Return the number of working periods before a time."""
        since_beginning = time - self.cycles_begin
        cycles = (since_beginning > 0) * since_beginning // self.cycle
        return (
            _lookup(self._worked_before, time - cycles * self.cycle) + cycles * self.work_per_cycle
        )

    def nth_working_period(self, number: Any) -> Any:
        """Return the working period with this number, counted from 0.

        If work stops for good, the periods after the pattern stand in for those that never come.
        Valid plans do not reach them, because they respect `last_start`.
        """
        since_beginning = number - self._work_in_beginning
        excess = (since_beginning > 0) * since_beginning
        if not self.work_per_cycle:
            return _lookup(self._working_periods, number - excess) + excess

        cycles = excess // self.work_per_cycle
        in_pattern = _lookup(self._working_periods, number - cycles * self.work_per_cycle)
        return in_pattern + cycles * self.cycle

    def end(self, start: Any, duration: int) -> Any:
        """Return when `duration` periods of work, at least 1, are done if they begin at `start`."""
        return self.nth_working_period(self.worked(start) + duration - 1) + 1

    def last_start(self, duration: int, *, pauses: bool) -> float:
        """Return the last period in which work of `duration` periods, at least 1, can start.

        With `pauses`, the work may be interrupted by breaks; otherwise it must fit between two.

        The result is infinite if the work fits into the cycles, and -1 if it fits nowhere.
        """
        needed_stretch = 1 if pauses else duration
        if self.longest_stretch >= needed_stretch:
            return math.inf

        # Work that may pause fits any cycle with a working period, so here the cycles have none.
        if pauses:
            if duration > self._work_in_beginning:
                return -1
            return int(self.nth_working_period(self._work_in_beginning - duration))

        # Entry t counts the working periods in [t, t + duration).
        work_in_window = self._worked_before[duration:] - self._worked_before[:-duration]
        return int(np.flatnonzero(work_in_window == duration).max(initial=-1))

    @functools.cached_property
    def longest_stretch(self) -> float:
        """The most consecutive working periods in the cycles; infinite if they have no break."""
        # These are the periods without work in one cycle, counted from its start.
        periods_off = np.flatnonzero(np.diff(self._worked_before[self.cycles_begin :]) == 0)
        if not len(periods_off):
            return math.inf

        # The last stretch of a cycle lasts until the first break of the next cycle.
        spacing = np.diff(periods_off, append=periods_off[0] + self.cycle)
        return int(spacing.max()) - 1


def _lookup(table: NDArray[Any], index: Any) -> Any:
    """Index a table; an `int` gives an `int`, as numpy's scalars add several times more slowly."""
    return table.item(index) if type(index) is int else table[index]


def extent(instance: Fields) -> tuple[int, int]:
    """Return the lengths of the beginning and of the cycle, which all shifts share."""
    # A break lasts from `begin` until before `end`, and recurs after `every` periods, if given.
    breaks = [break_ for resource in instance.resources for break_ in resource.breaks]
    beginning = max((break_.end for break_ in breaks), default=0)
    cycle = math.lcm(*{break_.every or 1 for break_ in breaks})

    # A day off is either a date, or the name of a weekday, which has only letters. `regular_from`
    # returns a period after all dates and holidays, and `per_week` is the periods in a week.
    days_off = [day for resource in instance.resources for day in resource.days_off]
    if days_off and instance.calendar is not None:
        beginning = max(beginning, instance.calendar.regular_from(days_off))
        if any(day.isalpha() for day in days_off):
            cycle = math.lcm(cycle, instance.calendar.per_week)
    return beginning, cycle


class Shifts:
    """The shifts of an instance, cached by their set of resources."""

    def __init__(self, instance: Fields) -> None:
        beginning, self._cycle = extent(instance)
        self._cache: dict[frozenset[str], Shift] = {}
        self._is_off = {
            resource.name: _periods_off(resource, instance.calendar, beginning + self._cycle)
            for resource in instance.resources
            if resource.has_breaks
        }

    def of(self, resources: Iterable[str]) -> Shift | None:
        """Return when all these resources work, or `None` if none of them has breaks."""
        with_breaks = frozenset(name for name in resources if name in self._is_off)
        if not with_breaks:
            return None

        if with_breaks not in self._cache:
            any_is_off = np.logical_or.reduce([self._is_off[name] for name in with_breaks])
            self._cache[with_breaks] = Shift(~any_is_off, self._cycle)
        return self._cache[with_breaks]


def _periods_off(resource: Resource, calendar: Calendar | None, periods: int) -> NDArray[np.bool_]:
    """Return whether a resource is off in each of the first `periods` periods."""
    times = np.arange(periods)
    is_off = np.zeros(periods, bool)
    for break_ in resource.breaks:
        if break_.every is None:
            is_off[break_.begin : break_.end] = True
        else:
            since_begin = times[: periods - break_.begin]
            is_off[break_.begin :] |= since_begin % break_.every < break_.end - break_.begin

    if resource.days_off and calendar is not None:
        is_off |= calendar.is_off(resource.days_off, times)
    return is_off
