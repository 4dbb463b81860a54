"""Reads single columns of a CSV table as numbers, ids or ranks, and refuses doubtful cells.

`content.arrays` holds the table's columns by heading. `content.lines` has each row's line number in
the file, and is empty for a binary file.
`path` is the dotted name of the field, such as `workload.loads`. It locates an error.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.sidecar import SidecarContent, no_number
from planner.models.expert_placement.input.array_checks import InvalidFieldError
from planner.models.expert_placement.input.tables import labels


def number_column(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
    """Return a column, which must be numeric and not empty."""
    column = content.arrays[heading]
    if not len(column):
        raise InvalidFieldError("routing-value", path, "the table has no rows", "Give numbers.")
    if column.dtype.kind not in "iuf":
        message = f"the column `{heading}` is not numeric: {no_number(content, heading)}"
        raise InvalidFieldError(
            "routing-value", path, message, "Write a plain number in every cell."
        )
    return column


def id_column(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
    """Return a column of numbers, which may be written as labels such as `layer_3`."""
    column = content.arrays[heading]
    is_text = column.dtype.kind == "U"
    if is_text:
        distinct, label_of_row = np.unique(column, return_inverse=True)
        names = distinct.tolist()
        refuse_summary_row(names, path)

        # `numbers_of` gives the number within each label, or `None` if they are not numbered. Any
        # other text goes on to `number_column`, which refuses it.
        if all(name[:1].isalpha() for name in names):
            numbers = labels.numbers_of(names)
            if numbers:
                number_of_row: NDArray[Any] = np.array(numbers)[label_of_row]
                return number_of_row
    return number_column(content, heading, path)


def rank_column(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
    """Return each row's position among the sorted distinct ids: [7, 3, 7] gives [1, 0, 1]."""
    refuse_not_finite(content, heading, path)
    _, ranks = np.unique(id_column(content, heading, path), return_inverse=True)
    return ranks


def refuse_not_finite(content: SidecarContent, heading: str, path: str) -> None:
    """Refuse NaN and infinity in a column that orders the rows; sorting would move their rows."""
    column = content.arrays[heading]
    if column.dtype.kind != "f" or np.isfinite(column).all():
        return

    row = int(np.argmin(np.isfinite(column)))
    place = f"line {content.lines[row]}" if content.lines else f"row {row}"
    message = f"{place}: the column `{heading}` contains `{column[row]}`"
    raise InvalidFieldError("routing-value", path, message, "Write a finite number.")


def refuse_summary_row(names: list[str], path: str) -> None:
    """Refuse a row label such as `total`, whose row would be counted as data."""
    for name in names:
        if labels.is_summary(name):
            message = f"the row `{name}` looks like a summary of the others"
            raise InvalidFieldError("routing-value", path, message, "Remove it.")


def unambiguous(content: SidecarContent, values: NDArray[Any], path: str) -> NDArray[Any]:
    """Return the values, unless they are token counts whose points may be thousands separators.

    `6.100` may mean 6.1 or 6100, so beside `800` it is refused. If all counts have that form they
    are accepted, because the two readings then differ only in scale, and give the same plan.
    """
    # This has the `count` of such numbers in the table and the `line` of the first, or is `None`.
    ambiguous = content.ambiguous
    holds_token_counts = path.endswith(("loads", "transitions"))
    if ambiguous is None or not holds_token_counts:
        return values

    if not ambiguous.may_affect(values):  # Those numbers all stand in other columns.
        return values

    has_plain_counts_too = np.count_nonzero(values) > ambiguous.count
    if has_plain_counts_too:
        raise InvalidFieldError(
            "routing-value", path, f"line {ambiguous.line}: {ambiguous.message}", ambiguous.fix
        )
    return values
