"""Bounds on the time per layer and the max/mean load, by hand and against every placement."""

import math
from itertools import combinations, permutations, product

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.expert_placement.costs.layer_time import layer_times
from planner.models.expert_placement.proofs.figure_bounds import min_layer_time, min_max_to_mean
from planner.results.comparison import comparison_table
from planner.solvers.expert_placement.reporting import figures

MODEL = {"hidden": 1000, "intermediate": 1000, "experts_per_token": 1}
RATES = {"gpu_compute": "6 TFLOP/s", "gpu_memory_bandwidth": "600 GB/s", "gpu_bandwidth": "4 GB/s"}
"""A token takes 1 us of arithmetic and 1 us on the link; an expert is read in 10 us."""


def one_pass(make, loads):
    workload = {"loads": [loads], "tokens_per_pass": sum(loads), "held_back": 0}
    return make({"gpus": 2} | RATES, workload, model=MODEL)


def rows_of(result):
    return {label: cells for label, *cells in comparison_table(result).rows}


@pytest.mark.parametrize(
    ("loads", "peak", "kernel_microseconds"),
    [
        # Each GPU reads 1.5 of the three active experts, and computes 16.5 tokens.
        ([18, 0, 10, 5], 18, math.hypot(15, 16.5)),
        # The hot expert's GPU also holds a second expert.
        ([900, 10, 20, 30], 910, 910),
    ],
)
def test_bounds_match_a_hand_calculation(make, loads, peak, kernel_microseconds):
    view = one_pass(make, loads).view
    expected = 22 + kernel_microseconds + 26 + peak / 2 / 0.485
    assert 1e6 * min_layer_time(view, view.profile) == pytest.approx(expected)
    assert min_max_to_mean(view, view.profile) == pytest.approx(2 * peak / sum(loads))


def test_groups_on_nodes_raise_the_bounds(make):
    """The two GPUs of one node share 1,200 tokens; without the groups, each GPU could have 400."""
    topology = {"gpus": 4, "nodes": 2, "node_bandwidth": "8 GB/s"} | RATES
    workload = {"loads": [[300] * 4 + [100] * 4], "tokens_per_pass": 1600, "held_back": 0}
    fields = {"model": MODEL | {"groups": 2}, "limits": {"groups_on_nodes": True}}
    view = make(topology, workload, **fields).view
    in_order = layer_times(view, view.profile, np.arange(8).reshape(1, 4, 2), None).mean

    assert min_max_to_mean(view, view.profile) == pytest.approx(1.5)
    assert 0.99 * in_order < min_layer_time(view, view.profile) <= in_order


def test_many_groups_are_bounded_on_the_held_out_step(make):
    """Of 16 groups, the hot one has 170 tokens, and shares its node with seven groups of 2."""
    workload = {"loads": [[[1] * 32], [[85, 85] + [1] * 30]], "held_back": 0.5}
    fields = {"model": {"groups": 16}, "limits": {"groups_on_nodes": True}}
    instance = make({"gpus": 2, "nodes": 2}, workload, **fields)
    result = pl.evaluate(instance, {"kind": "placement", "experts": [list(range(32))]})
    assert rows_of(result)["lower bound"][0] == "1.84"


def test_a_layer_without_tokens_adds_no_time(make):
    workload = {"loads": [[0] * 4, [18, 0, 10, 5]], "tokens_per_pass": 33, "held_back": 0}
    view = make({"gpus": 2} | RATES, workload, model=MODEL).view
    used_layer = 22 + math.hypot(15, 16.5) + 26 + 9 / 0.485
    assert 1e6 * min_layer_time(view, view.profile) == pytest.approx(used_layer / 2)


def test_shared_experts_and_a_slow_gpu_raise_the_mean_time(make):
    """A GPU reads 1.5 routed experts and the shared one, and computes 16.5 tokens on each kind."""
    workload = {"loads": [[18, 0, 10, 5]], "tokens_per_pass": 33, "held_back": 0}
    topology = {"gpus": 2, "speeds": [1, 0.5]} | RATES
    view = make(topology, workload, model=MODEL | {"shared_experts": 1}).view
    expected = (22 + math.hypot(25, 33)) / 0.75 + 26 + 16.5 / 2 / 0.485
    assert 1e6 * min_layer_time(view, view.profile) == pytest.approx(expected)


def test_a_bound_that_sampling_noise_puts_above_the_plan_is_shown_as_the_plan(make, monkeypatch):
    monkeypatch.setattr(figures, "min_layer_time", lambda *_: 1.0)
    plan = {"kind": "placement", "experts": [[0, 2, 1, 3]]}
    rows = rows_of(pl.evaluate(one_pass(make, [18, 0, 10, 5]), plan))
    assert rows["lower bound"][0] == rows["this plan"][0]


def test_the_table_shows_the_bounds_unless_the_plan_is_optimal(make):
    """Experts 0 and 2 take 22 + hypot(20, 28) + 26 + 14 / 0.485 = 111.3 us; the bound is 88.9."""
    instance = one_pass(make, [18, 0, 10, 5])
    given = pl.evaluate(instance, {"kind": "placement", "experts": [[0, 2, 1, 3]]})
    assert rows_of(given)["lower bound"] == [
        "88.9 us",
        "1.09",
        "at most 26 % better; perhaps no plan reaches it",
    ]

    solved = pl.solve(instance)
    assert solved.is_optimal
    assert "lower bound" not in rows_of(solved)


def test_the_bounds_are_for_the_held_out_steps(make):
    """The planned step can be balanced, but in the last one an expert has 90 of 100 tokens."""
    workload = {"loads": [[[25, 25, 20, 30]], [[90, 0, 5, 5]]], "held_back": 0.5}
    result = pl.evaluate(make(2, workload), {"kind": "placement", "experts": [[0, 2, 1, 3]]})
    assert rows_of(result)["this plan"][0] == "1.90"
    assert rows_of(result)["lower bound"][0] == "1.80"


@pytest.mark.parametrize("seed", range(25))
def test_no_placement_beats_the_bounds(make, seed):
    rng = np.random.default_rng(seed)
    speeds = rng.choice([1, 1, 0.5], 2)
    slots = int(rng.choice([2, 3]))
    loads = (100 * rng.exponential(size=(3, 1, 4)) ** 2).round() + 1  # [step, layer, expert]
    workload = {"loads": loads.tolist(), "held_back": 0}
    workload["tokens_per_pass"] = int(rng.choice([4, 64, 4096]))
    model = MODEL | {"shared_experts": int(rng.integers(2))}
    topology = {"gpus": 2, "speeds": speeds.tolist()} | RATES
    view = make(topology, workload, model=model, limits={"slots_per_gpu": slots}).view

    times, balances = [], []
    for placement in product(combinations(range(4), slots), repeat=2):
        placed = np.array(placement)
        replicas = np.bincount(placed.ravel(), minlength=4)
        if replicas.all():
            times.append(layer_times(view, view.profile, placed[None], None).mean)
            gpu_loads = (loads[:, 0] / replicas)[:, placed].sum(axis=2) / speeds
            balances.append(gpu_loads.max(axis=1).sum() / (loads.sum() / speeds.sum()))

    assert min_layer_time(view, view.profile) <= min(times)
    assert min_max_to_mean(view, view.profile) <= min(balances) * (1 + 1e-12)


@repeated("seed", range(40), quick=3, in_ci=ALL)
def test_no_placement_of_groups_beats_the_bounds(make, seed):
    """Each of two GPUs is a node, and holds two of the four groups of two experts."""
    rng = np.random.default_rng(seed)
    speeds = rng.choice([1, 1, 0.5], 2)
    # Each step [step, layer, expert] is one whole pass, so its time has no sampling noise.
    loads = rng.multinomial(4096, rng.dirichlet(np.ones(8)), size=(3, 1))
    workload = {"loads": loads.tolist(), "held_back": 0, "tokens_per_pass": 4096, "risk": seed % 2}
    topology = {"gpus": 2, "nodes": 2, "node_bandwidth": "4 GB/s", "speeds": speeds.tolist()}
    fields = {"model": MODEL | {"groups": 4}, "limits": {"groups_on_nodes": True}}
    view = make(topology | RATES, workload, **fields).view

    times, peaks = [], []
    for order in permutations(range(4)):
        placed = np.arange(8).reshape(4, 2)[list(order)].reshape(2, 4)
        times.append(layer_times(view, view.profile, placed[None], None).mean)
        peaks.append((loads.sum(axis=(0, 1))[placed].sum(axis=1) / speeds).max())

    mean_load = loads.sum() / speeds.sum()
    assert min_layer_time(view, view.profile) <= min(times)
    assert min_max_to_mean(view, view.profile) == pytest.approx(min(peaks) / mean_load)


def test_the_bound_says_that_it_ignores_the_variation_between_steps(make):
    workload = {"loads": [[[9, 1]], [[1, 9]]], "held_back": 0}
    result = pl.evaluate(make(2, workload), {"kind": "placement", "experts": [[0, 1]]})
    note = "at most 80 % better; ignores variation between steps"
    assert rows_of(result)["lower bound"] == ["1.00", note]


def test_the_bound_allows_for_the_traffic_that_groups_save(make):
    """A node receives half of the other's 400 tokens. The bound counts 1 - (3 / 4)^2 of them."""
    topology = {"gpus": 2, "nodes": 2, "node_bandwidth": "4 GB/s"} | RATES
    workload = {"loads": [[400] * 4], "tokens_per_pass": 800}
    model = MODEL | {"groups": 2, "experts_per_token": 2}
    view = make(topology, workload, model=model, runtime_model="hierarchical").view
    expected = 22 + math.hypot(20, 800) + 49 + 175
    assert 1e6 * min_layer_time(view, view.profile) == pytest.approx(expected)
