"""A sharding on its machine: nested frames for the levels, and a bar across them for each state."""

import math
from collections.abc import Sequence
from typing import Any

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

STATES = {
    "parameters": ("parameters", BLUE),
    "secondary": ("secondary parameters", SKY),
    "gradients": ("gradients", ORANGE),
    "optimizer": ("optimizer states", GREEN),
}
"""The label and the colour of each state."""
DEVICE_WIDTH, LEVEL_WIDTH = 2.0, 0.8
"""Inches for the innermost frame, and the least that each further one adds."""
MOST_STATES = 36
INSET = 0.035
"""Inches between nested frames."""


@guarded
def levels(result: Result, view: View) -> Picture:
    """Return how far each state is sharded over the levels of the machine."""
    machine = view.machine
    count = len(machine.names)
    inner = INSET * (count + 1)
    diagram = Diagram(max(WIDTH, inner + DEVICE_WIDTH + count * LEVEL_WIDTH))
    edges = np.linspace(inner + DEVICE_WIDTH, diagram.width - INSET, count + 1).tolist()
    top = _headings(diagram, view, edges, inner + PAD)
    states = plan_table(result)
    columns = {column.name: column.values.tolist() for column in states.head(MOST_STATES).columns}
    for values in zip(*columns.values(), strict=True):
        row = dict(zip(columns, values, strict=True))
        if "layers" in row and row["state"] == "parameters":
            diagram.write(inner + PAD, top, row["layers"], DEVICE_WIDTH - PAD, style="italic")
            top += LINE
        top = _state(diagram, view, row, edges, inner + PAD, top)
    for level, right in enumerate(edges):
        corner = inner - level * INSET
        diagram.frame(corner, corner, right, top + level * INSET)
    caption = (
        "A state is sharded as far as its bar reaches, and replicated beyond. "
        "Each member of a level sends at the stated rate."
    )
    if any(columns.get("kept for backward", ())):
        caption += " Kept parameters stay gathered until the backward pass."
    if len(states) > MOST_STATES:
        caption += f" These are the first {MOST_STATES} of {len(states):,} states."
    received = mean_received(view, result.metrics)
    device, *units = unit_names(machine)
    table = [
        {"within the": unit, f"received per {device} and step": text(size, "B")}
        for unit, size in zip(units, received, strict=True)
    ]
    title = f"Sharding of each state on {device_count(machine, machine.devices)}"
    return Picture("levels", title, caption, diagram.finished(top + inner), table)


def _headings(diagram: Diagram, view: View, edges: Sequence[float], corner: float) -> float:
    """Write what each frame is, what it holds and at which rate; return the height below."""
    machine = view.machine
    names = unit_names(machine)
    if is_named_by_members(machine):
        contents = [
            f"{count:,} x {name}" for count, name in zip(machine.fanout, names, strict=False)
        ]
    else:
        contents = [f"x {count:,}" for count in machine.fanout]
    diagram.write(corner, corner, names[0], weight="bold")
    if view.memory is not None:
        diagram.write(corner, corner + LINE, f"{text(view.memory, MEMORY)} usable")
    space = edges[1] - edges[0]
    for level, rate in enumerate(machine.unit_bandwidth):
        centre = edges[level] + space / 2
        diagram.write(centre, corner, names[level + 1], space, ha="center", weight="bold")
        diagram.write(centre, corner + LINE, contents[level], space, ha="center")
        diagram.write(centre, corner + 2 * LINE, text(rate, RATE), ha="center")
    rule = corner + 3 * LINE + PAD
    diagram.axes.hlines(rule, corner - PAD, edges[-1], color=GREY, linewidth=0.5)
    return rule + PAD


def _state(
    diagram: Diagram,
    view: View,
    row: dict[str, Any],
    edges: Sequence[float],
    left: float,
    top: float,
) -> float:
    """Draw a row of the plan's table, and return the height below it."""
    label, paint = STATES[row["state"]]
    if row.get("kept for backward"):
        label += ", kept"
    size = text(row["per device"], MEMORY)
    diagram.write(left, top, label, weight="bold")
    shards = f"{row['pieces']:,} shards of {size}" if row["pieces"] > 1 else f"unsharded, {size}"
    diagram.write(left, top + LINE, shards)
    space = edges[1] - edges[0]
    layer_name = row.get("layers", "").partition(" x ")[2]
    layer = next((each for each in view.layers if each.name == layer_name), view.layers[0])
    for level, edge in enumerate(edges[:-1]):
        fanout = view.machine.fanout[level]
        degree = row[f"over {view.machine.names[level]}"]
        centre = edge + space / 2
        if degree > 1:
            # Degrees multiply, so lengths are logarithmic.
            length = space * math.log(degree, fanout)
            diagram.axes.barh(top + 1.5 * LINE, length, 0.7 * LINE, edge, color=paint)
            diagram.write(centre, top, f"{degree:,} of {fanout:,}", ha="center")
        elif fanout > 1:
            words = "replicated" if layer.fanout[level] > 1 else "by expert"
            diagram.write(centre, top + LINE, words, ha="center", alpha=0.65)
    return top + 2 * LINE + 1.5 * PAD
