"""Recognises numbers in the cells of a table, and escapes text that would run as a formula."""

import re

NUMBER = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?")
"""A number with a decimal point, such as `12`, `-.5` or `1.5e3`."""
NUMBER_START = re.compile(r"[+-]?[.,]?\d")
"""The start of a number in any locale and with any unit, such as `2,5 GB`."""
_FORMULA = re.compile(r"'*[=+\-@\t\r]")
"""The start of `=A1`, or of `'=A1`, whose own apostrophe must survive the unescaping."""
_ESCAPED_FORMULA = re.compile(r"'+[=+\-@\t\r]")


def as_text_cell(text: str) -> str:
    """Return a text as a cell that a spreadsheet shows and does not run as a formula.

    Texts that begin with `=`, `+`, `-`, `@`, a tab or a carriage return get an apostrophe in front;
    numbers stay as they are. `from_text_cell` returns the text as it was.
    """
    return f"'{text}" if _FORMULA.match(text) and not NUMBER.fullmatch(text) else text


def from_text_cell(cell: str) -> str:
    """Undo the escaping of `as_text_cell`."""
    return cell[1:] if _ESCAPED_FORMULA.match(cell) else cell
