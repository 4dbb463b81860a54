"""Job shops and multi-mode projects with breaks: mean makespan and proofs, against PyJobShop 0.0.9.

Each tool runs once per project in this process, with all cores and a time limit of 10 s for job
shops and 4 s for the others. PyJobShop models resources of one unit as machines. Our limit includes
loading and verification, PyJobShop's only its search. Means are over the projects for which both
have a plan. All projects come from our own generators.
"""

import statistics
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

import planner as pl
from benchmarks.subjects.scheduling.rcpsp_modes import draw, pyjobshop
from benchmarks.support.formatting import table
from benchmarks.support.projects import building_site, job_shop
from benchmarks.support.timing import Figure, Timing, measure

TOOLS = ("topoplan", "PyJobShop")


def families(*, quick: bool) -> Iterator[tuple[str, float, list[dict[str, Any]]]]:
    """Yield the name, the time limit in seconds and the projects of each family."""
    size, seeds = (6, range(1)) if quick else (15, range(8))
    yield f"job shops, {size} x {size}", 10, [job_shop(size, size, seed) for seed in seeds]
    sizes = (12,) if quick else (20, 20, 20, 30, 30, 30, 60, 100)
    projects = [draw(size, 3, breaks=True, seed=seed) for seed, size in enumerate(sizes)]
    yield "modes and breaks", 4, projects
    sizes = (12,) if quick else (20, 30, 30, 60, 120)
    projects = [building_site(size, seed) for seed, size in enumerate(sizes, 1)]
    yield "modes, breaks and maximum lags", 4, projects


def report(*, quick: bool, repeats: int) -> str:
    """Run each tool once per project; return a summary per family and a row per project."""
    summary: list[Sequence[str]] = []
    details: list[Sequence[str]] = []
    for name, limit, projects in families(quick=quick):
        runs = []
        for data in projects:
            contenders = partial(_solve, data, limit), partial(pyjobshop, data, limit=limit)
            runs.append([measure(each, 0) for each in contenders])
            details.append((name, str(len(data["activities"])), *map(_cell, runs[-1])))
            print(*details[-1], sep=" | ", file=sys.stderr)
        summary += _summary(name, runs)
    columns = ("family", "tool", "mean makespan", "proved optimal", "no plan", "CPU s")
    return f"{table(columns, summary)}\n\n{table(('family', 'activities', *TOOLS), details)}"


def _solve(data: dict[str, Any], limit: float) -> Figure:
    return Figure.of(pl.solve(data, time_limit=limit))


def _cell(timing: Timing) -> str:
    figure = timing.figure
    value = "no plan" if figure.objective is None else f"{figure.objective:g} ({figure.proof})"
    return f"{value} {timing.median:.1f} s"


def _summary(family: str, runs: Sequence[Sequence[Timing]]) -> Iterator[Sequence[str]]:
    shared = [run for run in runs if all(each.figure.objective is not None for each in run)]
    for side, tool in enumerate(TOOLS):
        figures = [run[side].figure for run in runs]
        makespans = [run[side].figure.objective or 0 for run in shared]
        yield (
            family,
            tool,
            f"{statistics.mean(makespans):.1f}" if makespans else "",
            f"{sum(each.gaps[0] == 0 for each in figures)} of {len(runs)}",
            str(sum(each.objective is None for each in figures)),
            f"{sum(run[side].processor for run in runs):.0f}",
        )
