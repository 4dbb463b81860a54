"""Rebuilds a damaged store from its intact rows, and counts those that are lost."""

import itertools
import logging
import shutil
import sqlite3
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from planner.studies.storage.sqlite_pages import Pages

log = logging.getLogger(__name__)


def salvage(
    path: Path, create: Callable[[Path], sqlite3.Connection], checks: Mapping[str, str]
) -> None:
    """Replace a store by one with its intact rows; the old file is kept as `.damaged`.

    `create` makes an empty store. `checks` has, for each table to copy, the SQL condition that an
    intact row meets. If the new store cannot be written, the old one stays in place.
    """
    draft = path.with_name(f".{path.name}.repair")
    names = (Path(f"{path}.damaged{count or ''}") for count in itertools.count())
    aside = next(name for name in names if not name.exists())
    wal = path.with_name(path.name + "-wal")
    try:
        draft.unlink(missing_ok=True)  # An earlier repair may have been killed.
        with closing(create(draft)) as new, new, path.open("rb") as file:
            summary = _copy(Pages(file, wal.read_bytes() if wal.exists() else b""), new, checks)
        shutil.copymode(path, draft)
        for tail in ("", "-journal", "-wal", "-shm"):
            with suppress(FileNotFoundError):
                Path(f"{path}{tail}").rename(f"{aside}{tail}")
        draft.rename(path)
    finally:
        for tail in ("", "-journal"):
            Path(f"{draft}{tail}").unlink(missing_ok=True)
    log.warning("`%s` was damaged and is kept as `%s`. %s", path, aside.name, summary)


def _copy(old: Pages, new: sqlite3.Connection, checks: Mapping[str, str]) -> str:
    """Copy the intact rows; return how many of each table were recovered and lost."""
    trees = {name: old.tree(root) for name, root in _roots(old, new).items()}
    # Pages below a damaged one. Only the shape of their rows tells which table they belong to.
    orphans = old.in_use().difference({1}, *(tree.pages for tree in trees.values()))
    recovered = []
    lost = []
    for table, check in checks.items():
        kept = _insert(new, table, check, old.records(trees[table].pages))
        if not trees[table].is_complete:
            kept += _insert(new, table, check, old.records(orphans))
        if kept:
            recovered.append(f"{table} {kept:,}")
        # Each index has an entry per row, so it counts the rows of unreadable pages too.
        names = new.execute("SELECT name FROM sqlite_master WHERE tbl_name = ?", (table,))
        totals = [trees[name].records for (name,) in names if trees[name].is_complete]
        if not totals:
            lost.append(f"{table} (number unknown)")
        elif max(totals) > kept:
            lost.append(f"{table} {max(totals) - kept:,}")
    return f"Rows recovered: {', '.join(recovered) or 'none'}. Lost: {', '.join(lost) or 'none'}."


def _roots(old: Pages, new: sqlite3.Connection) -> dict[str, int]:
    """Return the root page of each table and index.

    Where the old schema is unreadable the new one tells: tables are always created in one order.
    """
    roots = dict(new.execute("SELECT name, rootpage FROM sqlite_master"))
    for record in old.records(old.tree(1).pages):
        match record:
            case [_kind, str(name), _table, int(root), _sql]:
                roots[name] = root
    return roots


def _insert(db: sqlite3.Connection, table: str, check: str, records: Iterable[list[Any]]) -> int:
    """Insert the records that have the table's columns and meet `check`; return how many."""
    columns = [name for (name,) in db.execute("SELECT name FROM pragma_table_info(?)", (table,))]
    named = ", ".join(f'? AS "{name}"' for name in columns)
    query = f"INSERT OR IGNORE INTO {table} SELECT * FROM (SELECT {named}) WHERE {check}"
    return db.executemany(query, (each for each in records if len(each) == len(columns))).rowcount
