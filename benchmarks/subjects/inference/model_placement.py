"""Model placement: mean cold-start latency in seconds, on a synthetic fleet.

`planned` is the objective, which has a bound. `replayed` sends the same requests through our
simulator under each policy and counts every eviction.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, cast

import numpy as np

import planner as pl
from benchmarks.support.timing import Case, Figure


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield both cases, at half load."""
    models, nodes = (250, 16) if quick else (1000, 64)
    data, size = fleet(models, nodes, 0.5), f"{models} models on {nodes} nodes"
    ways = {"topoplan": "auto", "popular first": "popular_first"}
    yield Case("planned", size, {name: partial(_planned, data, m) for name, m in ways.items()})
    ways["LRU"] = "lru"
    yield Case("replayed", size, {name: partial(_replayed, data, m) for name, m in ways.items()})


def fleet(models: int, nodes: int, load: float, seed: int = 0) -> dict[str, Any]:
    """Return models of 1.6 to 70 GB at rates ~ 1/rank, of whose bytes half fit.

    The nodes are busy for the share `load` of their time on average, 0.8 at most.
    """
    size = np.exp(np.random.RandomState(seed).uniform(np.log(1.6), np.log(70), models))
    rate = 1 / np.arange(1, models + 1)
    rate *= load * nodes / rate.sum()
    listed = [
        {"name": f"m{at}", "size": f"{gb:.1f} GB", "rate": f"{hz:.4g} Hz", "run_time": "1 s"}
        for at, (gb, hz) in enumerate(zip(size, rate, strict=True))
    ]
    node = {"name": "gpu", "count": nodes, "memory": f"{size.sum() / 2 / nodes:.0f} GB"}
    head = {"problem": "model_placement", "schema_version": 1, "name": "fleet"}
    return {**head, "models": listed, "nodes": [node | {"load_bandwidth": "25 GB/s"}]}


def _planned(data: dict[str, Any], method: str) -> Figure:
    result = pl.solve(data, method, gap=0.01)
    return Figure.of(result, f"hit rate {result.metrics['hit_rate']:.3f}")


def _replayed(data: dict[str, Any], method: str) -> Figure:
    metrics, rule = pl.solve(data, method, gap=0.01).metrics, "lru" if method == "lru" else "plan"
    loads = f"{metrics[f'{rule}_misses']} loads"
    return Figure(cast("float", metrics[f"{rule}_waiting"]), None, loads)
