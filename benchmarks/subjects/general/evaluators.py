"""`planner.evaluator` against `planner.evaluate`, on the examples of the six core problems.

A stack repeats 100 seeded variations of the solved plan, each with two entries of its last axis
exchanged. Only feasible ones are kept, since others can be cheaper to reject, so many are equal.
Times are CPU time per plan, on a loaded instance. Memory is the peak allocation of one call beyond
its input and output. For gossip, the bare kernel is numpy's `eigvalsh` on as many symmetric
matrices of the same size.
"""

import time
import tracemalloc
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.formatting import table

VARIATIONS = 100


def report(*, quick: bool, repeats: int) -> str:
    """Measure each problem once."""
    count = 200 if quick else 10_000
    head = ["problem", "one plan", "`evaluate`, us", f"{count:,} at once, us", "speed-up"]
    head += ["time / kernel", "MB", "MB for ten times as many"]
    return table(head, [_row(each.name, count) for each in pl.problems() if each.array_form])


def _row(problem: str, count: int) -> list[str]:
    result = pl.solve(pl.new(problem))
    instance = pl.load(result.instance)
    score = pl.evaluator(instance, around=result)
    arrays = _variations(score, score.array(result))
    plans = [score.plan(array) for array in arrays]
    single = _seconds(lambda: [pl.evaluate(instance, plan) for plan in plans]) / len(plans)
    stack = np.resize(arrays, (10 * count, *score.shape))
    batched = _seconds(lambda: score(stack[:count])) / count
    kernel = ""
    if problem == "gossip_rates":
        matrix = result.to_matrix().to_numpy()
        matrices = np.resize(matrix, (count, *matrix.shape))
        kernel = f"{batched * count / _seconds(lambda: np.linalg.eigvalsh(matrices)):.2f}"
    return [
        f"`{problem}`",
        " x ".join(map(str, score.shape)),
        f"{single * 1e6:,.0f}",
        f"{batched * 1e6:,.1f}",
        f"{single / batched:,.0f}",
        kernel,
        *(f"{_peak_bytes(score, each) / 1e6:.1f}" for each in (stack[:count], stack)),
    ]


def _variations(score: pl.Evaluator, array: Any) -> Any:
    rng, plans = np.random.default_rng(0), []
    while len(plans) < VARIATIONS:
        plan, pair = array.copy(), rng.integers(array.shape[-1], size=2)
        plan[..., pair] = plan[..., pair[::-1]]
        with suppress(pl.InputError):  # The entries of a sharding plan have different ranges.
            if score(plan).feasible:
                plans.append(plan)
    return np.array(plans)


def _seconds(work: Callable[[], object]) -> float:
    start = time.process_time()
    work()
    return time.process_time() - start


def _peak_bytes(score: pl.Evaluator, stack: Any) -> int:
    tracemalloc.start()
    scores = score(stack)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return peak - sum(each.nbytes for each in scores)
