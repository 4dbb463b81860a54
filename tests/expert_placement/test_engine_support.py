"""Maps are offered only where an engine follows them, with flags for a server of that size."""

import json
import re

import numpy as np
import pytest

import planner as pl
from planner.formats.applicable import main_export
from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.transformer import Transformer
from planner.models.expert_placement.input.engine_support import FAMILIES, TP_SIZES, family_of
from planner.models.expert_placement.input.model_sizes import named_sizes
from planner.models.expert_placement.plan import Placement
from planner.results.instance import instance_of
from planner.results.performance import headline_parts
from planner.solvers.expert_placement.reporting.headline import headline
from planner.solvers.headline import Outcome


@pytest.fixture
def planned(make):
    """Return a function that places a model of the catalog in index order."""

    def plan(name, gpus=8, extra_slots=1, bytes_per_weight=2, tokens=None, **fields):
        sizes = named_sizes(name)
        workload = {"loads": [[1] * sizes["experts"]] * sizes["layers"], "tokens_per_pass": tokens}
        fields |= {"model": {"name": name, "bytes_per_weight": bytes_per_weight}}
        topology = {"gpus": gpus, "nodes": max(1, gpus // 8)}
        instance = make(topology, workload, limits={"extra_slots": extra_slots}, **fields)
        return pl.solve(instance, "contiguous")

    return plan


@pytest.fixture
def printed(planned, tmp_path, caplog):
    """Return a function that exports for SGLang, and gives the flags and all messages."""

    def export(*arguments, **fields):
        pl.export(planned(*arguments, **fields), "sglang", tmp_path / "map.json")
        return re.search("This plan is for (.*)", caplog.text)[1], caplog.text

    return export


def test_every_model_that_can_be_planned_is_in_one_family():
    catalog = model_catalog()
    keys = {name: {*own, *catalog.get(own.get("base"), ())} for name, own in catalog.items()}
    plannable = [name for name, own in keys.items() if "moe" in own or own >= {"experts", "gated"}]
    listed = [name for family in FAMILIES.values() for name in family.models]
    assert sorted(listed) == sorted(plannable)


def test_the_heads_of_supported_models_divide_over_one_node():
    names = [name for family in FAMILIES.values() if family.sglang for name in family.models]
    for name in (name for name in names if "moe" not in model_catalog()[name]):
        assert all(Transformer.named(name).heads % size == 0 for size in TP_SIZES), name


def test_both_engines_balance_the_model_of_the_template():
    family = family_of(pl.load(pl.new("expert_placement")).model.name)
    assert (family.sglang, family.vllm) == ("replicas", "run")


@pytest.mark.parametrize(
    ("name", "extra_slots", "cause"),
    [
        ("gpt-oss-20b", 0, "wrong experts. vLLM .* is not known to replicate"),
        ("mixtral-8x7b", 1, "ignores the map .* vLLM can balance"),
        ("gemma-4-26b", 1, "ignores the map"),
        ("glm-4.5-air", 1, "no slots for replicas. Plan without replicas"),
    ],
)
def test_a_map_that_sglang_would_not_follow_is_refused(planned, tmp_path, name, extra_slots, cause):
    result = planned(name, extra_slots=extra_slots)
    with pytest.raises(pl.CapabilityError, match=cause):
        pl.export(result, "sglang", tmp_path / "map.json")
    assert not list(tmp_path.iterdir())
    assert main_export(result).format == "eplb"
    assert re.search(cause, dict(headline_parts(result).details)["engines"])


def test_replicas_that_the_gpu_count_forces_are_explained(planned, tmp_path):
    with pytest.raises(pl.CapabilityError, match="GPUs that divides the 128 experts"):
        pl.export(planned("glm-4.5-air", 24, 0), "sglang", tmp_path / "map.json")


@pytest.mark.parametrize(
    ("name", "is_advised"),
    [("kimi-k2", True), ("kimi-k2-thinking", False), ("glm-4.5-air", False)],
)
def test_deepep_is_advised_only_where_sglang_can_use_it(planned, name, is_advised):
    result = planned(name, 16)
    metrics = dict(result.metrics) | {"peak_to_average_sglang": 9.0}
    outcome = Outcome(method="contiguous", objective="load", value=result.value, metrics=metrics)
    rows = dict(headline(instance_of(result), result.plan, outcome).overview)
    assert ("with DeepEP" in rows) == is_advised


def test_uneven_shares_do_not_lead_to_a_split_that_is_refused(planned, tmp_path):
    result = planned("kimi-k2.5", split="uneven")
    shares = 1 / np.bincount(result.plan.experts[0])[result.plan.experts]
    result = pl.evaluate(instance_of(result), Placement(experts=result.plan.experts, shares=shares))
    with pytest.raises(pl.CapabilityError, match="`--set split=even`"):
        pl.export(result, "sglang", tmp_path / "map.json")


def described(model, folder=None):
    data = {"problem": "expert_placement", "model": model, "topology": {"gpus": 4}}
    return pl.load(data | {"workload": {"synthetic": {"skew": 1, "drift": 0}}}, folder=folder)


def test_a_config_json_is_refused_like_the_name_of_its_model(tmp_path):
    config = {
        "model_type": "mixtral",
        "num_hidden_layers": 32,
        "hidden_size": 4096,
        "intermediate_size": 14336,
        "num_attention_heads": 32,
        "num_key_value_heads": 8,
        "num_local_experts": 8,
        "num_experts_per_tok": 2,
        "vocab_size": 32002,  # Fine-tuning has added two tokens.
    }
    (tmp_path / "config.json").write_text(json.dumps(config))
    result = pl.solve(described({"file": "config.json"}, tmp_path), "contiguous")
    assert pl.verify(result).ok
    with pytest.raises(pl.CapabilityError, match="cannot place the experts of mixtral-8x7b"):
        pl.export(result, "sglang", tmp_path / "map.json")
    assert described({"file": "config.json", "heads": 16}, tmp_path).model.name is None


@pytest.mark.parametrize(
    "name", ["gpt-oss-120b", "deepseek-v3", "deepseek-v3.2", "kimi-k2-thinking", "qwen3-vl-30b"]
)
def test_the_layers_of_a_model_select_its_family(name):
    assert described({"base": name, "name": "ours"}).model.name == name


@pytest.mark.parametrize(("name", "extra_slots"), [("qwen3-30b", 1), ("glm-4.5-air", 0)])
def test_a_supported_model_exports_to_sglang_without_a_caveat(planned, printed, name, extra_slots):
    assert main_export(planned(name, extra_slots=extra_slots)).format == "sglang"
    flags, messages = printed(name, extra_slots=extra_slots)
    assert flags.endswith("--tp-size 8 --nnodes 1")
    assert "unknown" not in messages
    assert not headline_parts(planned(name, extra_slots=extra_slots)).details


def test_an_unknown_model_gets_a_warning(make, tmp_path, caplog):
    result = pl.solve(make(2, {"loads": [[4, 3, 2, 1]]}, model={"dense_layers": []}), "quick")
    pl.export(result, "sglang", tmp_path / "map.json")
    assert "unknown whether SGLang loads" in caplog.text


def test_vllm_gets_no_archive_for_a_model_that_it_would_not_start(planned, tmp_path):
    result = planned("olmoe-1b-7b")
    with pytest.raises(pl.CapabilityError, match=r"stop at start-up.*PLANNER_REBALANCE=1"):
        pl.export(result, "vllm", tmp_path / "map.npz")
    assert "vllm" not in [kind.name for kind in pl.applicable_exports(result)]
    assert pl.export(result, "vllm", tmp_path / "list.json")


@pytest.mark.parametrize(
    ("gpus", "tokens", "chunks"),
    [(8, 8192, []), (8, 16000, ["16128"]), (32, 512, ["8192"]), (32, 131072, ["131072"])],
)
def test_the_prefill_chunk_holds_the_planned_pass(printed, gpus, tokens, chunks):
    flags, _ = printed("deepseek-r1", gpus, tokens=tokens)
    assert re.findall(r"--chunked-prefill-size (\d+)", flags) == chunks


def test_128_heads_on_72_gpus_need_data_parallel_attention(printed):
    flags, messages = printed("deepseek-r1", 72, 0)
    assert "--nnodes 9 --attn-dp-size 72 --moe-dense-tp-size 1 --enable-dp-lm-head" in flags
    assert f"--chunked-prefill-size {72 * 256}" in flags
    assert "deepep" not in flags
    assert "SGLANG_SHARED_EXPERT_TP1=1" in messages


@pytest.mark.parametrize(
    ("name", "gpus", "split", "is_set"),
    [
        ("deepseek-v3", 16, "even", False),
        ("deepseek-v3", 32, "even", True),  # 2,048 rows are 16 blocks of FP8.
        ("deepseek-v3", 32, "nearest", False),
        ("deepseek-v4-flash", 32, "even", True),
        ("glm-5", 32, "even", False),
    ],
)
def test_the_shared_expert_is_replicated_where_needed(printed, name, gpus, split, is_set):
    _, messages = printed(name, gpus, 0, split=split)
    assert ("SGLANG_SHARED_EXPERT_TP1=1" in messages) == is_set


@pytest.mark.parametrize(("bytes_per_weight", "needs_deepep"), [(2, False), (1, True)])
def test_deepep_is_set_if_the_shared_expert_cannot_shard(printed, bytes_per_weight, needs_deepep):
    """Qwen3.5's shared expert has 512 rows, or four blocks of FP8."""
    flags, _ = printed("qwen3.5-35b", bytes_per_weight=bytes_per_weight)
    assert ("--moe-a2a-backend deepep" in flags) == needs_deepep


def test_no_balance_is_stated_for_a_backend_without_kernels(printed):
    _, messages = printed("kimi-k2.5")
    assert "DeepEP" not in messages


@pytest.mark.exhaustive
def test_servers_that_cannot_start_are_refused(printed):
    with pytest.raises(pl.CapabilityError, match="more GPUs than its 256 experts"):
        printed("minimax-m2.5", 264, 0)
    assert "--tp-size 256" in printed("minimax-m2.5", 256, 0)[0]
