"""Reads and validates traffic from sidecar files (CSV or NPZ): flow lists and demand matrices."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from pydantic_core import PydanticCustomError

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue, PicklableError
from planner.models.base.quantities import (
    LARGEST,
    LINK_RATE,
    RATE,
    SIZE,
    SMALLEST,
    Dimension,
    factor_of,
    parse,
    unit_in,
)
from planner.models.base.readable import counted
from planner.models.base.sidecar import Sidecar, no_number
from planner.models.topologies.naming import Naming

Loc = tuple[str | int, ...]
_SIZE = re.compile(r"size[\s_-]*[(\[]?\s*([^\W\d_]+)\s*[)\]]?|([^\W\d_]{2,})", re.IGNORECASE)
"""A column of sizes with its unit: `Size (GB)`, `size_mb`, `bytes`."""


@dataclass(frozen=True, eq=False, slots=True)
class Rows:
    """Messages read from a sidecar file, one entry each."""

    source: IntArray
    target: IntArray
    size: FloatArray


class TableError(PicklableError, ValueError):
    """A sidecar file that cannot be used; `issue` says why."""

    def __init__(self, loc: Loc, code: str, message: str, fix: str) -> None:
        self.issue = Issue(code=code, loc=loc, message=message, fix=fix)
        super().__init__(message)


def read_rows(
    sidecar: Sidecar,
    loc: Loc,
    names: Naming,
    kind: str,
    *,
    normalised: bool,
    rates: str | None = None,
) -> Rows:
    """Return the flows of a file with the columns `from`, `to` and `size`, or with a `matrix`.

    `from` and `to` hold positions in `names` (the nodes of one `kind`) or the names themselves.
    The unit of the sizes stands in the cells (`1.5 GB`), in the name of their column (`Size (GB)`,
    `bytes`) or beside the file. `rates` names a column of rates, which then takes their place.
    Raises `TableError` with the codes `sidecar-array`, `sidecar-shape`, `sidecar-index`,
    `sidecar-size` or one of the quantity codes.
    """
    arrays = sidecar.content.arrays
    dimension = SIZE if rates is None else LINK_RATE
    if "matrix" in arrays:
        return _matrix_rows(sidecar, loc, names, kind, dimension, normalised=normalised)
    if rates is None:
        size, unit = _size_column(sidecar, loc)
    else:
        size = rates
        unit = _resolve_unit(sidecar, loc, rates)
    columns = ("from", "to", size)
    for column in columns:
        if column not in arrays:
            raise _missing(
                sidecar,
                loc,
                column,
                "Give the columns `from`, `to` and `size` or `rate`",
            )
    lengths = {arrays[column].shape for column in columns}
    if len(lengths) > 1 or len(next(iter(lengths))) != 1:
        shapes = ", ".join(f"`{column}` {arrays[column].shape}" for column in columns)
        message = f"the columns of `{sidecar.file}` have different lengths: {shapes}"
        raise TableError(loc, "sidecar-shape", message, "Give one entry per message in each.")
    sizes = _amounts(sidecar, loc, size, unit, dimension, normalised=normalised)
    return Rows(
        source=_positions(sidecar, loc, "from", names, kind),
        target=_positions(sidecar, loc, "to", names, kind),
        size=sizes,
    )


def _matrix_rows(
    sidecar: Sidecar, loc: Loc, names: Naming, kind: str, dimension: Dimension, *, normalised: bool
) -> Rows:
    """Return the positive off-diagonal entries of the array `matrix`, amount[source, target].

    `from` names its rows and columns; without it they are the nodes in order. The `corner` of a
    table may hold the unit.
    """
    arrays = sidecar.content.arrays
    shape, nodes = arrays["matrix"].shape, np.arange(len(names))
    if "from" in arrays:
        nodes = _positions(sidecar, loc, "from", names, kind)
    if shape != (len(nodes), len(nodes)):
        message = f"`matrix` in `{sidecar.file}` has the shape {shape}, not {(len(nodes),) * 2}"
        raise TableError(loc, "sidecar-shape", message, "Give one row and column per node.")
    corner = sidecar.content.title("matrix")
    unit = sidecar.unit if normalised else _resolve_unit(sidecar, loc, corner)
    amounts = _amounts(sidecar, loc, "matrix", unit, dimension, normalised=normalised)
    np.fill_diagonal(amounts, 0.0)
    source, target = np.nonzero(amounts)
    return Rows(nodes[source], nodes[target], amounts[source, target])


def _missing(sidecar: Sidecar, loc: Loc, wanted: str, fix: str) -> TableError:
    present = ", ".join(f"`{name}`" for name in list(sidecar.content.arrays)[:8]) or "nothing"
    message = f"`{sidecar.file}` has no `{wanted}`; it contains {present}"
    return TableError(loc, "sidecar-array", message, f"{fix}.")


def _size_column(sidecar: Sidecar, loc: Loc) -> tuple[str, str | None]:
    """Return the name of the column of sizes, and its unit: that in the name, or of the file."""
    arrays = sidecar.content.arrays
    with_unit = [name for name in arrays if _unit_in(name) is not None]
    if "size" in arrays or len(with_unit) != 1:
        return "size", sidecar.unit
    return with_unit[0], _resolve_unit(sidecar, loc, with_unit[0])


def _unit_in(name: str) -> str | None:
    """Return the unit of size that the name of a column holds."""
    match = _SIZE.fullmatch(name.strip())
    unit = match and (match[1] or match[2])
    return unit if unit and SIZE.meaning(unit) is not None else None


def _resolve_unit(sidecar: Sidecar, loc: Loc, name: str) -> str | None:
    """Return the unit in the name of a column, or that of the file; refuse two different ones."""
    unit = _unit_in(name) or unit_in(name, SIZE) or unit_in(name, RATE)
    if unit is None or sidecar.unit is None:
        return unit or sidecar.unit
    in_name, beside = (SIZE.meaning(each) or RATE.meaning(each) for each in (unit, sidecar.unit))
    if in_name != beside:
        message = (
            f"the unit is `{sidecar.unit}`, but `{name}` in `{sidecar.file}` has a different one"
        )
        raise TableError((*loc, "unit"), "quantity-unit-unexpected", message, "Keep one of them.")
    return sidecar.unit


def _amounts(
    sidecar: Sidecar,
    loc: Loc,
    name: str,
    unit: str | None,
    dimension: Dimension,
    *,
    normalised: bool,
) -> FloatArray:
    """Return a column or a matrix in the base unit of `dimension`; bare numbers are in `unit`."""
    if sidecar.content.arrays[name].dtype.kind == "U" and not normalised:
        return _quantities(sidecar, loc, name, unit, dimension)
    factor = _unit_factor(sidecar, loc, unit, dimension, normalised=normalised)
    return _sizes(sidecar, loc, name) * factor


def _quantities(
    sidecar: Sidecar, loc: Loc, name: str, unit: str | None, dimension: Dimension
) -> FloatArray:
    """Return what `_amounts` does for cells of text."""
    column = sidecar.content.arrays[name]
    texts, first, text_of_row = np.unique(column.ravel(), return_index=True, return_inverse=True)
    sizes = []
    for text, row in zip(texts.tolist(), first.tolist(), strict=True):
        is_bare = unit is not None and text[-1:].isdigit()
        try:
            sizes.append(parse(f"{text} {unit}" if is_bare else text, dimension))
        except PydanticCustomError as error:
            context: Mapping[str, Any] = error.context or {}
            message = f"{context.get('message', error)}: {sidecar.content.entry(name, row)}"
            message = f"`{name}` in `{sidecar.file}`: {message}"
            raise TableError(loc, error.type, message, str(context.get("fix", ""))) from None
    return _check_range(sidecar, loc, np.array(sizes)[text_of_row].reshape(column.shape))


def _unit_factor(
    sidecar: Sidecar, loc: Loc, unit: str | None, dimension: Dimension, *, normalised: bool
) -> float:
    """Return the factor that converts the file's numbers to base units; 1 for normalised ones."""
    if normalised and unit is None:
        return 1.0
    if normalised:
        message = f"`{sidecar.file}` has the unit `{unit}` in an instance with `units: normalised`"
        raise TableError((*loc, "unit"), "quantity-unit-unexpected", message, "Remove the unit.")
    if unit is None:
        message = f"the {dimension.name}s in `{sidecar.file}` have no unit"
        example = dimension.examples[0].split()[1]
        fix = f"Give the unit next to the file name, for example `unit: {example}`."
        raise TableError((*loc, "unit"), "quantity-unit-missing", message, fix)
    try:
        return factor_of(unit, dimension)
    except PydanticCustomError as error:
        context: Mapping[str, Any] = error.context or {}
        message, fix = str(context.get("message", error)), str(context.get("fix", ""))
        raise TableError((*loc, "unit"), error.type, message, fix) from None


def _sizes(sidecar: Sidecar, loc: Loc, name: str) -> FloatArray:
    column = sidecar.content.arrays[name]
    if column.dtype.kind not in "iuf":
        message = f"`{name}` in `{sidecar.file}` is not numeric: {no_number(sidecar.content, name)}"
        raise TableError(loc, "sidecar-size", message, "Give every size as a bare number.")
    return _check_range(sidecar, loc, column.astype(np.float64))


def _check_range(sidecar: Sidecar, loc: Loc, sizes: FloatArray) -> FloatArray:
    """Return the sizes; raises `TableError` if one is negative, NaN or out of range."""
    bad = np.argwhere(~(sizes >= 0) | (sizes > LARGEST) | ((sizes > 0) & (sizes < SMALLEST)))
    if len(bad):
        cell = tuple(int(index) for index in bad[0])
        place = f"at {cell if len(cell) > 1 else cell[0]}"
        if sidecar.content.lines:
            place = f"in {sidecar.content.place(cell[0])}"
        message = (
            f"{len(bad)} of the amounts in `{sidecar.file}` are negative or out of range, the "
            f"first is {sizes[cell]} {place}"
        )
        raise TableError(
            loc, "sidecar-size", message, f"Give 0 or amounts from {SMALLEST:g} to {LARGEST:g}."
        )
    return sizes


def _positions(sidecar: Sidecar, loc: Loc, name: str, names: Naming, kind: str) -> IntArray:
    """Return the node index of each entry of a column of names or indices."""
    column = sidecar.content.arrays[name]
    if column.dtype.kind in "iu" and any(node.isdigit() for node in names):
        column = column.astype(str)  # Where nodes are named `1`, `2`, ... a number is a name.
    positions = names.positions(column)
    bad = np.flatnonzero(positions < 0)
    if len(bad):
        row = int(bad[0])
        message = (
            f"{counted(len(bad), 'entry', 'entries')} of `{name}` in `{sidecar.file}` "
            f"name{'s' if len(bad) == 1 else ''} no {kind}"
            f"{', the first is' if len(bad) > 1 else ':'} {sidecar.content.entry(name, row)}"
        )
        fix = f"Use positions from 0 to {len(names) - 1} or names: {names.describe()}."
        raise TableError(loc, "sidecar-index", message, fix if len(names) else _no_nodes(kind))
    return positions


def _no_nodes(kind: str) -> str:
    return f"The topology has no {kind}s; add them first."
