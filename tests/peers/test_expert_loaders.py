"""The engines' own weight loaders do what `engine_support.toml` says of each model family.

Told of the planned GPU, the engines also start with the exported flags and the manual's commands.
"""

import importlib.metadata
import importlib.util
import json
import logging
import re
import shlex
import sys
from itertools import product
from logging.handlers import BufferingHandler
from pathlib import Path

import numpy as np
import pytest
from launched import python_call

import planner as pl
from planner.models.descriptions.number_formats import format_in_config
from planner.models.expert_placement.input.engine_support import FAMILIES, SGLANG, VLLM

pytest.importorskip("torch")
if not all(map(importlib.util.find_spec, ("sglang", "vllm", "compressed_tensors"))):
    pytest.skip("SGLang and vLLM are not both installed", allow_module_level=True)

sys.path.append(str(Path(__file__).parent / "workers"))
from marked_experts import CHECKPOINTS, CONVERSIONS

EXPERTS, REPLICAS, GPUS = 8, 4, 2
NICS = {"fabric": "ib", "profile": "NDR", "count": 8}
FOLLOWED = [name for name, family in FAMILIES.items() if family.sglang]
SIZES = [(8, "even"), (8, "nearest"), (16, "even"), (32, "even"), (72, "even"), (32, "nearest")]
ROOT = Path(__file__).parents[2]
TUTORIAL = (ROOT / "docs/tutorials/balancing_experts.md").read_text(encoding="utf-8")
TIMED = [
    # Model, bytes per weight, GPU, number of GPUs, tokens per pass, and the expected backend.
    ("qwen3-235b", 2, "H200", 8, 512, "deepep"),
    ("qwen3-235b", 1, "H100", 16, 4096, "deepep"),
    ("qwen3-235b", 2, "A100-80G", 16, 1024, "none"),
    ("qwen3-30b", 2, "H100", 2, 64, "deepep"),
    ("qwen3-30b", 1, "L40S", 2, 16384, "none"),
    ("qwen3-next-80b", 2, "H200", 2, 256, "none"),
    ("qwen3-next-80b", 2, "B200", 2, 256, "none"),
    ("qwen3-30b", 2, "RTX-PRO-6000", 2, 512, "none"),
    ("qwen3-30b", 1, "RTX-PRO-6000", 2, 512, "none"),
    ("glm-5", 1, "RTX-PRO-6000", 16, 512, "none"),
    ("deepseek-v4-flash", 0.5, "RTX-PRO-6000", 8, 512, "none"),
    ("minimax-m3", 2, "H200", 8, 512, "none"),
    ("deepseek-v3", 1, "H200", 8, 65536, "deepep"),
    ("deepseek-v3", 1, "H100", 32, 131072, "deepep"),
    ("deepseek-v3", 1, "H100", 64, 4096, "deepep"),
    ("deepseek-v3", 1, "H100", 72, 9216, "none"),
    ("deepseek-v4-flash", 0.5, "H200", 8, 512, "none"),
    ("deepseek-v4-flash", 0.5, "B200", 8, 512, "deepep"),
    ("kimi-k2.5", 0.5, "B200", 8, 512, "none"),
    ("kimi-k3", 0.5, "H200", 32, 2048, "none"),
    ("kimi-k3", 0.5, "B200", 16, 2048, "deepep"),
]
ONLY_READ_IN_VLLM = {"minimax_m3"} | {name for name in FAMILIES if FAMILIES[name].vllm == "read"}
"""Their classes for GPUs import GPU libraries."""


def printed(result, format, path, **options):
    """Export a result, and return the messages and the environment variables that they set."""
    messages = BufferingHandler(capacity=100)
    logging.getLogger("planner").addHandler(messages)
    try:
        pl.export(result, format, path, options=options)
    finally:
        logging.getLogger("planner").removeHandler(messages)
    text = "\n".join(record.getMessage() for record in messages.buffer)
    return text, dict(re.findall(r"`([A-Z]\w+)=(\w+)`", text))


def exported(folder, result):
    """Return the rows of the map for SGLang, and the flags and variables that are printed."""
    path = folder / "map.json"
    text, variables = printed(result, "sglang", path)
    if "no such flags" in text:
        raise pl.CapabilityError(text)
    flags = shlex.split(re.search("This plan is for (.*)", text)[1])
    rows = json.loads(path.read_text())["physical_to_logical_map"]
    return rows, [*flags, "--init-expert-location", str(path)], variables


def solved(fields):
    return pl.solve({"problem": "expert_placement", **fields}, "eplb")


def tutorial_case(command):
    """Return the case of the tutorial's server command that starts with these words."""
    (line,) = re.findall(f"{command} MODEL (.*)", TUTORIAL.replace("\\\n", ""))
    return {"family": "qwen3_moe", "experts": 128, "flags": shlex.split(line)}


def overlap_case(folder, tokens, parallelism, **options):
    """Return the case of overlap flags for a batch of `tokens`, and what the export prints."""
    times = {tokens // 2: "50 us", tokens: "100 us"}
    operations = [
        {"name": each, "resource": each, "times": times} for each in ("compute", "network")
    ]
    result = pl.solve({"problem": "batch_overlap", "operations": operations, "batch": tokens})
    path = folder / "flags.txt"
    text, variables = printed(result, "overlap-flags", path, **options)
    flags = shlex.split(f"{path.read_text()} {parallelism}")
    return {"family": "qwen3_moe", "experts": 128, "flags": flags}, text, variables


def without(case, flag):
    at = case["flags"].index(flag)
    return case | {"flags": case["flags"][:at] + case["flags"][at + 2 :]}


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
            rows, flags, _ = exported(tmp_path_factory.mktemp(family), solved(fields))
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
                rows, flags, variables = exported(tmp_path_factory.mktemp(family), solved(fields))
            except pl.CapabilityError:
                continue
            cases[f"{family} {gpus} {split}"] = small_case(family, rows, flags, variables)

    # Controls: each setting that the export adds for many GPUs is needed, as is each refusal.
    wide = cases["deepseek_v32 72 even"]
    cases["without the variable"] = wide | {"variables": {}}
    for flag, gpus in (("--moe-dense-tp-size", 32), ("--chunked-prefill-size", 72)):
        cases[f"without {flag}"] = without(cases[f"deepseek_v32 {gpus} even"], flag)
    plain = wide["flags"][: wide["flags"].index("--attn-dp-size")] + wide["flags"][-2:]
    cases["without data parallelism"] = wide | {"flags": plain}
    deepep = cases["qwen3_moe 32 nearest"]
    for flag in ("--moe-runner-backend", "--max-running-requests"):
        cases[f"without {flag}"] = without(deepep, flag)
    unlimited = without(cases["without --max-running-requests"], "--cuda-graph-max-bs-decode")
    cases["without batch limits"] = unlimited
    cases["without any limits"] = without(unlimited, "--mem-fraction-static")
    backend = ["--moe-a2a-backend", "deepep", "--moe-runner-backend", "deep_gemm"]
    minimax = cases["minimax_m3 8 even"]
    cases["MiniMax-M3 with DeepEP"] = minimax | {"flags": minimax["flags"] + backend}
    shared = cases["qwen3_5_moe 16 even"]
    cases["FP8 shared expert without DeepEP"] = shared | {"in_fp8": True}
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
        assert "error" not in outcome, f"{name}: {outcome['error']}"


@pytest.mark.parametrize(
    ("control", "error"),
    [
        ("without the variable", "self.shared_experts = "),
        ("without --moe-dense-tp-size", "not divisible"),
        ("without --chunked-prefill-size", "divisible by page_size"),
        ("without data parallelism", "num_heads % attn_tp_size"),
        ("without --moe-runner-backend", "forward_deepgemm_masked is deprecated"),
        ("without --max-running-requests", "running batch exceeds"),
        ("without batch limits", "captured batch exceeds"),
        ("without any limits", "no memory for the weights"),
        ("MiniMax-M3 with DeepEP", "forward_deepgemm_masked is deprecated"),
        ("FP8 shared expert without DeepEP", "not divisible"),
        ("INT4 with DeepEP", "requires a fused func for a2a backend deepep"),
        ("more GPUs than experts", "greater than the number of experts"),
    ],
)
def test_sglang_does_not_start_otherwise(servers, control, error):
    assert error in servers[control]["error"]


def timed_plan(model, weight_bytes, gpu, gpus, tokens):
    pool = {"name": "a", "gpu": gpu, "nodes": max(1, gpus // 8), "gpus_per_node": min(8, gpus)}
    return {
        "problem": "expert_placement",
        "model": {"name": model, "bytes_per_weight": weight_bytes},
        "cluster": {"pools": [pool | {"nics": [NICS]}]},
        "workload": {"synthetic": {"skew": 0.7, "drift": 0}, "tokens_per_pass": tokens},
        "objective": "load",
    }


def planned_case(folder, question, gpu):
    """Return the case of a plan on its GPU, and the bytes of weights that each GPU holds."""
    instance = pl.load(question)
    result = pl.solve(instance, "eplb")
    family = next(name for name, each in FAMILIES.items() if instance.model.name in each.models)
    in_fp8 = FAMILIES[family].precision == "BF16" and instance.model.bytes_per_weight == 1
    case = small_case(family, *exported(folder, result)) | {"gpu": gpu, "in_fp8": in_fp8}
    return case, result.metrics["weights_per_gpu"] or result.metrics["memory_per_gpu"]


@pytest.fixture(scope="module")
def on_gpus(run_worker, tmp_path_factory):
    """Return SGLang's limits on the planned GPU by case, and the weights of each plan."""
    plans = {str(row): (timed_plan(*row[:-1]), row[2]) for row in TIMED}
    plans["template"] = pl.new("expert_placement"), "H100"
    plans["example"] = ROOT / "instances/expert_placement/deepseek_on_dgx.yaml", "H100"
    cases, weights = {}, {}
    for name, (question, gpu) in plans.items():
        cases[name], weights[name] = planned_case(tmp_path_factory.mktemp("plan"), question, gpu)

    cases["plug-in"] = tutorial_case("sglang.launch_server --model-path")
    recorder = re.search("serve with `(.*?)`; with DeepEP, also add `(.*?)`", TUTORIAL).groups()
    flags = cases["template"]["flags"] + shlex.split(" ".join(recorder))
    cases["recorder"] = cases["template"] | {"flags": flags}

    folder = tmp_path_factory.mktemp("cases")
    for tokens in (64, 512):
        parallelism = "--tp-size 8 --attn-dp-size 8"
        case, text, variables = overlap_case(folder, tokens, parallelism, server="sglang")
        flag, per_gpu = re.search(r"Limit `(.*?)` to (\d+)", text).groups()
        case["flags"] += [flag, str(8 * int(per_gpu))]
        cases[f"overlap {tokens}"] = case | {"variables": variables}
    return outcomes(run_worker, "sglang_loader.py", cases, folder), weights


@pytest.mark.parametrize(
    ("name", "backend"),
    [("template", "deepep"), ("example", "deepep"), *((str(row), row[-1]) for row in TIMED)],
)
def test_sglang_starts_a_timed_plan_on_its_gpu(on_gpus, name, backend):
    found, weights = on_gpus
    assert "error" not in found[name], found[name]["error"]
    assert found[name]["backend"] == backend
    assert found[name]["static_bytes"] > weights[name] + 2e9


@pytest.mark.parametrize("name", ["plug-in", "recorder", "overlap 64", "overlap 512"])
def test_sglang_starts_qwen3_30b_on_one_node(on_gpus, name):
    found, _ = on_gpus
    assert "error" not in found[name], found[name]["error"]
    assert found[name]["gpus_per_node"] == 8
    assert found[name]["static_bytes"] > 20e9  # The weights take up to 11 GB.


PHASES = [
    # Model, GPU, number of GPUs, phase, requests, bytes of a cached value, and the backend.
    ("deepseek-v3", "H100", 40, "decode", 5120, 2, "deepep"),
    ("deepseek-v3", "H100", 72, "decode", 25000, 1, "deepep"),
    ("deepseek-v3", "H100", 32, "prefill", 64, 1, "deepep"),
    ("deepseek-v3", "H100", 40, "prefill", 64, 2, "none"),
    ("deepseek-v3", "H100", 40, "both", 6000, 2, "none"),
    ("deepseek-v3", "H200", 8, "both", 1024, 2, "deepep"),
    ("deepseek-v3.2", "B200", 16, "decode", 2048, 1, "deepep"),
    ("glm-5", "H200", 16, "prefill", 64, 1, "deepep"),
    ("kimi-k2.5", "B200", 8, "decode", 512, 2, "none"),
    ("minimax-m2.5", "H200", 8, "decode", 1024, 1, "deepep"),
    ("qwen3-235b", "H100", 8, "prefill", 64, 2, "deepep"),
    ("qwen3-235b", "H100", 8, "decode", 256, 2, "deepep"),
    ("qwen3-235b", "H100", 8, "both", 1024, 1, "deepep"),
    ("qwen3-30b", "H200", 2, "both", 1400, 2, "deepep"),
]


@pytest.fixture(scope="module")
def with_requests(run_worker, tmp_path_factory):
    """Return SGLang's settings for each row of `PHASES`, whose requests have 1,024 tokens."""
    cases = {}
    for row in PHASES:
        model, gpu, gpus, phase, requests, cached_bytes, _ = row
        weight_bytes = 0.5625 if model == "kimi-k2.5" else 1
        tokens = 16384 if phase == "prefill" else requests
        question = timed_plan(model, weight_bytes, gpu, gpus, tokens)
        question["model"]["bytes_per_cached_value"] = cached_bytes
        question["workload"] |= {"phase": phase, "requests": requests, "context": 1024}
        cases[str(row)], _ = planned_case(tmp_path_factory.mktemp("plan"), question, gpu)

    # Control: 40 GPUs run DeepEP only with its decoding kernels.
    cases["without the mode"] = without(cases[str(PHASES[0])], "--deepep-mode")
    return outcomes(run_worker, "sglang_loader.py", cases, tmp_path_factory.mktemp("cases"))


@pytest.mark.parametrize("row", PHASES, ids=str)
def test_sglang_accepts_each_phase_and_admits_its_requests(with_requests, row):
    *_, phase, requests, cached_bytes, backend = row
    found = with_requests[str(row)]
    assert "error" not in found, found["error"]
    assert found["phase"] == {"both": "null"}.get(phase, phase)
    assert found["backend"] == backend
    assert found["requests"] >= requests
    assert (found["cache_format"] == "fp8_e4m3") == (cached_bytes == 1)


def test_sglang_decodes_on_40_gpus_only_in_the_low_latency_mode(with_requests):
    assert "Unsupported number of EP ranks" in with_requests["without the mode"]["error"]


SCRIPTS = list(product(("both", "prefill", "decode"), (1, 2)))


@pytest.fixture(scope="module")
def scripts(run_worker, tmp_path_factory):
    """Return what SGLang makes of the script's command on each node, and the planned maps."""
    cases, planned = {}, {}
    for phase, nodes in SCRIPTS:
        folder = tmp_path_factory.mktemp("plan") / """it's a "plan" for $USER"""
        folder.mkdir()
        question = timed_plan("qwen3-30b", 2, "H100", 8 * nodes, 4096)
        question["workload"] |= {"phase": phase, "requests": 4096, "context": 256}
        path, script = pl.export(solved(question), "sglang", folder / "our 'map'.json")

        # The worker's model has only the first layers.
        rows = json.loads(path.read_text())["physical_to_logical_map"]
        planned[phase, nodes] = rows[: CHECKPOINTS["qwen3_moe"].moe_layers.stop]
        path.write_text(json.dumps({"physical_to_logical_map": planned[phase, nodes]}))

        for rank in range(nodes):
            node = {"NODE_RANK": str(rank), "MASTER_ADDR": "127.0.0.1"}
            words, variables = python_call(script, "--served-model-name", "a 'b' c", **node)
            assert words[:2] == ["-m", "sglang.launch_server"]
            case = {"family": "qwen3_moe", "experts": 128, "variables": variables}
            cases[f"{phase} {nodes} {rank}"] = case | {"flags": words[2:]}
    return outcomes(
        run_worker, "sglang_loader.py", cases, tmp_path_factory.mktemp("cases")
    ), planned


@pytest.mark.parametrize(("phase", "nodes"), SCRIPTS)
def test_the_script_passes_sglangs_checks_and_loads_the_map(scripts, phase, nodes):
    found, planned = scripts
    for rank in range(nodes):
        outcome = found[f"{phase} {nodes} {rank}"]
        assert "error" not in outcome, outcome["error"]
        assert outcome["map"] == planned[phase, nodes]
        assert outcome["phase"] == {"both": "null"}.get(phase, phase)
        assert (outcome["node_rank"], outcome["gpus_per_node"]) == (rank, 8)
        assert outcome["name"] == "a 'b' c"
        assert outcome["requests"] >= 4096


def test_an_extended_context_starts_only_with_a_checkpoint_that_has_it(run_worker, tmp_path):
    question = timed_plan("qwen3-30b", 2, "H100", 8, 4096)
    question["model"]["longest_context"] = 131_072
    question["workload"] |= {"requests": 8, "context": 100_000}
    case, _ = planned_case(tmp_path, question, "H100")

    yarn = {"rope_type": "yarn", "factor": 4.0, "original_max_position_embeddings": 32_768}
    configs = {
        "published": {"max_position_embeddings": 40_960},
        "only scaled": {"max_position_embeddings": 40_960, "rope_scaling": yarn},
        "extended": {"max_position_embeddings": 131_072, "rope_scaling": yarn},
    }
    cases = {name: case | {"config": config} for name, config in configs.items()}
    found = outcomes(run_worker, "sglang_loader.py", cases, tmp_path)

    assert found["extended"].get("context") == 131_072, found["extended"]
    for name in ("published", "only scaled"):
        assert "greater than the derived context_length (40960)" in found[name]["error"]


@pytest.fixture(scope="module")
def untimed(run_worker, tmp_path_factory):
    """Return what SGLang makes of plans for recorded loads, on other GPUs than equal Hoppers."""

    def case(gpu, other_gpus=(), model="qwen3-30b", **fields):
        question = {
            "problem": "expert_placement",
            "model": model,
            "workload": {"synthetic": {"skew": 0.7, "drift": 0}},
            "limits": {"extra_slots": 1},
        }
        planned, _ = planned_case(tmp_path_factory.mktemp("plan"), question | fields, gpu)
        return planned | {"other_gpus": other_gpus}

    def cluster(*gpus, **sizes):
        pools = [{"name": gpu, "gpu": gpu, "nodes": 1, "nics": [NICS]} | sizes for gpu in gpus]
        return {"pools": pools}

    ampere = {"gpus": 8, "gpu_generation": "ampere"}
    hoppers, generations = cluster("H100", "H200"), cluster("H200", "B200")
    cases = {
        "A100": case("A100-80G", cluster=cluster("A100-80G"), split="nearest"),
        "ampere": case("A100-80G", topology=ampere, split="nearest"),
        "blackwell": case("B200", topology={"gpus": 8, "gpu_generation": "blackwell"}),
        "H200 beside H100": case("H200", ["H100"], "minimax-m2.5-fp8", cluster=hoppers),
        "B200 beside H200": case("B200", ["H200"], cluster=generations),
        "H200 beside B200": case("H200", ["B200"], cluster=generations),
        "130 slots": case("B200", model="qwen3-30b-fp8", cluster=cluster("B200", gpus_per_node=2)),
        "132 slots": case("B200", model="qwen3-30b-fp8", cluster=cluster("B200", gpus_per_node=4)),
    }
    plug_in = tutorial_case("sglang.launch_server --model-path")
    runner = re.search("On Blackwell, SGLang needs `(.*?)`", TUTORIAL)[1].split()
    cases["plug-in"] = plug_in | {"gpu": "B200", "flags": plug_in["flags"] + runner}

    # Controls: each of these settings is needed.
    cases["unbalanced"] = cases["H200 beside H100"] | {"variables": {}}
    cases["rejects the map"] = without(cases["B200 beside H200"], "--moe-runner-backend")
    cases["multiple of four"] = without(cases["130 slots"], "--moe-runner-backend")
    return outcomes(run_worker, "sglang_loader.py", cases, tmp_path_factory.mktemp("cases"))


def test_sglang_starts_on_other_gpus_and_needs_each_setting(untimed):
    errors = {name: outcome["error"] for name, outcome in untimed.items() if "error" in outcome}
    assert errors.keys() == {"unbalanced", "rejects the map", "multiple of four"}, errors
    for cause, error in errors.items():
        assert cause in error.splitlines()[-1]
    assert untimed["132 slots"]["runner"] == "flashinfer_trtllm"


CONVERTED = [
    # Repository id, the worker's name for its format, and the GPU.
    ("nvidia/Qwen3-30B-A3B-NVFP4", "NVFP4", "B200"),
    ("nvidia/Qwen3-30B-A3B-NVFP4", "NVFP4", "H100"),
    ("QuixiAI/Qwen3-30B-A3B-AWQ", "AWQ", "A100-80G"),
    ("QuixiAI/Qwen3-30B-A3B-AWQ", "AWQ", "B200"),
    ("nvidia/Qwen3-30B-A3B-NVFP4", "NVFP4", "RTX-PRO-6000"),
    ("QuixiAI/Qwen3-30B-A3B-AWQ", "AWQ", "RTX-PRO-6000"),
    ("Qwen/Qwen3-30B-A3B-GPTQ-Int4", "GPTQ", "H100"),
    ("RedHatAI/Qwen3-30B-A3B-quantized.w4a16", "INT4", "B200"),
    ("RedHatAI/Qwen3-30B-A3B-quantized.w8a8", "W8A8", "A100-80G"),
    ("RedHatAI/Qwen3-30B-A3B-quantized.w8a8", "W8A8", "H100"),
    ("RedHatAI/Qwen3-30B-A3B-FP8-dynamic", "FP8-dynamic", "H100"),
    ("owner/Qwen3-30B-A3B-W4AFP8", "W4A8", "H100"),
]
FP8_READERS = ("FP8-block", "FP8-tensor", "FP8-ModelOpt")
"""The conversions whose format only their `quantization_config` tells."""
SERVERS = [("qwen3-30b", "H100", 2), ("qwen3-30b", "B200", 2), ("deepseek-v3", "B200", 8)]
TRITON = ["--moe-runner-backend", "triton"]


@pytest.fixture(scope="module")
def converted(run_worker, tmp_path_factory):
    """Return what SGLang makes of the exports for quantised ids, and a small map that it loads."""
    cases = {}
    for name, conversion, gpu in CONVERTED:
        question = timed_plan(name, None, gpu, GPUS, 512) | {"model": name}
        case, _ = planned_case(tmp_path_factory.mktemp("plan"), question, gpu)
        cases[f"{conversion} {gpu}"] = case | {"conversion": conversion, "in_fp8": False}
    by_config = [*product([*FP8_READERS, "INT4"], SERVERS), ("W4A8-experts", SERVERS[0])]
    for conversion, (name, gpu, gpus) in by_config:
        model = {"name": name, "weight_format": format_in_config(CONVERSIONS[conversion])}
        question = timed_plan(name, None, gpu, gpus, 512) | {"model": model}
        case, _ = planned_case(tmp_path_factory.mktemp("plan"), question, gpu)
        cases[f"{conversion} {name} {gpu}"] = case | {"conversion": conversion, "in_fp8": False}

    # The marks allow only a few experts, so these cases keep the flags but get another map.
    slots = np.arange(EXPERTS + REPLICAS) % EXPERTS
    rows = [np.random.default_rng(layer).permutation(slots).tolist() for layer in range(2)]
    path = tmp_path_factory.mktemp("map") / "map.json"
    path.write_text(json.dumps({"physical_to_logical_map": rows}))
    flags = ["--ep-num-redundant-experts", str(REPLICAS), "--init-expert-location", str(path)]
    for name in ("NVFP4 B200", "AWQ A100-80G", "W8A8 H100"):
        changes = {"experts": EXPERTS, "flags": cases[name]["flags"] + flags, "loads": True}
        cases[f"loads {name}"] = cases[name] | changes

    cases["only for NPU"] = without(cases["W8A8 H100"], "--quantization")
    cases["rejects the map"] = without(cases["NVFP4 B200"], "--moe-runner-backend")
    triton = [*cases["AWQ B200"]["flags"], *TRITON]
    block = cases["FP8-block qwen3-30b H100"]
    deepep = ["--moe-a2a-backend", "deepep", "--moe-runner-backend", "deep_gemm"]
    cases["got deep_gemm"] = block | {"flags": block["flags"] + deepep}
    # The manual's limits name this flag, which the export lacks.
    deepseek = cases["INT4 deepseek-v3 B200"]
    cases["in-kernel routing"] = deepseek
    cases["INT4 deepseek-v3 B200"] = deepseek | {"flags": [*deepseek["flags"], *TRITON]}
    cases["is_auto"] = cases["AWQ B200"] | {"flags": triton}
    return outcomes(run_worker, "sglang_loader.py", cases, tmp_path_factory.mktemp("cases")), rows


@pytest.mark.parametrize("name", [f"{conversion} {gpu}" for _, conversion, gpu in CONVERTED])
def test_sglang_starts_the_export_for_a_quantised_id(converted, name):
    found, _ = converted
    assert "error" not in found[name], found[name]["error"]
    assert found[name]["backend"] == "none"


@pytest.mark.parametrize("conversion", FP8_READERS)
@pytest.mark.parametrize("server", [f"{name} {gpu}" for name, gpu, _ in SERVERS])
def test_sglang_starts_the_export_for_fp8_of_another_library(converted, conversion, server):
    found, _ = converted
    outcome = found[f"{conversion} {server}"]
    assert "error" not in outcome, outcome["error"]
    assert outcome["backend"] == "none"
    assert outcome["runner"] in ("auto", "triton")  # FlashInfer's kernel takes no map here.


@pytest.mark.parametrize("server", [f"{name} {gpu}" for name, gpu, _ in SERVERS])
def test_sglang_starts_the_export_for_int4_in_the_experts_alone(converted, server):
    found, _ = converted
    outcome = found[f"INT4 {server}"]
    assert format_in_config(CONVERSIONS["INT4"]) == "INT4-experts"
    assert "error" not in outcome, outcome["error"]
    assert outcome["backend"] == "none"


def test_sglang_starts_the_export_for_w4a8_in_the_experts_alone(converted):
    found, _ = converted
    outcome = found["W4A8-experts qwen3-30b H100"]
    assert format_in_config(CONVERSIONS["W4A8-experts"]) == "W4A8-experts"
    assert "error" not in outcome, outcome["error"]
    assert outcome["backend"] == "none"


@pytest.mark.parametrize("name", ["NVFP4 B200", "AWQ A100-80G", "W8A8 H100"])
def test_sglang_loads_quantised_experts_into_their_slots(converted, name):
    found, rows = converted
    assert list(found[f"loads {name}"].values()) == [rows] * 4


@pytest.mark.parametrize(
    "error", ["only for NPU", "rejects the map", "is_auto", "got deep_gemm", "in-kernel routing"]
)
def test_sglang_does_not_start_a_quantised_id_with_other_kernels(converted, error):
    found, _ = converted
    assert error in found[error]["error"]


def test_vllm_starts_the_tutorial_and_reaches_the_overlap_threshold(run_worker, tmp_path):
    parallelism = "--enable-expert-parallel --data-parallel-size 8"
    decode, _, variables = overlap_case(tmp_path, 512, parallelism, phase="decode")
    both, text, _ = overlap_case(tmp_path, 512, parallelism)
    cases = {"plug-in": tutorial_case("vllm serve"), "decode": decode, "both": both}
    cases["default"] = without(decode, "--max-num-batched-tokens")
    cases["wide"], _, _ = overlap_case(tmp_path, 2048, parallelism, phase="decode")
    cases["prefill"], _, _ = overlap_case(tmp_path, 16384, parallelism, phase="prefill")
    found = outcomes(run_worker, "vllm_loader.py", cases, tmp_path)

    assert [each.get("error") for each in found.values()] == [None] * len(cases)
    assert found["plug-in"]["gpus_per_node"] == 8
    assert found["default"]["batch_tokens"] == 256
    assert found["decode"]["batch_tokens"] == found["decode"]["requests"] == 512
    assert found["wide"]["requests"] == 2048
    assert found["prefill"]["batch_tokens"] == 16384
    assert int(variables["NVSHMEM_QP_DEPTH"]) >= 2 * (512 + 1)  # DeepEP asserts this.
    assert found["both"]["cuda_graphs"] == "NONE" != found["decode"]["cuda_graphs"]
    assert "CUDA graphs off" in text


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
