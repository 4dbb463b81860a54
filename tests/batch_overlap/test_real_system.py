"""The exported flags on two simulated streams, and estimates against the hardware's limits."""

import re
from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl

FOLDER = Path(__file__).parents[2] / "instances/batch_overlap"
HEAD = {"problem": "batch_overlap", "schema_version": 1, "name": "audit"}
SEEDS = [*range(5), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(5, 60))]


def period_on_streams(times, parts):
    """Launch each operation for every part in turn; operations alternate between two streams."""
    stream_free = [0, 0]
    part_free = [0] * parts
    layer_ends = []
    for _ in range(200):
        for at, time in enumerate(times):
            for part in range(parts):
                end = max(stream_free[at % 2], part_free[part]) + time
                stream_free[at % 2] = part_free[part] = end
        layer_ends.append(end)
    return (layer_ends[-1] - layer_ends[-61]) / 60


@repeated("seed", SEEDS, quick=1, in_ci=ALL)
def test_the_flags_reach_the_period_or_the_headline_says_so(seed, tmp_path):
    rng = np.random.default_rng(seed)
    fixed = rng.integers(5, 60, 6)
    per_64 = rng.integers(1, 40, 6)
    times = {size: (fixed + per_64 * size // 64).tolist() for size in (64, 128, 256)}
    operations = [
        {"name": f"op{at}", "resource": ("compute", "network")[at % 2]}
        | {"times": {size: f"{own[at]} us" for size, own in times.items()}}
        for at in range(6)
    ]
    data = HEAD | {"operations": operations, "batch": [128, 256], "slowdown": {"compute": 1}}
    result = pl.solve(data)
    (path,) = pl.export(result, "overlap-flags", tmp_path / "flags.txt")
    threshold = min(map(int, re.findall(r"threshold (\d+)", path.read_text())), default=np.inf)
    periods = []
    for batch in (128, 256):
        parts = 2 if batch >= threshold else 1
        periods.append(period_on_streams(times[batch // parts], parts))
        assert periods[-1] <= sum(times[batch])
    ratio = np.mean(periods) * 1e-6 / result.value
    assert ratio > 1 - 1e-9
    assert result.metrics["server_period"] == pytest.approx(np.mean(periods) * 1e-6)
    assert ("needs a runtime such as NanoFlow" in result.headline) == (ratio > 1.001)
    assert "NanoFlow" not in pl.solve(data | {"custom_runtime": True}).headline


ESTIMATED = HEAD | {
    "schema_version": 2,
    "cluster": {"base": "dgx_a100", "nodes": 1},
    "model": "llama-3-70b",
    "job": {"prompt": 256, "output": 512},
}


def test_an_estimate_takes_the_slowdown_of_t3():
    assumed = pl.solve(ESTIMATED)
    stated = pl.solve(ESTIMATED | {"slowdown": {"compute": 1.21, "network": 1.07}})
    without = pl.load(ESTIMATED | {"slowdown": {}})

    assert assumed.value == stated.value > pl.solve(without).value
    assert "`slowdown` is T3's" in str(assumed)
    assert "`slowdown` is T3's" not in str(stated)
    assert pl.load(without.data()) == without
    assert pl.load(ESTIMATED | {"schema_version": 1}).slowdown == {}
    assert pl.load(FOLDER / "threshold.yaml").slowdown == {}


def test_the_servers_gain_nothing_on_a_dense_model():
    result = pl.solve(ESTIMATED)
    assert result.metrics["server_period"] == pytest.approx(pl.solve(ESTIMATED, "whole").value)
    assert "needs a runtime such as NanoFlow" in result.headline.partition(". ")[0]
    assert result.headline.endswith("vLLM and SGLang gain nothing on a dense model.")


def test_the_servers_gain_what_halves_gain_on_a_mixture_of_experts():
    data = ESTIMATED | {"model": "qwen3-30b-a3b"}
    result = pl.solve(data)
    halves = pl.solve(data, "halves").value
    gain = 100 * (pl.solve(data, "whole").value / halves - 1)

    assert result.metrics["server_period"] == pytest.approx(halves)
    assert f"alternating halves, which are {gain:.2g} % faster than no split" in result.headline


@repeated("seed", SEEDS, quick=1, in_ci=ALL)
def test_estimates_respect_the_hardware(seed):
    rng = np.random.default_rng(seed)
    prompt, output, batch = (int(2**power) for power in rng.integers(5, 14, 3))
    gpu = {"count": 4, "peak": "300 TFLOP/s", "memory": "80 GB"}
    gpu |= {"memory_bandwidth": "2 TB/s", "link_bandwidth": "100 GB/s"}
    model = {"hidden": 8192, "layers": 80, "parameters": 70e9, "kv_per_token": "320 kB"}
    estimate = {"gpu": gpu, "model": model, "workload": {"prompt": prompt, "output": output}}
    data = HEAD | {"estimate": estimate, "batch": batch}
    result = pl.solve(data)
    step = 80 * result.value
    # Over its life, a request passes prompt + output tokens and holds these contexts.
    cache = 320e3 * sum(range(prompt, prompt + output)) * batch / (prompt + output)
    assert 2 * 70e9 * batch <= 4 * 300e12 * step
    assert 140e9 + cache <= 4 * 2e12 * step
    codes = [each.code for each in result.warnings]
    assert ("batch-over-memory" in codes) == (140e9 + cache > 320e9)
    assert "peak-rates-assumed" in codes
    faster = ["peak=400 TFLOP/s", "memory_bandwidth=3 TB/s", "link_bandwidth=300 GB/s"][seed % 3]
    assert pl.solve(data, overrides=[f"estimate.gpu.{faster}"]).value <= result.value * (1 + 1e-9)


def test_omitted_costs_of_an_estimate_are_named():
    file = FOLDER / "llama2_70b_roofline.yaml"
    assert "overlap-latency-zero" in str(pl.solve(file, "halves").warnings)
    changes = ["estimate.gpu.latency=20 us", "estimate.workload.prompt=100000"]
    (warning,) = pl.solve(file, "halves", overrides=changes).warnings
    assert "93% more compute" in warning.message  # 13.1 beside 14.1 PFLOP per request
