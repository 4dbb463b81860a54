"""Project scheduling: makespan against the external tool PyJobShop 0.0.9, at two time limits.

Each tool runs once as a whole command, and times are CPU seconds including start-up. Both use
CP-SAT. Our limit includes loading and verification, PyJobShop's only its search. A tool that has
closed a project is not run on it again with a longer limit.

"random" projects come from our own generator. `PROJECTS` names a folder with further files of
PSPLIB (.sm), Patterson (.rcp) and ProGen/max (.sch).

## Running it

[Data sets](../data_sets.md#networks-and-schedules) lists the sources of the outside data.
"""

import compileall
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import planner as pl
from benchmarks.support.driver import ROOT
from benchmarks.support.formatting import table
from benchmarks.support.projects import draw
from planner.formats import import_file
from planner.solvers.resources import cores

LIMITS = (5, 20)
WORKERS = int(os.environ.get("WORKERS", cores()))
"""Of PyJobShop: one per core, which is its default, or `WORKERS` of the environment."""
_FORMATS = {".sm": "psplib", ".rcp": "patterson", ".sch": "progen-max"}


@dataclass(frozen=True)
class Outcome:
    """What a command reached, and its processor seconds with those of its children."""

    status: str
    value: float | None
    bound: float | None
    seconds: float
    is_checked: bool = False

    @property
    def is_closed(self) -> bool:
        """Whether the optimum is proved, or that there is no plan."""
        return self.status in {"optimal", "infeasible"}

    def __str__(self) -> str:
        value = "no plan" if self.value is None else f"{self.value:g}"
        proof = "verified" if self.is_checked else "solver-reported"
        proof = proof if self.is_closed else f"≥ {self.bound or 0:g}"
        return f"{value} ({proof}) {self.seconds:.1f} s"


Pair = tuple[Outcome, Outcome]


def projects(*, quick: bool) -> Iterator[dict[str, Any]]:
    """Yield the drawn projects, then those of the folder."""
    sizes = (30,) if quick else (30, 60, 120, 300)
    kinds = ((0.25, 0.3), (0.5, 0.2), (0.75, 0.6))
    for seed, (size, kind, lags) in enumerate(itertools.product(sizes, kinds, (False, True))):
        yield draw(size, *kind, seed, lags=lags)
    folder = os.environ.get("PROJECTS")
    for path in sorted(Path(folder).rglob("*")) if folder else ():
        if name := _FORMATS.get(path.suffix.lower()):
            yield {**import_file(name, path), "name": path.stem}


def report(*, quick: bool, repeats: int) -> str:
    """Run each command once; return the summary per limit and a row per project."""
    limits = LIMITS[:1] if quick else LIMITS
    # As an installation does, and has done for the peer.
    for package in ("planner", "models", "solvers"):
        compileall.compile_dir(ROOT / package, quiet=2)
    runs: dict[str, list[Pair]] = {}
    with tempfile.TemporaryDirectory() as folder:
        for number, data in enumerate(projects(quick=quick)):
            path = Path(folder, f"{number}.json")
            path.write_text(json.dumps(data), "utf-8")
            pairs = runs[data["name"]] = [(ours(path, limits[0]), peer(path, limits[0]))]
            for limit in limits[1:]:
                one, other = pairs[-1]
                one = one if one.is_closed else ours(path, limit)
                pairs.append((one, other if other.is_closed else peer(path, limit)))
            print(data["name"], *_cells(pairs), sep=" | ", file=sys.stderr)
    columns = [f"{who}, {limit} s" for limit in limits for who in ("topoplan", "PyJobShop")]
    rows = [(name, *_cells(pairs)) for name, pairs in runs.items()]
    return f"{_summary(limits, list(runs.values()))}\n\n{table(('project', *columns), rows)}"


def ours(path: Path, limit: float) -> Outcome:
    """Run `planner solve`."""
    saved = path.with_suffix(".result.json")
    saved.unlink(missing_ok=True)
    _, seconds = _command("-m", "planner", "solve", path, "--time-limit", limit, "-o", saved)
    found = pl.Result.load(saved)
    bound = max(found.bound or 0, found.solver_bound or 0)
    return Outcome(found.status, found.value, bound, seconds, found.bound_source != "solver")


def peer(path: Path, limit: float, workers: int = WORKERS) -> Outcome:
    """Run PyJobShop."""
    printed, seconds = _command(
        ROOT / "benchmarks/support/pyjobshop_command.py", path, limit, workers
    )
    status, value, bound = json.loads(printed)
    return Outcome(status, value, bound, seconds)


def _command(*arguments: object) -> tuple[str, float]:
    before = sum(os.times()[2:4])
    command = [sys.executable, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode not in {0, 3, 4}:
        raise RuntimeError(done.stderr)
    return done.stdout, sum(os.times()[2:4]) - before


def _cells(pairs: Sequence[Pair]) -> list[str]:
    """Return each outcome as text, but nothing for those that were carried over."""
    flat = [each for pair in pairs for each in pair]
    return ["" if k > 1 and each is flat[k - 2] else str(each) for k, each in enumerate(flat)]


def _summary(limits: Sequence[int], runs: Sequence[Sequence[Pair]]) -> str:
    """Return a row per limit and tool; means are over the projects for which both have a plan."""
    rows = []
    for (step, limit), (side, who) in itertools.product(
        enumerate(limits), enumerate(("topoplan", "PyJobShop"))
    ):
        mine = [pairs[step][side] for pairs in runs]
        gaps, above = [], []
        for pairs in runs:
            value, other = pairs[step][side].value, pairs[step][1 - side].value
            every = [each for pair in pairs for each in pair]
            if value and other:
                gaps.append(value / max(each.bound or 1 for each in every) - 1)
                above.append(value / min(each.value or value for each in every) - 1)
        counts = (
            sum(each.is_closed for each in mine),
            sum(each.is_closed and each.is_checked for each in mine),
            sum(each.value is None and not each.is_closed for each in mine),
            round(sum(each.seconds for each in mine)),
        )
        means = (f"{100 * statistics.mean(each):.2f} %" for each in (gaps, above))
        rows.append((f"{limit} s", who, *means, *map(str, counts)))
    columns = ("limit", "tool", "gap to the run's best bound", "above the run's best plan")
    more = ("closed", "of these verified", "no answer", "CPU s")
    return table((*columns, *more), rows)
