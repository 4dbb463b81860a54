"""Infers the decimal mark and the thousands separator of a table, and normalises its numbers.

    0,5   1.234,5   1,234,567   1 234    unambiguous: 0.5, 1234.5, 1234567 and 1234
    1,234   6.100                        ambiguous: the mark may have either meaning

A *mark* is a point or a comma. The unambiguous numbers of a table show what its marks mean, and so
decide how the ambiguous ones are read.
"""

import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

from planner.loading.words import quote
from planner.models.base.errors import PicklableError
from planner.models.base.sidecar import AmbiguousPoints

_THOUSANDS_GAP = re.compile(r"(?<=\d)[\s'\u2019](?=\d{3}(?!\d))")
"""The space or apostrophe in `1 234` or `1'234`."""
_NEEDS_NORMALISING = re.compile(r"\d[\s'\u2019]\d|,|\..*\.")
"""A gap between digits, a comma, or two points: `1 234`, `0,5` or `1.234.567`."""
_NUMBER_PARTS = re.compile(r"([+-]?)([\d.,]*\d)((?:[eE][+-]?\d+)?(?:\s*[^\d\s.,].*)?)", re.DOTALL)
"""Captures the sign, the digits with their marks, and any exponent or unit.

`-1.234,5 MB` gives `-`, `1.234,5` and ` MB`.
"""
_GROUPED = re.compile(r"\d{1,3}(?:([.,])\d{3})(?:\1\d{3})*(?:(?!\1)([.,])\d+)?")
"""`1.234.567` or `1.234,5`. Captures the thousands separator and any decimal mark."""
_AMBIGUOUS = re.compile(r"[1-9]\d{0,2}([.,])\d{3}")
"""`1,234` or `6.100`. Captures the mark."""
_CELL_WITH_MARK = re.compile(
    r'(?<![^;\t\n])[ "]*+[+-]?(\d*+[.,][\d.,]++)(?: ?[^\W\d][\w/+-]*+)?[ "]*+(?![^;\t\n])'
)
"""A cell between semicolons or tabs, with a number that has a mark. Captures its digits.

Quotes and a unit may surround the number: `a;"6.100 MB";b` gives `6.100`.
"""


class TableError(PicklableError, ValueError):
    """A text that is not the table asked for: what is wrong, in which line, and the fix."""

    def __init__(self, message: str, fix: str, line: int) -> None:
        self.message, self.fix, self.line = message, fix, line
        super().__init__(f"line {line}: {message}. {fix}")


class Row(NamedTuple):
    """The cells of one row, without blanks around them, and the line (from 1) it begins on."""

    line: int
    cells: list[str]


class _Marks(NamedTuple):
    """The marks of one number; each is empty if the number does not have it."""

    decimal: str
    thousands: str


_UNKNOWN = _Marks(decimal="", thousands="")
"""The marks of a number that shows nothing about them: `12`, `1,234` or `1.2.3`."""
_DECIMAL_ONLY = {mark: _Marks(decimal=mark, thousands="") for mark in ".,"}


class _TableMarks(NamedTuple):
    """The marks that a table uses in each role. An inconsistent table has a mark in both."""

    decimal: set[str]
    thousands: set[str]


def write_points(rows: Sequence[Row], columns: Collection[int], separator: str) -> None:
    """Rewrite the numbers of some columns in place, with a decimal point and no other mark.

    Numbers may end in a unit. `separator` is the character between cells. Raises `TableError` for a
    number that remains ambiguous, such as `1,234` alone in a table with tabs.
    """
    texts = (row.cells[column] for column in columns for row in rows)
    if not any(map(_NEEDS_NORMALISING.search, texts)):
        return

    numbers = []
    unambiguous: set[_Marks] = set()
    for row in rows:
        for column in columns:
            if match := _NUMBER_PARTS.fullmatch(_THOUSANDS_GAP.sub("", row.cells[column])):
                sign, digits, suffix = match.groups()
                numbers.append((row, column, sign, digits, suffix))
                unambiguous.add(_marks_of(digits))
    table_marks = _infer_table_marks(unambiguous, separator)

    for row, column, sign, digits, suffix in numbers:
        decimal, thousands = _marks_of(digits)
        if ambiguous := _AMBIGUOUS.fullmatch(digits):
            decimal, thousands = _resolve(
                ambiguous, table_marks, cell=row.cells[column], line=row.line
            )

        # Digits whose marks have no role, such as `1.2.3`, are no number and stay as they are.
        if decimal or thousands or digits.isdigit():
            normalised = digits.replace(thousands, "") if thousands else digits
            if decimal == ",":
                normalised = normalised.replace(",", ".")
            row.cells[column] = f"{sign}{normalised}{suffix}"


def _infer_table_marks(unambiguous: set[_Marks], separator: str) -> _TableMarks:
    """Return the roles of the marks in a table, from the marks of its unambiguous numbers."""
    decimal = {marks.decimal for marks in unambiguous if marks.decimal}
    thousands = {marks.thousands for marks in unambiguous if marks.thousands}

    # If one mark separates thousands, the other one is the decimal mark.
    decimal |= {"." if mark == "," else "," for mark in thousands}
    if not decimal:
        # No number decides, so the point is taken to be decimal. With semicolons between cells the
        # comma is too, since spreadsheets use them in the locales that have decimal commas.
        decimal = {".", ","} if separator == ";" else {"."}
    return _TableMarks(decimal, thousands)


def _resolve(ambiguous: re.Match[str], table_marks: _TableMarks, cell: str, line: int) -> _Marks:
    """Return the marks of an ambiguous number; raise `TableError` if the table does not decide."""
    digits, mark = ambiguous.group(0, 1)
    only_decimal = table_marks.decimal - table_marks.thousands
    only_thousands = table_marks.thousands - table_marks.decimal
    if mark in only_decimal:
        return _Marks(decimal=mark, thousands="")
    if mark in only_thousands:
        return _Marks(decimal="", thousands=mark)

    as_integer = digits.replace(mark, "")
    as_decimal = digits.replace(mark, ".")
    message = f"{quote(cell)} can mean {as_integer} or {as_decimal}"
    # Suggest a decimal mark that this table would accept.
    accepted_mark = "," if only_decimal == {","} else "."
    fix = f"Write `{as_integer}` or `{as_decimal.replace('.', accepted_mark)}`."
    raise TableError(message, fix, line)


def ambiguous_points(text: str) -> AmbiguousPoints | None:
    """Find the numbers such as `6.100`, whose point may be decimal or may separate thousands.

    `text` is a table with semicolons or tabs. The result has the first such number, its line, and
    the count of all.
    Returns `None` if there is no such number, or if another number shows what the marks mean.
    """
    if "." not in text:
        return None

    first: re.Match[str] | None = None
    count = 0
    for cell in _CELL_WITH_MARK.finditer(text):
        digits = cell[1]
        if _marks_of(digits) != _UNKNOWN:
            return None
        if "." in digits and _AMBIGUOUS.fullmatch(digits):
            first = first or cell
            count += 1

    if first is None:
        return None
    line = text.count("\n", 0, first.start()) + 1
    return AmbiguousPoints(first[1], line, count)


def _marks_of(digits: str) -> _Marks:
    """Return the marks that a number shows beyond doubt."""
    if _AMBIGUOUS.fullmatch(digits):
        return _UNKNOWN

    grouped = _GROUPED.fullmatch(digits)
    if grouped is not None and digits[0] != "0":  # The mark in `0,125` must be decimal.
        thousands, decimal = grouped.groups()
        return _Marks(decimal=decimal or "", thousands=thousands)

    # A single mark that cannot separate thousands is decimal.
    marks = re.sub(r"\d", "", digits)
    return _DECIMAL_ONLY.get(marks, _UNKNOWN)
