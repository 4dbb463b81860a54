"""Batch overlap: seconds per layer, on NanoFlow's layer and on synthetic chains.

The CP-SAT baseline bisects the period on our own model of the cyclic schedule. It has one thread
and is given our split. Both searches get `LIMIT` seconds (default 10).
"""

import os
import time
from collections.abc import Iterator
from functools import partial
from itertools import combinations
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Case, Figure
from planner.solvers.engines.cp_model import load_cp_model

INSTANCES = ROOT / "instances" / "batch_overlap"
SECONDS = float(os.environ.get("LIMIT", "10"))
"""The time limit of every contender."""


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    sources = {"NanoFlow": pl.load(INSTANCES / "nanoflow_layer.yaml").data()}
    for operations, parts in [] if quick else [(24, 2), (12, 3)]:
        sources[f"{operations} operations, {parts} parts"] = drawn(operations, parts)
    for name, data in sources.items():
        plan: Any = pl.solve(data, time_limit=SECONDS).plan
        contenders = {
            "topoplan": partial(_solve, data, "cyclic"),
            "dual-batch overlap": partial(_solve, data, "halves"),
            "no split": partial(_solve, data, "whole"),
            "CP-SAT": partial(cpsat, pl.load(data), plan.rhythms[0].tokens, 1e-6, SECONDS),
        }
        yield Case("period", name, contenders)


def drawn(operations: int, parts: int, seed: int = 0) -> dict[str, Any]:
    """Return a chain that computes and communicates in turn, with 5 us fixed per operation."""
    slopes = np.random.default_rng(seed).integers(2, 30, operations)
    rows = [
        {
            "name": f"op{at}",
            "resource": ("compute", "network")[at % 2],
            "times": {str(64 * size): f"{5 + slope * size} us" for size in (3, 4, 6, 8, 12)},
        }
        for at, slope in enumerate(slopes)
    ]
    head = {"problem": "batch_overlap", "schema_version": 1, "name": "drawn", "batch": 768}
    return {**head, "operations": rows, "choices": {"parts": list(range(1, parts + 1))}}


def _solve(data: dict[str, Any], method: str) -> Figure:
    result = pl.solve(data, method, time_limit=SECONDS)
    return Figure.of(result) if method == "cyclic" else Figure(result.value)


def cpsat(instance: Any, split: tuple[int, ...], tick: float, seconds: float) -> Figure:
    """Return the least period in whole ticks of a split whose operations are a chain."""
    cp, layer, end = load_cp_model(), instance.layer(split), time.monotonic() + seconds
    d, m = np.rint(layer.time / tick).astype(int).tolist(), len(instance.names)
    low, high = round(layer.load / tick), sum(d)
    while low < high:
        period, model, solver = (low + high) // 2, cp.CpModel(), cp.CpSolver()
        s = [model.new_int_var(0, period * (2 if at % m else 1), "") for at in range(len(d))]
        model.add(s[0] == 0)
        for a in range(len(d)):
            model.add(s[a] + d[a] <= (s[a + 1] if (a + 1) % m else s[a + 1 - m] + period))
        for a, b in combinations(range(len(d)), 2):
            if a // m != b // m and layer.resource[a] == layer.resource[b]:
                k = model.new_int_var(-1, 2, "")
                model.add_linear_constraint(s[b] - s[a] + period * k, d[a], period - d[b])
        solver.parameters.num_workers, solver.parameters.linearization_level = 1, 0
        solver.parameters.max_time_in_seconds = max(0.0, end - time.monotonic())
        if (status := solver.solve(model)) == cp.UNKNOWN:
            break
        low, high = (period + 1, high) if status == cp.INFEASIBLE else (low, period)
    return Figure(high * tick, word=low * tick)
