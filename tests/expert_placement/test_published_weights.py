"""A catalog name means the publisher's checkpoint, but not in input that was stored earlier."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from serving import served

import planner as pl
from planner.models.descriptions.transformer import Transformer
from planner.models.expert_placement.costs.memory_fix import memory_fix
from planner.models.expert_placement.costs.sglang_kernels import missing_kernels
from planner.models.expert_placement.input.engine_support import CHECKPOINTS, FAMILIES
from planner.models.expert_placement.input.model_sizes import named_family
from planner.results.instance import question_rows
from planner.service.bodies import SolveBody
from planner.service.earlier_requests import earlier_solve, earlier_study
from planner.service.intake import StudyBody, load, study_of
from planner.service.settings import Settings

EARLIER = Path(__file__).parent / "files/bf16_by_default"
"""Release 0.12.0 solved `question()`, and the study of its nodes, in 16 bits."""


def question(model="gpt-oss-20b", cluster="dgx_h100", **fields):
    return {
        "problem": "expert_placement",
        "schema_version": 2,
        "name": "served",
        "cluster": {"base": cluster, "nodes": 1},
        "model": model,
        "objective": "load",
        "workload": {"synthetic": {"skew": 0.7, "drift": 0}},
    } | fields


@pytest.mark.parametrize(
    ("model", "fields", "width"),
    [
        ("deepseek-v3", {}, 1),
        ({"base": "deepseek-v3"}, {}, 1),
        ("DeepSeek-V3-0324", {}, 1),
        ("kimi-k2.5", {}, 0.5625),
        ("gpt-oss-120b", {}, 0.53125),
        ("qwen3-235b", {}, 2),
        ("deepseek-v3", {"schema_version": 1}, 2),
        ({"base": "deepseek-v3"}, {"schema_version": 1}, 2),
        ("deepseek-v3", {"cluster": "dgx_a100"}, 2),
        ("kimi-k2.5", {"cluster": "dgx_a100"}, 0.5625),
        ("deepseek-v3", {"cluster": "frontier"}, 2),
        ("gpt-oss-120b", {"cluster": "lumi"}, 2),
        ("kimi-k2.5", {"cluster": "frontier"}, 0.5625),
        ("deepseek-v3", {"job": {"parameter_bytes": 2}}, 2),
        ({"name": "deepseek-v3", "bytes_per_weight": 2}, {}, 2),
        ({"base": "deepseek-v3", "bytes_per_weight": 2}, {}, 2),
        ({"name": "deepseek-v3", "weight_format": "BF16"}, {}, 2),
        ({"base": "deepseek-v3", "weight_format": "BF16"}, {}, 2),
        ("deepseek-v3-bf16", {}, 2),
        ("me/gpt-oss-20b-my-tune", {}, 2),
        ("gpt-oss-20b-my-tune", {}, 2),
        ("DeepSeek-V4-Flash-Base", {}, 2),
    ],
)
def test_the_weights_of_a_name(model, fields, width):
    instance = pl.load(question(model, **fields))
    assert instance.model.bytes_per_weight == width
    assert pl.load(instance.data()).sha256() == instance.sha256()


def test_a_description_without_quantisation_keeps_16_bits():
    described = Transformer.named("deepseek-v3").model_dump(mode="json", exclude_defaults=True)
    model = pl.load(question(described | {"kind": "transformer"})).model
    assert (model.name, model.bytes_per_weight) == ("deepseek-v3", 2)


def test_gpus_without_the_format_are_named_as_the_cause_and_not_advised_it():
    instance = pl.load(question("deepseek-v3", "dgx_a100"))
    assumed = dict(question_rows(instance))["assumed"]
    assert "weights of 16 bits, as these GPUs cannot run the published FP8" in assumed
    assert "bytes_per_weight" not in memory_fix(instance.view)
    assert pl.replace(instance, "cluster.base", "dgx_h100").model.bytes_per_weight == 1


@pytest.mark.parametrize(("gpu", "has_fp8"), [("MI250X-GCD", False), ("MI300X", True)])
def test_amd_gpus_have_fp8_from_mi300_on(gpu, has_fp8):
    cluster = {"cluster": f"{gpu}:64"}
    by_name = pl.load(question("deepseek-v3") | cluster)
    assert by_name.model.bytes_per_weight == (1 if has_fp8 else 2)

    by_repository = pl.load(question("deepseek-ai/DeepSeek-V3") | cluster)
    assert (missing_kernels(by_repository.view) is None) == has_fp8


@pytest.mark.parametrize("model", ["gpt-oss-120b", "deepseek-v4-flash", "kimi-k3"])
@pytest.mark.parametrize(
    ("gpu", "has_fp4"), [("MI300X", False), ("MI325X", False), ("MI355X", True)]
)
def test_amd_gpus_load_published_fp4_from_mi350_on(model, gpu, has_fp4):
    """SGLang 1.0.2 registers `mxfp4` on AMD only for gfx95; gfx942 has no FP4 MoE kernel."""
    cluster = {"cluster": f"{gpu}:8"}
    by_name = pl.load(question(model) | cluster)
    assert (by_name.model.bytes_per_weight < 1) == has_fp4

    by_repository = pl.load(question(CHECKPOINTS[model]) | cluster)
    assert (missing_kernels(by_repository.view) is None) == has_fp4

    by_width = pl.load(question({"name": model, "bytes_per_weight": 0.53125}) | cluster)
    assert (missing_kernels(by_width.view) is None) == has_fp4


@pytest.mark.parametrize("model", ["amd/DeepSeek-R1-MXFP4", "moonshotai/Kimi-K2.5"])
def test_an_mi300x_widens_other_4_bit_weights(model):
    instance = pl.load(question(model) | {"cluster": "MI300X:8"})
    assert instance.model.bytes_per_weight < 1
    assert missing_kernels(instance.view) is None


def test_every_quantised_model_has_its_checkpoint():
    for family in FAMILIES.values():
        for name in family.models:
            assert name in CHECKPOINTS or family.precision == "BF16"
            assert named_family(CHECKPOINTS.get(name, name)) is family


@pytest.mark.parametrize(
    ("overrides", "width"),
    [
        ({}, 2),
        ({"cluster.nodes": 2}, 2),
        ({"model.weight_format": "MXFP4"}, 0.53125),
        ({"model.bytes_per_weight": 1}, 1),
    ],
)
def test_an_earlier_result_keeps_its_weights_when_it_is_solved_again(overrides, width):
    again = pl.solve(EARLIER / "result.json", "contiguous", overrides=overrides)
    assert again.instance.data["model"].get("bytes_per_weight", 2) == width


def test_an_earlier_result_verifies_and_its_instance_keeps_its_weights():
    result = pl.Result.load(EARLIER / "result.json")
    assert pl.verify(result)
    assert pl.replace(result.instance, "cluster.nodes", 2).model.bytes_per_weight == 2


@pytest.mark.parametrize(
    ("changes", "width"),
    [
        ([], 2),
        ({"model.base": "deepseek-v3"}, 2),
        ({"model": "kimi-k2"}, 2),
        (["model=deepseek-ai/DeepSeek-V3"], 1),
    ],
)
def test_an_earlier_request_keeps_its_weights(changes, width):
    instance, _ = load(earlier_solve(SolveBody(instance=question(), changes=changes)))
    assert instance.model.bytes_per_weight == width


def test_an_earlier_study_of_the_service_finds_its_cases(tmp_path):
    body = StudyBody(study=1, instance=question(), axes={"cluster.nodes": [1]}, methods=["eplb"])
    store = tmp_path / "study.db"
    store.write_bytes((EARLIER / "study.db").read_bytes())

    settings = Settings(data=tmp_path)
    assert study_of(earlier_study(body), settings).run(1, store=store).tally.reused == 1


@pytest.mark.exhaustive
@pytest.mark.usefixtures("preloaded_workers")
def test_a_job_that_an_earlier_server_queued_keeps_its_weights(tmp_path):
    with served(tmp_path, workers=0) as client:
        earlier = client.start(instance=question(), method="contiguous")
    with closing(sqlite3.connect(next(tmp_path.rglob("jobs.db")))) as db, db:
        db.execute("UPDATE jobs SET record = json_remove(record, '$.accepted_by')")

    widths = []
    with served(tmp_path) as client:
        for job in (earlier, client.start(instance=question(), method="contiguous")):
            list(client.events(job))
            result = json.loads(client.get(f"{job}/result").text)
            widths.append(result["instance"]["data"]["model"].get("bytes_per_weight", 2))
    assert widths == [2, 0.53125]
