"""Plots of a sharding: time against memory, and the parts of the step time and of the memory.

The Pareto front is that of the *uniform* plans, which shard all layers alike. The imported `levels`
draws the plan on the levels of the machine. `view.memory` is the memory limit of a device in bytes,
or `None`. A `guarded` function returns a placeholder if its drawing fails.
"""

import math
from collections.abc import Sequence
from typing import cast

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.gains import gain_text
from planner.models.base.quantities import MEMORY
from planner.models.constraints.fields import constraints_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.reporting.levels import unit_names
from planner.models.hierarchical_sharding.view import TIE_RTOL, View
from planner.pictures import charts
from planner.pictures.hierarchy import levels
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import BLUE, COLOURS, GREY, PURPLE, SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.hierarchical_sharding.reporting.runners_up import Candidate, landscape

FAR_LIMIT = 4
"""A memory limit above this multiple of the front's largest memory is not drawn to scale."""
TABLE_ROWS = 12
ROWS_BEFORE_PLAN = 3
"""The table of the front begins this many points before the chosen plan."""

COLLECTIVE_LABELS = {
    "forward": "all-gather, forward",
    "backward": "all-gather, backward",
    "gradients": "gradient reduction",
    "sync": "replica all-reduce",
    "update": "all-gather after update",
}
"""The label of each metric `<key>_time`."""
MEMORY_PARTS = {
    "parameters": ("parameters",),
    "gradients": ("gradients",),
    "optimizer": ("optimizer",),
    "activations": ("activations",),
    "copies for backward": ("secondary", "kept"),
    "buffers": ("gather_buffer", "scatter_buffer", "framework"),
    "reserve": ("reserve",),
}
"""For each label, the metrics `memory_<name>` that it adds up."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `levels`, `pareto` if the front is known, `step` and `memory`."""
    instance = cast("HierarchicalSharding", instance_of(result))
    view = instance.view
    metrics = cast("dict[str, float]", result.metrics)
    chosen = (metrics["memory"], metrics[view.objective_name])

    # The front would ignore `constraints`, and a user's changes to the solver's model. `landscape`
    # too gives `None` where the front is not known.
    alternatives = None if result.is_extended or constraints_of(instance) else landscape(view)
    front = []
    if alternatives is not None and alternatives.front:
        front.append(pareto(view, alternatives.front, chosen))
    return (levels(result, view), *front, _step(metrics), _memory(metrics, view))


@guarded
def pareto(view: View, front: Sequence[Candidate], chosen: charts.Point | None) -> Picture:
    """Return the plot of a front sorted by memory, with a ring at the `chosen` (memory, time)."""
    objective = view.objective_name.replace("_", " ")
    device, *_ = unit_names(view.machine)  # The noun for the machine's smallest unit.
    points = [(candidate.memory, candidate.time) for candidate in front]
    fastest = front[-1]

    figure, (axes,) = canvas()
    _draw_front(axes, points, (f"memory per {device}", MEMORY), (objective, "s"), chosen)
    if view.memory is not None:
        label = f"memory limit {text(view.memory, MEMORY)}"
        # A limit far to the right would squeeze the front to the left.
        if view.memory <= FAR_LIMIT * fastest.memory:
            charts.limit(axes, view.memory, label, "x")
        else:
            axes.set_title(f"{label}, beyond the axis", loc="right")

    first_row = 0
    conclusion = "; more memory does not help."
    if chosen is not None:
        chosen_memory, chosen_time = chosen
        smaller_plans = sum(candidate.memory < chosen_memory for candidate in front)
        first_row = max(smaller_plans - ROWS_BEFORE_PLAN, 0)
        if fastest.time < chosen_time * (1 - TIE_RTOL):
            gain = gain_text(chosen_time / fastest.time)
            conclusion = f", and is {gain} faster than this plan."

    needed = text(fastest.memory, MEMORY)
    caption = f"The fastest uniform plan needs {needed} per {device}{conclusion}"
    table = [
        {
            "memory": text(memory, MEMORY),
            objective: text(time, "s"),
            "fits": "yes" if memory <= (view.memory or math.inf) * (1 + TIE_RTOL) else "no",
        }
        for memory, time in points[first_row : first_row + TABLE_ROWS]
    ]
    return Picture("pareto", f"{objective.capitalize()} against memory", caption, figure, table)


def _draw_front(
    axes: Axes,
    points: Sequence[charts.Point],
    x: charts.Scale,
    y: charts.Scale,
    chosen: charts.Point | None,
) -> None:
    """Draw the points (memory, time) as steps, on logarithmic axes where their range is wide."""
    memories, times = np.array(points, float).T
    log_axes = ""
    if charts.is_wide(memories):
        log_axes += "x"
    if charts.is_wide(times):
        log_axes += "y"

    charts.lines(axes, {"": (memories, times)}, x, y, log=log_axes, steps=True)
    axes.plot(memories, times, "o", color=BLUE, markersize=4.5, label="Pareto front")
    if chosen is not None:
        memory, time = chosen
        charts.ring(axes, chosen, f"chosen: {text(memory, MEMORY)}, {text(time, 's')}")
    if "y" not in log_axes:
        charts.from_zero(axes)


@guarded
def _step(metrics: dict[str, float]) -> Picture:
    """Draw a bar of the collectives, and one of the step if the compute time is known."""
    step_time, compute_time = metrics["step_time"], metrics["compute_time"]
    times = {label: metrics[f"{name}_time"] for name, label in COLLECTIVE_LABELS.items()}

    # Each part has the lengths [in the bar of collectives, in the bar of the step].
    parts = {label: [time, 0] for label, time in times.items()}
    parts["compute"] = [0, compute_time]
    parts["exposed communication"] = [0, step_time - compute_time]
    bar_names = ["collectives", "step"] if compute_time else ["collectives"]
    drawn = {label: lengths[: len(bar_names)] for label, lengths in parts.items()}

    figure, (axes,) = canvas(rows=len(bar_names) + 1)
    colours = (*COLOURS[: len(times)], GREY, PURPLE)
    charts.stacked_bars(axes, bar_names, drawn, ("time per optimizer step", "s"), colours=colours)

    if compute_time:
        caption = (
            f"Collectives take {text(metrics['communication_time'], 's')} per step; exposed "
            f"communication is {text(1 - compute_time / step_time, SHARE)} of the step."
        )
    else:
        caption = "The step consists of collectives only, since the instance gives no compute time."
    listed = times | {"compute": compute_time}
    table = [{"part": label, "time": text(time, "s")} for label, time in listed.items() if time]
    return Picture("step", "Step time breakdown", caption, figure, table)


@guarded
def _memory(metrics: dict[str, float], view: View) -> Picture:
    sizes = {
        label: sum(metrics.get(f"memory_{name}", 0) for name in names)
        for label, names in MEMORY_PARTS.items()
    }
    # "buffers" includes `memory_framework`, which is negative if the framework needs less than the
    # plan counts. FSDP2 can, since its parameters are also its master weights. A bar cannot be
    # negative, so the saving is taken off the optimizer states.
    if sizes["buffers"] < 0:
        sizes["optimizer"] += sizes.pop("buffers")

    device, *_ = unit_names(view.machine)
    figure, (axes,) = canvas(rows=2)
    parts = {label: [size] for label, size in sizes.items()}
    charts.stacked_bars(axes, [""], parts, (f"memory per {device}", MEMORY))

    caption = "Memory is not limited"
    if view.memory:
        charts.limit(axes, view.memory, f"limit {text(view.memory, MEMORY)}", "x")
        caption = f"A {device} uses {text(metrics['memory'] / view.memory, SHARE)} of its memory"
        axes.texts[0].remove()  # The label of the bar's sum would stand on the line of the limit.
    table = [{"part": label, "memory": text(size, MEMORY)} for label, size in sizes.items() if size]
    return Picture("memory", f"Memory per {device}", f"{caption}.", figure, table)
