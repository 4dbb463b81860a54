"""The limits that rates share, and rates of a given shape brought up to them.

Each limit is a row of weights whose product with the rates is at most 1. Where workers have wake-up
clocks, every edge stands twice in a programme, first with the calls of its first end, then with
those of the second; both count as rates of the same edge. So all other constraints stay what they
are, and the clocks become limits of the calls that leave a worker.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.evaluation.violations import busy_times, calls_made
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.view import NO_LIMIT, View


@dataclass(frozen=True, slots=True)
class Row:
    """A limit whose product with the rates is at most 1."""

    name: tuple[str, int]
    weight: FloatArray


def limit_rows(view: View, sets: tuple[IntArray, ...] = ()) -> list[Row]:
    """Return every limit that several edges share, over all edges."""
    rows = []
    if view.total is not None:
        rows.append(Row(("total", 0), view.cost / view.total))
    if view.concurrency is not None:
        for node in range(view.nodes):
            touches = (view.ends == node).any(axis=1)
            rows.append(Row(("node", node), touches * view.duration / view.concurrency[node]))
    if view.count:
        choice = (view.least <= 0) & view.usable
        rows.append(Row(("count", 0), choice / np.where(choice, view.most, 1.0) / view.count))
    for place, nodes in enumerate(sets):
        inside = np.isin(view.ends, nodes).all(axis=1)
        rows.append(Row(("set", place), inside * view.duration * 2 / (len(nodes) - 1)))
    return rows


def clock_rows(view: View, used: IntArray) -> list[Row]:
    """Return the limits of the calls of each node; `used` lists every edge twice."""
    assert view.clock is not None, "only nodes with clocks have limits of calls"
    half = len(used) // 2
    caller = np.concatenate([view.ends[used[:half], 0], view.ends[used[half:], 1]])
    return [
        Row(("clock", node), (caller == node) / float(view.clock[node]))
        for node in range(view.nodes)
    ]


def most_rows(view: View, used: IntArray) -> list[Row]:
    """Return the most rates of edges, to which the calls of both their ends contribute."""
    capped = np.flatnonzero(view.usable & (view.most < NO_LIMIT))
    return [Row(("edge", e), (used == e) / float(view.most[e])) for e in capped.tolist()]


def most_calls(view: View) -> Row:
    """Return the limit of all rates together: no more calls than wake-ups."""
    assert view.clock is not None, "only nodes with clocks have limits of calls"
    return Row(("clock", 0), np.full(view.edges, 1 / float(view.clock.sum())))


def room(view: View, rate: FloatArray, most: float | None = None) -> float:
    """Return the largest factor, up to `most`, by which rates can grow before a limit is met.

    `rate` has shape (m,) and is zero on edges that may not be used.
    """
    factors = [] if most is None else [most]
    if view.total is not None:
        factors.append(view.total / float(view.cost @ rate))
    if view.concurrency is not None:
        busy = busy_times(view, rate)
        at_work = busy > 0
        factors.append(float((view.concurrency[at_work] / busy[at_work]).min()))
    held = (view.most < NO_LIMIT) & (rate > 0)
    if held.any():
        factors.append(float((view.most[held] / rate[held]).min()))
    return min(factors) if factors else 1.0


def to_limits(view: View, shape: FloatArray) -> FloatArray:
    """Return rates in the proportions of `shape`, as large as the limits let them be.

    Edges that may not be used get none. Least rates are not looked at: a rule that breaks them is
    reported to do so.
    """
    rate = np.where(view.usable, shape, 0.0)
    return rate * room(view, rate)


def even_plan(view: View) -> RatesPlan:
    """Return the plan in which every node calls each of its usable peers equally often."""
    rate, calls = stretched(view, *even_calls(view))
    return RatesPlan(rate=rate, calls=calls, dropped=np.flatnonzero(~view.usable))


def first_calls(view: View, used: IntArray, calls: FloatArray) -> FloatArray:
    """Return the calls of the first end of each edge, shape (m,); empty without clocks."""
    if view.clock is None:
        return np.zeros(0)
    half = len(used) // 2
    found = np.bincount(used[:half], calls[:half], view.edges)
    return np.asarray(found, dtype=np.float64)


def stretched(view: View, rate: FloatArray, calls: FloatArray) -> tuple[FloatArray, FloatArray]:
    """Return rates and calls scaled alike to the first limit that they reach."""
    assert view.clock is not None, "only nodes with clocks call"
    load = float((calls_made(view, rate, calls) / view.clock).max())
    factor = room(view, rate, most=1 / load) if load > 0 else 1.0
    return rate * factor, calls * factor


def even_calls(view: View) -> tuple[FloatArray, FloatArray]:
    """Return rates and calls where every node calls each of its usable peers equally often."""
    assert view.clock is not None, "only nodes with clocks call"
    i, j = view.ends.T
    degree = np.bincount(view.ends[view.usable].ravel(), minlength=view.nodes)
    each = np.where(degree > 0, view.clock / np.maximum(degree, 1), 0.0)
    calls = np.where(view.usable, each[i], 0.0)
    return calls + np.where(view.usable, each[j], 0.0), calls


def forbidden(view: View) -> IntArray:
    """Return the edges that may not be used, as a plan drops them."""
    return np.flatnonzero(~view.usable)
