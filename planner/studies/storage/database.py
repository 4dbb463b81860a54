"""Opens the SQLite file of a store for writing, and checks that it is a store and is intact.

A *store* holds the results of a study, and is recognised by the application id in its header. A
damaged store is *repaired* by replacing it with a new file that has its intact rows.
"""

import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from planner.models.base.errors import refuse
from planner.studies.storage.reader import LOCK_TIMEOUT, Reader, connect, lenient_text
from planner.studies.storage.schema import APPLICATION_ID, COLUMNS, FORMAT, is_json, row_digest

# By error code: its meaning, an example and the suggested fix.
INPUT_ERRORS = {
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

_HEADER_BYTES = 100
_APPLICATION_ID_BYTES = slice(68, 72)
"""Where the header of an SQLite file has the application id."""


def create(path: Path | str, schema: str) -> sqlite3.Connection:
    """Connect as a writer, and create the tables of `schema` that are missing."""
    db = _connect_writer(path)
    try:
        db.executescript(schema)
    except sqlite3.Error:
        db.close()
        raise
    return db


def _connect_writer(path: Path | str) -> sqlite3.Connection:
    # Threads share the connection of a store in memory, and must not share its statements.
    cached_statements = 0 if path == ":memory:" else 128
    db = sqlite3.connect(
        path,
        timeout=LOCK_TIMEOUT,
        isolation_level="EXCLUSIVE",
        check_same_thread=False,
        cached_statements=cached_statements,
    )
    db.text_factory = lenient_text  # Invalid UTF-8 in a damaged row must not fail the query.

    # The `checks` of `is_intact` call these. `digest` is the SHA-256 of a row's columns.
    db.create_function("digest", len(COLUMNS), lambda *values: row_digest(values))
    db.create_function("is_json", 1, is_json)
    return db


def set_journal(db: sqlite3.Connection, *, is_server: bool) -> None:
    """Use a write-ahead log for a server, and else a rollback journal; raises `OSError`."""
    # If the file had a write-ahead log, the change to `delete` moves that log into the file.
    mode = "wal" if is_server else "delete"
    if db.execute(f"PRAGMA journal_mode = {mode}").fetchone() != (mode,):
        raise OSError(f"its file system does not support SQLite's journal mode `{mode}`")

    db.execute("PRAGMA synchronous = FULL")
    # On macOS, a plain fsync leaves the data in the drive's cache.
    db.execute(f"PRAGMA fullfsync = {is_server}")


def set_timeout(db: sqlite3.Connection, seconds: float) -> None:
    """Set for how long a statement waits for another process's lock."""
    db.execute(f"PRAGMA busy_timeout = {1000 * seconds:.0f}")


def is_busy(error: Exception) -> bool:
    """Return whether an error means that another process holds a lock."""
    return getattr(error, "sqlite_errorname", "").startswith("SQLITE_BUSY")


def refuse_foreign_file(path: Path) -> None:
    """Raise `InputError` for a file that is not a store, so that no repair replaces it."""
    if not path.exists() or (path.is_file() and not path.stat().st_size):
        return

    # Read the id through SQLite if possible. Under POSIX, closing a file that was opened directly
    # would release the locks that all connections of this process hold on it.
    with suppress(sqlite3.DatabaseError), closing(connect(path, "immutable=1")) as db:
        (application_id,) = db.execute("PRAGMA application_id").fetchone()
        if application_id == int.from_bytes(APPLICATION_ID):
            return

    # The file may be a damaged store, whose header still has our id or has become all zeros.
    with path.open("rb") as file:
        header = file.read(_HEADER_BYTES)
    if header[_APPLICATION_ID_BYTES] == APPLICATION_ID:
        return
    if not any(header) and path.is_file():
        return
    raise refuse("store-format", f"`{path}` is not a result store", "Name another file.")


def check_format(db: Reader | sqlite3.Connection, path: Path) -> None:
    """Raise `InputError` if a store has another version of the format."""
    has_meta = list(db.execute("SELECT 1 FROM sqlite_master WHERE name = 'meta'"))
    if not has_meta:
        return

    query = "SELECT value FROM meta WHERE key = 'format' AND value != ?"
    for (other_format,) in list(db.execute(query, (FORMAT,))):
        message = f"`{path}` has format {other_format}, and this planner reads {FORMAT}"
        raise refuse("store-format", message, "Upgrade topoplan, or name another store.")


def is_intact(path: Path, checks: Mapping[str, str]) -> bool:
    """Return whether a store is undamaged.

    `checks` maps the name of a table to an SQL condition that each of its intact rows satisfies.
    """
    try:
        with closing(_connect_writer(path)) as db:
            check_format(db, path)  # A repair would drop the rows of a newer format.
            if db.execute("PRAGMA integrity_check").fetchall() != [("ok",)]:
                return False

            # SQLite checks its own structure, but not the content of long values.
            tables = {name for (name,) in db.execute("SELECT name FROM sqlite_master")}
            return not any(
                db.execute(f"SELECT 1 FROM {table} WHERE NOT ({check})").fetchone()
                for table, check in checks.items()
                if table in tables
            )
    except sqlite3.OperationalError as error:
        # Only the generic code, as for a missing column, counts as damage.
        if error.sqlite_errorcode != sqlite3.SQLITE_ERROR:
            raise  # The file is locked or out of reach, which is no damage.
        return False
    except (sqlite3.DatabaseError, UnicodeDecodeError):  # A message may quote damaged text.
        return False


@contextmanager
def as_input_error(kind: type[Exception], path: Path | None) -> Iterator[None]:
    """Turn errors of one kind into an `InputError` about the store, with a suggested fix."""
    try:
        yield
    except kind as error:
        if isinstance(error, FileNotFoundError):
            fix = "Create its folder first."
        elif is_busy(error):
            fix = "Close the program that has it open."
        elif type(error) is sqlite3.DatabaseError:  # Damage has this class, and no subclass.
            fix = "Run the study again; intact results are kept."
        else:
            fix = "Use --store to put the store on a disk with free space and file locks."
        message = f"`{path}` cannot be used: {getattr(error, 'strerror', None) or error}"
        raise refuse("store-unusable", message, fix) from error
