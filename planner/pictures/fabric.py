"""Plots of a switched fabric under a routing and its baseline, with one panel for each.

On two tiers they show the *lateness* of each pair of leaf and spine: the busy time of its busiest
link, divided by the lower bound on the step's time. A small fabric is drawn as wiring, and a large
one as a matrix. A fat-tree, or a fabric with parallel planes, gets the sorted loads of each tier.

A `Comparison` covers one step of the workload. Its `routings` are the baseline, if there is one,
and then the plan. Each has `links`, whose `time` is load over rate, and NaN for a failed link.
"""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from planner.models.base.arrays import FloatArray
from planner.pictures import charts, network
from planner.pictures.link_loads import Comparison
from planner.pictures.picture import Picture, guarded
from planner.pictures.step_links import Links
from planner.pictures.style import AMOUNTS, INK, RED, SHARE, SKY, canvas, sentences, short, text

LATE = 1.05
"""The lateness from which a link counts as late."""
MIN_SCALE_END = 1.5
"""Scales reach at least to this lateness, so that a slight delay does not look severe."""
MAX_NAMED_SWITCHES = 8
MAX_LETTERS_IN_ROW = 24
"""If the names of a tier's switches have more letters in all, they are written vertically."""
MAX_MARKED_FAILURES = 200
"""With more failed links, a matrix only leaves their cells empty."""
TIER_NAMES = {2: "NIC and leaf", 3: "leaf and spine", 4: "spine and core"}
"""A tier is recognised by the number of axes of its array of link rates: [host, plane],
[leaf, spine, lane] or [pod, spine, link, plane]. Lanes are parallel links."""


@guarded
def wiring(compared: Comparison) -> Picture:
    """Return the leaves and the spines as two rows, joined by lines that show their lateness."""
    labels = compared.plan.links.labels  # `labels.ends` are the names of the leaves.
    lateness = _lateness(compared)
    _, leaves, spines = lateness.shape
    scale_end = max(np.nanmax(lateness), MIN_SCALE_END)

    segments = _leaf_to_spine_segments(leaves, spines)

    figure, panels = _panels(compared, 2.5)
    for axes, ratio in zip(panels, lateness.reshape(len(panels), -1), strict=True):
        is_late = ratio >= LATE
        widths = np.interp(ratio[is_late], (LATE, scale_end), (0.9, 3))
        network.mark(axes, segments[(ratio > 0) & ~is_late], color=SKY, lw=0.7, label="in time")
        network.mark(axes, segments[is_late], color=RED, lw=widths, label="late (wider is later)")
        network.mark(axes, segments[ratio == 0], **network.UNUSED)
        network.mark(axes, segments[np.isnan(ratio)], color=INK, ls="--", lw=1.8, label="failed")

        space_below = _draw_switches(axes, labels.ends, "leaf", is_above=False)
        space_above = _draw_switches(axes, labels.spines, "spine", is_above=True)
        axes.set(xlim=(-0.15, 1.04), ylim=(-space_below, 1 + space_above))
        axes.set_axis_off()
    return _late_links(compared, lateness, figure)


def _leaf_to_spine_segments(leaves: int, spines: int) -> FloatArray:
    """Return the lines [pair, end, (x, y)] from each leaf at y = 0 to each spine at y = 1."""
    leaf, spine = np.indices((leaves, spines)).reshape(2, -1)
    leaf_points = np.c_[(leaf + 0.5) / leaves, np.zeros(len(leaf))]
    spine_points = np.c_[(spine + 0.5) / spines, np.ones(len(leaf))]
    return np.asarray(np.stack([leaf_points, spine_points], axis=1))


def _draw_switches(axes: Axes, names: Sequence[str], tier: str, *, is_above: bool) -> float:
    """Draw a row of switches, and return the height that their names need."""
    xs = (np.arange(len(names)) + 0.5) / len(names)
    ys = np.full(len(names), 1.0 if is_above else 0.0)
    axes.plot(xs, ys, "s", color=INK, markersize=min(6, 100 / len(names)))

    # Names such as `leaf3` are reduced to their numbers.
    labels = [name.removeprefix(tier) for name in names]
    if not all(label.isdigit() for label in labels):
        labels = [short(name, 12) for name in names]
    letters = max(map(len, labels))
    is_vertical = letters * min(len(names), MAX_NAMED_SWITCHES) > MAX_LETTERS_IN_ROW

    label_y = 1.04 if is_above else -0.05
    alignment = "bottom" if is_above else "top"
    rotation = 90 if is_vertical else 0
    axes.text(-0.15, label_y, tier, va=alignment, size=9)
    stride = math.ceil(len(names) / MAX_NAMED_SWITCHES)
    for x, label in zip(xs[::stride], labels[::stride], strict=True):
        axes.text(x, label_y, label, ha="center", va=alignment, rotation=rotation, size=9)
    return 0.07 * letters if is_vertical else 0.14


@guarded
def matrices(compared: Comparison) -> Picture:
    """Return a heat map of the lateness by leaf and spine, with one colour for links in time."""
    labels = compared.plan.links.labels  # `labels.ends` are the names of the leaves.
    lateness = _lateness(compared)
    span = (LATE, max(np.nanmax(lateness), MIN_SCALE_END))
    in_time_colour = (SKY, 0.35)  # With its opacity.

    figure, panels = _panels(compared, 3.4, sharey=True)
    for axes, ratio in zip(panels, lateness, strict=True):
        charts.heat_map(
            axes,
            np.floor((100 * ratio).round(6)) / 100,  # Rounding up could make a link look late.
            rows=("", labels.ends),
            columns=("spine", [name.removeprefix("spine") for name in labels.spines]),
            amount=("late: busy time / lower bound", "1"),
            span=span,
            key=panels if axes is panels[-1] else False,  # One colour bar serves all panels.
            colours=AMOUNTS.with_extremes(under=in_time_colour),
        )
        axes.fill([], [], color=in_time_colour, linewidth=0, label="in time")  # For the legend.

        leaf, spine = np.nonzero(np.isnan(ratio))
        if 0 < len(leaf) <= MAX_MARKED_FAILURES:
            axes.plot(spine, leaf, "x", color=INK, mew=2, label="failed", clip_on=False)
    return _late_links(compared, lateness, figure)


def _lateness(compared: Comparison) -> FloatArray:
    """Return the lateness [routing, leaf, spine]; NaN where all links of a pair have failed."""
    direction_and_lane = (0, 3)  # The axes of `time` [direction, leaf, spine, lane].
    busy_times = [
        np.fmax.reduce(routing.links.time, axis=direction_and_lane) for routing in compared.routings
    ]
    return np.asarray(np.array(busy_times) / compared.bound).round(9)


def _late_links(compared: Comparison, lateness: FloatArray, figure: Figure) -> Picture:
    """Return the picture of a figure, with a caption that counts the late links."""
    of_plan = lateness[-1]
    counts = f"{(of_plan >= LATE).sum():,} of {np.isfinite(of_plan).sum():,} in the plan"
    if compared.baseline:
        of_baseline = lateness[0]
        counts += f", {(of_baseline >= LATE).sum():,} with {compared.baseline.name}"

    rule = f"Late links are busy at least {text(LATE - 1, SHARE)} longer than the lower bound"
    caption = sentences(f"{rule}: {counts}.", compared.scope)
    table = compared.plan.links.table()
    return Picture("fabric", "Links that delay the transfer", caption, figure, table)


@guarded
def tiers(compared: Comparison) -> Picture:
    """Return a curve of sorted link loads for each tier."""
    links = compared.plan.links
    scale = (links.quantity, links.unit)  # The name and the unit of `links.time`.
    highest = max(compared.bound, *(routing.links.max_time for routing in compared.routings))

    figure, panels = _panels(compared, 2.7, sharex=True, sharey=True)
    for axes, routing in zip(panels, compared.routings, strict=True):
        charts.sorted_curves(axes, _times_by_tier(routing.links), "links, busiest first", scale)
        charts.limit(axes, compared.bound, "lower bound")
        axes.set_ylim(0, 1.06 * highest)

    # The panels share their ticks, whose unit the last one has chosen.
    panels[0].set_ylabel(panels[-1].get_ylabel())
    panels[-1].label_outer()
    caption = sentences(compared.curves_sentence(), links.busiest_sentence(), compared.scope)
    return Picture("fabric", "Link loads by tier", caption, figure, links.table())


def _times_by_tier(links: Links) -> dict[str, FloatArray]:
    """Return the times of the links of each tier, in both directions."""
    routes = links.routes
    if routes is None:  # The fabric has only links between leaves and spines.
        return {"leaf and spine": links.time}

    # `routes.tiers` has two arrays of rates for each tier, up and then down. Here `links.time` is
    # flat, and the links of array i begin at its index `routes.tier_start[i]`.
    times = {}
    for up in range(0, len(routes.tiers), 2):
        rates = routes.tiers[up]
        if rates.any():
            start, end = routes.tier_start[up], routes.tier_start[up + 2]
            times[TIER_NAMES[rates.ndim]] = links.time[start:end]
    return times


def _panels(compared: Comparison, height: float, **shared: Any) -> tuple[Figure, list[Axes]]:
    """Return a panel for each routing, under its name, its time and its setting."""
    figure, panels = canvas(height, columns=len(compared.routings), **shared)
    for axes, routing in zip(panels, compared.routings, strict=True):
        total = compared.totals.get(routing.name)
        title = f"{routing.name}: {total}" if total else routing.name
        axes.set_title(title, weight="bold", size=11, pad=20)

        subtitle = axes.annotate(
            routing.setting,
            xy=(0, 1),
            xycoords="axes fraction",
            xytext=(0, 7),
            textcoords="offset points",
        )
        subtitle.set_in_layout(False)  # A long subtitle must not change the width of its panel.
    return figure, panels
