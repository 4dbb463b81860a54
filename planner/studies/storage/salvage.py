"""Rebuilds a damaged store from its intact rows, and counts those that are lost.

The rows are read straight from the pages of the file, in which each table and each index is a
B-tree. Those that pass their table's check are copied to a new file, which replaces the old one.
"""

import itertools
import logging
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from planner.studies.storage.sqlite_pages import SCHEMA_PAGE, Pages

log = logging.getLogger(__name__)


def salvage(
    path: Path, create: Callable[[Path], sqlite3.Connection], checks: Mapping[str, str]
) -> None:
    """Replace a store by one with its intact rows; the old file is kept as `.damaged`.

    `create` makes an empty store. `checks` has, for each table to copy, the SQL condition that an
    intact row meets. If the new store cannot be written, the old one stays in place.
    """
    draft = path.with_name(f".{path.name}.repair")
    backup_names = (Path(f"{path}.damaged{count or ''}") for count in itertools.count())
    backup = next(name for name in backup_names if not name.exists())
    wal = path.with_name(path.name + "-wal")
    try:
        draft.unlink(missing_ok=True)  # An earlier repair may have been killed.
        # Entering the connection `new` makes the whole copy one transaction.
        with closing(create(draft)) as new, new, path.open("rb") as file:
            old = Pages(file, wal.read_bytes() if wal.exists() else b"")
            summary = _copy(old, new, checks)

        shutil.copymode(path, draft)
        for suffix in ("", "-journal", "-wal", "-shm"):
            with suppress(FileNotFoundError):
                Path(f"{path}{suffix}").rename(f"{backup}{suffix}")
        draft.rename(path)
    finally:
        for suffix in ("", "-journal"):
            Path(f"{draft}{suffix}").unlink(missing_ok=True)
    log.warning("`%s` was damaged and is kept as `%s`. %s", path, backup.name, summary)


def _copy(old: Pages, new: sqlite3.Connection, checks: Mapping[str, str]) -> str:
    """Copy the intact rows; return how many of each table were recovered and lost."""
    trees = {name: old.tree(root) for name, root in _roots(old, new).items()}
    # Orphans are the pages below a damaged one, which no tree reaches. They are tried for each
    # incomplete table, since only the shape of their rows tells where they belong.
    orphans = old.in_use().difference({SCHEMA_PAGE}, *(tree.pages for tree in trees.values()))

    recovered = []
    lost = []
    for table, check in checks.items():
        copied = _insert(new, table, check, old.records(trees[table].pages))
        if not trees[table].is_complete:
            copied += _insert(new, table, check, old.records(orphans))
        if copied:
            recovered.append(f"{table} {copied:,}")

        # The table and each of its indexes have one record per row, so any of these trees that is
        # complete tells how many rows there were.
        names = new.execute("SELECT name FROM sqlite_master WHERE tbl_name = ?", (table,))
        row_counts = [trees[name].record_count for (name,) in names if trees[name].is_complete]
        if not row_counts:
            lost.append(f"{table} (number unknown)")
        elif max(row_counts) > copied:
            lost.append(f"{table} {max(row_counts) - copied:,}")
    return f"Rows recovered: {', '.join(recovered) or 'none'}. Lost: {', '.join(lost) or 'none'}."


def _roots(old: Pages, new: sqlite3.Connection) -> dict[str, int]:
    """Return the root page of each table and index.

    Where the old schema is unreadable, the root in the new store is used. It is the same page,
    because tables are always created in the same order.
    """
    roots = dict(new.execute("SELECT name, rootpage FROM sqlite_master"))
    for record in old.records(old.tree(SCHEMA_PAGE).pages):
        match record:
            case [_kind, str(name), _table, int(root), _sql]:
                roots[name] = root
    return roots


def _insert(db: sqlite3.Connection, table: str, check: str, records: Iterable[list[Any]]) -> int:
    """Insert the records that have the table's columns and meet `check`; return how many."""
    columns = [name for (name,) in db.execute("SELECT name FROM pragma_table_info(?)", (table,))]
    # The inner SELECT gives the parameters their column names, to which `check` refers.
    named = ", ".join(f'? AS "{name}"' for name in columns)
    query = f"INSERT OR IGNORE INTO {table} SELECT * FROM (SELECT {named}) WHERE {check}"
    fitting = (record for record in records if len(record) == len(columns))
    return db.executemany(query, fitting).rowcount
