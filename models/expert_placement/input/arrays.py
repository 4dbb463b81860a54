"""Reads and validates an instance's arrays, from inline lists, NumPy files or CSV tables.

`array_of` is the entry point. Throughout, `path` is the dotted name of the field, such as
`workload.loads`; it decides which table layouts are accepted, and locates errors.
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
_KEYS = ("token", "step", "layer", "gpu")
_COUNTS = ("count", "load", "tokens")
_ROW_LABELS = ("", "unnamed: 0", "index", "from", "source", "src")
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
    if isinstance(value, str | Mapping):
        named = {"file": value} if isinstance(value, str) else value
        return ArrayFile.model_validate(named, context=info.context)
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

    A table of counts may leave out some of the `experts`, if these are known.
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
    """Return the named arrays, else the only one, else that with the name of the field."""
    names = names or (next(iter(arrays)) if len(arrays) == 1 else path.rpartition(".")[2])
    for name in (names,) if isinstance(names, str) else names:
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
    """Return the array that a table holds in one of the layouts of `ArrayFile`.

    Only the columns that are used are looked up, so that the loader can name the others.
    """
    if "corner" in content.arrays and "matrix" in content.arrays:
        names = content.arrays["from"].astype(str).tolist()
        _refuse_summary_row(names, path)
        order = _column_order(names, path)
        return _unambiguous(content, content.arrays["matrix"][np.ix_(order, order)], path)
    headings: dict[str, str] = {}
    for heading in content.arrays:
        name = re.sub(r"(?<=\w{3})[-_ ]?(id|idx|index)$", "", heading.lower())
        # Beside `token_idx`, a `token_id` is that of the vocabulary.
        if not headings.get(name, "").lower().endswith(("idx", "index")):
            headings[name] = heading
    keys = {name: _ranks(content, headings[name], path) for name in _KEYS if name in headings}
    others = [headings[name] for name in headings if name not in (*keys, "expert")]
    is_trace = path.endswith("trace")
    chosen = [headings[name] for name in headings if re.fullmatch(r"(expert|e|top)[-_ ]?\d*", name)]
    if is_trace and list(keys) == ["token", "layer"] and chosen:
        ids = [_ids(content, chosen[index], path) for index in labels.order_of(chosen)]
        return _long_trace(keys["token"], keys["layer"], np.column_stack(ids), path)
    counts = [name for name in others if name.lower() in _COUNTS] or others
    if path.endswith("loads") and "expert" in headings and len(counts) == 1:
        expert = ids_of(_ids(content, headings["expert"], path), path, experts or 4096, least=0)
        tokens = _unambiguous(content, _numbers(content, counts[0], path), path)
        return _scatter_add([*_load_axes(keys), expert], tokens, path, experts or 0)
    if "expert" in headings or not others or (is_trace and set(keys) - {"token"}):
        message = f"the columns are {', '.join(list(headings)[:9])}"
        raise InvalidFieldError("sidecar-array", path, message, _LAYOUTS)
    return _from_wide_table(content, others, keys, path, experts)


def _from_wide_table(
    content: SidecarContent,
    headings: list[str],
    keys: dict[str, NDArray[Any]],
    path: str,
    experts: int | None,
) -> NDArray[Any]:
    """Return the array of a table with a column per expert, layer, slot or GPU.

    `keys` holds each row's rank by `step`, `layer` and the like; `headings` are the other columns.
    """
    is_square = path.endswith(("transitions", "distance"))
    unlabelled = [name for name in headings if name.lower() not in _ROW_LABELS]
    names = labels.array_columns(unlabelled, len(content.lines) if is_square else experts)
    if not names:
        raise InvalidFieldError(
            "sidecar-array", path, f"the columns are {', '.join(headings[:9])}", _LAYOUTS
        )
    order = _column_order(names, path)
    rows = np.column_stack([_numbers(content, names[index], path) for index in order])
    if path.endswith("trace"):
        return rows
    rows = _unambiguous(content, rows, path)
    if keys and path.endswith("loads"):
        axes = [index[:, None] for index in _load_axes(keys) or [np.zeros(len(rows), dtype=int)]]
        return _scatter_add([*axes, np.arange(len(names))], rows, path, 0)
    if keys:
        return rows[np.argsort(next(iter(keys.values())), kind="stable")]
    if is_square and content.arrays[headings[0]].tolist() == names:
        return rows[order]
    if headings[0] not in names and not labels.is_summary(headings[0]):
        return rows[_row_order(content, headings[0], path)]
    if is_square and order != sorted(order):
        message = "the columns are not in the order of their numbers, and the rows have no labels"
        raise InvalidFieldError(
            "sidecar-array", path, message, "Label the rows in a first column `from`."
        )
    return rows


def _column_order(names: list[str], path: str) -> list[int]:
    """Return the order of the columns of a wide table; refuse those that are not its axis."""
    if path.endswith("distance") and not labels.is_index(names[0]) and names != sorted(names):
        return list(range(len(names)))  # Host names, in the user's order of ranks.
    is_of_experts = path.endswith(("loads", "transitions"))
    if is_of_experts and {labels.form_of(name) for name in names} <= {"l#", "layer#"}:
        message = f"`{names[0]}` names a layer, but the columns must be experts"
        raise InvalidFieldError("sidecar-array", path, message, "Transpose the table.")
    has_layers = labels.form_of(names[0]).startswith(("l#", "layer#"))
    if has_layers and len(labels.counters(names)) > 1:
        message = f"`{names[0]}` to `{names[-1]}` combine two axes in the columns"
        raise InvalidFieldError("sidecar-array", path, message, _LAYOUTS)
    order = labels.order_of(names)
    if numbers := labels.numbers_of(names):
        for left, right in itertools.pairwise(order):
            both = f"`{names[left]}` and `{names[right]}`"
            if numbers[left] == numbers[right]:
                raise InvalidFieldError(
                    "sidecar-array", path, f"{both} have the same number", "Keep one."
                )
            if is_of_experts and numbers[right] > numbers[left] + 1:
                fix = "Give every expert a column, with 0 if it had no tokens."
                raise InvalidFieldError(
                    "sidecar-array", path, f"a column is missing between {both}", fix
                )
    return order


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
    return labels.order_of(names) if len(set(names)) == len(names) else list(range(len(names)))


def _load_axes(keys: dict[str, NDArray[Any]]) -> list[NDArray[Any]]:
    """Return each row's step and layer, as far as the table has them; GPUs are added up."""
    step = keys.get("step", keys.get("token"))
    if step is not None:
        return [step, keys.get("layer", np.zeros_like(step))]
    return [keys["layer"]] if "layer" in keys else []


def _numbers(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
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
        distinct, inverse = np.unique(column, return_inverse=True)
        names = distinct.tolist()
        _refuse_summary_row(names, path)
        if all(name[:1].isalpha() for name in names) and (numbers := labels.numbers_of(names)):
            return np.array(numbers)[inverse]
    return _numbers(content, heading, path)


def _ranks(content: SidecarContent, heading: str, path: str) -> NDArray[Any]:
    """Return the rank of each row's id among the distinct ones of its column."""
    _refuse_not_finite(content, heading, path)
    return np.unique(_ids(content, heading, path), return_inverse=True)[1]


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
    for name in filter(labels.is_summary, names):
        message = f"the row `{name}` looks like a summary of the others"
        raise InvalidFieldError("routing-value", path, message, "Remove it.")


def _unambiguous(content: SidecarContent, values: NDArray[Any], path: str) -> NDArray[Any]:
    """Return the values; refuse counts of tokens such as `6.100` beside `800`.

    Where all have three decimals the reading changes only their scale, not the plan.
    """
    points = content.ambiguous
    if points is None or not path.endswith(("loads", "transitions")):
        return values
    if points.may_affect(values) and points.count < np.count_nonzero(values):
        raise InvalidFieldError(
            "routing-value", path, f"line {points.line}: {points.message}", points.fix
        )
    return values


def _scatter_add(
    indices: list[NDArray[Any]], counts: NDArray[Any], path: str, width: int
) -> NDArray[Any]:
    """Accumulate `counts` at their indices into an array with at least `width` columns."""
    shape = [int(axis.max()) + 1 for axis in indices]
    array = _allocate([*shape[:-1], max(shape[-1], width)], 0, path)
    np.add.at(array, tuple(indices), amounts_of(counts, path))
    return array


def _long_trace(
    token: NDArray[Any], layer: NDArray[Any], chosen: NDArray[Any], path: str
) -> NDArray[Any]:
    """Return the trace [tokens, layers, k] of a long-format table, padded with -1."""
    tokens, layers = int(token.max()) + 1, int(layer.max()) + 1
    order = np.argsort(token * layers + layer, kind="stable")
    cell = (token * layers + layer)[order]
    rank = np.arange(len(cell)) - np.searchsorted(cell, cell)
    trace = _allocate([tokens * layers, int(rank.max()) + 1, chosen.shape[1]], -1, path)
    trace[cell, rank] = chosen[order]
    return trace.reshape(tokens, layers, -1)


def _allocate(shape: list[int], value: float, path: str) -> NDArray[Any]:
    if math.prod(shape) > _MAX_ENTRIES:
        message = f"the table implies an array of shape {shape}"
        raise InvalidFieldError("routing-shape", path, message, "Check the names of its columns.")
    return np.full(shape, float(value))


def ids_of(array: NDArray[Any], path: str, experts: int, least: int = -1) -> NDArray[np.int16]:
    """Return an array of expert ids; raises `InvalidFieldError` at the first invalid entry."""
    if array.dtype.kind not in "biuf":
        message = f"the {path} holds text or null"
        raise InvalidFieldError(
            "routing-value", path, message, "Give ids as numbers without quotes."
        )
    wrong = (array < least) | (array >= experts)
    if array.dtype.kind == "f":
        wrong |= array != np.rint(array)
    _refuse(array, wrong, path, f"Give ids from 0 to {experts - 1}, or fix `model.experts`.")
    return array.astype(np.int16)


def amounts_of(array: NDArray[Any], path: str) -> NDArray[np.float64]:
    """Return an array of counts or costs; raises `InvalidFieldError` at the first invalid entry."""
    amounts = array.astype(np.float64)
    wrong = (amounts != 0) & ~((amounts >= 1e-60) & (amounts <= 1e18))
    _refuse(array, wrong, path, "Give 0, or numbers from 1e-60 to 1e18.")
    return amounts


def _refuse(array: NDArray[Any], wrong: NDArray[np.bool_], path: str, fix: str) -> None:
    if wrong.any():
        position = [int(index) for index in np.unravel_index(wrong.argmax(), wrong.shape)]
        raise InvalidFieldError(
            "routing-value", path, f"the entry {position} is {array[tuple(position)]:g}", fix
        )
