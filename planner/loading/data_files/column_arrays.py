"""Converts a column of text cells to a numpy array of integers, floats or text.

`lines` has the line of each cell in the file, and `where` names the column; both serve messages.
An *end* is a column such as `from` or `to`, which names the nodes of an edge or a flow.
"""

import itertools
import re
from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.loading.data_files.edge_columns import FIRST_END, SECOND_END
from planner.loading.limits import ARRAY_BYTES
from planner.loading.words import fold, quote, shorten
from planner.models.base.field_errors import field_error

# `\d` is a digit of any script: some keyboards type full-width ones.
_INTEGER = re.compile(r"[+-]?\d{1,18}")
FLOAT = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d{1,5})?")
_NOT_FINITE = re.compile(r"[+-]?(?:\.?nan|\.?inf|infinity)", re.IGNORECASE)
_NAME_LIKE_NUMBER = re.compile(r"0[0-9]|[0-9]+\.0*[1-9][0-9]*$")
"""A leading zero or a non-zero fraction, as in `007` and `1.10`, which no node index has."""
_MAX_EXACT_INTEGER = 2**53
"""Up to this size, a float64 holds every integer exactly."""
_BYTES_PER_CHARACTER = 4
"""numpy stores text as UTF-32."""


def column_array(name: str, cells: Sequence[str], lines: Sequence[int], file: str) -> NDArray[Any]:
    """Return a column as integers, else as numbers, else as text."""
    where = f"`{shorten(name)}` of {quote(file)}"
    array: NDArray[Any]
    # As names of nodes, `007` and `1.10` differ from `7` and `1.1`, so they must stay text.
    is_end = fold(name) in (*FIRST_END, *SECOND_END)
    if is_end and any(map(_NAME_LIKE_NUMBER.match, set(cells))):
        array = text_array(cells, where)
    elif all(map(_INTEGER.fullmatch, cells)):
        array = np.array(list(map(int, cells)), dtype=np.int64)
    elif _are_floats(cells):
        array = _numbers(cells, lines, where)
    else:
        array = text_array(cells, where)
    array.setflags(write=False)
    return array


def _are_floats(cells: Sequence[str]) -> bool:
    """Return whether every cell is a decimal number, NaN or infinity."""
    other_cells = itertools.filterfalse(FLOAT.fullmatch, cells)
    return all(map(_NOT_FINITE.fullmatch, other_cells))


def _numbers(cells: Sequence[str], lines: Sequence[int], where: str) -> NDArray[Any]:
    """Return a column of floats, as integers if all are integral; refuse NaN and infinity."""
    # Only the words for NaN and infinity end in a letter, and `float` cannot read `.nan`.
    array = np.array([np.nan if cell[-1].isalpha() else float(cell) for cell in cells])
    bad_rows = np.flatnonzero(~np.isfinite(array))
    if bad_rows.size:
        row = int(bad_rows[0])
        message = f"line {lines[row]}: the column {where} contains `{shorten(cells[row])}`"
        raise field_error("sidecar-not-finite", message, "Write a finite number.")

    if (array == np.floor(array)).all() and (np.abs(array) < _MAX_EXACT_INTEGER).all():
        return array.astype(np.int64)  # A spreadsheet writes 12 as `12.0` or `1.2E1`.
    return array


def text_array(cells: Sequence[str], where: str) -> NDArray[Any]:
    """Return a column as text, in which numpy pads every cell to the length of the longest."""
    if _BYTES_PER_CHARACTER * max(map(len, cells)) * len(cells) > ARRAY_BYTES:
        message = f"the column {where} is too wide for its length"
        raise field_error("sidecar-too-large", message, "Shorten the texts.")
    return np.array(cells)
