"""The files and flags of llama-swap, vLLM and SGLang."""

import itertools
import json
import re
import shlex
from pathlib import Path

import pytest
import yaml

import planner as pl
from benchmarks.subjects.inference.model_placement import fleet

FOLDER = Path(__file__).parents[2] / "instances/model_placement"


@pytest.fixture
def exported(tmp_path):
    def export(data, name, method="fill", **options):
        pl.export(pl.solve(data, method), name, tmp_path / "out", options=options)
        return (tmp_path / "out").read_text()

    return export


def one_gpu(memory):
    models = [
        {"name": "org/chat:q4", "size": "14 GB", "rate": "0.5 Hz"},
        {"name": "code", "size": "10 GB", "rate": "0.001 Hz", "load_time": "40 s"},
        {"name": "embed", "size": "2 GB", "rate": "0.001 Hz", "pinned": True},
    ]
    nodes = [{"name": "gpu", "memory": memory, "load_bandwidth": "1 GB/s"}]
    return pl.load(FOLDER / "three_models.yaml").data() | {"models": models, "nodes": nodes}


def test_llama_swap_matrix(exported):
    keys = yaml.safe_load(exported(one_gpu("20GB"), "llama-swap"))
    assert keys["hooks"] == {"on_startup": {"preload": ["embed", "org/chat:q4"]}}
    assert keys["matrix"] == {
        "vars": {"m0": "embed", "m1": "org/chat:q4", "m2": "code"},
        "evict_costs": {"m0": 20, "m1": 140, "m2": 400},
        "sets": {"resident": "m0 & m1", "swap1": "(m2) & m0"},
    }
    with pytest.raises(pl.CapabilityError, match="pinned `embed`"):
        exported(one_gpu("15GB"), "llama-swap")


def test_every_set_of_the_matrix_fits(exported):
    instance = pl.load(fleet(30, 2, 0.3))
    size, seen = {model.name: model.size for model in instance.models}, set()
    for node in instance.view.nodes:
        matrix = yaml.safe_load(exported(instance, "llama-swap", "popular_first", node=node))[
            "matrix"
        ]
        for text in matrix["sets"].values():
            for keys in itertools.product(*(re.findall(r"\w+", part) for part in text.split("&"))):
                seen |= (names := {matrix["vars"][key] for key in keys})
                assert sum(size[name] for name in names) <= instance.nodes[0].memory
    assert seen == set(size)
    with pytest.raises(pl.InputError, match="node=gpu0"):
        exported(instance, "llama-swap", "popular_first")


def test_vllm_adapters_keep_their_paths(exported):
    instance = pl.load(FOLDER / "adapters.yaml", overrides=[("models[1].path", "it's $HOME/r=8")])
    words = shlex.split(exported(instance, "vllm-models"), comments=True)
    assert " ".join(words[:6]) == "--enable-lora --max-loras 3 --max-cpu-loras 4 --lora-modules"
    assert words[6] == "sql=adapters/sql"
    assert json.loads(words[7]) == {"name": "legal", "path": "it's $HOME/r=8"}


def test_vllm_whole_models_sleep_unless_pinned(exported):
    lines = exported(one_gpu("20GB"), "vllm-models").splitlines()
    # Of 18.4 GB, code and embed leave 3.2 GB each, chat and embed 1.2 GB each.
    assert lines[1:3] == [
        "code --served-model-name=code --port 8000 --gpu-memory-utilization 0.66 "
        "--enable-sleep-mode",
        "embed --served-model-name=embed --port 8001 --gpu-memory-utilization 0.16",
    ]
    assert lines[3].endswith("0.76 --enable-sleep-mode")
    assert "put org/chat:q4 to sleep" in lines[4]
    assert "VLLM_SERVER_DEV_MODE=1" in str(lines)


def test_vllm_needs_memory_beside_the_weights(exported):
    with pytest.raises(pl.CapabilityError, match="`reserved`"):
        exported(FOLDER / "three_models.yaml", "vllm-models")


def test_vllm_adapters_state_the_waiting_under_lru(exported):
    """The first two requests hit; the other ten of twelve load for 2.7 s in all."""
    assert "wait 225 ms" in exported(FOLDER / "adapters.yaml", "vllm-models")


@pytest.mark.parametrize("name", ["vllm-models", "sglang-lora"])
def test_every_adapter_slot_has_the_largest_size(exported, name, caplog):
    data = one_gpu("30 GB")
    data["nodes"][0]["slots"] = 4
    exported(data, name)
    assert "4 slots take 56 GB" in caplog.text


@pytest.mark.parametrize("spare", [0, 1])
def test_sglang_never_pins_its_last_slot(exported, spare, caplog):
    instance = pl.load(FOLDER / "adapters.yaml", overrides=[("nodes[0].spare_slots", spare)])
    words = shlex.split(exported(instance, "sglang-lora"), comments=True)
    assert " ".join(words[1:6]) == "--max-device-loras 3 --max-host-loras 4 --lora-paths"
    assert [json.loads(word)["pinned"] for word in words[6:]] == [True, True, False, False]
    assert ("spare_slots" in caplog.text) == (not spare)


def test_template_has_the_node_that_the_guide_exports(tmp_path: Path) -> None:
    result = pl.solve(pl.new("model_placement"), "popular_first")
    (path,) = pl.export(result, "llama-swap", tmp_path / "matrix.yaml", options={"node": "gpu1"})
    assert "embed" in path.read_text(encoding="utf-8")
