"""Trials, their logs and their measurements outlast a change of the planner's constants."""

import copy
import re

import pytest

import planner as pl
from planner.api.sources import asked_in
from planner.api.training.stored import question_of
from planner.models.descriptions import nics, shipped
from planner.results.instance import known_instance

POOL = {"name": "a", "gpu": "H100", "nodes": 2, "gpus_per_node": 1}
JOB = {
    "problem": "heterogeneous_training",
    "cluster": {"pools": [POOL | {"nics": [{"fabric": "efa", "profile": "EFA-400"}]}]},
    "model": "gpt2",
    "job": {"sequence": 1024, "global_batch": 8},
    "search": {"tensor": [1], "pipeline": [1], "context": [1], "sharding": ["optimizer"]},
}


def refit(monkeypatch, factor=0.8):
    table = copy.deepcopy(shipped.shipped_table())
    table["common"]["matrix_efficiency"] *= factor
    monkeypatch.setattr(shipped, "shipped_table", lambda: table)


def write_log(script, milliseconds):
    mark = re.search(r"topoplan trial \w+", script.read_text())[0]
    steps = f" elapsed time per iteration (ms): {milliseconds}.0 |\n" * 4
    script.with_suffix(".log").write_text(f"{mark}\n{steps}")


@pytest.mark.exhaustive
def test_measured_times_in_a_trial_folder_survive_a_recalibration(tmp_path, monkeypatch):
    written = pl.trials(pl.solve(JOB), tmp_path)
    first, second, _ = written
    write_log(first, 70)
    pl.measured(tmp_path).save(tmp_path / "measured.result.json")
    write_log(second, 90)

    refit(monkeypatch)
    monkeypatch.setitem(nics.CLOUD_RING_STEP, "efa", 9e-6)
    assert pl.evaluate(JOB, written[first].plan).value > written[first].value
    pl.trials(pl.solve(JOB), tmp_path)
    result = pl.measured(tmp_path)

    assert pl.evaluate(result.instance, written[first].plan).value == pytest.approx(0.07)
    assert pl.evaluate(result.instance, written[second].plan).value == pytest.approx(0.09)


@pytest.mark.exhaustive
@pytest.mark.parametrize("calibration", [None, {"matrix_efficiency": 0.5}])
def test_a_stored_result_keeps_its_times_when_it_is_changed(tmp_path, monkeypatch, calibration):
    first = pl.solve(JOB, overrides={"cluster.pools[0].calibration": calibration})
    pl.measured(first, "70ms").save(tmp_path / "measured.json")

    refit(monkeypatch)
    stored = pl.Result.load(tmp_path / "measured.json")
    for instance in pl.load(stored.instance, overrides={"name": "later"}), asked_in(stored):
        result = pl.evaluate(instance, first.plan)
        assert (result.value, result.metrics["time_source"]) == (pytest.approx(0.07), "measured")


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "change",
    ["cluster.pools[0].gpu=A100-80G", "cluster.pools[0].nics[0].count=2", "job.global_batch=16"],
)
def test_a_trial_folder_refuses_a_job_with_other_hardware_or_another_batch(tmp_path, change):
    pl.trials(pl.solve(JOB), tmp_path)
    with pytest.raises(pl.InputError, match="another job"):
        pl.trials(pl.solve(JOB, overrides=[change]), tmp_path)


@pytest.mark.exhaustive
def test_advice_outlasts_only_a_refit_that_keeps_the_step_time(tmp_path, monkeypatch):
    def question(file):
        stored = pl.Result.load(tmp_path / file)
        return question_of(stored, known_instance(stored))

    result = pl.train("llama-3-8b", gpus="H100:8", batch=8, sequence=4096).result
    result.save(tmp_path / "predicted.json")
    pl.measured(result, "0.6s").save(tmp_path / "measured.json")

    refit(monkeypatch, factor=1.0001)
    assert question("predicted.json").gpus

    refit(monkeypatch)
    assert question("predicted.json") is None
    measured = question("measured.json").instance()
    assert pl.evaluate(measured, result.plan).value == pytest.approx(0.6)
