"""An array of an instance: nested lists in place, or a side-car."""

import math
import re
from collections.abc import Mapping
from typing import Annotated, Any

import numpy as np
from numpy.typing import NDArray
from pydantic import ValidationInfo, WrapValidator

from planner.models.base.errors import Issue, PicklableError
from planner.models.base.faults import fault
from planner.models.base.record import Text
from planner.models.base.sidecar import Sidecar, SidecarContent, no_number

FAULTS = {
    "routing-shape": (
        "An array does not fit the layers, experts or GPUs.",
        "loads of 60 layers for a model of 58",
        "Give the axes that the message names.",
    ),
    "routing-value": (
        "An array holds an id or a count that cannot be.",
        "expert 64 of 64",
        "Mend the entry, or the sizes of the model.",
    ),
}

_LARGEST = 2**26
"""Entries of an array that is made from the rows of a table."""


class ArrayFile(Sidecar):
    """An array in a `.npz`, `.npy` or `.csv` file beside the instance.

    A table has a header, and either one row of the array per line, or the columns `token, layer,
    expert` (a trace; more lines or `expert_1`, ... for top-k) or `step, layer, expert, count`
    (loads; `step` may be missing).
    """

    array: Text | tuple[Text, ...] | None = None
    """Its name in an `.npz` with several, by default that of the field; a list is stacked."""


class UnfitError(PicklableError):
    """A field does not fit the others; `issue` says how."""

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
        raise fault("array-shape", "the rows have different lengths", fix) from None
    if array.ndim == 0 or array.dtype.kind not in "iuf" or not np.isfinite(array).all():
        raise fault("array-type", "this is no list of finite numbers", fix)
    return list(array.tolist())


Numbers = Annotated[ArrayFile | list[Any], WrapValidator(_read)]


def array_of(
    numbers: ArrayFile | list[Any], path: str, *, experts: int | None = None
) -> NDArray[Any]:
    """Return the array of the field at `path`; raises `UnfitError`.

    A table of counts may leave out some of the `experts`, if these are known.
    """
    if isinstance(numbers, list):
        array = np.asarray(numbers)
    elif numbers.file.lower().endswith(".csv"):
        array = from_table(numbers.content, path, experts)
    else:
        array = from_archive(numbers.content.arrays, numbers.array, path)
    if array.size == 0 or array.dtype.kind not in "iuf":
        raise UnfitError("routing-value", path, "the array holds no numbers", "Give numbers.")
    return array


def from_archive(
    arrays: Mapping[str, NDArray[Any]], names: str | tuple[str, ...] | None, path: str
) -> NDArray[Any]:
    """Return the named arrays, else the only one, else that with the name of the field."""
    names = names or (next(iter(arrays)) if len(arrays) == 1 else path.rpartition(".")[2])
    for name in (names,) if isinstance(names, str) else names:
        if name not in arrays:
            fix = f"Name one with `array`: {', '.join(arrays)}."
            raise UnfitError("sidecar-array", path, f"the file has no array `{name}`", fix)
    if isinstance(names, str):
        return arrays[names]
    if len({arrays[name].shape for name in names}) > 1:
        raise UnfitError("sidecar-shape", path, "the arrays differ in shape", "Name equal ones.")
    return np.stack([arrays[name] for name in names])


def from_table(content: SidecarContent, path: str, experts: int | None) -> NDArray[Any]:
    """Return the array that a table holds in one of the layouts of `ArrayFile`."""
    if "corner" in content.arrays and "matrix" in content.arrays:
        return content.arrays["matrix"]
    columns = {}
    for name, column in content.arrays.items():
        if column.dtype.kind not in "iuf" or not len(column):
            message = f"the column `{name}` is not of numbers: {no_number(content, name)}"
            raise UnfitError("routing-value", path, message, "Mend or remove it.")
        columns[re.sub(r"[_ ](id|idx|index)$", "", name.lower())] = column
    names = list(columns)
    keys = [name for name in ("token", "step", "layer", "gpu") if name in columns]
    values = [columns[name] for name in names if name not in (*keys, "expert")]
    places = [np.unique(columns[name], return_inverse=True)[1] for name in keys]
    chosen = [columns[name] for name in names if re.fullmatch(r"(expert|e|top)_?\d*", name)]
    is_trace = path.endswith("trace")
    if is_trace and keys == ["token", "layer"] and chosen:
        return _long_trace(places[0], places[1], np.column_stack(chosen), path)
    if not is_trace and "expert" in columns and len(values) == 1:
        expert = ids_of(columns["expert"], path, experts or 4096, least=0)
        return _summed([*places, expert], values[0], path, experts or 0)
    if "expert" in columns or not values or (is_trace and keys not in ([], ["token"])):
        fix = (
            "Give `token, layer, expert`, or `layer, expert, count`, or a row of the array a line."
        )
        raise UnfitError("sidecar-array", path, f"the columns are {', '.join(names[:9])}", fix)
    rows = np.column_stack(values)
    if keys and path.endswith("loads"):
        return _summed([*(at[:, None] for at in places), np.arange(len(values))], rows, path, 0)
    return rows[np.argsort(places[0], kind="stable")] if keys and not is_trace else rows


def _summed(at: list[NDArray[Any]], counts: NDArray[Any], path: str, width: int) -> NDArray[Any]:
    shape = [int(axis.max()) + 1 for axis in at]
    array = _blank([*shape[:-1], max(shape[-1], width)], 0, path)
    np.add.at(array, tuple(at), amounts_of(counts, path))
    return array


def _long_trace(
    token: NDArray[Any], layer: NDArray[Any], chosen: NDArray[Any], path: str
) -> NDArray[Any]:
    tokens, layers = int(token.max()) + 1, int(layer.max()) + 1
    order = np.argsort(token * layers + layer, kind="stable")
    cell = (token * layers + layer)[order]
    rank = np.arange(len(cell)) - np.searchsorted(cell, cell)
    trace = _blank([tokens * layers, int(rank.max()) + 1, chosen.shape[1]], -1, path)
    trace[cell, rank] = chosen[order]
    return trace.reshape(tokens, layers, -1)


def _blank(shape: list[int], value: float, path: str) -> NDArray[Any]:
    if math.prod(shape) > _LARGEST:
        message = f"the table spans an array of the shape {shape}"
        raise UnfitError("routing-shape", path, message, "Check the names of its columns.")
    return np.full(shape, float(value))


def ids_of(array: NDArray[Any], path: str, experts: int, least: int = -1) -> NDArray[np.int16]:
    """Return an array of expert ids; raises `UnfitError` at the first that is none."""
    wrong = (array < least) | (array >= experts)
    if array.dtype.kind == "f":
        wrong |= array != np.rint(array)
    _refuse(array, wrong, path, f"Give ids from 0 to {experts - 1}, or mend `model.experts`.")
    return array.astype(np.int16)


def amounts_of(array: NDArray[Any], path: str) -> NDArray[np.float64]:
    """Return an array of counts or costs; raises `UnfitError` at the first that is none."""
    amounts = array.astype(np.float64)
    wrong = (amounts != 0) & ~((amounts >= 1e-60) & (amounts <= 1e18))
    _refuse(array, wrong, path, "Give 0, or numbers from 1e-60 to 1e18.")
    return amounts


def _refuse(array: NDArray[Any], wrong: NDArray[np.bool_], path: str, fix: str) -> None:
    if wrong.any():
        at = [int(index) for index in np.unravel_index(wrong.argmax(), wrong.shape)]
        raise UnfitError("routing-value", path, f"the entry {at} is {array[tuple(at)]:g}", fix)
