"""Plots of a rank order: the leaf switch at each position, and the time or traffic of each phase.

An `order` gives the node at each position of the job, with `job.width` positions per pipeline
stage. `job.leaves` names the leaf of each node. A *phase* is a set of flows that run together.

An instance without the fabric's cables has a `grouping`, which only divides its nodes into groups.
These then replace the leaves, and bytes replace the times.
"""

from typing import cast

import numpy as np
from matplotlib.axes import Axes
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
from planner.pictures.style import COLOURS, canvas, colour, short, text
from planner.pictures.ticks import name_axis
from planner.results.instance import instance_of
from planner.results.result import Result

# Beyond these sizes, the lines between leaves and the numbers in the cells are left out.
MAX_BORDERS = 512
MAX_NUMBERED_CELLS = 512
MAX_NUMBERED_COLUMNS = 32
DARK_COLOURS = 3
"""How many of the `COLOURS`, from the first, are so dark that text on them must be white."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `order` and `phases`."""
    instance = cast("RankPlacement", instance_of(result))
    order = cast("OrderPlan", result.plan).order(instance.allocation)
    if groups := instance.grouping:
        return _order(groups.allocation, order, "group"), _traffic(groups, order, result.bound)
    return _order(instance.allocation, order), _phases(instance.cables, order, result.bound)


@guarded
def _order(job: Allocation, order: IntArray, word: str = "leaf") -> Picture:
    """Draw a cell for each position in the colour of its leaf; `word` is what a leaf is called."""
    leaf_names = sorted({job.leaves[node] for node in order}, key=natural)
    number_of = {name: number for number, name in enumerate(leaf_names)}
    # [stage, position in the stage]: the number of the leaf.
    grid = np.array([number_of[job.leaves[node]] for node in order]).reshape(-1, job.width)

    figure, (axes,) = canvas(min(0.3 * len(grid) + 0.3, 5))
    _draw_cells(axes, grid)
    name_axis(axes.yaxis, list(map(str, range(len(grid)))), "pipeline stage")
    name_axis(axes.xaxis, list(map(str, range(job.width))), "position in the stage")

    caption = f"Each of the {counted(job.nodes, 'node')} has the colour of its {word}."
    if len(leaf_names) <= len(COLOURS):
        for number, name in enumerate(leaf_names):
            axes.fill([], [], color=colour(number), label=short(name))  # An entry of the legend.
    elif grid.size <= MAX_NUMBERED_CELLS and job.width <= MAX_NUMBERED_COLUMNS:
        _write_numbers(axes, grid)
        caption += " The table has the name for each number."
    else:
        caption += " Colours repeat; the table lists them."

    table = []
    for number, name in enumerate(leaf_names[:MOST_ROWS]):
        is_on_leaf = grid == number
        stages = ", ".join(map(str, np.flatnonzero(is_on_leaf.any(axis=1))))
        nodes = str(is_on_leaf.sum())
        table.append({"number": str(number), word: name, "nodes": nodes, "stages": stages})
    return Picture("order", f"The {word} at each position", caption, figure, table)


def _draw_cells(axes: Axes, grid: IntArray) -> None:
    axes.imshow(
        grid % len(COLOURS),
        ListedColormap(COLOURS),
        vmin=0,
        vmax=len(COLOURS),
        aspect="auto",
        interpolation="nearest",
    )

    # Colours repeat, so white lines mark where the leaf changes. They also separate the stages.
    stage, column = np.nonzero(np.diff(grid))
    if len(stage) <= MAX_BORDERS:
        axes.vlines(column + 0.5, stage - 0.5, stage + 0.5, color="white", linewidth=1)
    stage_count, width = grid.shape
    axes.hlines(np.arange(1, stage_count) - 0.5, -0.5, width - 0.5, color="white", linewidth=1)


def _write_numbers(axes: Axes, grid: IntArray) -> None:
    for (stage, column), number in np.ndenumerate(grid):
        ink = "white" if number % len(COLOURS) < DARK_COLOURS else "#222222"
        axes.text(column, stage, str(number), ha="center", va="center", size=7, color=ink)


@guarded
def _phases(cables: Cables, order: IntArray, bound: float | None) -> Picture:
    """Draw the time of each phase for the plan, and for the nodes sorted by leaf and by name."""
    job = cables.allocation
    orders = {"plan": order, "by leaf": job.by_leaf(), "by name": job.by_name()}
    times = {name: cables.times(nodes) for name, nodes in orders.items()}
    if cables.forwarding is not None:  # The times above follow fixed forwarding tables.
        times["plan, adaptive routing"] = cables.adaptive_times(order)

    figure, table = _bars(job, times, ("communication time per step", DURATION), bound)
    caption = "Each phase takes as long as its busiest link or NIC, in a link-load model."
    return Picture("phases", "Time per phase", caption, figure, table)


@guarded
def _traffic(grouping: Grouping, order: IntArray, bound: float | None) -> Picture:
    """Draw the bytes of each phase that leave their group, for the plan and two baselines."""
    job = grouping.allocation
    orders = {"plan": order, "by group": grouping.best_fit(), "by name": job.by_name()}
    sizes = {name: grouping.leaving(nodes) for name, nodes in orders.items()}

    figure, table = _bars(job, sizes, ("traffic per port and step", SIZE), bound)
    caption = "These are bytes, not times. A time needs the fabric's cables and rates."
    return Picture("phases", "Traffic between groups", caption, figure, table)


def _bars(
    job: Allocation, values: dict[str, FloatArray], axis: tuple[str, Dimension], bound: float | None
) -> tuple[Figure, list[dict[str, str]]]:
    """Return a stacked bar and a table row for each order, whose `values` are given by phase."""
    phases = [phase.name for phase in job.phases]
    # Transpose [order, phase], so that each phase has its segment of every bar.
    parts = dict(zip(phases, np.transpose(list(values.values())), strict=True))
    figure, (axes,) = canvas(rows=len(values))
    charts.stacked_bars(axes, list(values), parts, axis)
    if bound:
        charts.limit(axes, bound, "bound", "x")

    _, unit = axis
    table = [
        {"order": name} | {phase: text(by_phase[i], unit) for i, phase in enumerate(phases)}
        for name, by_phase in values.items()
    ]
    return figure, table
