"""Samples of unequal length, preference pairs, a frozen encoder and the length of a run."""

from itertools import product

import numpy as np
import pytest
import yaml
from launch_plans import pipeline
from repeats import ALL, repeated

import planner as pl
from planner.models.base.errors import CapabilityError, InputError
from planner.models.costs.layout import Layout
from planner.models.costs.samples import timed_length
from planner.models.descriptions.job import Recipe

PARAMETERS = 1_720_574_976 - 28 * 2 * 128  # The norms of queries and keys are not priced.
LORA = {"rank": 8}


def instance(gpus="A100-80G:1", **job):
    job = {"sequence": 2048, "global_batch": 8, "framework": "transformers"} | job
    return {"problem": "heterogeneous_training", "cluster": gpus, "model": "qwen3-1.7b", "job": job}


def evaluated(micro_batch=2, recompute="none", **job):
    plan = pipeline([28], 1, recompute, data=1, micro_batch=micro_batch, sharding="none")
    return pl.evaluate(instance(**job), plan, overrides={"cluster.pools[0].name": "a"})


@pytest.mark.parametrize(("batch", "data", "passes"), [(1, 1, 1), (8, 1, 2), (2, 4, 1), (2, 4, 8)])
@pytest.mark.parametrize("sharding", ["none", "gradients", "parameters"])
def test_padded_length_agrees_with_sampled_batches(batch, data, passes, sharding):
    lengths = 100 + np.random.default_rng(0).exponential(100, (4000, passes, data, batch))
    padded = lengths.max(axis=3)
    waited = padded.mean(axis=1).max(axis=1) if sharding == "none" else padded.max(axis=2)
    sizes = {"micro_batch": batch, "data": data, "micro_batches": passes}
    layout = Layout(**sizes, sharding=sharding, recipe=Recipe(mean_sequence=200))
    assert timed_length(layout, 4096) == pytest.approx(waited.mean(), rel=0.02)
    assert timed_length(layout, 200) == 200


def test_memory_is_that_of_the_longest_sample_and_time_that_of_the_padded_batch():
    found = evaluated(mean_sequence=800)
    assert found.metrics["peak_memory"] == pytest.approx(evaluated().metrics["peak_memory"])
    assert found.value == pytest.approx(evaluated(sequence=800 + 400 // 2).value)
    assert found.metrics["tokens_per_second"] == pytest.approx(8 * 800 / found.value)
    assert evaluated(mean_sequence=800, packing=True).value == pytest.approx(evaluated().value)


@pytest.mark.parametrize(
    ("job", "steps"),
    [
        ({}, 300),
        ({"mean_sequence": 256, "preference": "dpo"}, 300),
        ({"mean_sequence": 256, "packing": True}, 300 / 8),
        ({"steps": 7}, 7),
        ({"packing": True}, None),
    ],
)
def test_the_duration_is_the_number_of_steps_times_the_step_time(job, steps):
    found = evaluated(1, samples=800, epochs=3, **job)
    assert found.metrics.get("duration") == pytest.approx(steps and steps * found.value)


def test_pairs_double_the_batch_and_dpo_adds_a_forward_pass():
    pairs = evaluated(1, preference="reference_free", master_weights=False)
    doubled = evaluated(2, global_batch=16, master_weights=False)
    assert pairs.value == pytest.approx(doubled.value)
    assert pairs.metrics["peak_memory"] == pytest.approx(doubled.metrics["peak_memory"])
    dpo = evaluated(1, preference="dpo", master_weights=False)
    assert dpo.value / pairs.value == pytest.approx(4 / 3, abs=0.04)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("job", "change", "size"),
    [
        ({"adapter": LORA}, {"preference": "dpo"}, 0),
        ({"master_weights": False}, {"preference": "dpo"}, 2 * PARAMETERS),
        ({}, {"preference": "dpo"}, 4 * PARAMETERS),
        ({"adapter": LORA}, {"frozen_encoder": "400M"}, 8e8),
    ],
)
def test_job_options_add_their_weights_to_the_memory(job, change, size):
    before, after = (evaluated(1, **x).metrics["memory_weights"] for x in (job, job | change))
    assert after - before == pytest.approx(size)


@repeated(
    "job",
    [
        {"mean_sequence": 100},
        {"mean_sequence": 700, "adapter": LORA, "preference": "dpo", "frozen_encoder": 4e9},
        {"preference": "dpo", "master_weights": False},
    ],
    quick=1,
    in_ci=ALL,
)
def test_the_search_and_its_bound_agree_with_brute_force(job):
    loaded = pl.load(instance("RTX-4090:2", **job), overrides={"cluster.pools[0].name": "a"})
    spreads = [(1, "none"), (2, "none"), (2, "gradients"), (2, "parameters")]
    results = [
        pl.evaluate(loaded, pipeline([28], 1, redo, data=data, micro_batch=batch, sharding=kind))
        for (data, kind), batch, redo in product(spreads, (1, 2, 4, 8), ("none", "full"))
    ]
    best = min(each.value for each in results if not each.violations)
    found = pl.solve(loaded)
    assert (found.status, found.value) == ("optimal", pytest.approx(best))


@pytest.mark.parametrize(
    "job",
    [
        {"mean_sequence": 2049},
        {"preference": "dpo", "framework": "megatron"},
        {"preference": "dpo", "packing": True},
    ],
)
def test_contradictions_are_refused(job):
    with pytest.raises(InputError, match="choice-unsupported"):
        pl.load(instance(**job))


def test_the_trl_export_keeps_the_packing_setting_and_refuses_dpo(tmp_path):
    path = tmp_path / "sft.yaml"
    for packing in (False, True):
        pl.export(evaluated(mean_sequence=100, packing=packing), "trl", path)
        assert yaml.safe_load(path.read_text())["packing"] is packing
    with pytest.raises(CapabilityError, match="preference tuning"):
        pl.export(evaluated(1, preference="dpo"), "trl", path)


@pytest.mark.parametrize(
    ("framework", "sharding", "width"),
    [
        ("deepspeed", "gradients", 2),
        ("deepspeed", "parameters", 0.5),
        ("transformers", "gradients", 2.5),
    ],
)
def test_the_dpo_reference_model_is_sharded_only_if_the_weights_are(framework, sharding, width):
    plan = pipeline([28], 1, "full", data=4, micro_batch=1, sharding=sharding)
    jobs = (
        instance("H100:4", framework=framework, preference=x) for x in ("reference_free", "dpo")
    )
    results = (pl.evaluate(x, plan, overrides={"cluster.pools[0].name": "a"}) for x in jobs)
    before, after = (each.metrics["memory_weights"] for each in results)
    assert after - before == pytest.approx(width * PARAMETERS)


def test_a_pair_is_padded_to_its_longer_sequence():
    assert timed_length(Layout(recipe=Recipe(mean_sequence=200, preference="dpo")), 4096) == 250
