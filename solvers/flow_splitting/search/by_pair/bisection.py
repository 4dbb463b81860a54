"""Routing of leaf-pair demands by recursive bisection of the set of spines.

The spines are divided in two, and so is their traffic, until single spines remain. Each division is
a transportation problem between sending and receiving leaves (see `transport`), whose basic
solutions split fewer pairs than there are leaves on both sides (Dantzig 1951). So s spines and L
leaves add at most (s - 1)(2 L - 1) subflows, like a vertex of the flow LP, and integer data give
integer amounts.

A division respects the total capacity of every leaf, but looks only one level ahead for paths with
both links up. With many failures some links therefore end up overloaded; `rebalance_spine_pairs`
repairs most of them.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.two_tier.load_problem import path_widths
from planner.solvers.flow_splitting.search.by_pair.items import Items, LinkCapacity, SpineAmounts
from planner.solvers.flow_splitting.search.by_pair.transport import GroupCapacity, divide_pairs

EXCHANGES = 12
"""Exchanges per spine at most."""
EXCESS_TOLERANCE, IMPROVEMENT_FACTOR = 1e-9, 1 - 1e-6
"""Relative overload that is rounding error, and the factor by which an exchange must lower it."""
PairAmounts = tuple[IntArray, FloatArray]
"""Numbers of pairs of leaves, and an amount of each."""
SpineTraffic = dict[int, PairAmounts]
"""What each spine carries."""


def route_by_bisection(
    pairs: Items, capacity: LinkCapacity, run: Run, *, integral: bool = False, skip_lp: bool = False
) -> SpineAmounts:
    """Return amounts per pair and spine that respect the link capacities, or nearly so.

    Parameters
    ----------
    pairs
        Traffic of each pair of leaves; no pair twice, and each has a spine with both links up.
        There may be none, and no capacity then.
    capacity
        The capacity of each link; zero if it is down.
    integral
        Whether sizes and capacities are integers, and the amounts are to be as well.
    skip_lp
        Whether to divide without LPs, ignoring overloads, as also happens once the run stops.
        Failed links are still avoided.
    """
    if not len(pairs):
        return SpineAmounts(pairs.source, pairs.target, np.zeros(0, np.int64), pairs.size)
    by_spine: SpineTraffic = {}
    # Without LPs every level sorts by size, which is fast on sorted input.
    order = np.argsort(-pairs.size, kind="stable") if skip_lp else np.arange(len(pairs))
    waiting = [(_spines_by_capacity(capacity), order, pairs.size[order])]
    while waiting:
        spines, pair, size = waiting.pop()
        if len(spines) == 1:
            by_spine[int(spines[0])] = pair, size
            continue
        halves = spines[: len(spines) // 2], spines[len(spines) // 2 :]
        divided = share_between(
            pairs, capacity, (pair, size), halves, run, integral=integral, skip_lp=skip_lp
        )
        waiting += [(half, *traffic) for half, traffic in zip(halves, divided, strict=True)]
    if not skip_lp:
        by_spine = rebalance_spine_pairs(pairs, capacity, by_spine, run, integral=integral)
    return _to_amounts(pairs, by_spine)


def _spines_by_capacity(capacity: LinkCapacity) -> IntArray:
    """Return the usable spines by descending capacity, so that similar ones are adjacent."""
    total = capacity.up.sum(axis=0) + capacity.down.sum(axis=0)
    order = np.argsort(-total, kind="stable")
    return np.asarray(order[total[order] > 0])


def _to_amounts(pairs: Items, by_spine: SpineTraffic) -> SpineAmounts:
    """Return all amounts, by pair and then by spine."""
    from scipy.sparse import coo_array

    pair = np.concatenate([traffic for traffic, _ in by_spine.values()])
    spine = np.repeat(list(by_spine), [len(traffic) for traffic, _ in by_spine.values()])
    size = np.concatenate([size for _, size in by_spine.values()])
    # Sorts in linear time.
    table = coo_array((size, (pair, spine)), shape=(len(pairs), max(by_spine) + 1)).tocsr()
    table.sort_indices()
    pair = np.repeat(np.arange(len(pairs)), np.diff(table.indptr))
    spine = table.indices.astype(np.int64)
    return SpineAmounts(pairs.source[pair], pairs.target[pair], spine, table.data)


def share_between(
    pairs: Items,
    capacity: LinkCapacity,
    traffic: PairAmounts,
    groups: tuple[IntArray, IntArray],
    run: Run,
    *,
    integral: bool,
    skip_lp: bool = False,
) -> tuple[PairAmounts, PairAmounts]:
    """Share amounts of some pairs between two groups of spines."""
    pair, size = traffic
    subset = Items(pairs.source[pair], pairs.target[pair], size)
    first, second = (_group_capacity(subset, capacity, spines) for spines in groups)
    taken = divide_pairs(subset, first, second, run, integral=integral, skip_lp=skip_lp)
    left = size - taken
    in_first, in_second = np.flatnonzero(taken > 0), np.flatnonzero(left > 0)
    return (pair[in_first], taken[in_first]), (pair[in_second], left[in_second])


def _group_capacity(pairs: Items, capacity: LinkCapacity, spines: IntArray) -> GroupCapacity:
    """Return the capacity of a group of spines from each leaf, to each leaf, and for each pair."""
    subset = LinkCapacity(capacity.up[:, spines], capacity.down[:, spines])
    width = path_widths(pairs.source, pairs.target, subset.up, subset.down)
    return GroupCapacity(subset.up.sum(axis=1), subset.down.sum(axis=1), width)


def rebalance_spine_pairs(
    pairs: Items, capacity: LinkCapacity, by_spine: SpineTraffic, run: Run, *, integral: bool
) -> SpineTraffic:
    """Reduce overloads by dividing the traffic of two spines between them again.

    The spine of the most overloaded link is paired with the one that has most free capacity at that
    leaf. The optimum of their transportation problem has no more overload than before.
    """
    by_spine = dict(by_spine)
    limit = np.concatenate([capacity.up, capacity.down])
    load = np.zeros_like(limit)
    for spine in by_spine:
        load[:, spine] = _loads(pairs, by_spine[spine], len(capacity.up))
    tried = np.eye(limit.shape[1], dtype=bool)
    tried[:, np.setdiff1d(np.arange(limit.shape[1]), list(by_spine))] = True
    for _ in range(EXCHANGES * len(by_spine)):
        spines = _next_spine_pair(load, limit, tried)
        if spines is None or run.stopping() is not None:
            break
        spine, partner = spines
        joined = _add_amounts(by_spine[spine], by_spine[partner])
        groups = np.array([spine]), np.array([partner])
        shared = share_between(pairs, capacity, joined, groups, run, integral=integral)
        loads = np.stack([_loads(pairs, traffic, len(capacity.up)) for traffic in shared], axis=1)
        if (
            _excess(loads, limit[:, spines])
            < _excess(load[:, spines], limit[:, spines]) * IMPROVEMENT_FACTOR
        ):
            load[:, spines] = loads
            by_spine |= dict(zip(spines, shared, strict=True))
            tried[np.ix_(spines, list(by_spine))] = tried[np.ix_(list(by_spine), spines)] = False
            np.fill_diagonal(tried, True)
        tried[spine, partner] = tried[partner, spine] = True
    return by_spine


def _add_amounts(one: PairAmounts, other: PairAmounts) -> PairAmounts:
    """Return both amounts together."""
    pair, place = np.unique(np.concatenate([one[0], other[0]]), return_inverse=True)
    return pair, sum_by(place, np.concatenate([one[1], other[1]]), len(pair))


def _next_spine_pair(load: FloatArray, limit: FloatArray, tried: FloatArray) -> list[int] | None:
    """Return a spine with an overfull link and the spine to share with, or `None`."""
    over = load > limit * (1 + EXCESS_TOLERANCE)
    excess = np.where(over & ~tried.all(axis=1), load - limit, 0.0)
    if not excess.any():
        return None
    leaf, spine = np.unravel_index(int(excess.argmax()), excess.shape)
    spare = np.where(tried[spine], -np.inf, (limit - load)[leaf])
    return [int(spine), int(spare.argmax())]


def _excess(load: FloatArray, limit: FloatArray) -> float:
    return float(np.maximum(load - limit * (1 + EXCESS_TOLERANCE), 0.0).sum())


def _loads(pairs: Items, traffic: PairAmounts, leaves: int) -> FloatArray:
    """Return what the uplinks of all leaves carry, and then what the downlinks do."""
    pair, size = traffic
    return np.concatenate([sum_by(end[pair], size, leaves) for end in (pairs.source, pairs.target)])
