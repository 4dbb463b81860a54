"""Divides leaf-pair demands between two groups of spines: Euler splits, then a transportation LP.

Euler splits assign entire pairs to either group, which nearly balances every leaf. A transportation
problem then moves pairs, fractionally where necessary, until no leaf exceeds the capacity of either
group. Its basic solutions split few pairs.

`divide_proportionally` needs no LP, and serves for initial plans. It splits large pairs in
proportion to the capacity of their paths, and assigns small ones by Euler splits.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.edge_colouring.euler_splits import DIGITS, take_fraction
from planner.solvers.flow_splitting.search.by_pair.items import Items

CANDIDATES = (16, 96)
"""Sampled pairs per leaf in the first LPs; the last attempt uses all pairs."""
RESERVED_SLACK = 0.5
"""Share of a leaf's slack that should be left for the deeper levels of the bisection."""
_MOVE_COST, _RESERVE_COST, _EXCESS_COST = 1e-3, 0.1, 10.0
"""LP costs of moving traffic, of using the reserved slack, and of exceeding a capacity."""
_ROUNDING, _NO_EXCESS, _SNAP_TOLERANCE = 1e-12, 1e-9, 1e-9
_OPTIONS = {"primal_feasibility_tolerance": 1e-9, "dual_feasibility_tolerance": 1e-9}
MAX_UNSPLIT_SHARE = 0.02
"""A pair stays unsplit up to this share of its path capacity in either group."""
MIN_SPLIT_SHARE = 1e-3
"""Smallest share of a pair that is split off."""


@dataclass(frozen=True, eq=False)
class GroupCapacity:
    """The capacity of a group of spines."""

    up: FloatArray
    """Capacity[leaf] of traffic from each leaf."""
    down: FloatArray
    """Capacity[leaf] of traffic to each leaf."""
    width: FloatArray
    """Capacity[pair] on the paths of each pair, if no other pair took any."""


def divide_pairs(
    pairs: Items,
    first: GroupCapacity,
    second: GroupCapacity,
    run: Run,
    *,
    integral: bool,
    skip_lp: bool,
) -> FloatArray:
    """Return how much of each pair the first group takes; the second takes the rest.

    Parameters
    ----------
    pairs
        Traffic of each pair of leaves. Each pair has a path in at least one group.
    integral
        Whether sizes and capacities are integers, so that the result must be integral.
    skip_lp
        Whether to do without an LP, as also happens once the run stops.
    """
    is_without_lp = skip_lp or run.stopping() is not None
    if is_without_lp and not integral:
        return divide_proportionally(pairs, first.width, second.width)
    low, high = _pair_limits(pairs.size, first.width, second.width, integral=integral)
    capacity = float(first.up.sum() + first.down.sum())
    share = capacity / (capacity + float(second.up.sum() + second.down.sum()))
    is_first = take_fraction(pairs.source, pairs.target, high - low, share)
    taken = np.where(is_first, high, low)
    if is_without_lp:
        return taken
    limits = [
        _limits(sum_by(end, pairs.size, len(own)), own, other, integral=integral)
        for end, own, other in (
            (pairs.source, first.up, second.up),
            (pairs.target, first.down, second.down),
        )
    ]
    leaf_limits = _LeafLimits(*(np.concatenate(column) for column in zip(*limits, strict=True)))
    nodes = np.stack([pairs.source, pairs.target + len(first.up)])
    taken = _correct_imbalance(nodes, taken, np.where(is_first, low, high), leaf_limits, run)
    return np.asarray(np.rint(taken) if integral else taken)


def _pair_limits(
    size: FloatArray, first: FloatArray, second: FloatArray, *, integral: bool
) -> tuple[FloatArray, FloatArray]:
    """Return the least and the most of each pair that the first group may take.

    If a pair exceeds the capacity of its paths, both groups are overloaded by the same factor.
    """
    stretch = np.maximum(1.0, size / (first + second))
    low = np.maximum(0.0, size - second * stretch)
    high = np.minimum(size, first * stretch)
    if integral:
        low, high = np.ceil(low - _ROUNDING * size), np.floor(high + _ROUNDING * size)
    # Rounding must not send traffic to a group in which the pair has no path.
    low = np.where(first == 0, 0.0, np.where(second == 0, size, low))
    return low, np.where(first == 0, 0.0, np.maximum(low, high))


@dataclass(frozen=True, eq=False)
class _LeafLimits:
    """Limits of what the first group takes of the traffic of each leaf, sending leaves first."""

    hard_min: FloatArray
    soft_min: FloatArray
    """The soft limits leave slack for the deeper levels of the bisection."""
    soft_max: FloatArray
    hard_max: FloatArray
    capacity: FloatArray
    """The capacity of both groups together."""


def _limits(
    load: FloatArray, first: FloatArray, second: FloatArray, *, integral: bool
) -> tuple[FloatArray, ...]:
    """Return the columns of `_LeafLimits` from load[leaf] and the capacities of both groups."""
    capacity = first + second
    proportional = np.divide(load * first, capacity, out=np.zeros_like(load), where=capacity > 0)
    # A leaf with more load than capacity overloads both groups by the same factor.
    is_over = load > capacity
    hard_min = np.where(
        is_over, proportional, np.minimum(np.maximum(load - second, 0.0), proportional)
    )
    hard_max = np.where(is_over, proportional, np.maximum(np.minimum(load, first), proportional))
    low = proportional + (hard_min - proportional) * RESERVED_SLACK
    high = proportional + (hard_max - proportional) * RESERVED_SLACK
    if integral:
        hard_min = np.where(is_over, np.floor(hard_min), np.ceil(hard_min))
        hard_max = np.where(is_over, np.ceil(hard_max), np.floor(hard_max))
        low = np.clip(np.floor(low), hard_min, hard_max)
        high = np.clip(np.ceil(high), hard_min, hard_max)
    return hard_min, low, high, hard_max, capacity


def _correct_imbalance(
    nodes: IntArray, taken: FloatArray, other: FloatArray, leaf_limits: _LeafLimits, run: Run
) -> FloatArray:
    """Move pairs from `taken` towards `other` until every leaf is within its limits."""
    leaves = len(leaf_limits.hard_min)
    load = sum_by(nodes[0], taken, leaves) + sum_by(nodes[1], taken, leaves)
    slack = _ROUNDING * leaf_limits.capacity
    if ((load >= leaf_limits.soft_min - slack) & (load <= leaf_limits.soft_max + slack)).all():
        return taken
    move = other - taken
    movable = np.flatnonzero(move)
    for per_leaf in (*CANDIDATES, len(move)):
        pair = _sample_pairs(nodes, movable, per_leaf)
        moved, excess = _solve_transportation(nodes[:, pair], move[pair], load, leaf_limits, run)
        if excess <= _NO_EXCESS or len(pair) == len(movable):
            break
    result = taken.copy()
    result[pair] += moved
    return result


def _solve_transportation(
    nodes: IntArray, move: FloatArray, load: FloatArray, leaf_limits: _LeafLimits, run: Run
) -> tuple[FloatArray, float]:
    """Return how far to move each pair, from 0 to `move`, and the excess that is left.

    The excess is relative to the largest move. Basic solutions move all but a few pairs either not
    at all or all the way.
    """
    from scipy.sparse import csr_matrix, hstack, identity

    from planner.solvers.engines.highs import solve_lp

    count, leaves = len(move), len(load)
    reach = np.abs(move)
    unit = float(reach.max(initial=0.0)) or 1.0
    moves = csr_matrix(
        (np.tile(np.sign(move), 2), (nodes.ravel(), np.tile(np.arange(count), 2))),
        shape=(leaves, count),
    )
    one = identity(leaves, format="csr")
    # Four slack columns per leaf: above the soft and the hard maximum, then below the minima.
    spare = leaf_limits.hard_max - leaf_limits.soft_max, leaf_limits.soft_min - leaf_limits.hard_min
    unbounded = np.full(leaves, np.inf)
    upper = np.concatenate([reach, spare[0], unbounded, spare[1], unbounded]) / unit
    weight = np.divide(
        unit, leaf_limits.capacity, out=np.ones(leaves), where=leaf_limits.capacity > 0
    )
    weight /= weight.max()
    cost = np.concatenate(
        [np.full(count, _MOVE_COST), *([_RESERVE_COST * weight, _EXCESS_COST + weight] * 2)]
    )
    outcome = solve_lp(
        cost,
        hstack([moves, -one, -one, one, one], format="csr"),
        (leaf_limits.soft_min - load) / unit,
        (leaf_limits.soft_max - load) / unit,
        np.zeros(len(cost)),
        upper,
        run=run,
        method="simplex",
        crossover=False,
        options=_OPTIONS,
    )
    if outcome.values is None:
        return np.zeros(count), np.inf
    moved = outcome.values[:count] * unit
    # Snap values near a limit to it, so that solver noise splits no pair.
    moved[moved <= _SNAP_TOLERANCE * reach] = 0.0
    moved = np.where(moved >= reach * (1 - _SNAP_TOLERANCE), reach, moved)
    _, above_max, _, below_min = outcome.values[count:].reshape(4, leaves)
    return np.sign(move) * moved, float(above_max.max() + below_min.max())


def _sample_pairs(nodes: IntArray, pair: IntArray, per_leaf: int) -> IntArray:
    """Return a random sample of on average `per_leaf` pairs for each sending leaf."""
    wanted = per_leaf * len(np.unique(nodes[0, pair]))
    if len(pair) <= wanted:
        return pair
    return np.random.default_rng(len(pair)).choice(pair, wanted, replace=False)


def divide_proportionally(pairs: Items, first: FloatArray, second: FloatArray) -> FloatArray:
    """Return how much of each pair the first group takes; the second takes the rest.

    `first` and `second` are the path capacities of each pair in the groups, not both zero.
    """
    share = first / (first + second)
    is_split = (share > MIN_SPLIT_SHARE) & (share < 1 - MIN_SPLIT_SHARE)
    is_split &= pairs.size > MAX_UNSPLIT_SHARE * np.minimum(first, second)
    taken = share * pairs.size
    unsplit = np.flatnonzero(~is_split)
    is_first = _take_shares(pairs.select(unsplit), share[unsplit])
    taken[unsplit] = np.where(is_first, pairs.size[unsplit], 0.0)
    return taken


def _take_shares(pairs: Items, share: FloatArray) -> NDArray[np.bool_]:
    """Mark the pairs for the first group, by one Euler split per rounded value of `share`."""
    scale = 2**DIGITS
    rounded = np.rint(share * scale).astype(np.int64)
    is_first = np.asarray(rounded == scale)
    for level in np.flatnonzero(np.bincount(rounded)[1:scale]) + 1:
        members: IntArray = np.flatnonzero(rounded == level)
        selected = take_fraction(
            pairs.source[members], pairs.target[members], pairs.size[members], level / scale
        )
        is_first[members[selected]] = True
    return is_first
