"""Pictures of a sharding: what memory buys, what is cut where, and where time and memory go."""

import math
from collections.abc import Sequence
from typing import cast

from planner.models.base.quantities import MEMORY
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.reporting.levels import unit_names
from planner.models.hierarchical_sharding.view import TIE, View
from planner.pictures import charts
from planner.pictures.hierarchy import levels
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import COLOURS, GREY, SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.hierarchical_sharding.reporting.runners_up import Candidate, landscape

TIMES = {
    "forward": "all-gather, forward",
    "backward": "all-gather, backward",
    "gradients": "gradient reduction",
    "sync": "replica all-reduce",
    "update": "all-gather after update",
}
MEMORY_PARTS = {
    "parameters": ("parameters",),
    "gradients": ("gradients",),
    "optimizer": ("optimizer",),
    "activations": ("activations",),
    "copies for backward": ("secondary", "kept"),
    "buffers": ("gather_buffer", "scatter_buffer", "framework"),
    "reserve": ("reserve",),
}


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `levels`, `pareto` if the front is known, `step` and `memory`."""
    view = cast("HierarchicalSharding", instance_of(result)).view
    metrics = cast("dict[str, float]", result.metrics)
    seen = None if result.is_extended else landscape(view)
    chosen = (metrics["memory"], metrics[view.objective_name])
    front = (pareto(view, seen.front, chosen),) if seen is not None and seen.front else ()
    return (levels(result, view), *front, _step(metrics), _memory(metrics, view))


@guarded
def pareto(view: View, front: Sequence[Candidate], chosen: charts.Point | None) -> Picture:
    """Return the front of uniform plans, with the plan of (memory, time) `chosen` ringed."""
    name = view.objective_name.replace("_", " ")
    device = unit_names(view.machine)[0]
    figure, (axes,) = canvas()
    points = [(each.memory, each.time) for each in front]
    charts.pareto(axes, points, (f"memory per {device}", MEMORY), (name, "s"), chosen=chosen)
    most, least = points[-1]
    if view.memory is not None:
        label = f"memory limit {text(view.memory, MEMORY)}"
        # A limit far to the right would squeeze the front to the left.
        if view.memory <= 4 * most:
            charts.limit(axes, view.memory, label, "x")
        else:
            axes.set_title(f"{label}, beyond the axis", loc="right")
    caption = f"The fastest uniform plan needs {text(most, MEMORY)} per {device}"
    if chosen is not None and least < chosen[1] * (1 - TIE):
        caption += f", and takes {text(1 - least / chosen[1], SHARE)} less time than this plan."
    else:
        caption += "; more memory does not help."
    first = max(sum(chosen is not None and memory < chosen[0] for memory, _ in points) - 3, 0)
    table = [
        {
            "memory": text(memory, MEMORY),
            name: text(time, "s"),
            "fits": "yes" if memory <= (view.memory or math.inf) * (1 + TIE) else "no",
        }
        for memory, time in points[first : first + 12]
    ]
    return Picture("pareto", f"{name.capitalize()} against memory", caption, figure, table)


@guarded
def _step(metrics: dict[str, float]) -> Picture:
    step, compute = metrics["step_time"], metrics["compute_time"]
    times = {label: metrics[f"{name}_time"] for name, label in TIMES.items()}
    parts = {label: [time, 0] for label, time in times.items()}
    parts |= {"compute": [0, compute], "exposed communication": [0, step - compute]}
    names = ["collectives", "step"] if compute else ["collectives"]
    figure, (axes,) = canvas(rows=len(names) + 1)
    shown = {label: values[: len(names)] for label, values in parts.items()}
    colours = (*COLOURS[:5], GREY, COLOURS[5])
    charts.stacked_bars(axes, names, shown, ("time per optimizer step", "s"), colours=colours)
    caption = f"Collectives take {text(metrics['communication_time'], 's')} per step"
    if compute:
        caption += f"; exposed communication is {text(1 - compute / step, SHARE)} of the step."
    else:
        caption = "The step consists of collectives only, since the instance gives no compute time."
    times["compute"] = compute
    table = [{"part": label, "time": text(time, "s")} for label, time in times.items() if time]
    return Picture("step", "Step time breakdown", caption, figure, table)


@guarded
def _memory(metrics: dict[str, float], view: View) -> Picture:
    sizes = {
        label: sum(metrics.get(f"memory_{x}", 0) for x in of) for label, of in MEMORY_PARTS.items()
    }
    if sizes["buffers"] < 0:  # FSDP2's master weights are its parameters.
        sizes["optimizer"] += sizes.pop("buffers")
    device = unit_names(view.machine)[0]
    figure, (axes,) = canvas(rows=2)
    charts.stacked_bars(
        axes, [""], {a: [b] for a, b in sizes.items()}, (f"memory per {device}", MEMORY)
    )
    caption = "Memory is not limited"
    if view.memory:
        charts.limit(axes, view.memory, f"limit {text(view.memory, MEMORY)}", "x")
        caption = f"A {device} uses {text(metrics['memory'] / view.memory, SHARE)} of its memory"
        # The sum would stand on the line of the limit.
        axes.texts[0].remove()
    table = [{"part": label, "memory": text(size, MEMORY)} for label, size in sizes.items() if size]
    return Picture("memory", f"Memory per {device}", f"{caption}.", figure, table)
