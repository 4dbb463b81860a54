"""Steps of unequal batches compare by throughput."""

import re

import pytest

import planner as pl
from planner.models.base.errors import InputError

QUESTION = {
    "problem": "hierarchical_sharding",
    "cluster": {"base": "dgx_h100", "nodes": 1},
    "model": "llama-3.2-1b",
    "job": {"sequence": 2048, "global_batch": 64},
}


def headline(axes):
    return pl.study({"study": 1, "instance": QUESTION, "axes": axes}).run(1).headline


def test_the_throughput_is_the_global_batch_over_the_step_time():
    result = pl.solve(QUESTION)
    assert result.metrics["samples_per_second"] == pytest.approx(64 / result.value)


@pytest.mark.exhaustive
def test_the_larger_batch_wins_although_its_step_is_longer():
    text = headline({"job.global_batch": [8, 64]})
    assert text.startswith("Predicted throughput rises from ")
    assert text.endswith("(global_batch = 64).")
    small, large = map(float, re.findall(r"([\d.]+) \w+/s", text.replace(",", "")))
    assert large / small == pytest.approx(1.42, abs=0.01)
    assert "samples" not in headline({"job.sequence": [1024, 2048]})


@pytest.mark.parametrize(
    "asked", [{"choose": {"minimise": "cost"}}, {"show": {"value": "duration"}}]
)
def test_a_study_of_a_whole_run_is_refused_with_the_way_to_ask(asked):
    study = {"study": 1, "instance": QUESTION, "axes": {"cluster.nodes": [1, 2]}}
    with pytest.raises(InputError, match="problem: heterogeneous_training"):
        pl.study(study | asked)


@pytest.mark.exhaustive
def test_a_constrained_answer_keeps_the_facts_of_its_plan_and_drops_the_advice():
    job = {"sequence": 2048, "global_batch": 256, "framework": "deepspeed"}
    nics = [{"fabric": "eth", "profile": "RoCE-100"}]
    pool = {"name": "a", "gpu": "A100-40G", "nodes": 8, "gpus_per_node": 8, "nics": nics}
    question = QUESTION | {"cluster": {"pools": [pool]}, "model": "qwen2.5-72b", "job": job}
    assert "limits.memory=" in str(pl.solve(question))

    formulation = pl.formulate(question)
    formulation.add(formulation.variables["shards"]["optimizer"] >= 8, "eight shards")
    text = str(formulation.solve())
    assert "micro-batch size" in text
    assert "GiB peak" in text
    assert "--set" not in text


@pytest.mark.parametrize(
    "change", ["topology.levels[0].unit_bandwidth=100 GB/s", "model.gradient_bytes=2"]
)
def test_changing_a_derived_field_keeps_the_unit(change, tmp_path):
    pl.solve(QUESTION, overrides=[change]).save(tmp_path / "result.json")
    result = pl.Result.load(tmp_path / "result.json")
    assert result.performance.figure.unit == "tokens/s"
    assert result.performance.figure.value == pytest.approx(64 * 2048 / result.value)


def test_an_instance_with_a_job_does_not_store_its_sequence_length_twice():
    assert "tokens" not in pl.load(QUESTION).data()["training"]["batch"]
