"""A store that is damaged, or cannot be written."""

import json
import random
import resource
import shutil
import sqlite3
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from repeats import repeated
from serving import CHAIN, FIRST, command, eventually, hard_project, refused, served

from planner.service import tables
from planner.service.jobs import Jobs, new_job
from planner.service.settings import Settings
from planner.studies.storage.store import Store

PAGE = 4096
TABLES = ("jobs", "requests", "incumbents", "events", "results", "studies", "cases")


def store_at(path):
    return Store(path, tables.SCHEMA, tables.CHECKS)


def rows_of(db):
    return {table: set(db.execute(f"SELECT * FROM {table}")) for table in TABLES}


def wipe_root(path, name):
    with closing(sqlite3.connect(path)) as db:
        (page,) = db.execute(
            "SELECT rootpage FROM sqlite_master WHERE name = ?", (name,)
        ).fetchone()
    with path.open("r+b") as file:
        file.seek((page - 1) * PAGE)
        file.write(bytes(PAGE))


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    """The folder of a server with one pinned solve, and the address of that."""
    folder = tmp_path_factory.mktemp("finished")
    with served(folder) as client:
        job = client.start(instance=CHAIN)
        client.ended(job)
        client.post(f"{job}/pin")
    return folder, job


@contextmanager
def filled(path, finished, count):
    """Yield an open store with short and long rows in every table, and deleted rows."""
    folder, address = finished
    source = Store(folder / "jobs.db")
    with source.reading():
        row = source.row(address.rpartition("/")[2])
    rng = random.Random(0)
    store = store_at(path)
    with store.writing("test", is_server=True):
        store.db.execute("PRAGMA secure_delete = OFF")
        jobs = Jobs(store, Settings(data=path.parent))
        for number in range(count):
            size = (100, 1500, 300, 9000)[number % 4]
            job = new_job(kind="solve", state="finished", problem="rcpsp", name="é" * (size // 9))
            jobs.add(job, json.dumps("r" * size), row=replace(row, document=rng.randbytes(size)))
            jobs.keep_incumbent(job.id, rng.randbytes(500))
            store.register(job.id, [{"a": "s" * size}], [("i", None)] * 3, [{"x": "y" * 99}] * 3)
        for job in jobs.newest("solve", None, count // 3):
            jobs.delete(job.id)
        yield store


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("count", "noise"),
    [(5, False), *(pytest.param(40, noise, marks=pytest.mark.slow) for noise in (False, True))],
)
def test_damage_on_any_page_costs_only_the_rows_on_it(tmp_path, finished, caplog, count, noise):
    path = tmp_path / "jobs.db"
    with filled(path, finished, count) as store:
        before = rows_of(store.db)
        if ("ENABLE_DBSTAT_VTAB",) not in store.db.execute("PRAGMA compile_options").fetchall():
            pytest.skip("needs SQLite's own account of its pages")
        query = "SELECT pageno, name, pagetype, ncell FROM dbstat"
        pages = {number: rest for number, *rest in store.db.execute(query)}
    whole = path.read_bytes()
    for number in range(1, len(whole) // PAGE + 1):
        # A file that begins with noise is refused as somebody else's.
        start = (number - 1) * PAGE or (100 if noise else 0)
        length = number * PAGE - start
        damage = random.Random(number).randbytes(length) if noise else bytes(length)
        path.write_bytes(whole[:start] + damage + whole[start + length :])
        Path(f"{path}.damaged").unlink(missing_ok=True)
        caplog.clear()
        with store.writing("test"):
            after = rows_of(store.db)
            after["results"] = {row for row in after["results"] if store.row(row[0])}
        name, kind, cells = pages.get(number, ("free", "leaf", 0))
        lost = {"leaf": cells, "overflow": 1, "internal": cells if name == "events" else 0}[kind]
        for table in TABLES:
            assert after[table] <= before[table], (number, table)
            assert len(before[table] - after[table]) == lost * (table == name), (number, table)
        if name == "free" or (name, kind) == ("results", "overflow"):
            continue  # May go unnoticed until the result is read.
        told = f"{name} {lost}" if name in TABLES and lost else "none"
        if name == "events" and kind != "overflow":
            told = "events (number unknown)"
        assert f"Lost: {told}." in caplog.text


def test_rows_in_the_log_of_a_killed_server_are_recovered(tmp_path, finished):
    copy = tmp_path / "copy.db"
    with filled(tmp_path / "jobs.db", finished, 4) as store:
        before = rows_of(store.db)
        copy.write_bytes(bytes(2 * PAGE) + store.path.read_bytes()[2 * PAGE :])
        shutil.copy(f"{store.path}-wal", f"{copy}-wal")
    # Another connection keeps SQLite from moving the log into the file.
    with closing(sqlite3.connect(copy)) as other:
        other.execute("SELECT * FROM sqlite_master").fetchall()
        store = store_at(copy)
        with store.writing("test"):
            assert rows_of(store.db) == before
    assert Path(f"{copy}.damaged").exists()


@repeated("name", ["jobs_by_state", "jobs", "events", "requests", "results"], quick=(1, 4))
def test_a_job_outlives_the_loss_of_any_one_of_its_rows(tmp_path, finished, name):
    folder, job = finished
    wipe_root(Path(shutil.copy(folder / "jobs.db", tmp_path)), name)
    with served(tmp_path) as client:
        assert [each["pinned"] for each in client.get("/v1/solves").json()] == [True]
        assert client.ended(job)["status"] == "optimal"
        for part in ("request", "result"):
            assert client.get(f"{job}/{part}").status_code == (410 if name == f"{part}s" else 200)


def test_a_garbled_job_is_restored(tmp_path, finished):
    folder, job = finished
    with closing(sqlite3.connect(shutil.copy(folder / "jobs.db", tmp_path))) as db, db:
        db.execute("UPDATE jobs SET record = replace(record, 'has_result', 'was_result')")
    with served(tmp_path) as client:
        assert client.get(job).json()["has_result"]


@pytest.mark.exhaustive
def test_a_result_is_held_until_it_can_be_stored(tmp_path, monkeypatch):
    with served(tmp_path) as client:
        jobs = client.service.jobs
        starts = jobs.starts

        def protect(identity):
            with jobs.lock:
                jobs._db.execute("PRAGMA query_only = ON")
            return starts(identity)

        monkeypatch.setattr(jobs, "starts", protect)
        job = client.start(instance=CHAIN)
        eventually(lambda: client.get(job).json()["state"] == "finished")
        result = client.get(f"{job}/result")
        assert result.json()["objective"]["value"] == 5
        for answer in (
            client.post("/v1/solves", json={"instance": CHAIN}),
            client.post("/v1/results", json={"result": result.text}),
            client.post(f"{job}/pin"),
            client.delete(job),
        ):
            assert refused(answer) == (503, "store-unusable")
        health = client.get("/v1/health").json()
        assert (health["running"], health["error"]["code"]) == (0, "store-unusable")
        with jobs.lock:
            jobs._db.execute("PRAGMA query_only = OFF")
        assert client.ended(job)["attempt"] == 1
        assert client.get("/v1/health").json()["error"] is None
        assert client.get(f"{job}/result").text == result.text


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(resource, "prlimit"), reason="needs Linux")
def test_a_server_with_a_full_disk_answers_503_and_recovers_when_space_returns(tmp_path):
    with command(tmp_path) as client:
        study = client.start("studies", study=1, instance=CHAIN, axes={FIRST: [1, 2]})
        client.ended(study)
        job = client.start(instance=hard_project())
        client.first(job, "objective")
        limits = resource.prlimit(client.process.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(client.process.pid, resource.RLIMIT_FSIZE, (40_000, limits[1]))
        assert refused(client.delete(study)) == (503, "store-unusable")
        assert client.post(f"{job}/stop").status_code == 202
        eventually(lambda: client.get(job).json()["has_result"])
        resource.prlimit(client.process.pid, resource.RLIMIT_FSIZE, limits)
        assert client.ended(job)["attempt"] == 1
        assert [x["status"] for x in client.get(f"{study}/table").json()] == ["optimal"] * 2


@pytest.mark.slow
def test_a_study_waits_for_its_store_and_repairs_it(tmp_path, monkeypatch):
    file = tmp_path / "later" / "study.db"
    monkeypatch.setattr(Jobs, "study_file", lambda self, identity: file)
    with served(tmp_path) as client:
        study = client.start("studies", study=1, instance=CHAIN, axes={FIRST: [1, 2]})
        eventually(lambda: client.get("/v1/health").json()["error"])
        file.parent.mkdir()
        assert client.ended(study)["headline"].startswith("Makespan rises from 4 periods")
        assert client.get("/v1/health").json()["error"] is None
        table = client.get(f"{study}/table").json()
        wipe_root(file, "sqlite_autoindex_results_1")
        assert client.get(f"{study}/table").json() == table


def test_a_job_is_on_the_disk_when_it_is_accepted(tmp_path):
    with served(tmp_path) as client, client.service.jobs.lock:
        db = client.service.jobs._db
        assert db.execute("PRAGMA synchronous").fetchone() == (2,)  # FULL
        assert db.execute("PRAGMA fullfsync").fetchone() == (1,)
