"""The plot of a decision: its goal against the first limited metric, such as cost against duration.

Each point is a *choice*: a group of cases that differ only in what the user cannot choose, such as
the seed. It has the number of its first case. `decision.known` lists the choices that have all
values, and `decision.chosen` is the winner, or `None`. A `Series` has a value for each case.

The limit is a dashed line, beyond which the panel is shaded. The winner has a ring, and error bars
if it is a prediction. A *study axis* is a varied parameter; one labels the points, and the others
divide them into groups with a marker each.
"""

import math
from collections.abc import Collection, Mapping, Sequence

import numpy as np
from matplotlib.axes import Axes
from matplotlib.transforms import Bbox

from planner.models.base.arrays import FloatArray
from planner.pictures import charts
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import COLOURS, GREY, GROUND, INK, RED, canvas, short
from planner.studies.definition.labels import capitalised
from planner.studies.definition.values import magnitude
from planner.studies.presentation.decision import Decision
from planner.studies.presentation.limits import Limit
from planner.studies.presentation.naming import named
from planner.studies.presentation.plots.metric import NARROW, without_time
from planner.studies.presentation.series import Series

HEIGHT = 2.6
"""The height of the panel in inches."""
LOG_RATIO = 8
"""A scale whose values span more than this factor is logarithmic."""
MAX_LABEL_LENGTH = 20
LETTER_SIZE = np.array([0.024, 0.075])
"""Width and height that a letter of a label needs, as shares of the panel."""
MARKER_SIZE = np.array([0.02, 0.03])
"""The same for a point."""
GAP = 0.025
"""The distance of a label from its point, as a share of the panel."""
CLEARANCE = np.array([GAP, 3 * GAP])
"""The box around a point that other points' labels avoid, so that none is read as its own."""


@guarded
def trade_off(decision: Decision) -> Picture | None:
    """Return the plot with the limit drawn and the choice marked; `None` without a trade-off."""
    table = decision.cases
    y = decision.goal
    limit = next((limit for limit in decision.limits if limit.series.name != y.name), None)
    x = limit.series if limit else decision.figure
    # A series is called `objective` if it mixes different objectives, which cannot share a scale.
    if not decision.known or x.label in (y.label, "objective"):
        return None

    points = np.array([x.values, y.values], float).T  # [cases, 2]
    label_axis = _label_axis(decision)
    timeless = without_time(table, x) | without_time(table, y)
    idle = [each for each in decision.known if _has_any(decision, each, timeless)]
    drawn = [choice for choice in decision.known if choice not in idle]
    if not drawn:
        return None
    points[idle] = np.nan
    groups, labels = _groups_and_labels(decision, drawn, label_axis)
    remarks = []

    known_x, known_y = points[drawn].T
    log_scales = "x" if _is_logarithmic(x, known_x) else ""
    if _is_logarithmic(y, known_y):
        log_scales += "y"

    figure, (panel,) = canvas(HEIGHT, width=NARROW)
    curves = {name: (points[cases, 0], points[cases, 1]) for name, cases in groups.items()}
    charts.lines(panel, curves, (x.label, x.unit), (y.label, y.unit), log=log_scales)
    for index, line in enumerate(panel.lines):
        line.set(linestyle="", marker=charts.MARKERS[index % len(charts.MARKERS)])
    if baseline := _baseline(decision, x):
        baseline_x = np.array(baseline.values, float)[drawn]
        panel.plot(baseline_x, known_y, "D", color=GREY, fillstyle="none", label=baseline.label)

    if (chosen := decision.chosen) is not None:
        _draw_chosen(panel, decision, chosen, x)
        if any(x.deviations(chosen)) or any(y.deviations(chosen)):
            remarks.append("The bars show the likely range of the chosen one.")

    remarks += _mark_idle(panel, decision, idle)
    panel.margins(0.08, 0.12)
    if limit is not None:
        _draw_limit(panel, limit)
        remarks.append(f"Those in the shaded area do not {limit.text}.")
    _cross_out_other_misses(panel, decision, drawn, limit, points)
    # Only predictions have `errors`. Their error bar gives the scale, so they need no zero.
    if "y" not in log_scales and not y.errors:
        charts.from_zero(panel)

    _label_points(panel, decision, points, groups, labels)
    meaning = f"Each point is a {decision.noun}"
    if decision.choices.adverse_axes:
        meaning += " at its worst"
    if panel.texts:
        meaning += f"; labels give the {table.titles[label_axis]}"
    caption = " ".join([f"{meaning}.", *remarks])
    title = f"{capitalised(y.label)} against {x.label}"
    return Picture(name="trade-off", title=title, caption=caption, figure=figure)


def _draw_chosen(panel: Axes, decision: Decision, chosen: int, x: Series) -> None:
    y = decision.goal
    chosen_x, chosen_y = np.array([x.values[chosen], y.values[chosen]], float)
    name = f"chosen: {decision.name(chosen)}"
    panel.plot(chosen_x, chosen_y, "o", markersize=12, fillstyle="none", color=INK, label=name)

    # Matplotlib takes the deviations below and above a point as a column.
    x_error = np.reshape(x.deviations(chosen), (2, 1))
    y_error = np.reshape(y.deviations(chosen), (2, 1))
    if x_error.any() or y_error.any():
        panel.errorbar(
            chosen_x, chosen_y, xerr=x_error, yerr=y_error, color=GREY, linewidth=1, zorder=1
        )


def _has_any(decision: Decision, choice: int, cases: Collection[int]) -> bool:
    return any(entry.number in cases for entry in decision.choices.members[choice])


def _mark_idle(panel: Axes, decision: Decision, idle: Sequence[int]) -> list[str]:
    """Mark the choices whose plan does not run at the panel's edge; return a remark on them."""
    if not idle:
        return []

    goal = decision.goal
    if not without_time(decision.cases, goal):  # They still have a height.
        heights = [goal.values[choice] for choice in idle]
        (crosses,) = panel.plot(
            [1] * len(idle), heights, "X", transform=panel.get_yaxis_transform()
        )
        crosses.set(color=GREY, markersize=8, label="does not start", clip_on=False)
    names = named(decision.cases, idle, decision.axes)
    return [f"With {names}, the plan does not start, and so has no time."]


def _is_logarithmic(series: Series, values: FloatArray) -> bool:
    # Where more is better, a logarithm would squeeze the cases that matter.
    return series.sense == "min" and bool(0 < LOG_RATIO * values.min() < values.max())


def _label_axis(decision: Decision) -> str:
    """Return the axis that labels the points: a numeric one if the legend can hold the others."""
    table = decision.cases
    lengths = {axis: len(table.study.axes[axis]) for axis in decision.axes}

    def rank(axis: str) -> tuple[bool, int]:
        group_count = math.prod(lengths.values()) // lengths[axis]
        return table.is_numeric(axis) and group_count <= len(COLOURS), lengths[axis]

    return max(lengths, key=rank)


def _groups_and_labels(
    decision: Decision, drawn: list[int], label_axis: str
) -> tuple[dict[str, list[int]], dict[int, str]]:
    """Return the choices by their entry in the legend, and the label of each."""
    table = decision.cases
    other_axes = [axis for axis in decision.axes if axis != label_axis]
    groups: dict[str, list[int]] = {}
    labels = {}
    for choice in drawn:
        # Without other study axes, a value such as `64 H100` is split: its kind goes into the
        # legend, and its count labels the point. A quantity such as `64 GB`, which has a
        # `magnitude`, stays whole.
        value = table[choice].labels[label_axis]
        count, _, kind = value.partition(" ")
        if other_axes:
            group = table.name_of(choice, other_axes)
            label = short(value, max_length=MAX_LABEL_LENGTH)
        elif count.isdecimal() and not magnitude(value):
            group = kind
            label = count
        else:
            group = ""
            label = short(value, max_length=MAX_LABEL_LENGTH)

        groups.setdefault(group, []).append(choice)
        # If the axis is the goal, the height of a point already gives its value.
        labels[choice] = "" if label_axis == decision.goal.name else label

    # Groups that would have to share colours are merged into one.
    if len(groups) > len(COLOURS):
        groups = {"": drawn}
    return groups, labels


def _baseline(decision: Decision, series: Series) -> Series | None:
    """Return the values that the best baseline (current practice) has in a series, or `None`."""
    # A baseline is drawn at the height of its choice. So both must share the goal's value, such as
    # the number of spines. Each choice must also be a single case.
    table = decision.cases
    if not decision.is_fixed(decision.goal) or table.axes != decision.axes:
        return None

    baseline = table.performances.baseline_if_few(series)
    return baseline if baseline and any(baseline.values) else None


def _draw_limit(panel: Axes, limit: Limit) -> None:
    panel.axvline(limit.value, color=INK, linestyle="--", linewidth=1, label="limit")
    left, right = panel.set_xlim(panel.get_xlim())  # Fix the range, or the shade would widen it.
    # Where less is better (`min`), the limit is an upper one, so the right side violates it.
    edge = right if limit.series.sense == "min" else left
    panel.axvspan(limit.value, edge, color=GREY, alpha=0.15, lw=0)


def _cross_out_other_misses(
    panel: Axes, decision: Decision, drawn: Sequence[int], limit: Limit | None, points: FloatArray
) -> None:
    """Mark the choices outside the shade that cannot win, since they would seem to."""
    unshaded = {tuple(points[choice]) for choice in drawn if not limit or limit.excess(choice) <= 0}
    eligible = {tuple(points[choice]) for choice in decision.eligible}
    if missing := sorted(unshaded - eligible):
        x, y = np.transpose(missing)
        label = "misses another requirement" if limit else "misses a requirement"
        panel.plot(x, y, "x", color=RED, markersize=8, label=label)


def _label_points(
    panel: Axes,
    decision: Decision,
    points: FloatArray,
    groups: Mapping[str, Sequence[int]],
    labels: Mapping[int, str],
) -> None:
    """Label the points greedily; skip a label that could be read as that of another point."""
    # The group of the winner, or else of the choice closest to the limits, has priority.
    focus = decision.closest if decision.chosen is None else decision.chosen
    focus_group = next((choices for choices in groups.values() if focus in choices), ())

    panel.autoscale_view()
    positions = (panel.transScale + panel.transLimits).transform(points)  # As shares of the panel.
    written: list[Bbox] = []
    labelled = {decision.chosen}  # The legend names the winner.
    for choice in (*focus_group, *labels):
        # Points that touch get one label together.
        is_touching = (abs(positions - positions[choice]) < MARKER_SIZE).all(axis=1)
        touching = set(np.flatnonzero(is_touching).tolist())
        if labelled & touching or not labels[choice]:
            continue

        others = [other for other in labels if labels[other] != labels[choice]]
        obstacles = [_box(positions[other], CLEARANCE) for other in set(others) - touching]
        obstacles += written
        if place := _free_place(positions[choice], labels[choice], obstacles):
            label, box = place
            labelled.add(choice)
            written.append(box)
            x, y = box.get_points().mean(axis=0)
            text = panel.text(x, y, label, ha="center", va="center")
            text.set(transform=panel.transAxes, bbox={"color": GROUND, "pad": 0})


def _free_place(
    position: FloatArray, label: str, obstacles: Sequence[Bbox]
) -> tuple[str, Bbox] | None:
    """Return a label and a free box for it; where one line is too wide, it gets two."""
    for text in dict.fromkeys([label, label.replace(" ", "\n", 1)]):
        for box in _label_boxes(position, text):
            if not box.count_overlaps(obstacles):
                return text, box
    return None


def _label_boxes(position: FloatArray, label: str) -> list[Bbox]:
    """Return the places for a label above and below its point, shifted to lie within the panel."""
    lines = label.splitlines()
    size = LETTER_SIZE * (max(map(len, lines)), len(lines))
    width, height = size
    x, y = position
    x = np.clip(x, width / 2 + GAP, 1 - width / 2)
    distance = height / 2 + GAP
    boxes = [_box(np.array([x, y + side * distance]), size) for side in (1, -1)]
    # One line may stick out at the top, but a second would cover the legend.
    return [box for box in boxes if box.y0 >= 0 and box.y1 <= 1 + LETTER_SIZE[1]]


def _box(centre: FloatArray, size: FloatArray) -> Bbox:
    return Bbox(np.array([centre - size / 2, centre + size / 2]))
