"""With its distributed optimizer, Megatron-Core keeps the weights and gradients that we count."""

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
