"""Metrics of a step: its throughput, the likely range of its time, and its bytes per level.

`PlanCosts` has the bytes of one run of each collective by level: those `received` by a device, and
the `egress` of a unit. The `Schedule` gives the number of micro-batches, and so how often a
collective runs in a step.
"""

from collections.abc import Mapping

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Metric
from planner.models.costs.uncertainty import SLOWEST_ON_SLOW_HARDWARE, SLOWEST_UNTUNED, TimeRange
from planner.models.hierarchical_sharding.evaluation.accounting import PlanCosts
from planner.models.hierarchical_sharding.evaluation.step_time import PER_MICROBATCH
from planner.models.hierarchical_sharding.frameworks.peak_memory import zero_stage
from planner.models.hierarchical_sharding.input.training import Batch, Schedule
from planner.models.hierarchical_sharding.plan import Sharding
from planner.models.hierarchical_sharding.view import View


def batch_metrics(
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
    waits_for_host = batch.sequences // schedule.microbatches <= batch.launch_bound_size
    compute_time = schedule.microbatches * (schedule.forward + schedule.backward)
    if waits_for_host and compute_time > time / 2:
        slowest = batch.slow_end or SLOWEST_ON_SLOW_HARDWARE
    likely = TimeRange.of(error).including(slowest)

    # No run can be faster than the line rate of its links allows.
    if time:
        likely = likely.at_least(_line_rate_seconds(view, schedule, costs) / time)
    metrics |= likely.metrics()
    return metrics


def bytes_per_level(view: View, schedule: Schedule, costs: PlanCosts) -> dict[str, Metric]:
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
