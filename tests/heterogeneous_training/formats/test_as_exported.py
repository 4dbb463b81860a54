"""The cost model agrees with the exported TorchTitan recipe."""

import pytest
from launch_plans import job, pipeline

import planner as pl


def on_ethernet(model, gpus_per_node, sequence, global_batch, **search):
    """Return two nodes of H100 with 25 Gbit/s between them, for one data-parallel layout."""
    nics = [{"fabric": "eth", "profile": "TCP-25", "efficiency": 0.9}]
    pool = {"name": "a", "nodes": 2, "gpus_per_node": gpus_per_node, "gpu": "H100", "nics": nics}
    fixed = dict.fromkeys(("tensor", "pipeline", "context", "micro_batch"), 1)
    return {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": "job",
        "cluster": {"pools": [pool]},
        "model": model,
        "job": {"sequence": sequence, "global_batch": global_batch, "framework": "torchtitan"},
        "search": fixed | {"data": 2 * gpus_per_node, "recompute": "none"} | search,
    }


def seconds(instance):
    """Return the step time, and that of a result from before `as_exported`."""
    changes = [], ["job.as_exported=false"]
    return [pl.solve(instance, overrides=each).value for each in changes]


def test_hsdp_reduces_among_replicas_once():
    instance = on_ethernet("llama-3-8b", 8, 8192, 256, sharding="parameters", shard_group=8)
    assert seconds(instance) == pytest.approx([30, 241], rel=0.02)


def test_zero_2_gathers_in_every_micro_batch():
    instance = on_ethernet("llama-3.2-1b", 1, 2048, 32, sharding="gradients")
    assert seconds(instance) == pytest.approx([27, 18.9], rel=0.02)


def test_the_search_defers_the_reduction_on_a_slow_network(tmp_path):
    result = pl.solve(on_ethernet("llama-3.2-1b", 1, 2048, 32))
    assert result.plan.effective_sharding == "optimizer"
    assert result.value < 27 / 8
    (recipe,) = pl.export(result, "torchtitan", tmp_path / "recipe.py")
    assert '"fsdp_defer_gradient_reduction": True' in recipe.read_text()


def test_the_chunked_loss_fits_a_long_sequence():
    model = {"architecture": "qwen3-0.6b", "sequence": 65536}
    instance = job(model, global_batch=1, framework="torchtitan")
    plan = pipeline([28], 1, "full", sharding="parameters")
    chunked, whole = (
        pl.evaluate(instance, plan, overrides=changes).metrics["peak_memory"]
        for changes in ([], ["training.loss_chunks=1"])
    )
    assert chunked == pytest.approx(22e9, rel=0.05)

    # Eight chunks save 7/8 of 4 bytes per logit, but sum the table's gradient in 32 bits.
    assert whole - chunked == pytest.approx(151_936 * (7 / 8 * 4 * 65_536 - 4 * 1024))


@pytest.mark.parametrize(
    ("sequence", "recompute", "options", "chunks"),
    [
        (4096, "none", {}, None),
        (4096, "selective", {}, 8),
        (4100, "full", {}, 4),
        (4096, "none", {"loss_chunks": 16}, 16),
        (4096, "full", {"loss_chunks": 1}, None),
        (4096, "none", {"as_exported": False}, 8),
    ],
)
def test_the_recipe_has_the_planned_loss_chunks(sequence, recompute, options, chunks, tmp_path):
    model = {"architecture": "llama-3-8b", "sequence": sequence}
    instance = job(model, framework="torchtitan", **options)
    result = pl.evaluate(instance, pipeline([32], 1, recompute, data=2, sharding="parameters"))
    text = pl.export(result, "torchtitan", tmp_path / "recipe.py")[0].read_text()
    assert f"num_chunks={chunks}," in text if chunks else "ChunkedLoss" not in text
