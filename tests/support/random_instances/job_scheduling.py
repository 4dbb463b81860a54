"""Small random instances of job scheduling."""

from typing import Any

import numpy as np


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
