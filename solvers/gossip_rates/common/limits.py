"""The budgets as linear constraints on the edge rates, and the scaling of rates to meet them.

Each edge has its own minimum and maximum rate; an edge whose maximum rate is zero is forbidden, and
all others are usable. A budget limits several edges together. It is stored as a row that is divided
by its limit, weight @ rate <= 1.

If nodes have clocks, each wakes at most `view.clock[node]` times per unit of time and calls one
peer. The rate of an edge is then the sum of the call rates of its two ends, `view.ends[edge]`. So a
program has two *call variables* per edge: those of all first ends, then those of all second ends.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.evaluation.constraints import calls_made, nic_loads, node_loads
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.synchronous import within_eigenvalue_limit

SATURATION_TOLERANCE = 1e-11
"""Relative slack below which the minimum rates saturate a limit."""


@dataclass(frozen=True, slots=True)
class BudgetRow:
    """The constraint weight @ rate <= 1."""

    name: tuple[str, int]
    """The kind of budget, and the index of its node, edge or odd set, such as ("node", 3)."""
    weight: FloatArray
    """The share of the budget that one unit of each variable uses."""


def limit_rows(view: NetworkView, sets: tuple[IntArray, ...] = ()) -> list[BudgetRow]:
    """Return the rows of all budgets except the clocks, with one weight per edge.

    `sets` adds Edmonds' constraint for each of these node sets of odd size: a round of matchings
    has at most (|S| - 1) / 2 exchanges within a set S.
    """
    rows = [*total_rows(view), *node_rows(view), *nic_rows(view)]

    if view.max_edges:  # At most this many edges may be selected.
        # Linear relaxation of the number of edges: an edge counts as rate / max_rate. Edges with a
        # minimum rate are mandatory, and do not count.
        is_optional = (view.min_rate <= 0) & view.usable
        count_per_rate = is_optional / np.where(is_optional, view.max_rate, 1.0)
        rows.append(BudgetRow(("count", 0), count_per_rate / view.max_edges))

    for index, nodes in enumerate(sets):
        # An edge is active for the share rate x duration of the time.
        is_inside = np.isin(view.ends, nodes).all(axis=1)
        rows.append(BudgetRow(("set", index), is_inside * view.duration * 2 / (len(nodes) - 1)))
    return rows


def total_rows(view: NetworkView) -> Iterator[BudgetRow]:
    """Yield cost @ rate <= `total`, if that is set; `cost` (m,) is that of one exchange."""
    if view.total is not None:
        yield BudgetRow(("total", 0), view.cost / view.total)


def node_rows(view: NetworkView) -> Iterator[BudgetRow]:
    """Yield the limit of the concurrent exchanges of each node, if nodes have one.

    The sum of rate x duration over a node's edges is at most its `concurrency`.
    """
    if view.concurrency is None:
        return
    for node in range(view.nodes):
        touches = (view.ends == node).any(axis=1)
        yield BudgetRow(("node", node), touches * view.duration / view.concurrency[node])


def nic_rows(view: NetworkView) -> Iterator[BudgetRow]:
    """Yield the limit of the traffic through each NIC whose bandwidth is limited."""
    if view.nic_time is None:
        return
    for node in np.flatnonzero(view.nic_time).tolist():
        touches = (view.ends == node).any(axis=1)
        yield BudgetRow(("nic", node), touches * view.nic_time[node])


def clock_rows(view: NetworkView, edge_of_call: IntArray) -> list[BudgetRow]:
    """Return the limit on the calls of each node, with one weight per call variable.

    `edge_of_call` gives the edge of each call variable, and thus lists every usable edge twice.
    """
    assert view.clock is not None, "only nodes with clocks have limits of calls"
    half = len(edge_of_call) // 2
    first_end, second_end = view.ends.T
    caller = np.concatenate([first_end[edge_of_call[:half]], second_end[edge_of_call[half:]]])
    return [
        BudgetRow(("clock", node), (caller == node) / float(view.clock[node]))
        for node in range(view.nodes)
    ]


def max_rate_rows(view: NetworkView, edge_of_call: IntArray) -> list[BudgetRow]:
    """Return each edge's maximum rate as a limit on the sum of its two call variables."""
    capped_edges = np.flatnonzero(view.usable & (view.max_rate < NO_LIMIT))
    return [
        BudgetRow(("edge", edge), (edge_of_call == edge) / float(view.max_rate[edge]))
        for edge in capped_edges.tolist()
    ]


def total_calls_row(view: NetworkView) -> BudgetRow:
    """Return the sum of all clock limits: the rates add up to at most the workers' wake-ups."""
    assert view.clock is not None, "only nodes with clocks have limits of calls"
    return BudgetRow(("clock", 0), np.full(view.edges, 1 / float(view.clock.sum())))


def interior_rates(
    rows: list[BudgetRow], min_rate: FloatArray, max_rate: FloatArray, is_fixed: np.ndarray
) -> FloatArray:
    """Return rates strictly within all limits; those in the mask `is_fixed` stay at `min_rate`."""
    # Direction: each edge rises by the rate at which it alone would fill its tightest budget, or
    # to its maximum rate if that comes first.
    if rows:
        largest_weight = np.max([row.weight for row in rows], axis=0, initial=0.0)
    else:
        largest_weight = 0 * min_rate
    has_budget = largest_weight > 0
    rate_range = max_rate - min_rate
    rise = np.where(has_budget, 1 / np.where(has_budget, largest_weight, 1.0), rate_range)
    rise = np.where(is_fixed, 0.0, np.minimum(rise, rate_range))

    # Length: half of the way from the minimum rates to the nearest limit.
    step = 0.5
    for row in rows:
        usage = float(row.weight @ rise)
        if usage > 0:
            step = min(step, 0.5 * (1 - float(row.weight @ min_rate)) / usage)
    return min_rate + step * rise


def max_scale(view: NetworkView, rate: FloatArray, cap: float | None = None) -> float:
    """Return the largest factor, at most `cap`, by which the rates can be multiplied.

    `rate` has shape (m,) and is zero on forbidden edges. The factor is below 1 if the rates exceed
    a limit, and 1 if nothing limits them. Clocks and minimum rates are ignored.
    """
    factors = [] if cap is None else [cap]
    if view.total is not None and (cost := float(view.cost @ rate)):
        factors.append(view.total / cost)

    if view.concurrency is not None:
        load = node_loads(view, rate)  # The mean number of concurrent exchanges, by node.
        is_loaded = load > 0
        factors.append(float((view.concurrency[is_loaded] / load[is_loaded]).min()))

    if view.nic_time is not None:
        utilisation = float(nic_loads(view, rate).max())
        if utilisation > 0:
            factors.append(1 / utilisation)

    is_capped = (view.max_rate < NO_LIMIT) & (rate > 0)
    if is_capped.any():
        factors.append(float((view.max_rate[is_capped] / rate[is_capped]).min()))
    return min(factors, default=1.0)


def scale_to_limits(view: NetworkView, proportions: FloatArray) -> FloatArray:
    """Return the largest multiple of `proportions`, shape (m,), that is within the limits.

    Forbidden edges get rate zero. Minimum rates are ignored here; the evaluator reports a
    violation.
    """
    rate = np.where(view.usable, proportions, 0.0)
    scaled: FloatArray = rate * max_scale(view, rate)
    return scaled


def scale_to_boundary(
    view: NetworkView, rate: FloatArray, sets: tuple[IntArray, ...] = ()
) -> FloatArray:
    """Return the rates scaled up or down until the tightest limit holds with equality.

    Only the excess over the minimum rates is scaled, so that these remain satisfied. `sets` are odd
    sets, as in `limit_rows`. The weights of a synchronous mixing matrix have no budgets; they are
    only scaled down until no eigenvalue of that matrix is below `view.min_eigenvalue`.
    """
    if view.objective in SYNCHRONOUS:
        return within_eigenvalue_limit(view, rate)

    # An edge stays at its minimum rate if that equals its maximum, or saturates one of its budgets.
    rows = limit_rows(view, sets)
    rate_range = view.max_rate - view.min_rate
    excess = np.maximum(rate - view.min_rate, 0.0)
    excess[rate_range <= SATURATION_TOLERANCE * view.max_rate] = 0.0
    for row in rows:
        if row.weight @ view.min_rate >= 1 - SATURATION_TOLERANCE:
            excess[row.weight > 0] = 0.0

    # For every budget and maximum rate: the slack at the minimum rates, and the use by the excess.
    slacks = [1 - float(row.weight @ view.min_rate) for row in rows]
    usages = [float(row.weight @ excess) for row in rows]
    is_capped = (excess > 0) & (view.max_rate < NO_LIMIT)
    slacks += rate_range[is_capped].tolist()
    usages += excess[is_capped].tolist()

    factors = [slack / usage for slack, usage in zip(slacks, usages, strict=True) if usage > 0]
    return view.min_rate + min(factors, default=1.0) * excess


def uniform_calls_plan(view: NetworkView) -> RatesPlan:
    """Return the plan in which every node calls each of its usable peers equally often."""
    rate, calls = scale_with_calls(view, *uniform_calls(view))
    return RatesPlan(rate=rate, calls=calls, dropped=np.flatnonzero(~view.usable))


def first_end_calls(view: NetworkView, edge_of_call: IntArray, calls: FloatArray) -> FloatArray:
    """Return the call rate of each edge's first end, shape (m,); empty without clocks.

    `calls` holds the values of the call variables, and `edge_of_call` their edges.
    """
    if view.clock is None:
        return np.zeros(0)
    half = len(edge_of_call) // 2
    by_edge = np.bincount(edge_of_call[:half], calls[:half], view.edges)
    return np.asarray(by_edge, dtype=np.float64)


def scale_with_calls(
    view: NetworkView, rate: FloatArray, calls: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Return `rate` and `calls`, scaled together until a limit is tight.

    Both have the shape (m,).
    """
    assert view.clock is not None, "only nodes with clocks call"
    peak_clock_use = float((calls_made(view, rate, calls) / view.clock).max())
    factor = max_scale(view, rate, cap=1 / peak_clock_use) if peak_clock_use > 0 else 1.0
    return rate * factor, calls * factor


def uniform_calls(view: NetworkView) -> tuple[FloatArray, FloatArray]:
    """Return the rates and the first ends' calls if each node divides its clock among its peers."""
    assert view.clock is not None, "only nodes with clocks call"
    degree = np.bincount(view.ends[view.usable].ravel(), minlength=view.nodes)
    calls_per_peer = np.where(degree > 0, view.clock / np.maximum(degree, 1), 0.0)

    first_end, second_end = view.ends.T
    forward_calls = np.where(view.usable, calls_per_peer[first_end], 0.0)
    backward_calls = np.where(view.usable, calls_per_peer[second_end], 0.0)
    return forward_calls + backward_calls, forward_calls


def forbidden(view: NetworkView) -> IntArray:
    """Return the indices of the forbidden edges, for the field `dropped` of a plan."""
    return np.flatnonzero(~view.usable)
