"""Studies: the time to solve many variants; the value is their mean objective.

The baselines call `planner.solve` in a sequential loop, while a study uses every core.

The note of 10,000 cases gives their wall time as a multiple of that of 1,000. It should be at most
twelve.
"""

import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import psutil

import planner as pl
from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Case, Figure
from planner.loading.documents.paths import format_path
from planner.solvers.warm import dismiss_all

INSTANCES = ROOT / "instances"


def cases(*, quick: bool) -> Iterator[Case]:
    fabric = INSTANCES / "flow_splitting" / "one_failure_16x16.yaml"
    axes = {"failure": {"scenario": "random_failures", "count": 20, "share": 0.004}}
    few = partial(pl.study, fabric, axes=axes)
    contenders = {"topoplan": _study(few), "loop": _loop(few())}
    if not quick:
        contenders["fresh workers"] = _loop(few(), cold=True)
    yield Case("16 x 16, three failures", "21", contenders)
    second = partial(pl.study, fabric, axes={"failure": {"scenario": "single_link_failures"}})
    contenders = {"topoplan": _study(second), "topoplan, no reuse": _study(second, offers=False)}
    yield Case("16 x 16, two failures", "256", {**contenders, "loop": _loop(second())})
    seconds_by_count: dict[int, float] = {}
    for count in (10, 100) if quick else (1_000, 10_000):
        tiny = partial(
            pl.study,
            INSTANCES / "flow_splitting" / "two_flows_three_spines.yaml",
            axes={"workload.flows[0].size": {"from": 1, "to": count}},
        )
        with tempfile.TemporaryDirectory() as folder:
            store = Path(folder, "kept.db")
            contenders = {
                "topoplan": partial(_with_growth, tiny, store, count, seconds_by_count),
                "topoplan, all stored": _study(tiny, store=store),
            }
            if count <= 1_000:
                contenders["topoplan, one worker"] = _study(tiny, workers=1)
                contenders["loop"] = _loop(tiny())
            yield Case("two flows", f"{count:,}", contenders)


def _with_growth(
    read: Callable[[], pl.Study], store: Path, count: int, seconds_by_count: dict[int, float]
) -> Figure:
    """Run a study on a new store, and compare its time with that of a tenth of the cases."""
    store.unlink(missing_ok=True)
    begun = time.perf_counter()
    figure = _study(read, store=store)()
    seconds_by_count[count] = time.perf_counter() - begun
    fewer = count // 10
    if fewer not in seconds_by_count:
        return figure
    growth = seconds_by_count[count] / seconds_by_count[fewer]
    return replace(figure, note=f"{growth:.1f} times as long as {fewer:,}; {figure.note}")


def _study(read: Callable[[], pl.Study], **settings: Any) -> Callable[[], Figure]:
    """Read the study for each run, because a `Study` remembers the identities of its cases."""

    def contender() -> Figure:
        with tempfile.TemporaryDirectory() as folder:
            begun = time.perf_counter()
            run = read().run(**{"store": Path(folder, "new.db"), **settings})
        return _figure(list(run.series().values), begun)

    return contender


def _loop(study: pl.Study, *, cold: bool = False) -> Callable[[], Figure]:
    def contender() -> Figure:
        begun, values, data = time.perf_counter(), [], study.instance.data()
        for case in study.cases:
            if cold:
                dismiss_all()
            changes = [(format_path(path), value) for path, value in case.variant.changes]
            values.append(pl.solve(data, overrides=changes).value)
        return _figure(values, begun)

    return contender


def _figure(values: list[Any], begun: float) -> Figure:
    rate, own = len(values) / (time.perf_counter() - begun), psutil.Process()
    worker = max((child.memory_info().rss for child in own.children()), default=0)
    memory = f"{own.memory_info().rss / 1e6:.0f} MB, worker {worker / 1e6:.0f} MB"
    return Figure(statistics.fmean(values), note=f"{rate:.1f} cases/s; {memory}")
