"""What a GPU holds beside its saved activations, against traces and values worked out by hand."""

from contextlib import ExitStack
from unittest.mock import patch

import numpy as np
import pytest
from gpu_jobs import on_gpu
from launch_plans import job, pipeline
from layer_traces import DEVICE, LINKS
from pytest import approx  # noqa: PT013
from reference_optima.heterogeneous_training import optimum
from traced_bytes import PEAKS, megatron, torchtitan

import planner as pl
from planner.models.costs.pricing import model_costs
from planner.models.heterogeneous_training.simulation.iteration import Iteration

COPY = 2 * 8 * 2048
"""Bytes per token of a copy of Qwen3-30B's routed tokens: 8 experts each, of hidden size 2048."""
QWEN = megatron("qwen3-30b", expert=8)


def without_buffers(function, *arguments, **keywords):
    """Return the result of a call in which the terms under test are zero."""
    with ExitStack() as stack:
        for term in ("token_copy_bytes", "permutation_bytes", "cached_weight_bytes"):
            stack.enter_context(patch(f"planner.models.costs.pricing.{term}", return_value=0.0))
        return function(*arguments, **keywords)


def held(case, **changes):
    """Return the bytes per token that the buffers add to a stage without logits."""
    return case.predicted_peak(**changes) - without_buffers(case.predicted_peak, **changes)


@pytest.mark.parametrize("case", PEAKS, ids=str)
def test_the_peak_of_a_stage_covers_its_trace(case):
    # With one expert on a GPU, Megatron does not sort the tokens. We count that copy anyway.
    excess = 0.11 if case.model == "mixtral-8x7b" else 0.025
    assert PEAKS[case] <= case.predicted_peak() <= (1 + excess) * PEAKS[case]


@pytest.mark.parametrize(
    ("case", "changes", "copies"),
    [
        (QWEN, {}, 4),
        (QWEN, {"precision": "fp8"}, 5),
        (QWEN, {"expert_load": 1.5}, 1 + 3 * 1.5),  # A GPU sends its own tokens at any load.
        (QWEN, {"expert": 1}, 3),
        (QWEN, {"recompute": "selective"}, 4),  # The permutation is among the saved tensors.
        (QWEN, {"expert": 4, "expert_tensor": 2}, 2 + 2 * (1 + 1 + 2) + 2),
        (QWEN, {"framework": "deepspeed"}, 0),
        (torchtitan("qwen3-30b"), {}, 6),
        (torchtitan("qwen3-30b", "full"), {"expert_load": 1.5}, 6),
    ],
)
def test_the_copies_of_the_routed_tokens(case, changes, copies):
    assert held(case, **changes) == approx(copies * COPY)


def test_biased_experts_hold_their_results_in_32_bits_twice():
    assert held(megatron("gpt-oss-20b", expert=8)) == approx((2 + 1 + 2 + 2) * 2 * 4 * 2880)


def memories(layers, vocabulary, recompute="none", **training):
    """Return the bytes per token that the buffers add to each stage of Qwen3-30B."""
    model = {"architecture": "qwen3-30b", "layers": sum(layers), "vocabulary": vocabulary}
    plan = pipeline(layers, recompute=recompute, data=8, expert=8)

    def stages():
        instance = pl.load(job(model, framework="megatron", **training))
        return Iteration(instance.view, pl.evaluate(instance, plan).plan, simulate=False).stages

    pairs = zip(stages(), without_buffers(stages), strict=True)
    return [(now.memory - bare.memory) / 4096 for now, bare in pairs]


def test_the_logits_of_the_last_stage_share_the_memory_of_the_copies():
    assert memories([1, 1], 151_936) == approx([4 * COPY, 0], abs=1e-3)
    assert memories([1, 1], 1024) == approx([4 * COPY, 4 * COPY - 6 * 1024])


def test_the_last_stage_grows_with_the_load_like_any_other():
    # The tolerated load is extrapolated linearly, so the logits must not hide any of this growth.
    model = {"architecture": "qwen3-30b", "layers": 2}
    instance = pl.load(job(model, framework="megatron", expert_load=1.5))
    plan = pl.evaluate(instance, pipeline([1, 1], recompute="full", data=8, expert=8)).plan
    first, last = Iteration(instance.view, plan, simulate=False).stages
    assert last.headroom == approx(first.headroom)


def test_a_recomputed_layer_keeps_one_permutation_for_all_micro_batches():
    permutation = (1 + 2 * 4) * 128  # A mask and two 32-bit indices for each of the experts.
    assert memories([3, 2], 151_936, "full") == approx(
        [4 * COPY + 3 * permutation, 2 * permutation]
    )


def test_the_dispatchers_buffers_are_those_of_the_longest_sample():
    instance = QWEN.instance()

    def costs():
        layout = QWEN.layout(instance, recompute="full", mean_sequence=512)
        return model_costs(instance.view.transformer, 4096, layout, DEVICE, LINKS)

    now, bare = costs(), without_buffers(costs)
    assert now.workspace - bare.workspace == approx(4096 * 4 * COPY)
    assert now.layers[0].buffers - bare.layers[0].buffers == approx(4096 * (1 + 2 * 4) * 128)
    assert bare.output.buffers - now.output.buffers == approx(4096 * 6 * 1024)  # All the logits.


def cached(case, **changes):
    """Return the bytes that the buffers add to the state of a layer."""
    instance = case.instance()

    def state():
        layout = case.layout(instance, **changes)
        return model_costs(instance.view.transformer, 4096, layout, DEVICE, LINKS).layers[0].state

    return state() - without_buffers(state)


@pytest.mark.parametrize(
    ("precision", "sharding", "data", "width"),
    [
        ("nvfp4", "parameters", 8, 1.125),
        ("nvfp4", "gradients", 8, 1.125),
        ("nvfp4", "none", 8, 1.125),
        ("nvfp4", "none", 1, 0),
        ("nvfp4", "optimizer", 8, 0),
        ("fp8", "none", 8, 2),
        ("mxfp8", "none", 8, 2.0625),
        ("fp8", "parameters", 8, 0),
        ("bf16", "none", 8, 0),
    ],
)
def test_weights_are_cached_unless_the_export_gathers_them_quantised(
    precision, sharding, data, width, tmp_path
):
    weights = 4096 * (2 * 4096 + 2 * 1024 + 3 * 14_336) / 2
    case = megatron("llama-3-8b", tensor=2)
    assert cached(case, precision=precision, sharding=sharding, data=data) == approx(
        width * weights
    )

    result = on_gpu("B200", plan={"sharding": sharding, "data": data}, precision=precision)
    script = pl.export(result, "megatron", tmp_path / "launch.sh")[0].read_text()
    is_gathered = precision != "bf16" and not width
    assert ("--fp4-param-gather" in script) == (is_gathered and precision == "nvfp4")
    assert ("--fp8-param-gather" in script) == (is_gathered and precision != "nvfp4")


def test_the_flag_follows_the_sharding_of_the_export_whatever_framework_was_planned(tmp_path):
    result = on_gpu("B200", plan={"data": 8}, precision="nvfp4", framework="torchtitan")
    script = pl.export(result, "megatron", tmp_path / "launch.sh")[0].read_text()
    assert "--use-megatron-fsdp" not in script
    assert "--fp4-param-gather" in script


def test_the_cache_has_a_gpus_own_experts():
    dense = 2048 * (2 * 4096 + 2 * 512 + 128)
    experts = 128 * 3 * 2048 * 768 / np.array([2, 8])
    found = cached(QWEN, precision="nvfp4", sharding="parameters", expert=np.array([2, 8]))
    assert found == approx(1.125 * (dense + experts))


def test_the_cache_is_reported_among_the_weights():
    plan = {"sharding": "none", "data": 8}
    now = on_gpu("B200", plan=plan, precision="fp8").metrics
    bare = without_buffers(on_gpu, "B200", plan=plan, precision="fp8").metrics
    cache = now["peak_memory"] - bare["peak_memory"]
    assert cache > 0
    assert now["memory_weights"] - bare["memory_weights"] == approx(cache)


def test_only_transformer_engine_caches_weights():
    assert cached(torchtitan("qwen3-30b"), precision="nvfp4") == 0


@pytest.mark.exhaustive
@pytest.mark.parametrize("share", [0.99, 0.8, 0.6, 0.5])
def test_the_search_agrees_with_enumeration_where_the_buffers_bind(share):
    model = {"kind": "transformer", "layers": 4, "hidden": 1024, "heads": 8, "vocabulary": 4096}
    model |= {"gated": True, "experts": 64, "experts_per_token": 8, "feed_forward": 256}
    search = {"tensor": 1, "context": 1, "interleave": 1, "expert": 2, "expert_tensor": 1}
    search |= {"pipeline": [1, 2], "micro_batch": [1, 2], "recompute": ["none", "full"]}
    search["sharding"] = ["optimizer", "parameters"]

    def question(memory):
        gpu = {"base": "B200", "memory": f"{memory!r} B"}
        return {
            "problem": "heterogeneous_training",
            "cluster": {"pools": [{"name": "a", "nodes": 1, "gpus_per_node": 4, "gpu": gpu}]},
            "model": model,
            "job": {"sequence": 16_384, "global_batch": 16, "precision": "nvfp4", "expert_load": 1},
            "search": search,
            "limits": {"reserved": False, "memory_share": 1},
        }

    unlimited = pl.solve(question(1e12))
    limited = question(share * unlimited.metrics["peak_memory"])
    result = pl.solve(limited)
    assert result.status == "optimal"
    assert result.value == approx(optimum(pl.load(limited)))
    assert pl.verify(result)
