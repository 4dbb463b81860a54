"""The predicted peak memory of fine-tuning against real steps of `transformers`, peft and FSDP2."""

import json
import random
from pathlib import Path

import pytest
from launch_plans import pipeline

import planner as pl
from planner.models.descriptions.hf_config import read_hf_config

pytestmark = pytest.mark.slow

SEED = 2026
PEAKS_IN_GATHER = 17
"""The random case whose price is largest while FSDP2 gathers a layer in the forward pass."""
TARGETS = (["q", "v"], ["q", "k", "v", "o"], ["q", "k", "v", "o", "gate", "up", "down"])


def random_case(draw):
    heads = draw.choice([4, 8])
    hidden = 32 * heads
    gpus, micro_batch = draw.choice([1, 1, 2, 4, 8]), draw.choice([1, 2, 4, 8])
    adapter = {"rank": draw.choice([2, 4, 8]), "targets": draw.choice(TARGETS)}
    return {
        "config": {
            "model_type": draw.choice(["llama", "qwen2", "qwen3"]),
            "num_hidden_layers": draw.randint(4, 8),
            "hidden_size": hidden,
            "head_dim": 32,
            "num_attention_heads": heads,
            "num_key_value_heads": heads // draw.choice([1, 2, 4]),
            "intermediate_size": draw.randint(5, 10) * hidden // 2,
            "vocab_size": hidden * draw.choice([2, 8, 32]),
            "tie_word_embeddings": draw.random() < 0.3,
        },
        "job": {
            "framework": "transformers",
            "loss": "full",
            "sequence": draw.choice([32, 64, 128]),
            "global_batch": gpus * micro_batch * draw.choice([1, 2]),
            "adapter": draw.choice([None, adapter]),
            "master_weights": draw.random() < 0.5,
            "fused_optimizer": draw.random() < 0.7,
        },
        "gpus": gpus,
        "micro_batch": micro_batch,
        "sharding": "none" if gpus == 1 else draw.choice(["gradients", "parameters", "parameters"]),
        "recompute": draw.choice(["none", "full"]),
    }


def predicted(case):
    gpu = case.get("gpu", "H100")
    instance = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "cluster": {"pools": [{"name": "a", "gpu": gpu, "nodes": 1, "gpus_per_node": 8}]},
        "model": {"kind": "transformer", **read_hf_config(case["config"])[0]},
        "job": case["job"],
    }
    layers = [case["config"]["num_hidden_layers"]]
    layout = {name: case[name] for name in ("micro_batch", "sharding")}
    plan = pipeline(layers, 1, case["recompute"], data=case["gpus"], **layout)
    return pl.evaluate(pl.load(instance), plan).metrics


def test_dpo_in_the_trainer_of_trl(run_worker, record_figures, tmp_path):
    pytest.importorskip("trl")
    draw = random.Random(SEED)
    cases = []
    for preference, adapter, master_weights, recompute in [
        ("dpo", {"rank": 4, "targets": TARGETS[2]}, True, "none"),
        ("dpo", {"rank": 4, "targets": TARGETS[0]}, True, "full"),
        ("dpo", None, True, "none"),
        ("dpo", None, False, "full"),
        ("reference_free", None, False, "none"),
    ]:
        case = random_case(draw) | {"gpus": 1, "micro_batch": 2, "sharding": "none"}
        # With a padding mask, SDPA repeats grouped keys, which the priced FlashAttention does not.
        heads = case["config"]["num_attention_heads"]
        case["config"] |= {"vocab_size": 128, "num_key_value_heads": heads, "num_hidden_layers": 4}
        case["job"] |= {"sequence": 128, "global_batch": 2, "loss": "fused", "adapter": adapter}
        case["job"] |= {"preference": preference, "master_weights": master_weights}
        cases.append(case | {"recompute": recompute})
    path = tmp_path / "cases.json"
    path.write_text(json.dumps(cases))
    run_worker("trl_dpo.py", path)
    ratios = []
    for case, measured in zip(cases, json.loads(Path(f"{path}.measured").read_text()), strict=True):
        metrics = predicted(case)
        passes = 2 if case["job"]["preference"] == "dpo" else 1
        assert measured["passes"] == [[4, 128]] * passes
        assert metrics["memory_weights"] == pytest.approx(measured["weights"], rel=0.01)
        ratios.append(metrics["peak_memory"] / measured["peak"])
    record_figures(lowest_ratio=min(ratios), highest_ratio=max(ratios))
    assert ratios == pytest.approx([1] * len(cases), abs=0.05)


def test_peak_memory_of_random_shapes(run_worker, record_figures, tmp_path):
    pytest.importorskip("peft")
    draw = random.Random(SEED)
    cases = [random_case(draw) for _ in range(20)]
    path = tmp_path / "cases.json"
    path.write_text(json.dumps(cases))
    run_worker("trainer_memory.py", path)
    traces = json.loads(Path(f"{path}.measured").read_text())
    ratios = []
    for case, measured in zip(cases, traces, strict=True):
        metrics = predicted(case)
        ratios.append(metrics["peak_memory"] / measured["peak"])
        if case["job"]["adapter"]:
            assert metrics["trainable_parameters"] == measured["trained"]
    record_figures(lowest_ratio=min(ratios), highest_ratio=max(ratios))

    # The price peaks with three copies of a layer, of which PyTorch 2.16 holds only two.
    metrics = predicted(cases[PEAKS_IN_GATHER])
    excess = metrics["peak_memory"] - traces[PEAKS_IN_GATHER]["peak"]
    assert 0 <= excess <= metrics["memory_buffers"] / 3
    del ratios[PEAKS_IN_GATHER]
    assert ratios == pytest.approx([1] * len(ratios), abs=0.05)


def test_peak_memory_of_packed_samples_in_sdpa(run_worker, record_figures, tmp_path):
    """The CPU's fused kernel stands in for the memory-efficient one; both save only the mask."""
    pytest.importorskip("transformers")
    draw = random.Random(SEED + 1)
    cases = []
    for sequence, recompute in [(512, "none"), (2048, "none"), (512, "full"), (4096, "full")]:
        case = random_case(draw) | {"gpus": 1, "micro_batch": 1, "sharding": "none"}
        case["config"] |= {"num_hidden_layers": 4, "num_key_value_heads": 2, "vocab_size": 256}
        case["job"] |= {"sequence": sequence, "global_batch": 1, "adapter": None}
        case["job"] |= {"master_weights": True}
        cases.append(case | {"gpu": "V100-32G", "recompute": recompute, "packed_samples": 4})
    path = tmp_path / "cases.json"
    path.write_text(json.dumps(cases))
    run_worker("trainer_memory.py", path)

    measured = json.loads(Path(f"{path}.measured").read_text())
    ratios = [
        predicted(case)["peak_memory"] / trace["peak"]
        for case, trace in zip(cases, measured, strict=True)
    ]
    record_figures(lowest_ratio=min(ratios), highest_ratio=max(ratios))
    assert ratios == pytest.approx([1] * len(cases), abs=0.05)


def sparse_case(model_type, master_weights, recompute, gpus, micro_batch, index_heads):
    # The CPU's fused attention needs keys and values of the same width.
    config = {"qk_nope_head_dim": 16, "qk_rope_head_dim": 16, "v_head_dim": 32}
    config |= {"model_type": model_type, "num_hidden_layers": 4, "first_k_dense_replace": 3}
    config |= {"hidden_size": 64, "intermediate_size": 128, "vocab_size": 128}
    config |= {"num_attention_heads": 2, "num_key_value_heads": 2}
    config |= {"q_lora_rank": 32, "kv_lora_rank": 32, "n_group": 1, "topk_group": 1}
    config |= {"n_routed_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 32}
    config |= {"index_n_heads": index_heads, "index_head_dim": 32, "index_topk": 16}
    job = {"framework": "transformers", "loss": "full", "adapter": None, "fused_optimizer": True}
    job |= {"sequence": 384, "global_batch": gpus * micro_batch, "master_weights": master_weights}
    return {
        "config": config,
        "job": job,
        "gpus": gpus,
        "micro_batch": micro_batch,
        "sharding": "none" if gpus == 1 else "parameters",
        "recompute": recompute,
    }


def test_peak_memory_of_sparse_attention(run_worker, tmp_path):
    pytest.importorskip("transformers")
    cases = [
        sparse_case("glm_moe_dsa", True, "none", gpus=1, micro_batch=1, index_heads=32),
        sparse_case("glm_moe_dsa", True, "full", gpus=4, micro_batch=1, index_heads=32),
        sparse_case("deepseek_v32", False, "none", gpus=1, micro_batch=2, index_heads=8),
        sparse_case("deepseek_v32", False, "full", gpus=1, micro_batch=1, index_heads=32),
    ]
    path = tmp_path / "cases.json"
    path.write_text(json.dumps(cases))
    run_worker("trainer_memory.py", path)

    measured = [each["peak"] for each in json.loads(Path(f"{path}.measured").read_text())]
    assert [predicted(case)["peak_memory"] for case in cases] == pytest.approx(measured, rel=0.05)
