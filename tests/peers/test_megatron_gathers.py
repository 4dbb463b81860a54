"""When the stages of a plain pipeline gather their parameters, under the exported flags."""

import pytest
from launch_plans import job, pipeline
from megatron_command import megatron_command

import planner as pl
from tests.peers.test_training_launch import TINY, needs, reports

pytestmark = needs("megatron-core", "0.21")

STAGES = MICRO_BATCHES = 4
DELAY = 3.0


@pytest.fixture
def train(run_worker, tmp_path):
    """Return a function that reports on the export, and on it with `--overlap-param-gather`."""
    instance = job(TINY, global_batch=2 * MICRO_BATCHES, overlap_gradients=True)
    result = pl.evaluate(instance, pipeline([1] * STAGES, data=2, sharding="optimizer"))

    def run(delays):
        commands = []
        for name, flags in {"exported": [], "overlapped": ["--overlap-param-gather"]}.items():
            (script,) = pl.export(result, "megatron", tmp_path / f"{name}.sh")
            commands.append(megatron_command(script, 2 * STAGES, *flags, delays=delays))
        return reports(run_worker, "megatron_gathers.py", commands)

    return run


def test_no_gather_lies_on_the_path_of_a_micro_batch(train):
    exported, overlapped = train([0, 0])
    passes = ["input", "output"] * MICRO_BATCHES
    assert exported["events"] == [[*passes, "update", "gather"]] * STAGES
    assert overlapped["events"] == [["input", "gather", *passes[1:], "update"]] * STAGES


def test_a_step_pays_for_one_gather_instead_of_one_per_stage(train, record_figures):
    paid = []
    for report in train([0, 0, DELAY]):
        _, plain, delayed = report["seconds"]
        paid.append((delayed - plain) / DELAY)
    record_figures(exported=paid[0], overlapped=paid[1])
    assert paid == pytest.approx([1, STAGES], abs=0.3)
