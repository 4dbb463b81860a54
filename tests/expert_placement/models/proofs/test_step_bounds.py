"""The bound, the integer program and the shares of `step_load`, and `limits.moves_per_gpu`."""

import itertools
from fractions import Fraction

import numpy as np
import pytest

import planner as pl
from planner.models.expert_placement import check_certificate
from planner.models.expert_placement.costs.objectives import moves
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.proofs.certificate import PeakCertificate, ShortageCertificate
from planner.models.expert_placement.proofs.peaks.layers import layer_bounds
from planner.results.performance import headline_parts
from planner.solvers.contract import Run, first_fit
from planner.solvers.expert_placement import METHODS
from planner.solvers.expert_placement.common import shares
from planner.solvers.expert_placement.common.symmetry import relabelled

TWO_WINDOWS = [[[100, 80, 10, 10]], [[10, 10, 120, 60]]]
# Every step and the total split evenly, but any placement puts two of the six pairs together.
ALL_PAIRS = [[[10 * (e in pair) for e in range(4)]] for pair in itertools.combinations(range(4), 2)]


def test_two_windows_are_proved_without_a_solver(make):
    instance = make(2, {"loads": TWO_WINDOWS}, "step_load")
    result = pl.solve(instance)
    assert (result.status, result.value, result.bound) == ("optimal", 110 + 130, 240)
    assert check_certificate(instance, result.certificate).bounds == {"step_load": 240}
    assert not headline_parts(result).bound_note


@pytest.mark.exhaustive
def test_a_gap_is_explained_unless_the_solver_closes_it(make):
    instance = make(2, {"loads": ALL_PAIRS}, "step_load")
    searched, exact = (pl.solve(instance, name) for name in ("balance", "packing"))
    assert (searched.value, searched.bound) == (80, 60)
    assert headline_parts(searched).bound_note == "but may be out of reach"
    assert (exact.status, exact.value, headline_parts(exact).bound_note) == ("optimal", 80, "")


@pytest.mark.parametrize("claim", [{"bound": 80}, {"bound": 81, "exhausted": [81]}])
def test_an_unproved_bound_over_steps_is_rejected(make, claim):
    instance = make(2, {"loads": ALL_PAIRS}, "step_load")
    assert check_certificate(instance, PeakCertificate(**claim)).violations


def test_each_layer_takes_the_stronger_of_the_total_and_per_step_bounds(make):
    """In layer 0, expert 0 can share its GPU with an idle expert in each step, but not overall."""
    loads = [[[10, 0, 1, 1], [8, 0, 0, 0]], [[10, 2, 0, 0], [0, 8, 0, 0]]]
    view = make(2, {"loads": loads}, "step_load").view
    assert layer_bounds(view).tolist() == [20 + 1, 8 + 8]


@pytest.mark.exhaustive
def test_many_steps_are_merged_into_consecutive_parts(make):
    """With one expert per GPU a part's bound is its busiest expert."""
    in_turn = make(2, {"loads": [[[3, 0]], [[0, 3]]] * 2000}, "step_load").view
    in_halves = make(2, {"loads": [[[3, 0]]] * 2000 + [[[0, 3]]] * 2000}, "step_load").view
    assert 6000 <= layer_bounds(in_turn)[0] < 7000
    assert 11_900 < layer_bounds(in_halves)[0] <= 12_000


def test_step_load_equals_load_for_a_single_step(make):
    workload, limits = {"loads": [[7, 5, 4, 4, 3, 1]]}, {"redundant_experts": 3}
    total, by_step = (pl.solve(make(3, workload, g, limits=limits)) for g in ("load", "step_load"))
    assert (by_step.value, by_step.bound) == (total.value, total.bound)


@pytest.mark.parametrize(
    ("shape", "method"),
    [
        ((4, 2, 8), "packing"),
        ((4, 32, 8), "balance"),
        ((200, 1, 8), "balance"),
        ((2, 1, 32), "balance"),
    ],
)
def test_auto_solves_only_small_programs(make, shape, method):
    instance = make(4, {"loads": np.ones(shape).tolist()}, "step_load")
    assert first_fit(METHODS, instance).method == method
    assert not any(each.follows(instance) for each in METHODS if each.follows)


def shares_of_expert_0(make, loads):
    """Return its shares on GPUs that hold experts 1 and 2 beside it."""
    instance = make(2, {"loads": loads}, "step_load", split="uneven")
    return shares.best_shares(instance.view, np.array([[[0, 1], [0, 2]]]), Run())[0, [0, 2]]


def test_shares_minimise_the_sum_of_peaks(make):
    """The total is level at 1/2; the peaks max(12 s + 6, 12 - 12 s) + 6 are least at 1/4."""
    assert shares_of_expert_0(make, [[[12, 6, 0]], [[0, 0, 6]]]) == pytest.approx([0.25, 0.75])


def test_shares_of_merged_steps_are_no_worse_than_equal_ones(make, monkeypatch):
    monkeypatch.setattr(shares, "TERMS", 1)
    assert shares_of_expert_0(make, [[[12, 0, 0]], [[0, 0, 6]]]).tolist() == [0.5, 0.5]


def limited(make, current, most):
    workload = {"loads": [[1] * len(current)]}
    return make(3, workload, migration={"placement": [current]}, limits={"moves_per_gpu": most})


def test_a_gpu_that_receives_too_many_replicas_is_named(make):
    instance = limited(make, [0, 1, 2, 3, 4, 5], 1)
    assert not pl.evaluate(instance, Placement(experts=[[0, 2, 3, 4, 5, 1]])).violations
    (found,) = pl.evaluate(instance, Placement(experts=[[0, 2, 1, 5, 4, 3]])).violations
    assert (found.code, found.constraint) == ("moves-exceeded", "limits.moves_per_gpu")
    assert (found.where, found.amount) == ("GPU 1 in MoE layer 0", 1)


@pytest.mark.parametrize(
    "current",
    [[0, 1, 2, 3, -1, -1], [0, 1, 0, 1, 0, 1]],
    ids=["an empty GPU", "four lost experts for three GPUs"],
)
def test_too_few_moves_per_gpu_are_proved_by_counting(make, current):
    checked = check_certificate(limited(make, current, 1), ShortageCertificate())
    (reason,) = checked.reasons
    assert (checked.infeasible, reason.constraint) == (True, "limits.moves_per_gpu")
    assert "at least 2 moves to one GPU" in reason.message
    assert not check_certificate(limited(make, current, 2), ShortageCertificate()).infeasible


def test_relabelling_keeps_the_limit_per_gpu(make):
    """With their labels rotated, two GPUs would receive nothing and the third two experts."""
    fields = {"migration": {"placement": [[2, 3, 3, -1, 1, 2]]}, "limits": {"moves_per_gpu": 1}}
    view = make(3, {"loads": [[1] * 4]}, **fields).view
    placed = np.array([[[1, 2], [2, 3], [0, 1]]])
    assert (moves(view, relabelled(view, placed)) <= 1).all()


def test_lost_experts_are_spread_within_the_limit_per_gpu(make):
    """GPU 0 fails with experts 0 and 1; the idle GPU 1 would be the best home for both."""
    instance = make(
        {"gpus": 4, "failed_gpus": [0]},
        {"loads": [[5, 5, 1, 1, 9, 9]]},
        migration={"placement": [[0, 1, 2, 2, 3, 3, 2, 3, 4, 4, 5, 3]]},
        limits={"slots_per_gpu": 3, "distinct_gpus": False, "moves_per_gpu": 1},
    )
    assert pl.solve(instance, "quick").plan is not None


def test_a_fractional_bound_from_the_current_placement_is_rounded_down(make):
    """Without moves, a GPU keeps 13 + 14/3 tokens, and the nearest float is above that."""
    fields = {
        "limits": {"redundant_experts": 2, "moves": 0},
        "migration": {"placement": [[0, 1, 0, 2, 0, 3]]},
    }
    result = pl.solve(make(3, {"loads": [[14, 10, 13, 5]]}, split="even", **fields))
    assert result.status == "optimal"
    assert Fraction(result.bound) <= 13 + Fraction(14, 3)
