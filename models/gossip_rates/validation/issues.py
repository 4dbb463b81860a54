"""Input validation of gossip instances: budgets and rate limits that must suit the objective.

The schema has already checked each field alone. `find_issues` checks the fields together, with one
function per subject. Each error is an `Issue` with a code, the location in the input, a message and
a suggested fix. The graph is a generated `Family` or an `EdgeList`, whose edges are either listed
in `edges` or read from the data file `edge_table`. `topology.py` checks that the graph is well
formed. This module checks the objective, the budgets and the limits on that graph.
"""

from collections.abc import Iterator, Mapping

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.gossip_rates.input.fields import (
    OBJECTIVES_OF,
    SYNCHRONOUS,
    EdgeList,
    Family,
    Fields,
)
from planner.models.gossip_rates.validation.topology import (
    TABLE,
    check_edge_list,
    check_family,
    check_overlay,
    table_issue,
    table_rates,
)
from planner.models.gossip_rates.view import NO_LIMIT, compile_view, edge_columns, merge_parallel

# For each code: its meaning, an example, and a suggested fix.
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

MAX_LISTED = 10
"""Edges that a check of the compiled graph reports at most."""


def find_issues(instance: Fields) -> Iterator[Issue]:
    """Yield all validation errors; checks that compile the graph run only if the others pass."""
    topology = instance.topology
    if isinstance(topology, Family):
        issues = [*check_family(topology), *check_overlay(instance)]
    else:
        issues = [*check_edge_list(topology), *check_overlay(instance)]

    # Only the first conflict with the objective is reported, as its fix may change the objective.
    issues += list(_check_objective(instance))[:1]
    yield from issues
    if not issues:
        yield from _check_consistency(instance)


def _check_consistency(instance: Fields) -> Iterator[Issue]:
    """Yield the errors of an instance whose graph is well formed."""
    if len(instance.topology.names()) < 2:
        message = "gossip needs at least two workers"
        fix = "Give at least two nodes."
        yield Issue(code="nodes-few", loc=("topology", "nodes"), message=message, fix=fix)

    yield from _check_bandwidths(instance)
    yield from _check_selection(instance)
    yield from _check_clocks(instance)
    yield from _check_magnitudes(instance)
    yield from _check_parallel(instance)


def _check_bandwidths(instance: Fields) -> Iterator[Issue]:
    """Yield edges without the bandwidth that a `message_size` needs."""
    topology = instance.topology
    if instance.message_size is None or topology.bandwidth is not None:
        return

    if not isinstance(topology, EdgeList) or not topology.edges:
        message = "these edges have no bandwidth, and `message_size` needs it"
        fix = "Give `topology.bandwidth`, or leave `message_size` out."
        yield Issue(code="bandwidth-missing", loc=("topology",), message=message, fix=fix)
        return

    for index, edge in enumerate(topology.edges):
        if edge.bandwidth is None:
            message = "the bandwidth is missing, and `message_size` needs it"
            fix = "Give `bandwidth` here or for the whole topology."
            loc = ("topology", "edges", index)
            yield Issue(code="bandwidth-missing", loc=loc, message=message, fix=fix)


def rate_limits(instance: Fields) -> list[tuple[str | int, ...]]:
    """Return the locations of the rate limits of edges; a `max_rate` of 0 only forbids an edge."""
    if table_rates(instance) is not None:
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

    name = f"`{objective}`"
    if algorithm:
        name += f" (for `{algorithm}`)"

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

    ignores_rate_limits = objective in ("fewest_messages", *SYNCHRONOUS)
    ignored_limits = rate_limits(instance) if ignores_rate_limits else []
    if ignored_limits:
        message = f"{name} does not depend on the rate limits of edges"
        fix = "Remove every `min_rate` and `max_rate`; in `edges`, `max_rate: 0` forbids an edge."
        yield Issue(code="budget-unused", loc=ignored_limits[0], message=message, fix=fix)


def _check_selection(instance: Fields) -> Iterator[Issue]:
    """Yield the errors of `edge_selection`, which needs `budget.edges` and a rate for each edge."""
    topology, budget = instance.topology, instance.budget
    loc = ("budget",)
    if instance.objective != "edge_selection":
        if budget.edges is not None:
            message = f"`{instance.objective}` does not choose edges"
            fix = "Remove `edges`, or use the objective `edge_selection`."
            yield Issue(code="budget-unused", loc=(*loc, "edges"), message=message, fix=fix)
        return

    # Records are equal only if their classes are, and the budget may be of a subclass.
    has_other_limits = budget != type(budget)(edges=budget.edges)
    if has_other_limits or budget.edges is None:
        message = "`edge_selection` needs the number of edges, and no other budget"
        fix = "Give `edges` in `budget` and nothing else."
        yield Issue(code="selection-budget", loc=loc, message=message, fix=fix)

    if table_rates(instance) is None and getattr(topology, "edge_table", None) is not None:
        message = "a candidate edge needs a rate"
        yield table_issue("selection-rate", message, "Add the column `max_rate`.")

    # The edges of a generated family have no rates. One `None` stands for them all.
    edges = topology.edges if isinstance(topology, EdgeList) else (None,)
    for index, edge in enumerate(edges):
        # A selected edge runs at its `max_rate`. A candidate has no `min_rate`, and an existing
        # edge, which is always selected, has the same value for both.
        if edge is None or edge.max_rate is None or edge.min_rate not in (0.0, edge.max_rate):
            message = "a candidate edge needs a rate"
            fix = (
                "Give every edge its `max_rate`, and the same `min_rate` if the edge already "
                "exists."
            )
            where = ("topology", "edges", index)
            yield Issue(code="selection-rate", loc=where, message=message, fix=fix)


def _check_clocks(instance: Fields) -> Iterator[Issue]:
    """Yield limits that conflict with `budget.clock`, or workers' clocks if it is not set."""
    topology, budget = instance.topology, instance.budget
    workers = topology.workers if isinstance(topology, EdgeList) else ()
    edges = topology.edges if isinstance(topology, EdgeList) else ()

    if budget.clock is None:
        for index, worker in enumerate(workers):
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

    for index, edge in enumerate(edges):
        if edge.min_rate > 0:
            message = "minimum rates are not supported with clocks"
            fix = "Leave out `min_rate`, or `clock` in `budget`."
            loc = ("topology", "edges", index)
            yield Issue(code="clock-least", loc=loc, message=message, fix=fix)


def _check_magnitudes(instance: Fields) -> Iterator[Issue]:
    """Yield unreachable minimum rates, and values whose range is too wide for floating point."""
    view = compile_view(instance)
    for edge in np.flatnonzero(view.min_rate > view.max_rate)[:MAX_LISTED].tolist():
        a, b = (instance.topology.names()[node] for node in view.ends[edge].tolist())
        message = (
            f"`{a}` and `{b}` need a rate of {view.min_rate[edge]:g}, but can reach only "
            f"{view.max_rate[edge]:g}"
        )
        fix = "Lower `min_rate`, raise `max_rate`, or allow several exchanges at a time."
        yield Issue(code="rates-crossed", loc=("topology", "edges"), message=message, fix=fix)

    columns = {
        "cost": view.cost,
        "duration": view.duration,
        "max_rate": view.max_rate[(view.max_rate > 0) & (view.max_rate < NO_LIMIT)],
        "clock": np.zeros(0) if view.clock is None else view.clock,
    }
    for name, column in columns.items():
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
    for edge, other in _lost_min_rates(ends, columns, kept)[:MAX_LISTED]:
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
    is_loop = ends[:, 0] == ends[:, 1]
    is_lost = (columns["min_rate"] > 0) & ~is_kept & ~is_loop

    pairs = [tuple(pair) for pair in np.sort(ends, axis=1).tolist()]
    kept_between = {pairs[edge]: edge for edge in kept.tolist()}
    return [(edge, kept_between[pairs[edge]]) for edge in np.flatnonzero(is_lost).tolist()]
