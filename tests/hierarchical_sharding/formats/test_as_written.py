"""A Python export fits and starts as it is written, and its head says what it needs."""

import pytest

import planner as pl

EXPORTS = ["fsdp2", "megatron-fsdp"]
NONE = {"name": "none", "activations": 1, "forward": 0}
PARTIAL = {"name": "attention", "activations": 0.5, "forward": 0.25}
FULL = {"name": "full", "activations": 0.1, "forward": 1}
V100 = {
    "problem": "hierarchical_sharding",
    "cluster": "V100-32G:8",
    "model": "llama-3.2-1b",
    "job": {"sequence": 512, "global_batch": 8},
}


def solved(recomputation, memory):
    """Two sequences take 2 x (1 + 2) s and 10 GB each; the state is negligible."""
    batch = {"sequences": 2, "activations": "10 GB", "forward": "1 s", "backward": "2 s"}
    level = {"name": "gpu", "fanout": 2, "unit_bandwidth": "1 TB/s", "latency": "0 s"}
    instance = pl.instance(
        "hierarchical_sharding",
        topology={"kind": "hierarchy", "levels": [level]},
        model={"parameters": 16, "unit_parameters": 0},
        training={"batch": batch | {"recomputation": recomputation}},
        limits={"memory": memory},
        objective="step_time",
    )
    return pl.solve(instance)


def words_of(result, export, folder):
    (path,) = pl.export(result, export, folder / "shard.py")
    return " ".join(path.read_text().split())


@pytest.mark.parametrize("export", EXPORTS)
@pytest.mark.parametrize("recomputation", [[NONE, PARTIAL, FULL], [FULL, PARTIAL]])
def test_whole_layers_replace_a_partial_recomputation(export, recomputation, tmp_path, caplog):
    text = words_of(solved(recomputation, "6 GB"), export, tmp_path)
    assert "RECOMPUTE = True MICROBATCHES = 2" in text
    assert "recomputes whole layers: 8 s (+23.1 %), 1 GB." in text
    assert "for the planned 6.5 s" in text
    assert "instead (8.00 s per step)" in caplog.text


def test_an_unknown_cost_of_whole_layers_is_not_stated(tmp_path):
    text = words_of(solved([NONE, PARTIAL], "6 GB"), "fsdp2", tmp_path)
    assert "RECOMPUTE = True MICROBATCHES" in text
    assert "recomputes whole layers. Once" in text


@pytest.mark.parametrize(("memory", "time", "recomputes"), [("11 GB", 6, False), ("2 GB", 8, True)])
def test_other_plans_are_written_as_planned(memory, time, recomputes, tmp_path):
    text = words_of(solved([NONE, PARTIAL, FULL], memory), "fsdp2", tmp_path)
    assert f"Expected: {time} s" in text
    assert f"RECOMPUTE = {recomputes} MICROBATCHES" in text
    assert "Assumed" not in text
    assert "V100" not in text


@pytest.mark.exhaustive
@pytest.mark.parametrize("export", EXPORTS)
def test_the_head_names_packages_and_assumptions(export, tmp_path):
    text = words_of(pl.solve(V100, "zero3"), export, tmp_path)
    for words in ("torch 2.16", "2.14 for CUDA 12.6", "unfused kernels, full loss", "fused=True"):
        assert words in text
    assert ("megatron-core" in text) == (export == "megatron-fsdp")


@pytest.mark.exhaustive
def test_bf16_is_refused_on_a_gpu_without_it(tmp_path):
    instance = pl.load(V100, overrides={"training.fp16": False})
    assert any("training.fp16: true" in note for note in instance.origin.notes)
    result = pl.solve(instance, "zero3")
    for export in (*EXPORTS, "deepspeed"):
        with pytest.raises(pl.CapabilityError, match="has no bf16"):
            pl.export(result, export, tmp_path / export)
