"""vLLM and SGLang accept the flags of model placement and batch overlap, and act as planned."""

import json
from importlib.util import find_spec
from pathlib import Path

import pytest

import planner as pl

INSTANCES = Path(__file__).parents[2] / "instances"
ADAPTERS = INSTANCES / "model_placement/adapters.yaml"
THRESHOLD = INSTANCES / "batch_overlap/threshold.yaml"


@pytest.fixture
def lines(tmp_path):
    def export(result, format, **options):
        (path,) = pl.export(result, format, tmp_path / "flags.txt", options=options)
        return [line for line in path.read_text().splitlines() if not line.startswith("#")]

    return export


@pytest.fixture
def started(tmp_path, run_worker):
    def start(server, lines, requests=()):
        path = tmp_path / "lines.json"
        path.write_text(json.dumps({"lines": lines, "requests": requests}))
        run_worker("server_flags.py", server, path)
        return json.loads(path.read_text())

    return start


@pytest.mark.skipif(not find_spec("vllm"), reason="needs vllm")
def test_vllm_overlaps_from_the_threshold(lines, started):
    result = pl.solve(THRESHOLD)
    experts = " --enable-expert-parallel --data-parallel-size 2"
    (bare,) = lines(result, "overlap-flags", backend="none")
    given = [bare + experts, bare + " --tensor-parallel-size 2"]
    for options in ({}, {"backend": "nixl_ep"}, {"backend": "mooncake_ep"}):
        given += [line + experts for line in lines(result, "overlap-flags", **options)]
    for phase in ("decode", "prefill"):
        given += [line + experts for line in lines(result, "overlap-flags", phase=phase)]
    refused, *accepted = started("vllm", given)
    assert "all2all backends" in refused["error"]
    decode_and_prefill = [[256, 256]] * 4 + [[256, None], [None, 256]]
    assert [each["splits_from"] for each in accepted] == decode_and_prefill


@pytest.mark.skipif(not find_spec("vllm"), reason="needs vllm")
def test_vllm_grants_every_server_a_cache(lines, started):
    adapters = pl.solve(ADAPTERS, overrides=[("models[1].path", "it's/r=8")])
    changes = ["nodes[0].memory=40 GB", "nodes[0].spare=14 GB"]
    models = pl.solve(INSTANCES / "model_placement/three_models.yaml", overrides=changes)
    lora, *servers = started("vllm", lines(adapters, "vllm-models") + lines(models, "vllm-models"))
    assert (lora["slots"], lora["paths"]["legal"]) == (3, "it's/r=8")
    weights = {"chat": 14e9, "code": 10e9, "embed": 10e9}
    assert all(each["bytes"] - weights[each["name"]] > 0.99e9 for each in servers)
    assert sum(each["bytes"] for each in servers) < 38e9
    assert len({each["port"] for each in servers}) == 3


@pytest.mark.skipif(not find_spec("sglang"), reason="needs sglang")
def test_sglang_overlaps_and_keeps_the_residents(lines, started):
    overlap = pl.solve(THRESHOLD, overrides=["batch=[256]"])
    (bare,) = lines(overlap, "overlap-flags", server="sglang", backend="none")
    given = [*lines(pl.solve(ADAPTERS), "sglang-lora"), "--max-loaded-loras 8", bare]
    given += [bare + " --tp-size 2 --attn-dp-size 2"]
    given += lines(overlap, "overlap-flags", server="sglang")
    requests = ["support", "poems", "sql", "legal"] * 3
    lora, outdated, refused, *accepted = started("sglang", given, requests)
    assert lora == {"loads": ["support", "poems"] * 3}  # 75 ms per request, as planned
    assert "deprecated" in outdated["error"]
    assert "a2a backend" in refused["error"]
    assert accepted == [{"overlaps": True}] * 2
