"""The model of a TorchTitan recipe computes the logits that `transformers` does.

The attention of gpt-oss also has the gradients that its definition gives.
`pytest -s` prints the measured differences.
"""

# ruff: noqa: T201

import json
import re
from importlib.metadata import distributions
from pathlib import Path
from pydoc_data.topics import topics

import pytest
from launch_plans import job, pipeline
from tiny_models import SEQUENCE, TINY_MODELS, model_type

import planner as pl
from planner.formats.frameworks.torchtitan.flavors import FLAVORS
from planner.models.descriptions.hf_config import model_types, read_hf_config
from planner.models.descriptions.transformer import Transformer

TOLERANCE = 1e-4
PUBLISHED = "HuggingFaceTB/SmolLM2-135M-Instruct"

MODELS = TINY_MODELS | {
    "gemma4": TINY_MODELS["gemma3"]
    | {"model_type": "gemma4_text", "hidden_size_per_layer_input": 0},
    "llama-3": TINY_MODELS["llama"] | {"rope_theta": 500000.0, "tie_word_embeddings": False},
}
PASSES = (
    *("llama", "llama-3", "llama-3.1", "llama-biases", "llama-linear", "smollm3"),
    *("mistral", "mixtral", "phi3", "gpt_oss", "glm4_moe", "glm4_moe_lite"),
    *("deepseek_v2", "deepseek_v2-lite", "deepseek_v3", "kimi_k2"),
    *("qwen2", "qwen2-yarn", "qwen2_5_vl", "qwen2_moe", "qwen2_vl", "mimo", "seed_oss"),
    *("qwen3", "qwen3_moe", "qwen3_vl", "qwen3_vl_moe", "qwen3_next", "qwen3_5", "qwen3_5_moe"),
)
CONVERTED = {"mixtral", "phi3", "qwen3_5_moe", "qwen3_next", "qwen3_vl_moe"}
"""The checkpoints that `transformers` saves in another layout than TorchTitan's adapters read."""
REFUSED = {
    "apertus": "`hidden_act`",
    "arcee": "`activation: squared_relu`",
    "cohere2": "`shared_norm`",
    "deepseek_v2-groups": "`router.groups_per_token: 2`",
    "deepseek_v32": "sparse attention",
    "exaone4": "`norm_placement: post`",
    "gemma": "`activation: gelu_tanh`",
    "gemma2": "`logit_soft_cap: 3.0`",
    "gemma3": "`norm_placement: sandwich`",
    "gemma4": "`norm_placement: sandwich`",
    "glm_moe_dsa": "sparse attention",
    "gpt2": "learned positions",
    "gpt_neox": "`parallel_residual: true`",
    "glm4": "`norm_placement: sandwich`",
    "granite": "`residual_multiplier: 0.5`",
    "llama4": "`router.weights_input: true`",
    "minimax_m2": "`qk_norm: full`",
    "ministral3": "`query_scaling_after: 32`",
    "nemotron_h": "layers of a single block",
    "olmo": "`norm_without_weights`",
    "olmo2": "`norm_placement: post`",
    "olmo3": "`norm_placement: post`",
    "olmoe": "`qk_norm: full`",
    "phi": "`shared_norm`",
    "phimoe": "`norm: layer`",
    "starcoder2": "`norm: layer`",
}
"""With a part of the message."""
NOT_ON_A_CPU = {}
"""With the reason. Every model that a recipe builds runs on a CPU."""
FLEX = ("mistral", "deepseek_v3")
"""Also compared with FlexAttention, which a recipe with context parallelism uses."""
CONTROLS = {
    "llama-3": {"rope_theta": 10000.0},
    "llama-3.1": {"rope_scaling": None},
    "qwen3": {"rms_norm_eps": 1e-5},
    "qwen2-yarn": {"rope_scaling": MODELS["qwen2-yarn"]["rope_scaling"] | {"attention_factor": 1}},
    "qwen3_moe": {"norm_topk_prob": False},
    "deepseek_v3": {"topk_group": 4},
    "gpt_oss": {"sliding_window": 25},
}
"""One wrong setting in the file from which the recipe is made."""


needs_torchtitan = pytest.mark.skipif(
    not any(each.version.startswith("0.5.") for each in distributions(name="torchtitan")),
    reason="needs torchtitan 0.5",
)


def reports(run_worker, worker, paths):
    run_worker(worker, *paths)
    found = [json.loads(Path(f"{path}.report").read_text()) for path in paths]
    errors = [f"{path}: {x['error']}" for path, x in zip(paths, found, strict=True) if "error" in x]
    assert not errors, "\n".join(errors)
    return found


def exported(config, folder, sequence=SEQUENCE, context=1):
    """Write config.json and return the recipe of its plan; raises `CapabilityError`."""
    folder.mkdir(exist_ok=True)
    path = folder / "config.json"
    path.write_text(json.dumps(config))
    options = {"batch": 2, "sequence": sequence, "framework": "torchtitan"}
    changes = [f"search.context={context}", "search.tensor=1", "search.pipeline=1"]
    summary = pl.train(path, f"H100:{context}", **options, overrides=changes)
    return pl.export(summary.result, "torchtitan", folder / "recipe.py")[0]


def measure(run_worker, folder):
    """Return the worker's report by model, or under `refused` the error of its export."""
    found, recipes = {}, {}
    for name, config in MODELS.items():
        try:
            recipes[name] = exported(config, folder / name)
        except pl.CapabilityError as refusal:
            found[name] = {"refused": str(refusal)}
    for name in FLEX:
        recipes[f"{name} flex"] = exported(MODELS[name], folder / f"{name}-flex", context=2)
    for name, wrong in CONTROLS.items():
        recipe = exported(MODELS[name] | wrong, folder / f"{name}-control")
        recipe.with_name("config.json").write_text(json.dumps(MODELS[name]))
        recipes[f"{name} control"] = recipe
    compared = reports(run_worker, "torchtitan_logits.py", list(recipes.values()))
    return found | dict(zip(recipes, compared, strict=True))


def measure_published(run_worker, folder):
    """Return the worker's report on a downloaded model, with both losses on Python's manual."""
    from huggingface_hub import snapshot_download

    files = ["config.json", "model.safetensors", "tokenizer*.json"]
    snapshot_download(PUBLISHED, local_dir=folder, allow_patterns=files)
    (folder / "text.txt").write_text(topics["specialnames"], encoding="utf-8")
    recipe = exported(json.loads((folder / "config.json").read_text()), folder, sequence=3072)
    return reports(run_worker, "torchtitan_logits.py", [recipe])[0]


def test_every_type_is_in_one_list():
    assert sorted([*PASSES, *REFUSED, *NOT_ON_A_CPU]) == sorted(MODELS)
    assert {model_type(name) for name in MODELS} >= set(model_types())


@needs_torchtitan
def test_logits(run_worker, record_figures, tmp_path):
    found = measure(run_worker, tmp_path)
    for name, report in found.items():
        print(name, report)
    for name in PASSES:
        record_figures(model_type=name, difference=found[name]["difference"])
    refused = {name: report["refused"] for name, report in found.items() if "refused" in report}
    assert refused.keys() == REFUSED.keys()
    assert not [name for name, words in REFUSED.items() if words not in refused[name]]
    equal = [*PASSES, *(f"{name} flex" for name in FLEX)]
    assert not [name for name in equal if not found[name]["difference"] < TOLERANCE]
    assert {name for name in PASSES if not found[name]["loads_unchanged"]} == CONVERTED
    assert not [x for x in CONTROLS if not found[f"{x} control"]["difference"] > 10 * TOLERANCE]


@needs_torchtitan
def test_the_gradients_of_attention_with_sinks(run_worker, tmp_path):
    """Neither the logits nor a falling loss show an error in them."""
    paths = []
    for name, changes in {"blocks": {}, "flavor": {"settings": None}}.items():
        instance = job({"architecture": "gpt-oss-20b"} | changes, framework="torchtitan")
        instance["clusters"][0]["gpu"] = {"base": "H100", "memory": "4 TB"}
        result = pl.evaluate(instance, pipeline([24]))
        paths += pl.export(result, "torchtitan", tmp_path / f"{name}.py")
    control = tmp_path / "control.py"
    control.write_text(paths[0].read_text().replace('"flex"', '"varlen"'))

    run_worker("torchtitan_sinks.py", *paths, control)
    blocks, flavor, varlen = (
        json.loads(Path(f"{path}.report").read_text()) for path in (*paths, control)
    )
    print(blocks, flavor, sep="\n")
    exact = dict.fromkeys(["output", "queries", "keys", "values", "sinks"], 0)
    for errors in (*blocks.values(), *flavor.values()):
        assert errors == pytest.approx(exact, abs=TOLERANCE)

    assert "needs the FA4 flash attention implementation" in varlen["error"]


@pytest.mark.slow
@needs_torchtitan
def test_the_loss_of_smollm2(run_worker, record_figures, tmp_path):
    report = measure_published(run_worker, tmp_path)
    print(report)
    record_figures(
        tokens=report["tokens"], transformers=report["reference_loss"], exported=report["loss"]
    )
    assert report["loads_unchanged"]
    assert report["loss"] == pytest.approx(report["reference_loss"], abs=TOLERANCE)


@pytest.mark.slow
@needs_torchtitan
def test_models_with_settings_train_in_parallel(run_worker, tmp_path):
    """Biases, sinks, the subclass of RoPE, gates and prediction layers are sharded and trained."""
    tensor_and_experts = pipeline([4], 2, expert=2)
    jobs = {
        "qwen2-yarn": (pipeline([1, 3], 2), {}),
        "llama-biases": (pipeline([4], 2), {}),
        "glm4_moe": (tensor_and_experts, {}),
        "qwen2_moe": (tensor_and_experts, {}),
        "gpt_oss": (tensor_and_experts, {}),
        "deepseek_v3": (pipeline([4], data=2, expert=2), {"prediction_layers": 1}),
    }
    paths = []
    for number, (name, (plan, changes)) in enumerate(jobs.items()):
        model = read_hf_config(MODELS[name])[0] | {"sequence": 128} | changes
        instance = job(model, global_batch=4, framework="torchtitan")
        result = pl.evaluate(instance, plan | {"sharding": "parameters"})
        paths += pl.export(result, "torchtitan", tmp_path / f"tiny{number}.py")
    for name, report in zip(jobs, reports(run_worker, "torchtitan_steps.py", paths), strict=True):
        assert report["losses"][-1] < report["losses"][0], name


@needs_torchtitan
def test_torchtitans_flavors_have_the_settings_of_our_catalog(run_worker, tmp_path):
    """A shape alone becomes a flavour; with its settings, the same model is built from blocks."""
    paths = []
    for number, (name, flavor) in enumerate(FLAVORS.items()):
        plan = pipeline([Transformer.named(name).layers])
        for changes in ({"settings": None}, {}):
            result = pl.evaluate(job({"architecture": name} | changes), plan)
            (path,) = pl.export(result, "torchtitan", tmp_path / f"r{number}_{len(changes)}.py")
            assert (f'"{flavor.name}"' in path.read_text()) == bool(changes)
            paths.append(path)
    found = reports(run_worker, "torchtitan_settings.py", paths)
    differing = {
        name: {
            re.sub(r"\d+\.", "", key): (theirs.get(key), ours.get(key))
            for key in theirs | ours
            if theirs.get(key) != ours.get(key)
        }
        for name, theirs, ours in zip(FLAVORS, found[::2], found[1::2], strict=True)
    }
    assert differing == {name: {} for name in FLAVORS}
