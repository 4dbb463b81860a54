"""Evaluator of one sharding plan: step time, memory per device, and violated constraints.

Collective times come from counting bytes over explicit process groups (`evaluation/`). They are
combined with the compute times of the plan's schedule according to `training.overlap`.
"""

from collections.abc import Mapping, Sequence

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
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import MixedPlan, ShardingPlan, Share
from planner.models.hierarchical_sharding.view import TIE, View

VIOLATIONS = {
    "memory-over-limit": (
        "The plan exceeds the device memory; the amount is the excess.",
        "120 GB of 80 GB",
    ),
}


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
    schedule, costs = view.schedules[plan.schedule], accumulator.total
    memory = _memory_terms(view, schedule, costs)
    if view.counts_frameworks:
        least = min(overheads(view, shares, memory).values(), default=0.0)
        memory["framework"] = beyond_reserve(view, least)
    used = sum(memory.values())
    times = _times(view, schedule, costs, shares[0])
    violations = [*policy_violations(view, shares, costs), *_memory_violations(view, used)]
    time = times["step_time" if view.is_step else "communication_time"]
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
    if (batch := instance.training.batch) is not None:
        if view.is_step and time:
            metrics["samples_per_second"] = batch.sequences * view.machine.devices / time
        error = batch.expected_error
        if batch.fsdp_error is not None and zero_stage(shares[0].sharding) >= 2:
            error = batch.fsdp_error
        metrics["expected_error"] = error if view.is_step else None
        if view.is_step and error is not None:
            likely = TimeRange.of(error).including(batch.slow_end or SLOWEST_UNTUNED)
            if time:
                likely = likely.at_least(_line_rate_seconds(view, schedule, costs) / time)
            metrics |= likely.metrics()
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


def _times(view: View, schedule: Schedule, costs: PlanCosts, share: Share) -> dict[str, float]:
    """Return seconds per optimizer step; `share` is any one of the plan's."""
    vectors = vectors_of(next(x.fanout for x in view.layers if x.name == share.layer))
    batch = as_batch(vectors, share.sharding)
    overlaps_update, margin = megatron_terms(view, vectors, batch, share.sharding.keep)
    seconds, microbatches = costs.seconds, schedule.microbatches
    compute = microbatches * (schedule.forward + schedule.backward)
    repeated = {name: microbatches * seconds[name] for name in ("forward", "backward", "gradients")}
    once = {name: seconds[name] for name in ("sync", "update")}
    communication = sum(repeated.values()) + sum(once.values())
    step = compute + communication
    if (exposed := view.exposed) is not None:
        if view.buckets and (stage := zero_stage(share.sharding)) < view.bucket_stages:
            exposed = view.buckets.exposed[stage]
        # Parameters that are gathered layer by layer can always be updated during the next pass.
        update = seconds["update"] if seconds["forward"] or overlaps_update.item() else 0.0
        reduction = seconds["backward"] + seconds["gradients"]
        # The first forward pass also hides `update`, and the last backward pass `sync`.
        apart = vectors.has_rings_apart(batch)
        hidden = view.hidden(schedule.forward, microbatches, seconds["forward"], update, apart)
        hidden += view.hidden(schedule.backward, microbatches, reduction, seconds["sync"], apart)
        step -= (1 - exposed) * hidden.item()
    elif view.overlap:
        forward = max(schedule.forward, seconds["forward"])
        backward = max(schedule.backward, seconds["backward"] + seconds["gradients"])
        step = microbatches * (forward + backward) + sum(once.values())
    optimizer = view.optimizer_time * costs.updated
    return {
        "communication_time": communication,
        "compute_time": compute,
        **({"optimizer_time": optimizer} if optimizer else {}),
        "step_time": (step + optimizer) * (1 + margin.item()),
        **{f"{name}_time": value for name, value in (repeated | once).items()},
    }


def _bytes_per_level(view: View, schedule: Schedule, costs: PlanCosts) -> dict[str, Metric]:
    """Return bytes per optimizer step and level, innermost first."""
    return {
        "levels": list(view.machine.names),
        "device_bytes": _per_step(schedule, costs.received).tolist(),
        "unit_egress_bytes": _per_step(schedule, costs.egress).tolist(),
    }


def _per_step(schedule: Schedule, table: Mapping[str, FloatArray]) -> FloatArray:
    """Return the bytes per level of all collectives of a step, from those of one call each."""
    repeats = dict.fromkeys(("forward", "backward", "gradients"), schedule.microbatches)
    return np.asarray(sum(repeats.get(name, 1) * row for name, row in table.items()), float)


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
