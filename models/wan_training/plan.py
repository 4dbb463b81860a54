"""Plans for synchronising training across distant sites, and the variants that they are built from.

In DiLoCo and its relatives, each site trains alone for a *period* of H inner steps. The sites then
all-reduce their *outer gradients*, the changes of the parameters over that period.

A *variant* is one combination of the instance's `choices`: a schedule, its period, a precision and
so on. `plan_of` expands it to a plan, which assigns each layer to a *fragment*, and each fragment
to the step of the period that sends it.
"""

import math
from itertools import product
from typing import Literal, NamedTuple, cast

import numpy as np
from pydantic import Field

from planner.models.base.arrays import Integers
from planner.models.base.artefacts import Plan
from planner.models.wan_training.fields import Bits, Choices, Fields, Schedule, Steps


class SchedulePlan(Plan):
    """One synchronisation period, repeated until the end of training.

    `dp` all-reduces all gradients in every step. `diloco` all-reduces the outer gradients once per
    period, and `streaming` does so one fragment at a time. `overlap` is `streaming` with
    `overlap_steps` more training steps during each transfer. `co2` all-reduces the whole model
    while the next period is computed.
    """

    kind: Literal["schedule"] = "schedule"
    schedule: Schedule
    inner_steps: Steps
    """Steps of a period."""
    fragment: Integers
    """Fragment of each layer, counted from 0."""
    send_step: Integers
    """Step of the period, counted from 1, at whose end each fragment is sent."""
    overlap_steps: int = Field(default=0, strict=True, ge=0, le=1_000_000)
    """Extra steps before the result of an all-reduce is needed."""
    bits: Bits
    """Bits per parameter on the link."""


class RingPlan(SchedulePlan):
    """A schedule, and the ring order for sites with different link bandwidths."""

    kind: Literal["ring"] = "ring"  # type: ignore[assignment]
    ring: tuple[str, ...]
    """Every site once; the last sends to the first."""


PLANS = (SchedulePlan, RingPlan)

FP4_BITS = 4
"""Bits per parameter of the 4-bit outer gradients of Streaming DiLoCo."""


class Costs(NamedTuple):
    """The secondary objectives of a plan, in the order in which they break ties; less is better."""

    memory: float
    """The bytes that a site needs beyond plain data parallelism."""
    period: int
    """The steps between two synchronisations of the same parameters."""
    staleness: int
    """The steps that are computed while an all-reduce is in flight."""


class Variant(NamedTuple):
    """One combination of choices; what a schedule does not use is `None`."""

    schedule: Schedule
    inner_steps: int
    bits: float
    fragment_layers: int | None = None
    """Layers per fragment."""
    fragment_interval: int | None = None
    """Steps between the sends of two fragments; `None` also where they are spread evenly."""
    overlap_steps: int | None = None

    def __str__(self) -> str:
        words = [self.schedule, f"H={self.inner_steps}", f"{self.bits} bit"]
        if self.fragment_layers is not None:
            words.append(f"{self.fragment_layers} layers")
        if self.fragment_interval is not None:
            words.append(f"every {self.fragment_interval}")
        if self.overlap_steps is not None:
            words.append(f"tau={self.overlap_steps}")
        return " ".join(words)


def variants_of(
    schedule: Schedule, choices: Choices, gradient_bits: float, outer_bits: tuple[float, ...]
) -> list[Variant]:
    """Return the variants of one schedule, in the order in which `choices` lists their values.

    `dp` sends its gradients with `gradient_bits` per parameter. The other schedules send outer
    gradients, with any of the precisions `outer_bits`.
    """
    if schedule == "dp":
        return [Variant("dp", inner_steps=1, bits=gradient_bits)]

    periods_and_bits = product(choices.inner_steps, outer_bits)
    if schedule in ("diloco", "co2"):
        return [Variant(schedule, steps, bits) for steps, bits in periods_and_bits]

    # The two streaming schedules also choose their fragments.
    delays: tuple[int | None, ...] = choices.overlap_steps if schedule == "overlap" else (None,)
    intervals: tuple[int | None, ...] = choices.fragment_interval or (None,)
    combinations = product(periods_and_bits, choices.fragment_layers, intervals, delays)
    return [
        Variant(
            schedule,
            steps,
            bits,
            fragment_layers=layers,
            fragment_interval=interval,
            overlap_steps=delay,
        )
        for (steps, bits), layers, interval, delay in combinations
    ]


def allowed_variants(instance: Fields) -> list[Variant]:
    """Return every variant that the choices allow, whether or not it is feasible."""
    choices = instance.choices
    variants = []
    for schedule in choices.schedules:
        variants += variants_of(schedule, choices, instance.model.gradient_bits, choices.outer_bits)
    return variants


def family(instance: Fields, name: str) -> list[Variant]:
    """Return the variants of a published method, even if the choices do not list its schedule.

    `name` is a schedule, which then uses the highest precision among the choices, or `fp4`, which
    is `overlap` with 4 bits.
    """
    choices = instance.choices
    gradient_bits = instance.model.gradient_bits
    if name == "fp4":
        return variants_of("overlap", choices, gradient_bits, (FP4_BITS,))
    return variants_of(cast("Schedule", name), choices, gradient_bits, (max(choices.outer_bits),))


def count_variants(choices: Choices) -> int:
    """Return the number of allowed variants, without listing them."""
    unfragmented = len(choices.inner_steps) * len(choices.outer_bits)
    streaming = unfragmented * len(choices.fragment_layers) * max(1, len(choices.fragment_interval))
    count_by_schedule = {
        "dp": 1,
        "diloco": unfragmented,
        "co2": unfragmented,
        "streaming": streaming,
        "overlap": streaming * len(choices.overlap_steps),
    }
    return sum(count_by_schedule[schedule] for schedule in choices.schedules)


def plan_of(variant: Variant, layers: int) -> SchedulePlan:
    """Return the plan of a variant for a model of L = `layers` layers.

    With k layers per fragment there are P = ceil(L / k) interleaved fragments: fragment p has the
    layers p, p + P, p + 2 P, and so on. In a period of H steps, it is sent at the offset

        (p * fragment_interval) mod H    if the variant has an interval,
        floor(p * H / P)                 otherwise.
    """
    period = variant.inner_steps
    fragment_count = 1
    if variant.fragment_layers is not None:
        fragment_count = math.ceil(layers / variant.fragment_layers)

    fragments = np.arange(fragment_count, dtype=np.int64)
    if variant.fragment_interval is None:
        offset = fragments * period // fragment_count
    else:
        offset = fragments * variant.fragment_interval % period

    # CO2 computes a whole period while its all-reduce is in flight.
    overlap_steps = variant.overlap_steps or 0
    if variant.schedule == "co2":
        overlap_steps = period

    return SchedulePlan(
        schedule=variant.schedule,
        inner_steps=period,
        fragment=np.arange(layers, dtype=np.int64) % fragment_count,
        # Steps count from 1 to H, so offset 0 is the last step of the period.
        send_step=np.where(offset == 0, period, offset),
        overlap_steps=overlap_steps,
        bits=variant.bits,
    )
