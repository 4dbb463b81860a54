"""What the answer to the template, and to changes of it, says."""

import re

import pytest

import planner as pl
from planner.api.answer import answer_of, left_out
from planner.models.hierarchical_sharding.reporting.explain import mean_received
from planner.results.instance import question_rows
from planner.results.performance import headline_parts


def changed(changes):
    return pl.load(pl.new("hierarchical_sharding"), overrides=changes)


@pytest.mark.exhaustive
def test_the_answer_names_the_job_and_claims_no_precision():
    text = pl.solve(changed({}))._repr_html_()
    assert "llama-2-13b (13B parameters), global batch of 512 x 4,096 tokens" in text
    assert "likely 70,500 to 143,000 tokens/s" in text
    assert not re.search(r"20\.[34]\d", text)
    assert " GB " not in text


def test_the_question_has_the_padded_batch():
    question = dict(question_rows(changed({"cluster.nodes": 48, "job.pad": True})))
    assert "768 x 4,096 tokens" in question["job"]
    assert "48 nodes of 4 packages of 2 GPUs" in question["cluster"]
    assert question["links"].endswith(
        "per package in each node, 100 GB/s per node between nodes (76 % reached)"
    )


@pytest.mark.exhaustive
def test_the_devices_of_a_node_share_its_incoming_traffic():
    instance = changed({"cluster": "dgx_h100:16", "job.batch": 128})
    metrics = pl.solve(instance, method="zero3").metrics
    # Two gathers of 16-bit weights and one reduction of 32-bit gradients, on a ring of 128.
    into_node = (2 + 2 + 4) * 13.016e9 * 127 / 128
    assert mean_received(instance.view, metrics)[-1] == pytest.approx(into_node / 8, rel=1e-3)


@pytest.mark.exhaustive
def test_the_baseline_has_the_buffers_and_the_time_of_its_own_framework():
    result = pl.solve(changed({"job.framework": "megatron"}))
    assert result.headline.endswith("faster than the best plain FSDP or HSDP.")
    plain = pl.evaluate(result.instance.data, headline_parts(result).baselines[0].plan())
    assert ", in Megatron-FSDP" in plain.headline
    assert result.performance.baseline.objective == pytest.approx(plain.value)


def test_writing_the_default_overlap_changes_nothing():
    assert changed({"training.overlap": "all"}) == changed({})
    assert changed({"training.overlap": "all", "schema_version": 1}).training.exposed == 0


@pytest.mark.exhaustive
def test_the_planned_export_is_that_of_the_policy():
    instance = changed({"policy.frameworks": ["deepspeed"]})
    result = pl.solve(instance)
    assert headline_parts(result).exports == ["deepspeed"]
    assert (
        "(`policy.frameworks: [any]` and `job.framework: deepspeed`), a step takes 21.2 s"
        in dict(answer_of(result).metrics)["frameworks"]
    )


@pytest.mark.exhaustive
def test_deepspeed_overlaps_nothing_and_is_compared_with_its_own_zero3():
    changes = {"cluster": "p4d.24xlarge:16", "model": "qwen3-32b", "job.framework": "deepspeed"}
    result = pl.solve(changed(changes))
    assert "do not overlap with compute" in dict(question_rows(changed(changes)))["assumed"]
    assert result.value >= result.metrics["compute_time"] + result.metrics["communication_time"]
    assert result.performance.baseline.method == "zero3"


@pytest.mark.exhaustive
@pytest.mark.parametrize("own_limit", [{}, {"limits.memory": "70 GiB"}, {"job.memory_share": 0.95}])
def test_the_allocators_margin_is_left_to_explain(own_limit):
    result = pl.solve(changed({"cluster": "p4de.24xlarge:1", "job.framework": "other"} | own_limit))
    assert "allocator" not in str(answer_of(result, is_short=True, is_new=True))
    assert ("allocator" in dict(left_out(result))) == (not own_limit)


@pytest.mark.exhaustive
def test_a_remark_does_not_call_the_communication_time_a_step():
    instance = changed({"policy.frameworks": ["deepspeed"], "objective": "communication_time"})
    remark = dict(answer_of(pl.solve(instance)).metrics)["frameworks"]
    assert re.search(r"a step takes [\d.]+ m?s of communication\.", remark)
