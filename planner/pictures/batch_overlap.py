"""Plots of batch overlap: how micro-batches interleave, and at which batch sizes a split pays.

A plan has one *rhythm* per batch size: a split into micro-batches with a cyclic schedule, whose
period is the time per layer.
"""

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

MAX_BAR_GROUPS = 6
"""With more batch sizes, the periods are drawn as curves."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `rhythm`, for the largest batch, and `periods`."""
    instance = cast("Fields", instance_of(result))
    plan = cast("RhythmPlan", result.plan)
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
    """Compare the plan's time per layer with that of two halves in turns, and of no split."""
    sizes = instance.batches
    periods = {
        "plan": [rhythm.period for rhythm in plan.rhythms],
        "dual-batch overlap": [_dual_batch_period(instance, size) for size in sizes],
        "no split": [instance.layer((size,)).in_turns().period for size in sizes],
    }

    scale = ("time per layer", DURATION)
    figure, (axes,) = canvas(rows=len(periods) * min(len(sizes), MAX_BAR_GROUPS))
    if len(sizes) <= MAX_BAR_GROUPS:
        charts.bars(axes, [f"{size} tokens" for size in sizes], periods, scale)
    else:
        curves = {}
        for name, times in periods.items():
            is_known = np.isfinite(times)
            if is_known.any():
                curves[name] = (np.array(sizes, float)[is_known], np.array(times)[is_known])
        charts.lines(axes, curves, ("batch size (tokens)", "1"), scale, log="xy")

    table = [
        {"tokens": str(size)}
        | {name: text(times[index], DURATION) for name, times in periods.items()}
        for index, size in enumerate(sizes)
    ]
    split_count = sum(len(rhythm.tokens) > 1 for rhythm in plan.rhythms)
    caption = f"The plan splits the batch at {split_count} of {counted(len(sizes), 'batch size')}."
    return Picture("periods", "Time per layer by batch size", caption, figure, table)


def _dual_batch_period(instance: Fields, size: int) -> float:
    """Return the period of two halves that take turns; NaN if their times are not known."""
    halves = instance.halves(size)
    return instance.layer(halves).in_turns().period if halves else np.nan
