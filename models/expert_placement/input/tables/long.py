"""Builds an array from a long CSV table, which has one line per entry.

A trace has lines such as `token, layer, expert`, and loads have `step, layer, expert, count`.
`content` is the parsed table. `keys` has an array for each of the columns `token`, `step`, `layer`
and `gpu` that is present, with the index (from 0) that each line gives there. `path` names the
input field in error messages, such as `workload.loads`.
"""

import math
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.sidecar import SidecarContent
from planner.models.expert_placement.input.array_checks import InvalidFieldError, amounts_of, ids_of
from planner.models.expert_placement.input.tables import labels
from planner.models.expert_placement.input.tables.columns import (
    id_column,
    number_column,
    unambiguous,
)

_MAX_ENTRIES = 2**26
"""Maximum number of entries of an array that is built from the lines of a table."""
_MAX_EXPERTS = 4096
"""Limit on the expert ids of a table if the number of experts is unknown."""


def read_long_trace(
    content: SidecarContent, keys: dict[str, NDArray[Any]], id_headings: list[str], path: str
) -> NDArray[Any]:
    """Return the trace [tokens, layers, k]: the k experts that each token chose in each layer.

    The expert ids are in the columns `id_headings`, which are taken in the order of the numbers in
    their names.
    """
    ids = [id_column(content, id_headings[index], path) for index in labels.order_of(id_headings)]
    return _join_lines(keys["token"], keys["layer"], np.column_stack(ids), path)


def _join_lines(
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
    first_line_of_cell = np.searchsorted(cells, cells)  # Cells [0, 0, 1, 1] give [0, 0, 2, 2].
    position_in_cell = np.arange(len(cells)) - first_line_of_cell

    lines_per_cell = int(position_in_cell.max()) + 1
    trace = _allocate([tokens * layers, lines_per_cell, chosen.shape[1]], -1, path)
    trace[cells, position_in_cell] = chosen[order]
    return trace.reshape(tokens, layers, -1)


def read_long_loads(
    content: SidecarContent,
    keys: dict[str, NDArray[Any]],
    expert_heading: str,
    count_heading: str,
    path: str,
    experts: int | None,
) -> NDArray[Any]:
    """Return the loads [steps, layers, experts], without leading axes that have no key.

    If the number of `experts` is given, those that the table leaves out get no tokens.
    """
    expert_column = id_column(content, expert_heading, path)
    # Validate the ids. `least=0` rejects -1, which is padding in a trace.
    expert = ids_of(expert_column, path, experts or _MAX_EXPERTS, least=0)
    # Reject counts such as `6.100` if the point may be a thousands separator.
    tokens = unambiguous(content, number_column(content, count_heading, path), path)
    return scatter_add([*load_axes(keys), expert], tokens, path, min_width=experts or 0)


def load_axes(keys: dict[str, NDArray[Any]]) -> list[NDArray[Any]]:
    """Return each line's step and layer, as far as the table has them.

    Without steps, each token counts as a step. A table with steps but no layers has one layer.
    The GPU gets no axis, so the counts of all GPUs are added up.
    """
    step = keys.get("step", keys.get("token"))
    if step is not None:
        return [step, keys.get("layer", np.zeros_like(step))]
    return [keys["layer"]] if "layer" in keys else []


def scatter_add(
    indices: list[NDArray[Any]], counts: NDArray[Any], path: str, min_width: int
) -> NDArray[Any]:
    """Add up `counts` at their `indices`, one per axis; the last axis is at least `min_width`."""
    shape = [int(axis.max()) + 1 for axis in indices]
    array = _allocate([*shape[:-1], max(shape[-1], min_width)], 0, path)
    np.add.at(array, tuple(indices), amounts_of(counts, path))
    return array


def _allocate(shape: list[int], value: float, path: str) -> NDArray[Any]:
    """Return an array filled with `value`, unless it would be too large."""
    if math.prod(shape) > _MAX_ENTRIES:
        message = f"the table implies an array of shape {shape}"
        raise InvalidFieldError("routing-shape", path, message, "Check the names of its columns.")
    return np.full(shape, float(value))
