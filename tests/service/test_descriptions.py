"""Shared descriptions reach the service as files of the request."""

import json

from serving import refused

import planner as pl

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


def test_a_result_made_from_sent_files_verifies_without_them(client, tmp_path):
    changes = {"cluster.pools[a].gpu": "H200"}
    job = client.start(instance=QUESTION, files=FILES, changes=changes)
    client.ended(job)
    (tmp_path / "r.json").write_bytes(client.get(f"{job}/result").content)
    result = pl.Result.load(tmp_path / "r.json")
    assert pl.verify(result)
    assert result.instance.data["clusters"][0]["gpu"]["name"] == "H200"
    assert result.instance.data["model"]["hidden"] == 64


def test_descriptions_are_never_read_from_the_servers_disk(client, tmp_path):
    (tmp_path / "site.yaml").write_text(FILES["site.yaml"], encoding="utf-8")
    body = {"instance": QUESTION, "changes": {"cluster.file": str(tmp_path / "site.yaml")}}
    assert refused(client.post("/v1/solves", json=body)) == (422, "file-not-sent")
