"""`explain` says when a single node runs the same job faster than the whole cluster."""

import pytest
from suggestions import settings_in

import planner as pl
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable

NICS = [{"fabric": "eth", "profile": "TCP-25"}]
POOL = {"name": "a", "gpu": "H100-80G", "nodes": 2, "nics": NICS}
JOB = {"sequence": 512, "global_batch": 32, "framework": "torchtitan", "gradient_bytes": 4}
QUESTION = {
    "problem": "hierarchical_sharding",
    "cluster": {"pools": [POOL]},
    "model": "llama-3.2-3b",
    "job": JOB,
}
CLUSTERS = {
    "one pool": {"pools": [POOL]},
    "some nodes": {"pools": [POOL], "nodes": 4},
    "some hosts": {"pools": [POOL | {"nodes": 4, "hosts": "n[1-4]"}], "hosts": "n[3-4]"},
    "one of two pools": {"pools": [POOL, POOL | {"name": "b"}], "pool": "b"},
    "a pool is down": {"pools": [POOL | {"nodes": 0}, POOL | {"name": "b"}]},
}

pytestmark = pytest.mark.exhaustive


def comparisons(question):
    reasons = pl.explain(pl.solve(question)).reasons
    return [reason.message for reason in reasons if reason.where == "one node"]


@pytest.mark.parametrize("cluster", CLUSTERS)
def test_the_printed_options_give_the_stated_time_on_one_node(cluster):
    question = QUESTION | {"cluster": CLUSTERS[cluster]}
    (message,) = comparisons(question)

    changed = pl.solve(question, overrides=settings_in(message))
    assert changed.metrics["devices"] == 8
    assert changed.metrics["samples_per_second"] * changed.value == pytest.approx(32)
    assert message.startswith(f"{readable(changed.value, DURATION)} per step")


@pytest.mark.parametrize(
    "changes",
    [
        {"cluster": "dgx_h100:2"},
        {"job": JOB | {"global_batch": 24, "pad": True}},
        {"training": {"batch": {"sequences": 2}}},
        {"training": {"forward": "0.1 s", "backward": "0.2 s"}, "objective": "step_time"},
    ],
    ids=["fast network", "padded batch", "batch per GPU", "fixed step"],
)
def test_one_node_is_not_offered_if_it_is_slower_or_does_less_work(changes):
    assert not comparisons(QUESTION | changes)
