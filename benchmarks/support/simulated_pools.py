"""One round of `trials` and `measured` on simulated mixed clusters that are slower than described.

The real cluster is the description with a `speed` on each pool, and perhaps a slow link. This tests
the loop of trials through the public interface, not the cost model.
"""

import tempfile
import zlib
from collections.abc import Sequence
from itertools import combinations
from typing import Any, NamedTuple, cast

import numpy as np

import planner as pl

NOISE, SLOWEST = 0.02, 1.45
GPUS = "H200-141G", "H100-80G", "A100-80G", "A100-40G"
MODELS = "llama-3-8b", "llama-2-13b", "qwen3-14b", "qwen3-32b", "llama-3-70b"
NICS = [{"fabric": "ib", "profile": "HDR", "count": 8}]


class Case(NamedTuple):
    """A job as it is described, and as it really runs."""

    described: dict[str, Any]
    real: dict[str, Any]
    seed: int


def case(job: dict[str, Any], speeds: Sequence[float], trunk: str | None, seed: int) -> Case:
    """Return a job whose pools really have these speeds, and a `trunk` between each two."""
    pools = [x | {"speed": s} for x, s in zip(job["cluster"]["pools"], speeds, strict=True)]
    pairs = combinations([pool["name"] for pool in pools], 2) if trunk else ()
    links = [{"a": a, "b": b, "trunk": trunk} for a, b in pairs]
    return Case(job, job | {"cluster": {"pools": pools, "links": links}}, seed)


def drawn(seed: int, pools: int = 2, *, has_slow_link: bool = False) -> Case:
    """Return a random job whose plan uses all pools, each up to `SLOWEST` times slower."""
    rng = np.random.default_rng([seed, pools, has_slow_link])
    while True:
        gpus, nodes = rng.choice(GPUS, pools, replace=False), rng.choice([1, 2, 4], pools)
        cluster = [
            {"name": name, "gpu": str(gpu), "nodes": int(count), "nics": NICS}
            for name, gpu, count in zip("abc", gpus, nodes, strict=False)
        ]
        job = {
            "problem": "heterogeneous_training",
            "schema_version": 2,
            "name": "simulated",
            "model": str(rng.choice(MODELS)),
            "cluster": {"pools": cluster},
            "job": {
                "sequence": int(rng.choice([2048, 4096, 8192])),
                "global_batch": int(rng.choice([128, 256, 512])),
            },
        }
        plan: Any = pl.solve(job).plan
        if plan is not None and len(plan.clusters) == pools:
            speeds = (1 / rng.uniform(1, SLOWEST, pools)).tolist()
            trunk = f"{rng.choice([25, 50, 100, 200])} Gbit/s" if has_slow_link else None
            return case(job, speeds, trunk, seed)


def losses_of(simulated: Case) -> tuple[float, float]:
    """Return the real time of the plan over that of the best, less 1, before and after trials."""
    real, first = pl.load(simulated.real), pl.solve(simulated.described)

    def seconds(result: pl.Result) -> float:
        return cast("float", pl.evaluate(real, cast("Any", result.plan)).value)

    with tempfile.TemporaryDirectory() as folder:
        times = []
        for number, trial in enumerate(pl.trials(first, folder).values(), start=1):
            # A plan's noise does not depend on which other plans are tried.
            key = zlib.crc32(cast("Any", trial.plan).model_dump_json().encode())
            noise = np.random.default_rng([simulated.seed, key]).lognormal(0, NOISE)
            times.append(f"{number}={noise * seconds(trial):.4f}s")
        second = pl.measured(folder, *times)
    best = seconds(pl.solve(real))
    return seconds(first) / best - 1, seconds(second) / best - 1
