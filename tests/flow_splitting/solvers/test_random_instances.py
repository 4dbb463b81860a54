"""Every method on random small instances, against complete enumeration."""

import numpy as np
import pytest
from random_instances import flow_splitting as samples
from repeats import ALL, repeated

from planner.models.flow_splitting import Instance
from planner.models.flow_splitting.proofs.enumeration import optimum
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.baselines import ecmp, ethereal, greedy_online, lpt
from planner.solvers.flow_splitting.search.fabric import routing
from planner.solvers.flow_splitting.search.symmetric import equal_parts, matchings, rules

WHOLE = {"greedy_online": greedy_online, "lpt": lpt, "ecmp": ecmp}


def sample(seed):
    """Return a random instance with a handful of flows."""
    data = samples.draw(np.random.default_rng(seed)) | {"pin": {}}
    return Instance.model_validate(data, context={"normalised": True})


@pytest.fixture(scope="module")
def instances():
    """Return random instances with their optimum, where enumeration knows it."""
    drawn = [sample(seed) for seed in range(160)]
    return [(instance, optimum(instance)) for instance in drawn]


@repeated(
    ("refuses", "solve"),
    [
        (rules.refuses, rules.closed_form),
        (matchings.refuses, matchings.solve),
        (equal_parts.refuses, equal_parts.solve),
    ],
    ids=["rule", "closed_form", "equal_parts"],
    quick=[1],
    in_ci=ALL,
)
def test_exact_methods_reach_the_optimum(instances, judge, refuses, solve):
    """What is not refused is solved to the enumerated optimum, and its own bound proves it."""
    taken = 0
    for instance, best in instances:
        if refuses(instance) is None:
            found, bound = judge(instance, solve(instance, Run()))
            assert found.objective.value == pytest.approx(bound.bounds["completion_time"], rel=1e-9)
            assert best is None or found.objective.value == pytest.approx(best, rel=1e-9)
            taken += 1
    assert taken >= 12


@repeated("name", WHOLE, quick=["greedy_online"], in_ci=ALL)
def test_heuristics_and_baselines_verify_and_never_beat_the_optimum(instances, judge, name):
    method = WHOLE[name]
    for instance, best in instances:
        if method.refuses(instance) is None:
            answer = method.solve(instance, Run(options={"draws": 3}))
            found, _ = judge(instance, answer)
            assert best is None or found.objective.value >= best * (1 - 1e-9)


def test_local_search_finds_the_optimum_of_small_unsplittable_instances(instances):
    for instance, best in instances:
        is_whole = instance.view.splitting == "whole" and instance.view.fabric is not None
        if is_whole and best is not None:
            answer = routing.solve(instance, Run())
            assert answer.objective == pytest.approx(best, rel=1e-9)


@pytest.mark.exhaustive
def test_ethereal_is_never_better_than_the_bound(instances, judge):
    """The published rule serves every flow in equal subflows, at or above the bound."""
    taken = 0
    for instance, _ in instances:
        if instance.view.splitting != "whole" and ethereal.refuses(instance) is None:
            judge(instance, ethereal.solve(instance, Run()))
            taken += 1
    assert taken >= 12
