"""Bar charts of a study: all cases in order, and their differences from a reference case.

Cases of one method with the same value, or without a plan for the same reason, form a *tie* and
share a bar. Each method's bars run from the worst to the best. If there are too many, those just
before the best are left out.

`metric.values` has the value of each case by its number, or NaN. A *scale* is the label and the
unit of a plot's axis.
"""

import textwrap
from collections.abc import Callable, Mapping, Sequence

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.arrays import FloatArray
from planner.models.base.readable import counted
from planner.pictures import charts
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import BLUE, GREY, RED, SHARE, canvas, short, text
from planner.studies.definition.labels import capitalised
from planner.studies.presentation.differences import difference_columns, reference_cases
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.naming import named
from planner.studies.presentation.plots.metric import PlottedMetric, caveats, why_no_value

MOST_BARS = 16
"""The methods share this many bars, but each gets at least two."""

Tie = list[Entry]


@guarded
def ranking(metric: PlottedMetric) -> Picture:
    """Plot all cases in order: as bars if they are few, or else as a curve for each method."""
    title = f"{capitalised(metric.series.label)} of all cases"
    ties_by_method = _ties_by_method(metric, metric.values)
    shown_ties = _ties_with_bars(ties_by_method)
    tie_count = sum(map(len, ties_by_method.values()))

    def words(case: int) -> str:
        return metric.text(metric.values[case])

    if len(shown_ties) == tie_count:  # Every tie gets a bar.
        return _bars(
            metric,
            metric.values,
            metric.scale,
            words,
            kind="ranking",
            title=title,
            caption=metric.caption("bar", metric.table.axes),
        )

    values_by_method = {
        method: metric.values[[entry.number for tie in ties for entry in tie]]
        for method, ties in ties_by_method.items()
    }
    figure, (axes,) = canvas()
    charts.sorted_curves(axes, values_by_method, "cases, sorted", metric.scale)
    metric.mark_limit(axes.axhline)  # The 100 % line, if the metric is a utilisation.
    rows = _table_rows(metric, shown_ties, metric.scale, words)
    return Picture("ranking", title, metric.caption("step", metric.table.axes), figure, rows)


@guarded
def difference(metric: PlottedMetric) -> Picture | None:
    """Plot the change of each case from its reference; `None` if they cannot be compared."""
    reference_name, references = reference_cases(metric.table, None)
    if not all(map(metric.table.are_comparable, range(len(references)), references)):
        return None
    reference_values = np.array(
        [np.nan if case is None else metric.values[case] for case in references]
    )
    is_unchanged = np.isclose(metric.values, reference_values, rtol=1e-9, atol=0)
    change = np.where(is_unchanged, 0, metric.values - reference_values)
    if np.isnan(change).all():
        return None

    label, unit = metric.scale
    is_relative = (reference_values != 0).all()
    if is_relative:
        change = change / abs(reference_values)
        unit = SHARE
    _, relative = difference_columns(metric.table, metric.series, references)

    def words(case: int) -> str:
        return relative.text(case) if is_relative else text(change[case], unit=unit)

    loss = metric.series.sign * change  # `sign` is -1 where more is better.
    caption = (
        f"Compared with {reference_name}: {(loss > 0).sum():,} worse, "
        f"{(loss == 0).sum():,} the same, {(loss < 0).sum():,} better{caveats(metric.table)}."
    )
    scale = (f"change of {label}", unit)
    title = "Difference from the baseline"
    return _bars(metric, change, scale, words, kind="difference", title=title, caption=caption)


def _ties_by_method(metric: PlottedMetric, values: FloatArray) -> dict[str, list[Tie]]:
    """Return the ties of each method, from the worst. A case without a value is the worst."""
    costs = np.nan_to_num(metric.series.sign * values, nan=np.inf)
    drawn = (entry for entry in metric.table if entry.number not in metric.omitted)

    ties_by_method = {}
    for (method,), entries in grouped(drawn, ["method"]).items():
        by_outcome: dict[str, Tie] = {}
        for entry in sorted(entries, key=lambda entry: -costs[entry.number]):
            value = values[entry.number]
            outcome = why_no_value(entry) if np.isnan(value) else f"{value:.6g}"
            by_outcome.setdefault(outcome, []).append(entry)
        ties_by_method[method] = list(by_outcome.values())
    return ties_by_method


def _ties_with_bars(ties_by_method: Mapping[str, list[Tie]]) -> list[Tie]:
    """Return the worst ties of each method and its best one, as many as there are bars."""
    bars_per_method = max(MOST_BARS // len(ties_by_method), 2)
    selected = []
    for ties in ties_by_method.values():
        if len(ties) <= bars_per_method:
            selected += ties
        else:
            selected += [*ties[: bars_per_method - 1], ties[-1]]
    return selected


def _table_rows(
    metric: PlottedMetric, ties: Sequence[Tie], scale: charts.Scale, words: Callable[[int], str]
) -> list[dict[str, str]]:
    """Return the name, the value and the size of each tie, for the table below the plot."""
    heading, _ = scale
    rows = []
    for tie in ties:
        first = tie[0]
        value = words(first.number)
        if np.isnan(metric.values[first.number]):
            value = why_no_value(first) or value
        rows.append({"case": _name(metric, tie), heading: value, "equal cases": text(len(tie))})
    return rows


def _name(metric: PlottedMetric, tie: Tie) -> str:
    """Return the name of a tie: that of its first case, or of all if only the failure varies."""
    table = metric.table
    if len(table.axes) != 1 or not table.lists_failures(table.axes[0]):
        return table.name_of(tie[0].number)
    return named(table, [entry.number for entry in tie], table.axes)


def _bars(
    metric: PlottedMetric,
    values: FloatArray,
    scale: charts.Scale,
    words: Callable[[int], str],
    *,
    kind: str,
    title: str,
    caption: str,
) -> Picture:
    """Draw `values` and their `words` by case number; the `kind` is `ranking` or `difference`."""
    ties = _ties_with_bars(_ties_by_method(metric, values))
    rows = _table_rows(metric, ties, scale, words)
    first_cases = [tie[0].number for tie in ties]
    lengths = values[first_cases]
    colours = [BLUE] * len(ties)
    if kind == "difference":  # A change for the worse is red.
        colours = [RED if metric.series.sign * length > 0 else BLUE for length in lengths]

    value_heading, _ = scale
    texts = [_bar_text(row[value_heading], tie) for row, tie in zip(rows, ties, strict=True)]

    # Every bar gets the height of the name with the most lines.
    names = [row["case"] for row in rows]
    wrapped_names, lines_per_bar = wrapped(names)
    figure, (axes,) = canvas(rows=len(ties) * lines_per_bar + 1)
    charts.bars(axes, names, lengths, scale, colours=colours, texts=[texts])
    axes.set_yticks(range(len(ties)), wrapped_names)

    if kind == "ranking":
        if baseline := metric.baseline():
            mark_baseline(axes, baseline.values[first_cases], baseline.series.label)
        metric.mark_limit(axes.axvline)  # The 100 % line, if the metric is a utilisation.
        _, right = axes.get_xlim()
        axes.set_xlim(right=max(right, 1.05 * axes.dataLim.x1))
    if any(len(tie) > 1 for tie in ties):  # The longer texts need a wider panel.
        left, right = axes.get_xlim()
        axes.set_xlim(left, right + 0.5 * (right - left))

    case_count = len(metric.table) - len(metric.omitted)
    if left_out := case_count - sum(map(len, ties)):
        axes.set_title(f"{counted(left_out, 'case')} in between not shown")
    return Picture(kind, title, caption, figure, rows)


def wrapped(names: Sequence[str]) -> tuple[list[str], int]:
    """Return the names of some bars broken into lines, and the most lines that one has."""
    texts = [textwrap.fill(short(name, max_length=64), width=28) for name in names]
    return texts, max(each.count("\n") + 1 for each in texts)


def mark_baseline(axes: Axes, values: FloatArray, label: str) -> None:
    """Draw the baseline as a thin bar below each bar, so that it stays clear of the bar's text."""
    height = (1 - charts.GROUP_HEIGHT) / 2
    centres = np.arange(len(values)) + (charts.GROUP_HEIGHT + height) / 2
    axes.barh(centres, np.nan_to_num(values), height, color=GREY, label=label)


def _bar_text(value: str, tie: Tie) -> str:
    """Return the value of a bar, with the number of its cases if it has several."""
    return f"{value} ({len(tie):,} cases)" if len(tie) > 1 else value
