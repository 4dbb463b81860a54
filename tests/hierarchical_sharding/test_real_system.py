"""Plans against link capacity and the state that must exist, and what frameworks add to them."""

import json
import math

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl

MODEL = {"parameters": 8e9, "unit_parameters": 2e8, "gradient_bytes": 4}
STEP = {"forward": "1 s", "backward": "2 s", "activations": "3 GB"}
SEEDS = [*range(3), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 12))]


@repeated("seed", SEEDS, quick=1, in_ci=ALL)
def test_plans_obey_hardware_limits_and_better_hardware_is_never_slower(build, hierarchy, seed):
    rng = np.random.default_rng(seed)
    fanouts = rng.choice([2, 3, 4], 2).tolist()
    rates = rng.uniform(5, 200, 2)
    memory = rng.uniform(42, 100)
    training = STEP | {
        "microbatches": int(rng.integers(1, 5)),
        "collectives": ("sequential", "pipelined", "flat_ring")[seed % 3],
    }

    def solve(rates, memory):
        machine = hierarchy(*zip(fanouts, rates, strict=True))
        limits = {"memory": f"{memory} GB"}
        return pl.solve(build(machine, model=MODEL, training=training, limits=limits))

    result = solve(rates, memory)
    assert {each.code for each in result.warnings} <= {"no-framework"}
    assert 18 * 8e9 / math.prod(fanouts) + 3e9 <= result.metrics["memory"] <= memory * 1e9
    # Each parameter's gradient leaves all nodes but one, and its new value enters as many.
    nodes = fanouts[1]
    assert nodes * rates[1] * 1e9 * result.value >= (nodes - 1) * (4 + 2) * 8e9 * (1 - 1e-9)
    for better in ((rates * [2, 1], memory), (rates * [1, 2], memory), (rates, 2 * memory)):
        assert solve(*better).value <= result.value * (1 + 1e-9)


@pytest.mark.parametrize(
    ("training", "fields"),
    [
        ({}, ["training.forward", "training.activations"]),
        (STEP, []),
        ({"schedules": [STEP | {"backward": "0 s"}]}, ["training.schedules[0].backward"]),
        ({"batch": STEP | {"sequences": 1, "activations": "0 B"}}, ["training.batch.activations"]),
    ],
)
def test_zero_compute_or_activations_get_a_warning_where_they_matter(build, training, fields):
    instance = build(training=training, objective="step_time", limits={"memory": "80 GB"})
    assert [each.field for each in pl.solve(instance).warnings] == fields
    assert not pl.solve(build(training=training)).warnings


def test_deepspeed_keeps_a_second_copy_of_the_gradients(build, tmp_path, caplog):
    """Stage 1 counts 2 + 4 + 12/4 bytes per parameter, and DeepSpeed holds 11."""
    job = {"model": MODEL, "training": STEP | {"microbatches": 4}, "limits": {"memory": "80 GB"}}
    policy = {"frameworks": ["deepspeed"]}
    result = pl.solve(build(**job, policy=policy))
    assert result.metrics["memory"] == 75e9
    assert [x.code for x in result.warnings] == ["framework-out-of-memory", "framework-sends-more"]
    for each in (result, pl.solve(build(**job))):
        caplog.clear()
        pl.export(each, "deepspeed", tmp_path / "out")
        assert "84.8 GiB of 74.5" in caplog.text
        assert "Solve again" not in caplog.text
    job["limits"]["reserve"] = "16 GB"
    result = pl.solve(build(**job, policy=policy))
    assert not result.warnings
    (path,) = pl.export(result, "deepspeed", tmp_path / "out")
    settings = json.loads(path.read_text())["zero_optimization"]
    assert (settings["stage"], settings["use_multi_rank_bucket_allreduce"]) == (2, False)


def test_ddp_has_buckets_beside_its_gradients(build, tmp_path, caplog):
    """Float32 weights, gradients, buckets, moments and autocast: 22 bytes, not 18; and a layer."""
    result = pl.solve(build(model=MODEL, limits={"memory": "150 GB"}), "ddp")
    pl.export(result, "fsdp2", tmp_path / "out")
    assert "165 GiB of 140 GiB" in caplog.text
    (path,) = pl.export(result, "verdict", tmp_path / "out")
    rows = {row["framework"]: row for row in json.loads(path.read_text())["frameworks"]}
    assert (rows["fsdp2"]["overhead"], rows["fsdp2"]["fits"]) == (32.8e9, False)
    assert (rows["internevo"]["overhead"], rows["internevo"]["fits"]) == (None, None)
