"""What a plan is worth: its intervals are folded into one period, where none may overlap."""

from collections.abc import Iterator, Mapping
from itertools import takewhile
from statistics import fmean

import numpy as np

from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION
from planner.models.batch_overlap.fields import Fields
from planner.models.batch_overlap.plan import Rhythm, RhythmPlan
from planner.models.batch_overlap.warnings import warnings

VIOLATIONS = {
    "parts-not-offered": (
        "The micro-batch sizes are not an allowed split of the batch.",
        "64 + 64 of 256",
    ),
    "operation-early": (
        "An operation starts before its predecessor ends.",
        "a period that is too short",
    ),
    "operations-collide": (
        "Two operations use the same resource at the same time.",
        "both parts start at 0",
    ),
}

METRICS = {
    "period": Measure(meaning="Time per layer; the mean over the batch sizes.", unit=DURATION),
    "speedup": Measure(
        meaning="Period of the unsplit batch divided by the plan's.", sense="max", is_main=True
    ),
    "split_from": Measure(
        meaning="Smallest batch size from which the plan always splits.", is_main=True
    ),
    "halves_from": Measure(
        meaning="Smallest batch size from which dual-batch overlap is faster.",
        label="dual-batch overlap from",
        is_main=True,
    ),
    "busy": Measure(meaning="Utilisation of each resource.", names=lambda it: it.resources),
    "throughput": Measure(meaning="Estimated tokens/s per GPU.", sense="max", is_main=True),
    "best_throughput": Measure(
        meaning="Estimated ceiling on tokens/s per GPU, at `peak`.", sense="max", is_main=True
    ),
    "largest_batch": Measure(
        meaning="Estimated largest batch whose KV cache fits in memory.", sense="max"
    ),
    "network_to_compute": Measure(
        meaning="Estimated ratio of communication time to compute time.", is_main=True
    ),
    "memory_to_compute": Measure(
        meaning="Estimated time to read all memory, relative to the compute time of the "
        "largest batch.",
        is_main=True,
    ),
}


def evaluate(instance: Fields, plan: RhythmPlan) -> Evaluation:
    """Return the mean period in seconds, metrics and violations; no value if the shape is wrong."""
    if misfits := tuple(_misfits(instance, plan)):
        unknown = Objective(name="period", value=None, unit="s")
        return Evaluation(objectives=(unknown,), metrics={}, violations=misfits)
    period = fmean(each.period for each in plan.rhythms)
    whole = {batch: instance.layer((batch,)).in_turns()[0] for batch in instance.batches}
    is_split = {sum(each.tokens): len(each.tokens) > 1 for each in plan.rhythms}
    halves_win = {
        batch: instance.layer(halves).in_turns()[0] < whole[batch] * (1 - 1e-9)
        for batch in instance.batches
        if (halves := instance.halves(batch))
    }
    busy = np.mean([instance.layer(each.tokens).busy for each in plan.rhythms], axis=0)
    metrics: dict[str, Metric] = {
        "speedup": fmean(whole.values()) / period,
        "split_from": _threshold(is_split),
        "halves_from": _threshold(halves_win),
        "busy": (busy / period).tolist(),
    }
    notes = []
    if not halves_win:
        notes.append("No batch has times for half its size, so dual-batch overlap was not tried.")
    if estimate := instance.estimate:
        seconds = period * estimate.model.layers * estimate.gpu.count
        metrics |= {"throughput": fmean(instance.batches) / seconds, **estimate.figures()}
    return Evaluation(
        objectives=(Objective(name="period", value=period, unit="s"),),
        metrics=metrics,
        violations=tuple(found for each in plan.rhythms for found in _conflicts(instance, each)),
        notes=tuple(notes),
        warnings=tuple(warnings(instance, plan, _threshold(halves_win))),
    )


def _threshold(holds: Mapping[int, bool]) -> int | None:
    return min(takewhile(holds.get, sorted(holds, reverse=True)), default=None)


def _misfits(instance: Fields, plan: RhythmPlan) -> Iterator[Violation]:
    if len(plan.rhythms) != len(instance.batches):
        where = f"{len(plan.rhythms)} schedules for {len(instance.batches)} batch sizes"
        yield Violation(code="plan-shape", constraint="batch", where=where)
        return
    for batch, each in zip(instance.batches, plan.rhythms, strict=True):
        where = f"{each} of {batch} tokens"
        if tuple(sorted(each.tokens, reverse=True)) not in instance.splits[batch]:
            yield Violation(code="parts-not-offered", constraint="choices.parts", where=where)
        elif list(map(len, each.start)) != [len(instance.names)] * len(each.tokens):
            yield Violation(code="plan-shape", constraint="operations", where=where)
        elif not (1e-30 <= each.period < 1e60 and np.max(each.start) < 1e3 * each.period):
            # Far from zero, floats would swallow the times of operations.
            yield Violation(code="start-range", constraint="plan", where=where)


def _conflicts(instance: Fields, rhythm: Rhythm) -> Iterator[Violation]:
    """Yield for each task the worst conflict of either kind."""
    layer, start, m = instance.layer(rhythm.tokens), np.ravel(rhythm.start), len(instance.names)
    early = (start + layer.time)[:, None] - start - rhythm.period * layer.precedence()
    overlap, (a, b) = np.zeros_like(early), layer.rivals()
    overlap[a, b] = layer.time[a] - (start[b] - start[a]) % rhythm.period
    for code, excess in (("operation-early", early), ("operations-collide", overlap)):
        for task in np.flatnonzero(excess.max(axis=0) > 5e-12 * rhythm.period):
            other = excess[:, task].argmax()
            pair = (f"{instance.names[at % m]} of part {at // m + 1}" for at in (task, other))
            where, by = f"{rhythm} tokens: {' and '.join(pair)}", excess[other, task]
            yield Violation(code=code, constraint="operations", where=where, amount=by, unit="s")
