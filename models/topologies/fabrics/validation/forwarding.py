"""Errors in forwarding tables: unknown names, and matrices of the wrong shape or range."""

from collections.abc import Iterator
from typing import Literal

import numpy as np

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.cabling import check_cabling, switch_names
from planner.models.topologies.fabrics.forwarding import Forwarding, TableFile
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import host_names
from planner.models.topologies.naming import Naming, unknown_node

_LOC = ("topology", "forwarding")
_MOST_LANES = 2**16
"""Parallel links between two switches; far more than any switch has."""


def check_forwarding(topology: LeafSpine | Graph) -> Iterator[Issue]:
    """Yield the errors of `forwarding`. Paths are checked only when a workload needs them."""
    tables = topology.forwarding
    if tables is None:
        return
    yield from check_cabling(topology)

    for field, kind, listed, known in (
        ("switches", "switch", tables.switches, switch_names(topology)),
        ("targets", "host", tables.targets, host_names(topology)),
    ):
        # One error each: tables of another fabric would give thousands.
        unknown = next((at for at, name in enumerate(listed) if known.find(name) is None), None)
        if unknown is not None:
            yield unknown_node((*_LOC, field, unknown), listed[unknown], kind, known)
        for name in Naming(listed, kind).repeated()[:1]:
            message, fix = f"`{name}` is listed twice", f"List each {kind} once."
            yield Issue(code="name-repeated", loc=(*_LOC, field), message=message, fix=fix)

    yield from _check_matrix(tables, "next_hop", len(tables.switches))
    if tables.lane is not None:
        yield from _check_matrix(tables, "lane", _MOST_LANES)


def _check_matrix(
    tables: Forwarding, field: Literal["next_hop", "lane"], end: int
) -> Iterator[Issue]:
    """Check that a matrix has a row per switch, a column per target, and entries below `end`."""
    given = getattr(tables, field)
    loc = (*_LOC, field)
    rows = len(tables.switches)
    columns = len(tables.targets)

    if isinstance(given, TableFile):
        array = given.content.arrays.get(given.array)
        if array is None or array.dtype.kind not in "iu":
            message = f"`{given.file}` has no integer array `{given.array}`"
            fix = f"Its arrays are {Naming(list(given.content.arrays), '').describe()}."
            yield Issue(code="sidecar-array", loc=loc, message=message, fix=fix)
            return
        fits = array.shape == (rows, columns)
    else:
        fits = len(given) == rows and all(len(row) == columns for row in given)
    if not fits:
        message = f"`{field}` needs one row per switch and one column per target"
        fix = f"Give {rows} rows of {columns} entries."
        yield Issue(code="matrix-shape", loc=loc, message=message, fix=fix)
        return

    matrix = tables.matrix(field)
    for row, column in np.argwhere((matrix < -1) | (matrix >= end))[:1]:
        message = (
            f"the entry of `{tables.switches[row]}` for `{tables.targets[column]}` is "
            f"{matrix[row, column]}"
        )
        fix = f"Give 0 to {end - 1}, or -1 for no entry."
        yield Issue(code="out-of-range", loc=loc, message=message, fix=fix)
