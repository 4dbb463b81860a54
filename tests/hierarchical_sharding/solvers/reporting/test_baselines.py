"""The baselines of a file that lists its own levels."""

import pytest

import planner as pl


def racks(names=("gpu", "node", "rack"), **fields):
    levels = [
        {"name": name, "fanout": fanout, "unit_bandwidth": f"{rate} GB/s"}
        for name, fanout, rate in zip(names, (2, 4, 2), (100, 10, 10), strict=True)
    ]
    return {
        "problem": "hierarchical_sharding",
        "topology": {"kind": "hierarchy", "levels": levels},
        "model": {"parameters": 1e9, "unit_parameters": 0},
        "training": {"microbatches": 8, "forward": "0.01 s", "backward": "0.02 s"},
        **fields,
    }


@pytest.mark.parametrize(
    ("names", "node"),
    [
        (("gpu", "node", "rack"), (2, 1, 1)),
        (("Host", "rack", "cluster"), (2, 1, 1)),
        (("gpu", "package", "node"), (2, 4, 1)),
        (("a", "b", "c"), (2, 4, 1)),
    ],
)
def test_mics_and_hpz_shard_within_a_node(names, node):
    result = pl.solve(racks(names), method="mics")
    assert result.plan.sharding.optimizer == node
    assert result.headline.startswith("Use hybrid sharding")
    assert pl.solve(racks(names), method="hpz").plan.sharding.secondary == node


@pytest.mark.parametrize("framework", ["fsdp2", "any"])
def test_the_baseline_has_the_best_group_size(framework):
    policy = {"frameworks": [framework]}
    result = pl.solve(racks(policy=policy, limits={"memory": "4 GB"}, objective="step_time"))

    # The 16 GB of state need 4 shards. A collective takes 0.11 s over 4 GPUs, and 0.26 s over all.
    hsdp = 8 * (0.03 + 3 * 0.11) + 2 * (0.26 - 0.11)
    (row,) = (line for line in str(result).splitlines() if line.startswith("best plain FSDP"))
    assert f"{hsdp:.2f} s" in row


def test_the_best_hsdp_claims_no_gain_over_hsdp():
    policy = {"frameworks": ["fsdp2"], "secondary": False, "keep": [False]}
    assert "HSDP" not in pl.solve(racks(policy=policy, limits={"memory": "5 GB"})).headline
