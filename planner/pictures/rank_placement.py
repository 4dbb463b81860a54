"""Plots of a rank order: the leaf at each position, and the time or traffic of each phase."""

from typing import cast

import numpy as np
from matplotlib.colors import ListedColormap
from matplotlib.figure import Figure

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.quantities import DURATION, SIZE, Dimension
from planner.models.base.readable import counted
from planner.models.descriptions.hostlist import natural
from planner.models.rank_placement.allocation import Allocation
from planner.models.rank_placement.cables import Cables
from planner.models.rank_placement.groups import Grouping
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan
from planner.pictures import charts
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import COLOURS, canvas, colour, name_axis, short, text
from planner.results.instance import instance_of
from planner.results.result import Result

_MOST_LABELS = 512
_WIDEST_LABELLED = 32


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `order` and `phases`."""
    instance = cast("RankPlacement", instance_of(result))
    order = cast("OrderPlan", result.plan).order(instance.allocation)
    if groups := instance.grouping:
        return _order(groups.allocation, order, "group"), _traffic(groups, order, result.bound)
    return _order(instance.allocation, order), _phases(instance.cables, order, result.bound)


@guarded
def _order(job: Allocation, order: IntArray, word: str = "leaf") -> Picture:
    names = sorted({job.leaves[node] for node in order}, key=natural)
    number = {name: at for at, name in enumerate(names)}
    grid = np.array([number[job.leaves[node]] for node in order]).reshape(-1, job.width)
    figure, (axes,) = canvas(min(0.3 * len(grid) + 0.3, 5))
    axes.imshow(
        grid % len(COLOURS),
        ListedColormap(COLOURS),
        vmin=0,
        vmax=len(COLOURS),
        aspect="auto",
        interpolation="nearest",
    )
    # Colours repeat, so borders mark where the leaf changes, and small grids carry numbers.
    stage, column = np.nonzero(np.diff(grid))
    if len(stage) <= _MOST_LABELS:
        axes.vlines(column + 0.5, stage - 0.5, stage + 0.5, color="white", linewidth=1)
    axes.hlines(np.arange(1, len(grid)) - 0.5, -0.5, job.width - 0.5, color="white", linewidth=1)
    key = "Colours repeat; the table lists them."
    if len(names) <= len(COLOURS):
        key = ""
        for at, name in enumerate(names):
            axes.fill([], [], color=colour(at), label=short(name))
    elif grid.size <= _MOST_LABELS and job.width <= _WIDEST_LABELLED:
        key = "The table has the name for each number."
        for (row, place), at in np.ndenumerate(grid):
            ink = "white" if at % len(COLOURS) < 3 else "#222222"  # The first colours are dark.
            axes.text(place, row, str(at), ha="center", va="center", size=7, color=ink)
    name_axis(axes.yaxis, [str(at) for at in range(len(grid))], "pipeline stage")
    name_axis(axes.xaxis, [str(at) for at in range(job.width)], "position in the stage")
    table = [
        {"number": str(at), word: name, "nodes": str((grid == at).sum())}
        | {"stages": ", ".join(map(str, np.flatnonzero((grid == at).any(axis=1))))}
        for at, name in enumerate(names[:MOST_ROWS])
    ]
    caption = f"Each of the {counted(job.nodes, 'node')} has the colour of its {word}. {key}"
    return Picture("order", f"The {word} at each position", caption.strip(), figure, table)


@guarded
def _phases(cables: Cables, order: IntArray, bound: float | None) -> Picture:
    job = cables.allocation
    orders = {"plan": order, "by leaf": job.by_leaf(), "by name": job.by_name()}
    times = {name: cables.times(each) for name, each in orders.items()}
    if cables.forwarding is not None:
        times["plan, adaptive routing"] = cables.adaptive_times(order)
    bars = _bars(job, times, ("communication time per step", DURATION), bound)
    caption = "Each phase takes as long as its busiest link or NIC, in a link-load model."
    return Picture("phases", "Time per phase", caption, *bars)


@guarded
def _traffic(grouping: Grouping, order: IntArray, bound: float | None) -> Picture:
    job = grouping.allocation
    orders = {"plan": order, "by group": grouping.best_fit(), "by name": job.by_name()}
    sizes = {name: grouping.leaving(each) for name, each in orders.items()}
    bars = _bars(job, sizes, ("traffic per port and step", SIZE), bound)
    caption = "These are bytes, not times. A time needs the fabric's cables and rates."
    return Picture("phases", "Traffic between groups", caption, *bars)


def _bars(
    job: Allocation, values: dict[str, FloatArray], axis: tuple[str, Dimension], bound: float | None
) -> tuple[Figure, list[dict[str, str]]]:
    """Return a stacked bar and a table row for each order; `values` has one entry per phase."""
    names = [phase.name for phase in job.phases]
    figure, (axes,) = canvas(rows=len(values))
    parts = dict(zip(names, np.transpose(list(values.values())), strict=True))
    charts.stacked_bars(axes, list(values), parts, axis)
    if bound:
        charts.limit(axes, bound, "bound", "x")
    _, dimension = axis
    return figure, [
        {"order": order} | {name: text(own[at], dimension) for at, name in enumerate(names)}
        for order, own in values.items()
    ]
