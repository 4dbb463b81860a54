"""Searches against brute force in plain loops, on random machines, models and policies."""

import math

import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.models.hierarchical_sharding.variants.enumeration import optimum
from planner.models.hierarchical_sharding.variants.samples import draw
from planner.solvers.contract import Run
from planner.solvers.hierarchical_sharding.common.level_dp import why_no_levels
from planner.solvers.hierarchical_sharding.common.uniform_optimum import find_optimum
from planner.solvers.hierarchical_sharding.search.mixed import branch_and_bound as mixed


def sample(seed: int, **policy: object) -> pl.Instance:
    """Return a random instance with parts of its policy replaced."""
    data = draw(np.random.default_rng(seed))
    data["policy"] |= policy
    for layer in data["model"].get("classes", []) if policy.get("mixed") is False else []:
        layer.pop("expert_parallel", None)
    return pl.load(data)


@repeated("count", [40, 150], quick=1)
def test_dynamic_programming_over_levels_gives_the_front_of_the_enumeration(count) -> None:
    compared = 0
    for seed in range(count):
        instance = sample(seed, mixed=False, frameworks=["any"])
        if why_no_levels(instance.view) is not None:
            continue
        every = find_optimum(instance.view, by_levels=False)
        levels = find_optimum(instance.view, by_levels=True)
        np.testing.assert_allclose(levels.front.memory, every.front.memory, rtol=1e-9)
        np.testing.assert_allclose(levels.front.time, every.front.time, rtol=1e-9, atol=1e-15)
        assert levels.best == every.best
        for place in range(len(levels.front)):
            value = evaluate(instance, levels.plan(place)).objective.value
            time = float(levels.front.time[place])
            assert math.isclose(value, time, rel_tol=1e-9, abs_tol=1e-15), seed
        compared += 1
    assert compared >= count // 10


@pytest.mark.exhaustive
@repeated("block", range(2), quick=1)
def test_mixed_search_equals_brute_force(block: int) -> None:
    """On random instances branch and bound finds the best mixed plan, in its own process."""
    compared = 0
    for seed in range(1000 + 40 * block, 1040 + 40 * block):
        instance = pl.load(draw(np.random.default_rng(seed)))
        if not instance.view.mixed:
            continue
        answer, expected = mixed.solve(instance, Run()), optimum(instance)
        assert not (answer.infeasible and expected is not None), seed
        if expected is None or answer.plan is None:
            continue
        found = evaluate(instance, answer.plan)
        assert found.violations == ()
        assert math.isclose(found.objective.value, expected, rel_tol=1e-6, abs_tol=1e-15), seed
        assert math.isclose(answer.solver_bound, expected, rel_tol=1e-6, abs_tol=1e-15), seed
        assert answer.certificate.value <= expected * (1 + 1e-9)
        compared += 1
    assert compared >= 5
