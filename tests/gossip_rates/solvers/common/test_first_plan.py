"""Time limits: an immediate initial solution with a bound, and methods that stop early."""

import numpy as np
import pytest
from random_instances.gossip_rates import draw

import planner as pl
from planner.models.gossip_rates import check_certificate, evaluate
from planner.solvers.contract import Budget, Run
from planner.solvers.gossip_rates.common.initial_plan import (
    distance_certificate,
    distance_embedding,
    initial_answer,
)
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x"}


def family(name, size, objective):
    """Return an instance of a family."""
    topology = {"kind": "family", "family": name, "size": size}
    return pl.load({**HEAD, "topology": topology, "objective": objective})


@pytest.mark.exhaustive
def test_the_initial_solution_is_feasible_and_its_bound_is_valid():
    for seed in range(8):
        instance = pl.load(draw(np.random.default_rng(seed)))
        run = Run()
        found = initial_answer(instance, run)
        answer = run.incumbent if found is None else found
        if answer.infeasible:
            continue
        if answer.plan is not None:
            assert not evaluate(instance, answer.plan).violations
        if answer.certificate is None:
            continue
        bound = check_certificate(instance, answer.certificate).bounds[instance.objective]
        best = pl.solve(instance).value
        sign = 1 if instance.objective == "fewest_messages" else -1
        assert sign * bound <= sign * best * (1 + sign * 1e-6)


def test_the_distance_embedding_proves_the_optimum_of_two_workers():
    instance = family("path", [2], "fastest_mixing")
    assert distance_certificate(instance.view).value == pytest.approx(2.0)


def test_distances_stretch_no_edge():
    """Whatever the costs, an edge of cost c spans at most sqrt(c)."""
    view = pl.load(draw(np.random.default_rng(5))).view
    line = distance_embedding(view)[:, 0]
    span = np.abs(line[view.ends[:, 0]] - line[view.ends[:, 1]])
    used = view.usable
    assert (span[used] <= np.sqrt(view.cost[used]) * (1 + 1e-12)).all()


def test_the_initial_solution_is_returned_if_verification_needs_the_remaining_time():
    instance = family("grid", [60, 60], "fewest_messages")
    late = Run(Budget(time_limit=1.0), elapsed=0.99)
    answer = initial_answer(instance, late)
    assert answer.stopped_by == "time"
    assert answer.plan is not None
    assert answer.certificate is not None


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("method", "name", "size", "objective"),
    [
        ("unfolding", "random_regular", [2000, 3], "fastest_mixing"),
        ("unfolding", "grid", [40, 40], "fewest_messages"),
        ("d_optimal", "grid", [40, 40], "fewest_messages"),
        ("prune", "random_regular", [100, 6], "fewest_messages"),
        ("orbits", "barbell", [100], "fewest_messages"),
        ("newton", "grid", [25, 25], "total_resistance"),
    ],
)
def test_a_small_limit_leaves_a_plan(method, name, size, objective):
    result = pl.solve(family(name, size, objective), method, time_limit=1e-9)
    assert result.status == "feasible"
    assert result.value is not None
    assert result.stopped_by == "time"
    assert objective == "total_resistance" or result.bound is not None


def test_larger_networks_reserve_more_time_for_verification():
    small = family("grid", [20, 20], "fastest_mixing").view
    large = family("grid", [60, 60], "fastest_mixing").view
    messages = family("grid", [60, 60], "fewest_messages").view
    assert (
        verification_seconds(small) < verification_seconds(large) < verification_seconds(messages)
    )
