"""Builds an array from a wide CSV table, which has a column per expert, layer, slot or GPU.

The columns are sorted by the numbers in their headings. The order of the rows depends on the field,
which `path` names, such as `workload.loads`:

- A `trace`, which lists the experts of each token, keeps the order of the file.
- Otherwise, *key* columns (`token`, `step`, `layer`, `gpu`) decide. `keys` maps each of them to the
  index of every line. Rows of `loads` with the same step and layer are added up.
- Without keys, labels in the first column decide. The *square* fields, `transitions` and
  `distance`, must have their rows in the same order as their columns.

`content` is the loaded file: `arrays` has its columns by heading, and `lines` one entry per row.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.sidecar import SidecarContent
from planner.models.expert_placement.input.array_checks import InvalidFieldError
from planner.models.expert_placement.input.tables import labels
from planner.models.expert_placement.input.tables.column_order import order_columns, unknown_layout
from planner.models.expert_placement.input.tables.columns import (
    number_column,
    refuse_not_finite,
    refuse_summary_row,
    unambiguous,
)
from planner.models.expert_placement.input.tables.long import load_axes, scatter_add

_ROW_LABELS = ("", "unnamed: 0", "index", "from", "source", "src")
"""Headings of a column that only labels the rows of a wide table."""


def from_labelled_matrix(content: SidecarContent, path: str) -> NDArray[Any]:
    """Return a square table whose rows and columns have the same labels, sorted by these labels.

    Here `content.arrays` has the labels under `from`, and the numbers under `matrix`.
    """
    names = content.arrays["from"].astype(str).tolist()
    refuse_summary_row(names, path)
    order = order_columns(names, path)
    return unambiguous(content, content.arrays["matrix"][np.ix_(order, order)], path)


def from_wide_table(
    content: SidecarContent,
    value_headings: list[str],
    keys: dict[str, NDArray[Any]],
    path: str,
    experts: int | None,
) -> NDArray[Any]:
    """Return the array of a table with a column per expert, layer, slot or GPU.

    `value_headings` are the headings of all columns but the keys. `experts` is the expected number
    of columns in the array, if known; a square table has as many as it has rows.
    """
    # Select the columns of the array, and put them in order.
    candidates = [heading for heading in value_headings if heading.lower() not in _ROW_LABELS]
    expected_count = len(content.lines) if _is_square(path) else experts
    array_headings = labels.array_columns(candidates, expected_count)
    if not array_headings:
        raise unknown_layout(value_headings, path)
    order = order_columns(array_headings, path)
    rows = np.column_stack([number_column(content, array_headings[index], path) for index in order])

    if path.endswith("trace"):  # The tokens keep the order of the file.
        return rows

    rows = unambiguous(content, rows, path)
    if keys:
        return _place_rows_by_keys(rows, keys, path)
    first_heading = value_headings[0]
    return _sort_rows_by_labels(content, rows, first_heading, array_headings, order, path)


def _is_square(path: str) -> bool:
    """Return whether a field is a matrix with the same experts or GPUs on both axes."""
    return path.endswith(("transitions", "distance"))


def _place_rows_by_keys(
    rows: NDArray[Any], keys: dict[str, NDArray[Any]], path: str
) -> NDArray[Any]:
    """Add up loads with the same step and layer; sort other rows by their first key."""
    if path.endswith("loads"):
        # `load_axes` gives each row's step and layer, or only its layer. Without either, all rows
        # belong to layer 0.
        row_indices = load_axes(keys) or [np.zeros(len(rows), dtype=int)]

        # The indices broadcast to [row, expert], so that result[step, layer, e] += rows[row, e].
        axes = [index[:, None] for index in row_indices]
        return scatter_add([*axes, np.arange(rows.shape[1])], rows, path, min_width=0)

    first_key = next(iter(keys.values()))
    sorted_rows: NDArray[Any] = rows[np.argsort(first_key, kind="stable")]
    return sorted_rows


def _sort_rows_by_labels(
    content: SidecarContent,
    rows: NDArray[Any],
    first_heading: str,
    array_headings: list[str],
    column_order: list[int],
    path: str,
) -> NDArray[Any]:
    """Sort the rows of a wide table without keys by the labels in its first column, if any."""
    # Rows that are labelled like the columns take the order of the columns.
    if _is_square(path):
        row_labels = content.arrays[first_heading].tolist()
        if row_labels == array_headings:
            return rows[column_order]

    # A first column that is neither part of the array nor a statistic, such as a total, has labels.
    has_row_labels = first_heading not in array_headings and not labels.is_summary(first_heading)
    if has_row_labels:
        return rows[_row_order(content, first_heading, path)]

    # Without labels, it is unknown whether the rows of a matrix are permuted like its columns.
    if _is_square(path) and column_order != sorted(column_order):
        message = "the columns are not in the order of their numbers, and the rows have no labels"
        raise InvalidFieldError(
            "sidecar-array", path, message, "Label the rows in a first column `from`."
        )
    return rows


def _row_order(content: SidecarContent, heading: str, path: str) -> list[int]:
    """Return the order of the rows by a first column that is not part of the array."""
    column = content.arrays[heading]
    # Numbers under an unknown heading may be data rather than labels.
    if column.dtype.kind in "iuf" and heading.lower() not in _ROW_LABELS:
        fix = "Call it `layer` or `step` if it counts those, or remove it."
        raise InvalidFieldError(
            "sidecar-array", path, f"the first column, `{heading}`, is not known", fix
        )
    refuse_not_finite(content, heading, path)
    names = column.astype(str).tolist()
    refuse_summary_row(names, path)

    # An index that starts again, as after `pandas.concat`, gives no order.
    if len(set(names)) < len(names):
        return list(range(len(names)))
    return labels.order_of(names)
