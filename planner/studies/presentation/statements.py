"""What a metric does along one axis, in at most two values.

bus bandwidth rises from 167 GB/s with 4 spines to 311 GB/s with 8 or 16 spines
the worst failure, ams - lon, takes the max utilisation from 22.2 % to 75 % with replanning
"""

from collections.abc import Sequence
from typing import NamedTuple

from planner.studies.definition.figures import RUNNING
from planner.studies.presentation.naming import named
from planner.studies.presentation.points import Point, is_flat, severity, ties, worst_points
from planner.studies.presentation.ranking import TIE_TOLERANCE, is_tie
from planner.studies.presentation.series import Series
from planner.studies.presentation.table import CaseTable


class Statement(NamedTuple):
    """A clause, a form of it for a headline that would be too long, and the values in it."""

    full: str = ""
    brief: str = ""
    stated: Sequence[Point] = ()


def on_sweep(
    table: CaseTable, series: Series, points: Sequence[Point], axis: str, fixed_axes: Sequence[str]
) -> Statement:
    """State the extremes of some points that differ only in a design axis."""
    is_numeric = table.is_numeric(axis)
    if is_numeric:
        positions = table.axis_series(axis).values
        points = sorted(points, key=lambda point: positions[point.case])
    best = min(points, key=lambda point: point.cost)
    worst = max(points, key=lambda point: point.cost)

    def with_name(point: Point, *, is_titled: bool) -> str:
        tied = ties(point, points)
        if not is_flat(points):  # A value between the two belongs to only one of them.
            tied = [each for each in tied if point is best or not is_tie(each.value, best.value)]
        names = named(table, [each.case for each in tied], [axis], is_titled=is_titled)
        is_exact = all(series.text(each.value) == series.text(point.value) for each in tied)
        text = f"{_value(series, point)} with {names}"
        return text if is_exact else f"about {text}"

    if is_flat(points):
        stated = [best]
        text = f"{_subject(table, series)} is {with_name(best, is_titled=True)}"
    else:
        trend = _trend(points) if is_numeric else None
        stated = sorted([worst, best], key=points.index) if trend else [worst, best]
        start = with_name(stated[0], is_titled=True)
        end = with_name(stated[1], is_titled=False)
        if trend or len(points) > 2:
            text = f"{_subject(table, series)} {trend or 'ranges'} from {start} to {end}"
        else:
            text = f"{_subject(table, series)} is {start} and {end}"

    if axis in table.performances.incomparable and len(points) > 1:
        text += ", but these cases are not comparable"
    if not best.is_intact:
        replanning = "" if series.name == RUNNING else " and replanning"
        text = f"after the worst failure{replanning}, {text}"
    if not fixed_axes:
        return Statement(text, text, stated)

    full = f"with {table.name_of(best.case, fixed_axes)}, {text}"
    brief = f"in one setting, {text}" if len(fixed_axes) > 1 else full
    return Statement(full, brief, stated)


def on_failures(
    table: CaseTable, series: Series, points: Sequence[Point], *, is_complete: bool
) -> Statement:
    """State the worst failure of one design; unless `is_complete`, some failures have no value."""
    subject = _subject(table, series)
    intact = next((point for point in points if point.is_intact), None)
    failed = [point for point in points if not point.is_intact]
    if not failed:
        text = f"{subject} is {_value(series, points[0])}"
        if table.intact_labels:
            text += " without a failure"
        return Statement(text, text, points)

    worst = max(failed, key=severity)
    replanning = "" if series.name == RUNNING else " with replanning"
    if intact and (severity(worst) < severity(intact) or ties(intact, [worst])):
        text = (
            f"{'no' if is_complete else 'no other'} failure worsens the {subject} of "
            f"{_value(series, intact)} by over {100 * TIE_TOLERANCE:g} %{replanning}"
        )
        return Statement(text, text, [intact])

    start = f" from {_value(series, intact)}" if intact else ""
    effect = f"takes the {subject}{start} to {_value(series, worst)}{replanning}"
    stated = [intact, worst] if intact else [worst]
    equal = worst_points(table, failed)
    if is_complete and len(equal) == len(failed) > 1:
        text = f"any of the {len(failed):,} failures {effect}"
        return Statement(text, text, stated)

    axes = [axis for axis in table.axes if table.lists_failures(axis)]
    name, *others = (" and ".join(table.label(axis, each.case) for axis in axes) for each in equal)
    if others:
        name += f" or {others[0]}" if len(others) == 1 else f" or {len(others):,} others"
    which = "the worst failure" if is_complete else "the next worst failure"
    return Statement(f"{which}, {name}, {effect}", f"{which} {effect}", stated)


def _trend(points: Sequence[Point]) -> str | None:
    """Return `rises` or `falls`, unless the values clearly do both."""
    lowest = highest = points[0].value
    trends = set()
    for point in points:
        lowest = min(lowest, point.value)
        highest = max(highest, point.value)
        if not is_tie(point.value, lowest):
            trends.add("rises")
        if not is_tie(point.value, highest):
            trends.add("falls")
    return trends.pop() if len(trends) == 1 else None


def _subject(table: CaseTable, series: Series) -> str:
    # Only the predictions of a cost model have expected errors.
    subject = f"predicted {series.label}" if series.errors else series.label
    averages_seeds = "seed" in table.axes and len(table.axes) > 1
    return f"{subject} (mean over seeds)" if averages_seeds else subject


def _value(series: Series, point: Point) -> str:
    text = series.text(point.value)
    return f"{text} ({point.note})" if point.note else text
