"""Frameworks allocate and send what a plan predicts for them, measured on four CPU ranks."""

import json
from pathlib import Path

import pytest
from launch_plans import job, pipeline
from megatron_command import megatron_command

import planner as pl
from planner.models.costs import deepspeed
from planner.models.costs.state import buckets
from planner.solvers.hierarchical_sharding.reporting.verdict import verdict
from tests.peers.test_training_launch import reports

pytestmark = pytest.mark.slow

LAYER = 128**2
PARAMETERS = 16 * LAYER
# Method, and bytes of a parameter and of a gradient.
CASES = {
    "deepspeed": [
        ("ddp", 2, 2),
        *((f"zero{stage}", *x) for stage in (1, 2, 3) for x in ((2, 2), (2, 4), (4, 4))),
    ],
    "fsdp2": [("ddp", 2, 4), ("zero3", 2, 4), ("zero3", 4, 4), ("shard_grad_op", 4, 4)],
    "megatron_fsdp": [
        ("ddp", 2, 4),
        ("zero3", 4, 4),
        *((f"zero{stage}", 2, x) for stage in (1, 2, 3) for x in (2, 4)),
    ],
}


def load(framework, parameter_bytes, gradient_bytes):
    level = {"name": "gpu", "fanout": 4, "unit_bandwidth": "1 GB/s"}
    return pl.load(
        {
            "problem": "hierarchical_sharding",
            "schema_version": 1,
            "name": framework,
            "topology": {"kind": "hierarchy", "levels": [level]},
            "model": {
                "parameters": PARAMETERS,
                "unit_parameters": LAYER,
                "parameter_bytes": parameter_bytes,
                "gradient_bytes": gradient_bytes,
                "optimizer_bytes": 12 if parameter_bytes == 2 else 8,
            },
            "training": {"microbatches": 2},
            "policy": {"frameworks": [framework]},
        }
    )


@pytest.mark.parametrize("framework", CASES)
def test_peak_memory_and_traffic(run_worker, monkeypatch, tmp_path, framework):
    pytest.importorskip({"fsdp2": "torch", "megatron_fsdp": "megatron"}.get(framework, framework))
    monkeypatch.setenv("TORCHDYNAMO_DISABLE", "1")
    monkeypatch.setattr(deepspeed, "BUCKET", LAYER)
    monkeypatch.setattr(deepspeed, "LIVE_PARAMETERS", LAYER)
    options = {"device": "cpu"} if framework == "fsdp2" else {}
    predicted = {}
    for method, parameter_bytes, gradient_bytes in CASES[framework]:
        instance = load(framework, parameter_bytes, gradient_bytes)
        result = pl.solve(instance, method)
        path = tmp_path / f"{method}_{parameter_bytes}_{gradient_bytes}"
        pl.export(result, framework.replace("_", "-"), path, options=options)
        found = verdict(instance, framework, result.plan).nearest
        seconds = result.value
        if any(each.code == "framework-sends-more" for each in result.warnings):
            seconds += result.metrics["sync_time"]
        predicted[path] = {"peak": found.memory + found.overhead, "sent": seconds * 1e9}
    run_worker("memory.py", framework, *predicted)
    ratios = {
        (path.name, name): value / figures[name]
        for path, figures in predicted.items()
        for name, value in json.loads(Path(f"{path}.measured").read_text()).items()
    }
    # One percent is for the activations, which the instance leaves out.
    assert {key: ratio for key, ratio in ratios.items() if not 0.8 <= ratio <= 1.01} == {}


@pytest.mark.parametrize(
    ("framework", "method"),
    [("fsdp2", "zero3"), ("megatron_fsdp", "zero2"), ("megatron_fsdp", "zero3")],
)
def test_one_table_is_reduced_at_a_time(run_worker, monkeypatch, tmp_path, framework, method):
    """An embedding and an output layer of four layers' size each; as one unit they need more."""
    pytest.importorskip("torch" if framework == "fsdp2" else "megatron")
    monkeypatch.setenv("TORCHDYNAMO_DISABLE", "1")
    monkeypatch.setattr(buckets, "MEGATRON_BUCKET", buckets.MEGATRON_BUCKET / 2000)
    tables = {"parameters": 8 * LAYER, "unit_parameters": 4 * LAYER, "buckets": 2}
    classes = [{"name": "block", "count": 16, "parameters": LAYER}, {"name": "embedding", **tables}]
    changes = {"model": {"classes": classes, "gradient_bytes": 4, "separate_output": True}}
    changes |= {"policy.as_exported": True, "policy.by_framework": True}
    result = pl.solve(load(framework, 2, 4), method, overrides=changes)
    options = {"device": "cpu"} if framework == "fsdp2" else {}
    (path,) = pl.export(result, framework.replace("_", "-"), tmp_path / "a_untied", options=options)
    run_worker("memory.py", framework, path)
    measured = json.loads(Path(f"{path}.measured").read_text())
    assert 0.9 <= measured["peak"] / result.metrics["memory"] <= 1.01
    if (framework, method) != ("megatron_fsdp", "zero3"):  # That gathers its tables only once.
        assert measured["sent"] == pytest.approx(result.value * 1e9)


def test_megatron_lm_holds_the_buckets_that_train_counts(run_worker, monkeypatch, tmp_path):
    """A table is a third of a layer, or nearly three layers; a bucket is a quarter of one."""
    pytest.importorskip("megatron")
    bucket = 50_000
    monkeypatch.setattr(buckets, "MEGATRON_BUCKET", bucket)
    shape = {"layers": 8, "hidden": 128, "heads": 4, "feed_forward": 384, "gated": True}
    commands, predicted = [], []
    for sharding in ("gradients", "parameters"):
        for vocabulary, is_tied in ((512, False), (4096, False), (4096, True)):
            model = shape | {"vocabulary": vocabulary, "tied": is_tied, "sequence": 2}
            plan = pipeline([8], data=4, sharding=sharding)
            result = pl.evaluate(job(model, global_batch=8, sequence_parallel=False), plan)
            (script,) = pl.export(result, "megatron", tmp_path / f"{len(commands)}.sh")
            commands.append(megatron_command(script, 4))
            command = json.loads(commands[-1].read_text())
            command["words"] += ["--ddp-bucket-size", str(bucket)]
            commands[-1].write_text(json.dumps(command))
            moments = result.metrics["memory_optimizer"] * 8 / 12
            predicted.append(result.metrics["peak_memory"] - moments)
    found = reports(run_worker, "megatron_fsdp_memory.py", commands)
    ratios = [report["peak"] / size for report, size in zip(found, predicted, strict=True)]
    assert all(0.8 <= ratio <= 1.01 for ratio in ratios), ratios
