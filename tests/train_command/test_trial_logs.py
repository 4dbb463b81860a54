"""The step time of a progress bar, and the size of the run that a log states."""

from pathlib import Path

import pytest
from narrow_search import NARROW_OVERRIDES

import planner as pl
from planner.api.training.diagnosing.result_values import training_instance
from planner.formats.frameworks import logs

TITAN_STEPS = "".join(f"step: {n}  loss: 7.0  tps: 2,000  tflops: 1.00\n" for n in range(1, 11))
MESH = (
    "Building device mesh with parallelism: pp=1, dp_replicate={}, dp_shard={}, cp=1, tp=1, ep=1\n"
)
OLDER_MESH = "Building 2-D device mesh with ['dp_replicate', 'dp_shard'], [{}, {}]\n"
BATCHES = (
    "Trainer is initialized with local batch size 1, global batch size 8, gradient accumulation "
    "steps {}, sequence length 1000, total steps 10\n"
)
TRAINER = """\
[INFO|trainer.py] >>   Instantaneous batch size per device = 1
[INFO|trainer.py] >>   Total train batch size (w. parallel, distributed & accumulation) = 8
[INFO|trainer.py] >>   Gradient Accumulation steps = {}
"""
NOT_COMPARED = "does not state all its parallelism degrees"


def bar(seconds, *, interval=1, pause=0, title="", steps=400):
    """Return a progress bar with a pause after every 100 steps."""
    lines = []
    for step in range(interval, steps + 1, interval):
        minutes, rest = divmod(int(step * seconds + (step - 1) // 100 * pause), 60)
        lines.append(f"{title} 10%|#  | {step}/1000 [{minutes:02}:{rest:02}<05:00,  2.21it/s]\n")
    return "".join(lines)


def bar_time(text):
    return logs.step_times(text, 8, 8, 1).get("trl")


@pytest.mark.parametrize("pause", [0, 6, 28])
@pytest.mark.parametrize(("seconds", "interval"), [(0.452, 10), (0.452, 1), (1.49, 1), (7.3, 1)])
def test_a_step_time_leaves_out_checkpoints_and_evaluations(seconds, interval, pause):
    evaluation = " 50%|#  | 10/20 [00:05<00:05,  2.00it/s]\n"
    text = bar(seconds, interval=interval, pause=pause) + evaluation
    assert bar_time(text) == pytest.approx(seconds, rel=0.015)


def test_alternating_step_times_are_averaged_and_not_dropped_as_pauses():
    clock = [10 * step + step % 2 * 2 for step in range(41)]
    lines = (f"1%|#| {n}/99 [{x // 60}:{x % 60}<1:00]\n" for n, x in enumerate(clock))
    assert bar_time("".join(lines)) == 10


@pytest.mark.parametrize("title", ["Train:", "Training:", "[rank0]: Train: ", "\rtrain:"])
def test_a_bar_may_be_titled_as_training(title):
    assert bar_time(bar(2, title=title)) == 2


@pytest.mark.parametrize("title", ["Val:", "Map:", "Tokenizing train:", "Generating train split:"])
def test_progress_bars_other_than_training_give_no_step_time(title):
    assert bar_time(bar(2, title=title)) is None


def job_on_four_gpus(framework):
    overrides = NARROW_OVERRIDES | {"search.sharding": "parameters", "search.data": 4}
    job = {"batch": 8, "sequence": 1000, "framework": framework, "overrides": overrides}
    return pl.train("llama-3.2-1b", "H100:4", **job).result


@pytest.fixture(scope="module")
def titan():
    return job_on_four_gpus("torchtitan")


@pytest.fixture
def measure(tmp_path):
    def step_time(result, text):
        Path(tmp_path, "run.log").write_text(text)
        [run] = training_instance(pl.measured(result, tmp_path / "run.log")).measurements
        return run.step_time

    return step_time


@pytest.mark.parametrize("mesh", [MESH, OLDER_MESH])
def test_the_replicas_of_an_hsdp_run_are_copies_times_shards(titan, measure, mesh, caplog):
    assert measure(titan, mesh.format(2, 2) + TITAN_STEPS) == 1
    assert NOT_COMPARED not in caplog.text
    with pytest.raises(pl.InputError, match=r"\(1, 1, 1, 8\), not \(1, 1, 1, 4\)"):
        measure(titan, mesh.format(2, 4) + TITAN_STEPS)


def test_batch_sizes_give_the_replicas_but_not_the_other_degrees(titan, measure, caplog):
    with pytest.raises(pl.InputError, match="DP is 2, not 4"):
        measure(titan, BATCHES.format(4) + TITAN_STEPS)
    assert measure(titan, BATCHES.format(2) + TITAN_STEPS) == 1
    assert NOT_COMPARED in caplog.text


def test_trainers_batch_sizes_give_the_number_of_gpus(measure, caplog):
    result = job_on_four_gpus("transformers")
    with pytest.raises(pl.InputError, match="the number of GPUs is 8, not 4"):
        measure(result, TRAINER.format(1) + bar(1))
    assert measure(result, TRAINER.format(2) + bar(1)) == 1
    assert NOT_COMPARED not in caplog.text
    assert measure(result, bar(1)) == 1
    assert NOT_COMPARED in caplog.text
