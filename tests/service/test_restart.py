"""Jobs outlive their server."""

import psutil
import pytest
from serving import CHAIN, FIRST, command, eventually, hard_project, served

import planner as pl
from planner.service.solves import pack_incumbent
from planner.solvers.contract import Answer

ENDLESS = {"samples": 10**6}


def is_gone(process):
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("end", "attempt"), [("kill", 2), pytest.param("terminate", 1, marks=pytest.mark.slow)]
)
def test_interrupted_solves_and_studies_finish_after_a_server_restart(tmp_path, end, attempt):
    with command(tmp_path) as client:
        solve = client.start(instance=hard_project(), method="sgs", options=ENDLESS, time_limit=600)
        waiting = client.start(instance=CHAIN)
        seen = client.first(solve, "objective")
        cases = {"instance": hard_project(), "axes": {FIRST: [1, 2, 3, 4, 5]}}
        effort = {"methods": "sgs", "options": ENDLESS, "limits": {"time": 0.4}}
        study = client.start("studies", study=1, **cases, **effort)
        client.first(study, "done")
        workers = psutil.Process(client.process.pid).children(recursive=True)
        getattr(client.process, end)()
        assert client.process.wait(60) == (-9 if end == "kill" else 0)
    eventually(lambda: all(map(is_gone, workers)))
    with served(tmp_path) as client:
        starts = 0
        for *_, data in client.events(solve):
            starts += data.get("state") == "running"
            if starts == 2 and data.get("objective"):
                break
        client.post(f"{solve}/stop")
        for job, last in ((solve, ["stopping", "finished"]), (study, ["finished"])):
            states = [data["state"] for *_, data in client.events(job) if "state" in data]
            assert states == ["queued", "running", "queued", "running", *last]
        # The study has finished a case since, so the crash no longer counts against it.
        assert [client.ended(job)["attempt"] for job in (solve, study)] == [attempt, 1]
        result = client.get(f"{solve}/result")
        assert result.json()["objective"]["value"] <= seen
        assert "previous plan is still feasible" in result.text
        assert client.ended(study)["cases"]["done"] == 5
        assert client.ended(waiting)["status"] == "optimal"


def test_a_second_server_crash_fails_the_job_and_a_stop_request_persists(tmp_path):
    (tmp_path / "chain.yaml").write_text(CHAIN)
    incumbent = pack_incumbent(Answer(plan=pl.solve(tmp_path / "chain.yaml").plan))
    with served(tmp_path, workers=0) as client:
        twice, stopped = (client.start(instance=CHAIN).rpartition("/")[2] for _ in range(2))
        client.service.jobs.change(twice, state="running", attempt=2)
        client.service.jobs.change(stopped, state="stopping", attempt=1)
        client.service.jobs.keep_incumbent(stopped, incumbent)
    with served(tmp_path) as client:
        job = client.ended(f"/v1/solves/{twice}")
        assert (job["state"], job["error"]["code"]) == ("failed", "server-died")
        job = client.ended(f"/v1/solves/{stopped}")
        assert (job["stopped_by"], job["progress"]["objective"]) == ("interrupt", 5)
