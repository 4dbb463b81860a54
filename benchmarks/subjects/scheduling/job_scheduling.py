"""Job scheduling: mean job completion time in seconds, or the number of executors.

FIFO and fair share are our implementations in our own simulator; Spark is not run.
Jobs are synthetic, or drawn from the JSON file that `DAGS` in the environment names:
`{"jobs": [{"edges": [[0, 1]], "stages": [{"tasks": 12, "mean_ms": 4244.8}, ...]}]}`.
"""

import json
import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.timing import Case, Figure


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield streams at a load of about 0.75 on 50 executors, a batch, and a target."""
    jobs = 20 if quick else 200
    target = {"objective": "executors", "executors": 200, "limits": {"mean_completion": "60 s"}}
    for name, data in {
        "stream": draw(jobs, 25),
        "stream, 2 s to move an executor": draw(jobs, 25) | {"move_delay": "2 s"},
        "batch": draw(8, 0),
        "executors for 60 s": draw(20, 25) | target,
    }.items():
        methods = {"topoplan": "auto", "FIFO": "fifo", "fair share": "fair"}
        instance = pl.load(data)
        contenders = {label: partial(_solve, instance, each) for label, each in methods.items()}
        yield Case(name, f"{len(data['jobs'])} jobs", contenders)


def draw(count: int, apart: float, seed: int = 0) -> dict[str, Any]:
    """Return jobs that arrive as a Poisson process, `apart` seconds on average."""
    rng, file, jobs = np.random.default_rng(seed), os.environ.get("DAGS"), []
    dags = json.loads(Path(file).read_bytes())["jobs"] if file else None
    for number, arrival in enumerate(rng.exponential(apart, count).cumsum()):
        dag = dags[rng.integers(len(dags))] if dags else _made_up(rng)
        stages = [
            {
                "name": f"s{at}",
                "tasks": stage["tasks"],
                "task_time": f"{stage['mean_ms']} ms",
                "after": [f"s{parent}" for parent, child in dag["edges"] if child == at],
            }
            for at, stage in enumerate(dag["stages"])
        ]
        jobs.append({"name": f"q{number}", "arrival": f"{arrival:.1f} s", "stages": stages})
    head = {"problem": "job_scheduling", "schema_version": 1, "name": "drawn"}
    return head | {"executors": 50, "jobs": jobs}


def _made_up(rng: np.random.Generator) -> dict[str, Any]:
    """Return a tree of stages that ends in one, as the joins of a query do."""
    size, width = int(rng.integers(2, 8)), rng.choice([10, 40, 300])
    return {
        "edges": [(at, rng.integers(at + 1, size)) for at in range(size - 1)],
        "stages": [
            {"tasks": int(rng.integers(1, width)), "mean_ms": 100 * int(rng.integers(5, 68))}
            for _ in range(size)
        ],
    }


def _solve(instance: pl.Instance, method: str) -> Figure:
    result = pl.solve(instance, method)
    return Figure.of(result, str(result.metrics["rule"]))
