"""Input validation of gossip instances: the graph, and budgets that must suit the objective."""

from collections.abc import Iterator, Mapping

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.base.sidecar import Sidecar, no_number
from planner.models.gossip_rates.input.families import MAX_NODES, node_count
from planner.models.gossip_rates.input.fields import (
    MAX_MAGNITUDE,
    MIN_MAGNITUDE,
    OBJECTIVES_OF,
    SYNCHRONOUS,
    EdgeList,
    Family,
    Fields,
)
from planner.models.gossip_rates.view import NO_LIMIT, compile_view, edge_columns, merge_parallel
from planner.models.topologies.naming import Naming

INPUT_ERRORS = {
    "edges-source": (
        "The topology has no edges, or has both `edges` and `edge_table`.",
        "neither of them",
        "Give exactly one.",
    ),
    "rates-crossed": (
        "The minimum rate of an edge exceeds its maximum.",
        "`min_rate: 2` with `max_rate: 1`",
        "Lower one or raise the other.",
    ),
    "nodes-few": (
        "The network has only one worker.",
        "`nodes: 1`",
        "Give at least two.",
    ),
    "selection-budget": (
        "`edge_selection` takes the number of edges and no other budget.",
        "`budget: {total: 1}`",
        "Give only `edges`.",
    ),
    "selection-rate": (
        "A candidate edge has no rate.",
        "no `max_rate`",
        "Give every edge its `max_rate`.",
    ),
    "parallel-least": (
        "Parallel edges are merged, and the `min_rate` of the discarded one would be lost.",
        "`min_rate: 0.1` on the costlier of two",
        "Give one edge with the combined values.",
    ),
    "clock-rounds": (
        "Asynchronous clocks cannot be combined with rounds of matchings.",
        "`clock` and `matching`",
        "Leave one of them out.",
    ),
    "clock-least": (
        "Minimum rates are not supported with clocks.",
        "`min_rate` with `clock`",
        "Leave one of them out.",
    ),
    "budget-unused": (
        "The objective does not depend on this limit.",
        "`fewest_messages` with `node: 1`",
        "Remove it, or use the objective `gradient_rate`.",
    ),
    "objective-mismatched": (
        "The objective does not suit `algorithm` or `min_eigenvalue`.",
        "`algorithm: dsgd` with `objective: fastest_mixing`",
        "Remove one of the two.",
    ),
    "overlay-size": (
        "There are too many workers for a complete overlay.",
        "`overlay: complete` with 2,000 workers",
        "Remove `overlay`, or use fewer workers.",
    ),
    "overlay-rate": (
        "Rate limits of edges are not supported with a complete overlay.",
        "`max_rate` with `overlay: complete`",
        "Remove the limit. To forbid a link, remove the link.",
    ),
}

MAX_DYNAMIC_RANGE = 1e9
"""Largest ratio between values of one field; beyond it, rounding errors dominate."""

_SHAPES: dict[str, tuple[tuple[int, ...], int]] = {
    "cycle": ((1,), 3),
    "complete_bipartite": ((2,), 1),
    "grid": ((2, 3), 2),
    "torus": ((2, 3), 3),
    "hypercube": ((1,), 1),
    "barbell": ((1,), 3),
    "lollipop": ((2,), 3),
    "wheel": ((1,), 4),
    "binary_tree": ((1,), 1),
    "random_regular": ((2,), 3),
}
"""Per family, the allowed lengths of `size` and its smallest first entry (default: 1 and 2)."""
TABLE = ("topology", "edge_table")
MAX_OVERLAY_NODES = 1_000
"""The same limit as for a generated clique."""


def find_issues(instance: Fields) -> Iterator[Issue]:
    """Yield all validation errors; checks that compile the graph run only if the others pass."""
    topology = instance.topology
    if isinstance(topology, Family):
        issues = [*_check_family(topology), *_check_overlay(instance)]
    else:
        issues = [*_check_edge_list(topology), *_check_overlay(instance)]
    # The other limits are checked against the objective, so that must be settled first.
    issues += list(_check_objective(instance))[:1]
    yield from issues
    if not issues:
        yield from _check_consistency(instance)


def _check_family(family: Family) -> Iterator[Issue]:
    """Yield a size that does not describe the family, or is too large."""
    if (message := _size_error(family)) is not None:
        fix = "See the description of `size`."
        yield Issue(code="family-size", loc=("topology", "size"), message=message, fix=fix)


def _check_edge_list(topology: EdgeList) -> Iterator[Issue]:
    """Yield unknown or repeated names, crossed rate limits, and a missing or doubled edge list."""
    loc, names = ("topology",), topology.names()
    for name in names.repeated():
        message = f"two nodes are named `{name}`"
        fix = "Give every node a unique name."
        yield Issue(code="name-repeated", loc=(*loc, "nodes"), message=message, fix=fix)
    if bool(topology.edges) == (topology.edge_table is not None) and len(names) > 1:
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
    wanted, minimum = _SHAPES.get(family.family, ((1,), 2))
    name, size = family.family, family.size
    if len(size) not in wanted:
        numbers = " or ".join(str(count) for count in wanted)
        return f"`{name}` takes {numbers} numbers, and there are {len(size)}"
    if min(size[:1]) < minimum:
        return f"`{name}` needs at least {minimum}"
    if name == "random_regular" and (size[1] >= size[0] or size[0] * size[1] % 2):
        return f"there is no {size[1]}-regular graph on {size[0]} nodes"
    if name in ("hypercube", "binary_tree") and size[0] > 19:
        return f"`{name}` of {size[0]} has more than {MAX_NODES:,} nodes"
    if node_count(name, size) > MAX_NODES:
        return f"there are {node_count(name, size):,} nodes, more than {MAX_NODES:,}"
    if name in ("complete", "barbell", "lollipop") and size[0] > 1000:
        return f"a clique of {size[0]} workers is larger than 1,000"
    return None


def _check_edge_table(topology: EdgeList, table: Sidecar) -> Iterator[Issue]:
    """Yield columns that are missing, differ in length, or hold invalid values."""
    arrays, names = table.content.arrays, topology.names()
    missing = [name for name in ("a", "b") if name not in arrays]
    if missing:
        message = f"`{table.file}` has no column {' and no '.join(f'`{name}`' for name in missing)}"
        yield _table_issue("sidecar-array", message, "Name the columns `a`, `b` and `cost`.")
        return
    if not arrays["a"].size:
        message = f"`{table.file}` has no edges"
        yield _table_issue("sidecar-shape", message, "Write a line per edge.")
        return
    shapes = {name: arrays[name].shape for name in ("a", "b", "cost", "max_rate") if name in arrays}
    if len(set(shapes.values())) > 1 or len(arrays["a"].shape) != 1:
        message = f"the columns have the shapes {', '.join(f'{n} {s}' for n, s in shapes.items())}"
        yield _table_issue("sidecar-shape", message, "Give equal lengths.")
        return
    for name, indices in zip(("a", "b"), topology.table_ends(table).T, strict=True):
        if (indices < 0).any():
            entry = table.content.entry(name, int(np.argmax(indices < 0)))
            message = f"`{name}` in `{table.file}` has an unknown node: {entry}"
            fix = f"Write integers from 0 to {len(names) - 1} or names: {names.describe()}."
            yield _table_issue("sidecar-index", message, fix)
    for name, wrong in (("cost", "a cost is zero, negative"), ("max_rate", "a rate is negative")):
        column = arrays.get(name, np.ones(0))
        if column.dtype.kind not in "iuf":
            entry = no_number(table.content, name)
            message = f"`{name}` in `{table.file}` is not numeric: {entry}"
            yield _table_issue("sidecar-size", message, "Write a number for every edge.")
            continue
        column = column[column != 0] if name == "max_rate" else column
        if not ((column >= MIN_MAGNITUDE) & (column <= MAX_MAGNITUDE)).all():
            fix = f"Write numbers from {MIN_MAGNITUDE:g} to {MAX_MAGNITUDE:g}."
            yield _table_issue("sidecar-size", f"{wrong}, not a number or out of range", fix)


def _table_rates(instance: Fields) -> np.ndarray | None:
    table = instance.topology.edge_table if isinstance(instance.topology, EdgeList) else None
    return None if table is None else table.content.arrays.get("max_rate")


def _table_issue(code: str, message: str, fix: str) -> Issue:
    return Issue(code=code, loc=TABLE, message=message, fix=fix)


def _check_overlay(instance: Fields) -> Iterator[Issue]:
    """Yield what rules out a complete overlay: too many workers, or rate limits of links."""
    if instance.overlay == "given":
        return
    topology, loc = instance.topology, ("overlay",)
    if len(topology.names()) > MAX_OVERLAY_NODES:
        message = f"{len(topology.names()):,} workers are too many for a complete overlay"
        fix = f"Remove `overlay`, or use at most {MAX_OVERLAY_NODES:,} workers."
        yield Issue(code="overlay-size", loc=loc, message=message, fix=fix)
    if _table_rates(instance) is not None:
        message = "rate limits of links are not supported with a complete overlay"
        yield _table_issue("overlay-rate", message, "Remove the column `max_rate`.")
    for index, edge in enumerate(topology.edges if isinstance(topology, EdgeList) else ()):
        if edge.min_rate > 0 or edge.max_rate is not None:
            message = "a rate limit of a link is not supported with a complete overlay"
            fix = "Remove `min_rate` and `max_rate`. To forbid a link, remove the link."
            where = ("topology", "edges", index)
            yield Issue(code="overlay-rate", loc=where, message=message, fix=fix)


def _check_consistency(instance: Fields) -> Iterator[Issue]:
    """Yield errors: too few nodes, missing bandwidths, budgets an objective cannot use."""
    topology = instance.topology
    if len(topology.names()) < 2:
        message = "gossip needs at least two workers"
        fix = "Give at least two nodes."
        yield Issue(code="nodes-few", loc=("topology", "nodes"), message=message, fix=fix)
    if isinstance(topology, EdgeList) and instance.message_size is not None:
        for index, edge in enumerate(topology.edges):
            if edge.bandwidth is None and topology.bandwidth is None:
                message = "the bandwidth is missing, and `message_size` needs it"
                fix = "Give `bandwidth` here or for the whole topology."
                loc = ("topology", "edges", index)
                yield Issue(code="bandwidth-missing", loc=loc, message=message, fix=fix)
    listed = isinstance(topology, EdgeList) and topology.edges
    if instance.message_size is not None and not listed and topology.bandwidth is None:
        message = "these edges have no bandwidth, and `message_size` needs it"
        fix = "Give `topology.bandwidth`, or leave `message_size` out."
        yield Issue(code="bandwidth-missing", loc=("topology",), message=message, fix=fix)
    yield from _check_selection(instance)
    yield from _check_clocks(instance)
    yield from _check_magnitudes(instance)
    yield from _check_parallel(instance)


def rate_limits(instance: Fields) -> list[tuple[str | int, ...]]:
    """Return the locations of the rate limits of edges; a `max_rate` of 0 only forbids an edge."""
    if _table_rates(instance) is not None:
        return [TABLE]
    edges = instance.topology.edges if isinstance(instance.topology, EdgeList) else ()
    return [("topology", "edges", i) for i, e in enumerate(edges) if e.min_rate or e.max_rate]


def _check_objective(instance: Fields) -> Iterator[Issue]:
    """Yield an algorithm or a limit that does not go with the objective."""
    algorithm, objective = instance.algorithm, instance.objective
    if algorithm is not None and objective not in OBJECTIVES_OF[algorithm]:
        suitable = " or ".join(f"`{name}`" for name in OBJECTIVES_OF[algorithm])
        message = f"`{algorithm}` needs the objective {suitable}, not `{objective}`"
        fix = "Remove `objective` to use the algorithm's, or remove `algorithm`."
        yield Issue(code="objective-mismatched", loc=("objective",), message=message, fix=fix)
    name = f"`{objective}`" + (f" (for `{algorithm}`)" if algorithm else "")
    if instance.min_eigenvalue is not None and objective != "fdla":
        message = f"only `fdla` takes a limit on eigenvalues, and the objective is {name}"
        fix = "Remove `min_eigenvalue`, or set `algorithm: gradient_tracking`."
        yield Issue(code="objective-mismatched", loc=("min_eigenvalue",), message=message, fix=fix)
    if objective in SYNCHRONOUS and instance.budget.edges is not None:
        message = f"{name} cannot limit the number of edges"
        fix = "Leave `budget` out, or add `--set budget={}`."
        yield Issue(code="budget-unused", loc=("budget",), message=message, fix=fix)
    if objective == "fewest_messages" and instance.has_capacity_limits:
        message = f"{name} does not depend on the limits of workers and links"
        fix = "Remove these limits, or set `algorithm: a2cid2` or the objective `gradient_rate`."
        yield Issue(code="budget-unused", loc=("budget",), message=message, fix=fix)
    if objective in ("fewest_messages", *SYNCHRONOUS) and (limits := rate_limits(instance)):
        message = f"{name} does not depend on the rate limits of edges"
        fix = "Remove every `min_rate` and `max_rate`; in `edges`, `max_rate: 0` forbids an edge."
        yield Issue(code="budget-unused", loc=limits[0], message=message, fix=fix)


def _check_selection(instance: Fields) -> Iterator[Issue]:
    """Yield a number of edges that nothing uses or that is missing, and edges without a rate."""
    topology, budget, loc = instance.topology, instance.budget, ("budget",)
    if instance.objective != "edge_selection":
        if budget.edges is not None:
            message = f"`{instance.objective}` does not choose edges"
            fix = "Remove `edges`, or use the objective `edge_selection`."
            yield Issue(code="budget-unused", loc=(*loc, "edges"), message=message, fix=fix)
        return
    if budget != type(budget)(edges=budget.edges) or budget.edges is None:
        message = "`edge_selection` needs the number of edges, and no other budget"
        fix = "Give `edges` in `budget` and nothing else."
        yield Issue(code="selection-budget", loc=loc, message=message, fix=fix)
    if _table_rates(instance) is None and getattr(topology, "edge_table", None) is not None:
        message = "a candidate edge needs a rate"
        yield _table_issue("selection-rate", message, "Add the column `max_rate`.")
    edges = topology.edges if isinstance(topology, EdgeList) else (None,)
    for index, edge in enumerate(edges):
        if edge is None or edge.max_rate is None or edge.min_rate not in (0.0, edge.max_rate):
            message = "a candidate edge needs a rate"
            fix = (
                "Give every edge its `max_rate`, and the same `min_rate` if the edge already "
                "exists."
            )
            where = ("topology", "edges", index)
            yield Issue(code="selection-rate", loc=where, message=message, fix=fix)


def _check_clocks(instance: Fields) -> Iterator[Issue]:
    """Yield limits that do not go with wake-up clocks, and clocks that nothing uses."""
    topology, budget = instance.topology, instance.budget
    listed = topology if isinstance(topology, EdgeList) else None
    if budget.clock is None:
        for index, worker in enumerate(listed.workers if listed is not None else ()):
            if worker.clock is not None:
                message = "this worker has a clock, but `budget.clock` is not set"
                fix = "Give `budget.clock`, or leave `clock` out."
                loc = ("topology", "workers", index)
                yield Issue(code="budget-unused", loc=loc, message=message, fix=fix)
        return
    if budget.matching:
        message = "asynchronous clocks cannot be combined with rounds of matchings"
        fix = "Leave out `clock` or `matching`."
        yield Issue(code="clock-rounds", loc=("budget", "clock"), message=message, fix=fix)
    for index, edge in enumerate(listed.edges if listed is not None else ()):
        if edge.min_rate > 0:
            message = "minimum rates are not supported with clocks"
            fix = "Leave out `min_rate`, or `clock` in `budget`."
            loc = ("topology", "edges", index)
            yield Issue(code="clock-least", loc=loc, message=message, fix=fix)


def _check_magnitudes(instance: Fields) -> Iterator[Issue]:
    """Yield unreachable minimum rates, and values whose range is too wide for floating point."""
    view = compile_view(instance)
    for edge in np.flatnonzero(view.min_rate > view.max_rate)[:10].tolist():
        a, b = (instance.topology.names()[node] for node in view.ends[edge].tolist())
        message = (
            f"`{a}` and `{b}` need a rate of {view.min_rate[edge]:g}, but can reach only "
            f"{view.max_rate[edge]:g}"
        )
        fix = "Lower `min_rate`, raise `max_rate`, or allow several exchanges at a time."
        yield Issue(code="rates-crossed", loc=("topology", "edges"), message=message, fix=fix)
    limited = view.max_rate[(view.max_rate > 0) & (view.max_rate < NO_LIMIT)]
    clock = np.zeros(0) if view.clock is None else view.clock
    named = (("cost", view.cost), ("duration", view.duration), ("max_rate", limited))
    for name, column in (*named, ("clock", clock)):
        if len(column) and not 0 < column.max() <= MAX_DYNAMIC_RANGE * column.min():
            message = (
                f"the values of `{name}` differ by more than a factor of {MAX_DYNAMIC_RANGE:g}"
            )
            fix = "Check the units, or remove limits that can never bind."
            yield Issue(code="rates-apart", loc=("topology",), message=message, fix=fix)


def _check_parallel(instance: Fields) -> Iterator[Issue]:
    """Yield minimum rates that merging parallel edges would discard."""
    topology = instance.topology
    if not isinstance(topology, EdgeList) or all(edge.min_rate == 0 for edge in topology.edges):
        return
    ends, columns = edge_columns(instance)
    kept = merge_parallel(ends, columns, by_rate=instance.objective == "edge_selection")
    for edge, other in _lost_min_rates(ends, columns, kept)[:10]:
        a, b = topology.edges[edge].a, topology.edges[edge].b
        message = (
            f"edges {other} and {edge} both join `{a}` and `{b}`; only edge {other} is kept, "
            f"so the `min_rate` of edge {edge} would be lost"
        )
        fix = "Give one edge between them, with the combined values."
        loc = ("topology", "edges", edge)
        yield Issue(code="parallel-least", loc=loc, message=message, fix=fix)


def _lost_min_rates(
    ends: IntArray, columns: Mapping[str, FloatArray], kept: IntArray
) -> list[tuple[int, int]]:
    """Return each discarded edge that has a minimum rate, with the edge that replaces it."""
    is_kept = np.zeros(len(ends), dtype=bool)
    is_kept[kept] = True
    hidden = (columns["min_rate"] > 0) & ~is_kept & (ends[:, 0] != ends[:, 1])
    both = np.sort(ends, axis=1)
    kept_between = {
        tuple(pair): edge for pair, edge in zip(both[kept].tolist(), kept.tolist(), strict=True)
    }
    return [
        (edge, kept_between[tuple(both[edge].tolist())]) for edge in np.flatnonzero(hidden).tolist()
    ]
