"""The job or demand that changes most in a study, which the figure may hide.

The figure of concurrent jobs is the end of the last one, so it stays the same while another job
takes four times as long. An *item* is a job or a demand, and `job_times.wide` is a series of one.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from planner.models.base.measures import Itemised, split_item
from planner.studies.presentation.conclusion import Conclusion
from planner.studies.presentation.naming import sentence
from planner.studies.presentation.points import Point, relative_range, severity
from planner.studies.presentation.ranking import TIE_TOLERANCE, is_tie
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column
from planner.studies.presentation.table import CaseTable

MOST_NAMED_ITEMS = 3
"""A cell names this many rejected demands, and counts the others."""


def changed_items(table: CaseTable, main: Series) -> Iterator[Conclusion]:
    """Yield the conclusions that report a change of an item, from the widest range of values.

    Items that merely repeat the `main` series are left out.
    """
    candidates = _watched_series(table)
    ranges = {series.name: relative_range(_known(table, series)) for series in candidates}
    for series in sorted(candidates, key=lambda series: -ranges[series.name]):
        if ranges[series.name] <= TIE_TOLERANCE:
            return
        if series.unit == main.unit and _agree(table, series, main):
            continue

        # The values may differ only because a failure speeds the item up.
        conclusion = Conclusion(table, series)
        if not conclusion.is_unchanged:
            yield conclusion


def _watched_series(table: CaseTable) -> list[Series]:
    """Return the series of the items that the problem wants to be reported."""
    study = table.study
    watched = {
        name: measure.itemised.is_watched_on
        for name, measure in table.measures.items()
        if measure.itemised and measure.itemised.is_watched_on
    }
    if not watched:
        return []

    # The study keeps the instances of its first and last case; loading all would be slow.
    variants = (study._instance_of(table[case].variant) for case in (0, -1))
    instances = [instance for instance in variants if instance is not None]
    metrics = {name for name, is_watched in watched.items() if all(map(is_watched, instances))}
    return [series for metric in sorted(metrics) for series in _item_series(table, metric)]


def _item_series(table: CaseTable, metric: str) -> list[Series]:
    return [table.series(name) for name in table.metrics if name.startswith(f"{metric}.")]


def _known(table: CaseTable, series: Series) -> list[float]:
    """Return the values of the feasible cases."""
    values = (series.values[entry.number] for entry in table if entry.is_feasible)
    return [value for value in values if value is not None]


def _agree(table: CaseTable, series: Series, other: Series) -> bool:
    """Return whether two series have nearly the same value in each feasible case."""
    cases = [entry.number for entry in table if entry.is_feasible]
    pairs = ((series.values[case], other.values[case]) for case in cases)
    return all(None in pair or is_tie(*pair) for pair in pairs)


def _declaration(table: CaseTable, series: Series) -> tuple[str, str, Itemised | None]:
    """Return the metric and the item of a series, and how that metric is itemised."""
    metric, item = split_item(series.name, table.measures)
    return metric, item, table.measures[metric].itemised if item else None


def may_be_due_to_plans(table: CaseTable, series: Series) -> bool:
    """Return whether an item's change may come from the plans, and not from what the study varies.

    That is so if the plans optimise another item, and this one would not change if it ran alone.
    """
    metric, item, itemised = _declaration(table, series)
    if itemised is None or itemised.slowdown is None:
        return False
    if _agree(table, series, table.series(metric)):  # It is the worst item, and so is optimised.
        return False

    slowdowns = table.series(f"{itemised.slowdown}.{item}").values
    pairs = zip(series.values, slowdowns, strict=True)
    alone = [value / slowdown if value and slowdown else None for value, slowdown in pairs]
    conclusion = Conclusion(table, replace(series, values=alone))
    return bool(conclusion.points) and conclusion.is_unchanged


def unoptimised_note(table: CaseTable, series: Series) -> str:
    """Return the sentence on an item whose change `may_be_due_to_plans`."""
    values = _known(table, series)
    extent = f"from {series.quoted(min(values))} to {series.quoted(max(values))}"
    return sentence(
        f"the {series.label} differs between the cases, {extent}, but was not optimised"
    )


def item_column(table: CaseTable, series: Series) -> Column:
    """Return the column of an item; for zeros and ones, people read all items that have a zero."""
    metric, _, itemised = _declaration(table, series)
    if itemised is None or not itemised.if_zero:
        return series.column()

    zeros = _zero_items(table, metric)
    return replace(series.column(), label=itemised.if_zero, words=lambda case: _names(zeros(case)))


def loss_note(table: CaseTable, series: Series, main: Conclusion | None) -> str:
    """Return the items that are lost first along a numeric axis, or else in the worst case.

    It is empty unless the series consists of zeros and ones, and each point is a single case.
    """
    metric, _, itemised = _declaration(table, series)
    if itemised is None or not itemised.if_zero or table.seed_axes:
        return ""
    if main is None or not main.points:
        return ""

    axis = next(iter(main.sweeps), "")
    is_sweep = bool(axis) and table.is_numeric(axis) and not table.intact_labels
    if is_sweep:
        points = _from_better_end(table, axis, main.sweeps[axis])
        reference = points[0]
    else:
        points = sorted(main.points, key=severity, reverse=True)
        reference = min(points, key=lambda point: (not point.is_intact, severity(point)))

    zeros = _zero_items(table, metric)
    never_had = set(zeros(reference.case))
    for point in points:
        lost = [f"`{name}`" for name in zeros(point.case) if name not in never_had]
        if not lost:
            continue

        subject = f"{itemised.noun} {lost[0]} is"
        if len(lost) > 1:
            subject = f"{itemised.noun}s {_names(lost)} are"
        clause = f"{subject} {itemised.if_zero} with {table.name_of(point.case, main.axes)}"
        return sentence(f"at the first loss, {clause}" if is_sweep else clause)
    return ""


def _from_better_end(table: CaseTable, axis: str, sweep: Sequence[Point]) -> list[Point]:
    """Return the points along a numeric axis, starting at the end with the better value."""
    positions = table.axis_series(axis).values
    points = sorted(sweep, key=lambda point: positions[point.case])
    return points[::-1] if points[-1].cost < points[0].cost else points


def _zero_items(table: CaseTable, metric: str) -> Callable[[int], list[str]]:
    """Return a function that lists the items with a zero in a case."""
    # The items that are zero only in some cases come first.
    all_series = _item_series(table, metric)
    all_series.sort(key=lambda each: not any(_known(table, each)))

    itemised = table.measures[metric].itemised
    captions = table.captions(itemised) if itemised else {}

    def zeros(case: int) -> list[str]:
        names = [
            each.name.removeprefix(f"{metric}.") for each in all_series if each.values[case] == 0
        ]
        return [captions.get(name, name) for name in names]

    return zeros


def _names(items: Sequence[str]) -> str:
    text = ", ".join(items[:MOST_NAMED_ITEMS])
    if len(items) > MOST_NAMED_ITEMS:
        text += f" and {len(items) - MOST_NAMED_ITEMS:,} more"
    return text
