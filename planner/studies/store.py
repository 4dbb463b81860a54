"""The store: one SQLite file with a row for each case, which survives any end of the process."""

import hashlib
import itertools
import json
import logging
import os
import socket
import sqlite3
import weakref
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import fields
from pathlib import Path
from typing import Any

from pydantic_core import from_json, to_json

from planner.models.base.errors import refuse
from planner.models.base.evaluation import PlanWarning
from planner.studies.rows import Row

FAULTS = {
    "store-busy": (
        "Another process runs the same study on this store.",
        "`planner study run` in two terminals",
        "Wait for it; `planner study show` works meanwhile.",
    ),
    "store-format": (
        "The file is no store, or one of a newer planner.",
        "`--store notes.txt`",
        "Name another file, or upgrade topoplan.",
    ),
    "store-unusable": (
        "The store cannot be written, locked or read.",
        "a network disk",
        "Put the store on a local disk; `planner study run` repairs a damaged one.",
    ),
}

log = logging.getLogger(__name__)

FORMAT = 1

_MARK = b"topo"
"""SQLite's application id, in bytes 68 to 71 of the file."""
# Format 1 has no column for warnings: they are kept in the JSON of the metrics.
_COLUMNS = tuple(each.name for each in fields(Row) if each.name != "warnings")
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
_LOCAL = "Put the store on a local disk that has room, with --store."


class Store:
    """Rows by the identity of their case, in a file or (without a path) in memory.

    It is open within `writing` and `reading`, for one thread. Both raise `InputError`.
    """

    def __init__(self, path: Path | None) -> None:
        self.path = None if path is None else path.absolute()
        if path is None:
            self.db = _connect(":memory:")
            self.db.executescript(_SCHEMA)
            weakref.finalize(self, self.db.close)

    @contextmanager
    def writing(self, who: str) -> Iterator[None]:
        """Open the store, made or repaired if need be; no other process can as the same `who`."""
        with self._errors(sqlite3.DatabaseError), ExitStack() as stack:
            if self.path is not None:
                with self._errors(OSError):
                    self._check_head(self.path)
                    stack.enter_context(_locked(self.path, who))
                    with _locked(self.path, "opening", wait=True):
                        if not _is_intact(self.path):
                            _salvage(self.path)
                        self.db = stack.enter_context(closing(_connect(self.path)))
                        self._check_format()
                        self.db.executescript(_SCHEMA)
                        if self.db.execute("PRAGMA journal_mode = WAL").fetchone() != ("wal",):
                            raise OSError("its disk keeps no write-ahead log")
                        self.db.execute("PRAGMA synchronous = NORMAL")
            yield

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Open the store beside any writer; one that is not there is empty."""
        with self._errors(sqlite3.DatabaseError), ExitStack() as stack:
            if self.path is not None:
                with self._errors(OSError):
                    is_there = self._check_head(self.path)
                    self.db = _connect(self.path if is_there else ":memory:")
                    stack.callback(self.db.close)
                    if not is_there:
                        self.db.executescript(_SCHEMA)
                    self._check_format()
            yield

    def row(self, identity: str, *, with_document: bool = False) -> Row | None:
        """Return the row of a case; `None` where there is none, or its digest does not hold."""
        found = self.db.execute("SELECT * FROM results WHERE id = ?", (identity,)).fetchone()
        if found is None or _digest(found[:-1]) != found[-1]:
            return None
        values = dict(zip(_COLUMNS, found, strict=False))
        values["verified"] = bool(values["verified"])
        values["metrics"] = from_json(values["metrics"])
        warnings = values["metrics"].pop("warnings", ())
        values["warnings"] = tuple(map(PlanWarning.model_validate, warnings))
        return Row(**values if with_document else values | {"document": None})

    def document(self, identity: str) -> bytes | None:
        """Return the packed result of a case, where that is kept."""
        row = self.row(identity, with_document=True)
        return None if row is None else row.document

    def put(self, row: Row) -> None:
        """Store a row, in a transaction of its own."""
        values = {name: getattr(row, name) for name in _COLUMNS}
        values["verified"] = int(row.verified)
        warnings = {"warnings": row.warnings} if row.warnings else {}
        values["metrics"] = to_json({**row.metrics, **warnings}).decode()
        listed = list(values.values())
        with self.db:
            self.db.execute(_PUT, (*listed, _digest(listed)))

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
        found = self.db.execute("SELECT sidecars FROM studies WHERE study = ?", (study,)).fetchone()
        query = "SELECT id, key FROM cases WHERE study = ? ORDER BY number"
        return (json.loads(found[0]), list(self.db.execute(query, (study,)))) if found else ([], [])

    def versions(self) -> list[str]:
        """Return the versions of the planner that have stored rows, the latest first."""
        query = "SELECT version FROM results GROUP BY version ORDER BY max(finished_at) DESC"
        return [str(version) for (version,) in self.db.execute(query)]

    def _check_head(self, path: Path) -> bool:
        """Return whether the file holds anything; refuse one that is somebody else's."""
        if not path.exists() or (path.is_file() and not path.stat().st_size):
            return False
        # Closing a file of our own would drop the locks of every connection of this process.
        with suppress(sqlite3.DatabaseError), closing(_connect(path)) as db:
            if db.execute("PRAGMA application_id").fetchone()[0] == int.from_bytes(_MARK):
                return True
        with path.open("rb") as file:
            head = file.read(100)
        if head[68:72] != _MARK and (any(head) or not path.is_file()):
            raise refuse("store-format", f"`{path}` is no store of results", "Name another file.")
        return True

    def _check_format(self) -> None:
        if self.db.execute("SELECT 1 FROM sqlite_master WHERE name = 'meta'").fetchone():
            (found,) = self.db.execute("SELECT value FROM meta WHERE key = 'format'").fetchone()
            if found != FORMAT:
                message = f"`{self.path}` has format {found}, and this planner reads {FORMAT}"
                raise refuse("store-format", message, "Upgrade topoplan, or name another store.")

    @contextmanager
    def _errors(self, kind: type[Exception]) -> Iterator[None]:
        try:
            yield
        except kind as error:
            is_damaged = type(error) is sqlite3.DatabaseError
            fix = "Run the study again: that keeps what is intact." if is_damaged else _LOCAL
            fix = "Make its folder first." if isinstance(error, FileNotFoundError) else fix
            message = f"`{self.path}` cannot be used: {getattr(error, 'strerror', None) or error}"
            raise refuse("store-unusable", message, fix) from error


def _connect(path: Path | str) -> sqlite3.Connection:
    db = sqlite3.connect(path, timeout=30, isolation_level="IMMEDIATE", check_same_thread=False)
    db.text_factory = lambda raw: raw.decode(errors="replace")  # Damage fails the digest instead.
    return db


def _digest(values: Sequence[Any]) -> str:
    *figures, document = values
    content = document if isinstance(document, bytes) else b""
    return hashlib.sha256(json.dumps(figures, default=repr).encode() + content).hexdigest()


@contextmanager
def _locked(store: Path, who: str, *, wait: bool = False) -> Iterator[None]:
    """Hold a lock of the kernel, which any death frees, on a file that goes with it."""
    import fcntl

    path = store.with_name(f".{store.name}.{who[:16]}.lock")
    while True:
        with path.open("a+", encoding="utf-8") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
            except BlockingIOError:
                file.seek(0)
                message = f"{file.read() or 'another process'} is doing the same on `{store}`"
                raise refuse("store-busy", message, "Wait for it, or end it.") from None
            if not os.fstat(file.fileno()).st_nlink:
                continue  # Its last holder has removed it in between.
            file.truncate(0)
            file.write(f"process {os.getpid()} on {socket.gethostname()}")
            file.flush()
            try:
                yield
            finally:
                path.unlink(missing_ok=True)
            return


def _is_intact(path: Path) -> bool:
    try:
        with closing(_connect(path)) as db:
            return bool(db.execute("PRAGMA quick_check").fetchall() == [("ok",)])
    except sqlite3.OperationalError:  # Locked or out of reach, which is no damage.
        raise
    except sqlite3.DatabaseError:
        return False


def _salvage(path: Path) -> None:
    """Move the rows whose digest holds to a new file; the old one stays as `.damaged`."""
    names = (Path(f"{path}.damaged{count or ''}") for count in itertools.count())
    aside = next(name for name in names if not name.exists())
    for tail in ("", "-wal", "-shm"):
        with suppress(FileNotFoundError):
            Path(f"{path}{tail}").rename(f"{aside}{tail}")
    with closing(_connect(aside)) as old, closing(_connect(path)) as new:
        new.executescript(_SCHEMA)
        # No row is smaller than 256 bytes.
        with new:
            kept = new.executemany(_PUT, _readable(old, aside.stat().st_size // 256)).rowcount
    log.warning("`%s` was damaged and is kept as `%s`; %d results were saved", path, aside, kept)


def _readable(db: sqlite3.Connection, most_misses: int) -> Iterator[Sequence[Any]]:
    """Yield the intact rows, stepping over pages that cannot be read."""
    with suppress(sqlite3.DatabaseError):
        # Lets SQLite open a file that is shorter than its header says.
        db.execute("PRAGMA writable_schema = ON")
    place = 0
    for _ in range(most_misses):
        with suppress(sqlite3.DatabaseError):
            query = "SELECT rowid, * FROM results WHERE rowid > ? LIMIT 1"
            while found := db.execute(query, (place,)).fetchone():
                place = max(place + 1, found[0])
                if _digest(found[1:-1]) == found[-1]:
                    yield found[1:]
            return
        place += 1
