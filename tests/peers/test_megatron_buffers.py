"""Megatron-Core keeps the weights, gradients and logits that we count."""

from pathlib import Path

import pytest

import planner as pl

pytest.importorskip("megatron")

LLAMA = Path(__file__).parents[2] / "instances" / "operator_sharding" / "llama3_8b.yaml"


def test_weights_and_gradients_are_not_sharded(run_worker, tmp_path):
    counted = {}
    for gradient_bytes, sharded_bytes in ((2, 16), (4, 12)):
        changes = ["model.layers=1", "policy.frameworks=[megatron]"]
        changes.append(f"training.gradient_bytes={gradient_bytes}")
        result = pl.solve(pl.load(LLAMA, overrides=changes))
        (path,) = pl.export(result, "megatron-layout", tmp_path / str(gradient_bytes))
        parameters = result.metrics["memory_parameters"] / 2
        counted[path] = 2 + result.metrics["memory_states"] / parameters - sharded_bytes / 4
    run_worker("megatron_buffers.py", *counted)
    assert {path: float(Path(f"{path}.measured").read_text()) for path in counted} == counted


def test_the_exported_loss_holds_the_predicted_logits(run_worker, tmp_path):
    metrics = pl.train("llama-3.2-1b", "H100:1", batch=1, sequence=4096).result.metrics
    run_worker("megatron_loss_memory.py", tmp_path / "bytes")
    measured = float((tmp_path / "bytes").read_text()) * 4096 * 128_256
    assert metrics["memory_logits"] == pytest.approx(measured, rel=0.01)
