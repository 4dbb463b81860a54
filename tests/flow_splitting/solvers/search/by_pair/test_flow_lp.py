"""The flow LP, solved by HiGHS and by balancing."""

import numpy as np
import pytest
from repeats import repeated

from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.common.two_tier.load_problem import LoadProblem
from planner.solvers.flow_splitting.search.by_pair.first_order import (
    bound_from_weights,
    share_by_rate,
    solve_by_scaling,
)
from planner.solvers.flow_splitting.search.by_pair.load_lp import highest_load, solve_load_lp

UNITS = pytest.mark.parametrize(("size", "rate"), [(1.0, 1.0), (3e9, 5e10), (1e-3, 1e7)])


def random_problem(seed, leaves=5, spines=4, failed=0.2):
    """Return an irregular problem in which every pair has a path."""
    rng = np.random.default_rng(seed)
    up = np.where(rng.random((leaves, spines)) < failed, 0.0, rng.choice([1.0, 2.0], spines))
    down = np.where(rng.random((leaves, spines)) < failed, 0.0, rng.choice([1.0, 2.0], spines))
    demand = rng.integers(0, 4, (leaves, leaves)).astype(float)
    np.fill_diagonal(demand, 0.0)
    demand[np.minimum(up[:, None], down[None]).sum(axis=2) == 0] = 0.0
    source, target = np.nonzero(demand)
    return LoadProblem(source, target, demand[source, target], up, down)


def metric(problem, up, down):
    """Return the metric bound of lengths by its formula, pair by pair."""
    used = 0.0
    for source, target, amount in zip(problem.source, problem.target, problem.amount, strict=True):
        ways = [
            up[source, k] + down[target, k]
            for k in range(problem.up.shape[1])
            if problem.up[source, k] > 0 and problem.down[target, k] > 0
        ]
        used += amount * min(ways)
    return used / ((problem.up * up).sum() + (problem.down * down).sum())


@UNITS
def test_two_failed_links(size, rate):
    """Three leaves, three spines, links (0,0) and (1,1) down: theta is one demand over one rate."""
    up = np.full((3, 3), rate)
    up[0, 0] = up[1, 1] = 0.0
    source, target = np.nonzero(~np.eye(3, dtype=bool))
    problem = LoadProblem(source, target, np.full(6, size), up, up)
    assert solve_load_lp(problem, Run()).value == pytest.approx(size / rate, rel=1e-9)


@repeated("seed", range(25), quick=8)
def test_the_metric_bound_of_the_duals_equals_the_lp_value(seed):
    problem = random_problem(seed)
    spread = solve_load_lp(problem, Run())
    bound = metric(problem, spread.up_length, spread.down_length)
    assert bound == pytest.approx(spread.value, rel=1e-7)
    assert spread.value >= problem.degree() * (1 - 1e-9)


@pytest.mark.parametrize("seed", range(10))
def test_amounts_serve_every_pair(seed):
    """The amounts of each pair sum to what it sends, and give the value that is claimed."""
    problem = random_problem(seed)
    spread = solve_load_lp(problem, Run())
    amounts = spread.amounts
    served = np.zeros((5, 5))
    np.add.at(served, (amounts.source, amounts.target), amounts.size)
    assert served[problem.source, problem.target] == pytest.approx(problem.amount)
    assert spread.value == highest_load(problem, amounts)


def test_the_lp_may_stop_at_a_given_lower_bound():
    problem = random_problem(3)
    best = solve_load_lp(problem, Run()).value
    assert solve_load_lp(problem, Run(), lower_bound=2 * best).value <= 2 * best * (1 + 1e-9)


def test_stopped_run_has_no_solution():
    run = Run(Budget(time_limit=10.0), elapsed=11.0)
    assert solve_load_lp(random_problem(1), run) is None


@repeated("seed", range(12), quick=1, in_ci=4)
def test_balancing_brackets_the_optimum(seed):
    """Balancing ends above the optimum, and its lengths prove a bound below it."""
    problem = random_problem(seed, failed=0.3)
    best = solve_load_lp(problem, Run()).value
    found = solve_by_scaling(problem, Run(), lower_bound=0.0, tolerance=1e-4, rounds=400)
    assert best * (1 - 1e-9) <= found.value <= best * 1.03
    if found.up_length.any() or found.down_length.any():
        assert metric(problem, found.up_length, found.down_length) <= best * (1 + 1e-9)


def test_balancing_closes_the_gap_on_a_moe_step():
    """Irregular demand on 16 x 16 with failures: within 0.5 % of the degree bound."""
    rng = np.random.default_rng(5)
    rate = (rng.random((16, 16)) > 0.03) * 1.0
    demand = rng.lognormal(0.0, 0.5, (16, 16)) * (1 - np.eye(16))
    source, target = np.nonzero(demand)
    problem = LoadProblem(source, target, demand[source, target], rate, rate)
    found = solve_by_scaling(problem, Run(), lower_bound=0.0, tolerance=5e-3, rounds=200)
    assert found.value <= problem.degree() * 1.005


def test_the_bound_from_duals_matches_the_metric_bound_formula():
    problem = random_problem(4)
    rng = np.random.default_rng(0)
    prices = [-rng.random(rate.shape) * (rate > 0) for rate in (problem.up, problem.down)]
    bound, lengths = bound_from_weights(problem, *prices)
    assert bound == pytest.approx(metric(problem, *lengths), rel=1e-12)


def test_shares_follow_the_scarcer_link():
    """Rates 2 and 1 give shares 2/3 and 1/3; a failed link gives none."""
    up = np.array([[2.0, 1.0, 1.0], [1.0, 1.0, 1.0]])
    down = np.array([[1.0, 1.0, 1.0], [2.0, 1.0, 0.0]])
    problem = LoadProblem(np.array([0]), np.array([1]), np.ones(1), up, down)
    assert share_by_rate(problem)[0] == pytest.approx([2 / 3, 1 / 3, 0.0])
