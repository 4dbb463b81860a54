"""The bound from shared replica counts, and the branch and bound of tiny layers."""

import itertools

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.expert_placement import check_certificate
from planner.models.expert_placement.proofs import shared_replicas, step_packings
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.peaks.layers import layer_bounds
from planner.models.expert_placement.proofs.shared_replicas import ReplicaDemand
from planner.models.expert_placement.proofs.step_packings import placements_below
from planner.solvers.contract import Run
from planner.solvers.expert_placement.search.load.replica_duals import peak_certificate

SHAPES = (6, 1, 4), (4, 2, 6), (3, 2, 4), (5, 1, 3), (4, 2, 4), (2, 3, 4), (3, 2, 5)
"""GPUs, slots per GPU and experts."""
TWO_HOT_EXPERTS = [[[12, 2]], [[2, 8]]]
EIGHT_EXPERTS = [
    [[61, 8, 35, 17, 44, 23, 12, 50], [5, 70, 9, 33, 28, 14, 41, 50]],
    [[38, 11, 58, 15, 27, 40, 14, 47], [7, 49, 12, 52, 19, 16, 44, 51]],
    [[57, 9, 39, 18, 41, 25, 11, 50], [6, 66, 8, 37, 27, 15, 40, 51]],
]


@pytest.fixture
def replicated(make):
    def instance(gpus, loads, spare, **fields):
        workload = {"loads": np.asarray(loads).tolist()}
        return make(gpus, workload, "step_load", limits={"redundant_experts": spare}, **fields)

    return instance


@repeated("seed", range(126), quick=1, in_ci=21)
def test_the_dual_bound_and_the_exhaustive_search_agree_with_brute_force(make, seed):
    rng = np.random.default_rng(seed)
    gpus, slots, experts = SHAPES[seed % 7]
    split = ("even", "nearest", "by_rank")[seed % 3]
    has_speeds, is_pinned, is_grouped, may_repeat = (rng.random(4) < 0.35).tolist()
    distinct, nodes = split == "by_rank" or not may_repeat, 2 - gpus % 2
    is_grouped &= nodes == 2 and (slots <= experts // 2 or not distinct)
    speeds = rng.choice([0.8, 1.0, 1.2] if has_speeds else [1.0], gpus).tolist()
    if seed == 0:  # The default case has unequal speeds.
        speeds = np.linspace(0.6, 1.4, gpus).tolist()
    instance = make(
        {"gpus": gpus, "nodes": nodes, "speeds": speeds},
        {"loads": np.rint(rng.lognormal(2, 1.2, (4, 1, experts))).tolist()},
        "step_load",
        model={"groups": 2} if is_grouped else {},
        split=split,
        pin={"expert_1": f"gpu_{rng.integers(gpus)}"} if is_pinned and slots < experts / 2 else {},
        limits={"slots_per_gpu": slots, "distinct_gpus": distinct, "groups_on_nodes": is_grouped},
    )
    choose = itertools.combinations if distinct else itertools.combinations_with_replacement
    contents = np.array(list(choose(range(experts), slots)))
    maps = contents[np.indices([len(contents)] * gpus).reshape(gpus, -1).T]
    maps = maps.reshape(len(maps), 1, -1)
    maps = maps[np.bitwise_or.reduce(1 << maps[:, 0], axis=1) == 2**experts - 1]
    evaluate, view = pl.evaluator(instance), instance.view
    values, feasible = evaluate(maps)
    optimum = values[feasible].min()

    certificate, _ = peak_certificate(view, Run())
    assert not check_certificate(instance, certificate).violations
    assert certificate.bound <= optimum * (1 + 1e-12)
    demand = ReplicaDemand(view)
    assert demand.bounds(rng.lognormal(0, 3, demand.shape)) <= optimum

    assert len(placements_below(view, 0, optimum)) == 0
    found, feasible = evaluate(
        placements_below(view, 0, 1.1 * optimum).reshape(-1, 1, view.slots_per_layer)
    )
    assert feasible.all()
    assert found[0] == pytest.approx(optimum, rel=1e-12)


@repeated("split", ["even", "uneven"], quick=["even"], in_ci=ALL)
def test_the_bound_accounts_for_two_steps_competing_for_one_spare_replica(replicated, split):
    instance = replicated(3, TWO_HOT_EXPERTS, 1, split=split)
    assert layer_bounds(instance.view) == 6 + 4
    result = pl.solve(instance, "balance")
    assert (result.status, result.bound) == ("optimal", pytest.approx(6 + 8))


def test_the_bound_lets_a_hot_expert_share_its_gpu_with_a_replica_for_another_step(replicated):
    """Each of five steps has its own hot expert; all others take 10 tokens."""
    demand = ReplicaDemand(replicated(6, np.where(np.eye(5, 11), 100, 10)[:, None], 1).view)
    assert demand.bounds(np.ones(demand.shape)) == pytest.approx(50 + 4 * 100 + 5 * 5)


def test_replicating_a_light_expert_can_be_best(replicated):
    """Experts 0 and 1 tie, so one replica helps only by halving the expert beside both."""
    demand = ReplicaDemand(replicated(3, [[[50, 50, 8, 8, 8]]] * 2, 1).view)
    assert demand.bounds(np.ones(demand.shape)) == pytest.approx(2 * (50 + 4))


def test_one_spare_replica_cannot_halve_both_experts_of_a_gpu(replicated):
    demand = ReplicaDemand(replicated(3, [[[100, 8, 8, 8, 8]]] * 2, 1).view)
    assert demand.bounds(np.ones(demand.shape)) == pytest.approx(2 * (50 + 8))


@pytest.mark.exhaustive
def test_one_expert_per_gpu_has_a_small_gap_that_survives_saving(replicated, tmp_path):
    rng = np.random.default_rng(0)
    loads = np.rint(rng.lognormal(6, 0.7, (3, 64)) * rng.lognormal(0, 0.4, (8, 3, 64)))
    instance = replicated(80, loads, 16)
    result = pl.solve(instance)
    assert layer_bounds(instance.view).sum() < 0.8 * result.value
    assert result.gap < 0.1
    result.save(tmp_path / "result.json")
    assert pl.verify(tmp_path / "result.json").ok


def test_multipliers_are_skipped_when_no_time_remains(replicated, monkeypatch):
    monkeypatch.setattr(Run, "remaining", lambda run: 0.0)
    certificate, _ = peak_certificate(replicated(3, TWO_HOT_EXPERTS, 1).view, Run())
    assert (certificate.bound, certificate.multipliers) == (6 + 4, None)


def test_merged_steps_give_a_weaker_bound(replicated, monkeypatch):
    monkeypatch.setattr(shared_replicas, "MAX_ENTRIES", 1)
    demand = ReplicaDemand(replicated(3, TWO_HOT_EXPERTS, 1).view)
    assert demand.bounds(np.ones(demand.shape)) == pytest.approx(2 + 8)


@pytest.mark.parametrize(
    ("spare", "bound", "multipliers", "codes"),
    [
        (1, 14, [[1, 1]], []),
        (1, 10, None, []),
        (1, 14, None, ["certificate-value"]),
        (1, 15, [[1, 1]], ["certificate-value"]),
        (1, 14, [[1, 0]], ["certificate-price"]),
        (1, 14, [[1, 1e-300]], ["certificate-price"]),
        (1, 14, [[1, 1, 1]], ["certificate-shape"]),
        (0, 20, [[1, 1]], ["certificate-shape"]),
    ],
)
def test_certificates_are_recomputed(replicated, spare, bound, multipliers, codes):
    instance = replicated(2 + spare, TWO_HOT_EXPERTS, spare)
    checked = check_certificate(instance, PeakCertificate(bound=bound, multipliers=multipliers))
    assert [violation.code for violation in checked.violations] == codes


@pytest.mark.exhaustive
def test_eight_experts_are_solved_and_proved_by_default(replicated):
    instance = replicated({"gpus": 4, "nodes": 2}, EIGHT_EXPERTS, 4)
    result = pl.solve(instance)
    assert (result.status, result.value) == ("optimal", pytest.approx(1175 / 3))
    checked = check_certificate(instance, result.certificate)
    assert checked.bounds == {"step_load": pytest.approx(1175 / 3)}


@pytest.mark.parametrize("limit", [10, 10_000])
def test_a_search_that_gives_up_proves_nothing(replicated, monkeypatch, limit):
    monkeypatch.setattr(step_packings, "MAX_ENTRIES", limit)
    claim = PeakCertificate(bound=400, exhausted=[200, 200])
    assert check_certificate(replicated(4, EIGHT_EXPERTS, 4), claim).violations
