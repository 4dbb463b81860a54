"""Reads and validates an instance's arrays, from inline lists, NumPy files or CSV tables.

`array_of` is the entry point. Throughout, `path` is the dotted name of the field, such as
`workload.loads`; it decides which table layouts are accepted, and locates errors.

A CSV table has one of three layouts, which `from_table` recognises by the headings:

- A *labelled matrix* has the same names on its rows and columns.
- A *long* table has a line per entry, such as `token, layer, expert` or `layer, expert, count`.
- A *wide* table has a line per row of the array, and a column per expert, layer, slot or GPU.

*Key* columns (`token`, `step`, `layer`, `gpu`) say where a line belongs. Their ids need not be
consecutive: each is replaced by its *rank* among the distinct ids of the column.
"""

import itertools
import math
import re
from collections.abc import Mapping
from typing import Annotated, Any

import numpy as np
from numpy.typing import NDArray
from pydantic import ValidationInfo, WrapValidator

from planner.models.base.errors import Issue, PicklableError
from planner.models.base.field_errors import field_error
from planner.models.base.record import Text
from planner.models.base.sidecar import Sidecar, SidecarContent, no_number
from planner.models.expert_placement.input import labels

INPUT_ERRORS = {
    "routing-shape": (
        "The shape of an array does not match the layers, experts or GPUs.",
        "loads of 60 layers for a model of 58",
        "Give the axes that the message names.",
    ),
    "routing-value": (
        "An array holds an invalid id or count.",
        "expert 64 of 64",
        "Fix the entry or the model sizes.",
    ),
}

_MAX_ENTRIES = 2**26
"""Maximum number of entries of an array that is built from the rows of a table."""
_MAX_EXPERTS = 4096
"""Limit on the expert ids of a table if the number of experts is unknown, as `fields.MAX_SIZE`."""
_KEYS = ("token", "step", "layer", "gpu")
_COUNTS = ("count", "load", "tokens")
"""Headings of the column with the token counts in a long table."""
_ROW_LABELS = ("", "unnamed: 0", "index", "from", "source", "src")
"""Headings of a column that only labels the rows of a wide table."""
_EXPERT_ID_NAME = re.compile(r"(expert|e|top)[-_ ]?\d*")
"""Names of the columns with expert ids in a long trace, such as `expert`, `e0` or `top_2`."""
_ID_SUFFIX = re.compile(r"(?<=\w{3})[-_ ]?(id|idx|index)$")
"""The end of a heading such as `layer_id` or `token index`, after at least three characters."""
_LAYER_FORMS = ("l#", "layer#")
"""Forms of headings that name a layer. A form has `#` for each number: `Layer_3` has `layer#`."""
_MAX_COLUMNS_SHOWN = 9
_LAYOUTS = (
    "Give the columns `token, layer, expert` or `layer, expert, count`, or one array row per line."
)


class ArrayFile(Sidecar):
    """An array in a `.npz`, `.npy` or `.csv` file next to the instance.

    A table has a header, and either one row of the array per line, or the columns `token, layer,
    expert` (a trace; more lines or `expert_1`, ... for top-k) or `step, layer, expert, count`
    (loads; `step` may be missing). Numbers in the headers (`e0`, `e1`, ...) give the order of the
    columns; other columns, such as `total`, are ignored with a note.
    """

    array: Text | tuple[Text, ...] | None = None
    """Array name in an `.npz` file, by default the field's name; a list of names is stacked."""


class InvalidFieldError(PicklableError):
    """A field is invalid or inconsistent with the others; `issue` describes the error."""

    def __init__(self, code: str, path: str, message: str, fix: str) -> None:
        super().__init__(message)
        self.issue = Issue(code=code, loc=tuple(path.split(".")), message=message, fix=fix)


def _read(value: object, handler: object, info: ValidationInfo) -> ArrayFile | list[Any]:
    """Validate an array field: a file name, a mapping that names a file, or nested lists."""
    if isinstance(value, str | Mapping):
        reference = {"file": value} if isinstance(value, str) else value
        return ArrayFile.model_validate(reference, context=info.context)

    fix = "Give lists of numbers, all of one length, or `{file: NAME.npz}`."
    try:
        array = np.asarray(value)
    except ValueError:
        raise field_error("array-shape", "the rows have different lengths", fix) from None
    if array.ndim == 0 or array.dtype.kind not in "iuf" or not np.isfinite(array).all():
        raise field_error("array-type", "this is not a list of finite numbers", fix)
    return list(array.tolist())


Numbers = Annotated[ArrayFile | list[Any], WrapValidator(_read)]


def array_of(
    numbers: ArrayFile | list[Any], path: str, *, experts: int | None = None
) -> NDArray[Any]:
    """Return the array of the field at `path`; raises `InvalidFieldError`.

    If the number of `experts` is given, a long table of counts may leave some of them out.
    """
    if isinstance(numbers, list):
        array = np.asarray(numbers)
    elif numbers.file.lower().endswith(".csv"):
        array = from_table(numbers.content, path, experts)
    else:
        array = from_archive(numbers.content.arrays, numbers.array, path)

    if array.size == 0 or array.dtype.kind not in "iuf":
        raise InvalidFieldError(
            "routing-value", path, "the array holds no numbers", "Give numbers."
        )
    return array


def from_archive(
    arrays: Mapping[str, NDArray[Any]], names: str | tuple[str, ...] | None, path: str
) -> NDArray[Any]:
    """Return an array of a NumPy file by its name, or a stack of several.

    Without `names`, return the file's only array, or else the one that is named like the field.
    """
    if not names:
        field_name = path.rpartition(".")[2]
        names = next(iter(arrays)) if len(arrays) == 1 else field_name

    required = (names,) if isinstance(names, str) else names
    for name in required:
        if name not in arrays:
            fix = f"Name one with `array`: {', '.join(arrays)}."
            if path.endswith("loads") and [entry.ndim for entry in arrays.values()].count(2) > 1:
                fix += " Several names, with commas and oldest first, are read as time windows."
            raise InvalidFieldError("sidecar-array", path, f"the file has no array `{name}`", fix)

    if isinstance(names, str):
        return arrays[names]
    if len({arrays[name].shape for name in names}) > 1:
        raise InvalidFieldError(
            "sidecar-shape", path, "the arrays differ in shape", "Name arrays of the same shape."
        )
    return np.stack([arrays[name] for name in names])


def from_table(content: SidecarContent, path: str, experts: int | None) -> NDArray[Any]:
    """Return the array of a CSV table, whose columns are `content.arrays`.

    Only the columns that are used are looked up, so that the loader can name the others.
    """
    if "corner" in content.arrays and "matrix" in content.arrays:
        return _from_labelled_matrix(content, path)

    heading_of = _headings_by_name(content)
    keys = {name: _ranks(content, heading_of[name], path) for name in _KEYS if name in heading_of}
    value_columns = [heading_of[name] for name in heading_of if name not in (*keys, "expert")]

    # A long trace has the columns `token` and `layer`, and one or more columns of expert ids.
    is_trace = path.endswith("trace")
    expert_columns = [heading_of[name] for name in heading_of if _EXPERT_ID_NAME.fullmatch(name)]
    if is_trace and list(keys) == ["token", "layer"] and expert_columns:
        ids = [_ids(content, expert_columns[i], path) for i in labels.order_of(expert_columns)]
        return _long_trace(keys["token"], keys["layer"], np.column_stack(ids), path)

    # A long table of loads has the column `expert`, and one column of counts under any name.
    count_columns = [name for name in value_columns if name.lower() in _COUNTS] or value_columns
    if path.endswith("loads") and "expert" in heading_of and len(count_columns) == 1:
        expert_column = _ids(content, heading_of["expert"], path)
        expert = ids_of(expert_column, path, experts or _MAX_EXPERTS, least=0)
        tokens = _unambiguous(content, _numbers(content, count_columns[0], path), path)
        return _scatter_add([*_load_axes(keys), expert], tokens, path, min_width=experts or 0)

    # Any other table must be wide. A wide trace has one line per token, and so no other key.
    has_extra_keys = is_trace and any(name != "token" for name in keys)
    if "expert" in heading_of or not value_columns or has_extra_keys:
        raise _unknown_layout(list(heading_of), path)
    return _from_wide_table(content, value_columns, keys, path, experts)


def _from_labelled_matrix(content: SidecarContent, path: str) -> NDArray[Any]:
    """Return a square table, which the loader has stored as `corner`, `from` and `matrix`."""
    names = content.arrays["from"].astype(str).tolist()
    _refuse_summary_row(names, path)
    order = _column_order(names, path)
    return _unambiguous(content, content.arrays["matrix"][np.ix_(order, order)], path)


def _unknown_layout(columns: list[str], path: str) -> InvalidFieldError:
    message = f"the columns are {', '.join(columns[:_MAX_COLUMNS_SHOWN])}"
    return InvalidFieldError("sidecar-array", path, message, _LAYOUTS)


def _headings_by_name(content: SidecarContent) -> dict[str, str]:
    """Return the table's headings by their plain names, such as `{"layer": "Layer_ID"}`."""
    headings: dict[str, str] = {}
    for heading in content.arrays:
        name = _ID_SUFFIX.sub("", heading.lower())

        # An index takes precedence: beside `token_idx`, a `token_id` is that of the vocabulary.
        has_index_column = headings.get(name, "").lower().endswith(("idx", "index"))
        if not has_index_column:
            headings[name] = heading
    return headings


def _from_wide_table(
    content: SidecarContent,
    value_columns: list[str],
    keys: dict[str, NDArray[Any]],
    path: str,
    experts: int | None,
) -> NDArray[Any]:
    """Return the array of a table with a column per expert, layer, slot or GPU.

    `keys` holds the ranks of the key columns, and `value_columns` are the headings of all others.
    """
    # Select the columns of the array, and put them in order.
    candidates = [heading for heading in value_columns if heading.lower() not in _ROW_LABELS]
    expected_count = len(content.lines) if _is_square(path) else experts
    array_columns = labels.array_columns(candidates, expected_count)
    if not array_columns:
        raise _unknown_layout(value_columns, path)
    order = _column_order(array_columns, path)
    rows = np.column_stack([_numbers(content, array_columns[index], path) for index in order])

    if path.endswith("trace"):  # The tokens keep the order of the file.
        return rows

    rows = _unambiguous(content, rows, path)
    if keys:
        return _place_rows_by_keys(rows, keys, path)
    return _sort_rows_by_labels(content, rows, value_columns[0], array_columns, order, path)


def _is_square(path: str) -> bool:
    """Return whether a field is a matrix with the same experts or GPUs on both axes."""
    return path.endswith(("transitions", "distance"))


def _place_rows_by_keys(
    rows: NDArray[Any], keys: dict[str, NDArray[Any]], path: str
) -> NDArray[Any]:
    """Add up loads with the same step and layer; sort other rows by their first key."""
    if path.endswith("loads"):
        row_indices = _load_axes(keys) or [np.zeros(len(rows), dtype=int)]
        axes = [index[:, None] for index in row_indices]
        return _scatter_add([*axes, np.arange(rows.shape[1])], rows, path, min_width=0)

    first_key = next(iter(keys.values()))
    return rows[np.argsort(first_key, kind="stable")]


def _sort_rows_by_labels(
    content: SidecarContent,
    rows: NDArray[Any],
    first_column: str,
    array_columns: list[str],
    column_order: list[int],
    path: str,
) -> NDArray[Any]:
    """Sort the rows of a wide table without keys by the labels in its first column, if any."""
    # Rows that are labelled like the columns take the order of the columns.
    if _is_square(path) and content.arrays[first_column].tolist() == array_columns:
        return rows[column_order]

    has_row_labels = first_column not in array_columns and not labels.is_summary(first_column)
    if has_row_labels:
        return rows[_row_order(content, first_column, path)]

    # Without labels, it is unknown whether the rows of a matrix are permuted like its columns.
    if _is_square(path) and column_order != sorted(column_order):
        message = "the columns are not in the order of their numbers, and the rows have no labels"
        raise InvalidFieldError(
            "sidecar-array", path, message, "Label the rows in a first column `from`."
        )
    return rows


def _column_order(names: list[str], path: str) -> list[int]:
    """Return the order of a wide table's columns; refuse headings that do not fit the field."""
    # A distance matrix may be headed by host names instead of GPU numbers. If these names are not
    # sorted, their order is taken to be the user's order of ranks, and is kept.
    if path.endswith("distance") and not labels.is_index(names[0]) and names != sorted(names):
        return list(range(len(names)))

    needs_experts = path.endswith(("loads", "transitions"))
    if needs_experts:
        _refuse_layer_columns(names, path)
    _refuse_combined_axes(names, path)

    order = labels.order_of(names)
    _check_column_numbers(names, order, path, allows_gaps=not needs_experts)
    return order


def _refuse_layer_columns(names: list[str], path: str) -> None:
    """Refuse a transposed table, which has a column per layer instead of one per expert."""
    if {labels.form_of(name) for name in names}.issubset(_LAYER_FORMS):
        message = f"`{names[0]}` names a layer, but the columns must be experts"
        raise InvalidFieldError("sidecar-array", path, message, "Transpose the table.")


def _refuse_combined_axes(names: list[str], path: str) -> None:
    """Refuse headings such as `layer0_expert1`, in which more than one number varies."""
    starts_with_layer = labels.form_of(names[0]).startswith(_LAYER_FORMS)
    if starts_with_layer and len(labels.varying_numbers(names)) > 1:
        message = f"`{names[0]}` to `{names[-1]}` combine two axes in the columns"
        raise InvalidFieldError("sidecar-array", path, message, _LAYOUTS)


def _check_column_numbers(
    names: list[str], order: list[int], path: str, *, allows_gaps: bool
) -> None:
    """Refuse numbered headings that repeat a number, or that skip one unless this is allowed."""
    numbers = labels.numbers_of(names)
    if not numbers:
        return

    for left, right in itertools.pairwise(order):
        both = f"`{names[left]}` and `{names[right]}`"
        if numbers[left] == numbers[right]:
            raise InvalidFieldError(
                "sidecar-array", path, f"{both} have the same number", "Keep one."
            )
        if not allows_gaps and numbers[right] > numbers[left] + 1:
            fix = "Give every expert a column, with 0 if it had no tokens."
            raise InvalidFieldError(
                "sidecar-array", path, f"a column is missing between {both}", fix
            )


def _row_order(content: SidecarContent, heading: str, path: str) -> list[int]:
    """Return the order of the rows by a first column that is not part of the array."""
    column = content.arrays[heading]
    if column.dtype.kind in "iuf" and heading.lower() not in _ROW_LABELS:
        fix = "Call it `layer` or `step` if it counts those, or remove it."
        raise InvalidFieldError(
            "sidecar-array", path, f"the first column, `{heading}`, is not known", fix
        )
    _refuse_not_finite(content, heading, path)
    names = column.astype(str).tolist()
    _refuse_summary_row(names, path)

    # An index that starts again, as after `pandas.concat`, gives no order.
    if len(set(names)) < len(names):
        return list(range(len(names)))
    return labels.order_of(names)


def _load_axes(keys: dict[str, NDArray[Any]]) -> list[NDArray[Any]]:
    """Return each row's step and layer, as far as the table has them; GPUs are added up."""
    step = keys.get("step", keys.get("token"))
    if step is not None:
        return [step, keys.get("layer", np.zeros_like(step))]
    return [keys["layer"]] if "layer" in keys else []


def _numbers(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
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


def _ids(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
    """Return a column of numbers, which may be written as labels such as `layer_3`."""
    column = content.arrays[heading]
    if column.dtype.kind == "U":
        distinct, label_of_row = np.unique(column, return_inverse=True)
        names = distinct.tolist()
        _refuse_summary_row(names, path)

        if all(name[:1].isalpha() for name in names):
            numbers = labels.numbers_of(names)
            if numbers:
                return np.array(numbers)[label_of_row]
    return _numbers(content, heading, path)


def _ranks(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
    """Return the rank of each row's id among the distinct ids of its column."""
    _refuse_not_finite(content, heading, path)
    _, ranks = np.unique(_ids(content, heading, path), return_inverse=True)
    return ranks


def _refuse_not_finite(content: SidecarContent, heading: str, path: str) -> None:
    """Refuse NaN and infinity in a column that orders the rows; sorting would move their rows."""
    column = content.arrays[heading]
    if column.dtype.kind != "f" or np.isfinite(column).all():
        return

    row = int(np.argmin(np.isfinite(column)))
    place = f"line {content.lines[row]}" if content.lines else f"row {row}"
    message = f"{place}: the column `{heading}` contains `{column[row]}`"
    raise InvalidFieldError("routing-value", path, message, "Write a finite number.")


def _refuse_summary_row(names: list[str], path: str) -> None:
    """Refuse a row label such as `total`, whose row would be counted as data."""
    for name in names:
        if labels.is_summary(name):
            message = f"the row `{name}` looks like a summary of the others"
            raise InvalidFieldError("routing-value", path, message, "Remove it.")


def _unambiguous(content: SidecarContent, values: NDArray[Any], path: str) -> NDArray[Any]:
    """Return the values, unless they are token counts whose points may be thousands separators.

    `6.100` beside `800` is refused. If all counts have three decimals they are accepted, because
    the two readings then differ only in scale, and give the same plan.
    """
    ambiguous = content.ambiguous  # A summary of the table's numbers that look like `6.100`.
    if ambiguous is None or not path.endswith(("loads", "transitions")):
        return values

    # If the non-zero values outnumber the ambiguous ones, some are written without a point.
    if ambiguous.may_affect(values) and ambiguous.count < np.count_nonzero(values):
        raise InvalidFieldError(
            "routing-value", path, f"line {ambiguous.line}: {ambiguous.message}", ambiguous.fix
        )
    return values


def _scatter_add(
    indices: list[NDArray[Any]], counts: NDArray[Any], path: str, min_width: int
) -> NDArray[Any]:
    """Add up `counts` at their `indices`, one per axis, in an array of at least `min_width`."""
    shape = [int(axis.max()) + 1 for axis in indices]
    array = _allocate([*shape[:-1], max(shape[-1], min_width)], 0, path)
    np.add.at(array, tuple(indices), amounts_of(counts, path))
    return array


def _long_trace(
    token: NDArray[Any], layer: NDArray[Any], chosen: NDArray[Any], path: str
) -> NDArray[Any]:
    """Return the trace [tokens, layers, k] of a long table, padded with -1.

    Each line has a `token`, a `layer`, and a row of `chosen` experts. Lines with the same token and
    layer are joined in the order of the file.
    """
    tokens = int(token.max()) + 1
    layers = int(layer.max()) + 1

    # Sort the lines by their cell, a pair of token and layer, and number them within each cell.
    cell_of_line = token * layers + layer
    order = np.argsort(cell_of_line, kind="stable")
    cells = cell_of_line[order]
    position_in_cell = np.arange(len(cells)) - np.searchsorted(cells, cells)

    lines_per_cell = int(position_in_cell.max()) + 1
    trace = _allocate([tokens * layers, lines_per_cell, chosen.shape[1]], -1, path)
    trace[cells, position_in_cell] = chosen[order]
    return trace.reshape(tokens, layers, -1)


def _allocate(shape: list[int], value: float, path: str) -> NDArray[Any]:
    """Return an array filled with `value`, unless it would be too large."""
    if math.prod(shape) > _MAX_ENTRIES:
        message = f"the table implies an array of shape {shape}"
        raise InvalidFieldError("routing-shape", path, message, "Check the names of its columns.")
    return np.full(shape, float(value))


def ids_of(array: NDArray[Any], path: str, experts: int, least: int = -1) -> NDArray[np.int16]:
    """Return an array of expert ids; raises `InvalidFieldError` at the first invalid entry.

    `least` is the lowest valid id. The default allows -1, which marks padding or an empty slot.
    """
    if array.dtype.kind not in "biuf":
        message = f"the {path} holds text or null"
        raise InvalidFieldError(
            "routing-value", path, message, "Give ids as numbers without quotes."
        )

    is_invalid = (array < least) | (array >= experts)
    if array.dtype.kind == "f":
        is_invalid |= array != np.rint(array)
    _refuse(array, is_invalid, path, f"Give ids from 0 to {experts - 1}, or fix `model.experts`.")
    return array.astype(np.int16)


def amounts_of(array: NDArray[Any], path: str) -> NDArray[np.float64]:
    """Return an array of counts or costs; raises `InvalidFieldError` at the first invalid entry."""
    amounts = array.astype(np.float64)
    is_in_range = (amounts >= 1e-60) & (amounts <= 1e18)
    is_invalid = (amounts != 0) & ~is_in_range
    _refuse(array, is_invalid, path, "Give 0, or numbers from 1e-60 to 1e18.")
    return amounts


def _refuse(array: NDArray[Any], is_invalid: NDArray[np.bool_], path: str, fix: str) -> None:
    """Raise an error that names the first invalid entry, if there is one."""
    if is_invalid.any():
        position = [int(index) for index in np.unravel_index(is_invalid.argmax(), is_invalid.shape)]
        raise InvalidFieldError(
            "routing-value", path, f"the entry {position} is {array[tuple(position)]:g}", fix
        )
