"""Pictures of a training pipeline: its schedule, and the time and memory of its stages."""

from collections.abc import Iterator
from dataclasses import replace
from typing import cast

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.quantities import MEMORY
from planner.models.heterogeneous_training.costs.graph import stage_loads
from planner.models.heterogeneous_training.costs.grid import stage_seconds
from planner.models.heterogeneous_training.evaluate import cluster_names
from planner.models.heterogeneous_training.input.graph_fields import LayerGraph
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import GraphPlan, GridPlan
from planner.models.heterogeneous_training.reporting.timeline import timeline
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import Picture, guarded
from planner.pictures.pools import layers
from planner.pictures.style import (
    BLUE,
    COLOURS,
    GREEN,
    GREY,
    GROUND,
    ORANGE,
    PURPLE,
    RED,
    SHARE,
    SKY,
    canvas,
    text,
)
from planner.results import shown
from planner.results.instance import instance_of
from planner.results.messages import lacks_memory
from planner.results.result import Result
from planner.solvers.heterogeneous_training.search.layouts.least_memory import least_memory_plan

VISIBLE_SHARE = 0.01
"""Of a step; a shorter activity gets no bar of its own."""


def pictures(result: Result, *, every: bool = False) -> tuple[Picture, ...]:
    """Return `layers`, `schedule`, `stages` and `memory`, where they show something; or `grid`."""
    instance = cast("HeterogeneousTraining", instance_of(result))
    if instance.scattered is not None:
        return (_grid(instance.scattered, cast("GridPlan", result.plan)),)
    if instance.graph is not None:
        return (_graph(instance.graph, cast("GraphPlan", result.plan)),)
    played = Iteration(instance.view, cast("PipelinePlan", result.plan))
    names = _stage_names(played)
    if len(names) == 1 and not every:
        found = [layers(result, played)] if len(instance.view.alive) > 1 else []
        found += _memory(played)
        if len(_activity_shares(played)) > 1:
            found.append(_stages(played, names))
        return tuple(found)
    return (
        layers(result, played),
        *_schedule(instance, played, names, shown.error_words(result.metrics)),
        _stages(played, names),
        *_memory(played),
    )


def all_pictures(result: Result) -> tuple[Picture, ...]:
    """Return every plot that can be asked for by its name."""
    return pictures(result, every=True)


def infeasible_pictures(result: Result) -> Iterator[Picture]:
    """Yield the `memory` of the layout that comes closest to fitting."""
    instance = cast("HeterogeneousTraining", instance_of(result))
    has_closest = lacks_memory(result) and instance.cost_model == 2
    if has_closest and (plan := least_memory_plan(instance.view)):
        yield from _memory(Iteration(instance.view, plan, simulate=False))


def _stage_names(played: Iteration) -> list[str]:
    return [f"{at}: {cluster_names(played.view, place)}" for at, place in enumerate(played.places)]


def _schedule(
    instance: HeterogeneousTraining, played: Iteration, names: list[str], error: str
) -> Iterator[Picture]:
    if instance.sailor_network:
        return
    bars, time = replace(timeline(instance, played.plan), labels=None), played.time
    drained = played.stages[0].passes[-1].end
    width = (len(names) + 4) * max(stage.work for stage in played.stages)
    windows = {"": (0.0, time)}
    if 3 * width < drained:
        windows = {
            "warm-up": (0.0, width),
            "steady state": ((drained - width) / 2, (drained + width) / 2),
            "cool-down": (drained - width, time),
        }
    figure, panels = canvas(*[min(0.19 * len(bars.lanes), 3.0) + 0.7] * len(windows))
    for axes, (title, window) in zip(panels, windows.items(), strict=True):
        gantt(axes, bars, window=window, colours=(SKY, BLUE, ORANGE, GREEN, PURPLE))
        axes.set_title(title)
    caption = (
        f"The last backward pass ends after {text(drained, 's')}, the step after "
        f"{text(time, 's')}{error}; gaps in the row of a stage are pipeline bubbles."
    )
    table = [
        {
            "stage": name,
            "first pass starts": text(x.passes[0].start, "s"),
            "last pass ends": text(x.passes[-1].end, "s"),
        }
        for name, x in zip(names, played.stages, strict=True)
    ]
    yield Picture("schedule", "Pipeline schedule of one step", caption, figure, table)


def _activities(played: Iteration) -> dict[str, FloatArray]:
    """Return the seconds of each stage by activity."""
    work, tensor, sync, update = np.array(
        [
            (played.batches * x.work, played.batches * x.collectives, x.sync, x.update)
            for x in played.stages
        ]
    ).T
    waiting = np.maximum(played.time - work - sync - update, 0)
    return {
        "compute": work - tensor,
        played.view.costs.collectives_label: tensor,
        "gradient sync": sync,
        "optimizer update": update,
        "idle": waiting,
    }


def _activity_shares(played: Iteration) -> dict[str, float]:
    """Return the visible shares of the step in the first stage."""
    shares = {name: x[0] / played.time for name, x in _activities(played).items()}
    return {name: round(x, 3) for name, x in shares.items() if x >= VISIBLE_SHARE}


@guarded
def _stages(played: Iteration, names: list[str]) -> Picture:
    if len(names) == 1:
        shares = _activity_shares(played)
        figure, (axes,) = canvas(rows=len(shares))
        charts.bars(axes, list(shares), list(shares.values()), ("share of the step", SHARE))
        caption = "Communication counts only where computation does not hide it."
        return Picture("stages", "Step time by activity", caption, figure)
    parts = _activities(played)
    work = played.batches * np.array([stage.work for stage in played.stages])
    figure, (axes,) = canvas(rows=len(names) + 2)
    charts.stacked_bars(
        axes, names, parts, ("time", "s"), colours=(BLUE, ORANGE, GREEN, PURPLE, GREY)
    )
    low, high = (text(x / played.time, SHARE) for x in (work.min(), work.max()))
    caption = f"The busiest stage computes for {high} of the step, the least busy for {low}."
    table = [
        {"stage": names[at], "layers": str(played.plan.stages[at].layers)}
        | {name: text(x[at], "s") for name, x in parts.items()}
        for at in np.argsort(-work, kind="stable")
    ]
    return Picture("stages", "Step time by stage", caption, figure, table)


def _memory(played: Iteration) -> Iterator[Picture]:
    state, kept, held, limit = np.array(
        [(x.state, x.activations, x.memory, x.memory_limit) for x in played.stages]
    ).T
    if not held.any():
        return
    parts = {
        "weights and optimizer": state,
        "activations": kept,
        "logits and buffers": held - state - kept,
    }
    if breakdowns := [x.breakdown for x in played.stages if x.breakdown]:
        parts = dict(zip(breakdowns[0]._fields, np.array(breakdowns).T, strict=True))
    names = _stage_names(played)
    if len(names) == 1:
        yield _breakdown({name: x[0] for name, x in parts.items()}, limit[0])
        return
    colours = (*COLOURS[: len(parts)], GREY)
    parts["free"] = np.maximum(limit - held, 0)
    figure, (axes,) = canvas(rows=len(names) + 2)
    charts.stacked_bars(axes, names, parts, ("memory per GPU", MEMORY), colours=colours)
    # The length of a bar is the GPU's capacity; what matters is how much of it is used.
    for label, used in zip(axes.texts, held, strict=False):
        label.set_text(f"{text(used, MEMORY)} used")
    axes.set_xlim(0, 1.4 * np.maximum(held, limit)[np.isfinite(limit)].max(initial=held.max()))
    if (held > limit).any():
        charts.limit(axes, limit[np.argmax(held - limit)], "usable", "x")
    order = np.argsort(limit - held, kind="stable")
    table = [
        {"stage": names[at], "used": text(held[at], MEMORY), "limit": text(limit[at], MEMORY)}
        for at in order
    ]
    caption = (
        f"Stage {order[0]} has the least headroom, using {table[0]['used']} of {table[0]['limit']}."
    )
    yield Picture("memory", "GPU memory by stage", caption, figure, table)


def _gibibytes(size: float) -> str:
    """Return bytes with the digits of the training summary, unless nothing would be left."""
    return f"{size / 2**30:.1f} GiB" if size >= 2**30 / 20 else text(size, MEMORY)


def _breakdown(sizes: dict[str, float], limit: float) -> Picture:
    """Return the bytes of each kind of tensor on one GPU, and their sum against the limit."""
    total = sum(sizes.values())
    bars = {name: size for name, size in sizes.items() if size} | {"total": total}
    colours = [*[SKY] * (len(bars) - 1), RED if total > limit else BLUE]
    figure, (axes,) = canvas(rows=len(bars))
    charts.bars(axes, list(bars), list(bars.values()), ("memory per GPU", MEMORY), colours=colours)
    for label, size in zip(axes.texts, bars.values(), strict=True):
        label.set_text(_gibibytes(size))
        label.set_bbox({"facecolor": GROUND, "linewidth": 0, "pad": 1})  # Above the limit's line.
    caption = f"Each GPU needs {_gibibytes(total)} at its peak"
    if np.isfinite(limit):
        charts.limit(axes, limit, f"usable: {_gibibytes(limit)}", "x")
        caption += f", {100 * total / limit:.0f} % of what a plan may allocate"
    return Picture("memory", "GPU memory", f"{caption}.", figure)


@guarded
def _grid(given: Scattered, plan: GridPlan) -> Picture:
    sync, send = stage_seconds(given, plan)
    names = [region.name for region in given.regions]
    counts = [[row.count(name) or np.nan for row in plan.regions] for name in names]
    figure, (axes,) = canvas(rows=min(len(names), 24) + 4)
    charts.heat_map(axes, counts, ("region", names), ("stage", None), ("devices", "1"))
    caption = (
        f"The slowest stage exchanges gradients in {text(sync.max(), 's')}; activations take "
        f"{text(send.sum(), 's')} through all stages and back."
    )
    table = [
        {
            "stage": str(at),
            "gradients": text(x, "s"),
            "next boundary": text(send[at], "s") if at < len(send) else "",
        }
        for at, x in enumerate(sync)
    ]
    return Picture("grid", "Devices by stage and region", caption, figure, table)


@guarded
def _graph(given: LayerGraph, plan: GraphPlan) -> Picture:
    seconds, _ = stage_loads(given, plan)
    names = [f"{at}: DP {x.data}, TP {x.tensor}" for at, x in enumerate(plan.stages)]
    figure, (axes,) = canvas(rows=len(names))
    charts.bars(axes, names, seconds, ("time per micro-batch", "s"))
    caption = f"Stage {np.argmax(seconds)} is the bottleneck, at {text(max(seconds), 's')}."
    table = [{"stage": x, "time": text(y, "s")} for x, y in zip(names, seconds, strict=True)]
    return Picture("stages", "Time per stage", caption, figure, table)
