"""The model that Megatron-Core builds from an exported script computes what `transformers` does."""

import json
import shlex
from importlib.util import find_spec
from pathlib import Path
from pydoc_data.topics import topics

import pytest
from launch_plans import job, pipeline
from megatron_command import megatron_command
from tiny_models import SEQUENCE, TINY_MODELS, model_type

import planner as pl
from planner.models.descriptions.hf_config import model_types

pytestmark = pytest.mark.skipif(
    not (find_spec("megatron") and find_spec("transformers")),
    reason="needs megatron-core 0.21 and transformers",
)

TOLERANCE = 1e-4
SHAPE_ALONE = ("model.settings=null",)

MODELS = TINY_MODELS | {
    "gemma4": TINY_MODELS["gemma3"]
    | {"model_type": "gemma4_text", "global_head_dim": 64, "hidden_size_per_layer_input": 0},
    "glm4_moe_lite-epsilon": TINY_MODELS["glm4_moe_lite"] | {"rms_norm_eps": 1e-5},
    "gpt_neox-sequential": TINY_MODELS["gpt_neox"] | {"use_parallel_residual": False},
    "kimi_k2-k2.5": TINY_MODELS["kimi_k2"]
    | {"rope_scaling": TINY_MODELS["deepseek_v3"]["rope_scaling"]},
    "llama4-maverick": TINY_MODELS["llama4"] | {"use_qk_norm": False, "floor_scale": 8192},
    "ministral3-short": TINY_MODELS["ministral3"]
    | {
        "rope_parameters": TINY_MODELS["ministral3"]["rope_parameters"]
        | {"original_max_position_embeddings": SEQUENCE}
    },
    "nemotron_h-latent": TINY_MODELS["nemotron_h"] | {"moe_latent_size": 32},
}
REFUSED = {
    "apertus": "`hidden_act`",
    "cohere2": "`shared_norm`",
    "deepseek_v2-groups": "`router.groups_per_token: 2`",
    "deepseek_v2-lite": "latent attention without `query_rank`",
    "exaone4": "`norm_placement: post`",
    "gemma": "`embedding_multiplier: 8.0`, `activation: gelu_tanh`",
    "gemma2": "`norm_placement: sandwich`.*`logit_soft_cap: 3.0`",
    "gemma3": "`norm_placement: sandwich`.*`window_rope_base: 90.0`",
    "gemma4": "`model.full_head_size`.*`norm_placement: sandwich`",
    "glm4": "`norm_placement: sandwich`",
    "granite": "`residual_multiplier: 0.5`",
    "kimi_k2": "`rope_scaling.beta_fast: 1.0`",
    "llama4": "`qk_norm: l2`, `query_scaling_after",
    "minimax_m2": "`qk_norm: full`",
    "ministral3": "`query_scaling_after: 32`",
    "olmo": "`norm_without_weights`",
    "olmo2": "`norm_placement: post`, `qk_norm: full`",
    "olmo3": "`norm_placement: post`, `qk_norm: full`",
    "olmoe": "`qk_norm: full`",
    "phi": "`shared_norm`",
    "phimoe": "`lm_head_bias`",
}
"""What the error names. All other models pass: there is none that a CPU cannot check."""
PASSING = [name for name in MODELS if name not in REFUSED]

CONTROLS = ("llama-3.1", "qwen2", "qwen3_moe", "mixtral", "deepseek_v3", "gpt_oss")
"""Their scripts are also run without their settings."""

PARALLEL = {
    "qwen3": pipeline([1, 3], 2, interleave=2),
    "deepseek_v3": pipeline([3, 1], 2, expert=2),
    "gpt_neox": pipeline([1, 3], 2),
}


def planned(config, folder, plan=None, changes=(), sequence=SEQUENCE):
    """Return a result for the model of a config.json, by default on one GPU."""
    path = folder / "config.json"
    path.write_text(json.dumps(config))
    model = pl.import_("hf-config", path, options={"sequence": sequence})["model"]
    plan = plan or pipeline([model["layers"]])
    return pl.evaluate(job(model, global_batch=8), plan, overrides=changes)


def command(result, path, **reference):
    (script,) = pl.export(result, "megatron", path.with_suffix(".sh"))
    gpus = result.plan.data * sum(stage.tensor for stage in result.plan.stages)
    return megatron_command(script, gpus, **reference)


def reports(run_worker, commands):
    run_worker("megatron_logits.py", *commands.values())
    return {name: json.loads(Path(f"{x}.report").read_text()) for name, x in commands.items()}


def random_case(name, folder, label, plan=None, changes=()):
    result = planned(MODELS[name], folder, plan, changes)
    return command(result, folder / label.replace(".", "_"), config=MODELS[name])


def readme_case(folder):
    """Return the README's script with narrow layers, on one replica of at most two tensor ranks."""
    gpus = "H100:64,A100-80G:32"
    result = pl.train("llama-3-70b", gpus, batch=1024, sequence=8192).result
    (script,) = pl.export(result, "megatron", folder / "readme.sh")
    stages = result.plan.stages
    tensor = min(stages[0].tensor, 2)
    narrower = (
        "--hidden-size 64 --ffn-hidden-size 96 --num-attention-heads 4 --num-query-groups 2 "
        f"--kv-channels 16 --vocab-size 128 --padded-vocab-size 128 --seq-length {SEQUENCE} "
        f"--tensor-model-parallel-size {tensor} --context-parallel-size 1 --cp-comm-type p2p "
        "--mock-data --tokenizer-type NullTokenizer --lr 1e-4 --train-iters 1 --eval-iters 0"
    )
    # Depth, RoPE and epsilon are those of the config.json of Meta-Llama-3-70B.
    published = {"num_hidden_layers": 80, "rope_theta": 500000.0, "rms_norm_eps": 1e-5}
    config = TINY_MODELS["llama"] | published | {"tie_word_embeddings": False}
    return megatron_command(script, tensor * len(stages), *shlex.split(narrower), config=config)


@pytest.fixture(scope="module")
def measured(run_worker, tmp_path_factory):
    """Return the reports of all cases, from one worker: its imports take longer than a case."""
    folder = tmp_path_factory.mktemp("megatron")
    commands = {name: random_case(name, folder, name) for name in PASSING}
    for name in CONTROLS:
        label = f"{name} without settings"
        commands[label] = random_case(name, folder, label, changes=SHAPE_ALONE)
    for name, plan in PARALLEL.items():
        label = f"{name} in parallel"
        commands[label] = random_case(name, folder, label, plan)
    return reports(run_worker, commands | {"README": readme_case(folder)})


def difference(report):
    assert "error" not in report, report["error"]
    assert not report["unused"]
    return report["difference"]


def test_every_model_type_is_tried():
    assert {model_type(name) for name in MODELS} == set(model_types())


@pytest.mark.parametrize("name", PASSING)
def test_logits_equal_those_of_transformers(name, measured, record_figures):
    found = difference(measured[name])
    record_figures(model_type=model_type(name), difference=found)
    assert found < TOLERANCE


@pytest.mark.parametrize(("name", "words"), REFUSED.items())
def test_a_refusal_names_the_setting(name, words, tmp_path):
    with pytest.raises(pl.CapabilityError, match=words):
        pl.export(planned(MODELS[name], tmp_path), "megatron", tmp_path / "start.sh")


@pytest.mark.parametrize("name", CONTROLS)
def test_the_shape_alone_builds_another_model(name, measured):
    assert measured[f"{name} without settings"]["difference"] > 1000 * TOLERANCE


@pytest.mark.parametrize("name", PARALLEL)
def test_logits_with_tensor_pipeline_and_expert_parallelism(name, measured):
    assert difference(measured[f"{name} in parallel"]) < TOLERANCE


def test_the_script_of_the_readme(measured):
    assert difference(measured["README"]) < TOLERANCE


@pytest.mark.slow
def test_smollm2_has_its_loss(run_worker, tmp_path, record_figures):
    """Downloads 270 MB."""
    from huggingface_hub import hf_hub_download

    name, tokens = "HuggingFaceTB/SmolLM2-135M-Instruct", 3072
    config = json.loads(Path(hf_hub_download(name, "config.json")).read_text())
    # Python's own reference manual: English that every installation has.
    reference = {"pretrained": name, "text": topics["specialnames"]}
    commands = {
        label: command(
            planned(config, tmp_path, None, changes, tokens), tmp_path / label, **reference
        )
        for label, changes in {"exported": (), "default_flags": SHAPE_ALONE}.items()
    }
    found = reports(run_worker, commands)
    difference(found["exported"])
    losses = {label: report["loss"] for label, report in found.items()}
    expected = found["exported"]["reference_loss"]
    record_figures(tokens=tokens, transformers=expected, **losses)
    assert losses["exported"] == pytest.approx(expected, abs=TOLERANCE)
    assert losses["default_flags"] > expected + 0.5
