"""The phases of FSDP2's step in a `transformers` model, by hand and against traces."""

import math
from dataclasses import replace

import numpy as np
import pytest
from fsdp2_traces import FITTED, TRACES, Trace

import planner as pl
from planner.models.hierarchical_sharding.costs.pareto import join_points
from planner.models.hierarchical_sharding.costs.uniform import PlanSpace, uniform_front
from planner.models.hierarchical_sharding.evaluate import evaluate, shares_of
from planner.models.hierarchical_sharding.frameworks.fsdp2_phases import fsdp2_phases
from planner.models.hierarchical_sharding.frameworks.rules import refusal
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.proofs.memory_bound import smallest_memory
from planner.results.instance import question_rows
from planner.solvers.hierarchical_sharding.baselines.fixed import plan_of
from planner.solvers.hierarchical_sharding.reporting.verdict import verdict

GIB = 2**30
SHAPE = {"layers": 2, "hidden": 8, "heads": 4, "key_value_heads": 2, "feed_forward": 12}
LAYER = 496
"""Parameters of a layer of that shape, with its norms."""


def sharding_job(model, cluster, **job):
    return pl.instance("hierarchical_sharding", cluster=cluster, model=model, job=job)


def phases(table, *, tied=False, microbatches=1, keeps=False, **shape):
    """Return the phases with 1,000 B of activations, 70 B of gradients and a 30 B second copy."""
    vocabulary = table // 8 - 1  # The final norm counts as one more row.
    model = SHAPE | {"kind": "transformer", "gated": True, "vocabulary": vocabulary, "tied": tied}
    view = sharding_job(model | shape, "H100:4", sequence=8, global_batch=4).view
    schedule = Schedule(microbatches=microbatches, loss_share=0.75, final_share=0.1)
    kept = 2 * view.parameters if keeps else 0.0
    terms = {"activations": 1000.0, "gradients": 70.0, "secondary": 30.0, "kept": kept}
    return fsdp2_phases(view, schedule, terms), kept, 70 * table / view.parameters


def test_the_phases_with_a_large_output_layer():
    found, _, shard = phases(1600)
    assert found == pytest.approx(
        (
            30 + 1000 + 2 * 1600,
            30 + 250 + (2 + 4) * 1600 + shard + 2 * LAYER,
            30 + 250 + 4 * 1600 + shard + 3 * 2 * LAYER,
            70 + 100 + 2 * 1600 + (2 + 2 + 4) * LAYER,
            70 + 100 + (2 + 4) * 1600 + shard,
        )
    )


def test_the_phases_with_a_small_output_layer():
    found, _, _ = phases(80)
    assert found.first_layer == pytest.approx(30 + 250 + (3 * 2 + 4) * LAYER)
    assert found.final_layer == pytest.approx(70 + 100 + (3 * 2 + 4) * LAYER)
    assert found.embedding == pytest.approx(70 + 100 + 4 * LAYER + 2 * 2 * 80)


def test_a_tied_table_stays_gathered_and_gets_three_gradients():
    found, _, _ = phases(1600, tied=True)
    assert found == pytest.approx(
        (
            30 + 1000 + 2 * 1600 + 2 * LAYER,
            30 + 250 + 2 * 2 * 1600 + 2 * LAYER,
            30 + 250 + 2 * 2 * 1600 + (3 * 2 + 4) * LAYER,
            70 + 100 + 2 * 2 * 1600 + (3 * 2 + 4) * LAYER,
            70 + 100 + 4 * 2 * 1600 + 4 * LAYER,
        )
    )


def test_only_an_earlier_micro_batch_leaves_gradients_at_the_start():
    one, two = (phases(1600, microbatches=count)[0] for count in (1, 2))
    assert np.subtract(two, one) == pytest.approx([70, 70, 70, 0, 0])


def test_kept_weights_are_counted_once_and_are_gone_at_the_end():
    freed, _, shard = phases(1600)
    found, kept, _ = phases(1600, keeps=True)
    assert found.output == pytest.approx(30 + 250 + kept + 4 * 1600 + shard)
    assert found.first_layer == pytest.approx(30 + 250 + kept + 2 * 1600 + shard + 2 * LAYER)
    assert found[3:] == freed[3:]


def test_a_layer_is_gathered_together_with_its_experts():
    found, _, _ = phases(80, experts=4, experts_per_token=2)
    layer = LAYER + 3 * (3 * 8 * 12) + 4 * 8  # Three more feed-forward blocks, and the router.
    assert found.final_layer == pytest.approx(70 + 100 + (3 * 2 + 4) * layer)


@pytest.mark.parametrize(
    "trace",
    [*FITTED[:4], *(pytest.param(each, marks=pytest.mark.exhaustive) for each in TRACES[4:])],
    ids=lambda trace: trace.model,
)
def test_the_peak_is_just_above_a_trace(trace):
    instance = trace.instance()
    peak = pl.evaluate(instance, trace.plan(instance)).metrics["memory"]
    for traced in (trace.gib, trace.newest_gib):
        assert 1 <= peak / GIB / traced <= 1.08


def test_a_model_with_a_soft_cap_has_the_masks_of_sdpa_unless_it_runs_eager_attention():
    """`transformers` 5.6 still ran Gemma 2 with SDPA, which gave this peak."""
    trace = Trace("gemma-2-9b", 16, 4096, "hpz", "4x1-none", 70.75)
    instance = trace.instance(flash_attention=True, efficient_attention=True)
    peak = pl.evaluate(instance, trace.plan(instance)).metrics["memory"]
    assert 1 <= peak / GIB / trace.gib <= 1.08
    assert not any("eager attention" in note for note in instance.origin.notes)
    assert any("eager attention" in note for note in trace.instance().origin.notes)


def test_only_a_sequence_that_fills_the_window_needs_a_mask():
    def activations(window):
        model = SHAPE | {"kind": "transformer", "gated": True, "vocabulary": 800, "window": window}
        return sharding_job(model, "H100:4", sequence=64, global_batch=4).training.batch.activations

    # Two layers save a mask, and keys and values of 8 elements instead of 4; 1 % covers the rest.
    assert activations(64) - activations(65) == pytest.approx(1.01 * 2 * 2 * 64 * (64 + 2 * 4))


def test_a_model_that_is_loaded_with_flash_attention_needs_no_mask_for_its_window():
    def activations(window):
        model = SHAPE | {"kind": "transformer", "gated": True, "vocabulary": 800, "window": window}
        job = sharding_job(model, "H100:4", sequence=64, global_batch=4, flash_attention=True)
        return job.training.batch.activations

    assert activations(16) == activations(65)


@pytest.mark.parametrize(
    ("gpus", "method", "is_padded"),
    [(8, "zero3", False), (16, "zero3", False), (16, "hpz", True), (24, "zero3", False)],
)
def test_fsdp2_gets_no_secondary_copy_that_pads_the_experts(gpus, method, is_padded):
    """Mixtral has 8 experts of 14,336 x 4,096, and no dimension is a multiple of 24."""
    instance = Trace("mixtral-8x7b", gpus, 1024, method, "1x1-full", gib=0).instance()
    plan = plan_of(instance.view, method)
    assert verdict(instance, "fsdp2", plan).expressible != is_padded
    assert verdict(instance, "fsdp2", pl.solve(instance).plan).expressible


def test_a_secondary_copy_that_is_left_to_deepspeed_gets_no_overlap():
    """With FSDP2's overlap, hpZ in DeepSpeed would be advised over plain FSDP, which is faster."""
    job = {"sequence": 4096, "global_batch": 64}
    instance = sharding_job("mixtral-8x7b", "H100:32", **job)
    hpz = pl.solve(instance, "hpz").metrics
    parts = hpz["compute_time"] + hpz["communication_time"] + hpz["optimizer_time"]
    assert hpz["step_time"] == pytest.approx(parts)

    best = pl.solve(instance)
    assert best.is_optimal
    assert verdict(instance, "fsdp2", best.plan).expressible
    assert best.value < 0.85 * hpz["step_time"]

    # FSDP2 runs the secondary copy of a dense model, and hides a part of its collectives.
    dense = pl.solve(sharding_job("llama-3-8b", "H100:32", **job), "hpz").metrics
    assert dense["step_time"] < dense["compute_time"] + dense["communication_time"]


@pytest.mark.parametrize(
    ("model", "gpus", "overlaps"),
    [("mixtral-8x7b", 24, False), ("mixtral-8x7b", 64, True), ("qwen3-30b", 72, True)],
)
def test_zero3_gets_no_overlap_where_fsdp2_would_double_the_experts(model, gpus, overlaps):
    """On 24 shards, FSDP2 pads 8 experts to 24; 64 divide their width; 72 pad 128 to 144."""
    job = {"sequence": 4096, "global_batch": 2 * gpus}
    instance = sharding_job(model, f"H100:{gpus}", **job)
    without_megatron = pl.load(instance, overrides=["policy.frameworks=[fsdp2, deepspeed]"])
    zero3 = pl.solve(without_megatron, "zero3").metrics
    parts = zero3["compute_time"] + zero3["communication_time"] + zero3["optimizer_time"]
    assert (zero3["step_time"] < 0.99 * parts) == overlaps


def mixtral_on_24(*overrides):
    instance = sharding_job("mixtral-8x7b", "H100:24", sequence=4096, global_batch=192)
    return pl.load(instance, overrides=list(overrides))


def test_zero3_with_doubled_experts_has_the_time_and_memory_of_megatron_fsdp():
    result = pl.solve(mixtral_on_24())
    assert "in Megatron-FSDP" in result.headline
    assert pl.verify(result)

    # With ample memory and no other framework, the plan has the overlap and no margin.
    in_fsdp2 = mixtral_on_24("policy.frameworks=[fsdp2]", "limits.memory=200 GiB")
    assert result.value == pytest.approx(1.05 * pl.evaluate(in_fsdp2, result.plan).value)

    without_deepspeed = pl.solve(mixtral_on_24("policy.frameworks=[fsdp2, megatron_fsdp]"))
    assert without_deepspeed.value == pytest.approx(result.value)
    assert without_deepspeed.metrics["memory"] == pytest.approx(result.metrics["memory"])


@pytest.mark.parametrize(
    "override",
    [
        "limits.memory=62 GiB",
        "constraints=[{name: lean, sum: memory, at_most: 62 GiB}]",
    ],
)
@pytest.mark.parametrize("method", ["auto", "formulation"])
def test_zero3_that_only_deepspeed_holds_gets_no_overlap(override, method):
    result = pl.solve(mixtral_on_24(override), method)
    assert "in DeepSpeed" in result.headline
    assert "except those of DeepSpeed's ZeRO-3" in str(question_rows(mixtral_on_24(override)))
    assert result.is_optimal
    assert pl.verify(result)

    parts = ("compute_time", "communication_time", "optimizer_time")
    assert result.value == pytest.approx(sum(result.metrics[part] for part in parts))


@pytest.mark.parametrize(
    "overrides",
    [
        (),
        (
            "policy.frameworks=[fsdp2, deepspeed, megatron_fsdp]",
            "precision={forward: [16, 8], backward: [16, 8], gradients: [16, 4]}",
            "job.gradient_bytes=2",
        ),
    ],
)
def test_megatron_fsdp_takes_no_zero3_that_it_cannot_run(overrides):
    """It keeps no gathered parameters, and quantises nothing."""
    instance = mixtral_on_24(*overrides)
    space = PlanSpace(instance.view)
    points = join_points(*space.points())

    is_any_refused = False
    for plan, time in zip(space.plans(points), points.time, strict=True):
        if math.prod(plan.sharding.secondary) < 24:
            continue
        metrics = evaluate(instance, plan).metrics
        assert metrics["step_time"] == pytest.approx(time)

        if refusal(instance.view, "megatron_fsdp", shares_of(instance.view, plan)):
            is_any_refused = True
            parts = ("compute_time", "communication_time", "optimizer_time")
            assert time == pytest.approx(sum(metrics[part] for part in parts))
    assert is_any_refused


@pytest.mark.parametrize(
    "override", ["policy.frameworks=[deepspeed, megatron_fsdp]", "precision.backward=[16, 8]"]
)
def test_choices_that_go_unused_leave_zero3_in_megatron_fsdp(override):
    result = pl.solve(mixtral_on_24(override))
    assert "in Megatron-FSDP" in result.headline
    assert result.value == pytest.approx(pl.solve(mixtral_on_24()).value)


def test_deepspeed_does_not_get_the_overlap_of_megatron_fsdp():
    instance = sharding_job("llama-3-8b", "H100:32", sequence=4096, global_batch=64)
    both = pl.load(instance, overrides=["policy.frameworks=[deepspeed, megatron_fsdp]"])
    hpz = pl.solve(both, "hpz").metrics
    parts = ("compute_time", "communication_time", "optimizer_time")
    assert hpz["step_time"] == pytest.approx(sum(hpz[part] for part in parts))


def test_quantisation_that_rules_out_fsdp2_also_takes_its_overlap():
    instance = sharding_job("llama-3-70b", "H100:32", sequence=4096, global_batch=128)
    overrides = ["policy.frameworks=[fsdp2, deepspeed]", "precision.gradients=4"]
    quantised = pl.solve(pl.load(instance, overrides=overrides)).metrics
    parts = ("compute_time", "communication_time", "optimizer_time")
    assert quantised["step_time"] == pytest.approx(sum(quantised[part] for part in parts))


@pytest.mark.parametrize(("gpus", "has_overlap"), [("L40S:8", False), ("A100-80G:8", True)])
def test_the_margin_of_megatron_fsdp_never_makes_zero3_slower_than_deepspeed(gpus, has_overlap):
    instance = sharding_job("llama-3-8b", gpus, sequence=4096, global_batch=256)
    both = pl.load(instance, overrides=["policy.frameworks=[deepspeed, megatron_fsdp]"])
    assert ("in Megatron-FSDP" in pl.solve(both, "zero3").headline) == has_overlap

    space = PlanSpace(both.view)
    points = join_points(*space.points())
    parts = ("compute_time", "communication_time", "optimizer_time")
    for plan, time in zip(space.plans(points), points.time, strict=True):
        if math.prod(plan.sharding.secondary) == 8:
            metrics = evaluate(both, plan).metrics
            assert metrics["step_time"] == pytest.approx(time)
            assert time <= sum(metrics[part] for part in parts) * (1 + 1e-9)


def test_fsdp2_alone_does_not_get_the_memory_of_megatron_fsdp():
    view = mixtral_on_24().view
    assert len(uniform_front(view).fitting(view.memory))
    assert not len(uniform_front(replace(view, frameworks=("fsdp2",))).fitting(view.memory))


def test_doubled_experts_keep_the_overlap_if_deepspeed_is_not_allowed():
    instance = sharding_job("mixtral-8x7b", "B200:24", sequence=4096, global_batch=48)
    zero3 = pl.solve(pl.load(instance, overrides=["policy.frameworks=[fsdp2]"]), "zero3").metrics
    assert zero3["step_time"] < zero3["compute_time"] + zero3["communication_time"]


def test_two_frameworks_are_no_faster_than_the_better_one():
    instance = sharding_job("mixtral-8x7b", "H100:48", sequence=4096, global_batch=96)
    *alone, both = (
        pl.solve(pl.load(instance, overrides=[f"policy.frameworks=[{names}]"])).value
        for names in ("fsdp2", "deepspeed", "fsdp2, deepspeed")
    )
    assert both == pytest.approx(min(alone))


def test_padded_experts_are_priced_and_not_refused():
    """On 160 shards, 128 experts are padded to 160. PyTorch then holds 55.3 GiB of live tensors."""
    data = {"problem": "hierarchical_sharding", "model": "qwen3-235b"}
    data |= {"cluster": {"base": "dgx_h100", "nodes": 20}, "policy": {"frameworks": ["fsdp2"]}}
    result = pl.solve(data | {"job": {"sequence": 2048, "global_batch": 160}})
    assert 1 <= result.metrics["memory"] / 2**30 / 55.3 <= 1.08


@pytest.mark.exhaustive
@pytest.mark.parametrize("model", ["llama-3-8b", "qwen3-1.7b", "qwen3-30b"])
def test_the_bound_on_memory_is_that_of_the_smallest_plan(model):
    """One larger micro-batch may need less than two small ones, whose gradients it lacks."""
    instance = Trace(model, 8, 512, "zero3", "1x2-full", gib=0).instance()
    plan = plan_of(instance.view, "zero3")
    peaks = [
        pl.evaluate(instance, plan.model_copy(update={"schedule": index})).metrics["memory"]
        for index in range(len(instance.view.schedules))
    ]
    assert smallest_memory(instance.view).total == pytest.approx(min(peaks))


def test_llama_70b_fits_on_64_gpus_of_40_gib_as_it_does_in_training():
    instance = sharding_job("llama-3-70b", "A100-40G:64", sequence=2048, global_batch=256)
    result = pl.solve(instance)
    assert result.status == "optimal"
    assert smallest_memory(instance.view).total <= result.metrics["memory"] <= instance.view.memory
    assert (
        "which Trainer's FSDP would reduce in 2 bytes" in dict(question_rows(instance))["assumed"]
    )


def test_stored_data_without_the_shape_of_the_experts_is_judged_with_it():
    today = Trace("mixtral-8x7b", 24, 1024, "zero3", "1x1-full", gib=0).instance()
    data = today.data()
    for layer in data["model"]["classes"]:
        layer.pop("stacked_shape", None)
    stored = pl.load(data)

    plan = plan_of(today.view, "zero3")
    unpadded, padded, judged = (
        pl.evaluate(each, plan).metrics["memory"]
        for each in (stored, today, stored._with_activations_of(today))
    )
    assert judged == padded > 2 * unpadded
