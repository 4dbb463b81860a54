"""Initial solutions for splittable flows are near the bound, even for very unequal sizes."""

import numpy as np
import pytest

from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.search.by_pair import rounding
from planner.solvers.flow_splitting.search.by_pair.items import Items
from planner.solvers.flow_splitting.search.by_pair.pair_division import (
    MAX_UNSPLIT_SHARE,
    divide_proportionally,
)
from planner.solvers.flow_splitting.search.by_pair.splittable_lp import solve
from planner.solvers.flow_splitting.search.fabric import initial_plan, round_robin


@pytest.fixture(scope="module")
def irregular(on_fabric):
    """Return 48 leaves, 12 spines, 24 links down, and demands that differ a hundredfold."""
    rng = np.random.default_rng(3)
    leaves, spines = 48, 12
    down = rng.choice(leaves * spines, 24, replace=False)
    demand = rng.lognormal(0.0, 1.5, (leaves, leaves))
    np.fill_diagonal(demand, 0.0)
    return on_fabric(
        leaves=leaves, spines=spines, demands={"matrix": demand.tolist()},
        failed_links=[
            {"leaf": f"leaf{link // spines}", "spine": f"spine{link % spines}"}
            for link in down.tolist()
        ],
    )  # fmt: skip


def test_initial_solution_is_near_the_bound_with_few_splits(irregular, judge, monkeypatch):
    monkeypatch.setattr(round_robin, "MAX_SPLITS", 100)
    run = Run()
    initial_plan.report_initial_plan(irregular, run)
    found, bound = judge(irregular, run.incumbent)
    assert found.objective.value < bound.bounds["completion_time"] * 1.1


def test_round_robin_of_subflows_stays_near_the_bound_where_bisection_is_too_slow(
    irregular, judge, monkeypatch
):
    monkeypatch.setattr(initial_plan, "MAX_BISECTED_FLOWS", 0)
    monkeypatch.setattr(round_robin, "MAX_SPLITS", 6_000)
    run = Run()
    initial_plan.report_initial_plan(irregular, run)
    found, bound = judge(irregular, run.incumbent)
    assert found.objective.value < bound.bounds["completion_time"] * 1.3
    assert found.metrics["max_parts"] <= 12


def test_a_stopped_run_bisects_the_spines_without_an_lp(irregular, judge, monkeypatch):
    monkeypatch.setattr(rounding, "MAX_INITIAL_SHARES", 0)
    answer = solve(irregular, Run(Budget(time_limit=1.0), elapsed=2.0))
    found, bound = judge(irregular, answer)
    assert answer.stopped_by == "time"
    assert found.objective.value < bound.bounds["completion_time"] * 1.1


def test_large_pairs_are_split_by_free_capacity_and_small_ones_stay_unsplit():
    size = np.array(
        [
            8.0,
            8.0,
            MAX_UNSPLIT_SHARE / 2,
            MAX_UNSPLIT_SHARE / 2,
            MAX_UNSPLIT_SHARE / 2,
            MAX_UNSPLIT_SHARE / 2,
            8.0,
        ]
    )
    pairs = Items(np.zeros(7, np.int64), np.ones(7, np.int64), size)
    first = np.array([3.0, 1.0, 1.0, 1.0, 1.0, 1.0, 0.0])
    second = np.array([1.0, 0.0, 1.0, 1.0, 1.0, 1.0, 2.0])
    taken = divide_proportionally(pairs, first, second)
    assert taken[[0, 1, 6]] == pytest.approx([6.0, 8.0, 0.0])
    assert sorted(taken[2:6]) == pytest.approx(
        [0.0, 0.0, MAX_UNSPLIT_SHARE / 2, MAX_UNSPLIT_SHARE / 2]
    )
