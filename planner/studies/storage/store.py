"""The store: one SQLite file with a row for each case, which survives any end of the process.

A study's store has a rollback journal, because a write-ahead log needs memory that all its users
share, which hosts on a network disk do not have. Commits are then slow, so rows go in batches.
"""

import hashlib
import json
import math
import os
import sqlite3
import threading
import time
import weakref
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import fields
from pathlib import Path
from typing import Any

from pydantic_core import from_json, to_json

from planner.models.base.errors import refuse
from planner.models.base.evaluation import PlanWarning
from planner.models.base.performance import Performance
from planner.studies.storage import locks
from planner.studies.storage.reader import (
    LOCK_TIMEOUT,
    Reader,
    RecoveredCopy,
    connect,
    lenient_text,
)
from planner.studies.storage.rows import Row, Running
from planner.studies.storage.salvage import salvage

INPUT_ERRORS = {
    "store-busy": (
        "Another process is running the same study on this store.",
        "`planner study run` in two terminals",
        "Wait for it; `planner study show` works meanwhile.",
    ),
    "store-format": (
        "The file is not a result store, or was written by a newer version.",
        "`--store notes.txt`",
        "Name another file, or upgrade topoplan.",
    ),
    "store-unusable": (
        "The store cannot be written, locked or read (HTTP 503 from a server).",
        "a full disk, a disk without file locks",
        "Use a disk with free space and file locks; `planner study run` repairs a damaged store.",
    ),
}

FORMAT = 1
COMMIT_INTERVAL = 0.25
"""Seconds between two batches of rows, and for which a batch waits for another process's lock."""

_MARK = b"topo"
"""SQLite's application id, in bytes 68 to 71 of the file."""
# Format 1 has no columns for these fields: they are kept in the JSON of the metrics.
_IN_METRICS = ("warnings", "performance", "running")
_COLUMNS = tuple(each.name for each in fields(Row) if each.name not in _IN_METRICS)
# Columns have no types, so that SQLite returns every value as it was given and digests agree.
_SCHEMA = f"""
BEGIN IMMEDIATE;
PRAGMA application_id = {int.from_bytes(_MARK)};
CREATE TABLE IF NOT EXISTS meta(key PRIMARY KEY, value);
INSERT OR IGNORE INTO meta VALUES ('format', {FORMAT});
CREATE TABLE IF NOT EXISTS results({", ".join(_COLUMNS)}, sha256, PRIMARY KEY(id));
CREATE TABLE IF NOT EXISTS studies(study PRIMARY KEY, sidecars);
CREATE TABLE IF NOT EXISTS cases(study, number, id, key, labels, PRIMARY KEY(study, number));
COMMIT;
"""
_MARKS = ", ".join("?" * (len(_COLUMNS) + 1))
_PUT = f"INSERT OR REPLACE INTO results VALUES ({_MARKS})"
_AMEND = "UPDATE results SET metrics = ?, sha256 = ? WHERE id = ? AND sha256 = ?"
_CHECKS = {"studies": "is_json(sidecars)", "cases": "is_json(labels)"}
# Not checked on opening, where it would hash the whole file: `row` checks each result it reads.
_RESULT_CHECK = {"results": f"sha256 = digest({', '.join(_COLUMNS)})"}
_OTHER_DISK = "Use --store to put the store on a disk with free space and file locks."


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
        self._schema = _SCHEMA + schema
        self._checks = {**(checks or {}), **_CHECKS}
        self._readers: dict[int, Reader | sqlite3.Connection] = {}
        self._copy: RecoveredCopy | None = None
        self._is_writable = path is None
        self._deferred: dict[str, tuple[Any, ...]] = {}
        """The values of rows that await the next commit, by identity."""
        self._amendments: list[tuple[Any, ...]] = []
        """The same for the parameters of `_AMEND`."""
        self._committed_at = -math.inf
        if path is None:
            self.db = self._create(":memory:")
            """The writer's connection."""
            weakref.finalize(self, self.db.close)

    @contextmanager
    def writing(self, who: str, *, is_server: bool = False) -> Iterator[None]:
        """Open the store, made or repaired if need be; no other process can as the same `who`.

        A server's store has one host and commits each change, so it uses a write-ahead log.
        """
        with self._errors(sqlite3.DatabaseError), ExitStack() as stack:
            if self.path is not None:
                with self._errors(OSError):
                    self._check_head(self.path)
                    with locks.locked(self.path, locks.OPENING, wait=True):
                        locks.remove_stale(self.path)
                        stack.enter_context(locks.locked(self.path, who))
                        if not self._is_intact(self.path):
                            salvage(self.path.resolve(), self._create, self._checks | _RESULT_CHECK)
                        self.db = stack.enter_context(closing(self._create(self.path)))
                        _set_journal(self.db, is_server=is_server)
                self._is_writable = True
                stack.callback(setattr, self, "_is_writable", False)
            stack.callback(self.commit)
            yield

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Open the store beside any writer; one that is not there is empty."""
        thread = threading.get_ident()
        with self._errors(sqlite3.DatabaseError), ExitStack() as stack:
            if self.path is None:
                stack.callback(self.commit)
            elif not self._is_writable and thread not in self._readers:
                stack.callback(self.commit)
                with self._errors(OSError):
                    self._check_head(self.path)
                    self._readers[thread] = self._open_reader(self.path, stack)
                stack.callback(self._readers.pop, thread)
                self._check_format(self._readers[thread])
            yield

    def row(self, identity: str, *, with_document: bool = False) -> Row | None:
        """Return the row of a case; `None` where there is none, or its digest does not hold."""
        values = self._values(identity)
        if values is None:
            return None
        values["verified"] = bool(values["verified"])
        values["metrics"] = from_json(values["metrics"])
        warnings = values["metrics"].pop("warnings", None)
        values["warnings"] = (
            None if warnings is None else tuple(map(PlanWarning.model_validate, warnings))
        )
        if performance := values["metrics"].pop("performance", None):
            values["performance"] = Performance.model_validate(performance)
        if running := values["metrics"].pop("running", None):
            values["running"] = Running(**running)
        return Row(**values if with_document else values | {"document": None})

    def document(self, identity: str) -> bytes | None:
        """Return the packed result of a case, where that is kept."""
        row = self.row(identity, with_document=True)
        return None if row is None else row.document

    def put(self, row: Row) -> None:
        """Store a row, in a transaction of its own."""
        with self.db:
            self.db.execute(_PUT, _encoded(row))

    def defer(self, row: Row) -> None:
        """Store a row with the next commit; `row` returns it from now on."""
        self._deferred[row.id] = _encoded(row)

    def keep_performance(self, row: Row, performance: Performance) -> None:
        """Add to a row, unless the store is read-only or the case has been solved again since."""
        with self.reading():
            values = self._values(row.id)
            if values is None or values["finished_at"] != row.finished_at:
                return
            old_digest = _digest(list(values.values()))
            metrics = from_json(values["metrics"]) | {"performance": performance}
            values["metrics"] = to_json(metrics).decode()
            new_digest = _digest(list(values.values()))
            self._amendments.append((values["metrics"], new_digest, row.id, old_digest))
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
            if not _is_busy(error):
                raise

    def commit(self, timeout: float = LOCK_TIMEOUT) -> None:
        """Write the deferred rows and the added performances in one transaction."""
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
        """Keep the cases of a study, so that later runs need not load their instances."""
        rows = (
            (study, number, *identity, json.dumps(own))
            for number, (identity, own) in enumerate(zip(identities, labels, strict=True))
        )
        with self.db:
            self.db.execute("REPLACE INTO studies VALUES (?, ?)", (study, json.dumps(sidecars)))
            self.db.executemany("REPLACE INTO cases VALUES (?, ?, ?, ?, ?)", rows)

    def registered(self, study: str) -> tuple[list[dict[str, str]], list[tuple[str, str | None]]]:
        """Return the side-cars and identities that `register` was given; none if it was not."""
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

    def _select(self, query: str, values: Sequence[object] = ()) -> list[Any]:
        """Query through the calling thread's reader within `reading`, or else as the writer."""
        source = self._readers.get(threading.get_ident()) or self.db
        with self._errors(OSError):
            return list(source.execute(query, values))

    def _open_reader(self, path: Path, stack: ExitStack) -> Reader | sqlite3.Connection:
        if path.exists():
            reader = stack.enter_context(closing(Reader(path, self._copy)))
            has_tables = reader.execute("SELECT 1 FROM sqlite_master")
            self._copy = reader.copy
            if has_tables:
                return reader
        return stack.enter_context(closing(self._create(":memory:")))

    def _values(self, identity: str) -> dict[str, Any] | None:
        """Return the columns of a row whose digest holds."""
        if identity in self._deferred:
            found = [self._deferred[identity]]
        else:
            found = self._select("SELECT * FROM results WHERE id = ?", (identity,))
        for *values, digest in found:
            if _digest(values) == digest:
                return dict(zip(_COLUMNS, values, strict=True))
        return None

    def _write(self, db: sqlite3.Connection, timeout: float) -> None:
        _set_timeout(db, timeout)
        try:
            with db:
                db.executemany(_PUT, self._deferred.values())
                db.executemany(_AMEND, self._amendments)
        finally:
            _set_timeout(db, LOCK_TIMEOUT)
        self._deferred, self._amendments = {}, []

    def _amend_as_reader(self) -> None:
        """Write the added performances if that is safe; they can be computed again."""
        assert self.path is not None
        # Where locks are local to each host, only its lock file shows that a run is writing.
        if os.access(self.path, os.W_OK) and not locks.holders(self.path):
            with suppress(sqlite3.OperationalError), closing(connect(self.path, "mode=rw")) as db:
                _set_timeout(db, COMMIT_INTERVAL)
                db.execute("PRAGMA journal_mode = DELETE")  # An earlier release may have made it.
                self._write(db, COMMIT_INTERVAL)
        self._amendments = []

    def _check_head(self, path: Path) -> None:
        """Refuse a file that is somebody else's."""
        if not path.exists() or (path.is_file() and not path.stat().st_size):
            return
        # Closing a file of our own would drop the locks of every connection of this process.
        with suppress(sqlite3.DatabaseError), closing(connect(path, "immutable=1")) as db:
            if db.execute("PRAGMA application_id").fetchone()[0] == int.from_bytes(_MARK):
                return
        with path.open("rb") as file:
            head = file.read(100)
        if head[68:72] != _MARK and (any(head) or not path.is_file()):
            message = f"`{self.path}` is not a result store"
            raise refuse("store-format", message, "Name another file.")

    def _check_format(self, db: Reader | sqlite3.Connection) -> None:
        if list(db.execute("SELECT 1 FROM sqlite_master WHERE name = 'meta'")):
            query = "SELECT value FROM meta WHERE key = 'format' AND value != ?"
            for (found,) in list(db.execute(query, (FORMAT,))):
                message = f"`{self.path}` has format {found}, and this planner reads {FORMAT}"
                raise refuse("store-format", message, "Upgrade topoplan, or name another store.")

    def _create(self, path: Path | str) -> sqlite3.Connection:
        """Connect, and create the tables that are missing."""
        db = _connect(path)
        try:
            db.executescript(self._schema)
        except sqlite3.Error:
            db.close()
            raise
        return db

    def _is_intact(self, path: Path) -> bool:
        try:
            with closing(_connect(path)) as db:
                self._check_format(db)  # A repair would drop the rows of a newer format.
                if db.execute("PRAGMA integrity_check").fetchall() != [("ok",)]:
                    return False
                # SQLite checks its own structure, but not the content of long values.
                tables = {name for (name,) in db.execute("SELECT name FROM sqlite_master")}
                return not any(
                    db.execute(f"SELECT 1 FROM {table} WHERE NOT ({check})").fetchone()
                    for table, check in self._checks.items()
                    if table in tables
                )
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_ERROR:
                raise  # Locked or out of reach, which is no damage.
            return False
        except (sqlite3.DatabaseError, UnicodeDecodeError):  # A message may quote damaged text.
            return False

    @contextmanager
    def _errors(self, kind: type[Exception]) -> Iterator[None]:
        try:
            yield
        except kind as error:
            is_damaged = type(error) is sqlite3.DatabaseError
            fix = "Run the study again; intact results are kept." if is_damaged else _OTHER_DISK
            if _is_busy(error):
                fix = "Close the program that has it open."
            fix = "Create its folder first." if isinstance(error, FileNotFoundError) else fix
            message = f"`{self.path}` cannot be used: {getattr(error, 'strerror', None) or error}"
            raise refuse("store-unusable", message, fix) from error


def _connect(path: Path | str) -> sqlite3.Connection:
    # Threads share the connection of a store in memory, and must not share its statements.
    cached = 0 if path == ":memory:" else 128
    db = sqlite3.connect(
        path,
        timeout=LOCK_TIMEOUT,
        isolation_level="EXCLUSIVE",
        check_same_thread=False,
        cached_statements=cached,
    )
    db.text_factory = lenient_text
    db.create_function("digest", len(_COLUMNS), lambda *values: _digest(values))
    db.create_function("is_json", 1, _is_json)
    return db


def _set_journal(db: sqlite3.Connection, *, is_server: bool) -> None:
    """Set the journal mode; leaving that of a write-ahead log moves the log into the file."""
    mode = "wal" if is_server else "delete"
    if db.execute(f"PRAGMA journal_mode = {mode}").fetchone() != (mode,):
        raise OSError(f"its file system does not support SQLite's journal mode `{mode}`")
    db.execute("PRAGMA synchronous = FULL")
    # On macOS, a plain fsync leaves the data in the drive's cache.
    db.execute(f"PRAGMA fullfsync = {is_server}")


def _set_timeout(db: sqlite3.Connection, seconds: float) -> None:
    db.execute(f"PRAGMA busy_timeout = {1000 * seconds:.0f}")


def _is_busy(error: Exception) -> bool:
    return getattr(error, "sqlite_errorname", "").startswith("SQLITE_BUSY")


def _encoded(row: Row) -> tuple[Any, ...]:
    """Return the parameters of `_PUT`."""
    values = {name: getattr(row, name) for name in _COLUMNS}
    values["verified"] = int(row.verified)
    beside = {name: getattr(row, name) for name in _IN_METRICS}
    values["metrics"] = to_json({**row.metrics, **beside}).decode()
    listed = list(values.values())
    return *listed, _digest(listed)


def _is_json(value: Any) -> bool:
    try:
        from_json(value)
    except (TypeError, ValueError):
        return False
    return True


def _digest(values: Sequence[Any]) -> str:
    *figures, document = values
    content = document if isinstance(document, bytes) else b""
    return hashlib.sha256(json.dumps(figures, default=repr).encode() + content).hexdigest()
