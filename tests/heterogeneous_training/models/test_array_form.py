"""Layer partitions score as `evaluate` scores their plans."""

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl

DENSE = {"layers": 14, "hidden": 2048, "heads": 16, "sequence": 2048, "vocabulary": 8192}
UNEQUAL = DENSE | {
    "experts": 2,
    "experts_per_token": 1,
    "expert_feed_forward": 6144,
    "dense_layers": [0, 1, 5],
}


def job(model=DENSE, **search):
    clusters = [
        {
            "name": name,
            "nodes": 2,
            "gpus_per_node": 2,
            "gpu": {"memory": "9 GB", "peak": f"{peak} TFLOP/s", "memory_bandwidth": "1 TB/s"},
            "nics": [{"fabric": "eth", "protocol": "tcp", "bandwidth": "1 GB/s"}],
        }
        for name, peak in (("a", 60), ("b", 25))
    ]
    data = {"problem": "heterogeneous_training", "clusters": clusters, "model": model}
    return pl.load(data | {"training": {"global_batch": 16}, "search": search})


def pipeline(hosts="aabb", recompute=("none",) * 4, **degrees):
    stages = [
        {
            "hosts": [{"cluster": name, "replicas": 2 // len(names)} for name in names],
            "layers": layers,
            "recompute": choice,
        }
        for names, layers, choice in zip(hosts, (3, 4, 4, 3), recompute, strict=True)
    ]
    return {"kind": "pipeline", "data": 2, "sharding": "optimizer", "stages": stages, **degrees}


CASES = {
    "plain": (DENSE, {}, pipeline()),
    "interleaved": (UNEQUAL, {"interleave": [2]}, pipeline(interleave=2)),
    "empty chunks": (DENSE, {"interleave": [4]}, pipeline(interleave=4)),
    "mixed stages": (UNEQUAL, {"mixed_stages": True}, pipeline(["ab"] * 4)),
    "recomputation per stage": (
        DENSE,
        {"per_stage": ["recompute"]},
        pipeline(recompute=("full", "none", "full", "none")),
    ),
}


@repeated("case", CASES, quick=["plain"], in_ci=ALL)
def test_scores_equal_evaluate(case):
    model, search, around = CASES[case]
    instance, rng = job(model, **search), np.random.default_rng(0)
    score, codes = pl.evaluator(instance, around=around), set()
    stack = np.vstack([n + rng.multinomial(14 - 4 * n, [0.25] * 4, 20) for n in (1, 3)])
    stack[-2:, 0] += [1, -1]
    for layers, value, feasible in zip(stack, *score(stack), strict=True):
        result = pl.evaluate(instance, score.plan(layers))
        assert value == pytest.approx(result.value or np.nan, rel=1e-12, nan_ok=True)
        assert feasible == (not result.violations)
        codes |= {each.code for each in result.violations} or {"feasible"}
    assert codes == {"feasible", "stages-malformed", "memory-over-limit"}
    assert np.isnan(score([1, 1, 1, 1]).value)


@pytest.mark.exhaustive
def test_the_solved_plan_keeps_its_value():
    instance = job(pipeline=[4], tensor=[1], context=[1])
    result = pl.solve(instance)
    assert pl.evaluator(instance)(result) == (pytest.approx(result.value, rel=1e-12), True)


def test_only_plans_of_the_same_layout_have_an_array():
    score = pl.evaluator(job(), around=pipeline())
    assert score.array(pipeline(sharded_optimizer=True)).tolist() == [3, 4, 4, 3]
    for other in (pipeline("bbaa"), pipeline("aabc"), pipeline(micro_batch=2)):
        with pytest.raises(pl.CapabilityError, match="more than its layers"):
            score.array(other)


def test_refusals_name_their_cause(shipped):
    with pytest.raises(pl.CapabilityError, match=r"search\.pipeline"):
        pl.evaluator(job(pipeline=[2]), around=pipeline())
    with pytest.raises(pl.CapabilityError, match="profiles"):
        pl.evaluator(shipped("one_f_one_b_even"))
