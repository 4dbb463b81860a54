"""Input validation of a gossip graph: the size of a family, the edges, and the overlay.

The graph is a generated `Family`, such as a torus, or an `EdgeList`, whose edges are either listed
in `edges` or read from the data file `edge_table`. With a complete overlay, any two workers may
exchange messages, whether or not a link joins them.

These checks read only the input, since the graph can be compiled only if they pass. Each yields an
`Issue` per error, whose `loc` is the path of the offending field.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.errors import Issue
from planner.models.base.sidecar import Sidecar, no_number
from planner.models.gossip_rates.input.families import MAX_NODES, node_count
from planner.models.gossip_rates.input.fields import (
    MAX_MAGNITUDE,
    MIN_MAGNITUDE,
    EdgeList,
    Family,
    Fields,
)
from planner.models.topologies.naming import Naming

MAX_EXPONENT = 19
"""Dimension of a hypercube, or depth of a binary tree, beyond which nodes are not even counted."""
MAX_CLIQUE_NODES = 1000
"""Largest clique of a generated family; its edges grow with the square of its nodes."""


class _SizeRule(NamedTuple):
    """How many numbers the `size` of a family may have, and the minimum of the first.

    For example, the size of a cycle is (nodes,), and that of a torus has one number per axis.
    """

    lengths: tuple[int, ...] = (1,)
    minimum: int = 2


_SIZE_RULES = {
    "cycle": _SizeRule(minimum=3),
    "complete_bipartite": _SizeRule(lengths=(2,), minimum=1),
    "grid": _SizeRule(lengths=(2, 3)),
    "torus": _SizeRule(lengths=(2, 3), minimum=3),
    "hypercube": _SizeRule(minimum=1),
    "barbell": _SizeRule(minimum=3),
    "lollipop": _SizeRule(lengths=(2,), minimum=3),
    "wheel": _SizeRule(minimum=4),
    "binary_tree": _SizeRule(minimum=1),
    "random_regular": _SizeRule(lengths=(2,), minimum=3),
}
"""The families whose rule differs from the default."""
TABLE = ("topology", "edge_table")
"""The location in the input at which errors of the edge table are reported."""
MAX_OVERLAY_NODES = 1_000
"""The same limit as for a generated clique."""


def check_family(family: Family) -> Iterator[Issue]:
    """Yield a size that does not describe the family, or is too large."""
    if (message := _size_error(family)) is not None:
        fix = "See the description of `size`."
        yield Issue(code="family-size", loc=("topology", "size"), message=message, fix=fix)


def check_edge_list(topology: EdgeList) -> Iterator[Issue]:
    """Yield unknown or repeated names, crossed rate limits, and a missing or doubled edge list."""
    loc = ("topology",)
    names = topology.names()
    for name in names.repeated():
        message = f"two nodes are named `{name}`"
        fix = "Give every node a unique name."
        yield Issue(code="name-repeated", loc=(*loc, "nodes"), message=message, fix=fix)

    has_one_source = bool(topology.edges) != (topology.edge_table is not None)
    if not has_one_source and len(names) > 1:
        message = "there are no edges" if not topology.edges else "the edges are given twice"
        fix = "Give exactly one of `edges` and `edge_table`."
        yield Issue(code="edges-source", loc=loc, message=message, fix=fix)

    for index, edge in enumerate(topology.edges):
        for key in ("a", "b"):
            if names.find(getattr(edge, key)) is None:
                yield _unknown_node((*loc, "edges", index, key), getattr(edge, key), names)
        if edge.max_rate is not None and edge.min_rate > edge.max_rate:
            message = f"the minimum rate {edge.min_rate:g} exceeds the maximum, {edge.max_rate:g}"
            fix = "Lower `min_rate` or raise `max_rate`."
            where = (*loc, "edges", index)
            yield Issue(code="rates-crossed", loc=where, message=message, fix=fix)

    if topology.edge_table is not None:
        yield from _check_edge_table(topology, topology.edge_table)

    for index, worker in enumerate(topology.workers):
        if names.find(worker.node) is None:
            yield _unknown_node((*loc, "workers", index, "node"), worker.node, names)


def _unknown_node(loc: tuple[str | int, ...], name: str, names: Naming) -> Issue:
    return Issue(
        code="unknown-node",
        loc=loc,
        message=f"there is no node `{name}`",
        fix=names.suggested_fix(name),
    )


def _size_error(family: Family) -> str | None:
    """Return what is wrong with the size of a family, or `None`."""
    name, size = family.family, family.size
    rule = _SIZE_RULES.get(name, _SizeRule())
    if len(size) not in rule.lengths:
        numbers = " or ".join(str(count) for count in rule.lengths)
        return f"`{name}` takes {numbers} numbers, and there are {len(size)}"
    if size[0] < rule.minimum:
        return f"`{name}` needs at least {rule.minimum}"

    if name == "random_regular":
        nodes, degree = size
        # Every edge has two ends, so the sum of the degrees must be even.
        if degree >= nodes or nodes * degree % 2:
            return f"there is no {degree}-regular graph on {nodes} nodes"

    if name in ("hypercube", "binary_tree") and size[0] > MAX_EXPONENT:
        return f"`{name}` of {size[0]} has more than {MAX_NODES:,} nodes"
    if node_count(name, size) > MAX_NODES:
        return f"there are {node_count(name, size):,} nodes, more than {MAX_NODES:,}"
    if name in ("complete", "barbell", "lollipop") and size[0] > MAX_CLIQUE_NODES:
        return f"a clique of {size[0]} workers is larger than {MAX_CLIQUE_NODES:,}"
    return None


def _check_edge_table(topology: EdgeList, table: Sidecar) -> Iterator[Issue]:
    """Yield columns that are missing, differ in length, or hold invalid values.

    The table is a data file beside the input (a sidecar), with a row per edge. Its columns are the
    two ends `a` and `b`, and optionally `cost` and `max_rate`.
    """
    arrays = table.content.arrays  # The columns, by name.
    missing = [f"`{name}`" for name in ("a", "b") if name not in arrays]
    if missing:
        message = f"`{table.file}` has no column {' and no '.join(missing)}"
        yield table_issue("sidecar-array", message, "Name the columns `a`, `b` and `cost`.")
        return
    if not arrays["a"].size:
        message = f"`{table.file}` has no edges"
        yield table_issue("sidecar-shape", message, "Write a line per edge.")
        return

    shapes = {name: arrays[name].shape for name in ("a", "b", "cost", "max_rate") if name in arrays}
    if len(set(shapes.values())) > 1 or len(arrays["a"].shape) != 1:
        listed = ", ".join(f"{name} {shape}" for name, shape in shapes.items())
        message = f"the columns have the shapes {listed}"
        yield table_issue("sidecar-shape", message, "Give equal lengths.")
        return

    names = topology.names()
    # `table_ends` is (edges, 2): the index of the node at each end, or -1 if there is no such node.
    for name, indices in zip(("a", "b"), topology.table_ends(table).T, strict=True):
        is_unknown = indices < 0
        if is_unknown.any():
            first_unknown_row = int(np.argmax(is_unknown))
            entry = table.content.entry(name, first_unknown_row)
            message = f"`{name}` in `{table.file}` has an unknown node: {entry}"
            fix = f"Write integers from 0 to {len(names) - 1} or names: {names.describe()}."
            yield table_issue("sidecar-index", message, fix)

    yield from _check_table_numbers(table)


def _check_table_numbers(table: Sidecar) -> Iterator[Issue]:
    """Yield costs and maximum rates of an edge table that are not numeric, or out of range."""
    for name, error in (("cost", "a cost is negative"), ("max_rate", "a rate is negative")):
        column = table.content.arrays.get(name, np.ones(0))  # An absent column passes.
        if column.dtype.kind not in "iuf":  # Neither integers nor floats.
            entry = no_number(table.content, name)
            message = f"`{name}` in `{table.file}` is not numeric: {entry}"
            yield table_issue("sidecar-size", message, "Write a number for every edge.")
            continue

        column = column[column != 0]  # An edge may be free, or forbidden.
        if not ((column >= MIN_MAGNITUDE) & (column <= MAX_MAGNITUDE)).all():
            fix = f"Write 0, or numbers from {MIN_MAGNITUDE:g} to {MAX_MAGNITUDE:g}."
            yield table_issue("sidecar-size", f"{error}, not a number or out of range", fix)


def table_rates(instance: Fields) -> np.ndarray | None:
    """Return the column `max_rate` of the edge table, or `None` if there is no such column."""
    topology = instance.topology
    if not isinstance(topology, EdgeList) or topology.edge_table is None:
        return None
    return topology.edge_table.content.arrays.get("max_rate")


def table_issue(code: str, message: str, fix: str) -> Issue:
    """Return an error that is located at the edge table."""
    return Issue(code=code, loc=TABLE, message=message, fix=fix)


def check_overlay(instance: Fields) -> Iterator[Issue]:
    """Yield what rules out a complete overlay: too many workers, or rate limits of links."""
    if instance.overlay == "given":  # The default: only the given edges are used.
        return

    topology = instance.topology
    if len(topology.names()) > MAX_OVERLAY_NODES:
        message = f"{len(topology.names()):,} workers are too many for a complete overlay"
        fix = f"Remove `overlay`, or use at most {MAX_OVERLAY_NODES:,} workers."
        yield Issue(code="overlay-size", loc=("overlay",), message=message, fix=fix)

    if table_rates(instance) is not None:
        message = "rate limits of links are not supported with a complete overlay"
        yield table_issue("overlay-rate", message, "Remove the column `max_rate`.")

    if not isinstance(topology, EdgeList):
        return
    for index, edge in enumerate(topology.edges):
        if edge.min_rate > 0 or edge.max_rate is not None:
            message = "a rate limit of a link is not supported with a complete overlay"
            fix = "Remove `min_rate` and `max_rate`. To forbid a link, remove the link."
            where = ("topology", "edges", index)
            yield Issue(code="overlay-rate", loc=where, message=message, fix=fix)
