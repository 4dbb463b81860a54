"""The figures of NanoFlow (arXiv 2408.12757, section 3) for LLaMA-2-70B on eight GPUs."""

from pathlib import Path

import pytest

import planner as pl

FILE = Path(__file__).parents[2] / "instances/batch_overlap/llama2_70b_roofline.yaml"
GPUS = {
    "V100": (300, 125, 0.218),
    "A100-40": (600, 312, 0.273),
    "A100-80": (600, 312, 0.273),
    "H100": (900, 989, 0.576),
    "H200": (900, 989, 0.576),
    "B100": (1800, 1800, 0.524),
    "B200": (1800, 2250, 0.655),
    "MI250": (800, 362, 0.237),
    "MI300": (1024, 1307, 0.669),
    "MI325X": (1024, 1307, 0.669),
    "Gaudi2": (600, 1000, 0.874),
    "Gaudi3": (1200, 1800, 0.786),
    "Ada6000": (64, 182, 1.491),
}
"""GB/s of the link in both directions, TFLOP/s, network over compute; memory plays no part."""


def metrics(*changes):
    return pl.solve(FILE, overrides=[f"estimate.{each}" for each in changes]).metrics


@pytest.mark.parametrize(("link", "peak", "ratio"), GPUS.values(), ids=GPUS)
def test_network_over_compute(link, peak, ratio):
    found = metrics(f"gpu.link_bandwidth={link / 2} GB/s", f"gpu.peak={peak} TFLOP/s")
    assert round(found["network_to_compute"], 3) == ratio
    assert found["throughput"] <= found["best_throughput"]


@pytest.mark.parametrize(
    ("prompt", "output", "ratio"),
    [
        (102, 222, 0.068),
        (1155, 211, 0.091),
        (246, 322, 0.108),
        (512, 512, 0.179),
        (1024, 512, 0.199),
        (512, 1024, 0.319),
    ],
)
def test_memory_over_compute(prompt, output, ratio):
    found = metrics(f"workload.prompt={prompt}", f"workload.output={output}")
    assert round(found["memory_to_compute"], 3) == ratio


def test_milliseconds_per_iteration():
    """The paper's table leaves out the embeddings, and counts activations in attention."""
    estimate = pl.load(FILE, overrides=["estimate.model.parameters=68.451B"]).estimate
    ms = {name: 80e3 * time for name, _, time in estimate.operations(2048)}
    found = [ms["kqv"], ms["o"], ms["ffn"], 2 * ms["all_reduce"]]
    assert found == pytest.approx([11.01, 8.81, 61.67 + 30.84, 31.33], rel=1e-3)
    assert ms["attention"] == pytest.approx(28.89, rel=0.01)


def test_idle_experts_take_memory():
    dense, sparse = metrics(), metrics("model.active_parameters=35B")
    assert sparse["largest_batch"] == dense["largest_batch"]
    assert sparse["best_throughput"] == 2 * dense["best_throughput"]


def test_small_batches_stay_whole_since_each_part_reads_the_weights():
    result = pl.solve(FILE, overrides=["batch=[1, 64, 2048, 4096]"])
    assert result.metrics["split_from"] == 2048
    assert result.warnings[0].code == "batch-over-memory"


def test_one_gpu_sends_nothing():
    assert metrics("gpu.count=1", "gpu.memory=288 GB")["network_to_compute"] == 0


@pytest.mark.parametrize("output", [6000, 16000])
def test_no_split_reads_memory_faster_than_its_bandwidth(output):
    found = metrics(f"workload.output={output}")
    assert found["throughput"] <= found["best_throughput"] / found["memory_to_compute"]
    assert (found["split_from"] is None) == (output == 16000)
