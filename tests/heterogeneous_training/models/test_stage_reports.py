"""What `explain` and the timeline say of the stages of a pipeline."""

import pytest

import planner as pl
from planner.models.heterogeneous_training.reporting.explain import explain
from planner.models.heterogeneous_training.reporting.timeline import timeline

NICS = [{"fabric": "ib", "profile": "NDR", "count": 1}]
PIPELINE = {
    "problem": "heterogeneous_training",
    "cluster": {
        "pools": [{"name": "p", "nodes": 3, "gpus_per_node": 1, "gpu": "H100-80G", "nics": NICS}]
    },
    "model": "gpt2",
    "job": {"sequence": 1024, "global_batch": 6},
    "search": {"pipeline": [3], "interleave": [1], "micro_batch": [1]},
}


@pytest.fixture(scope="module")
def result():
    return pl.solve(PIPELINE)


@pytest.mark.exhaustive
def test_the_fullest_stage_is_the_one_that_needs_most_memory(result):
    memory = list(result.metrics["stage_memory"])
    reasons = explain(pl.load(result.instance), result.plan, None)
    assert "fullest-stage" not in {reason.code for reason in reasons}  # The GPUs are nearly empty.

    tight = pl.load(result.instance, overrides={"job.memory_share": 1.2 * max(memory) / 80e9})
    reasons = explain(tight, result.plan, None)
    (fullest,) = (reason for reason in reasons if reason.code == "fullest-stage")
    assert fullest.where == f"stage {memory.index(max(memory))} on p"


def test_gradients_cross_the_same_boundaries_as_activations(result):
    chart = timeline(pl.load(result.instance), result.plan)
    assert list(chart.lanes) == ["0: p", "0 to 1", "1: p", "1 to 2", "2: p"]
