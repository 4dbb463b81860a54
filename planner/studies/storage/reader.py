"""Read-only access to an SQLite file, which neither changes nor creates anything in its folder.

A writer keeps a second file beside the database: a rollback *journal* or a write-ahead *log*. An
ordinary connection that sees no lock takes the writer to be dead, and recovers from that file.
Where locks are local to each host, the writer may be alive, and recovery would damage the database.
So the file is opened in one of three ways:

- read-only, which is the normal case;
- through a temporary copy, in which SQLite does the recovery, if there is a write-ahead log or the
  journal of a killed writer;
- as immutable, if it is in write-ahead mode but has no log. SQLite then ignores any later change,
  so we watch for changes ourselves.
"""

import shutil
import sqlite3
import tempfile
import time
import weakref
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, NamedTuple

LOCK_TIMEOUT = 30.0
"""Seconds for which a statement waits for another process's lock."""
SECONDS_TO_COMMIT = 1.0
"""Seconds that a commit may take. A journal without a lock then counts as a killed writer's."""


class Stamp(NamedTuple):
    """The size and modification time of each of three files; `None` if it is missing or empty."""

    file: tuple[int, int] | None
    log: tuple[int, int] | None
    journal: tuple[int, int] | None


_SUFFIXES = ("", "-wal", "-journal")
"""The endings of these three files, in the order of the fields of `Stamp`."""


class RecoveredCopy:
    """A temporary copy of a database, in which SQLite has applied the log or the journal."""

    def __init__(self, source: Path) -> None:
        self.path = Path(tempfile.mkdtemp(prefix="planner-"), source.name)
        weakref.finalize(self, shutil.rmtree, self.path.parent, ignore_errors=True)
        while True:
            self.stamp = _stamp(source)
            for suffix in _SUFFIXES:
                Path(f"{self.path}{suffix}").unlink(missing_ok=True)
                with suppress(FileNotFoundError):
                    shutil.copyfile(f"{source}{suffix}", f"{self.path}{suffix}")
            # A log may grow during the copy. But if the database itself has changed, the copied
            # files may not fit together, and are copied again.
            if _stamp(source).file == self.stamp.file:
                break

        # Opening the copy and leaving write-ahead mode performs the recovery.
        with closing(sqlite3.connect(self.path)) as db:
            db.execute("PRAGMA journal_mode = DELETE")


class Reader:
    """One thread's connection to a file; `copy` is that of an earlier reader, to be used again.

    Reading from another host was tested only with a process that shares neither memory nor locks
    with the writer. The caches of a network file system may show an old or inconsistent state.
    """

    def __init__(self, path: Path, copy: RecoveredCopy | None) -> None:
        self._path = path.resolve()
        self.copy = copy
        self._open()

    def execute(self, query: str, values: Sequence[object] = ()) -> list[Any]:
        """Return the rows of a query, which is repeated if a writer's commit made it fail."""
        if self._is_immutable and _stamp(self._path) != self._stamp:
            self.close()
            self._open()

        deadline = time.monotonic() + SECONDS_TO_COMMIT
        while True:
            try:
                return self._db.execute(query, values).fetchall()
            except sqlite3.DatabaseError:
                # No writer can be the cause if the files are at rest, or if we read a copy.
                is_at_rest = _stamp(self._path) == self._stamp and not self._stamp.journal
                if is_at_rest or self.copy:
                    raise

            # Poll until the commit ends. If it does not, its writer is taken to be dead.
            time.sleep(SECONDS_TO_COMMIT / 50)
            self.close()
            self._open(must_copy=time.monotonic() > deadline)

    def close(self) -> None:
        """Close the connection."""
        self._db.close()

    def _open(self, *, must_copy: bool = False) -> None:
        self._stamp = _stamp(self._path)
        if self.copy and self.copy.stamp != self._stamp:
            self.copy = None  # It is out of date.
        if not self.copy and (must_copy or self._stamp.log):
            self.copy = RecoveredCopy(self._path)

        # In write-ahead mode, only an immutable connection creates no files beside the database.
        # Users may still have databases in that mode, since releases up to 0.4.0 wrote them so.
        self._is_immutable = not self.copy and _is_in_log_mode(self._path)
        source = self.copy.path if self.copy else self._path
        self._db = connect(source, "immutable=1" if self._is_immutable else "mode=ro")


def connect(path: Path, parameters: str) -> sqlite3.Connection:
    """Connect with the parameters of an SQLite URI."""
    db = sqlite3.connect(f"{path.as_uri()}?{parameters}", uri=True, timeout=LOCK_TIMEOUT)
    db.text_factory = lenient_text
    return db


def lenient_text(raw: bytes) -> str:
    """Decode a stored text, replacing invalid bytes so that one damaged row fails no query."""
    return raw.decode(errors="replace")


def _is_in_log_mode(path: Path) -> bool:
    """Return whether a file is in write-ahead mode, which SQLite refuses to open without locks."""
    # Reading the header ourselves would drop this process's locks when we close the file.
    try:
        with closing(connect(path, "mode=ro&nolock=1")) as db:
            db.execute("PRAGMA schema_version")
    except sqlite3.DatabaseError as error:
        return error.sqlite_errorcode == sqlite3.SQLITE_CANTOPEN
    return False


def _stamp(path: Path) -> Stamp:
    return Stamp(*(_size_and_time(Path(f"{path}{suffix}")) for suffix in _SUFFIXES))


def _size_and_time(path: Path) -> tuple[int, int] | None:
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return (status.st_size, status.st_mtime_ns) if status.st_size else None
