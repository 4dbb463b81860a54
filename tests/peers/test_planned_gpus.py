"""Launch files start on the GPUs of each pool, and the frameworks confirm our refusals."""

import json
import re
import shlex
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner
from gpu_jobs import head_of, on_gpu
from megatron_command import megatron_command

import planner as pl
from planner.cli.main import main
from planner.formats.frameworks.launch.ranks import Launch
from planner.results.instance import reload_instance

pytestmark = pytest.mark.skipif(
    not Path(sys.prefix, "off_path", "transformer_engine").exists(),
    reason="needs the environment `cpu`",
)

EXPERTS = {"data": 8, "expert": 8}
TENSOR = {"tensor": 4}
FULL_GRAPHS = {"dispatcher": "hybridep", "cuda_graphs": "full"}
TITAN = {"framework": "torchtitan"}


def commands_of(launch, file):
    """Yield the worker's input for the first node of each pool."""
    ranks = list(launch.ranks())
    first_nodes = {}
    for node, node_ranks in enumerate(launch.ranks_by_node(allow_scattered=True)):
        first_nodes.setdefault(node_ranks[0].cluster, (node, ranks.index(node_ranks[0])))

    for pool, (node, rank) in first_nodes.items():
        gpu = launch.pools[pool].gpu
        given = {"gpu": {"name": gpu.name, "memory": gpu.memory}, "head": head_of(file)}
        if file.suffix == ".sh":
            yield megatron_command(file, len(ranks), node=node, rank=rank, **given)
        else:
            path = file.with_suffix(f".{node}.json")
            path.write_text(json.dumps(given | {"recipe": str(file)}))
            yield path


def fault_of(launch, report):
    """Return how a rank fails or departs from the plan; empty if it does neither."""
    layout = launch.layout()
    if "error" in report:
        return report["error"]
    if layout.framework == "torchtitan":
        is_planned = layout.recipe.cuda_graphs != "none"
        return "" if report["captures_graphs"] == is_planned else "skips the graphs"

    is_fused = report["attention"] and "UnfusedDotProductAttention" not in report["attention"]
    if layout.recipe.flash_attention and not is_fused:
        return "stores the scores"
    return "" if report["overlaps_tensor"] == layout.overlaps_tensor else "does not overlap"


def faults(run_worker, framework, results):
    """Start the files that are the keys of `results`, and return the faults by their stems."""
    starts = {}
    for file, result in results.items():
        launch = Launch(result, reload_instance(result, None), "The test")
        starts |= dict.fromkeys(commands_of(launch, file), (file.stem, launch))
    run_worker(f"{framework}_layers.py", *starts)

    found = {}
    for command, (name, launch) in starts.items():
        if fault := fault_of(launch, json.loads(Path(f"{command}.report").read_text())):
            found[name] = fault
    return found


def exported(framework, folder, results):
    suffix = ".sh" if framework == "megatron" else ".py"
    return {
        pl.export(result, framework, folder / f"{name}{suffix}")[0]: result
        for name, result in results.items()
    }


def test_megatron_starts(run_worker, tmp_path):
    results = {
        "biases": on_gpu("H100", "gpt-oss-20b", EXPERTS),
        "volta": on_gpu("V100-32G", "mixtral-8x7b", EXPERTS),
        "no_multicast": on_gpu("A100-80G", plan=TENSOR, overlap_tensor=True),
        "sparse": on_gpu("B200", "deepseek-v3.2", EXPERTS),
        "wide_heads": on_gpu("L40S", "qwen3.5-9b"),
        "wide_heads_a100": on_gpu("A100-80G", "qwen3.5-9b"),
        "squared_relu": on_gpu("B200", "nemotron-3-nano", EXPERTS, **FULL_GRAPHS),
    }
    assert faults(run_worker, "megatron", exported("megatron", tmp_path, results)) == {}


def test_the_printed_commands_start_the_template(run_worker, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    command = "new heterogeneous_training -o job.yaml"
    for verb in ("solve", "export megatron"):
        answer = CliRunner().invoke(main, shlex.split(command))
        command = re.search(rf"planner ({verb} .*)", answer.output)[1]
    assert CliRunner().invoke(main, shlex.split(command)).exit_code == 0

    (script,) = tmp_path.glob("*.sh")
    assert faults(run_worker, "megatron", {script: pl.Result.load("job.result.json")}) == {}


def test_torchtitan_starts(run_worker, tmp_path):
    results = {
        "hopper": on_gpu("H100", cuda_graphs="full", **TITAN),
        "mxfp8": on_gpu("B200", "qwen3-30b", EXPERTS, precision="mxfp8", **TITAN),
        "deepep": on_gpu("H100", "qwen3-30b", EXPERTS, dispatcher="deepep", **TITAN),
        "latent": on_gpu("A100-80G", "deepseek-v3", EXPERTS, **TITAN),
        "hybridep": on_gpu("GB200", "qwen3-30b", EXPERTS, dispatcher="hybridep", **TITAN),
        "delta_net": on_gpu("A100-80G", "qwen3.5-9b", **TITAN),
        "mxfp8_delta_net": on_gpu("B200", "qwen3.5-9b", precision="mxfp8", **TITAN),
        "amd": on_gpu("MI300X", **TITAN),
    }
    assert faults(run_worker, "torchtitan", exported("torchtitan", tmp_path, results)) == {}


def refused_by_megatron():
    yield on_gpu("H100", precision="mxfp8"), "10.0 or higher required for MXFP8"
    yield on_gpu("RTX-5090", precision="mxfp8"), "not supported on 12.0"
    yield on_gpu("B200", plan=TENSOR, precision="nvfp4", overlap_tensor=True), "is not registered"
    yield on_gpu("L40S", "qwen3.5-9b", flash_attention=True), "stores the scores"
    yield on_gpu("V100-32G", flash_attention=True), "stores the scores"
    yield on_gpu("A100-80G", "deepseek-v3.2", EXPERTS), "stores the scores"
    split_experts = {"tensor": 2, "expert_tensor": 2, "data": 4, "expert": 4}
    yield on_gpu("B200", "qwen3-30b", split_experts, **FULL_GRAPHS), "Fused GroupedMLP is not"


def refused_by_torchtitan():
    yield on_gpu("H100", precision="mxfp8", **TITAN), "only supported on SM100"
    yield on_gpu("MI355X", precision="mxfp8", **TITAN), "only supported on SM100"
    yield on_gpu("B200", "qwen3.5-9b", precision="nvfp4", **TITAN), "divisible by 128"
    yield on_gpu("MI300X", cuda_graphs="full", **TITAN), "skips the graphs"


@pytest.mark.parametrize(
    ("framework", "cases"),
    [("megatron", refused_by_megatron), ("torchtitan", refused_by_torchtitan)],
)
def test_refused_plans_would_not_run(framework, cases, run_worker, tmp_path, monkeypatch):
    results, expected = {}, {}
    for number, (result, fault) in enumerate(cases()):
        results[f"plan{number}"], expected[f"plan{number}"] = result, fault
        with pytest.raises(pl.CapabilityError):
            exported(framework, tmp_path, {"refused": result})

    monkeypatch.setattr(Launch, "allow_only", lambda *_, **__: None)
    files = exported(framework, tmp_path, results)
    for file in files:  # Weights in FP4 need a compiled kernel before the fault can show.
        file.write_text(file.read_text().replace("  --fp4-param-gather \\\n", ""))
    found = faults(run_worker, framework, files)
    for name, fault in expected.items():
        assert fault in found[name]
