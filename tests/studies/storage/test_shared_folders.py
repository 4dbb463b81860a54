"""Stores that are read beside a run, after a crash, without write access, or from a release."""

import gc
import os
import shutil
import sqlite3
import tempfile
from contextlib import closing
from dataclasses import replace

import pytest
from unprivileged import run_python

import planner as pl
from planner.models.base.performance import Figure, Performance
from planner.studies.storage import locks, reader
from planner.studies.storage import store as store_module
from planner.studies.storage.rows import Row
from planner.studies.storage.store import Store

ROW = Row(id="a", problem="dummy", method="sort", seed=0, time_limit=1.0, outcome="answered")
PERFORMANCE = Performance(
    figure=Figure(name="sum", label="sum", value=1.0, unit="1", sense="min"), plan="sorted"
)


@pytest.fixture
def path(tmp_path, monkeypatch):
    """A store with the row `a`; temporary copies go to the folder `copies`."""
    for folder in ("shared", "copies"):
        (tmp_path / folder).mkdir()
    path = tmp_path / "shared" / "store [1]?.db"
    put(path, "a")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "copies"))
    monkeypatch.setattr(reader, "SECONDS_TO_COMMIT", 0.02)
    return path


def put(path, identity, *, with_log=False):
    """Add a row; `with_log` leaves the store in write-ahead mode, as releases up to 0.4.0 did."""
    store = Store(path)
    with store.writing("owner", is_server=with_log):
        store.defer(replace(ROW, id=identity))


def identities(store):
    with store.reading():
        return [name for name in "abc" if store.row(name)]


def contents(folder):
    return {file.name: file.read_bytes() for file in folder.iterdir()}


def journal_mode(path):
    with closing(sqlite3.connect(path)) as db:
        return db.execute("PRAGMA journal_mode").fetchone()[0]


def crashed(path, *, with_log):
    """Return the files of a run that stored `b`, and was killed while it deleted every row."""
    store = Store(path)
    with store.writing("killed", is_server=with_log):
        store.put(replace(ROW, id="b"))
        store.db.execute("PRAGMA cache_size = 1")  # The transaction spills onto the disk.
        store.db.execute("DELETE FROM results")
        store.db.execute("INSERT INTO meta VALUES ('filler', zeroblob(200000))")
        folder = shutil.copytree(path.parent, path.parent.with_name("crashed"))
        store.db.rollback()
    return folder / path.name


@pytest.mark.parametrize("with_log", [False, True])
def test_a_reader_of_a_finished_store_creates_no_file_anywhere(path, tmp_path, with_log):
    put(path, "b", with_log=with_log)
    before, store = contents(path.parent), Store(path)
    with store.reading():
        assert identities(store) == ["a", "b"]
        assert contents(path.parent) == before
        assert not contents(tmp_path / "copies")


@pytest.mark.parametrize("with_log", [False, True])
def test_a_crash_is_read_from_one_copy_and_recovered_by_the_next_run(path, tmp_path, with_log):
    """To a host with local locks, a running writer looks just like this."""
    path = crashed(path, with_log=with_log)
    before, store = contents(path.parent), Store(path)
    assert before[path.name + ("-wal" if with_log else "-journal")]

    assert identities(store) == ["a", "b"]
    (copy,) = (tmp_path / "copies").iterdir()
    assert identities(store) == ["a", "b"]
    assert list((tmp_path / "copies").iterdir()) == [copy]
    assert contents(path.parent) == before

    put(path, "c")
    assert identities(store) == ["a", "b", "c"]
    assert (list(path.parent.iterdir()), journal_mode(path)) == ([path], "delete")
    gc.collect()
    assert not copy.exists()


def test_a_reader_waits_for_a_commit_whose_lock_it_cannot_see(path, tmp_path, monkeypatch):
    path = crashed(path, with_log=False)
    monkeypatch.setattr(reader, "SECONDS_TO_COMMIT", 600)
    monkeypatch.setattr(reader.time, "sleep", lambda seconds: put(path, "c"))
    monkeypatch.setattr(reader, "RecoveredCopy", None)
    assert identities(Store(path)) == ["a", "b", "c"]


def test_a_run_during_the_copy_is_not_missed(path, monkeypatch):
    path = crashed(path, with_log=True)

    def copy_then_run(source, target, real=shutil.copyfile):
        real(source, target)
        monkeypatch.setattr(shutil, "copyfile", real)
        put(path, "c")

    monkeypatch.setattr(shutil, "copyfile", copy_then_run)
    os.utime(path, (0, 0))  # The file system's clock may not advance within this test.
    assert identities(Store(path)) == ["a", "b", "c"]


@pytest.mark.parametrize("with_log", [False, True])
def test_an_open_reader_follows_a_run(path, with_log):
    put(path, "a", with_log=with_log)
    os.utime(path, (0, 0))
    store = Store(path)
    with store.reading():
        assert identities(store) == ["a"]
        put(path, "b")
        assert identities(store) == ["a", "b"]


def test_rows_are_committed_in_batches(path, monkeypatch):
    monkeypatch.setattr(store_module, "COMMIT_INTERVAL", 600)
    writer = Store(path)
    with writer.writing("owner"):
        for identity in "bc":
            writer.defer(replace(ROW, id=identity))
            writer.commit_if_due()
        assert identities(writer) == ["a", "b", "c"]
        assert identities(Store(path)) == ["a", "b"]
    assert identities(Store(path)) == ["a", "b", "c"]


def test_a_batch_waits_for_a_slow_reader(path, monkeypatch):
    monkeypatch.setattr(store_module, "COMMIT_INTERVAL", 0)
    writer = Store(path)
    with writer.writing("owner"), closing(sqlite3.connect(path)) as slow:
        slow.execute("BEGIN")
        slow.execute("SELECT * FROM results").fetchall()
        writer.defer(replace(ROW, id="b"))
        writer.commit_if_due()
        assert identities(Store(path)) == ["a"]
        assert writer.db.execute("PRAGMA busy_timeout").fetchone() == (1000 * reader.LOCK_TIMEOUT,)
        slow.rollback()
        writer.commit_if_due()
        assert identities(Store(path)) == ["a", "b"]


def test_a_batch_that_cannot_be_written_ends_the_run(path):
    writer = Store(path)
    with writer.writing("owner"):
        writer.db.execute("PRAGMA query_only = ON")
        writer.defer(replace(ROW, id="b"))
        with pytest.raises(sqlite3.OperationalError, match="readonly"):
            writer.commit_if_due()
        writer.db.execute("PRAGMA query_only = OFF")


def is_performance_kept(path):
    store = Store(path)
    store.keep_performance(ROW, PERFORMANCE)
    with store.reading():
        return store.row("a").performance == PERFORMANCE


@pytest.mark.parametrize("is_linked", [False, True])
def test_a_reader_adds_baselines_only_while_no_run_has_a_lock_file(path, tmp_path, is_linked):
    link = tmp_path / "link.db"
    link.symlink_to(path)
    with Store(path).writing("owner"):
        assert not is_performance_kept(link if is_linked else path)
    assert is_performance_kept(link if is_linked else path)


def test_a_reader_adds_baselines_to_a_released_store_if_it_may(path, monkeypatch):
    put(path, "a", with_log=True)
    with monkeypatch.context() as patch:
        patch.setattr(os, "access", lambda file, mode: False)
        assert not is_performance_kept(path)
    assert is_performance_kept(path)
    assert journal_mode(path) == "delete"


def test_a_run_removes_only_the_lock_files_of_killed_runs(path):
    path.with_name(f".{path.name}.killed.lock").touch()
    with Store(path).writing("first"), Store(path).writing("second"):
        assert locks.holders(path) == {"first", "second"}


def test_a_store_without_tables_is_empty(path):
    path.write_bytes(b"")
    assert identities(Store(path)) == []


def test_another_file_is_refused_under_its_own_name(path):
    path.write_text("notes")
    with pytest.raises(pl.InputError, match=r"shared.store.*db` is not a result store"):
        identities(Store(path))


@pytest.mark.exhaustive
def test_a_study_opens_from_a_read_only_folder(write, tmp_path):
    study = write([5, 7])
    pl.study(study).run(1)
    code = "from planner.cli.main import main; main()"
    tmp_path.chmod(0o555)
    try:
        assert "57" in run_python(code, "study", "show", study)
    finally:
        tmp_path.chmod(0o755)
