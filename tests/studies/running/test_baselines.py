"""The main process loads each case once, and leaves the baselines to workers."""

import json
import signal
from collections import Counter
from contextlib import contextmanager
from dataclasses import replace

import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli import study_progress
from planner.cli.main import main
from planner.results import performance
from planner.studies.definition.cases import Base
from planner.studies.running import baselines, local

FABRIC = {
    "problem": "flow_splitting",
    "schema_version": 2,
    "topology": {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 2}
    | {"nic_rate": "100 GB/s", "link_rate": "1 GB/s"},
    "workload": {"routes": "per_target", "collective": {"operation": "all_to_all", "size": "4 GB"}},
}


@pytest.fixture
def study(preloaded_workers):
    return pl.study(FABRIC, axes={"topology.spines": [2, 3, 4]}, limits={"time": 30})


def test_the_main_process_loads_each_case_once_and_runs_no_baseline(study, monkeypatch):
    loads = Counter()
    changed = Base.changed

    def counting(base, changes):
        loads[json.dumps(changes)] += 1
        return changed(base, changes)

    with monkeypatch.context() as patch:
        patch.setattr(Base, "changed", counting)
        patch.setattr(performance, "_compared", lambda *_: pytest.fail("compared here"))
        study.check()
        run = study.run(1)
        assert list(loads.values()) == [1, 1, 1]
        assert "ECMP" in str(run)

    # The one warning that is shown loads its case again, to name the user's field.
    assert list(loads.values()) == [1, 2, 1]
    stored = [row.performance for row in study.results().rows]
    assert stored == [entry.result().performance for entry in run]


@pytest.mark.exhaustive
def test_a_failed_baseline_loses_no_plan_and_is_retried_when_the_study_is_shown(
    study, monkeypatch, caplog
):
    run = study.run(1)
    attend = local.attend

    def spoil_the_second(batch, stop):
        assert batch.budget.time_limit > study.fields.limits.time
        (task,) = batch.tasks
        if task.id == run[1].row.id:
            batch = replace(batch, tasks=(replace(task, stored=b"not a result"),))
        return attend(batch, stop)

    with monkeypatch.context() as patch:
        patch.setattr(local, "attend", spoil_the_second)
        assert "the baselines failed (case 1)" in " ".join(str(run).split())
        assert [gain is None for gain in run.series("gain").values] == [False, True, False]
    assert caplog.text.count("the baselines of case 1 failed") == 1
    assert pl.verify(run[1].result())
    assert None not in study.results().series("gain").values


@pytest.mark.exhaustive
def test_baselines_use_no_more_workers_than_their_run(study, monkeypatch):
    counts = []

    def counting(workers, threads, pause):
        counts.append(workers)
        return local.Local(workers, threads, pause)

    monkeypatch.setattr(baselines, "Local", counting)
    study.run(1).series("gain")
    assert counts == [1]


def test_baselines_show_their_progress_and_count_in_the_time(study):
    seen = []

    @contextmanager
    def display():
        yield lambda tally: seen.append((tally.baselines_left, tally.seconds))

    study._display = display
    run = study.run(1)
    seconds_of_cases = run.tally.seconds
    run.answer.sheet()

    assert {2, 1, 0} <= {left for left, _ in seen}
    assert all(seconds >= seconds_of_cases for _, seconds in seen)
    assert run.tally.seconds == seen[-1][1] > seconds_of_cases


def test_the_command_reports_the_baselines_that_are_left(preloaded_workers, tmp_path, monkeypatch):
    monkeypatch.setattr(study_progress, "JSON_PROGRESS_SECONDS", 0)
    path = tmp_path / "study.json"
    path.write_text(
        json.dumps({"study": 1, "instance": FABRIC, "axes": {"topology.spines": [2, 3]}})
    )

    answer = CliRunner().invoke(main, ["study", "run", str(path), "-j", "1", "--progress", "json"])
    lines = [json.loads(line) for line in answer.stderr.splitlines() if line.startswith("{")]
    assert 1 in {line["baselines_left"] for line in lines}


def test_ctrl_c_as_the_last_case_ends_stops_the_run(study):
    presses = []

    def press_at_the_end(tally):
        if tally.done == tally.total and not presses:
            presses.append(1)
            signal.raise_signal(signal.SIGINT)

    run = study.run(1, progress=press_at_the_end)
    assert (run.tally.solved, run.tally.stopped_by) == (3, "interrupt")
    assert "no baselines, because the run was stopped" in " ".join(str(run).split())
