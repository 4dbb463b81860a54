"""Pictures of a routing: the load of each link, beside that under the baseline."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from planner.models.base.arrays import FloatArray
from planner.models.base.readable import counted
from planner.models.flow_splitting.evaluation import warnings
from planner.pictures import charts, network
from planner.pictures.link_loads import Comparison, Links, compared_loads
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import AMOUNTS, INK, RED, SHARE, SKY, canvas, sentences, short, text
from planner.results.result import Result

MOST_DRAWN = 128
"""Pairs of leaf and spine up to which single lines can be followed."""
MOST_NAMED = 8
"""Switches of a tier that are named."""
MOST_FAILED = 200
"""Failed links up to which a matrix marks them; more are only left empty."""
LATE = 1.05
"""A link's busy time over the lower bound, from which it is late."""
TIERS = {2: "NIC and leaf", 3: "leaf and spine", 4: "spine and core"}
"""By the dimensions of a tier's array of rates."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `fabric` or, for a graph that is small enough, `map`; then `loads`."""
    if (compared := compared_loads(result)) is None:
        return ()
    links = compared.plan.links
    if (graph := links.view.network) is not None:
        if not network.has_map(graph.nodes, len(graph.rate) // 2):
            return (_loads(compared),)
        draw = _map
    elif links.routes is not None:
        draw = _tiers
    # A drawing would join separate planes at their spines, which share only their numbers.
    elif links.load[0, ..., 0].size > MOST_DRAWN or links.view.is_striped:
        draw = _matrices
    else:
        draw = _wiring
    return draw(compared), _loads(compared)


def _panels(compared: Comparison, height: float, **shared: Any) -> tuple[Figure, list[Axes]]:
    """Return a panel for each routing, under its name, its time and its setting."""
    figure, panels = canvas(height, columns=len(compared.routings), **shared)
    for axes, routing in zip(panels, compared.routings, strict=True):
        total = compared.totals.get(routing.name)
        title = f"{routing.name}: {total}" if total else routing.name
        charts.heading(axes, title, routing.setting)
    return figure, panels


def _lateness(links: Links, bound: float) -> FloatArray:
    """Return busy time over the bound [leaf, spine], of the busiest lane and direction."""
    return np.asarray(np.fmax.reduce(links.time, axis=(0, 3)) / bound).round(9)


def _late_links(compared: Comparison, figure: Figure) -> Picture:
    ratios = np.array([_lateness(each.links, compared.bound) for each in compared.routings])
    late = (ratios >= LATE).sum(axis=(1, 2))
    counts = f"{late[-1]:,} of {np.isfinite(ratios[-1]).sum():,} in the plan"
    if compared.baseline:
        counts += f", {late[0]:,} with {compared.baseline.name}"
    rule = f"Late links are busy at least {text(LATE - 1, SHARE)} longer than the lower bound"
    caption = sentences(f"{rule}: {counts}.", compared.scope)
    table = compared.plan.links.table()
    return Picture("fabric", "Links that delay the transfer", caption, figure, table)


@guarded
def _wiring(compared: Comparison) -> Picture:
    labels = compared.plan.links.labels
    ratios = np.array([_lateness(each.links, compared.bound) for each in compared.routings])
    _, leaves, spines = ratios.shape
    leaf, spine = np.indices((leaves, spines)).reshape(2, -1)
    below = np.c_[(leaf + 0.5) / leaves, np.zeros(len(leaf))]
    above = np.c_[(spine + 0.5) / spines, np.ones(len(leaf))]
    segments = np.stack([below, above], axis=1)
    widest = max(np.nanmax(ratios), 1.5)
    figure, panels = _panels(compared, 2.5)
    for axes, ratio in zip(panels, ratios.reshape(len(panels), -1), strict=True):
        is_late = ratio >= LATE
        widths = np.interp(ratio[is_late], (LATE, widest), (0.9, 3))
        network.mark(axes, segments[(ratio > 0) & ~is_late], color=SKY, lw=0.7, label="in time")
        network.mark(axes, segments[is_late], color=RED, lw=widths, label="late (wider is later)")
        network.mark(axes, segments[ratio == 0], **network.UNUSED)
        network.mark(axes, segments[np.isnan(ratio)], color=INK, ls="--", lw=1.8, label="failed")
        bottom = _switches(axes, labels.ends, "leaf", is_above=False)
        top = _switches(axes, labels.spines, "spine", is_above=True)
        axes.set(xlim=(-0.15, 1.04), ylim=(-bottom, 1 + top))
        axes.set_axis_off()
    return _late_links(compared, figure)


def _switches(axes: Axes, names: Sequence[str], tier: str, *, is_above: bool) -> float:
    """Draw a row of switches, and return the height of their names in heights of a link."""
    across = (np.arange(len(names)) + 0.5) / len(names)
    size = min(6, 100 / len(names))
    axes.plot(across, np.full(len(names), float(is_above)), "s", color=INK, markersize=size)
    labels = [short(name, 12) for name in names]
    if all(name.removeprefix(tier).isdigit() for name in names):
        labels = [name.removeprefix(tier) for name in names]
    letters = max(map(len, labels))
    is_turned = letters * min(len(names), MOST_NAMED) > 24
    height, side = (1.04, "bottom") if is_above else (-0.05, "top")
    axes.text(-0.15, height, tier, va=side, size=9)
    for at in range(0, len(names), -(-len(names) // MOST_NAMED)):
        turn = 90 if is_turned else 0
        axes.text(across[at], height, labels[at], ha="center", va=side, rotation=turn, size=9)
    return 0.07 * letters if is_turned else 0.14


@guarded
def _matrices(compared: Comparison) -> Picture:
    labels = compared.plan.links.labels
    ratios = [_lateness(each.links, compared.bound) for each in compared.routings]
    span = (LATE, max(np.nanmax(ratios), 1.5))
    in_time = (SKY, 0.35)
    figure, panels = _panels(compared, 3.4, sharey=True)
    for axes, ratio in zip(panels, ratios, strict=True):
        charts.heat_map(
            axes,
            np.floor((100 * ratio).round(6)) / 100,  # Rounding up would make a link late.
            ("", labels.ends),
            ("spine", [name.removeprefix("spine") for name in labels.spines]),
            ("late: busy time / lower bound", "1"),
            span=span,
            key=axes is panels[-1] and panels,
            colours=AMOUNTS.with_extremes(under=in_time),
        )
        axes.fill([], [], color=in_time, linewidth=0, label="in time")
        leaf, spine = np.nonzero(np.isnan(ratio))
        if 0 < len(leaf) <= MOST_FAILED:
            axes.plot(spine, leaf, "x", color=INK, mew=2, label="failed", clip_on=False)
    return _late_links(compared, figure)


@guarded
def _tiers(compared: Comparison) -> Picture:
    links = compared.plan.links
    figure, panels = _panels(compared, 2.7, sharex=True, sharey=True)
    highest = max(compared.bound, *(each.links.most for each in compared.routings))
    for axes, routing in zip(panels, compared.routings, strict=True):
        charts.sorted_curves(axes, _by_tier(routing.links), "links, busiest first", links.scale)
        charts.limit(axes, compared.bound, "lower bound")
        axes.set_ylim(0, 1.06 * highest)
    # The panels share their ticks, whose unit the last one has chosen.
    panels[0].set_ylabel(panels[-1].get_ylabel())
    panels[-1].label_outer()
    caption = sentences(_curves(compared), _busiest(links), compared.scope)
    return Picture("fabric", "Link loads by tier", caption, figure, links.table())


def _by_tier(links: Links) -> dict[str, FloatArray]:
    if (routes := links.routes) is None:
        return {TIERS[3]: links.time}
    return {
        TIERS[routes.tiers[at].ndim]: links.time[routes.first[at] : routes.first[at + 2]]
        for at in range(0, len(routes.tiers), 2)
        if routes.tiers[at].any()
    }


def _curves(compared: Comparison) -> str:
    other = f" and with {compared.baseline.name}" if compared.baseline else ""
    return f"The curves sort the links by {compared.plan.links.scale[0]}, with the plan{other}."


def _busiest(links: Links) -> str:
    busiest = (links.time * warnings.FULL_UTILISATION >= links.most).sum()
    working = counted(int(np.isfinite(links.rate).sum()), "directed link")
    return f"The plan has its highest {links.scale[0]} on {busiest:,} of {working}."


@guarded
def _map(compared: Comparison) -> Picture:
    links = compared.plan.links
    # Both halves of a host have one name, and are drawn as one node.
    names = list(dict.fromkeys(links.labels.ends))
    ends, link = np.unique(np.sort(links.view.arc_ends()), axis=0, return_inverse=True)
    time, load = np.zeros((2, len(ends)))
    weight = np.zeros(len(names))
    np.maximum.at(time, link.ravel(), links.time)
    np.maximum.at(load, link.ravel(), links.load)
    np.maximum.at(weight, ends, time[:, None])
    place = network.layout(len(names), ends)
    figure, (axes,) = canvas(3.8)
    scale = (f"{links.scale[0]}, busier direction", links.unit)
    network.links(axes, place[ends], time, load, scale)
    if links.unit == SHARE:
        overloaded = place[ends[time > warnings.FULL_UTILISATION]]
        network.mark(axes, overloaded, color=SKY, linestyle=":", linewidth=2, label="above 100 %")
    network.nodes(axes, place, names, weight)
    caption = sentences(_busiest(links), replace(compared, baseline=None).scope)
    if compared.baseline:
        caption += f" The map does not show {compared.baseline.name}; the sorted loads do."
    return Picture("map", "Link loads of the plan", caption, figure, links.table())


@guarded
def _loads(compared: Comparison) -> Picture:
    links = compared.plan.links
    series = {each.name: each.links.time for each in reversed(compared.routings)}
    figure, (axes,) = canvas()
    charts.sorted_curves(axes, series, "directed links, busiest first", links.scale)
    if links.unit == SHARE:
        charts.capacity(axes)
    if links.nic:
        is_within = links.nic == links.step.scale_up_time
        what = "busiest link within a server" if is_within else "busiest NIC"
        charts.limit(axes, links.nic, what)
    percentiles = {"busiest": 100, "95th percentile": 95, "median": 50, "least loaded": 0}
    table = [
        {"link": which}
        | {name: text(np.nanpercentile(each, at), links.unit) for name, each in series.items()}
        for which, at in percentiles.items()
    ]
    caption = sentences(_curves(compared), compared.scope)
    return Picture("loads", "Link loads, sorted", caption, figure, table)
