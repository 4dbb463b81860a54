"""Evaluator of one sharding plan: step time, memory per device, and violated constraints.

Every plan is evaluated as a list of shares. The collective times and the memory of each share come
from counting bytes over explicit process groups. The plan's *schedule*, its micro-batch size and
recomputation, adds the compute times and the activations.
"""

from collections.abc import Sequence

from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.hierarchical_sharding.evaluation.accounting import CostAccumulator, PlanCosts
from planner.models.hierarchical_sharding.evaluation.quantities import ruled_view
from planner.models.hierarchical_sharding.evaluation.step_time import time_metrics
from planner.models.hierarchical_sharding.evaluation.throughput import (
    batch_metrics,
    bytes_per_level,
)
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
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import MixedPlan, ShardingPlan, Share
from planner.models.hierarchical_sharding.view import TIE_RTOL, View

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
    costs = accumulator.total
    schedule = view.schedules[plan.schedule]

    # A rule on memory can decide which framework holds the plan, and so its time.
    ruled = ruled_view(instance)
    memory = _memory_terms(view, schedule, costs)
    if view.counts_framework_memory:
        # Each allowed framework that can run the plan adds memory of its own, and the user can
        # choose the one that adds least. Only the part that the reserve does not cover counts.
        smallest_overhead = min(overheads(ruled, shares, schedule, memory).values(), default=0.0)
        memory["framework"] = beyond_reserve(view, smallest_overhead)
    used = sum(memory.values())

    times = time_metrics(ruled, schedule, costs, shares)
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
        **bytes_per_level(view, schedule, costs),
    }
    batch = instance.training.batch
    exported_time = None
    if batch is not None:
        metrics |= batch_metrics(view, batch, schedule, costs, shares[0].sharding, time)
        if (full := batch._full_substitute(plan.schedule)) is not None:
            exported_time = time_metrics(ruled, view.schedules[full], costs, shares)["step_time"]

    return Evaluation(
        objectives=_objectives(view, time, used),
        metrics=metrics,
        violations=tuple(violations),
        notes=recomputation_notes(instance, plan.schedule, exported_time),
        warnings=(
            *missing_inputs(instance, plan.schedule),
            *framework_costs(view, shares, schedule, memory),
        ),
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
    """Return the bytes per device by kind; `reserve` is set aside for what is not modelled."""
    return {
        **costs.memory,
        "gather_buffer": costs.gather_buffer,
        "scatter_buffer": costs.scatter_buffer,
        "activations": schedule.activations,
        "reserve": view.reserved_memory,
    }


def _memory_violations(view: View, used: float) -> Sequence[Violation]:
    if view.memory is None or used <= view.memory * (1 + TIE_RTOL):
        return ()
    over = Violation(
        code="memory-over-limit",
        constraint="limits.memory",
        where="every device",
        amount=used - view.memory,
        unit="B",
    )
    return (over,)
