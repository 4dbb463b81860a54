"""A model checks a plan that leaves flows to ECMP by its mean shares."""

import pytest

import planner as pl
from planner.models.flow_splitting.plans import hashing

FLOWS = [{"from": "leaf0", "to": f"leaf{leaf}", "size": "4 GB"} for leaf in (1, 2)]


@pytest.fixture(scope="module")
def hashed():
    """Two flows over four spines, of which the first cannot reach `leaf2`."""
    failed = [{"leaf": "leaf2", "spine": "spine0"}]
    topology = {"leaves": 3, "spines": 4, "link_rate": "8 Gbit/s", "failed_links": failed}
    workload = {"flows": FLOWS, "routes": "per_target_or_ecmp"}
    instance = pl.load({"problem": "flow_splitting", "topology": topology, "workload": workload})
    return instance, pl.evaluate(instance, hashing.all_hashed(instance.view, queue_pairs=64))


@pytest.mark.parametrize(
    ("variable", "key", "mean"),
    [
        ("link_time", ("leaf0", "spine1"), 4 / 4 + 4 / 3),
        ("link_time", ("leaf0", "spine0"), 4 / 4),
        ("share", ("flow1", "spine3"), 1 / 3),
    ],
)
def test_a_hashed_plan_is_kept_exactly_if_its_mean_meets_the_row(hashed, variable, key, mean):
    instance, plan = hashed
    for factor, expected in (1.001, plan.value), (0.999, 4.0):
        model = pl.formulate(instance, around=plan)
        model.add(model.variables[variable][key] <= factor * mean)
        assert model.solve().value == pytest.approx(expected)
    assert plan.value < 3
