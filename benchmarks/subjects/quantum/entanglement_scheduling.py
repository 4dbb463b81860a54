"""Entanglement scheduling: admitted pairs per second on overloaded networks.

The baselines are our own CP-SAT model and our reimplementations of the schedulers of arXiv
2111.13124, which admit demands in order of arrival while topoplan chooses among them. Demands are
random, unless `TASK_SETS` names a folder of task sets (.json, format `rigid-tasks`) or networks
(.gml). The CP-SAT model gets `LIMIT` seconds (default: 12). Wins and losses are those of topoplan's
default call. Its time varies widely on `symmetric`, where one of three runs took 60 s.
"""

import os
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.timing import Case, Figure
from planner.formats import import_file
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.common.jobs import jobs_of

QUANTITY = "admitted, ebit/s"
SCHEDULERS = (
    "pts_np_edf", "pts_cedf", "pts_pb",
    "rcpsp_np_fpr", "rcpsp_np_edf", "rcpsp_cedf",
    "rcpsp_pb_block", "rcpsp_pbs", "rcpsp_pb",
)  # fmt: skip
SURFNET_CITIES, SURFNET_LINKS = 54, 64


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller networks first."""
    limit = float(os.environ.get("LIMIT", 6 if quick else 12))
    folder = os.environ.get("TASK_SETS")
    if folder and not quick:
        for path in sorted(Path(folder).rglob("*")):
            if form := {".json": "rigid-tasks", ".gml": "gml"}.get(path.suffix):
                # The paper's model, without the importer's decoherence.
                data = {**import_file(form, path), "protocols": {"fidelity": "ideal"}}
                yield _case("task set", path.stem, data, limit)
        return
    drawn = [("h", 60, 0.55), ("line", 60, 0.60), ("symmetric", 20, 0.65)]
    for kind, load, fidelity in drawn[:1] if quick else drawn:
        size = f"{load} ebit/s asked at fidelity {fidelity}"
        yield _case(f"topology `{kind}`", size, _network(kind, load, fidelity), limit)
    if not quick:
        yield _case("108 nodes", "50 ebit/s asked", _research_network(50), limit)


def _case(name: str, size: str, data: dict[str, Any], limit: float) -> Case:
    is_large = len(data["topology"].get("nodes", ())) > SURFNET_CITIES
    contenders = {
        "topoplan": partial(_ours, data),
        f"topoplan, limited to {limit:g} s": partial(_ours, data, limit),
        "plain CP-SAT": partial(_plain, data, limit),
        "published schedulers (reimplemented)": partial(
            _published, data, SCHEDULERS[3:5] if is_large else SCHEDULERS
        ),
    }
    return Case(name, size, contenders)


def _network(kind: str, load: float, fidelity: float) -> dict[str, Any]:
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": kind,
        "topology": {"kind": kind},
        "protocols": {"schemes": ["published"]},
        "workload": _workload(load, fidelity),
    }


def _workload(load: float, fidelity: float) -> dict[str, Any]:
    return {"kind": "random", "load": f"{load} Hz", "min_fidelity": fidelity, "seed": 1}


def _research_network(load: float) -> dict[str, Any]:
    """A network of the size and kind of SURFnet: repeaters in a sparse mesh, an end node at each.

    A ring with random chords, so that distances and cuts resemble those of a national backbone.
    """
    rng = np.random.default_rng(1)
    ring = [(a, (a + 1) % SURFNET_CITIES) for a in range(SURFNET_CITIES)]
    chords = set[tuple[int, int]]()
    while len(ring) + len(chords) < SURFNET_LINKS:
        a, b = sorted(int(each) for each in rng.choice(SURFNET_CITIES, 2, replace=False))
        if b - a not in (0, 1, SURFNET_CITIES - 1):
            chords.add((a, b))
    nodes = [{"name": f"r{each}", "end_node": False} for each in range(SURFNET_CITIES)]
    nodes += [{"name": f"e{each}"} for each in range(SURFNET_CITIES)]
    links = [{"a": f"r{a}", "b": f"r{b}"} for a, b in (*ring, *sorted(chords))]
    links += [{"a": f"e{each}", "b": f"r{each}"} for each in range(SURFNET_CITIES)]
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": "research network",
        "topology": {"kind": "graph", "nodes": nodes, "links": links},
        "hardware": {"capabilities": [{"fidelity": 0.999, "rate": "1400 Hz"}]},
        "workload": _workload(load, 0.98),
    }


def _ours(data: dict[str, Any], limit: float | None = None) -> Figure:
    return Figure.of(pl.solve(data, time_limit=limit))


def _published(data: dict[str, Any], schedulers: tuple[str, ...]) -> Figure:
    instance = EntanglementScheduling.model_validate(data)
    values = {name: pl.solve(instance, name).value or 0.0 for name in schedulers}
    best = max(values, key=values.__getitem__)
    return Figure(values[best], note=f"best of {len(values)}: {best}", sense="max")


def _plain(data: dict[str, Any], limit: float) -> Figure:
    """Optional intervals of the same protocols, and a redundant knapsack per pool; 8 workers.

    Neither finding the protocols nor building the model counts towards its limit.
    """
    cp_model = load_cp_model()
    jobs, model = jobs_of(EntanglementScheduling.model_validate(data).view), cp_model.CpModel()
    intervals, work, worth = defaultdict(list), defaultdict(list), []
    for job in jobs.jobs:
        chosen = [model.new_bool_var("") for _ in job.modes]
        model.add_at_most_one(chosen)
        for way, on in zip(job.modes, chosen, strict=True):
            worth.append(way.value * on)
            held = [(pool, b, e - b) for pool, spans in way.held for b, e in spans]
            for release in range(0, jobs.hyperperiod, job.period):
                start = model.new_int_var(release, release + job.period - way.length, "")
                for pool, begin, size in held:
                    span = model.new_optional_fixed_size_interval_var(start + begin, size, on, "")
                    intervals[pool].append(span)
                    work[pool].append(size * on)
    for pool, own in intervals.items():
        model.add(sum(work[pool]) <= jobs.capacity[pool] * jobs.hyperperiod)
        if jobs.capacity[pool] == 1:
            model.add_no_overlap(own)
        else:
            model.add_cumulative(own, [1] * len(own), jobs.capacity[pool])
    model.maximize(sum(worth))
    solver = cp_model.CpSolver()
    solver.parameters.max_time_in_seconds, solver.parameters.num_workers = limit, 8
    if solver.solve(model) not in (cp_model.OPTIMAL, cp_model.FEASIBLE):
        return Figure(None, note="no schedule in time", sense="max")
    value, bound = solver.objective_value, solver.best_objective_bound
    return Figure(value / jobs.scale, word=bound / jobs.scale, sense="max")
