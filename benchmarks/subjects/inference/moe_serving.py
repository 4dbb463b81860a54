"""MoE serving: the layer time against published measurements, and ExFlow on real Mixtral routing.

The three kernel constants were fitted to InferSim's H800 rows, so the other kernel rows are held
out. The exchange constants were fitted to the rows shown. All rows have FP8 weights and nearly even
loads. No GPU was run here.

Hops are the changes of GPU of a token's first expert over 32 layers. Each of four MT-Bench topics
is scored under a plan made from the other three. ExFlow's published maps were made for other text,
so the lead over them is not due to the solver alone.

## Running it

[Data sets](../data_sets.md#experts) lists the sources of the outside data.

The data is read from the folder `moe_serving` in `PLANNER_DATA`:

- `expert_kernels.csv` holds the kernel times of alibaba/InferSim f2293da, deepseek-ai/DeepGEMM
  68fc742 and ai-dynamo/aiconfigurator 095f58a, and `all_to_all.csv` holds the latter's times of
  DeepEP. Their columns are those that `benchmarks/subjects/inference/moe_serving.py` reads.
- `mixtral_trace.npz` holds expert ids (tokens x 32 x 2) by topic, from angerybob/HD-MoE 66b84d7,
  and each expert's GPU as `exflow_{4,8}_gpus`, from YJHMITWEB/ExFlow 2696131.
"""

import tempfile
import time
import timeit
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd

import planner as pl
from benchmarks.support.driver import DATA
from planner.models.expert_placement.costs.layer_time import exchange_time, kernel_time

FOLDER = DATA / "moe_serving"
TOPICS = ("coding", "humanities", "reasoning", "roleplay")
HEAD = {"problem": "expert_placement"}


def report(*, quick: bool, repeats: int) -> str:
    """Return the tables; without the measurements, only the time to load an array."""
    tables = (_errors(), _hops()) if FOLDER.is_dir() else ()
    return "\n\n".join([*map("\n".join, tables), _loading(100 if quick else 1000, repeats)])


def _view(cluster: dict[str, Any], hidden: int = 7168, intermediate: int = 2048) -> Any:
    model = {"hidden": hidden, "intermediate": intermediate}
    model |= {"bytes_per_weight": 1, "bytes_per_activation": 1.5}
    workload = {"loads": [[1] * 256], "tokens_per_pass": 1}
    return pl.load(HEAD | {"cluster": cluster, "model": model, "workload": workload}).view


def _kernel_ratio(row: Any) -> float:
    cluster = {"pools": [{"name": "gpus", "nodes": 1, "gpu": row.gpu}]}
    view, active = _view(cluster, row.hidden, row.intermediate), row.active_experts
    return float(1e6 * kernel_time(view, active, active * row.tokens_per_expert) / row.microseconds)


def _exchange_ratio(row: Any) -> float:
    view = _view({"base": "dgx_h100", "nodes": row.gpus // 8})
    return 1e6 * exchange_time(view, 8 * row.tokens_per_gpu) / (row.dispatch_us + row.combine_us)


def _errors() -> Iterator[str]:
    yield "| time of | source | GPU | rows | mean error | worst |\n|---|---|---|--:|--:|--:|"
    for part, file, ratio in (
        ("experts", "expert_kernels.csv", _kernel_ratio),
        ("exchange", "all_to_all.csv", _exchange_ratio),
    ):
        for (source, gpu), rows in pd.read_csv(FOLDER / file).groupby(["source", "gpu"]):
            error = np.abs([ratio(row) - 1 for row in rows.itertuples()])
            errors = f"{error.mean():.1%} | {error.max():.0%}"
            yield f"| {part} | {source} | {gpu} | {len(rows)} | {errors} |"


def _hops() -> Iterator[str]:
    yield "| GPUs | hops, contiguous | ExFlow's map | topoplan | proved optimal |"
    yield "|--:|--:|--:|--:|--:|"
    with np.load(FOLDER / "mixtral_trace.npz") as archive:
        arrays = dict(archive)
    question = HEAD | {"model": "mixtral-8x7b", "objective": "affinity"}
    question |= {"runtime_model": "context_coherent"}
    for gpus in (4, 8):
        hops, proved = [], 0
        contiguous = np.tile(np.arange(8) * gpus // 8, (32, 1))
        for held_out in TOPICS:
            trace = np.concatenate([arrays[topic] for topic in TOPICS if topic != held_out])
            workload = {"trace": trace, "held_back": 0}
            result = pl.solve(question | {"topology": {"gpus": gpus}, "workload": workload})
            proved += result.status == "optimal"
            planned = result.plan.experts.argsort(axis=1) * gpus // 8
            maps = np.array([contiguous, arrays[f"exflow_{gpus}_gpus"], planned])
            visited = maps[:, np.arange(32), arrays[held_out][:, :, 0]]
            hops.append((np.diff(visited) != 0).sum(axis=2).mean(axis=1))
        cells = " | ".join(f"{mean:.2f}" for mean in np.mean(hops, axis=0))
        yield f"| {gpus} | {cells} | {proved} of {len(TOPICS)} |"


def _loading(steps: int, repeats: int) -> str:
    loads = np.random.default_rng(0).poisson(16, (steps, 58, 256))

    def seconds(given: Any) -> float:
        data = HEAD | {"topology": {"gpus": 32}, "workload": {"loads": given}}
        timer = timeit.Timer(lambda: pl.load(data, folder=Path(folder)), timer=time.process_time)
        return min(timer.repeat(repeats + 1, 1))

    with tempfile.TemporaryDirectory() as folder:
        np.save(Path(folder, "loads.npy"), loads)
        of_array, of_file = seconds(loads), seconds("loads.npy")
    return (
        f"Loading {steps:,} steps in the shape of DeepSeek-V3 takes {of_array:.2f} CPU s from an "
        f"array, and {of_file:.2f} from its `.npy` file."
    )
