"""Small random instances for tests, and their optimum over all priority orders of the jobs."""

from itertools import permutations
from typing import Any

import numpy as np

from planner.models.job_scheduling.evaluate import BY_RANK
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import DispatchPlan
from planner.models.job_scheduling.replay import Replay

SCOPES = (BY_RANK,)
"""The plans over which `optimum` is the best: those with a fixed priority for every job."""
_MAX_ENUMERATED_JOBS = 6


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return up to four jobs of up to three stages, as a user would write them."""
    # In half of the instances, all jobs arrive at time 0.
    arrivals = rng.integers(0, rng.choice([1, 12]), rng.integers(1, 5))
    executors = int(rng.integers(1, 4))
    cores = int(rng.integers(1, 3))
    move_delay = rng.choice([0, 0, 1])

    jobs = []
    for number, arrival in enumerate(arrivals):
        stages = [_draw_stage(rng, index) for index in range(rng.integers(1, 4))]
        jobs.append({"name": f"j{number}", "arrival": f"{arrival} s", "stages": stages})
    return {
        "problem": "job_scheduling",
        "schema_version": 1,
        "name": "sample",
        "executors": executors,
        "cores": cores,
        "move_delay": f"{move_delay} s",
        "jobs": jobs,
    }


def _draw_stage(rng: np.random.Generator, index: int) -> dict[str, Any]:
    """Return a stage of up to four tasks, which may depend on the stages before `index`."""
    times = [f"{time} s" for time in rng.integers(1, 6, rng.integers(1, 5))]
    after = [f"s{parent}" for parent in range(index) if rng.random() < 0.6]
    stage = {"name": f"s{index}", "after": after, "wait": f"{rng.choice([0, 0, 2])} s"}
    if rng.integers(2) == 0:
        return {**stage, "tasks": len(times), "task_time": times[0]}
    return {**stage, "task_times": times}


def optimum(instance: JobScheduling) -> float | None:
    """Return the best objective of all orders; `None` above six jobs or if none meets the limit."""
    view = instance.view
    if len(view.names) > _MAX_ENUMERATED_JOBS:
        return None

    minimises_executors = instance.objective == "executors"
    fewest = 1 if minimises_executors else instance.executors
    for executors in range(fewest, instance.executors + 1):
        plans = (
            DispatchPlan(executors=executors, rule="order", order=order)
            for order in permutations(view.names)
        )
        best_total = min(Replay(instance, plan).total for plan in plans)
        if best_total <= view.allowed:
            return executors if minimises_executors else view.mean(best_total)
    return None
