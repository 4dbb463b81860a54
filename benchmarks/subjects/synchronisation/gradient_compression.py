"""Gradient compression: bytes or seconds, on synthetic layers with power-law errors.

The baselines are one rank everywhere, our reimplementation of L-GreCo (which minimises size, also
in the `finish_time` case) and our own integer program on HiGHS. Times exclude loading.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np
from scipy import optimize, sparse

import planner as pl
from benchmarks.support.timing import Case, Figure


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    sizes = [(60, 16, "size"), (60, 16, "finish_time"), (500, 64, "size")]
    for layers, ranks, objective in sizes[:1] if quick else sizes:
        instance = pl.load(table(layers, ranks) | {"objective": objective})
        methods = {"topoplan": "auto", "L-GreCo (reimplemented)": "l_greco", "uniform": "uniform"}
        contenders = {name: partial(_solve, instance, method) for name, method in methods.items()}
        if objective == "size" and layers < 100:
            contenders["HiGHS"] = partial(_highs, instance)
        yield Case(objective, f"{layers} layers x {ranks} ranks", contenders)


def table(layers: int, ranks: int) -> dict[str, Any]:
    """Return an instance whose link is about as fast as its back-propagation."""
    rng, rows = np.random.default_rng(0), []
    for layer in range(layers):
        width, norm, decay = rng.integers(500, 9000), rng.lognormal(), rng.uniform(0.2, 0.8)
        rows += [
            {"layer": layer, "choice": f"rank{rank}", "size": f"{4 * width * rank} B"}
            | {"error": norm * rank**-decay, "ready": f"{layers * (layer / layers) ** 0.5} ms"}
            for rank in range(1, ranks + 1)
        ]
    head = {"problem": "gradient_compression", "schema_version": 1, "name": "power laws"}
    link = {"bandwidth": f"{3 * ranks} MB/s"}
    return head | {"choices": rows, "uniform": f"rank{ranks // 4}", "link": link}


def _solve(instance: Any, method: str) -> Figure:
    return Figure.of(pl.solve(instance, method))


def _highs(instance: Any) -> Figure:
    size, error = instance.view.size, instance.view.error
    one_each = sparse.kron(sparse.eye(len(size)), np.ones((1, size.shape[1])))
    rows = [(one_each, 1, 1), (error.ravel(), 0, instance.error_budget)]
    options = {"mip_rel_gap": 1e-6}
    found = optimize.milp(size.ravel(), integrality=1, constraints=rows, options=options)
    return Figure(found.fun, word=found.mip_dual_bound)
