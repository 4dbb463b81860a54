"""The plan as a table, one line per row, with names in place of numbers."""

import codecs
import csv
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import numpy as np

from planner.formats.format import Format
from planner.formats.options import Options
from planner.loading.data_files.cells import as_text_cell
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="table",
    summary="The full plan table of `planner solve` as CSV, in base units.",
    suffixes=(".csv",),
    write="planner.formats.table:write",
    options={"rows": "export only the first N rows (default: all)"},
)

CHUNK = 100_000
"""Rows that are computed at a time; a plan can have millions."""


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the table with exact numbers, and with units in its headings, as in `start [s]`.

    Raises `CapabilityError` if there is no plan, or the table has more than `LONGEST` rows.
    """
    from planner.results.plan_table import LONGEST, check_length, heading, plan_table

    table = plan_table(result, instance)
    table = table.head(options.whole("rows", len(table), least=1, most=LONGEST))
    check_length(table)

    def fill(file: IO[bytes]) -> None:
        writer = csv.writer(codecs.getwriter(encoding="utf-8")(file), lineterminator="\n")

        # An empty table takes one pass too, which writes its header.
        for begin in range(0, max(1, len(table)), CHUNK):
            end = min(begin + CHUNK, len(table))
            columns = table.make(np.arange(begin, end))
            if begin == 0:
                writer.writerow(_text(heading(column)) for column in columns)
            values = [column.values.tolist() for column in columns]
            writer.writerows(map(_text, row) for row in zip(*values, strict=True))

    return write_file(path, fill)


def _text(cell: Any) -> Any:
    """Return a cell that no spreadsheet runs as a formula."""
    return as_text_cell(cell) if isinstance(cell, str) else cell
