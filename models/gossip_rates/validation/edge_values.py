"""Input validation of the bandwidths, costs and rates of a gossip graph's edges.

Each check yields an `Issue` per error. The graph must be well formed already, since some checks
compile it to arrays.
"""

from collections.abc import Iterator, Mapping

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import Issue
from planner.models.gossip_rates.input.columns import NO_LIMIT, edge_columns, merge_parallel
from planner.models.gossip_rates.input.fields import SYNCHRONOUS, EdgeList, Fields
from planner.models.gossip_rates.view import NetworkView, compile_view

MAX_DYNAMIC_RANGE = 1e9
"""Largest ratio between values of one field; beyond it, rounding errors dominate."""

MAX_LISTED = 10
"""Edges that a check of the compiled graph reports at most."""


def check_bandwidths(instance: Fields) -> Iterator[Issue]:
    """Yield edges without the bandwidth that a `message_size` needs."""
    topology = instance.topology
    if instance.message_size is None or topology.bandwidth is not None:
        return

    # There is no common bandwidth, and only listed edges can have their own.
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


def check_magnitudes(instance: Fields) -> Iterator[Issue]:
    """Yield unreachable or unbounded rates, and values too far apart for floating point."""
    view = compile_view(instance)
    for edge in np.flatnonzero(view.min_rate > view.max_rate)[:MAX_LISTED].tolist():
        a, b = (instance.topology.names()[node] for node in view.ends[edge].tolist())
        message = (
            f"`{a}` and `{b}` need a rate of {view.min_rate[edge]:g}, but can reach only "
            f"{view.max_rate[edge]:g}"
        )
        fix = "Lower `min_rate`, raise `max_rate`, or allow several exchanges at a time."
        yield Issue(code="rates-crossed", loc=("topology", "edges"), message=message, fix=fix)

    # `duration` is the time of one exchange, and `clock` each node's wake-ups per unit of time. A
    # `max_rate` of 0 forbids an edge and `NO_LIMIT` stands for infinity, so neither is compared.
    columns = {
        "cost": view.cost[view.cost > 0],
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

    yield from _check_free_edges(instance, view)


def _check_free_edges(instance: Fields, view: NetworkView) -> Iterator[Issue]:
    """Yield the edges that cost nothing and have no other limit, so that no rate is optimal."""
    if view.objective in SYNCHRONOUS or view.concurrency is not None or view.clock is not None:
        return

    is_unlimited = (view.cost == 0) & view.usable
    fix = "Give a positive `cost`, or use `objective: gradient_rate` with `budget.node`."
    if view.objective != "fewest_messages":
        is_unlimited &= view.max_rate == NO_LIMIT
        fix = "Give a positive `cost`, a `max_rate`, or `budget.node`."

    for ends in view.ends[is_unlimited][:MAX_LISTED].tolist():
        a, b = (instance.topology.names()[node] for node in ends)
        message = f"exchanges between `{a}` and `{b}` cost nothing, and their rate has no limit"
        yield Issue(code="rate-unbounded", loc=("topology",), message=message, fix=fix)


def check_parallel(instance: Fields) -> Iterator[Issue]:
    """Yield minimum rates that merging parallel edges would discard.

    Of several edges between the same two nodes, the compiled graph keeps only one.
    """
    topology = instance.topology
    if not isinstance(topology, EdgeList) or all(edge.min_rate == 0 for edge in topology.edges):
        return

    ends, columns = edge_columns(instance)  # Nodes [edge, 2], and an array for each field.
    # `kept` indexes the edges that remain. The cheapest is preferred, except that selected edges
    # run at their maximum rate, so `edge_selection` prefers the highest such rate.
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
