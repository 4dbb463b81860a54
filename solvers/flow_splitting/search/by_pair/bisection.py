"""Routing of leaf-pair demands by recursive bisection of the set of spines.

A *pair* is a sending and a receiving leaf, and a *subflow* is its traffic through one spine. The
spines are divided in two, and so is their traffic, until single spines remain. Each division is a
transportation problem between the L sending and the L receiving leaves, whose basic solutions split
at most 2 L - 1 pairs (Dantzig 1951). The s - 1 divisions of s spines thus add at most
(s - 1)(2 L - 1) subflows, and integer data give integer amounts.

A division respects the total capacity of every leaf in each half of the spines, and the capacity of
each pair's paths there. It does not see that, after failures, several pairs may depend on the same
spine within a half. With many failures some links therefore end up overloaded;
`rebalance_spine_pairs` repairs most of them.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.two_tier.load_problem import path_widths
from planner.solvers.flow_splitting.search.by_pair.items import Items, LinkCapacity, SpineAmounts
from planner.solvers.flow_splitting.search.by_pair.pair_division import GroupCapacity, divide_pairs

EXCHANGES = 12
"""Most rounds of `rebalance_spine_pairs`, per spine."""
EXCESS_TOLERANCE = 1e-9
"""Relative overload that is rounding error."""
IMPROVEMENT_FACTOR = 1 - 1e-6
"""Factor by which an exchange must lower the overload in order to be kept."""


class PairAmounts(NamedTuple):
    """The traffic of a spine or of a group of spines."""

    pair: IntArray
    """Indices of pairs of leaves."""
    size: FloatArray
    """The amount of each of these pairs."""


SpineTraffic = dict[int, PairAmounts]
"""The traffic of each spine."""


def route_by_bisection(
    pairs: Items, capacity: LinkCapacity, run: Run, *, integral: bool = False, skip_lp: bool = False
) -> SpineAmounts:
    """Return amounts per pair and spine that respect the link capacities, or nearly so.

    Parameters
    ----------
    pairs
        Traffic of each pair of leaves; no pair twice, and each has a spine with both links up.
        If there are no pairs, `capacity` is not used.
    capacity
        The capacities `up` and `down` of the links, by [leaf, spine]; zero for a failed link.
    integral
        Whether sizes and capacities are integers, and the amounts are to be as well.
    skip_lp
        Whether to divide without LPs, ignoring overloads, as also happens once the run stops.
        Failed links are still avoided.
    """
    if not len(pairs):
        return SpineAmounts(pairs.source, pairs.target, np.zeros(0, np.int64), pairs.size)

    # Without LPs every level sorts by size, which is fast on sorted input.
    order = np.argsort(-pairs.size, kind="stable") if skip_lp else np.arange(len(pairs))

    # The stack holds the groups of spines that are still to be divided, with their traffic.
    by_spine: SpineTraffic = {}
    stack = [(_spines_by_capacity(capacity), PairAmounts(order, pairs.size[order]))]
    while stack:
        spines, traffic = stack.pop()
        if len(spines) == 1:
            by_spine[int(spines[0])] = traffic
            continue

        middle = len(spines) // 2
        halves = spines[:middle], spines[middle:]
        divided = share_between(
            pairs, capacity, traffic, halves, run, integral=integral, skip_lp=skip_lp
        )
        stack.extend(zip(halves, divided, strict=True))

    if not skip_lp:
        by_spine = rebalance_spine_pairs(pairs, capacity, by_spine, run, integral=integral)
    return _to_amounts(pairs, by_spine)


def _spines_by_capacity(capacity: LinkCapacity) -> IntArray:
    """Return the usable spines by descending capacity, so that similar ones are adjacent."""
    total = capacity.up.sum(axis=0) + capacity.down.sum(axis=0)  # Both are by [leaf, spine].
    order = np.argsort(-total, kind="stable")
    is_usable = total[order] > 0
    return np.asarray(order[is_usable])


def _to_amounts(pairs: Items, by_spine: SpineTraffic) -> SpineAmounts:
    """Return the traffic of all spines, sorted by pair and then by spine."""
    from scipy.sparse import coo_array

    pair = np.concatenate([traffic.pair for traffic in by_spine.values()])
    spine = np.repeat(list(by_spine), [len(traffic.pair) for traffic in by_spine.values()])
    size = np.concatenate([traffic.size for traffic in by_spine.values()])

    # Conversion to a CSR matrix [pair, spine] sorts the entries in linear time.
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
    """Divide `traffic` between two groups of spines; return the traffic of each group."""
    pair, size = traffic
    subset = Items(pairs.source[pair], pairs.target[pair], size)
    first, second = (_group_capacity(subset, capacity, spines) for spines in groups)

    first_size = divide_pairs(subset, first, second, run, integral=integral, skip_lp=skip_lp)
    second_size = size - first_size

    in_first = np.flatnonzero(first_size > 0)
    in_second = np.flatnonzero(second_size > 0)
    return (
        PairAmounts(pair[in_first], first_size[in_first]),
        PairAmounts(pair[in_second], second_size[in_second]),
    )


def _group_capacity(pairs: Items, capacity: LinkCapacity, spines: IntArray) -> GroupCapacity:
    """Return the capacity of a group of spines from each leaf, to each leaf, and for each pair."""
    subset = LinkCapacity(capacity.up[:, spines], capacity.down[:, spines])
    # The width of a pair (i, j) is the sum over the spines k of min(up[i, k], down[j, k]).
    width = path_widths(pairs.source, pairs.target, subset.up, subset.down)
    return GroupCapacity(subset.up.sum(axis=1), subset.down.sum(axis=1), width)


def rebalance_spine_pairs(
    pairs: Items, capacity: LinkCapacity, by_spine: SpineTraffic, run: Run, *, integral: bool
) -> SpineTraffic:
    """Reduce overloads by exchanges, each of which redistributes the traffic of two spines.

    The spine of the most overloaded link is paired with the one that has most free capacity at that
    leaf. The exchange is kept if it lowers the total overload of the two.
    """
    by_spine = dict(by_spine)
    used_spines = list(by_spine)
    leaves, spine_count = capacity.up.shape

    # One column per spine. The rows are the uplinks of all leaves, and then their downlinks.
    limit = np.concatenate([capacity.up, capacity.down])
    load = np.zeros_like(limit)
    for spine in used_spines:
        load[:, spine] = _loads(pairs, by_spine[spine], leaves)

    # tried[a, b] rules out the partner b for spine a: a itself, unused spines, and past partners.
    tried = np.eye(spine_count, dtype=bool)
    tried[:, np.setdiff1d(np.arange(spine_count), used_spines)] = True

    for _ in range(EXCHANGES * len(used_spines)):
        spines = _next_spine_pair(load, limit, tried)
        if spines is None or run.stopping() is not None:
            break

        spine, partner = spines
        joined = _add_amounts(by_spine[spine], by_spine[partner])
        groups = np.array([spine]), np.array([partner])
        divided = share_between(pairs, capacity, joined, groups, run, integral=integral)
        new_load = np.stack([_loads(pairs, traffic, leaves) for traffic in divided], axis=1)

        old_excess = _excess(load[:, spines], limit[:, spines])
        if _excess(new_load, limit[:, spines]) < old_excess * IMPROVEMENT_FACTOR:
            load[:, spines] = new_load
            by_spine[spine], by_spine[partner] = divided

            # With new traffic, both spines may be tried with every partner again.
            tried[np.ix_(spines, used_spines)] = False
            tried[np.ix_(used_spines, spines)] = False
            np.fill_diagonal(tried, True)
        tried[spine, partner] = tried[partner, spine] = True
    return by_spine


def _add_amounts(one: PairAmounts, other: PairAmounts) -> PairAmounts:
    """Return the sum of both, with one entry per pair."""
    pair, entry = np.unique(np.concatenate([one.pair, other.pair]), return_inverse=True)
    return PairAmounts(pair, sum_by(entry, np.concatenate([one.size, other.size]), len(pair)))


def _next_spine_pair(
    load: FloatArray, limit: FloatArray, tried: NDArray[np.bool_]
) -> list[int] | None:
    """Return an overloaded spine and its partner; `None` if all partners have been tried.

    `load` and `limit` are [link of a leaf, spine], and `tried` is [spine, partner].
    """
    is_overloaded = load > limit * (1 + EXCESS_TOLERANCE)
    has_partner = ~tried.all(axis=1)
    excess = np.where(is_overloaded & has_partner, load - limit, 0.0)
    if not excess.any():
        return None

    row, spine = np.unravel_index(int(excess.argmax()), excess.shape)
    free_capacity = np.where(tried[spine], -np.inf, (limit - load)[row])
    return [int(spine), int(free_capacity.argmax())]


def _excess(load: FloatArray, limit: FloatArray) -> float:
    """Return the total load above the limits."""
    return float(np.maximum(load - limit * (1 + EXCESS_TOLERANCE), 0.0).sum())


def _loads(pairs: Items, traffic: PairAmounts, leaves: int) -> FloatArray:
    """Return one spine's load on the uplink of each leaf, followed by that on each downlink."""
    pair, size = traffic
    return np.concatenate([sum_by(end[pair], size, leaves) for end in (pairs.source, pairs.target)])
