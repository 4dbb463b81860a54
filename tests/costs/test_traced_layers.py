"""The activations of each kind of layer, against traces in Megatron-LM and TorchTitan."""

from unittest.mock import patch

import pytest
from launch_plans import job, pipeline
from traced_bytes import TRACED, megatron, torchtitan

import planner as pl
from planner.formats.frameworks.buildable import model_obstacles
from planner.models.descriptions.catalog import has_only_experts, model_catalog
from planner.models.descriptions.transformer import Transformer

WITHOUT_TENSORS = {
    # Sizes that every model, or every model with a listed block, may have.
    *("name", "source", "model_type", "layers", "hidden", "heads", "key_value_heads", "head_size"),
    *("feed_forward", "expert_feed_forward", "vocabulary", "tied", "positions", "dense_layers"),
    *("fused_projections", "context_length", "query_scaling_after", "qkv_bias"),
    "vision_encoder",  # It only adds weights, outside the layers.
    # Positions and norms, as far as they change only values.
    *("rope_base", "rope_share", "rope_interleaved", "rope_scaling", "index_rope_interleaved"),
    *("window_rope_base", "no_rope_every", "norm_epsilon", "norm_zero_centred"),
    # How a router chooses and balances.
    *("expert_groups", "groups_per_token", "score", "normalised", "scale", "expert_bias"),
    *("balancing", "balancing_coefficient", "bias_update_rate"),
}
"""The fields that add no tensor to a layer. Any other, even a new one, makes another kind."""
CHOICES = ("norm", "norm_placement", "qk_norm", "activation")

LESS_EXACT = {
    megatron("gpt2"): 1.14,  # On a CPU, a dropout mask has 16 bits. We count none.
    megatron("qwen3-8b", modules=("core_attn",)): 1.08,  # The values stay a view.
}


def kind_of(model):
    """Return the options of a model that can change what its layers save."""
    fields = model.model_dump(exclude_defaults=True)
    fields |= fields.pop("settings", {})
    fields |= fields.pop("router", {})
    return frozenset(
        f"{name}={value}" if name in CHOICES else name
        for name, value in fields.items()
        if value and name not in WITHOUT_TENSORS
    )


@pytest.mark.parametrize("framework", ["megatron", "torchtitan"])
def test_every_exported_kind_of_model_is_traced(framework):
    traced_models = [case.model for case in TRACED if case.framework == framework]
    traced_kinds = {kind_of(Transformer.named(name)) for name in traced_models}

    names = [name for name in model_catalog() if not has_only_experts(name)]
    models = {name: Transformer.named(name) for name in names}
    exported = [name for name in models if not model_obstacles(framework, models[name], 1024)]
    assert len(exported) > 50
    assert [name for name in exported if kind_of(models[name]) not in traced_kinds] == []


@pytest.mark.parametrize("case", TRACED, ids=str)
def test_a_layer_keeps_the_traced_bytes(case):
    for size, traced in zip(case.predicted().values(), TRACED[case], strict=True):
        assert 0.93 <= traced / size <= LESS_EXACT.get(case, 1.008)


def increase(case, other=None, **changes):
    """Return the bytes per token that the last kind of layer gains, without its allowance."""
    before, after = case.predicted(), (other or case).predicted(**changes)
    return pytest.approx((after[max(after)] - before[max(before)]) / 1.01)


def test_sparse_attention_saves_the_indices_and_latent_keys_of_its_sequence():
    case = megatron("deepseek-v3.2")
    assert increase(case, tokens=8192) == 4 * (2048 - 104)

    four_ranks = case._replace(context=4)
    assert increase(case, four_ranks, tokens=26) == 3 * 2 * (512 + 64)


def test_only_the_kernels_of_full_cuda_graphs_clamp_without_a_copy():
    assert increase(megatron("gpt-oss-20b"), cuda_graphs="full") == -2 * 4 * 2 * 2880


def as_standard_layers(case, **changes):
    """Return the prediction for layers that save nothing beyond Llama's tensors."""
    term = "planner.models.costs.activations.layer.with_traced_tensors"
    with patch(term, lambda _setting, _widths, whole: whole):
        return case.predicted(**changes)


def test_fine_tuning_counts_the_inputs_of_qk_norms_once():
    case = megatron("qwen3-8b")
    assert case.predicted(kernels="fused") == as_standard_layers(case, kernels="fused")


def test_an_uneven_load_does_not_multiply_the_results_of_torchtitans_experts():
    in_experts = 2 * 8 * (2048 + 3 * 768)
    assert increase(torchtitan("qwen3-30b"), expert_load=1.5) == in_experts / 2


def test_torchtitans_selective_keeps_its_own_keys_beside_the_gathered_ones():
    case = torchtitan("qwen3-8b", "selective")
    assert increase(case, case._replace(context=2)) == 2 * 2 * (2 * 8 * 128)


@pytest.mark.parametrize("tensor", [1, 8])
def test_llamas_layers_keep_their_count(tensor):
    for case in (megatron("llama-3-8b", tensor=tensor), torchtitan("llama-3-8b", tensor=tensor)):
        assert case.predicted() == as_standard_layers(case)


def sharding_activations(model, **job):
    instance = {"problem": "hierarchical_sharding", "cluster": "B200:8", "model": model}
    loaded = pl.load(instance | {"job": {"sequence": 1024, "global_batch": 8} | job})
    return loaded.training.batch.activations


@pytest.mark.parametrize("case", [megatron("qwen3.5-9b"), torchtitan("qwen3.5-9b")], ids=str)
def test_a_sharding_counts_the_traced_layers(case):
    sizes = [
        sharding_activations({"base": case.model, "layers": layers}, framework=case.framework)
        for layers in (4, 8)
    ]
    recurrent, attention = TRACED[case]
    assert sizes[1] - sizes[0] == pytest.approx(1024 * (3 * recurrent + attention), rel=0.015)


def test_soft_capped_logits_save_their_tanh():
    uncapped = {"base": "gemma-2-2b", "settings": {"logit_soft_cap": None}}
    increase = sharding_activations("gemma-2-2b") - sharding_activations(uncapped)
    assert increase == pytest.approx(1.01 * 2 * 1024 * 256_000)  # Small tensors add 1 %.


@pytest.mark.parametrize("framework", ["transformers", "megatron"])
def test_training_counts_that_tanh_too(framework):
    model = {"architecture": "gemma-2-2b", "layers": 1, "sequence": 4096}
    memory = []
    for settings in ({}, {"settings": {"logit_soft_cap": None}}):
        instance = job(model | settings, framework=framework, loss="full")
        memory.append(pl.evaluate(instance, pipeline([1])).metrics["peak_memory"])
    assert memory[0] - memory[1] == pytest.approx(2 * 4096 * 256_000)
