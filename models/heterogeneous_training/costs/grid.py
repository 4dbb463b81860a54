"""Communication time of a grid of stages and replicas on scattered devices.

The objective is that of DT-FM (Yuan et al. 2022, arXiv 2206.01288, section 3): the slowest gradient
exchange of any stage, plus the time of all stage boundaries.

A device exchanges a share of the gradients with each other replica of its stage, one after the
other; a boundary is as slow as its slowest pair, and is crossed twice.
"""

from collections import Counter

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.plan import GridPlan


def pair_costs(scattered: Scattered) -> tuple[FloatArray, FloatArray]:
    """Return the seconds of gradients and of activations, both ways, as `[region, region]`."""
    latency = np.array([region.latency for region in scattered.regions])
    rate = np.array([[x or np.inf for x in region.bandwidth] for region in scattered.regions])
    latency, rate = np.maximum(latency, latency.T), np.minimum(rate, rate.T)
    gradient_time = 2 * (latency + scattered.gradients / scattered.replicas / rate)
    activation_time = 2 * (latency + scattered.activations / rate)
    return gradient_time, activation_time


def stage_seconds(scattered: Scattered, plan: GridPlan) -> tuple[FloatArray, FloatArray]:
    """Return the seconds of each stage's gradients, and of each boundary."""
    index = {region.name: at for at, region in enumerate(scattered.regions)}
    grid = np.array([[index[name] for name in row] for row in plan.regions])
    sync, send = pair_costs(scattered)
    others = sync[grid[:, :, None], grid[:, None, :]] * (1 - np.eye(scattered.replicas))
    return others.sum(axis=2).max(axis=1), send[grid[:-1], grid[1:]].max(axis=1)


def evaluate_grid(scattered: Scattered, plan: GridPlan) -> Evaluation:
    """Return the slowest stage's gradient time plus the time of all boundaries."""
    used = Counter(name for row in plan.regions for name in row)
    over = used - Counter({region.name: region.devices for region in scattered.regions})
    violations = [
        Violation(code="gpus-unavailable", constraint="scattered.regions", where=name, amount=count)
        for name, count in over.items()
    ]
    if [len(row) for row in plan.regions] != [scattered.replicas] * scattered.stages:
        where = f"the grid is not {scattered.stages} by {scattered.replicas}"
        violations.append(Violation(code="plan-shape", constraint="scattered.stages", where=where))
    value, metrics = None, dict[str, Metric]()
    if not violations:
        sync, send = stage_seconds(scattered, plan)
        value = float(sync.max() + send.sum())
        metrics = {"sync_time": float(sync.max()), "boundary_time": float(send.sum())}
    objective = Objective(name="communication_time", value=value, unit="s")
    return Evaluation(objectives=(objective,), metrics=metrics, violations=tuple(violations))


def device_regions(scattered: Scattered) -> IntArray:
    """Return the region of each device."""
    return np.repeat(
        np.arange(len(scattered.regions)), [region.devices for region in scattered.regions]
    )
