"""The settings of a model: from `config.json` and the catalog into a stored result."""

import json
import math

import pytest
from tiny_models import TINY_MODELS

import planner as pl
from benchmarks.support.driver import DATA
from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.hf_config import read_hf_config
from planner.models.descriptions.names import has_unknown_release
from planner.models.descriptions.settings import ModelSettings
from planner.models.descriptions.transformer import Transformer

SMALL = {
    "num_hidden_layers": 4,
    "hidden_size": 256,
    "num_attention_heads": 4,
    "num_key_value_heads": 4,
    "intermediate_size": 512,
    "vocab_size": 1024,
}
EXPERTS = {"num_experts": 8, "num_experts_per_tok": 2, "moe_intermediate_size": 64}
LATENT = {"kv_lora_rank": 32, "qk_nope_head_dim": 32, "qk_rope_head_dim": 16, "v_head_dim": 32}
YARN = {"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 512}
QWEN3 = SMALL | {"model_type": "qwen3", "rope_theta": 1e6, "max_position_embeddings": 40960}
OF_QWEN3 = {"context_length": 40960, "rope_base": 1e6, "norm_epsilon": 1e-6, "qk_norm": "head"}


def read(model_type, **keys):
    return Transformer(**read_hf_config(SMALL | {"model_type": model_type} | keys)[0]).settings


def given(settings):
    return settings.model_dump(mode="json", exclude_defaults=True)


def named(name):
    return Transformer.named(name).settings


@pytest.mark.parametrize(
    ("model_type", "keys", "expected"),
    [
        ("llama", {}, {"norm_epsilon": 1e-6, "rope_base": 1e4, "qkv_bias": False}),
        ("llama", {"attention_bias": True}, {"qkv_bias": True, "attention_output_bias": True}),
        ("llama", {"hidden_act": " GELU"}, {"activation": "gelu"}),
        ("qwen2", {}, {"qkv_bias": True, "attention_output_bias": False}),
        ("mistral", {"attention_bias": True}, {"qkv_bias": False}),
        ("gemma", {"hidden_act": "gelu"}, {"activation": "gelu_tanh", "embedding_multiplier": 16}),
        ("gemma2", {}, {"attention_soft_cap": 50, "logit_soft_cap": 30, "attention_scale": None}),
        ("gemma2", {"final_logit_softcapping": None}, {"logit_soft_cap": None}),
        ("gemma2", {"query_pre_attn_scalar": 64}, {"attention_scale": 0.125}),
        ("gemma3_text", {"rope_local_base_freq": 90}, {"rope_base": 1e6, "window_rope_base": 90}),
        ("gpt_neox", {"rotary_pct": 0.5}, {"rope_share": 0.5, "parallel_residual": True}),
        ("gpt2", {}, {"rope_share": 0, "norm": "layer", "hidden_dropout": 0.1}),
        ("granite", {"logits_scaling": 8}, {"logit_multiplier": 0.125, "attention_scale": 1}),
        ("olmo3", {}, {"norm_placement": "post", "qk_norm": "full", "window_rope_base": 5e5}),
        ("smollm3", {"no_rope_layers": [1, 0, 1, 0]}, {"no_rope_every": 2}),
        ("ministral3", {}, {"rope_base": 1e6, "query_scaling_after": 16384}),
        ("glm4_moe", EXPERTS, {"rope_share": 0.5, "qk_norm": "none"}),
        ("glm4_moe", EXPERTS | {"use_qk_norm": True}, {"qk_norm": "head"}),
        ("minimax_m2", EXPERTS | {"rotary_dim": 32}, {"rope_share": 0.25}),
        ("llama4_text", EXPERTS, {"qk_norm": "l2", "query_scaling_after": 8191}),
    ],
)
def test_each_model_type_implies_its_default_settings(model_type, keys, expected):
    settings = read(model_type, **keys)
    assert {field: getattr(settings, field) for field in expected} == expected
    assert not settings.unsupported


@pytest.mark.parametrize(
    "keys",
    [
        {"rope_theta": 700, "rope_scaling": YARN},
        {"rope_theta": "7e2", "rope_scaling": YARN, "rope_parameters": None},
        {"rope_theta": 700, "rope_scaling": {key: str(value) for key, value in YARN.items()}},
        {"rope_parameters": YARN | {"rope_theta": 700}},
        {"rope_parameters": {"rope_theta": 700}, "rope_scaling": YARN},
        {"rope_theta": 700, "max_position_embeddings": 512}
        | {"rope_scaling": {"type": "yarn", "factor": 4}},
    ],
)
def test_every_spelling_of_the_rope_keys_gives_the_same_base_and_scaling(keys):
    settings = read("qwen2", **keys)
    assert settings.rope_base == 700
    assert given(settings.rope_scaling) == {"kind": "yarn", "factor": 4, "original_context": 512}


def test_rope_parameters_per_layer_type_equal_the_older_gemma_keys():
    linear = {"rope_type": "linear", "factor": 8}
    old = read("gemma3_text", rope_theta=700, rope_local_base_freq=90, rope_scaling=linear)
    kinds = {
        "full_attention": linear | {"rope_theta": 700},
        "sliding_attention": {"rope_type": "default", "rope_theta": 90},
    }
    assert read("gemma3_text", rope_parameters=kinds) == old
    assert (old.rope_base, old.window_rope_base, old.rope_scaling.factor) == (700, 90, 8)


def test_a_sliding_window_with_its_own_rope_base_is_kept_even_if_it_spans_the_context():
    config = SMALL | {"model_type": "gemma3_text", "max_position_embeddings": 128}
    assert Transformer(**read_hf_config(config)[0]).window_layers == (0, 1, 2, 3)


def test_phi3_su_scaling_is_read_as_longrope_with_its_factors():
    factors = {"type": "su", "short_factor": [1, 2], "long_factor": [3, 4]}
    scaling = read("phi3", rope_scaling=factors, max_position_embeddings=131072).rope_scaling
    assert (scaling.kind, scaling.factor, scaling.original_context) == ("longrope", 32, 4096)
    assert (scaling.short_factors, scaling.long_factors) == ((1, 2), (3, 4))


@pytest.mark.parametrize(
    ("model_type", "keys", "router"),
    [
        ("mixtral", {"router_aux_loss_coef": 0}, {}),
        (
            "qwen3_moe",
            {"router_aux_loss_coef": 0.02},
            {"normalised": False, "balancing": "batch", "balancing_coefficient": 0.02},
        ),
        ("deepseek_v2", LATENT | {"n_group": 4, "topk_group": 2}, {"normalised": False}),
        (
            "deepseek_v2",
            LATENT | {"n_group": 4, "topk_group": 2, "topk_method": "group_limited_greedy"},
            {"normalised": False, "groups_per_token": 2},
        ),
    ],
)
def test_router_settings_are_read_for_each_model_type(model_type, keys, router):
    assert given(read(model_type, **EXPERTS, **keys).router) == router


@pytest.mark.parametrize(
    ("model_type", "keys", "name"),
    [
        ("llama", {"hidden_act": "xielu"}, "hidden_act"),
        ("llama", {"rope_scaling": {"rope_type": "new", "factor": 2}}, "rope_scaling.rope_type"),
        ("llama", {"rope_scaling": YARN | {"alpha": 2}}, "rope_scaling.alpha"),
        ("llama", {"partial_rotary_factor": 0.5}, "partial_rotary_factor"),
        ("qwen2", {"is_causal": False}, "is_causal"),
        ("qwen2", {"use_sliding_window": True, "max_window_layers": 2}, "layer_types"),
        ("olmoe", EXPERTS | {"clip_qkv": 8.0}, "clip_qkv"),
        ("mixtral", EXPERTS | {"router_jitter_noise": 0.1}, "router_jitter_noise"),
        ("smollm3", {"no_rope_layers": [0, 1, 1, 0]}, "no_rope_layers"),
        ("gpt2", {"scale_attn_by_inverse_layer_idx": True}, "scale_attn_by_inverse_layer_idx"),
    ],
)
def test_an_unsupported_config_key_is_recorded_by_name(model_type, keys, name):
    assert read(model_type, **keys).unsupported == (name,)


@pytest.mark.parametrize(
    ("keys", "last_key", "words"),
    [
        ({"rope_theta": "big"}, "rope_theta", "`rope_theta` in config.json is `big`"),
        ({"rms_norm_eps": -1}, "rms_norm_eps", "greater than 0"),
        ({"rms_norm_eps": math.nan}, "rms_norm_eps", "`rms_norm_eps`"),
        ({"attention_bias": "maybe"}, "attention_bias", "boolean"),
        ({"hidden_act": 3}, "hidden_act", "name of an activation"),
        ({"rope_scaling": 8}, "rope_scaling", "not a mapping"),
        ({"rope_scaling": YARN | {"factor": 0}}, "factor", "`rope_scaling.factor`"),
        ({"rope_scaling": {"type": "llama3", "factor": 8}}, "rope_scaling", "`low_freq_factor`"),
    ],
)
def test_a_bad_value_gives_one_error_at_its_line(tmp_path, keys, last_key, words):
    text = json.dumps({"text_config": QWEN3 | keys}, indent=1)
    (tmp_path / "config.json").write_text(text)
    with pytest.raises(pl.InputError) as raised:
        pl.Transformer.load(tmp_path / "config.json")
    (finding,) = raised.value.findings
    assert (finding.code, words in finding.message, bool(finding.fix)) == ("hf-config", True, True)
    assert f'"{last_key}"' in text.splitlines()[finding.line - 1]


def test_every_catalog_model_has_settings_of_its_own():
    assert all("settings" in entry or "moe" in entry for entry in model_catalog().values())


def test_catalog_models_have_their_published_settings():
    assert given(named("llama-3-70b")) == {"context_length": 8192, "rope_base": 5e5}
    assert given(named("qwen3-8b")) == OF_QWEN3
    assert named("mixtral").router.balancing_coefficient == 0.02
    router = named("deepseek-v3").router
    assert (router.score, router.groups_per_token, router.scale) == ("sigmoid", 4, 2.5)
    assert router.expert_bias
    oss = named("gpt-oss-20b")
    assert (oss.activation, oss.activation_clamp, oss.rope_base) == ("quick_gelu", 7, 150000)
    assert oss.attention_sinks
    assert oss.feed_forward_bias
    gemma = named("gemma-3-4b")
    assert (gemma.norm_placement, gemma.window_rope_base) == ("sandwich", 1e4)
    assert gemma.embedding_multiplier == math.sqrt(2560)


def test_releases_of_one_shape_keep_their_settings():
    llamas = ("llama-3-70b", "llama-3.1-70b", "llama-3.2-1b", "llama-3.3-70b")
    scalings = [named(name).rope_scaling for name in llamas]
    assert [each and each.factor for each in scalings] == [None, 8, 32, 8]
    assert [named(f"mistral-7b-v0.{x}").rope_base for x in (1, 3)] == [1e4, 1e6]
    assert [named(x).norm_epsilon for x in ("llama-7b", "llama-2-7b")] == [1e-6, 1e-5]
    assert named("Qwen/Qwen3-30B-A3B-FP8").rope_base == 1e6
    assert named("Qwen/Qwen3-30B-A3B-Instruct-2507-FP8").rope_base == 1e7
    assert named("Qwen/Qwen2.5-72B").norm_epsilon == 1e-5
    assert named("Qwen/Qwen2.5-72B-Instruct-GPTQ-Int4").norm_epsilon == 1e-6


@pytest.mark.parametrize(
    "name",
    [
        *("deepseek-v3", "deepseek-v3.2", "gemma-2-2b", "gpt-oss-120b", "gpt2", "kimi-k2"),
        *("llama-3.1-8b", "llama-4-maverick", "minimax-m2.5", "mixtral-8x7b", "nemotron-3-nano"),
        *("qwen2.5-7b", "qwen3-30b-a3b", "qwen3-next-80b-a3b", "qwen3.5-35b-a3b"),
    ],
)
def test_the_catalog_agrees_with_public_configurations(name):
    path = DATA / "model_configs" / f"{name}.json"
    if not path.exists():
        pytest.skip(f"public data model_configs is not in {DATA}; set PLANNER_DATA")
    assert pl.Transformer.load(path).settings == named(name)


@pytest.fixture
def load(tmp_path):
    (tmp_path / "config.json").write_text(json.dumps(QWEN3))

    def loaded(model, *overrides):
        data = {
            "problem": "heterogeneous_training",
            "schema_version": 1,
            "name": "job",
            "cluster": {"base": "dgx_h100", "nodes": 1},
            "model": model,
            "job": {"sequence": 512, "global_batch": 8},
        }
        (tmp_path / "job.json").write_text(json.dumps(data))
        return pl.load(tmp_path / "job.json", overrides=overrides)

    return loaded


def stored(instance):
    return instance.expanded_data()["model"].get("settings")


ROUTES = ["qwen3-8b", {"base": "qwen3-8b"}, {"architecture": "qwen3-8b"}, {"file": "config.json"}]


@pytest.mark.parametrize("model", ROUTES, ids=str)
@pytest.mark.parametrize(
    ("override", "expected"),
    [
        ("model.layers=2", OF_QWEN3),
        ("model.settings.rope_base=700", OF_QWEN3 | {"rope_base": 700}),
        ("model.settings.qk_norm=none", {k: x for k, x in OF_QWEN3.items() if k != "qk_norm"}),
        ("model.settings=null", None),
    ],
)
def test_an_override_leaves_the_other_settings(load, model, override, expected):
    instance = load(model, override)
    assert stored(instance) == expected
    assert stored(pl.load(instance.data())) == expected


@pytest.mark.parametrize("key", ["base", "architecture"])
def test_an_override_can_remove_edit_or_replace_the_rope_scaling(load, key):
    def scaling(override):
        return stored(load({key: "llama-3.1-8b"}, override)).get("rope_scaling")

    assert scaling("model.settings.rope_scaling=null") is None
    assert scaling("model.settings.rope_scaling.factor=2")["original_context"] == 8192
    linear = scaling("model.settings.rope_scaling={kind: linear, factor: 2}")
    assert linear == {"kind": "linear", "factor": 2}


def test_overriding_the_architecture_replaces_the_model_settings(load):
    instance = pl.load(load({"architecture": "llama-3-8b"}).data())
    assert stored(pl.load(instance.data(), overrides=["model.architecture=qwen3-8b"])) == OF_QWEN3


@pytest.mark.parametrize("model", ["gpt2", {"architecture": "gpt2"}], ids=str)
def test_gpt2_keeps_its_biases_and_positions(load, model):
    model = pl.load(load(model).expanded_data()).model
    settings = model.settings
    assert (model.positions, settings.norm, settings.rope_share) == (1024, "layer", 0)
    assert (settings.qkv_bias, settings.attention_output_bias, settings.feed_forward_bias) == (
        1,
    ) * 3


def test_overriding_the_biases_of_a_catalog_model_updates_its_settings(load):
    assert stored(load({"base": "llama-2-7b", "biases": True}))["feed_forward_bias"]
    assert "feed_forward_bias" not in stored(load({"base": "gpt2", "biases": False}))


def test_a_model_given_only_by_its_dimensions_stores_no_settings(load):
    shape = {"layers": 2, "hidden": 256, "heads": 4, "vocabulary": 1024}
    assert stored(load(shape)) is None
    assert stored(load(shape | {"kind": "transformer", "biases": True})) is None
    assert load(shape | {"settings": {}}).model.settings == ModelSettings()


@pytest.mark.exhaustive
def test_train_and_import_store_the_settings(tmp_path):
    path = tmp_path / "config.json"
    path.write_text(json.dumps(QWEN3))
    assert pl.import_("hf-config", path)["model"]["settings"] == OF_QWEN3
    for model in (path, pl.Transformer.load(path), "qwen3-0.6b"):
        result = pl.train(model, gpus="H100:1", batch=1, sequence=512).result
        assert result.instance.data["model"]["settings"] == OF_QWEN3
        assert pl.verify(result)


def test_the_top_level_tie_word_embeddings_of_qwen3_vl_overrides_the_text_config():
    """As transformers 5 saves Qwen3-VL-30B-A3B, which it builds untied."""
    text = TINY_MODELS["qwen3_moe"] | {"model_type": "qwen3_vl_moe_text"}
    saved = {"tie_word_embeddings": False, "text_config": text | {"tie_word_embeddings": True}}
    assert not read_hf_config(saved)[0].get("tied")


@pytest.mark.parametrize(("kind", "unsupported"), [("gpt2", ["auto_map"]), ("deepseek_v3", None)])
def test_custom_modelling_code_is_marked_unsupported_depending_on_the_model_type(kind, unsupported):
    config = TINY_MODELS[kind] | {"auto_map": {"AutoModelForCausalLM": "modeling.Custom"}}
    assert read_hf_config(config)[0]["settings"].get("unsupported") == unsupported


@pytest.mark.parametrize(
    ("name", "base", "is_unknown"),
    [
        ("Qwen/Qwen3-235B-A22B-Instruct-2507-FP4", 5e6, True),
        ("Qwen3-30B-A3B-Instruct-2507-AWQ-4bit", 1e7, True),
        ("Qwen3-30B-A3B-Instruct-2507", 1e7, False),
        ("Qwen3-30B-A3B-FP8", 1e6, False),
        ("meta-llama/Meta-Llama-3.1-8B-Instruct", 5e5, False),
        ("Kimi-K2-Instruct-0905", 5e4, False),
        ("Kimi-K2-Instruct-0711", 5e4, True),
    ],
)
def test_a_suffix_keeps_the_longest_known_release(name, base, is_unknown):
    model = pl.Transformer.named(name)
    assert model.settings.rope_base == base
    assert has_unknown_release(name, model.name, model_catalog()) == is_unknown
