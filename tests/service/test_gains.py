"""A study's job runs the baselines, for which a download has too little time."""

import pytest
from fabric_sweep import FABRIC, SIZES

from planner.service import studies
from planner.solvers.contract import Run

pytestmark = [pytest.mark.exhaustive, pytest.mark.usefixtures("preloaded_workers")]

STUDY = {"study": 1, "instance": FABRIC, "axes": SIZES}


def test_the_download_of_a_finished_study_has_every_gain(client):
    job = client.start("studies", **STUDY)
    assert client.ended(job)["stopped_by"] is None
    rows = client.get(f"{job}/table", params={"view": "all"}).json()
    assert len([row for row in rows if row["gain"]]) == 42


def test_a_study_that_gives_way_before_its_baselines_gets_another_turn(client, tmp_path):
    request = studies.StudyBody.model_validate(STUDY).model_dump_json()
    studied = studies.Studied(request, tmp_path / "study.db", client.service.settings)

    class PausedAfterTheCases(studies._Execution):
        def _update_counts(self, tally):
            if tally.done == tally.total:
                self.pause.set()

    assert PausedAfterTheCases(studied, Run()).run_to_end()["stopped_by"] == "interrupt"
    assert studies._Execution(studied, Run()).run_to_end()["stopped_by"] is None
    assert studied.results().performances.pending(range(42)) == []
