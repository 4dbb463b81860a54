"""Tables as CSV files that spreadsheets and programs read alike."""

import codecs
import csv
import itertools
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import IO, Any

from planner.loading.data_files.tables import as_text_cell
from planner.loading.output import write_file


def write_csv(
    path: Path,
    head: Iterable[str],
    rows: Iterable[Iterable[Any]],
    units: Mapping[str, str] | None = None,
) -> list[Path]:
    """Write a header and rows; return the file written.

    Numbers are exact, truths `true` or `false`, and `None` is an empty cell. Texts that a
    spreadsheet would run as formulas are guarded, see `as_text_cell`.

    `units` gives the unit of columns whose released names do not show it. Scripts rely on those
    names, so each of these columns is repeated at the end of the table, as `time [s]`.
    """
    names = list(head)
    repeated = {names.index(name): f"{name} [{unit}]" for name, unit in (units or {}).items()}
    if repeated:
        names += repeated.values()
        rows = ([*row, *(row[column] for column in repeated)] for row in map(tuple, rows))
    # A generator refuses a plan only once it is started, and a trial run has to see that too.
    remaining = iter(rows)
    first = list(itertools.islice(remaining, 1))

    def fill(file: IO[bytes]) -> None:
        table = csv.writer(codecs.getwriter(encoding="utf-8")(file), lineterminator="\n")
        table.writerow(map(_cell, names))
        table.writerows(map(_cell, row) for row in itertools.chain(first, remaining))

    return write_file(path, fill)


def _cell(value: Any) -> Any:
    if isinstance(value, bool):
        return str(value).lower()
    return as_text_cell(value) if isinstance(value, str) else value
