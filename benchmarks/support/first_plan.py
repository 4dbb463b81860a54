"""The columns that the benchmarks of the training searches share."""

import time
from typing import Any

import planner as pl
from benchmarks.support.timing import Figure, measure
from planner.results.wording import plans_with

COLUMNS = "bound", "placements", "first plan s", "CPU s"


def timed_solve(values: dict[str, Any], repeats: int) -> tuple[float | None, tuple[str, ...]]:
    """Return the objective of an instance, and the cells of `COLUMNS`."""
    first_plans = []

    def solve() -> Figure:
        begun, reported = time.perf_counter(), []

        def listen(progress: Any, answer: Any) -> None:
            if progress.objective is not None:
                reported.append(time.perf_counter())

        result = pl.solve(values, progress=listen)
        first_plans.append(min(reported, default=time.perf_counter()) - begun)
        return Figure.of(result, plans_with(result.bound_scope) if result.bound_scope else "all")

    timing = measure(solve, repeats)
    figure = timing.figure
    times = f"{first_plans[-1]:.2f}", f"{timing.processor:.1f}"
    return figure.objective, (figure.proof, figure.note, *times)
