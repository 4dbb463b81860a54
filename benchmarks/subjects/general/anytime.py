"""`auto` against every named method, on seeded instances from tiny to ten times the usual size.

A case misses if its first plan takes over 2 s after loading (at usual sizes), if `auto` is over
0.5 % behind the best named method, or if a solve passes its limit by over 10 %
and 1 s. Named methods are not run where a bound for all plans shows that none can be 0.5 % better.

## Running it

Each case is printed as it ends. `PROBLEMS=rcpsp,gossip_rates` selects problems, and `--record`
keeps the recorded lines of the others, so that a run can be made in parts. `LIMIT` replaces the
time limit of 10 s.
"""

import math
import os
import re
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

import planner as pl
from benchmarks.support.anytime_cases import GENERATORS, Drawn
from benchmarks.support.formatting import table
from benchmarks.support.pages import recorded
from benchmarks.support.timing import Figure
from planner.api.anytime import followers
from planner.api.request import choose_method
from planner.catalog import get
from planner.cli.solving import FOR_BASELINES
from planner.results.headline import headline
from planner.solvers.contract import Answer, Progress

FIRST_PLAN = 2.0
"""Seconds."""
CLOSE = 0.005
COLUMNS = (
    "problem",
    "limit s",
    "cases",
    "within 0.5 %",
    "most behind",
    "slowest first plan s",
    "longest solve s",
    "first methods",
)


class Timed(NamedTuple):
    """One solve; times count from the loaded instance, and are infinite without a plan."""

    result: pl.Result
    first_plan: float
    seconds: float


class Measured(NamedTuple):
    """One case; `behind` is the relative distance of `auto` from the best named method."""

    picked: str
    first_plan: float
    behind: float
    seconds: float
    misses: list[str]


def report(*, quick: bool, repeats: int) -> str:
    """Measure the problems in `PROBLEMS`, or all; the recorded lines of the others are kept."""
    limit = float(os.environ.get("LIMIT", 2 if quick else 10))
    chosen = os.environ.get("PROBLEMS", ",".join(GENERATORS)).split(",")
    if unknown := sorted(set(chosen) - set(GENERATORS)):
        raise ValueError(f"no problem {', '.join(unknown)}; there are {', '.join(GENERATORS)}")
    measured = {problem: list(_cases(problem, limit, quick=quick)) for problem in chosen}
    return summary(measured, limit, recorded("anytime"))


def summary(measured: Mapping[str, list[Measured]], limit: float, page: str) -> str:
    """Return the table and the misses; those of other problems come from the recorded `page`."""
    rows: list[list[str]] = []
    misses: list[str] = []
    for problem in GENERATORS:
        if cases := measured.get(problem):
            rows.append(_row(problem, limit, cases))
            misses += [miss for case in cases for miss in case.misses]
        else:
            lines = re.findall(rf"(?m)^\| ({problem} .*)\|$", page)
            rows += [[cell.strip() for cell in line.split("|")] for line in lines]
            misses += re.findall(rf"(?m)^- {problem}, .*$", page)
    count, close = (sum(int(row[COLUMNS.index(name)]) for row in rows) for name in COLUMNS[2:4])
    total = f"`auto` is within 0.5 % in {close} of {count} cases ({close / count:.1%})."
    named = "Misses:\n\n" + "\n".join(misses) if misses else "There is no miss."
    return f"{table(COLUMNS, rows)}\n\n{total} {named}"


def _row(problem: str, limit: float, cases: list[Measured]) -> list[str]:
    picked = Counter(case.picked for case in cases)
    return [
        problem,
        f"{limit:g}",
        str(len(cases)),
        str(sum(case.behind <= CLOSE for case in cases)),
        f"{max(case.behind for case in cases):.2%}",
        f"{max(case.first_plan for case in cases):.2f}",
        f"{max(case.seconds for case in cases):.1f}",
        ", ".join(f"{name} {count}" for name, count in picked.items()),
    ]


def _cases(problem: str, limit: float, *, quick: bool) -> Iterator[Measured]:
    with tempfile.TemporaryDirectory() as folder:
        for at, drawn in enumerate(GENERATORS[problem](Path(folder))):
            if at == 0:  # Imports and the start of the worker are no part of a case.
                _timed(drawn, Path(folder), "auto", limit)
            if drawn.is_usual or not quick:
                yield _measured(problem, drawn, Path(folder), limit)


def _measured(problem: str, drawn: Drawn, folder: Path, limit: float) -> Measured:
    instance = pl.load(drawn.data, folder=folder)
    methods = get(problem).solver.methods
    first = choose_method(get(problem), instance, "auto")[0]
    auto = _timed(drawn, folder, "auto", limit)
    runs, result = {"auto": auto}, auto.result
    misses: list[str] = []
    is_close = result.is_infeasible or Figure.of(result).gaps[0] <= CLOSE
    if not is_close or result.bound_scope is not None:
        alone = None if followers(methods, first, instance) else first
        for method in methods:
            is_other = method is not alone and method.instead is None and not method.replans
            if is_other and method.refuses(instance) is None:
                try:
                    runs[method.name] = _timed(drawn, folder, method.name, limit)
                except pl.PlannerError as error:
                    misses.append(f"`{method.name}` failed: {str(error).splitlines()[0]}")
    behind = {name: distance(result, run.result) for name, run in runs.items()}
    best = max(behind, key=behind.__getitem__)
    first_plan = auto.first_plan if drawn.is_usual and not result.is_infeasible else 0.0
    misses += [
        f"`{name}` took {run.seconds:.1f} s"
        for name, run in runs.items()
        if run.seconds > 1.1 * limit + 1
    ]
    if behind[best] > CLOSE:
        misses.append(f"`auto` is {behind[best]:.2%} behind `{best}`")
    if math.isinf(auto.first_plan) and not result.is_infeasible:
        misses.append("no plan")
    elif first_plan > FIRST_PLAN:
        misses.append(f"first plan after {first_plan:.1f} s")
    told = ", ".join(f"{x} {run.result.value} in {run.seconds:.1f} s" for x, run in runs.items())
    print(f"{drawn.name}: {first.name}, {Figure.of(result).proof}; {told}", file=sys.stderr)
    lines = [f"- {problem}, {drawn.name}: {'; '.join(misses)}"] if misses else []
    seconds = max(run.seconds for run in runs.values())
    return Measured(first.name, first_plan, behind[best], seconds, lines)


def distance(ours: pl.Result, theirs: pl.Result) -> float:
    """Return by what share of the other's objective a result is worse; infinite without a plan."""
    own, other = Figure.of(ours), Figure.of(theirs)
    if other.objective is None:
        return 0.0
    if own.objective is None:
        return math.inf
    loss = (own.objective - other.objective) * (1 if other.sense == "min" else -1)
    if loss <= 0:
        return 0.0
    return loss / abs(other.objective) if other.objective else math.inf


def _timed(drawn: Drawn, folder: Path, method: str, limit: float) -> Timed:
    """Solve as `planner solve` does, on a fresh instance, whose caches no other method filled."""
    instance = pl.load(drawn.data, folder=folder)
    begun, plans = time.perf_counter(), []

    def listen(progress: Progress, answer: Answer | None) -> None:
        if answer is not None and answer.plan is not None:
            plans.append(time.perf_counter() - begun)

    result = pl.solve(instance, method, time_limit=limit, progress=listen)
    solved = time.perf_counter() - begun
    if method == "auto":
        headline(result, max(1.1 * limit - solved, 0.0) + FOR_BASELINES)
    first_plan = min(plans, default=solved if result.has_plan else math.inf)
    return Timed(result, first_plan, time.perf_counter() - begun)
