"""Evaluation of a batch-overlap plan: the mean time per layer, and the scheduling conflicts.

The plan has one cyclic schedule, a `Rhythm`, per batch size. A rhythm splits the batch into parts
of `tokens[part]` tokens, and each task begins at `start[part][operation]`. A rhythm is feasible if
every task starts after its predecessors have ended, and if the tasks of a resource do not overlap
modulo the period.

The metrics compare the plan with the unsplit batch, and with two alternating halves, which is the
dual-batch overlap of vLLM and SGLang.
"""

from collections.abc import Iterator, Mapping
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
    "server_period": Measure(
        meaning="Time per layer in vLLM and SGLang: as halves from `halves_from`, but unsplit for "
        "the estimate of a dense model.",
        label="period in vLLM and SGLang",
        unit=DURATION,
        is_main=True,
    ),
    "busy": Measure(
        meaning="Utilisation of each resource.", names=lambda instance: instance.resources
    ),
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

TIE_TOLERANCE = 1e-9
"""Share of the period by which halves must beat the unsplit batch to count as faster."""
CONFLICT_TOLERANCE = 5e-12
"""Share of the period up to which two tasks may overlap, as rounding error."""


def evaluate(instance: Fields, plan: RhythmPlan) -> Evaluation:
    """Return the mean period in seconds, metrics and violations; no value if the shape is wrong."""
    if shape_violations := tuple(_shape_violations(instance, plan)):
        unknown = Objective(name="period", value=None, unit="s")
        return Evaluation(objectives=(unknown,), metrics={}, violations=shape_violations)

    # The baselines, by batch size. `halves` is `None` without their times.
    unsplit_period = {}
    are_halves_faster = {}
    for batch in instance.batches:
        unsplit_period[batch] = instance.layer((batch,)).in_turns().period
        if halves := instance.halves(batch):
            halves_period = instance.layer(halves).in_turns().period
            are_halves_faster[batch] = halves_period < unsplit_period[batch] * (1 - TIE_TOLERANCE)
    halves_from = _threshold(are_halves_faster)

    period = fmean(rhythm.period for rhythm in plan.rhythms)
    is_split = {sum(rhythm.tokens): len(rhythm.tokens) > 1 for rhythm in plan.rhythms}
    busy = np.mean([instance.layer(rhythm.tokens).busy for rhythm in plan.rhythms], axis=0)
    metrics: dict[str, Metric] = {
        "speedup": fmean(unsplit_period.values()) / period,
        "split_from": _threshold(is_split),
        "halves_from": halves_from,
        "server_period": instance.server_period(None if instance.is_dense else halves_from),
        "busy": (busy / period).tolist(),
    }
    # Only an instance whose times are estimated from data sheets describes its model and GPUs.
    if estimate := instance.estimate:
        gpu_seconds_per_batch = period * estimate.model.layers * estimate.gpu.count
        metrics["throughput"] = fmean(instance.batches) / gpu_seconds_per_batch
        metrics |= estimate.figures()

    notes = []
    if not are_halves_faster:
        notes.append("No batch has times for half its size, so dual-batch overlap was not tried.")

    violations: list[Violation] = []
    for rhythm in plan.rhythms:
        violations += _conflicts(instance, rhythm)

    return Evaluation(
        objectives=(Objective(name="period", value=period, unit="s"),),
        metrics=metrics,
        violations=tuple(violations),
        notes=tuple(notes),
        warnings=tuple(warnings(instance, plan)),
    )


def _threshold(holds_at: Mapping[int, bool]) -> int | None:
    """Return the smallest batch size from which a condition always holds, if there is one."""
    threshold = None
    for batch in sorted(holds_at, reverse=True):
        if not holds_at[batch]:
            break
        threshold = batch
    return threshold


def _shape_violations(instance: Fields, plan: RhythmPlan) -> Iterator[Violation]:
    """Yield the violations that keep a plan from being evaluated at all."""
    if len(plan.rhythms) != len(instance.batches):
        where = f"{len(plan.rhythms)} schedules for {len(instance.batches)} batch sizes"
        yield Violation(code="plan-shape", constraint="batch", where=where)
        return

    for batch, rhythm in zip(instance.batches, plan.rhythms, strict=True):
        where = f"{rhythm} of {batch} tokens"
        split = tuple(sorted(rhythm.tokens, reverse=True))
        starts_per_part = [len(starts) for starts in rhythm.start]
        # `splits` has the allowed part sizes, largest first, and `names` has a layer's operations.
        if split not in instance.splits[batch]:
            yield Violation(code="parts-not-offered", constraint="choices.parts", where=where)
        elif starts_per_part != [len(instance.names)] * len(split):
            yield Violation(code="plan-shape", constraint="operations", where=where)
        elif not (1e-30 <= rhythm.period < 1e60 and np.max(rhythm.start) < 1e3 * rhythm.period):
            # At such magnitudes, rounding would hide the times of operations, and thus conflicts.
            yield Violation(code="start-range", constraint="plan", where=where)


def _conflicts(instance: Fields, rhythm: Rhythm) -> Iterator[Violation]:
    """Yield for each task its worst precedence violation, and its worst resource conflict."""
    layer = instance.layer(rhythm.tokens)
    start = np.ravel(rhythm.start)  # Tasks are numbered part by part.

    # With h = precedence[a, b], task b of layer l + h waits for task a of layer l; h is infinite
    # if b never waits for a. So b starts too early by end[a] - (start[b] + h * period) seconds.
    end = start + layer.time
    too_early = end[:, None] - start - rhythm.period * layer.precedence()

    # overlap[a, b]: the seconds for which a is still running when b next starts on its resource.
    a, b = layer.competing_pairs()
    overlap = np.zeros_like(too_early)
    overlap[a, b] = layer.time[a] - (start[b] - start[a]) % rhythm.period

    # Both tables are [a, b], so a task's column has its conflicts with all other tasks.
    for code, excess in (("operation-early", too_early), ("operations-collide", overlap)):
        for task in np.flatnonzero(excess.max(axis=0) > CONFLICT_TOLERANCE * rhythm.period):
            other = excess[:, task].argmax()
            pair = f"{_task_name(instance, int(task))} and {_task_name(instance, int(other))}"
            yield Violation(
                code=code,
                constraint="operations",
                where=f"{rhythm} tokens: {pair}",
                amount=excess[other, task],
                unit="s",
            )


def _task_name(instance: Fields, task: int) -> str:
    part, operation = divmod(task, len(instance.names))
    return f"{instance.names[operation]} of part {part + 1}"
