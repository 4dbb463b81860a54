"""The plan, a rhythm per batch size, and how it is shown: as rows, as bars, by what binds it."""

from typing import Literal

import numpy as np

from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.evaluation import Reason
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.base.record import Number, Record
from planner.models.base.table import Column, Table
from planner.models.base.timeline import Timeline
from planner.models.batch_overlap.fields import Fields, Tokens


class Rhythm(Record):
    """The cyclic schedule of one batch; each further layer starts one period later."""

    tokens: tuple[Tokens, ...]
    """Tokens of each part."""
    period: Number
    """Seconds."""
    start: tuple[tuple[Number, ...], ...]
    """Start times in seconds, by part and operation."""

    def __str__(self) -> str:
        return " + ".join(map(str, self.tokens))


class RhythmPlan(Plan):
    """A schedule that repeats with every layer."""

    kind: Literal["rhythm"] = "rhythm"
    rhythms: tuple[Rhythm, ...]
    """One cyclic schedule per batch size, smallest first."""


PLANS = (RhythmPlan,)


def table(instance: Fields, plan: RhythmPlan) -> Table:
    """Return one row per batch size: its parts, and its period beside the unsplit one."""
    period = np.array([each.period for each in plan.rhythms])
    whole = np.array([instance.layer((batch,)).in_turns()[0] for batch in instance.batches])
    columns = [
        Column("batch", np.array(instance.batches)),
        Column("parts", np.array([str(each) for each in plan.rhythms], object)),
        Column("period", period, DURATION),
        Column("whole", whole, DURATION),
        Column("speedup", whole / period),
    ]
    return Table.of("batches", columns)


def timeline(instance: Fields, plan: RhythmPlan) -> Timeline:
    """Return three layers of every rhythm, with a lane per batch size and resource."""
    blocks = []
    for at, rhythm in enumerate(plan.rhythms):
        tasks = instance.layer(rhythm.tokens)
        layer, part, step = np.indices((3, *tasks.times.shape)).reshape(3, -1)
        start = np.array(rhythm.start)[part, step] + layer * rhythm.period
        lane = at * len(instance.resources) + tasks.resource[step]
        # Bars that touch must not overlap by a rounding error.
        ends = np.round([start, start + tasks.times[part, step]], 13)
        blocks.append((layer, part, step, lane, *ends))
    layer, part, step, lane, start, end = map(np.concatenate, zip(*blocks, strict=True))
    return Timeline(
        lanes=[
            f"{name} ({sum(each.tokens)})" for each in plan.rhythms for name in instance.resources
        ],
        groups=[f"part {at + 1}" for at in range(part.max() + 1)],
        lane=lane,
        group=part,
        start=start,
        end=end,
        lane_kind="resource",
        group_kind="part",
        labels=[instance.names[at] for at in step],
        details={"operation": np.array(instance.names, object)[step], "layer": layer},
    )


def explain(instance: Fields, plan: RhythmPlan, certificate: Certificate | None) -> list[Reason]:
    """Return for each batch size what fills its period, and what plain halves would take."""
    reasons, field = [], "estimate" if instance.estimate else "operations"
    for batch, rhythm in zip(instance.batches, plan.rhythms, strict=True):
        layer = instance.layer(rhythm.tokens)
        message = (
            f"`{instance.resources[layer.busy.argmax()]}` is busy for "
            f"{layer.busy.max() / rhythm.period:.0%} of {readable(rhythm.period, DURATION)}; the "
            f"longest chain of a part takes {layer.chain / rhythm.period:.0%}. "
        )
        halves = instance.halves(batch)
        time = halves and readable(instance.layer(halves).in_turns()[0], DURATION)
        message += (
            f"Dual-batch overlap takes {time}."
            if halves
            else "There are no times for half of this batch."
        )
        reasons.append(
            Reason(code="busiest", constraint=field, where=f"{rhythm} tokens", message=message)
        )
    return reasons
