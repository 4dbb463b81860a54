"""Projects with modes, budgets and breaks: makespan, on projects from our own generator.

PyJobShop 0.0.9 runs with a worker per core (its default) and with eight. Each tool gets `LIMIT`
seconds (default 3), so the larger cases compare early solutions only. `PROJECTS` names a folder
with further files of PSPLIB or MMLIB (.mm).
"""

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.timing import Case, Figure
from planner.formats import import_file

LIMIT = float(os.environ.get("LIMIT", "3"))
"""Seconds for each contender; or those of `LIMIT` in the environment."""


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    sizes = [(12, 3, True), (30, 1, True), (60, 3, True), (100, 3, False)]
    for activities, modes, breaks in sizes[: 1 if quick else None]:
        name = " and ".join(["modes"] * (modes > 1) + ["breaks"] * breaks)
        yield _case(name, draw(activities, modes, breaks=breaks, seed=activities))
    folder = os.environ.get("PROJECTS")
    for path in sorted(Path(folder).rglob("*.mm")) if folder else []:
        yield _case(path.stem, dict(import_file("psplib", path)))


def _case(name: str, data: dict[str, Any]) -> Case:
    contenders = {
        "topoplan": partial(solve, data),
        "PyJobShop": partial(pyjobshop, data),
        "PyJobShop, 8 workers": partial(pyjobshop, data, 8),
    }
    return Case(name, f"{len(data['activities'])} activities", contenders)


def draw(activities: int, modes: int, *, breaks: bool, seed: int) -> dict[str, Any]:
    """Return a random project; as in ProGen, a longer mode needs less of everything."""
    rng = np.random.default_rng(seed)
    resources: list[dict[str, Any]] = [{"name": f"r{k}", "capacity": 18} for k in range(2)]
    for k in range(2 if breaks else 0):
        leave = int(rng.integers(7, 30))
        weekend = {"from": 5 + k, "to": 7, "every": 7}
        resources[k]["breaks"] = [weekend, {"from": leave, "to": leave + 3}]
    for k in range(2 if modes > 1 else 0):
        resources.append({"name": f"n{k}", "capacity": 5 * activities, "renewable": False})
    rows = []
    for number in range(activities):
        used = [each["name"] for each in resources if "renewable" in each or rng.random() < 0.8]
        figures = np.sort(rng.integers(1, 11, (modes, 1 + len(used))), axis=0).tolist()
        ways = [
            {"duration": rising[0], "demand": dict(zip(used, falling[1:], strict=True))}
            for rising, falling in zip(figures, figures[::-1], strict=True)
        ]
        later = range(number + 1, min(activities, number + 15))
        successors = [f"a{each}" for each in later if rng.random() < 0.12]
        rows.append({"name": f"a{number}", "modes": ways, "successors": successors})
    head = {"problem": "rcpsp", "schema_version": 1, "name": "drawn"}
    return {**head, "resources": resources, "activities": rows}


def solve(data: dict[str, Any]) -> Figure:
    return Figure.of(pl.solve(data, time_limit=LIMIT))


def pyjobshop(data: dict[str, Any], workers: int | None = None, limit: float = LIMIT) -> Figure:
    from pyjobshop import Model

    model, resources, tasks = Model(), {}, {}
    ways = {each["name"]: each.get("modes", [each]) for each in data["activities"]}
    # It knows no recurring breaks; the drawn projects end long before this.
    horizon = sum(max(way["duration"] for way in each) for each in ways.values())
    machines = set()
    for each in data["resources"]:
        off = np.zeros(horizon, int)
        for pause in each.get("breaks", []):
            for begin in range(pause["from"], horizon, pause.get("every", horizon)):
                off[begin : begin + pause["to"] - pause["from"]] = 1
        edges = np.flatnonzero(np.diff(off, prepend=0, append=0)).reshape(-1, 2).tolist()
        add = model.add_renewable if each.get("renewable", True) else model.add_consumable
        if each["capacity"] == 1 and each.get("renewable", True):
            machines.add(each["name"])
            resources[each["name"]] = model.add_machine(list(map(tuple, edges)))
        else:
            resources[each["name"]] = add(each["capacity"], list(map(tuple, edges)))
    has_breaks = any("breaks" in each for each in data["resources"])
    for name, modes in ways.items():
        tasks[name] = model.add_task(latest_end=horizon, allow_breaks=has_breaks)
        for way in modes:
            demand = way.get("demand", {})
            used = [resources[each] for each in demand]
            units = [0 if each in machines else demand[each] for each in demand]
            model.add_mode(tasks[name], used, way["duration"], units)
    _add_relations(model, tasks, data)
    found = model.solve(solver="ortools", time_limit=limit, display=False, num_workers=workers)
    has_plan = found.status.value in {"Optimal", "Feasible"}
    return Figure(float(found.objective), word=found.lower_bound) if has_plan else Figure(None)


def _add_relations(model: Any, tasks: dict[str, Any], data: dict[str, Any]) -> None:
    for each in data["activities"]:
        for later in each.get("successors", []):
            model.add_end_before_start(tasks[each["name"]], tasks[later])
    for lag in data.get("time_lags", []):
        source, target = tasks[lag["from"]], tasks[lag["to"]]
        if "min" in lag:
            model.add_start_before_start(source, target, lag["min"])
        if "max" in lag:
            model.add_start_before_start(target, source, -lag["max"])
