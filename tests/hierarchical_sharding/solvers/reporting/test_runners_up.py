"""The Pareto front and the runners-up, against brute force."""

import numpy as np
import pytest

from planner.models.hierarchical_sharding.costs.pareto import join_points
from planner.models.hierarchical_sharding.costs.uniform import PlanSpace
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.solvers.hierarchical_sharding.common.uniform_optimum import find_optimum
from planner.solvers.hierarchical_sharding.reporting.runners_up import (
    MAX_LISTED,
    MAX_SLOWDOWN,
    landscape,
)


def test_the_front_on_four_devices_matches_a_hand_calculation(make):
    seen = landscape(make([(2, 100), (2, 20)], training={"microbatches": 4}).view)
    points = [(round(c.memory / 1e9, 9), round(c.time, 9)) for c in seen.front]
    assert points == [(4, 0.72), (4.5, 0.37), (5, 0.22), (6, 0.15), (7, 0.12)]


def test_front_and_runners_up_evaluate_to_their_stated_memory_and_time(make):
    instance = make([(4, 100), (6, 30)], limits={"memory": "6 GB"}, training={"microbatches": 2})
    seen = landscape(instance.view)
    assert len(seen.near) > 1
    for candidate in (*seen.front, *seen.near):
        time, memory = (found.value for found in evaluate(instance, candidate.plan).objectives)
        assert time == pytest.approx(candidate.time, rel=1e-9)
        assert memory == pytest.approx(candidate.memory, rel=1e-9)


@pytest.mark.parametrize("compute", [0, 30])
@pytest.mark.parametrize("seed", range(6))
def test_runners_up_within_two_percent_equal_brute_force(make, seed, compute):
    rng = np.random.default_rng(seed)
    levels = [(int(rng.choice([2, 4, 6])), float(rng.integers(50, 120))) for _ in range(2)]
    if seed % 2:
        # Equal rates per device at both levels: many plans agree in time and memory.
        levels[1] = (levels[1][0], levels[0][0] * levels[0][1])
    limit = {"memory": f"{rng.uniform(6, 14)} GB"}
    # With much to compute all plans take nearly the same time.
    training = {"microbatches": 2, "forward": f"{compute} s"}
    view = make(levels, limits=limit, training=training, objective="step_time").view
    seen, space = landscape(view), PlanSpace(view)
    points = join_points(*space.points()).fitting(view.memory)
    pairs = {
        (float(f"{t:.8g}"), float(f"{m:.8g}"))
        for m, t in zip(points.memory, points.time, strict=True)
    }
    best = min(pairs)[0]
    expected = sorted(pair for pair in pairs if pair[0] <= best * (1 + MAX_SLOWDOWN))
    assert len(pairs) < len(points)
    assert seen.near_count == len(expected)
    found = [(float(f"{c.time:.8g}"), float(f"{c.memory:.8g}")) for c in seen.near]
    assert found == expected[: MAX_LISTED + 1]


def test_an_infeasible_instance_has_a_front_but_no_runners_up(make):
    seen = landscape(make([(2, 100)], limits={"memory": "1 GB"}).view)
    assert seen.near == ()
    assert len(seen.front) == 2


def test_the_front_is_computed_by_level_if_plans_are_too_many_to_enumerate(make, monkeypatch):
    from planner.solvers.hierarchical_sharding.common import uniform_optimum as optimum

    view = make([(2, 100), (2, 20)], limits={"memory": "5 GB"}, training={"microbatches": 4}).view
    each = landscape(view)
    monkeypatch.setattr(optimum, "MAX_ENUMERATED_PLANS", 1)
    seen = landscape(view)
    assert seen.near is None
    for one, other in zip(seen.front, each.front, strict=True):
        assert (one.memory, one.time) == pytest.approx((other.memory, other.time))
    assert [candidate.plan is not None for candidate in seen.front] == [0, 0, 1, 0, 0]
    assert seen.front[2].plan == find_optimum(view).plan(2)
