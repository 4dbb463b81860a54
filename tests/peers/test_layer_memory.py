"""The layers of exported models keep the bytes that we count for their backward pass."""

import json
import sys
from pathlib import Path

import pytest
from layer_traces import traced
from traced_bytes import PEAKS, TRACED, megatron, torchtitan

from planner.models.costs.layout import LOSS_CHUNKS
from planner.models.costs.loss import COMPILED_LOGIT_BYTES

pytestmark = pytest.mark.skipif(
    not Path(sys.prefix, "off_path", "transformer_engine").exists(),
    reason="needs the environment `cpu`",
)

IN_CI = [
    megatron("qwen3.5-9b", tensor=8),
    megatron("glm-5", tensor=8),
    megatron("llama-3-8b", modules=("layernorm",)),
    torchtitan("qwen3-30b"),
    torchtitan("llama-3-8b", "selective", context=4),
]
FURTHER = [case for case in TRACED if case not in IN_CI]
CASES_PER_WORKER = 10


def assert_as_counted(cases, run_worker, folder):
    inputs = {case: case.export(folder) for case in cases}
    for framework in {case.framework for case in cases}:
        paths = [path for case, path in inputs.items() if case.framework == framework]
        run_worker(f"{framework}_saved.py", *paths)

    for case, path in inputs.items():
        layers, predicted = traced(path), case.predicted()
        for layer, size in predicted.items():
            assert 0.9 <= layers[layer] / size <= 1.15, f"layer {layer} of {case}"
        assert [layers[layer] for layer in predicted] == pytest.approx(TRACED[case], abs=1), case


def test_a_few_layers(run_worker, tmp_path):
    assert_as_counted(IN_CI, run_worker, tmp_path)


def assert_peaks_as_counted(cases, run_worker, folder):
    inputs = {case: case.export(folder) for case in cases}
    run_worker("megatron_saved.py", *inputs.values())

    for case, path in inputs.items():
        peak = sum(traced(path, "at_peak").values())
        assert peak <= case.predicted_peak() <= 1.15 * peak, case
        assert peak == pytest.approx(PEAKS[case], abs=1), case


def test_the_peak_of_a_stage_with_expert_parallelism(run_worker, tmp_path):
    assert_peaks_as_counted(list(PEAKS)[:1], run_worker, tmp_path)


def test_all_further_peaks(run_worker, tmp_path):
    assert_peaks_as_counted(list(PEAKS)[1:], run_worker, tmp_path)


@pytest.mark.parametrize("first", range(0, len(FURTHER), CASES_PER_WORKER))
def test_all_further_layers(first, run_worker, tmp_path):
    assert_as_counted(FURTHER[first : first + CASES_PER_WORKER], run_worker, tmp_path)


def test_the_loss_of_torchtitan(run_worker, tmp_path):
    chunks = {
        torchtitan("llama-3-8b"): 1,
        torchtitan("llama-3-8b", tensor=2): 1,
        torchtitan("qwen3-30b", "full"): LOSS_CHUNKS,
    }
    inputs = {case: case.export(tmp_path) for case in chunks}
    for path in inputs.values():
        # With so many tokens, the output layer's weights do not count.
        path.write_text(json.dumps(json.loads(path.read_text()) | {"tokens": 8192}))
    run_worker("torchtitan_loss_memory.py", *inputs.values())

    for case, path in inputs.items():
        report = json.loads(Path(f"{path}.report").read_text())
        expected = pytest.approx(COMPILED_LOGIT_BYTES / chunks[case], rel=0.03)
        assert report == {"bytes_per_logit": expected}, case
