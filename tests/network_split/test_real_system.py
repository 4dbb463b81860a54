"""The exported split executed layer by layer, with figures many orders of magnitude apart."""

import json
from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl

TEMPLATE = Path(__file__).parents[2] / "models/network_split/template.yaml"
SEEDS = [*range(6), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(6, 80))]


def network(rng):
    layers = [
        {
            "layer": f"l{at}",
            "after": [f"l{before}" for before in range(at) if rng.random() < 0.4] or ["input"],
            "device": f"{10 ** rng.uniform(-7, 1)} s",
            "cloud": f"{10 ** rng.uniform(-8, -1)} s",
            "output": f"{int(10 ** rng.uniform(0, 10))} B",
        }
        for at in range(7)
    ]
    return pl.load(TEMPLATE).data() | {"layers": layers}


def execute(instance, split, bandwidth):
    """Return the seconds on device, uplink, cloud and downlink; each layer needs its inputs."""
    layers = {each.layer: each for each in instance.layers}
    assert sorted(split["device"] + split["cloud"]) == sorted(layers)

    def run(side, tensors):
        for name in split[side]:
            assert set(layers[name].after) <= tensors.keys()
            tensors[name] = layers[name].output
        return sum(getattr(layers[name], side) for name in split[side])

    on_device = {"input": instance.input}
    device_time = run("device", on_device)
    sent = {name: on_device[name] for name in split["send"]}
    read = {name for layer in layers.values() for name in layer.after}
    downloaded = sum(layers[name].output for name in split["cloud"] if name not in read)
    return device_time, sum(sent.values()) / bandwidth, run("cloud", sent), downloaded / bandwidth


@pytest.mark.parametrize(
    "objective", ["latency", pytest.param("throughput", marks=pytest.mark.slow)]
)
@repeated("seed", SEEDS, quick=1, in_ci=ALL)
def test_the_export_runs_in_the_stated_time(seed, objective, tmp_path):
    data = network(np.random.default_rng(seed)) | {"objective": objective}
    slower = np.inf
    for bandwidth in (1e3, 1e6, 1e9):
        instance = pl.load(data | {"uplink": {"bandwidth": f"{bandwidth} B/s", "latency": "2 ms"}})
        result = pl.solve(instance)
        (path,) = pl.export(result, "split-points", tmp_path / "split.json")
        split = json.loads(path.read_text())
        if objective == "throughput":
            assert max(execute(instance, split, bandwidth)) == pytest.approx(result.value)
        else:
            listed = [
                cut for cut in split["by_bandwidth"] if cut["from_bit_per_s"] <= 8 * bandwidth
            ]
            for cut in (split, listed[-1]):
                latency = sum(execute(instance, cut, bandwidth)) + 0.002 * bool(cut["cloud"])
                assert latency == pytest.approx(result.value)
        assert result.value <= slower * (1 + 1e-9)
        slower = result.value


def test_a_missing_latency_is_reported_if_the_link_is_used():
    (warning,) = pl.solve(TEMPLATE, overrides=["uplink.latency=0 s"]).warnings
    assert warning.field == "uplink.latency"
    assert "84 ms" in warning.message
    assert not pl.solve(TEMPLATE, "device", overrides=["uplink.latency=0 s"]).warnings


@pytest.mark.parametrize(
    ("fields", "in_cloud", "best"),
    [
        ({}, 0.1 + 0.02 + 0.005 + 2, 0.5),
        ({"downlink": {"bandwidth": "40 MB/s"}}, 0.1 + 0.02 + 0.005 + 0.1, 0.225),
        ({"objective": "throughput"}, 2, 0.5),
        ({"objective": "throughput", "downlink": {"bandwidth": "20 MB/s"}}, 0.2, 0.2),
    ],
)
def test_an_output_that_is_made_in_the_cloud_is_downloaded(fields, in_cloud, best):
    layers = [
        {"layer": "encode", "device": "200 ms", "cloud": "5 ms", "output": "1 MB"},
        {"layer": "render", "device": "300 ms", "cloud": "15 ms", "output": "4 MB"},
    ]
    uplink = {"bandwidth": "2 MB/s", "latency": "5 ms"}
    data = pl.load(TEMPLATE).data() | {"layers": layers, "input": "200 kB", "uplink": uplink}

    assert pl.solve(data | fields, "cloud").value == pytest.approx(in_cloud)
    result = pl.solve(data | fields)
    assert (result.status, result.value) == ("optimal", pytest.approx(best))
