"""The script beside SGLang's map. `tests/peers` gives its arguments to SGLang."""

import html
import io
import subprocess
import zipfile

import pytest
from launched import python_call
from serving import served

import planner as pl
from planner.formats.expert_placement.sglang_script import repository_of
from planner.models.expert_placement.input.model_sizes import named_sizes


def question(model, nodes=1, **fields):
    return {
        "problem": "expert_placement",
        "cluster": {"base": "aws_p5en", "nodes": nodes},
        "model": model,
        "workload": {"synthetic": {"skew": 0.7, "drift": 0}},
        "objective": "load",
    } | fields


def solved(model, nodes=1, **fields):
    sizes = named_sizes(model)
    workload = {"loads": [[1] * sizes["experts"]] * sizes["layers"]}
    return pl.solve(question(model, nodes, workload=workload, **fields), "contiguous")


@pytest.fixture(scope="module")
def small():
    return solved("qwen3-30b")


def test_paths_and_further_arguments_stay_one_word(small, tmp_path):
    folder = tmp_path / """a "b" it's $HOME"""
    folder.mkdir()
    path, script = pl.export(small, "sglang", folder / "`x` it's $(y)\n.json")
    words, _ = python_call(script, "--served-model-name", "my 'model'")
    assert words[:6] == [
        *("-m", "sglang.launch_server", "--model-path", "Qwen/Qwen3-30B-A3B"),
        *("--init-expert-location", str(path)),
    ]
    assert words[-2:] == ["--served-model-name", "my 'model'"]
    assert "--node-rank" not in words


def test_each_node_gets_its_rank_and_the_variables(tmp_path):
    _, script = pl.export(solved("deepseek-v3", 3), "sglang", tmp_path / "map.json")
    assert script.name == "map.serve.sh"
    for rank in ({"NODE_RANK": "2", "SLURM_NODEID": "1"}, {"SLURM_NODEID": "2"}):
        words, variables = python_call(script, MASTER_ADDR="first", **rank)
        assert words[-4:] == ["--node-rank", "2", "--dist-init-addr", "first:29500"]
        assert variables == {"SGLANG_SHARED_EXPERT_TP1": "1"}

    for given, missing in (("MASTER_ADDR", "NODE_RANK"), ("NODE_RANK", "MASTER_ADDR")):
        with pytest.raises(subprocess.CalledProcessError) as error:
            python_call(script, **{given: "0"})
        assert f"Set {missing}" in error.value.stderr


def test_a_plan_without_flags_replaces_the_earlier_script(small, tmp_path):
    pl.export(small, "sglang", tmp_path / "map.json")
    unequal = solved("qwen3-30b", 2, topology={"failed_gpus": [3]}, limits={"extra_slots": 2})
    _, script = pl.export(unequal, "sglang", tmp_path / "map.json")
    with pytest.raises(subprocess.CalledProcessError) as error:
        python_call(script)
    assert "it needs equal nodes" in error.value.stderr
    assert "`topology.failed_gpus`" in error.value.stderr


def test_without_a_json_file_the_export_is_the_map_alone(small, tmp_path):
    assert pl.export(small, "sglang").keys() == {"physical_to_logical_map"}
    assert pl.export(small, "sglang", tmp_path / "map") == [tmp_path / "map"]


@pytest.mark.parametrize(
    ("model", "fields", "repository"),
    [
        ("deepseek-v3", {}, "deepseek-ai/DeepSeek-V3"),
        ({"base": "Qwen3-30B-A3B"}, {}, "Qwen/Qwen3-30B-A3B"),
        ("nvidia/DeepSeek-V3.2-NVFP4", {}, "nvidia/DeepSeek-V3.2-NVFP4"),
        ("Qwen/Qwen3-30B-A3B-FP8", {}, "Qwen/Qwen3-30B-A3B-FP8"),
        ("deepseek-v3-0324", {}, None),
        ("qwen3-30b-2507", {}, "Qwen/Qwen3-30B-A3B-Instruct-2507"),
        ("qwen3-30b-thinking-2507", {}, None),
        ("qwen3-235b-2507", {}, "Qwen/Qwen3-235B-A22B-Instruct-2507"),
        ("qwen3-235b-thinking-2507", {}, None),
        ("deepseek-v3", {"schema_version": 1}, None),
        ({"name": "qwen3-30b", "weight_format": "FP8"}, {}, None),
        ({"name": "kimi-k2.5", "weight_format": "NVFP4"}, {}, None),
        ({"name": "deepseek-ai/DeepSeek-V3", "bytes_per_weight": 2}, {}, None),
    ],
)
def test_the_script_names_only_a_checkpoint_with_the_planned_weights(model, fields, repository):
    data = question(model, **fields)
    assert repository_of(data, pl.load(data).model) == repository


def test_the_report_shows_the_script(small, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pl.report(small, "report.html")
    page = html.unescape((tmp_path / "report.html").read_text(encoding="utf-8"))
    _, script = pl.export(small, "sglang", "placement.json")
    assert script.read_text().strip() in page


@pytest.mark.exhaustive
@pytest.mark.usefixtures("preloaded_workers")
def test_the_service_offers_both_files_in_one_download(tmp_path):
    with served(tmp_path) as client:
        job = client.start(instance=question("qwen3-30b"), method="contiguous")
        list(client.events(job))
        archive = zipfile.ZipFile(io.BytesIO(client.get(f"{job}/exports/sglang").content))
    assert archive.namelist() == ["sglang.json", "sglang.serve.sh"]
    assert b'"$(dirname -- "$0")"/sglang.json' in archive.read("sglang.serve.sh")
