"""Writes tables as CSV files that spreadsheets and programs read alike.

For example:

    link,is_used,time,time [s]
    leaf0-spine0,true,0.25,0.25
    leaf0-spine1,false,,
"""

import codecs
import csv
import itertools
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import IO, Any

from planner.loading.data_files.cells import as_text_cell
from planner.loading.output import write_file


def write_csv(
    path: Path,
    head: Iterable[str],
    rows: Iterable[Iterable[Any]],
    units: Mapping[str, str] | None = None,
) -> list[Path]:
    """Write a header, unless it is empty, and rows; return the file written.

    Numbers are exact, booleans are `true` or `false`, and `None` is an empty cell. Texts that a
    spreadsheet would run as formulas are escaped.

    `units` gives the unit of columns whose released names do not show it. Scripts rely on those
    names, so each of these columns is repeated at the end of the table, as `time [s]`.
    """
    names = list(head)
    if units:
        unit_headings = {names.index(name): f"{name} [{unit}]" for name, unit in units.items()}
        names += unit_headings.values()
        rows = (_with_repeated_cells(row, unit_headings) for row in rows)

    # A trial export never calls `fill`. The first row is fetched here, so that a generator of rows
    # runs its opening checks, and refuses an unsuitable plan, in a trial too.
    later_rows = iter(rows)
    first_rows = list(itertools.islice(later_rows, 1))

    def fill(file: IO[bytes]) -> None:
        table = csv.writer(codecs.getwriter(encoding="utf-8")(file), lineterminator="\n")
        if names:
            table.writerow(map(_cell, names))
        table.writerows(map(_cell, row) for row in itertools.chain(first_rows, later_rows))

    return write_file(path, fill)


def _with_repeated_cells(row: Iterable[Any], columns: Iterable[int]) -> list[Any]:
    cells = list(row)
    return cells + [cells[column] for column in columns]


def _cell(value: Any) -> Any:
    if isinstance(value, bool):
        return str(value).lower()
    return as_text_cell(value) if isinstance(value, str) else value
