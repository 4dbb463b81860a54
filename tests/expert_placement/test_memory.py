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


@pytest.mark.parametrize(
    ("slots", "memory", "fix"),
    [
        (9, 20, "use 4 GPUs with 5 slots per layer"),  # 80 % of the memory hold five experts.
        (12, 32, "use at most 8 slots per GPU and layer"),
        (8, 3, "use GPUs with more memory"),
    ],
)
def test_the_first_sentence_says_what_would_fit(make, slots, memory, fix):
    sentence = placed(make, 2, slots, memory).headline.split(". ")[0]
    assert sentence.startswith(f"The experts do not fit, as they take {3 * slots}")
    assert fix in sentence
    assert "`model.bytes_per_weight`" in sentence


def test_fp4_weights_cannot_shrink(make):
    assert "bytes_per_weight" not in placed(make, 2, 8, 5, bytes_per_weight=0.5).headline


def test_such_a_plan_verifies_but_is_not_exported(make, tmp_path):
    result = placed(make, 2, 8, 23)
    assert pl.verify(result).ok
    assert main_export(result) is None
    for format in ("sglang", "vllm", "vllm-ascend", "trtllm", "eplb"):
        with pytest.raises(pl.CapabilityError, match="do not fit"):
            pl.export(result, format, tmp_path / "map.json")
    assert main_export(placed(make, 2, 8, 24)).format == "sglang"


@pytest.mark.parametrize("seed", range(6))
def test_following_the_advice_makes_the_experts_fit(make, seed):
    draw = random.Random(seed)
    slots, memory = draw.randint(8, 11), draw.randint(4, 23)
    advice = re.search(r"use (\d+) GPUs with (\d+) slot", placed(make, 2, slots, memory).headline)
    result = placed(make, int(advice[1]), int(advice[2]), memory)
    assert result.metrics["memory_per_gpu"] <= 0.8 * memory * GB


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
