"""The default solve of each core problem, on generated instances of real size."""

import random

import large_questions
import pytest

import planner as pl

pytestmark = pytest.mark.slow

SEEDS = {
    large_questions.wan: 4,
    large_questions.fabric: 8,
    large_questions.training: 6,
    large_questions.sharding: 6,
    large_questions.experts: 4,
    large_questions.gossip: 6,
    large_questions.quantum: 30,
}
CASES = [
    pytest.param(draw, seed, id=f"{draw.__name__}-{seed}")
    for draw, count in SEEDS.items()
    for seed in range(count)
]


@pytest.mark.parametrize(("draw", "seed"), CASES)
def test_a_large_instance_gets_a_verified_plan_within_its_bound(draw, seed):
    result = pl.solve(draw(random.Random(seed)))

    assert result.has_plan
    assert result.stopped_by not in ("interrupt", "memory", "crash")
    assert pl.verify(result).ok

    # On a busy machine, the default time limit may end a solve before it has a bound.
    if result.bound is None:
        assert result.stopped_by == "time"
        return
    sign = 1 if result.objective.sense == "min" else -1
    assert sign * result.bound <= sign * result.value + 1e-9 * abs(result.value)
