"""Random instances and the template are valid."""

from importlib import resources

import numpy as np
import pytest
import yaml
from random_instances.flow_splitting import draw
from repeats import ALL, repeated

import planner as pl
from planner.models.flow_splitting import Instance
from planner.models.flow_splitting.network.traffic import AllPairs
from planner.models.flow_splitting.proofs.bounds import best_simple_proof
from planner.models.flow_splitting.proofs.enumeration import optimum
from planner.models.flow_splitting.proofs.reachability import find_unreachable


def sample(seed):
    data = draw(np.random.default_rng(seed))
    return Instance.model_validate(data, context={"normalised": True})


@repeated("seed", range(60), quick=12, in_ci=ALL)
def test_samples_are_valid_feasible_and_round_trip_through_json(seed):
    instance = sample(seed)
    assert list(instance.cross_check()) == []
    assert find_unreachable(instance.view) is None
    again = Instance.model_validate(instance.data(), context={"normalised": True})
    assert again.sha256() == instance.sha256()


@repeated(
    "seed",
    range(60),
    quick=[0, 1, 2, 3, 4, 5, 6, 8, 9],
    in_ci=ALL,
)
def test_bounds_of_samples(seed):
    """The simple bounds of a sample are no higher than its optimum, where that is known."""
    instance = sample(seed)
    best = optimum(instance)
    steps = instance.view.steps
    bound = sum(step.repeat * best_simple_proof(instance.view, step).value for step in steps)
    assert best is None or bound <= best


@pytest.mark.exhaustive
def test_samples_cover_every_variant_of_the_problem():
    seen = set()
    for seed in range(300):
        instance = sample(seed)
        view = instance.view
        seen.add(view.splitting)
        seen.update(instance.workload.forms())
        seen.add("graph" if view.network is not None else "fabric")
        seen.update({"graph with hosts"} if view.hosts is not None else ())
        if view.fabric is not None:
            rates = np.unique(view.fabric.up)
            seen.update({"failed"} if rates[0] == 0 else ())
            seen.update({"mixed"} if len(rates[rates > 0]) > 1 else ())
            seen.update({"lanes"} if view.fabric.lanes > 1 else ())
            seen.update({"nic"} if view.fabric.nic is not None else ())
        seen.update("all pairs" for step in view.steps if isinstance(step.traffic, AllPairs))
    assert seen == {
        "free",
        "equal",
        "whole",
        "flows",
        "demands",
        "collective",
        "graph",
        "graph with hosts",
        "fabric",
        "failed",
        "mixed",
        "lanes",
        "nic",
        "all pairs",
    }


def test_the_template_is_valid_and_has_traffic_between_leaves():
    text = resources.files("planner.models.flow_splitting").joinpath("template.yaml").read_text()
    instance = pl.load(yaml.safe_load(text))
    assert list(instance.cross_check()) == []
    assert find_unreachable(instance.view) is None
    (step,) = instance.view.steps
    assert len(step.traffic.crossing_ids) == 64
