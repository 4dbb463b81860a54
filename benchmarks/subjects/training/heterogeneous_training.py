"""Heterogeneous training: evaluation speed, predicted seconds per iteration, prediction error.

On AMP's trials (arXiv 2210.07297) the value is the mean error in % against the measured times.
AMP is not run: its published predictions are read, so it has no time. Calculon runs from a checkout
on `PYTHONPATH`. The baselines, including our reimplementation `holmes`, are scored by topoplan's
own cost model.

## Running it

[Data sets](../data_sets.md#training) lists the sources of the outside data.

The page of [`external_tools`](external_tools.md#running-it) says where to get Calculon and AMP's
trials.
"""

import csv
import json
import logging
import time
from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
from scipy.stats import spearmanr

import planner as pl
from benchmarks.support.driver import DATA, Case, Figure
from planner.models.heterogeneous_training import evaluate
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory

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
AMP_NODES = {
    "het_cluster": (("P3", 3, 10, 170), ("G4", 1, 50, 50)),
    "homogeneous": (("G4", 4, 50, 50),),
}
"""Kind, nodes of four GPUs, and Gbit/s between and inside them (Li et al., arXiv 2210.07297)."""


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
        "Calculon": _calculon,
    }
    yield Case("evaluation speed", "175B, 8 stages, 64 micro-batches", contenders)
    for size in SIZES[: 1 if quick else None]:
        values = site(*size)
        methods = {"topoplan": "chain"} | {x: x for x in BASELINES}
        contenders = {name: partial(_solve, values, x) for name, x in methods.items()}
        yield Case(size[1], values["name"], contenders)
    for name in AMP_NODES if RUNS.is_dir() else ():
        yield Case(
            "AMP's trials",
            name,
            {x: partial(amp_error, name, x) for x in ("topoplan", "AMP")},
        )
    if RUNS.is_dir() and not quick:
        for rows in ("multi", "single"):
            yield Case("vTrain", f"{rows}-node", {"fit": partial(_fit, rows)})


def _solve(values: dict[str, Any], method: str) -> Figure:
    result = pl.solve(values, method)
    return Figure.of(result, f"{result.metrics.get('gpus')} GPUs")


def _fit(rows: str) -> Figure:
    instance = pl.import_("training-runs", RUNS / f"vtrain/measured_{rows}_calibration.csv")
    return Figure(None, note=instance["description"])


def amp_site(name: str) -> dict[str, Any]:
    """Return AMP's GPT-2; as there, times grow with the micro-batch and memory is not known."""
    times = json.loads((RUNS / "amp/gpt2_24layer_forward_profile.json").read_text())["forward_s"]
    weights = [52_256 * 1024, 0, *[12 * 1024**2] * 24, 0, 0, 52_256 * 1024, 0]
    widths = [1024] * 28 + [52_256] * 2
    return {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": name,
        "clusters": [
            {
                "name": kind,
                "nodes": nodes,
                "gpus_per_node": 4,
                "gpu": {"memory": "16 GiB", "link_bandwidth": f"{inside} Gbit/s"},
                "nics": [{"fabric": "eth", "protocol": "tcp", "bandwidth": f"{rate} Gbit/s"}],
            }
            for kind, nodes, rate, inside in AMP_NODES[name]
        ],
        "profiles": [
            {
                "gpu": kind,
                "tensor": tensor,
                "micro_batch": batch,
                "layers": [
                    {
                        "forward": f"{batch * x} s",
                        "backward": f"{2 * batch * x} s",
                        "parameters": size / tensor,
                        "output": f"{2 * 1024 * batch * width} B",
                    }
                    for x, size, width in zip(
                        times[f"{kind}_{tensor}"], weights, widths, strict=True
                    )
                ],
            }
            for kind, *_ in AMP_NODES[name]
            for tensor in (1, 2, 4)
            for batch in (1, 2, 4, 8, 16, 32)
        ],
        "training": {"global_batch": 32, "gradient_bytes": 2},
    }


def amp_error(name: str, who: str) -> Figure:
    """Return the mean relative error of the predictions in %; stages fill nodes in order."""
    instance = pl.load(amp_site(name))
    gpus = [x.name for x in instance.clusters for _ in range(x.gpus)]
    lines = (RUNS / f"amp/{name}_calibration.csv").read_text().splitlines()
    rows = [row for row in csv.DictReader(lines) if row["measured_s"] != "inf"]

    def ours(row: dict[str, str]) -> float:
        tensor, data = int(row["tp"]), int(row["dp"])
        stages = [
            {
                "layers": int(end) - int(start),
                "tensor": tensor,
                "hosts": [
                    {"cluster": x, "replicas": n}
                    for x, n in Counter(gpus[::tensor][at * data :][:data]).items()
                ],
            }
            for at, (start, end) in enumerate(pairwise(row["split"].split()))
        ]
        plan = PipelinePlan(data=data, micro_batch=int(row["mbs"]), stages=stages)
        return evaluate(instance, plan).objective.value

    real = np.array([float(row["measured_s"]) for row in rows])
    told = np.array([ours(x) if who == "topoplan" else float(x["amp_predicted_s"]) for x in rows])
    lost, error = real[told.argmin()] / real.min() - 1, np.abs(told / real - 1).mean()
    correlation = spearmanr(told, real).statistic
    note = f"{len(rows)} trials; Spearman {correlation:.3f}; first choice {lost:.1%} behind"
    return Figure(round(100 * float(error)), note=note, is_timed=who == "topoplan")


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


def calculon_file(name: str) -> dict[str, Any]:
    """Read a JSON file of the Calculon checkout; `name` is its path without the suffix."""
    import calculon

    return json.loads((Path(calculon.__file__).parents[1] / f"{name}.json").read_text("utf-8"))


def calculon_time(model: dict[str, Any], system: dict[str, Any], plan: dict[str, Any]) -> float:
    """Return the seconds per iteration that Calculon predicts from the data of its three files."""
    from calculon import System
    from calculon.llm import Llm

    machine = System(system)
    run = Llm(Llm.Application(model), logging.getLogger("calculon"))
    run.compile(machine, Llm.Execution.from_json(plan))
    run.run(machine)
    return run.get_total_time()


def _calculon() -> Figure:
    model = calculon_file("models/gpt3-175B")
    system = calculon_file("systems/a100_80g")
    plan = calculon_file("validation/seqsel/tab5/gpt3-175B_full") | {"pipeline_interleaving": 1}
    return _per_second(partial(calculon_time, model, system, plan), 1)
