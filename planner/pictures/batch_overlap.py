"""Pictures of batch overlap: how the parts interleave, and at which sizes a split pays."""

from typing import cast

import numpy as np

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted
from planner.models.batch_overlap.fields import Fields
from planner.models.batch_overlap.plan import Rhythm, RhythmPlan, timeline
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `rhythm`, of the largest batch, and `periods`."""
    instance, plan = cast("Fields", instance_of(result)), cast("RhythmPlan", result.plan)
    return _rhythm(instance, plan.rhythms[-1]), _periods(instance, plan)


@guarded
def _rhythm(instance: Fields, rhythm: Rhythm) -> Picture:
    figure, (axes,) = canvas(rows=2 * len(instance.resources))
    gantt(axes, timeline(instance, RhythmPlan(rhythms=(rhythm,))))
    charts.limit(axes, rhythm.period, "time per layer", "x")
    busy = zip(instance.resources, instance.layer(rhythm.tokens).busy, strict=True)
    table = [{"resource": name, "busy per layer": text(time, DURATION)} for name, time in busy]
    caption = (
        f"With micro-batches of {rhythm} tokens a layer takes {text(rhythm.period, DURATION)}."
    )
    return Picture("rhythm", "Cyclic schedule over three layers", caption, figure, table)


@guarded
def _periods(instance: Fields, plan: RhythmPlan) -> Picture:
    sizes, halves = instance.batches, map(instance.halves, instance.batches)
    series = {
        "plan": [each.period for each in plan.rhythms],
        "dual-batch overlap": [
            instance.layer(each).in_turns()[0] if each else np.nan for each in halves
        ],
        "no split": [instance.layer((size,)).in_turns()[0] for size in sizes],
    }
    figure, (axes,) = canvas(rows=3 * min(len(sizes), 6))
    if len(sizes) <= 6:
        charts.bars(
            axes, [f"{size} tokens" for size in sizes], series, ("time per layer", DURATION)
        )
    else:
        known = {name: np.array([sizes, own])[:, np.isfinite(own)] for name, own in series.items()}
        curves = {name: (x, y) for name, (x, y) in known.items() if len(x)}
        charts.lines(
            axes, curves, ("batch size (tokens)", "1"), ("time per layer", DURATION), log="xy"
        )
    table = [
        {"tokens": str(size), **{name: text(own[at], DURATION) for name, own in series.items()}}
        for at, size in enumerate(sizes)
    ]
    split = sum(len(each.tokens) > 1 for each in plan.rhythms)
    caption = f"The plan splits the batch at {split} of {counted(len(sizes), 'batch size')}."
    return Picture("periods", "Time per layer by batch size", caption, figure, table)
