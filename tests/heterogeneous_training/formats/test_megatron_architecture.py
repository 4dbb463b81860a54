"""The exports for Megatron-LM and its forks have a model's settings, or name what they lack.

The values are those of each model's config.json. `tests/peers/test_megatron_logits.py` checks that
Megatron-Core computes the right logits with such arguments.
"""

import json
import shlex
from pathlib import Path

import pytest
import yaml
from launch_plans import job, pipeline
from megatron_command import megatron_command
from repeats import ALL, repeated
from tiny_models import TINY_MODELS

import planner as pl
from planner.formats.frameworks.buildable import why_unbuildable
from planner.formats.frameworks.megatron.unbuildable import unbuildable_settings
from planner.models.descriptions.transformer import Transformer

SHAPE = {"layers": 2, "hidden": 64, "heads": 4, "vocabulary": 128, "gated": True}
EXPERTS = SHAPE | {"experts": 8, "experts_per_token": 2}


def flags(line):
    """Return the words after each flag, as one text."""
    parts = (part.partition(" ") for part in f" {' '.join(shlex.split(line))}".split(" --")[1:])
    return {name: value for name, _, value in parts}


@pytest.fixture
def export(tmp_path):
    """Return a function that exports a model on one stage, and returns its last file's text."""

    def text(model, *changes, format="megatron", plan=None):
        instance = pl.load(job(model), overrides=changes)
        result = pl.evaluate(instance, plan or pipeline([instance.model.layers]))
        paths = pl.export(result, format, tmp_path / "out")
        return paths[0 if format == "flagscale" else -1].read_text()

    return text


@pytest.mark.parametrize(
    ("name", "present", "absent"),
    [
        ("llama-3-70b", "--rotary-base 500000 --norm-epsilon 1e-05 --swiglu", "use-rope-scaling"),
        (
            "llama-3.1-8b",
            "--rotary-base 500000 --use-rope-scaling --rope-scaling-factor 8.0",
            "qk-layernorm",
        ),
        (
            "qwen2.5-7b",
            "--rotary-base 1000000 --norm-epsilon 1e-06 --add-qkv-bias --disable-bias-linear",
            "qk-layernorm",
        ),
        ("qwen3-8b", "--rotary-base 1000000 --norm-epsilon 1e-06 --qk-layernorm", "add-qkv-bias"),
        (
            "qwen3-30b",
            "--rotary-base 1000000 --norm-epsilon 1e-06 --qk-layernorm --moe-aux-loss-coeff 0.001",
            "moe-router-pre-softmax",
        ),
        ("mixtral-8x7b", "--rotary-base 1000000 --moe-aux-loss-coeff 0.02", "qk-layernorm"),
        (
            "deepseek-v3",
            "--moe-router-score-function sigmoid --moe-router-num-groups 8 "
            "--moe-router-group-topk 4 --moe-router-topk-scaling-factor 2.5 "
            "--moe-router-enable-expert-bias --moe-router-bias-update-rate 0.001 "
            "--norm-epsilon 1e-06 --rope-type yarn --rotary-scaling-factor 40.0 --mscale 1.0 "
            "--mscale-all-dim 1.0 --original-max-position-embeddings 4096",
            "moe-router-pre-softmax",
        ),
        (
            "gpt-oss-20b",
            "--quick-geglu --activation-func-clamp-value 7.0 --glu-linear-offset 1.0 "
            "--softmax-type learnable --rotary-base 150000 --position-embedding-type yarn "
            "--rotary-scaling-factor 32.0 --yarn-original-max-position-embeddings 4096 "
            "--yarn-beta-fast 32.0 --yarn-beta-slow 1.0 "
            "--no-yarn-correction-range-round-to-int --normalization RMSNorm",
            "swiglu disable-bias-linear",
        ),
    ],
)
def test_a_catalog_model_exports_its_architecture_flags(export, caplog, name, present, absent):
    found = flags(export(name))
    assert found.items() >= flags(present).items()
    assert not found.keys() & absent.split()
    assert "Not specified" not in caplog.text
    assert ("0.01 is added" in caplog.text) == (name == "gpt-oss-20b")  # Its file says 0.9.


@pytest.mark.exhaustive
def test_a_config_json_keeps_its_settings_in_a_stored_result(tmp_path):
    config = tmp_path / "config.json"
    config.write_text(json.dumps(TINY_MODELS["qwen3"] | {"rope_theta": 1e6, "rms_norm_eps": 1e-6}))
    pl.train(config, "H100:1", batch=1, sequence=64).result.save(tmp_path / "plan.json")
    config.unlink()
    script = pl.export(tmp_path / "plan.json", "megatron", tmp_path / "start.sh")[0].read_text()
    for words in ("--rotary-base 1000000", "--norm-epsilon 1e-06", "--qk-layernorm"):
        assert f"  {words} \\\n" in script
    assert "specified" not in script


def test_an_earlier_result_gets_the_settings_of_its_models_name(tmp_path):
    stored = Path(__file__).parents[2] / "released/7fda8d9/heterogeneous_training/named.json"
    (path,) = pl.export(stored, "megatron", tmp_path / "out")
    assert flags(path.read_text())["rotary-base"] == "500000"


@pytest.mark.parametrize(
    ("model", "changes"), [(EXPERTS, ()), ("qwen3-30b", ("model.settings=null",))]
)
def test_a_model_without_settings_keeps_megatron_defaults_and_warns(export, caplog, model, changes):
    found = flags(export(model, *changes))
    assert not found.keys() & {"rotary-base", "norm-epsilon", "qk-layernorm", "moe-aux-loss-coeff"}
    assert "Not specified by the planned model" in caplog.text
    assert "add --moe-aux-loss-coeff 0.01" in caplog.text


@pytest.mark.parametrize(
    ("router", "expected", "is_added"),
    [
        ({}, "--moe-router-load-balancing-type aux_loss --moe-aux-loss-coeff 0.01", True),
        ({"balancing": "batch", "balancing_coefficient": 0.9}, "--moe-aux-loss-coeff 0.01", True),
        (
            {"balancing": "sequence", "balancing_coefficient": 0.003},
            "--moe-router-load-balancing-type seq_aux_loss --moe-aux-loss-coeff 0.003",
            False,
        ),
        (
            {"score": "sigmoid", "expert_bias": True, "bias_update_rate": 0.002},
            "--moe-router-load-balancing-type none --moe-router-bias-update-rate 0.002",
            False,
        ),
    ],
)
def test_an_moe_export_always_has_load_balancing_flags(export, caplog, router, expected, is_added):
    found = flags(export(EXPERTS | {"settings": {"router": router}}))
    assert found.items() >= flags(expected).items()
    assert ("an auxiliary loss of weight 0.01 is added" in caplog.text) == is_added


@repeated(
    ("name", "changes", "words"),
    [
        ("gemma-3-4b", (), "`norm_placement: sandwich`.*`--framework transformers`"),
        ("kimi-k2", (), "`rope_scaling.beta_fast: 1.0`.*`--framework torchtitan`"),
        (
            "llama-3.1-8b",
            ("model.settings.rope_scaling.original_context=4096",),
            "`rope_scaling.original_context: 4096`",
        ),
        ("llama-3-8b", ("model.settings.rope_base=1000.5",), "`rope_base: 1000.5`"),
        ("llama-3-8b", ("model.settings.unsupported=[clip_qkv]",), "`clip_qkv`"),
        ("mixtral-8x7b", ("model.settings.router.bias=true",), "`router.bias: true`"),
        ("deepseek-v3", ("model.settings.norm_epsilon=0.001",), "`norm_epsilon: 0.001`"),
    ],
    quick=["gemma-3-4b", "kimi-k2", "llama-3.1-8b"],
    in_ci=ALL,
)
def test_a_refusal_names_the_setting_and_a_fix(export, name, changes, words):
    with pytest.raises(pl.CapabilityError, match=words):
        export(name, *changes)
    assert export(name, "model.settings=null")


@pytest.mark.exhaustive
def test_no_setting_is_dropped_silently(export):
    """Each setting that is true or false, or a number, changes the arguments or is refused."""
    model = Transformer.model_validate(EXPERTS | {"window": 8, "settings": {}})
    plain = export(EXPERTS | {"window": 8, "settings": {}})
    # The first is only a bound for `sequence`, and the second needs an indexer.
    for name, value in model.settings.model_dump(
        exclude={"context_length", "index_rope_interleaved", "router", "rope_scaling"}
    ).items():
        if isinstance(value, str | tuple):
            continue
        other = (not value) if isinstance(value, bool) else 0.5 if value is not None else 2
        changed = model.settings.model_copy(update={name: other})
        if not list(unbuildable_settings(model, changed, 4096)):
            assert export(EXPERTS | {"window": 8, "settings": {name: other}}) != plain, name


def test_sinks_need_context_ranks_that_divide_the_heads(export):
    found = flags(export("gpt-oss-20b", plan=pipeline([24], 2, context=4)))
    assert found["cp-comm-type"] == "a2a"
    too_wide = pl.evaluate(job("gpt-oss-20b"), pipeline([24], 4, context=4))
    assert any("attention sinks" in each.where for each in too_wide.violations)


def test_whether_a_framework_builds_a_model_is_known_without_a_plan():
    kimi = Transformer.named("kimi-k2")
    assert "`rope_scaling.beta_fast: 1.0`" in why_unbuildable("megatron", kimi, 4096)
    assert why_unbuildable("torchtitan", kimi, 4096) is None
    assert why_unbuildable("other", kimi, 4096) is None


def test_the_flagscale_export_has_the_dimensions_of_the_model(export):
    model = yaml.safe_load(export("qwen3-8b", format="flagscale"))["model"]
    expected = {
        "num_layers": 36,
        "hidden_size": 4096,
        "ffn_hidden_size": 12288,
        "num_attention_heads": 32,
        "num_query_groups": 8,
        "padded_vocab_size": 151936,
        "rotary_base": 1000000,
        "norm_epsilon": 1e-6,
        "qk_layernorm": True,
    }
    assert model.items() >= expected.items()


@pytest.mark.parametrize(
    ("name", "format", "present", "absent"),
    [
        (
            "llama-2-13b",
            "holmes",
            "--hidden-size 5120 --position-embedding-type rope --normalization RMSNorm "
            "--make-vocab-size-divisible-by 32000",
            "rotary-base padded-vocab-size",
        ),
        (
            "llama-3-8b",
            "deepspeed-pipeline",
            "--hidden-size 4096 --num-key-value-heads 8 --use-rotary-position-embeddings "
            "--rotary-position-embeddings-theta 500000 --normalization rmsnorm "
            "--layernorm-epsilon 1e-05",
            "rotary-base position-embedding-type group-query-attention",
        ),
    ],
)
def test_a_fork_gets_the_model_in_its_own_arguments(export, name, format, present, absent):
    gradient_bytes = 4 if format == "holmes" else 2
    found = flags(export(name, f"training.gradient_bytes={gradient_bytes}", format=format))
    assert found.items() >= flags(present).items()
    assert not found.keys() & absent.split()


@pytest.mark.parametrize(
    ("name", "format", "words"),
    [
        ("llama-3-8b", "holmes", "--rotary-base 500000"),
        ("qwen3-8b", "deepspeed-pipeline", "--qk-layernorm"),
        ("gemma-3-4b", "flagscale", "`norm_placement: sandwich`"),
    ],
)
def test_a_fork_refuses_what_it_has_no_argument_for(export, name, format, words):
    with pytest.raises(pl.CapabilityError, match=words):
        export(name, format=format)


def test_no_refusal_advises_a_framework_that_refuses_too():
    gemma = Transformer.named("gemma-2-2b")
    assert "megatron" not in why_unbuildable("torchtitan", gemma, 4096)
    assert "`megatron`" in why_unbuildable("torchtitan", Transformer.named("gpt2"), 1024)


def test_the_advice_for_chunked_attention_leads_to_a_script(export):
    refusal = why_unbuildable("megatron", Transformer.named("llama-4-maverick"), 16_384)
    changes = shlex.split(refusal.split("solve with `")[1].split("`")[0])[1::2]
    assert flags(export("llama-4-maverick", *changes))["rotary-base"] == "500000"


def test_another_order_of_rotary_elements_is_noted(export, caplog):
    export("deepseek-v3", "model.settings.rope_interleaved=false")
    assert "permute the rotary rows" in caplog.text


def test_a_parallel_residual_is_added_by_the_entry_point(tmp_path):
    result = pl.evaluate(job("gpt-neox-20b"), pipeline([11] * 4, 4, "full"))
    (script,) = pl.export(result, "megatron", tmp_path / "start.sh")
    command = json.loads(megatron_command(script, 16).read_text())
    assert "_pre_mlp_layernorm_and_residual" in command["entry_point"]
    assert 'run_path("pretrain_gpt.py"' in command["entry_point"]


@pytest.mark.parametrize(
    ("model", "format"),
    [(EXPERTS, "megatron"), (SHAPE, "flagscale"), (SHAPE, "holmes"), (SHAPE, "deepspeed-pipeline")],
)
def test_a_parallel_residual_is_refused_elsewhere(export, model, format):
    with pytest.raises(pl.CapabilityError, match="`parallel_residual: true`"):
        export(model | {"settings": {"parallel_residual": True}}, format=format)
