"""Evaluator of one sharding plan: step time, memory per device, and violated constraints.

Collective times come from counting bytes over explicit process groups (`evaluation/`). Every
micro-batch all-gathers parameters (`forward`, `backward`) and reduce-scatters `gradients`. Once per
step, `sync` reduces the gradients between replicas, and `update` all-gathers the new parameters.
These times are combined with the compute times of the plan's schedule (its micro-batch size and
recomputation) according to `training.overlap`:

- `none`: compute and collectives add up.
- `prefetch`: each pass overlaps with its own collectives.
- `all`: `sync` and `update` can overlap with a pass too.

Every plan is evaluated as a list of shares. A `Share` is some layers of one class with their
sharding.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.costs.uncertainty import SLOWEST_UNTUNED, TimeRange
from planner.models.hierarchical_sharding.evaluation.accounting import CostAccumulator, PlanCosts
from planner.models.hierarchical_sharding.evaluation.violations import (
    policy_violations,
    structural_violations,
)
from planner.models.hierarchical_sharding.evaluation.warnings import (
    framework_costs,
    missing_inputs,
    recomputation_notes,
)
from planner.models.hierarchical_sharding.frameworks.overhead import beyond_reserve, overheads
from planner.models.hierarchical_sharding.frameworks.peak_memory import zero_stage
from planner.models.hierarchical_sharding.frameworks.rules import megatron_terms
from planner.models.hierarchical_sharding.hierarchy.divisors import as_batch, vectors_of
from planner.models.hierarchical_sharding.input.training import Batch, Schedule
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import MixedPlan, Sharding, ShardingPlan, Share
from planner.models.hierarchical_sharding.view import TIE, View

VIOLATIONS = {
    "memory-over-limit": (
        "The plan exceeds the device memory; the amount is the excess.",
        "120 GB of 80 GB",
    ),
}


PER_MICROBATCH = ("forward", "backward", "gradients")
"""Collectives that run in every micro-batch."""
_ONCE_PER_STEP = ("sync", "update")


def evaluate(instance: HierarchicalSharding, plan: ShardingPlan) -> Evaluation:
    """Return the objectives, metrics and violations of a plan.

    The first objective is the communication time or the step time, in seconds; the second the
    memory of a device, in bytes. Both are `None` for a malformed plan.
    """
    view = instance.view
    shares = shares_of(view, plan)
    malformed = list(structural_violations(view, plan, shares))
    if malformed:
        return Evaluation(
            objectives=_objectives(view, None, None), metrics={}, violations=malformed
        )

    accumulator = CostAccumulator(view)
    layers = {layer.name: layer for layer in view.layers}
    for share in shares:
        accumulator.add(layers[share.layer], share.count, share.sharding)
    costs = accumulator.total
    schedule = view.schedules[plan.schedule]

    memory = _memory_terms(view, schedule, costs)
    if view.counts_framework_memory:
        # The user can choose the allowed framework that adds the least memory.
        smallest_overhead = min(overheads(view, shares, memory).values(), default=0.0)
        memory["framework"] = beyond_reserve(view, smallest_overhead)
    used = sum(memory.values())

    times = _times(view, schedule, costs, shares[0])
    time = times[view.objective_name]
    violations = [*policy_violations(view, shares, costs), *_memory_violations(view, used)]

    metrics: dict[str, Metric] = {
        **times,
        "memory": used,
        **{f"memory_{name}": value for name, value in memory.items()},
        "memory_headroom": None if view.memory is None else view.memory - used,
        "microbatches": schedule.microbatches,
        "schedule": schedule.name,
        "devices": view.machine.devices,
        "communicators": len(costs.groups),
        "padded_parameters": costs.padding,
        **_bytes_per_level(view, schedule, costs),
    }
    batch = instance.training.batch
    if batch is not None:
        metrics |= _batch_metrics(view, batch, schedule, costs, shares[0].sharding, time)

    return Evaluation(
        objectives=_objectives(view, time, used),
        metrics=metrics,
        violations=tuple(violations),
        notes=recomputation_notes(instance, plan.schedule),
        warnings=(*missing_inputs(instance, plan.schedule), *framework_costs(view, shares, memory)),
    )


def shares_of(view: View, plan: ShardingPlan) -> tuple[Share, ...]:
    """Return a plan as (layer class, count, sharding) records; one per class if uniform."""
    if isinstance(plan, MixedPlan):
        return plan.shares
    return tuple(
        Share(layer=layer.name, count=layer.count, sharding=plan.sharding) for layer in view.layers
    )


def memory_terms(evaluation: Evaluation) -> dict[str, float]:
    """Return the bytes per device of an evaluated plan by kind; they add up to its memory."""
    return {
        name.removeprefix("memory_"): value
        for name, value in evaluation.metrics.items()
        if name.startswith("memory_") and name != "memory_headroom" and isinstance(value, float)
    }


def _objectives(view: View, time: float | None, memory: float | None) -> tuple[Objective, ...]:
    return (
        Objective(name=view.objective_name, value=time, unit="s"),
        Objective(name="memory", value=memory, unit="B"),
    )


def _memory_terms(view: View, schedule: Schedule, costs: PlanCosts) -> dict[str, float]:
    return {
        **costs.memory,
        "gather_buffer": costs.gather_buffer,
        "scatter_buffer": costs.scatter_buffer,
        "activations": schedule.activations,
        "reserve": view.reserve,
    }


class _Traits(NamedTuple):
    """The properties of a sharding that affect the step time, apart from its collectives."""

    overlaps_update: bool
    """Whether its framework hides `update` behind a forward pass even for unsharded parameters."""
    has_concurrent_rings: bool
    """Whether its rings inside and between shard groups share no level of the network."""
    margin: float
    """The fraction that is added to the step time, if only Megatron-FSDP can run the plan."""


def _traits_of(view: View, share: Share) -> _Traits:
    # The functions below serve searches too, so they take an array of plans; here it has one.
    layer = next(layer for layer in view.layers if layer.name == share.layer)
    vectors = vectors_of(layer.fanout)
    plans = as_batch(vectors, share.sharding)
    overlaps_update, margin = megatron_terms(view, vectors, plans, share.sharding.keep)
    return _Traits(overlaps_update.item(), vectors.has_rings_apart(plans).item(), margin.item())


def _times(view: View, schedule: Schedule, costs: PlanCosts, share: Share) -> dict[str, float]:
    """Return the time metrics, in seconds per optimizer step.

    Any `share` of the plan will do: the rules that read it apply only to uniform plans.
    """
    traits = _traits_of(view, share)
    microbatches = schedule.microbatches
    compute = microbatches * (schedule.forward + schedule.backward)
    repeated = {name: microbatches * costs.seconds[name] for name in PER_MICROBATCH}
    once = {name: costs.seconds[name] for name in _ONCE_PER_STEP}
    communication = sum(repeated.values()) + sum(once.values())

    step = compute + communication
    exposed = _exposed_fraction(view, share.sharding)
    if exposed is not None:  # `overlap: all`
        step -= (1 - exposed) * _overlapped_seconds(view, schedule, costs.seconds, traits)
    elif view.overlap:  # `overlap: prefetch`
        step = microbatches * _prefetched_passes(schedule, costs.seconds) + sum(once.values())

    times = {"communication_time": communication, "compute_time": compute}
    optimizer = view.optimizer_time * costs.updated
    if optimizer:
        times["optimizer_time"] = optimizer
    times["step_time"] = (step + optimizer) * (1 + traits.margin)
    return times | {f"{name}_time": value for name, value in (repeated | once).items()}


def _prefetched_passes(schedule: Schedule, seconds: Mapping[str, float]) -> float:
    """Return a micro-batch's seconds if each pass takes the longer of compute and collectives."""
    forward = max(schedule.forward, seconds["forward"])
    backward = max(schedule.backward, seconds["backward"] + seconds["gradients"])
    return forward + backward


def _overlapped_seconds(
    view: View, schedule: Schedule, seconds: Mapping[str, float], traits: _Traits
) -> float:
    """Return the communication time of a step that runs during compute, under `overlap: all`."""
    # The first forward pass also hides `update`, if parameters are gathered layer by layer or the
    # framework overlaps it.
    gathers_parameters = bool(seconds["forward"])
    update = seconds["update"] if gathers_parameters or traits.overlaps_update else 0.0
    in_forward = view.hidden_seconds(
        schedule.forward,
        schedule.microbatches,
        per_microbatch=seconds["forward"],
        once=update,
        rings_apart=traits.has_concurrent_rings,
    )

    # The last backward pass also hides `sync`.
    in_backward = view.hidden_seconds(
        schedule.backward,
        schedule.microbatches,
        per_microbatch=seconds["backward"] + seconds["gradients"],
        once=seconds["sync"],
        rings_apart=traits.has_concurrent_rings,
    )
    return float(in_forward + in_backward)


def _exposed_fraction(view: View, sharding: Sharding) -> float | None:
    """Return the fraction of the overlapped time that still lengthens the step.

    It is `None` except under `overlap: all`.
    """
    if view.exposed is None:
        return None

    # The lowest ZeRO stages may send their gradients in buckets, with fractions of their own.
    stage = zero_stage(sharding)
    if view.buckets and stage < view.bucket_stages:
        return view.buckets.exposed[stage]
    return view.exposed


def _batch_metrics(
    view: View, batch: Batch, schedule: Schedule, costs: PlanCosts, sharding: Sharding, time: float
) -> dict[str, Metric]:
    """Return the throughput and the likely range of a step of `time` seconds."""
    if not view.minimises_step_time:
        return {"expected_error": None}

    metrics: dict[str, Metric] = {}
    if time:
        metrics["samples_per_second"] = batch.sequences * view.machine.devices / time

    # The mean relative error of the estimate. Plans that shard their gradients (ZeRO stages 2 and
    # 3) may have their own.
    error = batch.expected_error
    if batch.fsdp_error is not None and zero_stage(sharding) >= 2:
        error = batch.fsdp_error
    metrics["expected_error"] = error
    if error is None:
        return metrics

    # The likely range is in multiples of `time`. It reaches at least the slowest expected run.
    slowest = batch.slow_end or SLOWEST_UNTUNED
    likely = TimeRange.of(error).including(slowest)

    # No run can be faster than the line rate of its links allows.
    if time:
        likely = likely.at_least(_line_rate_seconds(view, schedule, costs) / time)
    metrics |= likely.metrics()
    return metrics


def _bytes_per_level(view: View, schedule: Schedule, costs: PlanCosts) -> dict[str, Metric]:
    """Return bytes per optimizer step and level, innermost first."""
    return {
        "levels": list(view.machine.names),
        "device_bytes": _per_step(schedule, costs.received).tolist(),
        "unit_egress_bytes": _per_step(schedule, costs.egress).tolist(),
    }


def _per_step(schedule: Schedule, level_bytes: Mapping[str, FloatArray]) -> FloatArray:
    """Return the bytes per level of a whole step, given those of one run of each collective."""
    repeats = dict.fromkeys(PER_MICROBATCH, schedule.microbatches)
    total = sum(repeats.get(name, 1) * per_run for name, per_run in level_bytes.items())
    return np.asarray(total, float)


def _line_rate_seconds(view: View, schedule: Schedule, costs: PlanCosts) -> float:
    """Return the time that the bytes of a step need on the busiest level, at its line rate."""
    return float(np.max(_per_step(schedule, costs.egress) / view.machine.unit_bandwidth))


def _memory_violations(view: View, used: float) -> Sequence[Violation]:
    if view.memory is None or used <= view.memory * (1 + TIE):
        return ()
    over = Violation(
        code="memory-over-limit",
        constraint="limits.memory",
        where="every device",
        amount=used - view.memory,
        unit="B",
    )
    return (over,)
