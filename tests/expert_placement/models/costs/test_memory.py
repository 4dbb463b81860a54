"""Experts that exceed a GPU's memory, and the precision of weights in a file."""

import random
import re

import jsonschema
import pytest
import yaml

import planner as pl
from planner.catalog import get
from planner.formats.applicable import main_export
from planner.loading.shared.expand import descriptions_in
from planner.models.descriptions.transformer import Transformer
from planner.models.expert_placement.costs.memory import default_tensor_parallel, other_weights
from planner.models.expert_placement.costs.memory_fix import memory_fix
from planner.models.expert_placement.costs.sglang_settings import server_of
from planner.models.expert_placement.input.model_sizes import named_sizes
from planner.results.comparison import comparison_table

GB = 1e9


def placed(make, gpus, slots, memory, bytes_per_weight=2):
    """Place one layer of 16 experts, each of 3 GB in BF16, on nodes of two GPUs."""
    model = {"hidden": 50_000, "intermediate": 10_000, "dense_layers": []}
    instance = make(
        {"gpus": gpus, "nodes": gpus // 2, "gpu_memory": f"{memory} GB"},
        {"loads": [list(range(1, 17))]},
        model=model | {"bytes_per_weight": bytes_per_weight},
        limits={"slots_per_gpu": slots},
    )
    return pl.solve(instance, "contiguous")


def remark(result):
    return comparison_table(result).note


@pytest.mark.parametrize(
    ("slots", "memory", "fix"),
    [
        (9, 22, "use 4 GPUs in 2 nodes with `limits.slots_per_gpu: 5`"),  # 80 % hold five experts.
        (12, 32, "use `limits.slots_per_gpu: 8`"),
        (8, 3, "use GPUs with more memory"),
    ],
)
def test_experts_that_exceed_gpu_memory_get_a_suggested_fix(make, slots, memory, fix):
    result = placed(make, 2, slots, memory)
    assert result.headline.startswith(f"The experts do not fit: they take {3 * slots}")
    assert fix in remark(result)
    assert "with 20 % of the memory free" in remark(result)


def test_lower_precision_is_not_suggested_for_fp4_weights(make):
    assert "bytes_per_weight" not in remark(placed(make, 2, 8, 5, bytes_per_weight=0.5))


def test_a_plan_whose_experts_exceed_gpu_memory_verifies_but_is_not_exported(make, tmp_path):
    result = placed(make, 2, 8, 23)
    assert pl.verify(result).ok
    assert main_export(result) is None
    for format in ("sglang", "vllm", "vllm-ascend", "trtllm", "eplb"):
        with pytest.raises(pl.CapabilityError, match="do not fit"):
            pl.export(result, format, tmp_path / "map.json")

    # Weights that leave no KV cache get no flags, but another engine may load their map.
    crowded = placed(make, 2, 8, 24)
    assert main_export(crowded) is None
    assert pl.export(crowded, "eplb", tmp_path / "map.json")
    assert main_export(placed(make, 2, 8, 32)).format == "sglang"


@pytest.mark.parametrize("seed", range(6))
def test_following_the_advice_makes_the_experts_fit(make, seed):
    draw = random.Random(seed)
    slots, memory = draw.randint(8, 11), draw.randint(14, 23)
    advice = re.search(
        r"use (\d+) GPUs in \d+ nodes with \S+ (\d+)`", remark(placed(make, 2, slots, memory))
    )
    result = placed(make, int(advice[1]), int(advice[2]), memory)
    assert result.metrics["memory_per_gpu"] <= 0.8 * memory * GB


def served(make, name, gpus, width=2, memory=85.5, limits=None, failed_gpus=(), **fields):
    """Return the instance of a model of the catalog on nodes of eight GPUs."""
    sizes = named_sizes(name)
    topology = {"gpus": gpus, "nodes": gpus // 8, "gpu_memory": f"{memory} GB"}
    return make(
        topology | {"failed_gpus": list(failed_gpus), "tensor_parallel": 4},
        {"loads": [[1] * sizes["experts"]] * sizes["layers"]},
        model={"name": name, "bytes_per_weight": width},
        limits=limits or {"extra_slots": 2},
        **fields,
    )


def verdict(instance):
    view = instance.view
    return None if server_of(view).fits else memory_fix(view)


@pytest.mark.parametrize(
    ("name", "gpus", "width", "split", "gigabytes"),
    [
        # DeepSeek-V3 has 17.12B other weights: 2.55B in shared experts, 1.85B in the vocabulary.
        # The routers' 0.11B stay in BF16, and 1.02B that expand the latent have a copy in BF16.
        ("deepseek-v3", 24, 2, "even", 2 * (17.12 + 1.02)),
        ("deepseek-v3", 24, 1, "even", 17.12 + 1.85 + 0.11 + 2 * 1.02),
        ("deepseek-v3", 16, 2, "even", 2 * (17.12 + 1.02 - 2.55 * 15 / 16)),
        ("deepseek-v3", 16, 2, "nearest", 2 * (17.12 + 1.02)),
        # Tensor parallelism leaves 1.03B whole: the latent down-projections and the routers.
        ("deepseek-v3", 8, 2, "even", 2 * (1.03 + (16.09 + 1.02) / 8)),
        ("deepseek-v3", 16, 2, "by_rank", 2 * (1.03 + 2.55 / 16 + (13.54 + 1.02) / 4)),
        ("kimi-k2-thinking", 24, 0.5, "even", 2 * (11.72 + 0.51)),
        # Of Qwen3-235B's 8.00B, the routers have 0.05B, and the keys and values of 4 heads 0.39B.
        ("qwen3-235b", 8, 2, "even", 2 * (0.05 + 0.394 / 4 + 7.553 / 8)),
    ],
)
def test_non_expert_weight_memory_matches_a_hand_count(make, name, gpus, width, split, gigabytes):
    view = served(make, name, gpus, width, split=split).view
    assert other_weights(view, default_tensor_parallel(view)) == pytest.approx(
        gigabytes * GB, rel=0.002
    )


def test_other_weights_of_a_partial_model_are_unknown(make):
    part = make(8, {"loads": [[1] * 256]}, model={"name": "deepseek-v3", "layers": 1})
    assert other_weights(part.view, 8) is None
    assert other_weights(served(make, "deepseek-v4-pro", 8).view, 8) is None


def test_experts_that_fit_only_without_the_other_weights_are_not_exported(make):
    result = pl.solve(served(make, "deepseek-v3", 24), "contiguous")
    assert result.metrics["memory_per_gpu"] == 58 * 13 * 3 * 7168 * 2048 * 2
    assert "66.4 GB and the other weights 36.3 GB of a GPU with 85.5 GB" in result.headline
    assert main_export(result) is None

    (warning,) = (each for each in result.warnings if each.code == "experts-exceed-memory")
    assert str(warning) == (
        "A GPU lacks 17.2 GB at `model.bytes_per_weight: 2`, without counting the KV cache."
    )
    assert "each with 13 slots per layer and 85.5 GB" in str(result)


@pytest.mark.parametrize(
    ("name", "gpus", "width", "fix"),
    [
        (
            "deepseek-v4-pro",
            16,
            2,
            "0.53125` (deepseek-v4-pro is published in FP4), or use 48 GPUs",
        ),
        ("deepseek-v3", 8, 2, "1` (deepseek-v3 is published in FP8) and use 16 GPUs"),
    ],
)
def test_the_memory_fix_suggests_a_published_lower_precision_first(make, name, gpus, width, fix):
    assert f"free, set `model.bytes_per_weight: {fix}" in verdict(served(make, name, gpus, width))


def test_the_published_precision_is_not_advised_twice(make):
    assert "free, use 16 GPUs in 2 nodes with" in verdict(served(make, "deepseek-v3", 8, 1))


@pytest.mark.parametrize("seed", range(12))
def test_each_advice_fits_a_whole_model(make, seed):
    draw = random.Random(seed)
    name = draw.choice(["deepseek-v3", "kimi-k2", "kimi-k2.5", "glm-5", "qwen3-coder-480b"])
    memory = draw.choice([80, 96, 112])
    limits = draw.choice([{"extra_slots": 2}, {"slots_per_gpu": 50}, {"redundant_experts": 32}])
    failed_gpus = [0] if "slots_per_gpu" in limits and "kimi" not in name else []
    sentence = verdict(served(make, name, 8, 2, memory, limits, failed_gpus))

    model = Transformer.named(name)
    advice = [each for each in sentence.split(", or ") if "is smaller than" not in each]
    for fix in advice:
        settings = dict(re.findall(r"`\w+\.(\w+): ([\d.]+)`", fix))
        width = float(settings.pop("bytes_per_weight", 2))
        gpus = int(found[1]) if (found := re.search(r"(\d+) GPUs", fix)) else 8
        changed = limits | {key: int(value) for key, value in settings.items()}
        assert changed.keys() == limits.keys()
        followed = served(make, name, gpus, width, memory, changed, failed_gpus)

        # Beyond one node, data-parallel attention puts all other weights on every GPU.
        experts = width * model.routed_parameters * followed.view.slots / model.experts
        others = (1 if width == 1 else 2) * (model.parameters - model.routed_parameters)
        assert experts + others / (8 if gpus == 8 else 1) < 0.9 * memory * GB
        assert verdict(followed) is None


@pytest.mark.exhaustive
def test_fp8_weights_are_stated_beside_the_name(tmp_path):
    data = {
        "problem": "expert_placement",
        "model": {"base": "olmoe", "bytes_per_weight": 1},
        "cluster": {"base": "dgx_h100", "nodes": 1},
        "workload": {"synthetic": {"skew": 0.5, "drift": 0}},
    }
    jsonschema.validate(data, pl.schema("expert_placement"))
    (file := tmp_path / "fp8.yaml").write_text(yaml.safe_dump(data))
    result = pl.solve(file, "contiguous")
    assert result.metrics["memory_per_gpu"] == 16 * 8 * 3 * 2048 * 1024
    assert result.instance.written["model"] == data["model"]
    assert descriptions_in(result.instance.written, get("expert_placement")).cluster.gpus == 8
    assert not any("explicitly" in note for note in result.provenance.notes)

    other = pl.load(result.instance, overrides={"model.base": "mixtral"}).model
    assert (other.name, other.bytes_per_weight) == ("mixtral-8x7b", 1)
    assert pl.load(file, overrides={"model.bytes_per_weight": 0.5}).model.bytes_per_weight == 0.5


def test_a_wrong_precision_is_reported_at_its_line(tmp_path):
    text = "problem: expert_placement\ntopology: {gpus: 8}\nmodel:\n  base: olmoe\n"
    text += "  bytes_per_weight: fp8\nworkload: {synthetic: {skew: 1, drift: 0}}\n"
    (file := tmp_path / "wrong.yaml").write_text(text)
    with pytest.raises(pl.InputError) as raised:
        pl.load(file)
    assert [(each.path, each.line) for each in raised.value.findings] == [
        ("model.bytes_per_weight", 5)
    ]


def test_setting_the_width_of_a_weight_keeps_the_descriptions():
    changes = {"cluster.nodes": 2, "model.bytes_per_weight": 1}
    instance = pl.load(pl.new("expert_placement"), overrides=changes)
    assert instance._written["model"] == {"base": "qwen3-30b", "bytes_per_weight": 1}
    assert "topology" not in instance._written
    assert instance.view.model.bytes_per_weight == 1
