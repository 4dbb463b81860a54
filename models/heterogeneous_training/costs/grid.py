"""Communication time of a grid of stages and replicas on scattered devices.

The objective is that of DT-FM (Yuan et al. 2022, arXiv 2206.01288, section 3): the slowest gradient
exchange of any stage, plus the time of all stage boundaries.

Each device runs one data-parallel replica of one pipeline stage, and lies in a *region*, which
determines its latency and bandwidth to the others. A device exchanges a share of the gradients with
each other replica of its stage, one after the other. A boundary between two stages is as slow as
its slowest pair of devices, and is crossed twice: by the activations and by their gradients.
"""

from collections import Counter

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.plan import GridPlan


def pair_costs(scattered: Scattered) -> tuple[FloatArray, FloatArray]:
    """Return the seconds in which two devices exchange gradients, and activations.

    Both arrays have shape (regions, regions), and count a transfer in each direction. `scattered`
    gives the bytes of one stage's `gradients`, and of the `activations` that a device sends to the
    next stage per iteration. Each region lists its latency and bandwidth to every region.
    """
    latency = np.array([region.latency for region in scattered.regions])
    # A region of one device may omit the bandwidth to itself, which is never used.
    rate = np.array(
        [[bandwidth or np.inf for bandwidth in region.bandwidth] for region in scattered.regions]
    )

    # The slower direction counts.
    latency = np.maximum(latency, latency.T)
    rate = np.minimum(rate, rate.T)

    gradient_time = 2 * (latency + scattered.gradients / scattered.replicas / rate)
    activation_time = 2 * (latency + scattered.activations / rate)
    return gradient_time, activation_time


def stage_seconds(scattered: Scattered, plan: GridPlan) -> tuple[FloatArray, FloatArray]:
    """Return the seconds of each stage's gradient exchange, and of each boundary."""
    region_index = {region.name: index for index, region in enumerate(scattered.regions)}
    # Shape (stages, replicas): the region of each device.
    grid = np.array([[region_index[name] for name in stage] for stage in plan.regions])
    gradient_time, activation_time = pair_costs(scattered)

    # Shape (stages, replicas, replicas). A device exchanges nothing with itself.
    off_diagonal = 1 - np.eye(scattered.replicas)
    exchange_times = gradient_time[grid[:, :, None], grid[:, None, :]] * off_diagonal
    sync_times = exchange_times.sum(axis=2).max(axis=1)

    # Each replica sends to the same replica of the next stage.
    boundary_times = activation_time[grid[:-1], grid[1:]].max(axis=1)
    return sync_times, boundary_times


def evaluate_grid(scattered: Scattered, plan: GridPlan) -> Evaluation:
    """Return the slowest stage's gradient time plus the time of all boundaries."""
    used = Counter(name for stage in plan.regions for name in stage)
    available = Counter({region.name: region.devices for region in scattered.regions})

    # Subtracting counters leaves only the regions of which the plan uses too many devices.
    violations = [
        Violation(code="gpus-unavailable", constraint="scattered.regions", where=name, amount=count)
        for name, count in (used - available).items()
    ]
    if [len(stage) for stage in plan.regions] != [scattered.replicas] * scattered.stages:
        where = f"the grid is not {scattered.stages} by {scattered.replicas}"
        violations.append(Violation(code="plan-shape", constraint="scattered.stages", where=where))

    value = None
    metrics: dict[str, Metric] = {}
    if not violations:
        sync_times, boundary_times = stage_seconds(scattered, plan)
        value = float(sync_times.max() + boundary_times.sum())
        metrics["sync_time"] = float(sync_times.max())
        metrics["boundary_time"] = float(boundary_times.sum())

    objective = Objective(name="communication_time", value=value, unit="s")
    return Evaluation(objectives=(objective,), metrics=metrics, violations=tuple(violations))


def device_regions(scattered: Scattered) -> IntArray:
    """Return the index of each device's region."""
    device_counts = [region.devices for region in scattered.regions]
    return np.repeat(np.arange(len(scattered.regions)), device_counts)
