"""Shared descriptions reach the service as files of the request."""

import json

import pytest
from serving import refused

import planner as pl
from planner.service.fields import settings_of

QUESTION = """
problem: heterogeneous_training
schema_version: 1
name: small
cluster: {file: site.yaml}
model: {file: config.json}
job: {sequence: 128, global_batch: 8}
"""
CONFIG = {"model_type": "gpt2", "n_layer": 2, "n_embd": 64, "n_head": 4, "vocab_size": 100}
FILES = {
    "site.yaml": "kind: cluster\npools: [{name: a, nodes: 1, gpus_per_node: 2, gpu: L40S}]",
    "config.json": json.dumps(CONFIG | {"n_positions": 128}),
}


@pytest.mark.exhaustive
def test_a_result_made_from_sent_files_verifies_without_them(client, tmp_path):
    changes = {"cluster.pools[a].gpu": "H200"}
    job = client.start(instance=QUESTION, files=FILES, changes=changes)
    client.ended(job)
    (tmp_path / "r.json").write_bytes(client.get(f"{job}/result").content)
    result = pl.Result.load(tmp_path / "r.json")
    assert pl.verify(result)
    assert result.instance.data["clusters"][0]["gpu"]["name"] == "H200"
    assert result.instance.data["model"]["hidden"] == 64
    fields = {each["path"]: each["value"] for each in client.get(f"{job}/view").json()["fields"]}
    assert (fields["cluster.pools[0].gpu"], fields["model.hidden"]) == ("H200", "64")


def test_descriptions_are_never_read_from_the_servers_disk(client, tmp_path):
    (tmp_path / "site.yaml").write_text(FILES["site.yaml"], encoding="utf-8")
    body = {"instance": QUESTION, "changes": {"cluster.file": str(tmp_path / "site.yaml")}}
    assert refused(client.post("/v1/solves", json=body)) == (422, "file-not-sent")


def test_the_page_lists_the_fields_of_descriptions_and_each_can_be_set():
    written = {
        "problem": "heterogeneous_training",
        "cluster": {"pools": [{"name": "a", "nodes": 1, "gpu": "H100"}]},
        "model": "llama-3-8b",
        "job": {"sequence": 128, "global_batch": 8},
    }
    instance = pl.load(written)
    settings = {each.path: each for each in settings_of(instance, written)}
    given = {path for path, each in settings.items() if not each.is_default}
    assert {"cluster.pools[0].gpu", "model", "job.sequence"} <= given
    assert (settings["model.layers"].value, settings["job.gradient_bytes"].value) == ("32", "4.0")
    assert settings["job.sequence"].meaning
    for path, each in settings.items():
        if path.startswith(("cluster.", "model", "job")):
            assert pl.load(written, overrides=[f"{path}={each.value}"]).view.gpus == 8
