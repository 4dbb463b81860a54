"""Device and cloud: seconds per inference, on synthetic residual towers that meet in one head.

The baselines are the best single cut of the list of layers, and all layers on one side.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.timing import Case, Figure


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    sizes = [
        (100, 2, "latency"),
        (100, 2, "throughput"),
        (1000, 1, "latency"),
        (1000, 4, "latency"),
    ]
    for layers, towers, objective in sizes[:1] if quick else sizes:
        data = profile(layers, towers) | {"objective": objective}
        methods = {"topoplan": "auto", "best single cut": "single_cut"}
        methods |= {"all on the device": "device", "all in the cloud": "cloud"}
        contenders = {name: partial(_solve, data, method) for name, method in methods.items()}
        yield Case(f"{objective}, towers: {towers}", f"{layers} layers", contenders)


def profile(layers: int, towers: int) -> dict[str, Any]:
    """Return an instance whose tensors shrink with depth."""
    rng, depth, rows = np.random.default_rng(0), layers // towers, []
    for at in range(layers):
        level, time = at % depth, rng.uniform(100, 900) / layers
        after = [at - 1, at - 3] if level % 3 == 0 else [at - 1]
        rows.append(
            {"layer": at, "after": after if level else []}
            | {"device": f"{time} ms", "cloud": f"{time / rng.uniform(4, 20)} ms"}
            | {"output": f"{rng.uniform(400, 900) / towers * 0.005 ** (level / depth):.3f} kB"}
        )
    rows[-1]["after"] += range(depth - 1, layers - 1, depth)
    head = {"problem": "network_split", "schema_version": 1, "name": "towers", "input": "600 kB"}
    return head | {"layers": rows, "uplink": {"bandwidth": "10 Mbit/s", "latency": "5 ms"}}


def _solve(data: dict[str, Any], method: str) -> Figure:
    return Figure.of(pl.solve(data, method))
