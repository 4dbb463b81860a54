"""The engines' own weight loaders do what `engine_support.toml` says of each model family."""

import importlib.metadata
import importlib.util
import json
import logging
import re
import shlex
import sys
from logging.handlers import BufferingHandler
from pathlib import Path

import numpy as np
import pytest

import planner as pl
from planner.models.expert_placement.input.engine_support import FAMILIES, SGLANG, VLLM

pytest.importorskip("torch")
if not all(map(importlib.util.find_spec, ("sglang", "vllm", "compressed_tensors"))):
    pytest.skip("SGLang and vLLM are not both installed", allow_module_level=True)

sys.path.append(str(Path(__file__).parent / "workers"))
from marked_experts import CHECKPOINTS

EXPERTS, REPLICAS, GPUS = 8, 4, 2
NICS = {"fabric": "ib", "profile": "NDR", "count": 8}
FOLLOWED = [name for name, family in FAMILIES.items() if family.sglang]
SIZES = [(8, "even"), (8, "nearest"), (16, "even"), (32, "even"), (72, "even"), (72, "nearest")]
ONLY_READ_IN_VLLM = {"minimax_m3"} | {name for name in FAMILIES if FAMILIES[name].vllm == "read"}
"""Their classes for GPUs import GPU libraries."""


def exported(folder, fields, method):
    """Return the rows of the map for SGLang, and the flags and variables that are printed."""
    result = pl.solve({"problem": "expert_placement", **fields}, method)
    messages = BufferingHandler(capacity=100)
    logging.getLogger("planner").addHandler(messages)
    try:
        (path,) = pl.export(result, "sglang", folder / "map.json")
    finally:
        logging.getLogger("planner").removeHandler(messages)
    text = "\n".join(record.getMessage() for record in messages.buffer)
    flags = shlex.split(re.search("This plan is for (.*)", text)[1])
    variables = dict(re.findall(r"`(SGLANG_\w+)=(\w+)`", text))
    rows = json.loads(path.read_text())["physical_to_logical_map"]
    return rows, [*flags, "--init-expert-location", str(path)], variables


def outcomes(run_worker, worker, cases, folder):
    path = folder / "cases.json"
    path.write_text(json.dumps(cases))
    run_worker(worker, path)
    return json.loads(path.read_text())


def assert_holds(found, rows, family):
    """Assert that both fused matrices, and their scales if quantised, hold these experts."""
    assert "error" not in found, found["error"]
    tensors = 2 if FAMILIES[family].precision == "BF16" else 4
    assert list(found.values()) == [rows] * tensors


def test_the_table_is_for_these_engines_and_checkpoints():
    assert f"SGLang {importlib.metadata.version('sglang')}" == SGLANG
    assert f"vLLM {importlib.metadata.version('vllm')}" == VLLM
    precisions = {name: family.precision for name, family in FAMILIES.items()}
    assert {name: each.precision for name, each in CHECKPOINTS.items()} == precisions


@pytest.fixture(scope="module")
def in_sglang(run_worker, tmp_path_factory):
    """Return a function that gives the planned rows, and the experts that SGLang has loaded."""
    cases, planned = {}, {}
    for family, checkpoint in CHECKPOINTS.items():
        layers = checkpoint.moe_layers
        loads = np.random.default_rng(0).integers(1, 1000, (len(layers), EXPERTS))
        # A map without replicas is tried only where it may fare better.
        for replicas in [REPLICAS] if FAMILIES[family].sglang == "replicas" else [REPLICAS, 0]:
            fields = {
                "model": {"dense_layers": list(range(layers.start))},
                "topology": {"gpus": GPUS},
                "workload": {"loads": loads.tolist()},
                "limits": {"redundant_experts": replicas},
            }
            rows, flags, _ = exported(tmp_path_factory.mktemp(family), fields, "eplb")
            name = f"{family} {replicas}"
            planned[name] = rows[layers.start :]
            cases[name] = {"family": family, "experts": EXPERTS, "flags": flags, "loads": True}
    found = outcomes(run_worker, "sglang_loader.py", cases, tmp_path_factory.mktemp("cases"))
    return lambda family, replicas: (planned[f"{family} {replicas}"], found[f"{family} {replicas}"])


@pytest.mark.parametrize("family", FOLLOWED)
def test_sglang_loads_each_expert_into_its_planned_slot(in_sglang, family):
    replicas = REPLICAS if FAMILIES[family].sglang == "replicas" else 0
    rows, found = in_sglang(family, replicas)
    assert rows[0] != rows[1]
    assert rows[0][:EXPERTS] != list(range(EXPERTS))
    assert_holds(found, rows, family)


@pytest.mark.parametrize("family", sorted(FAMILIES.keys() - FOLLOWED))
def test_sglang_loads_refused_models_in_index_order(in_sglang, family):
    rows, found = in_sglang(family, 0)
    in_order = [list(range(EXPERTS))] * len(rows)
    assert rows != in_order
    assert len(found) >= 2
    assert all(each == in_order for each in found.values()), found


def test_sglang_cannot_load_gpt_oss_with_replicas(in_sglang):
    _, found = in_sglang("gpt_oss", REPLICAS)
    assert "_load_mxfp4_experts_weights" in found["error"]
    assert "must match the size" in found["error"]


def test_sglang_has_no_slots_for_replicas_of_glm_4(in_sglang):
    _, found = in_sglang("glm4_moe", REPLICAS)
    assert np.shape(found["w2_weight"]) == (2, EXPERTS)


def small_case(family, rows, flags, variables):
    """Return a case whose configuration has the model's experts, but only some of its layers."""
    small_map = {"physical_to_logical_map": rows[: CHECKPOINTS[family].moe_layers.stop]}
    Path(flags[-1]).write_text(json.dumps(small_map))
    return {"family": family, "experts": max(rows[0]) + 1, "flags": flags, "variables": variables}


@pytest.fixture(scope="module")
def servers(run_worker, tmp_path_factory):
    """Return what SGLang makes of the printed flags, by family, GPUs and replica rule."""
    cases = {}
    for family in FOLLOWED:
        for gpus, split in SIZES:
            fields = {
                "model": FAMILIES[family].models[0],
                "topology": {"gpus": gpus, "nodes": gpus // 8},
                "workload": {"synthetic": {"skew": 0.7, "drift": 0}},
                "limits": {"extra_slots": int(FAMILIES[family].sglang == "replicas")},
                "objective": "load",
                "split": split,
            }
            try:
                rows, flags, variables = exported(tmp_path_factory.mktemp(family), fields, "eplb")
            except pl.CapabilityError:
                continue
            cases[f"{family} {gpus} {split}"] = small_case(family, rows, flags, variables)

    # A plan with a layer time assumes an all-to-all, here with more tokens than DeepEP's default.
    timed = {
        "model": "deepseek-v3",
        "cluster": {"pools": [{"name": "a", "nodes": 2, "gpu": "H200", "nics": [NICS]}]},
        "workload": {"synthetic": {"skew": 0.7, "drift": 0}, "tokens_per_pass": 4096},
        "limits": {"extra_slots": 1},
    }
    rows, flags, variables = exported(tmp_path_factory.mktemp("timed"), timed, "eplb")
    assert "--moe-a2a-backend deepep" in shlex.join(flags)
    assert variables["SGLANG_DEEPEP_NUM_MAX_DISPATCH_TOKENS_PER_RANK"] == "256"
    cases["deepseek_v3 16 timed"] = small_case("deepseek_v3", rows, flags, variables)

    # Controls: each setting that the export adds for many GPUs is needed, as is each refusal.
    wide = cases["deepseek_v32 72 even"]
    cases["without the variable"] = wide | {"variables": {}}
    for flag, gpus in (("--moe-dense-tp-size", 32), ("--chunked-prefill-size", 72)):
        case = cases[f"deepseek_v32 {gpus} even"]
        at = case["flags"].index(flag)
        cases[f"without {flag}"] = case | {"flags": case["flags"][:at] + case["flags"][at + 2 :]}
    plain = wide["flags"][: wide["flags"].index("--attn-dp-size")] + wide["flags"][-2:]
    cases["without data parallelism"] = wide | {"flags": plain}
    int4 = cases["kimi_k2_thinking 8 even"]
    cases["INT4 with DeepEP"] = int4 | {"flags": [*int4["flags"], "--moe-a2a-backend", "deepep"]}
    few = ["--tp-size", "16", "--ep-size", "16", "--nnodes", "2", "--ep-num-redundant-experts", "8"]
    cases["more GPUs than experts"] = {"family": "deepseek_v3", "experts": 8, "flags": few}
    return outcomes(run_worker, "sglang_loader.py", cases, tmp_path_factory.mktemp("cases"))


@pytest.mark.parametrize("family", FOLLOWED)
def test_sglang_builds_the_model_with_the_printed_flags(servers, family):
    built = {name: outcome for name, outcome in servers.items() if name.split()[0] == family}
    assert len(built) >= 4  # Two sizes may be refused, for DeepEP or for their replicas.
    for name, outcome in built.items():
        assert not outcome, f"{name}: {outcome['error']}"


@pytest.mark.parametrize(
    ("control", "error"),
    [
        ("without the variable", "self.shared_experts = "),
        ("without --moe-dense-tp-size", "not divisible"),
        ("without --chunked-prefill-size", "divisible by page_size"),
        ("without data parallelism", "num_heads % attn_tp_size"),
        ("INT4 with DeepEP", "requires a fused func for a2a backend deepep"),
        ("more GPUs than experts", "greater than the number of experts"),
    ],
)
def test_sglang_does_not_start_otherwise(servers, control, error):
    assert error in servers[control]["error"]


@pytest.fixture(scope="module")
def in_vllm(run_worker, tmp_path_factory):
    """Return the experts that vLLM has loaded for its EPLB, by family."""
    flags = ["--data-parallel-size", str(GPUS), "--enable-expert-parallel", "--enable-eplb"]
    flags += ["--eplb-config", json.dumps({"num_redundant_experts": REPLICAS})]
    cases = {
        name: {"family": name, "experts": EXPERTS, "ranks": GPUS}
        | {"flags": flags + FAMILIES[name].vllm_flags.split()}
        for name in FAMILIES.keys() - ONLY_READ_IN_VLLM
    }
    return outcomes(run_worker, "vllm_loader.py", cases, tmp_path_factory.mktemp("cases"))


@pytest.mark.parametrize("family", [name for name in FAMILIES if FAMILIES[name].vllm == "run"])
def test_vllm_loads_replicas_into_the_tensors_that_eplb_moves(in_vllm, family):
    """It starts in index order; test_engine_plugins.py follows the moves to the plug-in's map."""
    first_map = [slot % EXPERTS for slot in range(EXPERTS + REPLICAS)]
    assert_holds(in_vllm[family], [first_map] * 2, family)


@pytest.mark.parametrize(
    ("family", "error"),
    [
        ("gpt_oss", "EPLB is not supported"),
        ("minimax_m2", "not registered for EPLB"),
        ("llama4", "out of bounds"),
    ],
)
def test_vllm_fails_with_replicas(in_vllm, family, error):
    assert FAMILIES[family].vllm is None
    assert error in in_vllm[family]["error"]


def test_vllm_has_no_slots_for_replicas_of_gemma_4(in_vllm):
    assert FAMILIES["gemma4"].vllm is None
    assert np.shape(list(in_vllm["gemma4"].values())) == (2, 2, EXPERTS)


def test_vllm_takes_a_given_placement_only_for_one_model():
    """`EplbState.add_model` refuses a placement unless the model has this method."""
    package = Path(importlib.util.find_spec("vllm").origin).parent
    method = "def initial_physical_to_logical_map("
    found = [path for path in package.rglob("*.py") if method in path.read_text("utf-8")]
    assert found == [package / "models/deepseek_v41/amd/model.py"]
