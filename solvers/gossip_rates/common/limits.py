"""The budgets as linear constraints on the edge rates, and the scaling of rates to meet them.

Each budget is a normalised row, weight @ rate <= 1. If workers have clocks, a program has two
variables per edge: the call rates of all first ends, then those of all second ends. Both add to the
edge's rate, and a clock limits the calls that leave its worker.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.evaluation.constraints import calls_made, nic_loads, node_loads
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.view import NO_LIMIT, NetworkView
from planner.solvers.gossip_rates.common.synchronous import within_eigenvalue_limit

SATURATION_TOLERANCE = 1e-11
"""Relative slack below which the minimum rates saturate a limit."""


@dataclass(frozen=True, slots=True)
class BudgetRow:
    """The constraint weight @ rate <= 1; `name` is its kind and its node, edge or set."""

    name: tuple[str, int]
    weight: FloatArray


def limit_rows(view: NetworkView, sets: tuple[IntArray, ...] = ()) -> list[BudgetRow]:
    """Return every limit that several edges share, over all edges."""
    rows = [*total_rows(view), *node_rows(view), *nic_rows(view)]
    if view.max_edges:
        optional = (view.min_rate <= 0) & view.usable
        rows.append(
            BudgetRow(
                ("count", 0), optional / np.where(optional, view.max_rate, 1.0) / view.max_edges
            )
        )
    for index, nodes in enumerate(sets):
        inside = np.isin(view.ends, nodes).all(axis=1)
        rows.append(BudgetRow(("set", index), inside * view.duration * 2 / (len(nodes) - 1)))
    return rows


def total_rows(view: NetworkView) -> Iterator[BudgetRow]:
    """Yield the limit of the total cost, if there is one."""
    if view.total is not None:
        yield BudgetRow(("total", 0), view.cost / view.total)


def node_rows(view: NetworkView) -> Iterator[BudgetRow]:
    """Yield the limit of the concurrent exchanges of each node, if nodes have one."""
    if view.concurrency is None:
        return
    for node in range(view.nodes):
        touches = (view.ends == node).any(axis=1)
        yield BudgetRow(("node", node), touches * view.duration / view.concurrency[node])


def nic_rows(view: NetworkView) -> Iterator[BudgetRow]:
    """Yield the limit of the traffic through each NIC that has a rate."""
    if view.nic_time is None:
        return
    for node in np.flatnonzero(view.nic_time).tolist():
        touches = (view.ends == node).any(axis=1)
        yield BudgetRow(("nic", node), touches * view.nic_time[node])


def clock_rows(view: NetworkView, used: IntArray) -> list[BudgetRow]:
    """Return the limits of the calls of each node; `used` lists every edge twice."""
    assert view.clock is not None, "only nodes with clocks have limits of calls"
    half = len(used) // 2
    caller = np.concatenate([view.ends[used[:half], 0], view.ends[used[half:], 1]])
    return [
        BudgetRow(("clock", node), (caller == node) / float(view.clock[node]))
        for node in range(view.nodes)
    ]


def max_rate_rows(view: NetworkView, used: IntArray) -> list[BudgetRow]:
    """Return the maximum rates of edges, to which the calls of both their ends contribute."""
    capped = np.flatnonzero(view.usable & (view.max_rate < NO_LIMIT))
    return [BudgetRow(("edge", e), (used == e) / float(view.max_rate[e])) for e in capped.tolist()]


def total_calls_row(view: NetworkView) -> BudgetRow:
    """Return the limit of all rates together: no more calls than wake-ups."""
    assert view.clock is not None, "only nodes with clocks have limits of calls"
    return BudgetRow(("clock", 0), np.full(view.edges, 1 / float(view.clock.sum())))


def interior_rates(
    rows: list[BudgetRow], min_rate: FloatArray, max_rate: FloatArray, fixed: np.ndarray
) -> FloatArray:
    """Return rates strictly within all limits, fixed ones at their value."""
    load = np.max([row.weight for row in rows], axis=0, initial=0.0) if rows else 0 * min_rate
    step = np.where(load > 0, 1 / np.where(load > 0, load, 1.0), max_rate - min_rate)
    step = np.where(fixed, 0.0, np.minimum(step, max_rate - min_rate))
    share = 0.5
    for row in rows:
        if (usage := float(row.weight @ step)) > 0:
            share = min(share, 0.5 * (1 - float(row.weight @ min_rate)) / usage)
    return min_rate + share * step


def max_scale(view: NetworkView, rate: FloatArray, cap: float | None = None) -> float:
    """Return the largest factor, up to `cap`, by which rates can grow before a limit is met.

    `rate` has shape (m,) and is zero on forbidden edges.
    """
    factors = [] if cap is None else [cap]
    if view.total is not None:
        factors.append(view.total / float(view.cost @ rate))
    if view.concurrency is not None:
        busy = node_loads(view, rate)
        active = busy > 0
        factors.append(float((view.concurrency[active] / busy[active]).min()))
    if view.nic_time is not None and (utilisation := float(nic_loads(view, rate).max())) > 0:
        factors.append(1 / utilisation)
    capped = (view.max_rate < NO_LIMIT) & (rate > 0)
    if capped.any():
        factors.append(float((view.max_rate[capped] / rate[capped]).min()))
    return min(factors) if factors else 1.0


def scale_to_limits(view: NetworkView, shape: FloatArray) -> FloatArray:
    """Return rates in the proportions of `shape`, as large as the limits let them be.

    Forbidden edges get rate zero. Minimum rates are ignored here; the evaluator reports a
    violation.
    """
    rate = np.where(view.usable, shape, 0.0)
    return rate * max_scale(view, rate)


def scale_to_boundary(
    view: NetworkView, rate: FloatArray, sets: tuple[IntArray, ...] = ()
) -> FloatArray:
    """Return the rates scaled to the first limit that they reach; weights are only reduced.

    Only the excess over the minimum rates is scaled, so that these remain satisfied.
    """
    if view.objective in SYNCHRONOUS:
        return within_eigenvalue_limit(view, rate)
    excess, rows = np.maximum(rate - view.min_rate, 0.0), limit_rows(view, sets)
    excess[view.max_rate - view.min_rate <= SATURATION_TOLERANCE * view.max_rate] = 0.0
    for row in rows:
        if row.weight @ view.min_rate >= 1 - SATURATION_TOLERANCE:
            excess[row.weight > 0] = 0.0
    slack = [1 - float(row.weight @ view.min_rate) for row in rows]
    usage = [float(row.weight @ excess) for row in rows]
    capped = (excess > 0) & (view.max_rate < np.finfo(np.float64).max)
    slack += (view.max_rate - view.min_rate)[capped].tolist()
    usage += excess[capped].tolist()
    factors = [a / b for a, b in zip(slack, usage, strict=True) if b > 0]
    return view.min_rate + min(factors, default=1.0) * excess


def uniform_calls_plan(view: NetworkView) -> RatesPlan:
    """Return the plan in which every node calls each of its usable peers equally often."""
    rate, calls = scale_with_calls(view, *uniform_calls(view))
    return RatesPlan(rate=rate, calls=calls, dropped=np.flatnonzero(~view.usable))


def first_end_calls(view: NetworkView, used: IntArray, calls: FloatArray) -> FloatArray:
    """Return the calls of the first end of each edge, shape (m,); empty without clocks."""
    if view.clock is None:
        return np.zeros(0)
    half = len(used) // 2
    by_edge = np.bincount(used[:half], calls[:half], view.edges)
    return np.asarray(by_edge, dtype=np.float64)


def scale_with_calls(
    view: NetworkView, rate: FloatArray, calls: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Return rates and calls scaled by a common factor until a budget is tight."""
    assert view.clock is not None, "only nodes with clocks call"
    load = float((calls_made(view, rate, calls) / view.clock).max())
    factor = max_scale(view, rate, cap=1 / load) if load > 0 else 1.0
    return rate * factor, calls * factor


def uniform_calls(view: NetworkView) -> tuple[FloatArray, FloatArray]:
    """Return rates and calls where every node calls each of its usable peers equally often."""
    assert view.clock is not None, "only nodes with clocks call"
    i, j = view.ends.T
    degree = np.bincount(view.ends[view.usable].ravel(), minlength=view.nodes)
    per_peer = np.where(degree > 0, view.clock / np.maximum(degree, 1), 0.0)
    calls = np.where(view.usable, per_peer[i], 0.0)
    return calls + np.where(view.usable, per_peer[j], 0.0), calls


def forbidden(view: NetworkView) -> IntArray:
    """Return the forbidden edges, as a plan drops them."""
    return np.flatnonzero(~view.usable)
