"""The bound on even splits, against the evaluator's time for the rule's plan in every layout."""

import math
import random

import pytest
from repeats import repeated

import planner as pl
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training import evaluate
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.baselines.layouts import BoundedUniform
from planner.solvers.heterogeneous_training.search.layouts.best_first import certify_work_bound
from planner.solvers.heterogeneous_training.search.layouts.even_bound import (
    even_split_configurations,
)


def three_pools(gpus=("A100-40G", "B200", "H100"), model="llama-2-7b", **search):
    nics = [{"fabric": "ib", "profile": "NDR", "count": 2}]
    pools = [
        {"name": f"p{index}", "gpu": gpu, "nodes": nodes, "gpus_per_node": 2, "nics": nics}
        for index, (gpu, nodes) in enumerate(zip(gpus, (3, 1, 2), strict=True))
    ]
    few = {"tensor": 1, "data": [2, 4], "pipeline": [2, 3, 6], "interleave": [1, 2], "context": 1}
    few |= {"micro_batch": 1, "sharding": "optimizer", "recompute": ["none", "full"]}
    return pl.load(
        {
            "problem": "heterogeneous_training",
            "cluster": {"pools": pools},
            "model": model,
            "job": {"sequence": 4096, "global_batch": 48},
            "search": few | search,
        }
    )


def times_and_bounds(instance):
    """Return both by layout, after checking that the brief search finds the least time."""
    search = BoundedUniform(instance, Run()).solve()
    table = search.table
    times = {}
    for degrees in table.degrees(table.configurations(table.below(math.inf))):
        plans = [evaluate(instance, each.plan()) for each in search.candidates(degrees, 0)]
        if feasible := [plan.objective.value for plan in plans if not plan.violations]:
            times[degrees] = min(feasible)
    assert search.objective == pytest.approx(min(times.values()))

    configs = even_split_configurations(table, math.inf, search.tick)
    return times, dict(zip(table.degrees(configs), configs.bound, strict=True))


@pytest.mark.exhaustive
@pytest.mark.parametrize("others", [("B200", "H100"), ("H100", "A100-80G")])
def test_on_a_fast_fabric_the_bound_is_tight_and_drops_the_splits_that_overflow(others):
    times, bounds = times_and_bounds(three_pools(("A100-40G", *others)))
    assert bounds.keys() == times.keys()
    for degrees, seconds in times.items():
        assert 0.8 * seconds < bounds[degrees] <= seconds


@pytest.mark.exhaustive
def test_a_run_that_was_faster_than_predicted_lowers_the_bounds():
    instance = three_pools(data=2, interleave=1)
    search = BoundedUniform(instance, Run()).solve()
    run = {"plan": search.solution.model_dump(), "step_time": f"{0.7 * search.objective} s"}
    times, bounds = times_and_bounds(pl.load(instance, overrides={"measurements": [run]}))
    assert all(bounds[degrees] <= seconds for degrees, seconds in times.items())


def test_a_stopped_run_ends_the_bounding():
    search = BoundedUniform(three_pools(data=2, interleave=1), Run())
    certify_work_bound(search)
    search.run.stop()
    with pytest.raises(StoppedError):
        even_split_configurations(search.table, math.inf, search.tick)


VARIANTS = [
    {"tensor": [1, 2], "data": [1, 2], "per_stage": ["tensor", "recompute"]},
    {"model": {"base": "deepseek-v3", "layers": 11, "hidden": 128}, "expert": [1, 4]},
    {"mixed_stages": False, "data": [1, 3, 4]},
    {"mixed_stages": True, "data": [3, 4]},
    {"sharding": ["none", "parameters"], "pipeline": [1, 2], "data": [4, 6, 12]},
]


@repeated("seed", range(10), quick=0, in_ci=3)
def test_no_even_split_beats_its_bound(seed):
    gpus = random.Random(seed).sample(["A100-40G", "A100-80G", "H100", "H200"], 3)
    times, bounds = times_and_bounds(three_pools(gpus, **VARIANTS[seed % len(VARIANTS)]))
    for degrees, seconds in times.items():
        assert bounds[degrees] <= seconds * (1 + 1e-9)


@pytest.mark.exhaustive
def test_a_job_that_fits_no_pool_is_compared_without_the_full_search(monkeypatch):
    instance = three_pools(model="llama-2-13b", gpus=("A100-40G", "H100", "A100-40G"))
    result = pl.solve(instance)
    expected = pl.solve(instance, "uniform").value

    monkeypatch.delattr("planner.solvers.heterogeneous_training.reporting.comparisons.uniform")
    assert result.performance.baseline.objective == pytest.approx(expected)
