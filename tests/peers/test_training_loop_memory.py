"""The manual's `train.py` stays within the memory predicted for a job without a framework."""

import json
from pathlib import Path

import pytest
from fsdp2_traces import TRACES
from narrowed_models import narrowed_config

import planner as pl
from planner.models.descriptions.hf_config import read_hf_config
from planner.solvers.hierarchical_sharding.baselines.fixed import plan_of
from planner.solvers.hierarchical_sharding.reporting.verdict import verdict

pytestmark = pytest.mark.slow

SEQUENCE = 128
LLAMA = {
    "model_type": "llama",
    "num_hidden_layers": 3,
    "hidden_size": 64,
    "head_dim": 16,
    "num_attention_heads": 4,
    "num_key_value_heads": 2,
    "intermediate_size": 192,
    "vocab_size": 128,
    "tie_word_embeddings": False,
}
QWEN = LLAMA | {"model_type": "qwen3", "vocab_size": 1024, "tie_word_embeddings": True}
# The model, the method, and the micro-batches with their size and recomputation.
CASES = {
    "fsdp2": [
        (LLAMA, "zero3", "2x2-none"),
        (LLAMA, "zero3", "1x4-full"),
        (QWEN, "shard_grad_op", "2x2-none"),
        (QWEN, "zero3", "2x2-full"),
        (LLAMA, "ddp", "2x2-none"),
    ],
    "megatron-fsdp": [
        (LLAMA, "zero1", "2x2-none"),
        (LLAMA, "zero3", "2x2-full"),
    ],
}


@pytest.mark.parametrize("export", CASES)
def test_peak_memory(run_worker, monkeypatch, tmp_path, export):
    pytest.importorskip("transformers")
    pytest.importorskip("torch" if export == "fsdp2" else "megatron")
    monkeypatch.setenv("TORCHDYNAMO_DISABLE", "1")
    options = {"device": "cpu"} if export == "fsdp2" else {}

    predicted = {}
    for config, method, schedule in CASES[export]:
        instance = pl.instance(
            "hierarchical_sharding",
            cluster="H100:2",
            model={"kind": "transformer", **read_hf_config(config)[0]},
            job={"sequence": SEQUENCE, "global_batch": 8},
        )
        index = [each.name for each in instance.view.schedules].index(schedule)
        plan = plan_of(instance.view, method).model_copy(update={"schedule": index})
        path = tmp_path / f"{config['model_type']}_{method}_{schedule}.py"
        pl.export(pl.evaluate(instance, plan), export, path, options=options)
        Path(f"{path}.config").write_text(json.dumps(config))
        found = verdict(instance, export.replace("-", "_"), plan).nearest
        predicted[path] = found.memory + found.overhead

    run_worker("unmodified_model.py", export, SEQUENCE, *predicted)
    ratios = {
        path.stem: int(Path(f"{path}.measured").read_text()) / size
        for path, size in predicted.items()
    }
    assert all(0.75 <= ratio <= 1 for ratio in ratios.values()), ratios


@pytest.mark.parametrize("trace", TRACES, ids=lambda trace: trace.model)
def test_a_recorded_trace_of_fsdp2_repeats(run_worker, tmp_path, trace):
    pytest.importorskip("transformers")
    instance = trace.instance()
    path = tmp_path / "shard.py"
    pl.export(pl.evaluate(instance, trace.plan(instance)), "fsdp2", path, options={"device": "cpu"})
    case = narrowed_config(trace.model, scale=1) | {"gpus": trace.gpus, "sequence": trace.sequence}
    Path(f"{path}.config").write_text(json.dumps(case))

    run_worker("exported_fsdp2_memory.py", path)
    peak = int(Path(f"{path}.measured").read_text())
    assert peak / 2**30 == pytest.approx(trace.newest_gib, abs=0.01)
