"""The bar chart of a study of named designs: a row per design, and in it a bar per method.

The rows keep the order of the study, and equal values are not merged. A bar is the mean over the
seeds, and a whisker spans their 5th to 95th percentile.
"""

from collections.abc import Mapping, Sequence
from typing import cast

import numpy as np
from matplotlib.axes import Axes
from matplotlib.text import Annotation

from planner.models.base.arrays import FloatArray
from planner.pictures import charts
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import COLOURS, INK, canvas
from planner.studies.definition.labels import capitalised
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.plots.bars import mark_baseline, wrapped
from planner.studies.presentation.plots.metric import PlottedMetric

MOST_DESIGNS = 40
LETTER_SHARE = 0.03
"""The share of the panel's width that a letter behind a bar needs."""


@guarded
def designs(metric: PlottedMetric, verdicts: Mapping[int, str]) -> Picture | None:
    """Return the plot, with the `verdicts` of some cases; `None` if the designs do not suit it."""
    table = metric.table
    axes = [axis for axis in table.axes if axis not in table.seed_axes] or table.axes
    design_axes = [axis for axis in axes if axis != "method"] or axes
    bar_axes = [axis for axis in axes if axis not in design_axes]
    drawn = [entry for entry in table if entry.number not in metric.omitted]
    rows = [grouped(entries, bar_axes) for entries in grouped(drawn, design_axes).values()]
    methods = list(grouped(drawn, bar_axes))
    if not axes or len(rows) > MOST_DESIGNS or len(methods) > len(COLOURS):
        return None

    first_cases = [next(iter(row.values()))[0].number for row in rows]
    names = [table.name_of(case, design_axes) for case in first_cases]
    bars = [[row.get(method, []) for row in rows] for method in methods]  # The seeds of each bar.
    spreads = np.array([list(map(metric.spread, of_method)) for of_method in bars])
    means, lows, highs = spreads.transpose(2, 0, 1)  # Each is [method, design].
    texts = [[_bar_text(metric, seeds, verdicts) for seeds in of_method] for of_method in bars]

    wrapped_names, lines_per_name = wrapped(names)
    lines_per_row = max(lines_per_name, round(len(methods) / charts.GROUP_HEIGHT))
    figure, (panel,) = canvas(rows=len(rows) * lines_per_row + 1)
    legend = [", ".join(method) for method in methods]
    charts.bars(panel, names, dict(zip(legend, means, strict=True)), metric.scale, texts=texts)
    panel.set_yticks(range(len(rows)), wrapped_names)

    if not bar_axes and (baseline := metric.baseline()):
        baseline_means = np.array([baseline.spread(seeds).mean for seeds in bars[0]])
        mark_baseline(panel, baseline_means, baseline.series.label)
    metric.mark_limit(panel.axvline)  # The 100 % line, if the metric is a utilisation.
    _draw_whiskers(panel, lows.ravel(), highs.ravel())

    headings = [method or metric.series.label for method in legend]
    table_rows = [
        {"case": name, **dict(zip(headings, cells, strict=True))}
        for name, *cells in zip(names, *texts, strict=True)
    ]
    titles = ", ".join(table.titles[axis] for axis in design_axes)
    title = f"{capitalised(metric.series.label)} by {titles}"
    return Picture("ranking", title, metric.caption("bar", axes), figure, table_rows)


def _bar_text(metric: PlottedMetric, seeds: Sequence[Entry], verdicts: Mapping[int, str]) -> str:
    """Return the value of a bar with its verdict, or why it has no value."""
    if not seeds:
        return ""

    mean = metric.spread(seeds).mean
    if np.isnan(mean) and not seeds[0].is_feasible:
        return seeds[0].status_words
    if np.isnan(mean) and seeds[0].missed_requirement:
        return seeds[0].missed_requirement
    verdict = verdicts.get(seeds[0].number)
    return f"{metric.text(mean)} ({verdict})" if verdict else metric.text(mean)


def _draw_whiskers(panel: Axes, lows: FloatArray, highs: FloatArray) -> None:
    """Draw the whiskers, and put each bar's text behind its whisker."""
    centres = []
    annotations = cast("Sequence[Annotation]", panel.texts)
    for annotation, high in zip(annotations, highs, strict=True):
        _, centre = annotation.xy
        annotation.xy = (np.fmax(high, 0), centre)
        centres.append(centre)

    if (has_range := lows < highs).any():
        panel.errorbar(
            lows[has_range],
            np.array(centres)[has_range],
            xerr=[np.zeros(has_range.sum()), (highs - lows)[has_range]],
            fmt="none",
            color=INK,
            linewidth=1,
            capsize=3,
            label="5th to 95th percentile of seeds",
        )

    # Each text must end inside the panel.
    left, right = panel.get_xlim()
    letters = np.array([len(annotation.get_text()) for annotation in annotations])
    text_shares = np.minimum(LETTER_SHARE * letters, 0.6)
    needed = (np.fmax(highs, 0) - left) / (1 - text_shares)
    panel.set_xlim(left, max(right, left + needed.max(), 1.05 * panel.dataLim.x1))
