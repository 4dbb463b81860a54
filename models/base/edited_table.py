"""Typed access to the columns of a plan table that a user has edited.

Users can export a plan as a table, change it in a spreadsheet or in pandas, and evaluate it again.
A problem's `from_table` rebuilds the plan from an `EditedTable`, whose methods convert a column to
text, numbers or indices, and report a bad cell with its row and column.
"""

import math
import re
from collections.abc import Iterable, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import InputError, refuse
from planner.models.base.measures import Unit, unit_name

# For each error code: its meaning, an example and the fix.
INPUT_ERRORS = {
    "plan-table": (
        "A plan table lacks a column or a row, or a cell is not valid in its column.",
        "a `start` of 1.5",
        "Start from `planner export table` or `result.to_frame()`, and keep the headings.",
    ),
    "plan-table-summary": (
        "The table only summarises its plan, so it cannot be evaluated.",
        "the table of a `job_scheduling` result",
        "Edit `result.plan.model_dump()` and evaluate that.",
    ),
}

_HEADING = re.compile(r"(.+) \[([^\[\]]+)\]")
"""A heading with a unit, such as `start [s]`."""
_LARGEST_INTEGER = 2**53
"""Above this, a float cannot represent every integer."""
_FALSE_WORDS = ("", "False", "false", "FALSE", "0")
_TRUE_WORDS = ("True", "true", "TRUE", "1")
_MAX_LISTED_NAMES = 8


def only_a_summary(missing: str) -> InputError:
    """Return the error for a table that does not determine its plan; `missing` says why."""
    fix = "Edit and evaluate `result.plan.model_dump()`, or the file of `planner export plan-json`."
    return refuse("plan-table-summary", f"the table does not determine the plan: {missing}", fix)


class EditedTable:
    """A table whose columns are read by name. Bad input raises `InputError` (code `plan-table`).

    Parameters
    ----------
    headings
        The name of each column, which may be followed by a unit in brackets.
    rows
        The cells, row by row.
    lines
        The line of each row in its file, for error messages; empty if there is no file.
    """

    def __init__(
        self, headings: Sequence[str], rows: Sequence[Sequence[Any]], lines: Sequence[int] = ()
    ) -> None:
        self._rows = rows
        self._lines = lines
        self.unread = dict(enumerate(headings))
        """The headings of the columns that have not been read so far, by position."""

        self._position: dict[str, int] = {}
        self._unit: dict[str, str | None] = {}
        for position, heading in enumerate(headings):
            match = _HEADING.fullmatch(heading)
            name = match[1] if match else heading
            # The first column of a name wins. Later columns may be named after things in the
            # user's input, such as a resource that happens to be called `start`.
            self._position.setdefault(name, position)
            self._unit.setdefault(name, match[2] if match else None)

    def __len__(self) -> int:
        return len(self._rows)

    def __contains__(self, name: str) -> bool:
        return name in self._position

    def error(self, row: int, name: str, message: str, fix: str) -> InputError:
        """Return the error for the cell in column `name` of `row`, which counts from 0."""
        place = f"line {self._lines[row]}" if self._lines else f"row {row}"
        return refuse("plan-table", message, fix, path=f"{place}, column `{name}`")

    def texts(self, name: str) -> list[str]:
        """Return a column as text. An empty cell gives an empty string, and 3.0 gives `3`."""
        if name not in self._position:
            fix = "Start from `planner export table` or `result.to_frame()`, and keep the headings."
            raise refuse("plan-table", f"the table has no column `{name}`", fix)

        position = self._position[name]
        self.unread.pop(position, None)
        return [_text(row[position]) for row in self._rows]

    def numbers(self, name: str, unit: Unit = "1", *, empty: float | None = None) -> FloatArray:
        """Return a column of finite numbers, whose heading must name `unit` or no unit.

        The unit `1` is that of a pure number. An empty cell, which pandas gives as `nan`, gets the
        value `empty`, or is an error if that is `None`.
        """
        texts = self.texts(name)
        if self._unit[name] not in (None, unit_name(unit)):
            message = f"the column `{name}` is in `{self._unit[name]}`"
            raise refuse("plan-table", message, f"Give it in `{unit_name(unit)}`.")

        values = np.empty(len(texts))
        for row, text in enumerate(texts):
            number = empty if text in ("", "nan") else _number(text)
            if number is None:
                message = f"`{text[:60]}` is not a number" if text else "the cell is empty"
                raise self.error(row, name, message, "Write a number without a unit.")
            values[row] = number
        return values

    def integers(self, name: str, unit: Unit = "1") -> IntArray:
        """Return a column of integers."""
        values = self.numbers(name, unit)
        is_invalid = (values % 1 != 0) | (np.abs(values) > _LARGEST_INTEGER)
        if is_invalid.any():
            row = int(np.flatnonzero(is_invalid)[0])
            raise self.error(row, name, f"{values[row]:g} is not an integer", "Write an integer.")
        return values.astype(np.int64)

    def flags(self, name: str) -> list[bool]:
        """Return a column of truth values; an empty cell, or no such column, is false."""
        if name not in self:
            return [False] * len(self)
        positions = self.positions(name, _FALSE_WORDS + _TRUE_WORDS)
        return [position >= len(_FALSE_WORDS) for position in positions]

    def positions(self, name: str, known: Iterable[object]) -> IntArray:
        """Return the position of each cell of a column among the `known` names."""
        index_of = {str(known_name): index for index, known_name in enumerate(known)}
        texts = self.texts(name)
        for row, text in enumerate(texts):
            if text not in index_of:
                raise self.unknown(row, name, text, index_of)
        return np.array([index_of[text] for text in texts], dtype=np.int64)

    def row_of_each(self, name: str, known: Sequence[str]) -> IntArray:
        """Return the row of each of the `known` names; each must occur once in column `name`."""
        positions = self.positions(name, known)
        counts = np.bincount(positions, minlength=len(known))
        for known_name, count in zip(known, counts.tolist(), strict=True):
            if count != 1:
                message = f"the table has {count or 'no'} rows for the {name} `{known_name}`"
                raise refuse("plan-table", message, f"Give one row per {name}.")

        # `positions` is a permutation, and sorting inverts it.
        return np.argsort(positions)

    def unknown(self, row: int, name: str, text: str, known: Iterable[str]) -> InputError:
        """Return the error of a cell that is none of the `known` names."""
        options = [f"`{known_name}`" for known_name in known if known_name]
        listed = ", ".join(options[:_MAX_LISTED_NAMES])
        if len(options) > _MAX_LISTED_NAMES:
            listed += ", ..."

        message = f"`{text[:60]}` is not known here" if text else "the cell is empty"
        return self.error(row, name, message, f"Write one of {listed}.")


def _text(cell: Any) -> str:
    # pandas turns a column of integers into floats if it has an empty cell.
    if isinstance(cell, float) and cell.is_integer():
        return str(int(cell))
    return "" if cell is None else str(cell).strip()


def _number(text: str) -> float | None:
    """Return the finite number that a text spells, or else `None`."""
    try:
        number = float(text)
    except ValueError:
        return None
    return number if math.isfinite(number) else None
