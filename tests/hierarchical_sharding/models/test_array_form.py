"""Rows of sharding degrees score as `evaluate` scores their plans."""

import numpy as np
import pytest
from random_instances.hierarchical_sharding import draw

import planner as pl
from planner.models.hierarchical_sharding.hierarchy.divisors import divisors

JOB = {
    "problem": "hierarchical_sharding",
    "cluster": "frontier:2",
    "model": "llama-2-7b",
    "job": {"sequence": 2048, "global_batch": 64},
}
QUANTISED = {"forward": [16, 8], "backward": [16, 8], "gradients": [4, 16]}


def random_row(view, rng):
    """Return mostly chains with equal neighbours, as frameworks run them, and some malformed."""
    chain = [view.layers[0].fanout]
    for _ in range(4):
        divisor = [rng.choice(divisors(int(degree))) for degree in chain[-1]]
        chain.append(divisor if rng.random() < 0.3 else chain[-1])
    _, optimizer, gradients, parameters, secondary = chain
    degrees = np.ravel([parameters, secondary, gradients, optimizer])
    degrees[rng.integers(len(degrees))] += rng.random() < 0.2
    widths = map(view.bits, ("forward", "backward", "gradients", "sync", "update"))
    bits = [rng.choice(each) for each in widths if len(each) > 1]
    return [*degrees, rng.random() < 0.25, rng.integers(len(view.schedules)), *bits]


def compare(instance, rng, count):
    """Check random rows against `evaluate`, and return the violations that occurred."""
    score, codes = pl.evaluator(instance), set()
    stack = np.array([random_row(instance.view, rng) for _ in range(count)])
    for row, value, feasible in zip(stack, *score(stack), strict=True):
        result = pl.evaluate(instance, score.plan(row))
        expected = np.nan if result.value is None else result.value
        assert value == pytest.approx(expected, rel=1e-12, nan_ok=True)
        assert feasible == (not result.violations), (row, result.violations)
        assert score.array(result).tolist() == row.tolist()
        codes |= {each.code for each in result.violations} or {"feasible"}
    return codes


@pytest.mark.exhaustive
def test_scores_equal_evaluate(build):
    rng = np.random.default_rng(0)
    instances = [
        pl.load(JOB),
        build(policy={"frameworks": ["deepspeed"]}, precision=QUANTISED),
        build(policy={"secondary": False, "keep": [False]}),
        build(limits={"communicators": 2, "memory": "8 GB", "reserve": "2 GB"}),
        build(policy={"frameworks": ["deepspeed"], "as_exported": True}, limits={"memory": "8 GB"}),
    ]
    assert set().union(*(compare(instance, rng, 40) for instance in instances)) == {
        *("feasible", "shards-divide", "shards-chain", "keep-pointless", "keep-not-allowed"),
        *("secondary-not-allowed", "not-expressible", "communicators-over-limit"),
        "memory-over-limit",
    }


@pytest.mark.slow
def test_scores_equal_evaluate_on_random_instances():
    rng = np.random.default_rng(1)
    for _ in range(80):
        instance = pl.load(draw(rng))
        if len({layer.fanout for layer in instance.view.layers}) == 1:
            compare(instance, rng, 15)
        else:
            with pytest.raises(pl.CapabilityError, match="different devices"):
                pl.evaluator(instance)


@pytest.mark.exhaustive
def test_results_of_all_methods_keep_their_values():
    results = [pl.solve(JOB, method) for method in ("auto", "zero3", "shard_grad_op", "ddp")]
    scores = pl.evaluator(JOB)(results)
    assert scores.value == pytest.approx([result.value for result in results], rel=1e-12)
    assert scores.feasible.tolist() == [not result.violations for result in results]


@pytest.mark.parametrize(
    ("label", "entry", "message"),
    [
        ("gradients.level1", 0, "degree is 0"),
        ("keep", 2, "`keep` is 2"),
        ("schedule", 1, "`schedule` is 1"),
        ("bits.forward", 4, "`bits.forward` is 4"),
    ],
)
def test_entries_that_describe_no_plan_are_refused(build, label, entry, message):
    score = pl.evaluator(build(precision={"forward": [16, 8]}))
    row = [*[2] * 8, 0, 0, 8]
    row[score.axes["choice"].index(label)] = entry
    with pytest.raises(pl.InputError, match=message):
        score(row)


def test_an_array_without_any_valid_plan_evaluates_to_nan(build):
    assert np.isnan(pl.evaluator(build())([*[3] * 8, 0, 0]).value)


def test_a_plan_with_other_bit_widths_cannot_be_converted_to_an_array(build):
    plan = pl.solve(build(precision={"forward": 8}), "zero3").plan
    with pytest.raises(pl.CapabilityError, match="bits"):
        pl.evaluator(build()).array(plan)
