"""`planner serve --cluster`: studies run on Dask, and outlive the server and the scheduler."""

import socket
import sqlite3
import sys
import threading
from contextlib import closing

import pytest
from serving import CHAIN, FIRST, command, eventually, served
from study_runs import QUIET_DASK, local_cluster

import planner as pl
from planner.service import study_turn
from planner.studies.running import cluster_tasks

pytestmark = QUIET_DASK

STUDY = {"study": 1, "instance": CHAIN, "axes": {FIRST: [1, 2, 3, 4, 5, 6]}}
MAKESPANS = [4, 5, 6, 7, 8, 9]


class Gate:
    """Lets the cluster solve three cases, and the others once it is open."""

    def __init__(self):
        self.solved = []
        self.opened = threading.Event()
        self._attend = cluster_tasks.attend

    def attend(self, batch, stop, seconds):
        if len(self.solved) >= 3 and not self.opened.is_set():
            self.opened.wait(0.1)
            return []
        self.solved += [task.id for task in batch.tasks if not task.only_compares]
        return self._attend(batch, stop, seconds=seconds)


@pytest.fixture
def gate(monkeypatch):
    gate = Gate()
    monkeypatch.setattr(cluster_tasks, "attend", gate.attend)
    return gate


def makespans(client, study):
    rows = client.get(f"{study}/table").json()
    return [next(row[key] for key in row if key.startswith("makespan")) for row in rows]


def half_done(client):
    study = client.start("studies", **STUDY)
    eventually(lambda: client.get(study).json()["cases"]["done"] == 3)
    return study


def committed_rows(folder):
    (store,) = folder.glob("*.results.db")
    with closing(sqlite3.connect(store)) as database:
        return database.execute("SELECT count(*) FROM results").fetchone()[0]


@pytest.mark.slow
def test_a_study_survives_a_killed_server_and_solves_no_case_again(tmp_path, gate):
    with local_cluster(1) as dask:
        with command(tmp_path, "--cluster", dask.scheduler_address) as client:
            study = half_done(client)
            # A case counts as done before the next periodic commit stores it.
            eventually(lambda: committed_rows(tmp_path) == 3)
        eventually(lambda: not dask.scheduler.tasks)
        eventually(lambda: not dask.workers[0].state.tasks)
        gate.opened.set()
        with served(tmp_path, cluster=dask.scheduler_address) as client:
            assert client.ended(study)["state"] == "finished"
            assert makespans(client, study) == MAKESPANS
    assert len(gate.solved) == len(set(gate.solved)) == 6


@pytest.mark.exhaustive
def test_a_study_waits_for_a_restarted_scheduler_and_resumes(tmp_path, gate, caplog, monkeypatch):
    monkeypatch.setattr(study_turn, "RETRY_STUDY", 0.1)
    with local_cluster(1) as dask, served(tmp_path, cluster=dask.scheduler_address) as client:
        study = half_done(client)
        port = dask.scheduler.port
        dask.close()
        eventually(lambda: "waits for the scheduler" in caplog.text)
        (ticket,) = client.service.runner._tickets.values()
        gate.opened.set()
        with local_cluster(1, port):
            assert client.ended(study)["state"] == "finished"
        assert ticket.cluster_lost is None  # A second loss would get the full wait again.
        assert makespans(client, study) == MAKESPANS
    assert len(gate.solved) == len(set(gate.solved)) == 6


@pytest.mark.exhaustive
def test_a_study_that_waits_for_its_scheduler_can_be_stopped(tmp_path, gate, caplog):
    with local_cluster(1) as dask, served(tmp_path, cluster=dask.scheduler_address) as client:
        study = half_done(client)
        dask.close()
        eventually(lambda: "waits for the scheduler" in caplog.text)
        client.post(f"{study}/stop")
        job = client.ended(study)
    assert (job["state"], job["stopped_by"], job["cases"]["done"]) == ("finished", "interrupt", 3)


@pytest.mark.exhaustive
def test_a_scheduler_that_stays_away_fails_the_study_and_keeps_its_cases(
    tmp_path, gate, monkeypatch
):
    monkeypatch.setattr(study_turn, "SCHEDULER_WAIT", 0)
    with local_cluster(1) as dask, served(tmp_path, cluster=dask.scheduler_address) as client:
        study = half_done(client)
        dask.close()
        job = client.ended(study)
        assert (job["state"], job["error"]["code"]) == ("failed", "cluster-unusable")
        assert "was lost" in job["error"]["detail"]
        assert job["cases"]["done"] == 3
        pairs = zip(makespans(client, study), MAKESPANS, strict=True)
        assert sum(found == right for found, right in pairs) == 3


@pytest.mark.slow
def test_an_unreachable_scheduler_fails_only_studies(tmp_path):
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))
        address = f"tcp://127.0.0.1:{deaf.getsockname()[1]}"
        with served(tmp_path, cluster=address) as client:
            study = client.start("studies", **STUDY)
            assert client.ended(client.start(instance=CHAIN))["status"] == "optimal"
            job = client.ended(study)
            assert client.get(f"{study}/table").is_success
    assert (job["error"]["status"], job["error"]["code"]) == (503, "cluster-unusable")
    assert f"no scheduler answers at `{address}`" in job["error"]["detail"]
    assert job["cases"] == {"done": 0, "total": 6, "failed": 0}


def test_a_server_without_dask_does_not_start(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "distributed", None)
    with pytest.raises(pl.InputError, match="not installed"), served(tmp_path, cluster="unused"):
        pass
