"""A mixed plan leaves memory for the framework's buffers, but no more than it needs itself."""

import random
from itertools import permutations

import pytest
from repeats import repeated

import planner as pl


def question(seed):
    """Return Llama 3 70B on 768 A100 of 40 GB, with 16:1 oversubscription."""
    nics = [{"fabric": "eth", "profile": "RoCE-200", "count": 4}]
    fabric = {"kind": "leaf_spine", "leaves": 12, "spines": 2, "link_rate": "200 Gbit/s"}
    memory = random.Random(seed).uniform(30, 42) if seed else 35.7
    return {
        "problem": "hierarchical_sharding",
        "cluster": {
            "pools": [{"name": "a", "nodes": 96, "gpu": "A100-40G", "nics": nics}],
            "fabrics": {"eth": fabric},
        },
        "model": "llama-3-70b",
        "job": {"sequence": 4096, "global_batch": 3072},
        "limits": {"memory": f"{memory:.1f} GiB"},
        "policy": {"mixed": True},
    }


def neighbours(plan):
    """Yield the plans in which one layer takes the sharding of another."""
    for source, target in permutations(range(len(plan.shares)), 2):
        shares = [share.model_dump() for share in plan.shares]
        if shares[source]["layer"] == shares[target]["layer"]:
            shares[source]["count"] -= 1
            shares[target]["count"] += 1
            yield plan.model_dump() | {"shares": [share for share in shares if share["count"]]}


@repeated("seed", [0, 1, 3, 4, 5, 6, 7], quick=0, in_ci=2)
def test_no_layer_fits_into_a_faster_sharding(seed):
    """One more layer with HSDP gains 0.14 %. The reserve is a heuristic, so allow 0.01 %."""
    result = pl.solve(question(seed))
    rivals = [pl.evaluate(result.instance, plan) for plan in neighbours(result.plan)]
    faster = [rival for rival in rivals if rival.value < result.value * (1 - 1e-4)]

    assert not result.violations
    assert faster
    assert all(rival.violations for rival in faster)


@pytest.mark.exhaustive
def test_the_remark_on_supported_frameworks_covers_only_uniform_plans():
    result = pl.solve(question(0), overrides={"policy.frameworks": ["any"]})
    assert "best uniform plan that a supported framework runs" in " ".join(str(result).split())
