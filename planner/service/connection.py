"""Serialises the use of the server's database, and turns its failures into HTTP 503."""

import logging
import secrets
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from planner.service.bodies import Trouble
from planner.service.troubles import store_unusable

log = logging.getLogger(__name__)

_PROBE_BYTES = 8
_RECOVERY_PROBE_BYTES = 2**18
"""A store that has failed counts as usable again once it takes this much."""


class Connection:
    """A database for any thread. Methods raise `Refusal` if the disk or the file fails."""

    def __init__(self, db: sqlite3.Connection, lock: threading.Condition) -> None:
        self.error: Trouble | None = None
        """The latest failure, until `try_writing` succeeds."""
        self._db = db
        self._lock = lock

    def rows(self, query: str, *values: object) -> list[Any]:
        """Return all rows of a query."""
        with self._lock, self.refusing_on_failure():
            return self._db.execute(query, values).fetchall()

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Hold the lock, and commit the statements of the block together or not at all."""
        with self._lock, self.refusing_on_failure(), self._db:
            yield

    def try_writing(self) -> None:
        """Make a trial write, and forget the latest failure if it succeeds."""
        if self.error:
            self._write_probe(_RECOVERY_PROBE_BYTES)
        self._write_probe(_PROBE_BYTES)  # This replaces a large probe, and so frees its space.
        self.error = None

    @contextmanager
    def refusing_on_failure(self) -> Iterator[None]:
        """Turn a failure of the disk or the file into a `Refusal`, and remember it."""
        try:
            yield
        except sqlite3.DatabaseError as error:
            if type(error) not in (sqlite3.OperationalError, sqlite3.DatabaseError):
                raise  # The other kinds are errors in our statements.

            is_locked = getattr(error, "sqlite_errorname", "").startswith("SQLITE_BUSY")
            fix = "Close the program that writes to the server's `jobs.db`, and try again."
            refusal = store_unusable(error, fix if is_locked else None)
            if self.error is None:  # One outage is logged once.
                log.error("%s. %s", refusal, refusal.trouble.fix)
            self.error = refusal.trouble
            raise refusal from error

    def _write_probe(self, size: int) -> None:
        probe = secrets.token_bytes(size)  # SQLite may skip a write that changes nothing.
        with self.transaction():
            self._db.execute("REPLACE INTO meta VALUES ('probe', ?)", (probe,))
