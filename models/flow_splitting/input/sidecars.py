"""Reads and validates traffic from sidecar files (CSV or NPZ): flow lists and demand matrices.

A sidecar is a data file that the instance refers to. Its content is a set of named arrays: either
the columns `from`, `to` and a size or rate, or a square `matrix`. `read_rows` converts both forms
into node indices and amounts in base units. In a normalised instance, amounts have no unit.

`sidecar.content.arrays` holds the arrays by name. `sidecar.unit` is the unit that the instance
gives beside the file name, or `None`. `loc` is the path of that field, where errors are reported.
"""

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
    example_unit,
    factor_of,
    parse,
    unit_in,
)
from planner.models.base.readable import counted
from planner.models.base.sidecar import Sidecar, no_number
from planner.models.topologies.naming import Naming

Loc = tuple[str | int, ...]
_SIZE = re.compile(
    r"size[\s_-]*[(\[]?\s*(?P<after_size>[^\W\d_]+)\s*[)\]]?|(?P<alone>[^\W\d_]{2,})", re.IGNORECASE
)
"""A column of sizes, whose unit is the word after "size" (`Size (GB)`, `size_mb`) or the whole
name (`bytes`)."""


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

    `names` lists the nodes, and `kind` is the word for them in messages, such as "host". `from` and
    `to` hold either positions in `names` or the names themselves.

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
        amount_column, unit = _size_column(sidecar, loc)
    else:
        amount_column = rates
        unit = _resolve_unit(sidecar, loc, rates)

    columns = ("from", "to", amount_column)
    for column in columns:
        if column not in arrays:
            fix = "Give the columns `from`, `to` and `size` or `rate`"
            raise _missing(sidecar, loc, column, fix)
    shape = arrays["from"].shape
    if len(shape) != 1 or any(arrays[column].shape != shape for column in columns):
        shapes = ", ".join(f"`{column}` {arrays[column].shape}" for column in columns)
        message = f"the columns of `{sidecar.file}` have different lengths: {shapes}"
        raise TableError(loc, "sidecar-shape", message, "Give one entry per message in each.")

    sizes = _amounts(sidecar, loc, amount_column, unit, dimension, normalised=normalised)
    return Rows(
        source=_positions(sidecar, loc, "from", names, kind),
        target=_positions(sidecar, loc, "to", names, kind),
        size=sizes,
    )


def _matrix_rows(
    sidecar: Sidecar, loc: Loc, names: Naming, kind: str, dimension: Dimension, *, normalised: bool
) -> Rows:
    """Return the positive off-diagonal entries of the array `matrix`, amount[source, target].

    The array `from` names its rows and columns; without it they are the nodes in order. The top
    left cell of a CSV table may hold the unit.
    """
    arrays = sidecar.content.arrays
    shape = arrays["matrix"].shape
    nodes = np.arange(len(names))
    if "from" in arrays:
        nodes = _positions(sidecar, loc, "from", names, kind)
    if shape != (len(nodes), len(nodes)):
        message = f"`matrix` in `{sidecar.file}` has the shape {shape}, not {(len(nodes),) * 2}"
        raise TableError(loc, "sidecar-shape", message, "Give one row and column per node.")

    # A normalised instance has no units, so the top left cell is not searched for one.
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
    """Return the name of the column of sizes, and its unit if the name or the sidecar gives one."""
    arrays = sidecar.content.arrays
    with_unit = [name for name in arrays if _size_unit_in(name) is not None]

    # Without a single column such as `bytes`, expect `size`; the caller reports if it is missing.
    if "size" in arrays or len(with_unit) != 1:
        return "size", sidecar.unit
    return with_unit[0], _resolve_unit(sidecar, loc, with_unit[0])


def _size_unit_in(name: str) -> str | None:
    """Return the unit in a column name such as `Size (GB)` or `bytes`; `None` for other names."""
    match = _SIZE.fullmatch(name.strip())
    if match is None:
        return None
    unit = match["after_size"] or match["alone"]
    is_known_unit = SIZE.meaning(unit) is not None
    return unit if is_known_unit else None


def _resolve_unit(sidecar: Sidecar, loc: Loc, name: str) -> str | None:
    """Return the unit in the name of a column, or that of the file; refuse two different ones."""
    unit = _size_unit_in(name) or unit_in(name, SIZE) or unit_in(name, RATE)
    if unit is None or sidecar.unit is None:
        return unit or sidecar.unit

    # Compare the units by their `meaning`, the conversion factor, since spellings may differ.
    column_meaning = SIZE.meaning(unit) or RATE.meaning(unit)
    file_meaning = SIZE.meaning(sidecar.unit) or RATE.meaning(sidecar.unit)
    if column_meaning != file_meaning:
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
    is_text = sidecar.content.arrays[name].dtype.kind == "U"
    if is_text and not normalised:
        return _quantities(sidecar, loc, name, unit, dimension)
    factor = _unit_factor(sidecar, loc, unit, dimension, normalised=normalised)
    return _sizes(sidecar, loc, name) * factor


def _quantities(
    sidecar: Sidecar, loc: Loc, name: str, unit: str | None, dimension: Dimension
) -> FloatArray:
    """Parse cells of text such as `1.5 GB` into base units; a bare number is in `unit`."""
    column = sidecar.content.arrays[name]

    # Each distinct text is parsed once, and an error cites the first row that has it.
    texts, first, text_of_row = np.unique(column.ravel(), return_index=True, return_inverse=True)
    sizes = []
    for text, row in zip(texts.tolist(), first.tolist(), strict=True):
        takes_given_unit = unit is not None and text[-1:].isdigit()  # It has no unit of its own.
        try:
            sizes.append(parse(f"{text} {unit}" if takes_given_unit else text, dimension))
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
        example = example_unit(dimension)
        fix = f"Give the unit next to the file name, for example `unit: {example}`."
        raise TableError((*loc, "unit"), "quantity-unit-missing", message, fix)

    try:
        return factor_of(unit, dimension)
    except PydanticCustomError as error:
        context: Mapping[str, Any] = error.context or {}
        message = str(context.get("message", error))
        fix = str(context.get("fix", ""))
        raise TableError((*loc, "unit"), error.type, message, fix) from None


def _sizes(sidecar: Sidecar, loc: Loc, name: str) -> FloatArray:
    """Return a numeric array as floats; raises `TableError` for text or values out of range."""
    column = sidecar.content.arrays[name]
    if column.dtype.kind not in "iuf":
        message = f"`{name}` in `{sidecar.file}` is not numeric: {no_number(sidecar.content, name)}"
        raise TableError(loc, "sidecar-size", message, "Give every size as a bare number.")
    return _check_range(sidecar, loc, column.astype(np.float64))


def _check_range(sidecar: Sidecar, loc: Loc, sizes: FloatArray) -> FloatArray:
    """Return the sizes; raises `TableError` if one is negative, NaN or out of range."""
    is_valid = (sizes == 0) | ((sizes >= SMALLEST) & (sizes <= LARGEST))
    invalid = np.argwhere(~is_valid)
    if not len(invalid):
        return sizes

    cell = tuple(int(index) for index in invalid[0])
    place = f"at {cell if len(cell) > 1 else cell[0]}"
    if sidecar.content.lines:  # A text file has line numbers to cite, and a binary one has none.
        place = f"in {sidecar.content.place(cell[0])}"
    message = (
        f"{len(invalid)} of the amounts in `{sidecar.file}` are negative or out of range, the "
        f"first is {sizes[cell]} {place}"
    )
    fix = f"Give 0 or amounts from {SMALLEST:g} to {LARGEST:g}."
    raise TableError(loc, "sidecar-size", message, fix)


def _positions(sidecar: Sidecar, loc: Loc, name: str, names: Naming, kind: str) -> IntArray:
    """Return the node index of each entry of a column of names or indices."""
    column = sidecar.content.arrays[name]
    if column.dtype.kind in "iu" and any(node.isdigit() for node in names):
        column = column.astype(str)  # Where nodes are named `1`, `2`, ... a number is a name.
    positions = names.positions(column)  # Negative for an entry that is no node.
    unknown = np.flatnonzero(positions < 0)
    if not len(unknown):
        return positions

    entries = f"{counted(len(unknown), 'entry', 'entries')} of `{name}` in `{sidecar.file}`"
    first = sidecar.content.entry(name, int(unknown[0]))
    if len(unknown) == 1:
        message = f"{entries} names no {kind}: {first}"
    else:
        message = f"{entries} name no {kind}, the first is {first}"

    if len(names):
        fix = f"Use positions from 0 to {len(names) - 1} or names: {names.describe()}."
    else:
        fix = f"The topology has no {kind}s; add them first."
    raise TableError(loc, "sidecar-index", message, fix)
