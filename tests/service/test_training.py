"""Training, sizing and diagnosis over HTTP give the answers of the library."""

import json
import tempfile

import pytest
import yaml
from serving import CHAIN, CONFIG, SFT, refused

import planner as pl
from planner.service.studies import Studied

LORA = {"model": "llama-3-8b", "batch": 16, "sequence": 1024, "lora": 8, "tokens": "1B"}


def trained(client, **body):
    instance = client.post("/v1/training", json=body).json()["instance"]
    job = client.start(instance=instance)
    client.ended(job)
    return job


@pytest.mark.exhaustive
def test_the_plan_is_that_of_train_and_variants_search_all_layouts(client):
    body = {"model": "llama-3-8b", "gpus": "H100:16", "batch": 256, "sequence": 4096, "price": 2}
    job, own = trained(client, **body), pl.train(**body)
    assert client.get(f"{job}/result").json()["plan"] == own.result.data()["plan"]
    arguments = client.get(f"{job}/summary").json()["arguments"]
    assert arguments == {"gpus": "H100-80G:16", "batch": 256, "tokens": None, "price": "H100-80G=2"}
    changed = {"gpus": "A100-80G:4", "batch": 8, "tokens": "1B", "price": None}
    variant = client.post(f"{job}/variant", json=changed).json()
    fresh = client.post("/v1/training", json=body | changed).json()
    assert yaml.safe_load(variant["instance"]) == yaml.safe_load(fresh["instance"])


def test_a_non_training_job_has_no_summary_and_refuses_gpu_variants(client):
    job = client.start(instance=CHAIN, recommend=True)
    assert client.ended(job)["status"] == "optimal"
    assert client.get(f"{job}/summary").json() is None
    answer = client.post(f"{job}/variant", json={"gpus": "H100:1", "batch": 1})
    assert refused(answer) == (422, "not-possible")
    assert answer.json()["detail"].endswith("on usual nodes. Send `changes` instead")


def test_the_trl_export_does_not_use_the_upload_folder_as_the_model_path(client):
    upload = {"model": "config.json", "files": {"config.json": json.dumps(CONFIG)}}
    job = trained(client, **LORA | upload, gpus="H100:1", kernels="fused")
    exported = yaml.safe_load(client.get(f"{job}/exports/trl").text)
    assert (exported["lora_r"], exported["use_liger_kernel"]) == (8, True)
    assert "model_name_or_path" not in exported


@pytest.mark.slow
def test_sizing_tries_sizes_between_doublings(client):
    body = LORA | {"gpus": "H100:1..8", "batch": 120, "deadline": "6 h", "price": 2}
    job = client.start("studies", **client.post("/v1/sizing", json=body).json())
    ended, own = client.ended(job), pl.size(**body, workers=1)
    table = client.get(f"{job}/table?format=words&view=show").json()
    assert len(ended["sizes"]) > 4
    assert ended["sizes"][["chosen" in row for row in table["rows"]].index(True)] == own.gpus
    assert ended["headline"] == own.run.headline


def test_changing_the_gpus_of_a_stored_sizing_keeps_its_schema_version(client):
    posed = client.post("/v1/sizing", json=LORA | {"gpus": "H100:1..2"}).json()
    posed["study"] = posed["study"].replace("schema_version: 2", "schema_version: 1")
    body = Studied(json.dumps(posed), None, None, sizes=["H100:4"]).body
    study = yaml.safe_load(body.study)
    assert study["instance"]["schema_version"] == 1
    assert list(study["axes"]["GPUs"]) == ["4 H100-80G"]


@pytest.mark.exhaustive
def test_a_diagnosis_reads_and_names_only_uploaded_files(client, tmp_path):
    stage = json.dumps({"zero_optimization": {"stage": 2}})
    (tmp_path / "ds.json").write_text(stage)
    (tmp_path / "config.json").write_text(json.dumps(CONFIG))

    def diagnosed(files, **more):
        files = {"sft.yaml": f"{SFT}deepspeed: {tmp_path}/ds.json\n", **files}
        body = {"file": "sft.yaml", "gpus": "H100:2", "files": files}
        return client.post("/v1/diagnosis", json=body | more)

    assert refused(diagnosed({})) == (422, "import-missing")
    assert refused(diagnosed({}, file=str(tmp_path / "ds.json"))) == (422, "file-not-sent")
    assert refused(diagnosed({"ds.json": stage}, model=str(tmp_path))) == (422, "import-unresolved")
    broken, intact = diagnosed({"ds.json": "{"}), diagnosed({"ds.json": stage})
    assert broken.json()["findings"][0]["file"] == "ds.json"
    assert "ZeRO-2" in intact.text
    assert f"{tempfile.gettempdir()}/tmp" not in broken.text + intact.text
