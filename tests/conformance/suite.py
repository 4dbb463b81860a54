"""What the conformance tests share: every registered problem, its instances and their answers."""

import functools
import importlib.util
import math
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl
from planner.catalog import Problem
from planner.catalog.problem import resolve

ROOT = Path(__file__).parents[2]
PROBLEMS = pl.problems()
TOLERANCE = 1e-9
CORE = {
    "flow_splitting": "tutorials/first_steps.md",
    "heterogeneous_training": "tutorials/mixed_clusters.md",
    "hierarchical_sharding": "tutorials/sharding_on_frontier.md",
    "expert_placement": "tutorials/balancing_experts.md",
    "gossip_rates": "tutorials/gossip_in_pytorch.md",
    "entanglement_scheduling": "tutorials/quantum_network_simulation.md",
}
"""The core problems, with their tutorials."""

DEFAULTS = {"verb": "solve", "method": "auto", "methods": (), "set": (), "seed": 0}


@dataclass(frozen=True)
class Run:
    """One `[[run]]` of an `answers.toml`; `instances/README.md` explains its keys."""

    problem: str
    folder: Path
    values: dict[str, Any] = field(hash=False)

    @property
    def instance(self) -> Path:
        return self.folder / self.values["instance"]

    def get(self, key: str) -> Any:
        return self.values.get(key, DEFAULTS.get(key))

    def __str__(self) -> str:
        parts = [self.instance.stem, self.get("method"), *self.get("methods"), *self.get("set")]
        return "-".join(part for part in parts if part != "auto")


def folder_of(problem: Problem) -> Path | None:
    """Return the folder with the instances of a problem; other people's may have none."""
    return None if problem.instances is None else ROOT / problem.instances


def _support_hook(package: str, problem: Problem, function: str) -> str | None:
    """Return `module:function` in a package of `tests/support`, if it covers the problem."""
    module = f"{package}.{problem.name}"
    return f"{module}:{function}" if importlib.util.find_spec(module) else None


def samples_of(problem: Problem) -> str | None:
    """Return the hook that draws random instances; a plug-in declares its own."""
    function = "draw_any" if problem.name == "rcpsp" else "draw"
    return problem.samples or _support_hook("random_instances", problem, function)


def enumeration_of(problem: Problem) -> str | None:
    """Return the hook that finds the optimum by brute force; a plug-in declares its own."""
    return problem.enumerate_optimum or _support_hook("reference_optima", problem, "optimum")


def random_instance(problem: Problem, seed: int) -> pl.Instance:
    """Return a small random instance of a problem."""
    return pl.load(resolve(samples_of(problem))(np.random.default_rng(seed)))


def runs() -> Iterator[Run]:
    """Yield every run of every problem that has answers."""
    for problem in PROBLEMS:
        folder = folder_of(problem)
        if folder is not None:
            answers = tomllib.loads((folder / "answers.toml").read_text(encoding="utf-8"))
            assert answers["problem"] == problem.name
            yield from (Run(problem.name, folder, values) for values in answers["run"])


RUNS = list(runs())
SOLVES = [run for run in RUNS if run.get("verb") == "solve"]


@functools.cache
def solved(path: Path, method: str, overrides: tuple[str, ...], seed: int = 0) -> pl.Result:
    """Solve once for the whole suite."""
    return pl.solve(path, method, overrides=overrides, seed=seed)


def result_of(run: Run) -> pl.Result:
    """Return the result of a `solve` run."""
    return solved(run.instance, run.get("method"), tuple(run.get("set")), run.get("seed"))


KINDS = [
    (problem.name, plan.model_fields["kind"].default)
    for problem in PROBLEMS
    if folder_of(problem) is not None
    for plan in problem.model.plans
]
"""Every problem that ships instances with every kind of its plans."""
TRIED_FIRST = {
    "strided_transfers": "llama_70b_to_tensor_parallel",
    "reservations": "dumbbell",
    "allocation": "random_requests-topology.qubit_budget=4000",
    "aggregated": "all_to_all_3000",
    "explicit_paths": "sndlib_abilene",
    "aggregated_arcs": "sndlib_abilene-ecmp",
    "paths_by_step": "graph_with_hosts",
    "matchings": "cycle_5_matching",
    "grid": "three_regions",
    "graph": "two_towers",
    "mixed": "w5_mixed",
    "stages": "gnn_pipeline",
    "modes": "overtime",
    "ring": "four_sites",
}
"""A run for each rare kind of plan, which spares `run_with` from solving all runs before it."""


@functools.cache
def run_with(problem: str, kind: str) -> Run:
    """Return the first run of the answers whose plan is of a kind; there must be one."""
    hint = TRIED_FIRST.get(kind)
    for run in sorted(SOLVES, key=lambda run: (bool(run.get("slow")), str(run) != hint)):
        if run.problem == problem and run.get("exit") in (None, 0):
            plan = result_of(run).plan
            if plan is not None and plan.kind == kind:
                return run
    raise AssertionError(f"no instance of {problem} is answered by a plan of kind {kind}")


def is_expected(found: object, expected: object) -> bool:
    """Return whether a figure is what an answer says, to the tolerance the answer gives."""
    if isinstance(expected, dict):
        return math.isclose(found, expected["value"], rel_tol=expected["tolerance"])  # type: ignore[arg-type]
    if isinstance(expected, float) and isinstance(found, int | float):
        return math.isclose(found, expected, rel_tol=TOLERANCE)
    return found == expected
