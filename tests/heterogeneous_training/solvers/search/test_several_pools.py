"""Jobs on three or four pools, in which weak bounds hide the best plan."""

import pytest
from narrow_search import NARROW

import planner as pl
from planner.api import anytime
from planner.solvers import isolation
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts import method, parameters


@pytest.fixture(autouse=True)
def limited_by_work(monkeypatch):
    monkeypatch.setattr(anytime, "CUTOFF", 1e6)


def job(model, batch, ethernet, **rooms):
    pools = []
    for name, (gpu, nodes, profile, count) in rooms.items():
        own = {"fabric": name, "profile": profile, "count": count}
        nics = [own, {"fabric": "eth", "profile": ethernet}]
        pools.append({"name": name, "gpu": gpu, "nodes": nodes, "nics": nics})
    return {
        "problem": "heterogeneous_training",
        "cluster": {"pools": pools},
        "model": model,
        "job": {"sequence": 4096, "global_batch": batch},
    }


@pytest.mark.slow
def test_the_search_selects_the_best_two_of_four_pools():
    data = job(
        "llama-3.1-8b",
        768,
        "TCP-25",
        a=("H200-141G", 3, "RoCE-400", 8),
        b=("H100-80G", 2, "RoCE-200", 4),
        c=("H100-80G", 3, "NDR", 8),
        d=("A100-40G", 4, "HDR", 4),
    )
    result = pl.solve(data)
    assert result.plan.clusters == {"a", "c"}
    assert result.value < 8.5


@pytest.mark.slow
def test_the_fastest_gpus_stay_idle_if_their_pool_has_few_nics():
    data = job(
        "qwen3-14b",
        384,
        "TCP-25",
        a=("A100-80G", 8, "RoCE-200", 4),
        b=("A100-40G", 4, "HDR", 4),
        c=("A100-40G", 8, "HDR", 4),
        d=("H100-80G", 2, "NDR", 8),
    )
    result = pl.solve(data)
    assert result.plan.clusters == {"a", "b", "c"}
    assert result.value < 6.7


@pytest.mark.slow
def test_a_locally_optimal_placement_is_tried_with_other_degrees_and_orders():
    data = job(
        "llama-3.1-8b",
        256,
        "TCP-25",
        a=("H100-80G", 2, "RoCE-200", 4),
        b=("A100-80G", 4, "HDR", 4),
        c=("A100-80G", 4, "HDR", 4),
        d=("A100-80G", 6, "RoCE-100", 2),
    )
    assert pl.solve(data).value < 4.46


def three_pools(**degrees):
    data = job(
        "llama-2-7b",
        64,
        "TCP-100",
        a=("L40S-48G", 2, "NDR", 8),
        b=("A100-80G", 2, "NDR", 8),
        c=("A100-40G", 2, "RoCE-200", 2),
    )
    return pl.load(data | {"search": NARROW | degrees}, overrides={"job.sequence": 2048})


@pytest.mark.exhaustive
def test_the_best_order_of_pools_is_found_despite_its_poor_first_partition(monkeypatch):
    # With all degrees open, the exhaustion runs out of steps before it finds this plan.
    monkeypatch.setattr(parameters, "EXHAUSTION_STEPS", 0)
    monkeypatch.setattr(isolation, "run_isolated", isolation.run_within)
    assert pl.solve(three_pools(pipeline=3, data=16)).value < 1.16


def test_a_candidate_that_spreading_slows_is_tried_on_consecutive_gpus():
    instance = three_pools(pipeline=8, interleave=2, data=4)  # It takes 1.23 s if it is spread.
    search = method.quick_search(instance, Run(), parameters.ALONE_STEPS, cutoff=1.17)
    assert search.objective < 1.16
    assert not search.solution.spread


@pytest.mark.exhaustive
def test_faster_ethernet_speeds_up_the_template():
    template = pl.new("heterogeneous_training")
    slower, faster = (
        pl.solve(template, overrides={"cluster.pools[*].nics[1].bandwidth": rate})
        for rate in ("50 Gbit/s", "60 Gbit/s")
    )
    assert faster.value < slower.value
