"""The inequalities on rates and weights, evaluated for one plan (m,) or a stack (..., m).

A plan has one value for each of the m edges between n nodes: an exchange rate, or a weight of the
mixing matrix for synchronous averaging. Every constraint has the form load <= limit, so a lower
limit appears with both sides negated.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.gossip_rates.laplacian.matrices import node_sums, sums_by_index
from planner.models.gossip_rates.view import NetworkView

# The values of `Constraint.where` for constraints with one row per edge, or per node.
EDGE = "edge"
NODE = "node {row}"


class Constraint(NamedTuple):
    """The rows load <= limit of one family, along the last axis."""

    code: str
    """The code of a violation."""
    field: str
    """The input or plan field that a violation refers to."""
    where: str
    """Template for the location of a violation, which may use `{row}` and `{load}`."""
    load: FloatArray | IntArray
    limit: FloatArray | float
    unit: str = "1"
    is_absolute: bool = False
    """Whether the tolerance is absolute, instead of relative to the limit."""

    @property
    def excess(self) -> FloatArray:
        """The amount by which each row exceeds its limit."""
        return self.load - self.limit

    @property
    def is_violated(self) -> BoolArray:
        """Whether each row exceeds its limit by more than rounding."""
        scale = 1 if self.is_absolute else np.abs(self.limit)
        return np.asarray(self.excess > COMBINATORIAL * scale)  # The constant is the tolerance.


def rate_constraints(view: NetworkView, rate: FloatArray) -> Iterator[Constraint]:
    """Yield the budgets, and the limits of each edge."""
    if view.total is not None:
        cost = (rate @ view.cost)[..., None]
        yield Constraint("budget-total", "budget.total", "all edges", cost, view.total, view.unit)

    if view.max_edges is not None:
        # Edges with a minimum rate are mandatory, and do not count as chosen.
        chosen = ((rate > 0) & (view.min_rate <= 0)).sum(axis=-1, keepdims=True)
        where = "{load} edges chosen"
        yield Constraint("edges-over-count", "budget.edges", where, chosen, view.max_edges)

    # A node limits its concurrent exchanges, and its NIC can be busy at most all of the time.
    if view.concurrency is not None:
        busy = node_loads(view, rate)
        yield Constraint("budget-node", "budget.node", NODE, busy, view.concurrency)
    if view.nic_time is not None:
        yield Constraint("budget-nic", "topology.workers.nic_rate", NODE, nic_loads(view, rate), 1)

    max_field = "topology.edges.max_rate"
    min_field = "topology.edges.min_rate"
    yield Constraint("rate-over-limit", max_field, EDGE, rate, view.max_rate, view.unit)
    yield Constraint("rate-under-limit", min_field, EDGE, -rate, -view.min_rate, view.unit)


def weight_constraints(
    view: NetworkView, weight: FloatArray, smallest: FloatArray
) -> Iterator[Constraint]:
    """Yield the limits of weights; `smallest` (..., 1) is the mixing matrix's least eigenvalue."""
    if view.min_eigenvalue is not None:
        code = "eigenvalue-under-limit"
        where = "shortfall of the smallest eigenvalue"
        limit = -view.min_eigenvalue
        yield Constraint(code, "min_eigenvalue", where, -smallest, limit, is_absolute=True)

    yield Constraint("rate-over-limit", "topology.edges.max_rate", EDGE, abs(weight), view.max_rate)

    if view.objective == "fmmc":  # The fastest mixing Markov chain.
        # The weights of a Markov chain are transition probabilities.
        yield Constraint("rate-negative", "plan.rate", EDGE, -weight, 0, is_absolute=True)
        row_sums = node_sums(view.nodes, view.ends, weight)
        yield Constraint("chain-over-one", "plan.rate", NODE, row_sums, 1)


def clock_constraint(view: NetworkView, rate: FloatArray, calls: FloatArray) -> Constraint:
    """Return the constraint that no node calls its peers more often than its clock wakes it."""
    assert view.clock is not None, "only nodes with clocks have limits of calls"
    made = calls_made(view, rate, calls)
    return Constraint("budget-clock", "budget.clock", NODE, made, view.clock, view.unit)


def node_loads(view: NetworkView, rate: FloatArray) -> FloatArray:
    """Return the mean number of concurrent exchanges of each node, shape (..., n)."""
    # By Little's law, an edge has rate x duration exchanges under way. A node sums over its edges.
    return node_sums(view.nodes, view.ends, rate * view.duration)


def round_times(view: NetworkView, edges: BoolArray | IntArray | list[int]) -> FloatArray:
    """Return the time (n,) that each node needs for one exchange on each of its `edges`.

    Concurrent exchanges share the work evenly, but take at least as long as the slowest of them,
    and as the NIC needs for all their bytes.
    """
    ends, duration = view.ends[edges], view.duration[edges]
    serial = node_sums(view.nodes, ends, duration)
    if view.round_concurrency is None or view.round_nic_time is None:
        return serial

    slowest = np.zeros(view.nodes)
    np.maximum.at(slowest, ends.ravel(), duration.repeat(2))
    transfer = np.bincount(ends.ravel(), minlength=view.nodes) * view.round_nic_time
    return np.asarray(np.maximum.reduce([serial / view.round_concurrency, slowest, transfer]))


def nic_loads(view: NetworkView, rate: FloatArray) -> FloatArray:
    """Return the utilisation of each node's NIC, shape (..., n); 0 where it is no limit."""
    return node_sums(view.nodes, view.ends, rate) * (0 if view.nic_time is None else view.nic_time)


def calls_made(view: NetworkView, rate: FloatArray, calls: FloatArray) -> FloatArray:
    """Return how often each node calls a peer, shape (..., n)."""
    i, j = view.ends.T
    return sums_by_index(i, calls, view.nodes) + sums_by_index(j, rate - calls, view.nodes)
