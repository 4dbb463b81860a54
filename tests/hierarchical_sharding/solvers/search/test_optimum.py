"""Searches against brute force in plain loops, on random machines, models and policies."""

import math
from itertools import combinations_with_replacement, pairwise, product

import numpy as np
import pytest
from random_instances.hierarchical_sharding import draw
from reference_optima.hierarchical_sharding import optimum
from repeats import repeated

import planner as pl
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.models.hierarchical_sharding.plan import UniformPlan
from planner.solvers.contract import Budget, Run
from planner.solvers.engines.pulp_engine import solve_pulp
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


@repeated("seed", range(30), quick=2, in_ci=12)
def test_trees_and_slow_gathers_on_slingshot_agree_with_the_evaluator(seed: int) -> None:
    rng = np.random.default_rng(seed)
    nodes = int(rng.choice([2, 3, 4]))
    layer = {"name": "layer", "count": 2, "parameters": int(10 ** rng.uniform(4, 7))}
    instance = pl.instance(
        "hierarchical_sharding",
        cluster=f"frontier:{nodes}",
        model={"classes": [layer]},
        training={"tree_step": "2 us"},  # With so short a step, a tree wins on few nodes.
        policy={"frameworks": ["any"], "secondary": False, "keep": [False]},
        limits={"memory": f"{rng.uniform(10, 40) * layer['parameters']} B"},
    )
    vectors = list(product((1, 2), (1, 2, 4), [n for n in range(1, 5) if nodes % n == 0]))
    times = []
    for chain in combinations_with_replacement(vectors, 3):
        if any(np.mod(outer, inner).any() for inner, outer in pairwise(chain)):
            continue
        states = dict(zip(("parameters", "gradients", "optimizer"), chain, strict=True))
        plan = UniformPlan(kind="uniform", sharding=states | {"secondary": chain[0]})
        evaluation = evaluate(instance, plan)
        if not evaluation.violations:
            times.append(evaluation.objective.value)

    result = pl.solve(instance)
    assert result.is_optimal
    assert result.value == pytest.approx(min(times), rel=1e-9)
    assert result.bound == pytest.approx(min(times), rel=1e-6)
    formulation = pl.formulate(instance)
    outcome = solve_pulp(formulation.model, run=Run(budget=Budget(gap=0)))
    assert outcome.objective * formulation.scale == pytest.approx(min(times), rel=1e-6)
