"""Heterogeneous training: evaluation speed and predicted seconds per iteration.

The baselines, including our reimplementation `holmes`, are scored by topoplan's own cost model.
[`external_tools`](external_tools.md) compares with Calculon, and
[`mixed_clusters`](mixed_clusters.md) with published runs.

## Running it

[Data sets](../data_sets.md#training) lists the sources of the outside data.
"""

import time
from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.driver import DATA
from benchmarks.support.timing import Case, Figure
from planner.models.heterogeneous_training import evaluate
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory

QUANTITY = "step time, s"
RUNS = DATA / "heterogeneous_training"
CLASSES = (
    ("H100-80G", "NDR", 8),
    ("A100-80G", "HDR", 4),
    ("H100-80G", "RoCE-400", 4),
    ("A100-80G", "RoCE-200", 2),
    ("H100-80G", "TCP-100", 1),
    ("V100-32G", "TCP-100", 1),
)
SIZES = (
    ((8, 8), "llama-13b", 1024),
    ((32, 32), "llama-3-70b", 1024),
    ((96, 64, 48, 48), "llama-3-70b", 2048),
    ((400, 200, 300, 150, 100, 100), "gpt3-175b", 7680),
)
BASELINES = "holmes", "uniform", "closed_form", "single_cluster"


def site(nodes: tuple[int, ...], model: str, batch: int) -> dict[str, Any]:
    """Return so many nodes of the first classes, joined by Ethernet with trunks of 1.6 Tbit/s."""
    clusters = [
        {
            "name": f"{gpu[:4]}-{nic}",
            "nodes": count,
            "gpu": gpu,
            "nics": [
                {"fabric": f"own{at}", "profile": nic, "count": cards},
                {"fabric": "eth", "profile": "TCP-100"},
            ],
        }
        for at, (count, (gpu, nic, cards)) in enumerate(zip(nodes, CLASSES, strict=False))
    ]
    return {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": f"{8 * sum(nodes)} GPUs",
        "clusters": clusters,
        "links": [
            {"a": a["name"], "b": b["name"], "trunk": "1.6 Tbit/s", "latency": "50 us"}
            for at, a in enumerate(clusters)
            for b in clusters[:at]
        ],
        "model": {"architecture": model, "sequence": 2048},
        "training": {"global_batch": batch},
    }


def cases(*, quick: bool) -> Iterator[Case]:
    contenders = {
        "topoplan": partial(_ours, 1),
        "topoplan, layer partitions in batches": partial(_ours, 8192),
    }
    yield Case("evaluation speed", "175B, 8 stages, 64 micro-batches", contenders)
    for size in SIZES[: 1 if quick else None]:
        values = site(*size)
        methods = {"topoplan": "auto"} | {x: x for x in BASELINES}
        contenders = {name: partial(_solve, values, x) for name, x in methods.items()}
        yield Case(size[1], values["name"], contenders)
    if RUNS.is_dir() and not quick:
        for rows in ("multi", "single"):
            yield Case("vTrain", f"{rows}-node", {"fit": partial(_fit, rows)})


def _solve(values: dict[str, Any], method: str) -> Figure:
    result = pl.solve(values, method)
    return Figure.of(result, f"{result.metrics.get('gpus')} GPUs")


def _fit(rows: str) -> Figure:
    instance = pl.import_("training-runs", RUNS / f"vtrain/measured_{rows}_calibration.csv")
    return Figure(None, note=instance["description"])


def _per_second(work: Any, plans: int) -> Figure:
    start, calls = time.process_time(), 0
    while time.process_time() - start < 0.3:
        work()
        calls += 1
    rate = calls * plans / (time.process_time() - start)
    return Figure(None, note=f"{rate:.0f} plans per CPU second", is_timed=False)


def _ours(plans: int) -> Figure:
    search = {"tensor": 8, "pipeline": 8, "data": 1, "micro_batch": 1, "recompute": "full"}
    instance = pl.load(site((0, 8), "gpt3-175b", 64) | {"search": search})
    plan = pl.solve(instance).plan
    assert isinstance(plan, PipelinePlan)
    if plans == 1:
        return _per_second(partial(evaluate, instance, plan), 1)
    line = PipelineFactory(instance.view).build(Degrees.of(plan), instance.view.places(plan))
    assert line is not None
    layers = np.tile([stage.layers for stage in plan.stages], (plans, 1))
    return _per_second(lambda: line.simulate(line.stage_costs(layers)), plans)
