"""The service judges the results of earlier releases by today's formulas."""

import json
import sqlite3
from contextlib import closing

import pytest
from earlier_release import CHAIN, age_rows, of_release
from serving import FIRST, eventually, refused, served

import planner as pl
from planner.service import studies
from planner.service.intake import StudyBody, study_of
from planner.service.settings import Settings
from planner.studies.storage.earlier_rows import with_changed_figures
from planner.studies.storage.registry import Registry


def test_an_uploaded_plan_that_is_infeasible_today_opens_but_is_not_exported(client):
    two_crews = pl.solve(CHAIN, overrides={"resources[0].capacity": 2})
    old = of_release(two_crews, instance=pl.solve(CHAIN).instance).data()
    assert client.post("/v1/verify", json={"result": json.dumps(old)}).json()["outdated"]

    job = client.start("results", result=json.dumps(old))
    assert client.get(job).json()["outdated"]
    assert client.get(f"{job}/result").json() == old
    explanation = client.get(f"{job}/view").json()["explanation"]
    assert explanation["status"] == "violates_limits"
    assert explanation["warnings"][0]["code"] == "result-outdated"
    assert refused(client.get(f"{job}/exports/gantt-csv")) == (422, "not-possible")
    assert client.get(f"{job}/exports/table").is_success


@pytest.mark.exhaustive
def test_the_list_marks_the_outdated_jobs_after_an_upgrade(tmp_path):
    with served(tmp_path) as client:
        right = client.start(instance=CHAIN, changes=[f"{FIRST}=1"])
        wrong = client.start(instance=CHAIN)
        study = client.start("studies", study=1, instance=CHAIN, axes={FIRST: [2]})
        jobs = (right, wrong, study)
        assert not any(client.ended(job)["outdated"] for job in jobs)

    for store in tmp_path.rglob("*.db"):
        age_rows(store, {5: 4})
    with closing(sqlite3.connect(next(tmp_path.rglob("jobs.db")))) as db, db:
        db.execute("UPDATE jobs SET record = json_remove(record, '$.verified_by', '$.outdated')")

    with served(tmp_path) as client:
        eventually(lambda: all(client.get(job).json()["verified_by"] for job in jobs))
        assert [client.get(job).json()["outdated"] for job in jobs] == [False, True, True]
        assert client.get(study).json()["headline"].startswith("The study is outdated.")


def test_an_opened_case_leaves_the_advice_to_run_its_study_behind(tmp_path, monkeypatch):
    body = StudyBody(study=1, instance=CHAIN, axes={FIRST: [2]})
    settings = Settings(data=tmp_path)
    run = study_of(body, settings).run(1, store=tmp_path / "s.db")
    stored = with_changed_figures(run[0].row, "Run the study again")
    monkeypatch.setattr(Registry, "rows", lambda *_: [stored])

    studied = studies.Studied(request=body.model_dump_json(), settings=settings, store=run.store)
    assert [warning.code for warning in studied.results().warnings] == ["figures-changed"]
    assert studies.case(studied, 0).row.warnings == ()
