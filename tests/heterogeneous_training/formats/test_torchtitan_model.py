"""The model in a TorchTitan recipe; `tests/peers/test_torchtitan_logits.py` builds and runs it."""

import ast
import math
import sys
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest
from launch_plans import job, pipeline

import planner as pl
from planner.models.descriptions.transformer import Transformer

INSTALL = "pip install torchtitan==0.5.0"


@pytest.fixture
def export(tmp_path):
    """Return a function that gives the exported text for a model of the catalog, with changes."""

    def text(name, **changes):
        instance = job({"architecture": name} | changes, framework="torchtitan")
        result = pl.evaluate(instance, pipeline([Transformer.named(name).layers]))
        return pl.export(result, "torchtitan", tmp_path / "recipe.py")[0].read_text()

    return text


def values(recipe):
    """Return the source of all constants and keyword arguments, by name."""
    found = {}
    for node in ast.walk(ast.parse(recipe)):
        if isinstance(node, ast.keyword):
            found[node.arg] = ast.unparse(node.value)
        elif isinstance(node, ast.Assign):
            found[ast.unparse(node.targets[0])] = ast.unparse(node.value)
    return found


@pytest.mark.parametrize("sequence", [4096, 65536])
def test_qwen3_keeps_its_settings_at_any_length(export, sequence):
    expected = {"ROPE_BASE": "1000000.0", "NORM_EPSILON": "1e-06", "qk_norm": "norm(None, 128)"}
    assert values(export("qwen3-8b", sequence=sequence)).items() >= expected.items()


def test_a_flavor_does_not_replace_the_given_rope_base(export):
    recipe = export("llama-3.1-8b", settings={"rope_base": 2e6})
    assert values(recipe)["ROPE_BASE"] == "2000000.0"
    assert "build_model_config" not in recipe


def test_only_llama_3_1_has_rope_scaling(export):
    expected = {"ROPE_BASE": "500000.0", "factor": "8.0", "high_freq_factor": "4.0"}
    assert values(export("llama-3.1-8b")).items() >= expected.items()
    assert "scaling" not in values(export("llama-3-8b"))


def test_qwen2_5_has_qkv_biases_and_loads_them(export):
    recipe = export("qwen2.5-7b")
    assert "name.endswith(('.wqkv',))" in recipe
    assert list(ast.literal_eval(values(recipe)["NAMES"])) == [
        f"self_attn.{each}_proj.bias" for each in "qkv"
    ]


def test_yarn_scales_queries_and_keys(export):
    yarn = {"kind": "yarn", "factor": 4, "original_context": 32768}
    recipe = export("qwen3-8b", settings={"rope_scaling": yarn})
    assert f"factor: float = {0.1 * math.log(4) + 1}" in recipe


def test_the_deepseek_v3_recipe_has_sigmoid_group_limited_routing(export):
    expected = {
        "score_func": "Sigmoid.Config()",
        "num_expert_groups": "8",
        "num_limited_groups": "4",
        "route_scale": "2.5",
        "load_balance_coeff": "0.001",
        "factor": "40.0",
        "mscale": "1.0",
    }
    assert values(export("deepseek-v3")).items() >= expected.items()


def test_a_router_without_balancing_gets_an_auxiliary_loss_and_a_warning(export, caplog):
    assert values(export("mixtral-8x7b"))["aux_loss_coeff"] == "0.02"
    assert "auxiliary loss" not in caplog.text
    unbalanced = {"router": {"balancing": "none", "balancing_coefficient": 0}}
    assert values(export("mixtral-8x7b", settings=unbalanced))["aux_loss_coeff"] == "0.001"
    assert "adds an auxiliary loss of weight 0.001" in caplog.text


@pytest.mark.parametrize(
    ("name", "settings", "named"),
    [
        ("gemma-2-9b", {}, "`activation: gelu_tanh`"),
        ("olmoe-1b-7b", {}, "`qk_norm: full`"),
        ("llama-3-8b", {"attention_dropout": 0.1}, "`attention_dropout: 0.1`"),
        ("llama-3-8b", {"rope_scaling": {"kind": "dynamic", "factor": 2}}, "kind: dynamic`"),
        ("llama-3-8b", {"unsupported": ["clip_qkv"]}, "`clip_qkv`"),
        ("llama-3-8b", {"query_scaling_after": 4095}, "`query_scaling_after: 4095`"),
        ("mixtral-8x7b", {"feed_forward_bias": True}, "`feed_forward_bias: true`"),
        ("gpt-oss-20b", {"qkv_bias": False}, "`qkv_bias: false`"),
        ("deepseek-v3", {"router": {"expert_bias": False}}, "`router.groups_per_token: 4`"),
    ],
)
def test_a_setting_that_cannot_be_built_is_named(export, name, settings, named):
    with pytest.raises(pl.CapabilityError, match=named):
        export(name, settings=settings)


def test_a_model_without_settings_exports_with_a_warning_about_assumed_rope(export, caplog):
    assert 'build_model_config(\n        "8B"' in export("qwen3-8b", settings=None)
    assert "RoPE, norms and routing are that model's" in caplog.text
    assert values(export("qwen3-8b", settings=None, sequence=65536))["ROPE_BASE"] == "10000.0"
    assert "assumes RoPE base 10,000" in caplog.text


def test_a_checkpoint_that_the_adapter_cannot_load_is_noted(export, caplog):
    export("llama-3.1-8b")
    assert "convert a checkpoint" not in caplog.text
    export("llama-3.1-8b", settings={"qkv_bias": True})
    assert "convert a checkpoint" in caplog.text


@pytest.mark.parametrize("changes", [{}, {"settings": None}], ids=["blocks", "flavor"])
def test_attention_with_sinks_gets_flex_attention(export, changes):
    assert values(export("gpt-oss-20b", **changes))["attn_backend"] == "'flex'"


def test_the_head_and_the_notes_name_the_versions_that_the_peer_tests_train_with(export, caplog):
    head = export("llama-3-8b").partition("\n\n")[0]
    assert f"{INSTALL}\n" in f"{head}\n"
    assert INSTALL in caplog.text

    peers = tomllib.loads((Path(__file__).parents[2] / "peers/environments.toml").read_text())
    tested = peers["environments"]["cpu"]
    assert set(INSTALL.split()[2:]) <= {*tested["packages"], *tested["without_deps"]}


@pytest.mark.parametrize("changes", [{}, {"settings": None}], ids=["blocks", "flavor"])
def test_another_release_stops_the_recipe_before_its_other_imports(export, monkeypatch, changes):
    recipe = export("llama-3.1-8b", **changes)
    config = SimpleNamespace()
    monkeypatch.setitem(sys.modules, "torchtitan", SimpleNamespace(config=config))
    monkeypatch.setitem(sys.modules, "torchtitan.config", config)
    with pytest.raises(SystemExit, match=f"^This recipe needs TorchTitan 0.5, .*: {INSTALL}$"):
        exec(recipe, {})

    # With the class of version 0.5, the first import and the check pass.
    config.PrecisionConfig = object
    first_import, check, *_ = ast.parse(recipe).body
    exec(ast.unparse(ast.Module([first_import, check], [])), {})
