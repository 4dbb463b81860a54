"""Pictures of a training pipeline: its schedule, and the time and memory of its stages."""

from collections.abc import Iterator
from dataclasses import replace
from typing import cast

import numpy as np

from planner.models.base.quantities import SIZE
from planner.models.heterogeneous_training.evaluate import named
from planner.models.heterogeneous_training.graph_fields import LayerGraph
from planner.models.heterogeneous_training.grid import stage_seconds
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.layer_graph import (
    stage_loads,
)
from planner.models.heterogeneous_training.machines import Scattered
from planner.models.heterogeneous_training.plan import GraphPlan, GridPlan, PipelinePlan
from planner.models.heterogeneous_training.timeline import timeline
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import BLUE, GREEN, GREY, ORANGE, PURPLE, SHARE, SKY, canvas, text
from planner.results import shown
from planner.results.instance import instance_of
from planner.results.result import Result


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `schedule`, `stages` and `memory`, as far as they are known; or `grid`."""
    instance = cast("HeterogeneousTraining", instance_of(result))
    if instance.scattered is not None:
        return (_grid(instance.scattered, cast("GridPlan", result.plan)),)
    if instance.graph is not None:
        return (_graph(instance.graph, cast("GraphPlan", result.plan)),)
    played = Iteration(instance.view, cast("PipelinePlan", result.plan))
    names = [f"{at}: {named(played.view, place)}" for at, place in enumerate(played.places)]
    error = shown.error_words(result.metrics)
    return (
        *_schedule(instance, played, names, error),
        _stages(played, names),
        *_memory(played, names),
    )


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
            "filling": (0.0, width),
            "steady": ((drained - width) / 2, (drained + width) / 2),
            "draining": (drained - width, time),
        }
    figure, panels = canvas(*[min(0.19 * len(bars.lanes), 3.0) + 0.7] * len(windows))
    for axes, (title, window) in zip(panels, windows.items(), strict=True):
        gantt(axes, bars, window=window, colours=(SKY, BLUE, ORANGE, GREEN, PURPLE))
        axes.set_title(title)
    caption = (
        f"The last backward pass ends after {text(drained, 's')}, the iteration after "
        f"{text(time, 's')}{error}; a gap in the row of a stage is time in which it waits."
    )
    table = [
        {
            "stage": name,
            "first pass starts": text(x.passes[0].start, "s"),
            "last pass ends": text(x.passes[-1].end, "s"),
        }
        for name, x in zip(names, played.stages, strict=True)
    ]
    yield Picture("schedule", "One iteration of one pipeline", caption, figure, table)


@guarded
def _stages(played: Iteration, names: list[str]) -> Picture:
    work, tensor, sync, update = np.array(
        [
            (played.batches * x.work, played.batches * x.collectives, x.sync, x.update)
            for x in played.stages
        ]
    ).T
    waiting = np.maximum(played.time - work - sync - update, 0)
    parts = {
        "compute": work - tensor,
        # Those of context, expert and FSDP groups too, where a plan can have them.
        "collectives" if played.view.has_layouts else "tensor collectives": tensor,
        "gradients": sync,
        "update": update,
        "waiting": waiting,
    }
    figure, (axes,) = canvas(rows=len(names) + 2)
    charts.stacked_bars(
        axes, names, parts, ("time", "s"), colours=(BLUE, ORANGE, GREEN, PURPLE, GREY)
    )
    low, high = (text(x / played.time, SHARE) for x in (work.min(), work.max()))
    caption = f"The busiest stage works for {high} of the iteration, the idlest for {low}."
    table = [
        {"stage": names[at], "layers": str(played.plan.stages[at].layers)}
        | {name: text(x[at], "s") for name, x in parts.items()}
        for at in np.argsort(-work, kind="stable")
    ]
    return Picture("stages", "Where each stage spends the iteration", caption, figure, table)


def _memory(played: Iteration, names: list[str]) -> Iterator[Picture]:
    state, kept, held, room = np.array(
        [(x.state, x.activations, x.memory, x.room) for x in played.stages]
    ).T
    if not held.any():
        return
    parts = {
        "weights and optimizer": state,
        "activations": kept,
        "logits and buffers": held - state - kept,
        "free": np.maximum(room - held, 0),
    }
    figure, (axes,) = canvas(rows=len(names) + 2)
    charts.stacked_bars(
        axes, names, parts, ("memory of a GPU", SIZE), colours=(BLUE, ORANGE, GREEN, GREY)
    )
    order = np.argsort(room - held, kind="stable")
    table = [
        {"stage": names[at], "held": text(held[at], SIZE), "limit": text(room[at], SIZE)}
        for at in order
    ]
    caption = f"Stage {order[0]} is the fullest, with {table[0]['held']} of {table[0]['limit']}."
    yield Picture("memory", "Memory of each stage", caption, figure, table)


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
    return Picture("grid", "Devices of each stage", caption, figure, table)


@guarded
def _graph(given: LayerGraph, plan: GraphPlan) -> Picture:
    seconds, _ = stage_loads(given, plan)
    names = [f"{at}: data {x.data}, tensor {x.tensor}" for at, x in enumerate(plan.stages)]
    figure, (axes,) = canvas(rows=len(names))
    charts.bars(axes, names, seconds, ("time per micro-batch", "s"))
    caption = f"Stage {np.argmax(seconds)} sets the pace, at {text(max(seconds), 's')}."
    table = [{"stage": x, "time": text(y, "s")} for x, y in zip(names, seconds, strict=True)]
    return Picture("stages", "Time per stage", caption, figure, table)
