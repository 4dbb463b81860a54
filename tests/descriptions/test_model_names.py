"""One rule finds a model's name, in every problem."""

from pathlib import Path

import pytest
from pydantic import ValidationError
from pydantic_core import PydanticCustomError
from repeats import ALL, repeated

import planner as pl
from planner.models.descriptions import names, tables
from planner.models.descriptions.catalog import model_catalog, model_fields_of
from planner.models.descriptions.transformer import Transformer
from planner.models.expert_placement.input import fields as expert
from planner.models.heterogeneous_training.input import fields as heterogeneous
from planner.models.hierarchical_sharding.input import model as hierarchical
from planner.models.operator_sharding.input import fields as operator

CATALOG = model_catalog()
SHAPED = [name for name, entry in CATALOG.items() if "moe" not in entry]
RELEASED_SHAPES = tables.table("architectures", "frozen")
RELEASED_EXPERTS = {
    name: {field: size for field, size in row.items() if field != "names"}
    for row in tables.table("known_models", "frozen")["models"]
    for name in row["names"]
}


@pytest.mark.parametrize(
    ("written", "key"),
    [
        ("Llama-3-8B", "llama-3-8b"),
        ("llama3_8b", "llama-3-8b"),
        ("llama38b", "llama-3-8b"),
        (" Llama 3.1 8B ", "llama-3.1-8b"),
        ("llama31-8b", "llama-3.1-8b"),
        ("meta-llama/Meta-Llama-3.1-70B-Instruct", "llama-3.1-70b"),
        ("meta-llama/Llama-2-70b-chat-hf", "llama-2-70b"),
        ("meta-llama/Llama-4-Scout-17B-16E-Instruct", "llama-4-scout"),
        ("Qwen/Qwen3-1.7B-Base", "qwen3-1.7b"),
        ("qwen3_1_7b", "qwen3-1.7b"),
        ("Qwen/Qwen3-235B-A22B-Thinking-2507-FP8", "qwen3-235b-2507"),
        ("mistralai/Mistral-7B-Instruct-v0.3", "mistral-7b-v0.3"),
        ("mistralai/Mixtral-8x7B-Instruct-v0.1", "mixtral-8x7b"),
        ("mistralai/Mixtral-8x22B-Instruct-v0.1", "mixtral-8x22b"),
        ("mixtral", "mixtral-8x7b"),
        ("DeepSeek V3", "deepseek-v3"),
        ("deepseek-ai/DeepSeek-V3.2-Exp", "deepseek-v3.2"),
        ("DeepSeek-R1-671B", "deepseek-r1"),
        ("zai-org/GLM-4.5-Air", "glm-4.5-air"),
        ("google/gemma-3-27b-it", "gemma-3-27b"),
        ("nvidia/NVIDIA-Nemotron-3-Nano-30B-A3B-BF16", "nemotron-3-nano"),
    ],
)
def test_each_spelling_matches_one_catalog_model(written, key):
    assert names.matches(written, CATALOG) == [key]


@pytest.mark.parametrize(
    "written",
    [
        "qwen3-17b",
        "qwen3-1.4b",
        "llama-1.3b",
        "llama-27b",
        "llama-3-8b-pruned",
        "mixtral-8x3b",
        "glm-5.3",
        "deepseek-ai/DeepSeek-R1-Distill-Llama-70B",
        "DeepSeek-R1-0528-Qwen3-8B",
        "instruct",
        "",
    ],
)
def test_another_model_is_not_taken_for_a_known_one(written):
    assert names.matches(written, CATALOG) == []


@pytest.mark.parametrize(
    ("written", "words"),
    [("mistral-7b", "more than one"), ("lama-3-8b", "no model"), ("kimi-k3", "only the experts")],
)
def test_an_unusable_model_name_is_refused_with_the_reason(written, words):
    with pytest.raises(PydanticCustomError, match=words):
        model_fields_of(written)


@pytest.mark.exhaustive
def test_no_two_entries_share_a_spelling():
    for key in CATALOG:
        assert names.matches(key.upper(), CATALOG) == [key]
        assert names.matches(names.normalised(key), CATALOG) == [key]


def test_every_entry_has_a_source_and_the_size_in_its_name():
    # Names round the size: Qwen2.5-7B has 7.6 billion parameters. These are further off.
    rounded = {"gemma-7b": 8.5, "gemma-2-2b": 2.6, "mixtral-8x7b": 46.7, "mixtral-8x22b": 141}
    rounded["gemma-2b"] = 2.5
    rounded |= {"qwen2-vl-2b": 1.5, "qwen3-vl-2b": 1.7}  # These names count the vision encoder.
    rounded["deepseek-r1-distill-qwen-1.5b"] = 1.78  # Its output layer is not tied.
    assert all(entry["source"] for entry in CATALOG.values())
    for name in SHAPED:
        billions = Transformer.named(name).parameters / 1e9
        if name.endswith("b"):
            stated = rounded.get(name) or float(name.rpartition("-")[2][:-1])
            assert billions == pytest.approx(stated, rel=0.1, abs=0.25), name


@pytest.mark.exhaustive
def test_classes_of_hierarchical_sharding_hold_every_parameter():
    for name in SHAPED:
        classes = hierarchical.Model(architecture=name.upper()).layers()
        total = sum(each.count * each.parameters for each in classes)
        assert total == Transformer.named(name).parameters, name
        assert len({each.name for each in classes}) == len(classes), name
    classes = hierarchical.Model(architecture="DeepSeek V3").layers()
    counts = {each.name: each.count for each in classes}
    assert counts == {"feed_forward_layer": 3, "moe_layer": 58, "experts": 58, "embedding": 1}


@repeated("edition", ["current", "frozen"], quick=["frozen"], in_ci=ALL)
def test_released_model_names_keep_their_dimensions(edition):
    with tables.reading(edition):
        for name, sizes in RELEASED_EXPERTS.items():
            model = expert.Model(name=f"owner/{name.upper()}-any_suffix").completed()
            precision = model.model_dump(include={"bytes_per_weight", "weight_format"})
            assert model == expert.Model(name=name, **sizes, **precision)
        assert expert.Model(name="OLMoE-1B").name == "olmoe-1b-7b"
        for name, shape in RELEASED_SHAPES.items():
            spelled = name.replace("-", "_").upper()
            model = heterogeneous.Model(architecture=spelled, sequence=1)
            assert all(
                getattr(model, key, x) == x for key, x in shape.items() if key != "positions"
            )
            written = operator.Model(transformer=spelled).transformer
            assert (written.ffn, written.experts) == (
                shape["feed_forward"],
                shape.get("experts", 1),
            )


def test_operator_sharding_takes_head_size_and_top_k():
    shape = operator.Model(transformer="Qwen/Qwen3-30B-A3B").transformer
    assert (shape.head, shape.ffn, shape.experts, shape.top) == (128, 768, 128, 8)


def test_operator_sharding_notes_that_it_ignores_tied_embeddings_and_sliding_windows():
    path = Path(__file__).parents[2] / "instances" / "operator_sharding" / "llama3_8b.yaml"
    assert not pl.load(path).origin.notes
    tied, window = pl.load(path, overrides=["model.transformer=gemma-3-1b"]).origin.notes
    assert f"adds {262_144 * 1152:,} parameters" in tied
    assert "full attention" in window


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: operator.Model(transformer="deepseek-v3"), "latent attention, shared experts"),
        (lambda: expert.Model(name="llama-3-8b"), "has no experts"),
        (lambda: expert.Model(name="nemotron-3-nano"), "two weight matrices"),
    ],
)
def test_what_a_problem_cannot_express_is_refused(make, words):
    with pytest.raises(ValidationError, match=words):
        make()


@pytest.mark.parametrize(
    ("written", "field"),
    [
        ("cerebras/MiniMax-M2.5-REAP-139B-A10B", "experts"),
        ("me/DeepSeek-V3-0324-Pruned-Coder-411B", "experts"),
        ("nvidia/gpt-oss-120b-Eagle3", "experts"),
        ("lmsys/DeepSeek-R1-NextN", "experts"),
        ("me/Kimi-K2.5-DSpark", "experts"),
        ("me/DeepSeek-V3-0324-Eagle", "experts"),
        ("me/DeepSeek-R1-Coder-DRAFT-0.6B", "experts"),
        ("me/DeepSeek-V3-5layer", "layers"),
    ],
)
def test_a_derived_model_is_not_read_as_its_parent(written, field):
    with pytest.raises(pl.InputError, match=rf"config\.json`, or set `model\.{field}`"):
        pl.Transformer.named(written)
    model = heterogeneous.Model(architecture=written, sequence=1, **{field: 64})
    assert getattr(model, field) == 64
