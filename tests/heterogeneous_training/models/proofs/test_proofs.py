"""Searches and bounds against brute force through the evaluator."""

from itertools import count, islice, product

import numpy as np
import pytest
from random_instances.heterogeneous_training import draw
from reference_optima.heterogeneous_training import optimum, plans_of
from repeats import repeated

import planner as pl
from planner.models.heterogeneous_training import check_certificate, evaluate
from planner.models.heterogeneous_training.proofs.certificate import (
    ExhaustionCertificate,
    WorkCertificate,
)
from planner.models.heterogeneous_training.proofs.check import work_bound
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.grids.exhaustion import faster_grid
from planner.models.heterogeneous_training.proofs.profiles.contiguous.branch_and_bound import (
    exhaust,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.graph_builder import (
    StageGraphBuilder,
)
from planner.models.heterogeneous_training.proofs.profiles.families import family_groups, group_of
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import (
    bounds_factory,
    search_labels,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.work_bound import bounded_configurations
from planner.models.heterogeneous_training.search_space.placements import SCOPE
from planner.solvers.heterogeneous_training.search.profiles.state import ProfileSearch


def pooled_bounds(view):
    if not (pools := Pools(view)).is_tractable:
        return {}
    opened = bounds_factory(pools)
    return {
        group_of(view, family): search_labels(opened(family, datas, Effort()), np.inf).bound
        for family, datas in family_groups(view)
    }


def check_every_setting(values, most=150):
    """No bound hides the best plan of any setting, under a ceiling just above it."""
    instance = pl.load(values)
    view = instance.view
    listed, chains = (
        {setting: floor for floor, setting in bounded_configurations(view)},
        StageGraphBuilder(view),
    )
    pooled = pooled_bounds(view) if instance.profiles else {}
    for family, stages in product(view.families(), view.stage_counts):
        setting = family._replace(stages=stages)
        if len(plans := list(islice(plans_of(view, setting), most + 1))) > most:
            continue
        kept = [x for plan in plans if not (x := evaluate(instance, plan)).violations]
        assert all(x.scope == SCOPE for x in kept)
        best = min((x.objective.value for x in kept), default=np.inf)
        assert listed.get(setting, np.inf) <= best * (1 + 1e-12)
        assert pooled.get(group_of(view, family), 0) <= best * (1 + 1e-12)
        if setting in listed:
            assert exhaust(chains.below(setting, best * (1 + 1e-11))).time == pytest.approx(
                best, rel=1e-12
            )


def sample(seed):
    """Return few stages on three clusters, or many on two; some priced as Sailor does."""
    rng, is_deep = np.random.default_rng(seed), seed % 3 == 0
    while "profiles" not in (
        values := draw(rng, *((7, 2) if is_deep else (4 + seed % 3, 4 - seed % 3)))
    ):
        pass
    if is_deep:
        values["search"] |= {"pipeline": [5, 6, 7], "data": [1]}
        values["clusters"][0] |= {"nodes": 2, "gpus_per_node": 2}
    if "profiles" in values and seed % 4 == 0:
        ends = list(product([x["name"] for x in values["clusters"]], (1, 2)))
        values["sailor_network"] = [
            {
                "sender": a,
                "senders": x,
                "receiver": b,
                "receivers": y,
                "coefficients": [0, 0.1, rng.uniform(1, 9)],
            }
            for (a, x), (b, y) in product(ends, ends)
        ]
        values["search"] |= {"extra_warmup": 0, "sharded_optimizer": False, "recompute": "none"}
        values["training"]["overlap_gradients"], values["links"] = False, []
    return values


@repeated("seed", [*range(10), 22, 55, *range(100, 140)], quick=1, in_ci=(0, 1, 2, 10, 11))
def test_bounds_hold_for_every_plan(seed):
    check_every_setting(sample(seed))


@pytest.mark.exhaustive
@repeated("seed", range(30), quick=(1, 3, 6))
def test_bounds_hold_for_every_plan_with_blocking_sends(seed):
    drawn = (sample(seed + 1_200 * turn) for turn in count())
    values = next(x for x in drawn if "profiles" in x)
    values.pop("sailor_network", None)
    values["training"]["framework"], values["search"]["extra_warmup"] = "megatron", 0
    check_every_setting(values)


def test_blocking_sends_count_on_both_stages(shipped):
    """The first stage makes 16 x 3 s of passes and 17 exchanges of 1 s."""
    values = shipped("one_f_one_b_slow_link").data()
    nic = {"fabric": "net", "protocol": "tcp", "bandwidth": "1 GB/s", "efficiency": 1, "latency": 0}
    layers = [
        {"forward": "1 s", "backward": "2 s", "output": "1 GB"},
        {"forward": "0.25 s", "backward": "0.5 s"},
    ]
    values |= {
        "clusters": [
            {"name": "x", "nodes": 2, "gpus_per_node": 1, "gpu": "A100-80G", "nics": [nic]}
        ],
        "links": [],
        "profiles": [{"gpu": "x", "layers": layers}],
        "training": {"global_batch": 16, "framework": "megatron"},
        "search": {"pipeline": [2]},
    }
    result = pl.solve(values)
    assert (result.status, result.bound_verified) == ("optimal", True)
    assert result.value == pytest.approx(65)


def test_grid_search_and_bounds_agree_with_brute_force():
    drawn = (draw(np.random.default_rng(seed)) for seed in range(100))
    for instance in (pl.load(values) for values in drawn if "scattered" in values):
        result, best = pl.solve(instance), optimum(instance)
        assert result.value == pytest.approx(best)
        assert faster_grid(instance.scattered, (best or np.inf) * 1.001, Effort()) == pytest.approx(
            best
        )
        assert work_bound(instance) <= (np.inf if best is None else best * (1 + 1e-12))


def test_annealing_finds_planted_pipelines(shipped):
    """Twelve single devices, too many kinds to exhaust, with three fast chains among them."""
    spot = np.random.default_rng(1).permutation(12)
    regions = [
        {
            "name": f"d{a}",
            "latency": [0] * 12,
            "bandwidth": ["9 GB/s" if abs(a - b) == 3 else "1 GB/s" for b in spot],
        }
        for a in spot
    ]
    values = shipped("three_regions").data()
    values["scattered"]["regions"] = regions
    assert pl.solve(values).value == pytest.approx(2 * 2 * 0.2 + 3 * 2 * 0.5 / 9)


@pytest.mark.parametrize("name", ["one_f_one_b_order", "three_regions", "two_towers"])
@pytest.mark.parametrize("kind", [ExhaustionCertificate, WorkCertificate])
def test_false_claims_are_refused(shipped, name, kind):
    instance = shipped(name)
    for value in (None, pl.solve(instance).value * (1 + 1e-7)):
        assert [x.code for x in check_certificate(instance, kind(value=value)).violations] == [
            "certificate-value"
        ]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("nodes", "collectives"), [((1, 1), "best"), ((2, 2), "flat"), ((3, 1), "best")]
)
@pytest.mark.parametrize("stages", [[1], [2, 4]])
def test_two_clusters_with_a_free_link_are_as_fast_as_one(shipped, nodes, collectives, stages):
    values = shipped(
        "ib_roce_7b5", "training.global_batch=64", f"training.collectives={collectives}"
    ).data()
    values["search"], own = {"pipeline": stages, "micro_batch": 1}, values["clusters"][0]
    two = values | {
        "clusters": [own | {"name": x, "nodes": n} for x, n in zip("ab", nodes, strict=True)],
        "links": [{"a": "a", "b": "b"}],
    }
    one = values | {"clusters": [own | {"nodes": sum(nodes)}], "links": []}
    assert pl.solve(two).value == pytest.approx(pl.solve(one).value, rel=1e-12)


@pytest.mark.usefixtures("without_pools")
def test_a_proof_over_the_step_budget_falls_back_to_a_weaker_bound(shipped, monkeypatch):
    instance = shipped("one_f_one_b_order")
    monkeypatch.setattr(
        "planner.solvers.heterogeneous_training.search.profiles.contiguous_stages.MAX_STEPS", 1
    )
    result = pl.solve(instance)
    assert result.verified
    assert work_bound(instance) < result.bound <= 48.8


@pytest.mark.exhaustive
@pytest.mark.usefixtures("without_pools")
def test_too_many_cluster_orders_still_give_a_verified_plan_and_a_bound(shipped, monkeypatch):
    monkeypatch.setattr(
        "planner.models.heterogeneous_training.proofs.profiles.contiguous.placement_graph.MAX_PLACES",
        2,
    )
    monkeypatch.setattr(
        "planner.solvers.heterogeneous_training.search.profiles.contiguous_stages.FIND_STEPS", 2e8
    )
    result = pl.solve(shipped("one_f_one_b_order"))
    assert (result.status, result.verified) == ("feasible", True)
    assert result.bound < result.value == pytest.approx(48.8)


@pytest.mark.parametrize("name", ["one_f_one_b_order", "three_regions", "two_towers"])
@pytest.mark.usefixtures("without_pools")
def test_what_the_check_cannot_finish_is_solver_reported(shipped, monkeypatch, name):
    monkeypatch.setattr("planner.solvers.heterogeneous_training.common.proof.CHECK_STEPS", 1)
    result = pl.solve(instance := shipped(name))
    assert (result.status, result.bound_source) == ("optimal", "solver")
    assert result.checked_bound == pytest.approx(work_bound(instance))


@pytest.mark.usefixtures("without_pools")
def test_the_check_catches_a_method_that_loses_plans(shipped, monkeypatch):
    build = ProfileSearch.stage_graph
    monkeypatch.setattr(
        ProfileSearch,
        "stage_graph",
        lambda self, setting, cutoff, *_: build(self, setting, cutoff, (0, 1)),
    )
    with pytest.raises(pl.AuditError, match="a plan takes less"):
        pl.solve(shipped("one_f_one_b_order"))
