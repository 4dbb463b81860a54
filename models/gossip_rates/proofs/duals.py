"""LP duality bound on a linear function of the edge rates, subject to the budget constraints.

The budget constraints A rate <= b limit the following:

- the total cost of all exchanges;
- each node's concurrency, the sum of rate * duration over its edges;
- each node's NIC utilisation, and its clock, the rate at which it calls a peer;
- the concurrent exchanges within an odd set S of nodes, to (|S| - 1) / 2 in rounds of matchings;
- the number of selected edges, relaxed to the sum of rate / max_rate.

For coefficients c and duals y >= 0, c^T rate <= b^T y + (c - A^T y)^T rate. Here A^T y is the dual
cost of each edge, c - A^T y its reduced cost, and b^T y the dual value. The last term is maximised
edge by edge between the minimum and maximum rate.
"""

from dataclasses import dataclass
from typing import overload

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import upper
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.view import NetworkView


@dataclass(frozen=True, slots=True)
class BudgetDuals:
    """Non-negative dual variables of the budget constraints."""

    total: float
    """Dual of the total cost."""
    node: FloatArray
    """Dual of each node's concurrency limit, shape (n,), or empty."""
    sets: tuple[tuple[IntArray, float], ...] = ()
    """Odd sets of nodes, each with its dual."""
    count: float = 0.0
    """Dual of the limit on the number of edges."""
    clock: FloatArray | None = None
    """Dual of each node's clock, shape (n,), if there are clocks."""
    nic: FloatArray | None = None
    """Dual of the utilisation of each node's NIC, shape (n,), if NICs are limits."""

    def times(self, factor: float) -> "BudgetDuals":
        """Return the duals multiplied by a factor, with negligible ones set to zero."""
        return BudgetDuals(
            _flush_to_zero(self.total * factor),
            _flush_to_zero(self.node * factor),
            tuple((nodes, _flush_to_zero(dual * factor)) for nodes, dual in self.sets),
            _flush_to_zero(self.count * factor),
            None if self.clock is None else _flush_to_zero(self.clock * factor),
            None if self.nic is None else _flush_to_zero(self.nic * factor),
        )


NEGLIGIBLE_DUAL = 1e-150
"""Smaller duals are set to zero: their products would underflow, and any duals give a bound."""


@overload
def _flush_to_zero(dual: float) -> float: ...


@overload
def _flush_to_zero(dual: FloatArray) -> FloatArray: ...


def _flush_to_zero(dual: float | FloatArray) -> float | FloatArray:
    """Return the dual, with negligible values replaced by zero."""
    if isinstance(dual, np.ndarray):
        flushed: FloatArray = np.where(dual < NEGLIGIBLE_DUAL, 0.0, dual)
        return flushed
    return 0.0 if dual < NEGLIGIBLE_DUAL else dual


def linear_bound(view: NetworkView, coefficient: FloatArray, duals: BudgetDuals) -> float | None:
    """Return an upper bound on sum_e coefficient_e rate_e over all feasible rates.

    On an edge without a maximum rate, a positive reduced cost (a *deficit*) would make the bound
    infinite. Deficits are repaired in up to four ways: by raising the node, total or clock duals,
    or by scaling all duals. The tightest result is returned, or `None` if no repair applies.
    """
    # Multiplying by 1 sets negative and negligible duals to zero.
    dual_cost, dual_value = dual_terms(view, duals.times(1.0))
    reduced_cost = coefficient - dual_cost
    uncapped = (view.max_rate == NO_LIMIT) & (coefficient > 0)
    deficit = np.maximum(reduced_cost, 0.0)[uncapped]
    bounds = []

    if view.concurrency is not None:
        # Raise the concurrency dual at one end of each edge that has a deficit.
        increase = np.zeros(view.nodes)
        raised_end = _tighter_end(view, view.concurrency)[uncapped]
        np.maximum.at(increase, raised_end, deficit / view.duration[uncapped])
        added_cost = view.duration * increase[view.ends].sum(axis=1)
        added_value = float(view.concurrency @ increase)
        bounds.append(_dual_objective(view, reduced_cost - added_cost, dual_value + added_value))

    if view.total is not None and view.cost[uncapped].all():
        # Raise the dual of the total cost by the largest deficit per unit of cost.
        total_increase = float((deficit / view.cost[uncapped]).max(initial=0.0))
        added_cost = total_increase * view.cost
        added_value = total_increase * view.total
        bounds.append(_dual_objective(view, reduced_cost - added_cost, dual_value + added_value))

    if view.clock is not None:
        # Either end may initiate a call, so both clock duals must cover the deficit.
        increase = np.zeros(view.nodes)
        np.maximum.at(increase, view.ends[uncapped].ravel(), np.repeat(deficit, 2))
        added_cost = increase[view.ends].min(axis=1)
        added_value = float(view.clock @ increase)
        bounds.append(_dual_objective(view, reduced_cost - added_cost, dual_value + added_value))

    if (dual_cost[uncapped] > 0).all():
        # Scale all duals up until the dual costs cover the coefficients.
        factor = 1.0
        if uncapped.any():
            factor = max(1.0, float((coefficient[uncapped] / dual_cost[uncapped]).max()))
        bounds.append(_dual_objective(view, coefficient - factor * dual_cost, factor * dual_value))

    return min(bounds) if bounds else None


def _tighter_end(view: NetworkView, concurrency: FloatArray) -> IntArray:
    """Return the end of each edge that has less slack at the minimum rates, shape (m,).

    Raising a node's dual adds its whole limit to the bound, but the lower reduced costs take back
    the part that the minimum rates use. The end with less slack thus weakens the bound less.
    """
    busy = node_sums(view.nodes, view.ends, view.min_rate * view.duration)
    slack = (concurrency - busy)[view.ends]  # [edge, end]
    return np.where(slack[:, 1] < slack[:, 0], view.ends[:, 1], view.ends[:, 0])


def _dual_objective(view: NetworkView, reduced_cost: FloatArray, dual_value: float) -> float:
    """Return b^T y plus the maximum of reduced_cost^T rate within the rate limits, rounded up."""
    # After a repair, an edge without a maximum rate has no positive reduced cost beyond rounding.
    max_rate = np.where(view.max_rate == NO_LIMIT, 0.0, view.max_rate)
    edge_terms = np.where(reduced_cost > 0, reduced_cost * max_rate, reduced_cost * view.min_rate)

    # Terms may cancel, so the rounding margin is relative to the sum of their magnitudes. `upper`
    # adds one rounding error per operation; the count allows eight per edge, and a fixed reserve.
    magnitude = dual_value + float(np.abs(edge_terms).sum())
    operations = 8 * view.edges + 64
    return dual_value + float(edge_terms.sum()) + upper(magnitude, operations) - magnitude


def dual_terms(view: NetworkView, duals: BudgetDuals) -> tuple[FloatArray, float]:
    """Return A^T y, the dual cost of each edge, shape (m,), and b^T y."""
    dual_cost = np.zeros(view.edges)
    dual_value = 0.0
    if view.total is not None:
        dual_cost = duals.total * view.cost
        dual_value = duals.total * view.total

    if view.concurrency is not None and len(duals.node):
        dual_cost = dual_cost + view.duration * duals.node[view.ends].sum(axis=1)
        dual_value += float(view.concurrency @ duals.node)

    if view.clock is not None and duals.clock is not None:
        # Either end may initiate a call, so only the smaller dual is certain to apply.
        dual_cost = dual_cost + duals.clock[view.ends].min(axis=1)
        dual_value += float(view.clock @ duals.clock)

    if view.nic_time is not None and duals.nic is not None:
        # An exchange fills the NIC of each end for `nic_time`[node], and a utilisation is at most
        # 1.
        dual_cost = dual_cost + (view.nic_time * duals.nic)[view.ends].sum(axis=1)
        dual_value += float(duals.nic.sum())

    if view.max_edges is not None:
        # The limit counts the edges that may have a rate (`usable`) but need not have one.
        is_optional = (view.min_rate <= 0) & view.usable
        edge_dual = np.where(is_optional, duals.count, 0.0)
        dual_cost = dual_cost + edge_dual / np.where(is_optional, view.max_rate, 1.0)
        dual_value += duals.count * view.max_edges

    for nodes, dual in duals.sets:
        is_inside = np.isin(view.ends, nodes).all(axis=1)
        dual_cost = dual_cost + np.where(is_inside, dual * view.duration, 0.0)
        dual_value += dual * (len(nodes) - 1) / 2

    return dual_cost, dual_value
