"""A diagram of a sharding on the levels of its machine, such as node and cluster.

The levels are nested frames, each of which reaches one column further to the right. Each *state*
(parameters, gradients or optimizer states) is a row. In a level's column, a bar shows over how many
of the level's members, its *fanout*, the state is sharded.

Coordinates are inches from the top left corner. The first frame is one device, so the column of
level k lies between `frame_rights[k]` and `frame_rights[k + 1]`.
`LINE` is the height of a line of text, and `PAD` the space between a frame and its content.
"""

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import numpy as np

from planner.models.base.quantities import MEMORY, RATE
from planner.models.hierarchical_sharding.reporting.explain import mean_received
from planner.models.hierarchical_sharding.reporting.levels import (
    device_count,
    is_named_by_members,
    unit_names,
)
from planner.models.hierarchical_sharding.view import View
from planner.pictures.diagram import LINE, PAD, Diagram
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import BLUE, GREEN, GREY, ORANGE, SKY, WIDTH, text
from planner.results.plan_table import plan_table
from planner.results.result import Result

if TYPE_CHECKING:
    from matplotlib.figure import Figure

STATES = {
    "parameters": ("parameters", BLUE),
    "secondary": ("secondary parameters", SKY),
    "gradients": ("gradients", ORANGE),
    "optimizer": ("optimizer states", GREEN),
}
"""The label and the colour of each state. Secondary parameters are a second copy, as in ZeRO++."""
DEVICE_WIDTH, LEVEL_WIDTH = 2.0, 0.8
"""Inches for the innermost frame, and the least that each further one adds."""
MAX_STATES = 36
"""The most rows that are drawn."""
INSET = 0.035
"""Inches between nested frames."""


@guarded
def levels(result: Result, view: View) -> Picture:
    """Return a diagram of how far each state is sharded over the levels of the machine."""
    # The plan's table has one row per state. Its columns are `state`, the number of shards
    # (`pieces`), the bytes `per device`, and the sharding degree `over LEVEL` for each level. Some
    # plans also have `layers` and `kept for backward`.
    states = plan_table(result)
    columns = {column.name: column.values.tolist() for column in states.head(MAX_STATES).columns}
    rows = [
        dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)
    ]

    title = f"Sharding of each state on {device_count(view.machine, view.machine.devices)}"
    caption = _caption(rows, state_count=len(states))
    return Picture("levels", title, caption, _draw(view, rows), table=_traffic_table(result, view))


def _caption(rows: Sequence[dict[str, Any]], state_count: int) -> str:
    caption = (
        "A state is sharded as far as its bar reaches, and replicated beyond. "
        "Each member of a level sends at the stated rate."
    )
    if any(row.get("kept for backward") for row in rows):
        caption += " Kept parameters stay gathered until the backward pass."
    if state_count > MAX_STATES:
        caption += f" These are the first {MAX_STATES} of {state_count:,} states."
    return caption


def _traffic_table(result: Result, view: View) -> list[dict[str, Any]]:
    received = mean_received(view, result.metrics)  # Bytes per device and step, by level.
    device, *units = unit_names(view.machine)
    return [
        {"within the": unit, f"received per {device} and step": text(size, "B")}
        for unit, size in zip(units, received, strict=True)
    ]


def _draw(view: View, rows: Sequence[dict[str, Any]]) -> "Figure":
    """Draw the headings, the rows of the plan's table, and the frames around them."""
    level_count = len(view.machine.names)  # The levels are listed from the innermost outwards.
    margin = INSET * (level_count + 1)  # From the figure's edge to the innermost frame.
    diagram = Diagram(max(WIDTH, margin + DEVICE_WIDTH + level_count * LEVEL_WIDTH))
    device_right = margin + DEVICE_WIDTH
    frame_rights = np.linspace(device_right, diagram.width - INSET, level_count + 1).tolist()
    left = margin + PAD
    top = _write_headings(diagram, view, frame_rights, left)

    for row in rows:
        # If the table distinguishes groups of layers, each group begins with its parameters.
        if "layers" in row and row["state"] == "parameters":
            diagram.write(left, top, row["layers"], DEVICE_WIDTH - PAD, style="italic")
            top += LINE
        top = _draw_state(diagram, view, row, frame_rights, left=left, top=top)

    # The frames come last, because the rows determine their height.
    for frame, right in enumerate(frame_rights):
        corner = margin - frame * INSET
        diagram.frame(corner, corner, right, top + frame * INSET)
    return diagram.finished(top + margin)


def _write_headings(
    diagram: Diagram, view: View, frame_rights: Sequence[float], corner: float
) -> float:
    """Write each frame's name, members and link rate; return the position below them.

    The text begins at the point (`corner`, `corner`).
    """
    machine = view.machine
    names = unit_names(machine)  # The device, then the unit that each level forms.
    if is_named_by_members(machine):  # The user's levels read `gpu, node`, not `node, cluster`.
        members = zip(machine.fanout, names, strict=False)
        contents = [f"{count:,} x {name}" for count, name in members]
    else:
        contents = [f"x {count:,}" for count in machine.fanout]

    diagram.write(corner, corner, names[0], weight="bold")
    if view.memory is not None:  # The memory limit of a device.
        diagram.write(corner, corner + LINE, f"{text(view.memory, MEMORY)} usable")

    column_width = frame_rights[1] - frame_rights[0]
    for level, rate in enumerate(machine.unit_bandwidth):
        centre = frame_rights[level] + column_width / 2
        diagram.write(centre, corner, names[level + 1], column_width, ha="center", weight="bold")
        diagram.write(centre, corner + LINE, contents[level], column_width, ha="center")
        diagram.write(centre, corner + 2 * LINE, text(rate, RATE), ha="center")

    separator = corner + 3 * LINE + PAD
    diagram.axes.hlines(separator, corner - PAD, frame_rights[-1], color=GREY, linewidth=0.5)
    return separator + PAD


def _members_with_same_weights(view: View, layers: str) -> tuple[int, ...]:
    """Return how many members of each level hold the same weights; 1 if their experts differ.

    `layers` reads like `32 x block`. If it is empty, the first kind of layer is used.
    """
    _, _, layer_name = layers.partition(" x ")
    layer = next((layer for layer in view.layers if layer.name == layer_name), view.layers[0])
    return layer.fanout


def _draw_state(
    diagram: Diagram,
    view: View,
    row: dict[str, Any],
    frame_rights: Sequence[float],
    left: float,
    top: float,
) -> float:
    """Draw a row of the plan's table, and return the position below it."""
    label, paint = STATES[row["state"]]
    if row.get("kept for backward"):
        label += ", kept"
    size = text(row["per device"], MEMORY)
    shards = f"{row['pieces']:,} shards of {size}" if row["pieces"] > 1 else f"unsharded, {size}"
    diagram.write(left, top, label, weight="bold")
    diagram.write(left, top + LINE, shards)

    weight_holders = _members_with_same_weights(view, row.get("layers", ""))

    column_width = frame_rights[1] - frame_rights[0]
    for level, column_left in enumerate(frame_rights[:-1]):
        fanout = view.machine.fanout[level]
        degree = row[f"over {view.machine.names[level]}"]
        centre = column_left + column_width / 2
        if degree > 1:
            # Degrees multiply, so lengths are logarithmic.
            length = column_width * math.log(degree, fanout)
            diagram.axes.barh(
                y=top + 1.5 * LINE, width=length, height=0.7 * LINE, left=column_left, color=paint
            )
            diagram.write(centre, top, f"{degree:,} of {fanout:,}", ha="center")
        elif fanout > 1:
            words = "replicated" if weight_holders[level] > 1 else "by expert"
            diagram.write(centre, top + LINE, words, ha="center", alpha=0.65)
    return top + 2 * LINE + 1.5 * PAD
