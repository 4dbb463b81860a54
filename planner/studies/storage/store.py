"""The store: one SQLite file with a row for each case, which survives any end of the process.

A *case* is one solve of a study. The key of its row is its *identity*, a digest of the instance and
the solver settings. Each row ends with a digest of its columns, which reveals damage.

A study's store has a rollback journal, because a write-ahead log needs memory that all its users
share, which hosts on a network disk do not have. Commits are then slow, so rows are deferred and
committed in batches. Readers write only *amendments*, and only while no study is running: these add
to an existing row the comparison of its plan with baselines, which is computed on demand.
"""

import json
import math
import os
import sqlite3
import threading
import time
import weakref
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from pydantic_core import from_json, to_json

from planner.models.base.performance import Performance
from planner.results.version import is_earlier
from planner.studies.storage import database, locks
from planner.studies.storage.database import as_input_error
from planner.studies.storage.reader import LOCK_TIMEOUT, Reader, RecoveredCopy, connect
from planner.studies.storage.rows import Row
from planner.studies.storage.salvage import salvage
from planner.studies.storage.schema import (
    CHECKS,
    COLUMNS,
    RESULT_CHECK,
    SCHEMA,
    decode,
    encode,
    row_digest,
)

INPUT_ERRORS = {
    "store-busy": (
        "Another process is running the same study on this store.",
        "`planner study run` in two terminals",
        "Wait for it; `planner study show` works meanwhile.",
    ),
}

COMMIT_INTERVAL = 0.25
"""Seconds between two batches of rows, and for which a batch waits for another process's lock."""

_PLACEHOLDERS = ", ".join("?" * (len(COLUMNS) + 1))  # The last is for the digest.
_PUT = f"INSERT OR REPLACE INTO results VALUES ({_PLACEHOLDERS})"
_AMEND = "UPDATE results SET metrics = :metrics, sha256 = :new WHERE id = :id AND sha256 = :old"
"""Matching the old digest leaves a row alone that another process has replaced in the meantime."""


class Store:
    """Rows by the identity of their case, in a file or (without a path) in memory.

    It is open within `writing` and `reading`, which both raise `InputError`. Any number of threads
    may read at once. `schema` creates further tables, and `checks` has the SQL condition that an
    intact row of each meets; a repair keeps those rows.
    """

    def __init__(
        self, path: Path | None, schema: str = "", checks: Mapping[str, str] | None = None
    ) -> None:
        self.path = None if path is None else path.absolute()
        self._schema = SCHEMA + schema
        self._checks = {**(checks or {}), **CHECKS}
        self._readers: dict[int, Reader | sqlite3.Connection] = {}
        """The connection of each thread that is within `reading`."""
        self._copy: RecoveredCopy | None = None
        """A temporary copy of the file with its pending journal or log applied, kept for reuse."""
        self._is_writable = path is None
        self._deferred: dict[str, tuple[Any, ...]] = {}
        """The values of rows that await the next commit, by identity."""
        self._amendments: list[dict[str, str]] = []
        """The parameters of `_AMEND` for each amendment that awaits the next commit."""
        self._committed_at = -math.inf
        if path is None:
            self.db = self._create(":memory:")
            """The writer's connection."""
            weakref.finalize(self, self.db.close)

    @contextmanager
    def writing(self, who: str, *, is_server: bool = False) -> Iterator[None]:
        """Open the store for writing, after creating or repairing it if need be.

        `who` names a lock, which only one process can hold; writers with different names can share
        the file. A server has one host and commits each change, so it uses a write-ahead log.
        """
        with as_input_error(sqlite3.DatabaseError, self.path), ExitStack() as stack:
            if self.path is not None:
                with as_input_error(OSError, self.path):
                    self._open_writer(self.path, who, stack, is_server=is_server)
                self._is_writable = True
                stack.callback(setattr, self, "_is_writable", False)
            stack.callback(self.commit)  # Callbacks run in reverse order, so this one runs first.
            yield

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Open the store for reading, also while another process writes; a missing one is empty."""
        thread = threading.get_ident()
        with as_input_error(sqlite3.DatabaseError, self.path), ExitStack() as stack:
            has_connection = self._is_writable or thread in self._readers
            if self.path is None:
                stack.callback(self.commit)
            elif not has_connection:
                stack.callback(self.commit)  # It writes the amendments, after the reader is closed.
                with as_input_error(OSError, self.path):
                    database.refuse_foreign_file(self.path)
                    self._readers[thread] = self._open_reader(self.path, stack)
                stack.callback(self._readers.pop, thread)
                database.check_format(self._readers[thread], self.path)
            yield

    def row(self, identity: str, *, with_document: bool = False) -> Row | None:
        """Return the row of a case; `None` if there is none, or it is damaged.

        A row's `document` is the whole result as compressed JSON, and is left out by default.
        """
        values = self._values(identity)
        if values is None:
            return None
        if not with_document:
            values["document"] = None
        return decode(values)

    def document(self, identity: str) -> bytes | None:
        """Return the packed result of a case, where that is kept."""
        row = self.row(identity, with_document=True)
        return None if row is None else row.document

    def put(self, row: Row) -> None:
        """Store a row, in a transaction of its own."""
        with self.db:
            self.db.execute(_PUT, encode(row))

    def defer(self, row: Row) -> None:
        """Store a row with the next commit; `row` returns it from now on."""
        self._deferred[row.id] = encode(row)

    def keep_performance(self, row: Row, performance: Performance) -> None:
        """Amend a row with `performance`, the plan's metrics beside those of its baselines.

        Nothing is written if the store is read-only, or the case has been solved again since. Nor
        does the row of an earlier release get today's figures.
        """
        if is_earlier(row.version):
            return
        with self.reading():
            values = self._values(row.id)
            if values is None or values["finished_at"] != row.finished_at:
                return

            old_digest = row_digest(list(values.values()))
            metrics = from_json(values["metrics"]) | {"performance": performance}
            values["metrics"] = to_json(metrics).decode()
            new_digest = row_digest(list(values.values()))
            self._amendments.append(
                {"id": row.id, "metrics": values["metrics"], "old": old_digest, "new": new_digest}
            )
            self.commit_if_due()

    def commit_if_due(self) -> None:
        """Try to commit, at most once in a `COMMIT_INTERVAL`."""
        if time.monotonic() >= self._committed_at + COMMIT_INTERVAL:
            self.try_commit()

    def try_commit(self) -> None:
        """Commit, unless another process holds a lock; the rows then wait for the next commit."""
        try:
            self.commit(timeout=COMMIT_INTERVAL)
        except sqlite3.OperationalError as error:
            if not database.is_busy(error):
                raise

    def commit(self, timeout: float = LOCK_TIMEOUT) -> None:
        """Write the deferred rows and the amendments in one transaction."""
        if not (self._deferred or self._amendments):
            return
        try:
            if self._is_writable:
                self._write(self.db, timeout)
            else:
                self._amend_as_reader()
        finally:
            self._committed_at = time.monotonic()

    def register(
        self,
        study: str,
        sidecars: Sequence[Mapping[str, str]],
        identities: Sequence[tuple[str, str | None]],
        labels: Iterable[Mapping[str, str]],
    ) -> None:
        """Keep the cases of a study, so that later runs need not load their instances.

        `sidecars` has the digests of the data files of each of its instances. For each case,
        `identities` has its identity and the key that it shares with cases equal up to names.
        """
        cases = zip(identities, labels, strict=True)
        rows = (
            (study, number, identity, key, json.dumps(case_labels))
            for number, ((identity, key), case_labels) in enumerate(cases)
        )
        with self.db:
            self.db.execute("REPLACE INTO studies VALUES (?, ?)", (study, json.dumps(sidecars)))
            self.db.executemany("REPLACE INTO cases VALUES (?, ?, ?, ?, ?)", rows)

    def registered(self, study: str) -> tuple[list[dict[str, str]], list[tuple[str, str | None]]]:
        """Return the `sidecars` and `identities` given to `register`; empty lists without any."""
        found = self._select("SELECT sidecars FROM studies WHERE study = ?", (study,))
        if not found:
            return [], []
        ((sidecars,),) = found
        query = "SELECT id, key FROM cases WHERE study = ? ORDER BY number"
        return json.loads(sidecars), self._select(query, (study,))

    def versions(self) -> list[str]:
        """Return the versions of the planner that have stored rows, the latest first."""
        query = "SELECT version FROM results GROUP BY version ORDER BY max(finished_at) DESC"
        return [str(version) for (version,) in self._select(query)]

    def copy_to(self, path: Path) -> None:
        """Write a new store, without the cases that a crash or lack of memory left unanswered."""
        with self.reading():
            self._select("VACUUM INTO ?", (str(path),))
        with as_input_error(sqlite3.DatabaseError, path), closing(self._create(path)) as db, db:
            db.execute("DELETE FROM results WHERE outcome IN ('crashed', 'memory')")

    def _select(self, query: str, values: Sequence[object] = ()) -> list[Any]:
        """Query through the calling thread's reader within `reading`, or else as the writer."""
        source = self._readers.get(threading.get_ident()) or self.db
        with as_input_error(OSError, self.path):
            return list(source.execute(query, values))

    def _open_writer(self, path: Path, who: str, stack: ExitStack, *, is_server: bool) -> None:
        """Take the lock of `who` and connect; `stack` releases both."""
        database.refuse_foreign_file(path)
        # Only one process at a time may check and repair the file.
        with locks.locked(path, locks.OPENING, wait=True):
            locks.remove_stale(path)
            stack.enter_context(locks.locked(path, who))
            if not database.is_intact(path, self._checks):
                # Only a repair checks the digest of every result, as that reads the whole file.
                salvage(path.resolve(), self._create, self._checks | RESULT_CHECK)
            self.db = stack.enter_context(closing(self._create(path)))
            database.set_journal(self.db, is_server=is_server)

    def _open_reader(self, path: Path, stack: ExitStack) -> Reader | sqlite3.Connection:
        """Connect to the file, or to an empty store in memory if the file has no tables yet."""
        if path.exists():
            reader = stack.enter_context(closing(Reader(path, self._copy)))
            has_tables = reader.execute("SELECT 1 FROM sqlite_master")
            self._copy = reader.copy
            if has_tables:
                return reader
        return stack.enter_context(closing(self._create(":memory:")))

    def _values(self, identity: str) -> dict[str, Any] | None:
        """Return the columns of a row by name; `None` if there is none, or its digest is wrong."""
        if identity in self._deferred:
            found = [self._deferred[identity]]
        else:
            found = self._select("SELECT * FROM results WHERE id = ?", (identity,))
        for *values, digest in found:
            if row_digest(values) == digest:
                return dict(zip(COLUMNS, values, strict=True))
        return None

    def _write(self, db: sqlite3.Connection, timeout: float) -> None:
        database.set_timeout(db, timeout)
        try:
            with db:
                db.executemany(_PUT, self._deferred.values())
                db.executemany(_AMEND, self._amendments)
        finally:
            database.set_timeout(db, LOCK_TIMEOUT)
        self._deferred = {}
        self._amendments = []

    def _amend_as_reader(self) -> None:
        """Write the amendments if that is safe; they can be computed again."""
        assert self.path is not None
        # Do not write during a run. Runs are detected by their lock files (`holders`), because
        # SQLite's own locks may be invisible from another host.
        if os.access(self.path, os.W_OK) and not locks.holders(self.path):
            with suppress(sqlite3.OperationalError), closing(connect(self.path, "mode=rw")) as db:
                database.set_timeout(db, COMMIT_INTERVAL)
                # A file from an older release may have a write-ahead log; switch to the journal.
                db.execute("PRAGMA journal_mode = DELETE")
                self._write(db, COMMIT_INTERVAL)
        self._amendments = []

    def _create(self, path: Path | str) -> sqlite3.Connection:
        return database.create(path, self._schema)
