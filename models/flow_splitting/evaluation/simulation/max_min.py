"""Max-min fair speeds by progressive filling (Bertsekas and Gallager, Data Networks, 6.5.2).

Subflows share links of limited capacity. Their speeds are max-min fair if none can be raised
without lowering one that is no larger. `fair_speeds` is exact, and `banded_speeds` is an
approximation for many subflows.

A subflow follows one path. Paths are stored as links[hop, subflow], where a hop is a position on
the path. A subflow gets weight[subflow] fair shares, one for each of its queue pairs. Weights are
integers, so their sums are exact.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray

SHARE_TIE = 1 + 1e-12
"""Fair shares within this factor count as equal."""


def link_sums(links: IntArray, speed: FloatArray, link_count: int) -> FloatArray:
    """Return the total speed[link] of subflows with the given links[hop, subflow]."""
    speed_by_hop = speed[None].repeat(len(links), axis=0)  # `np.tile` has more overhead.
    sums = np.bincount(links.ravel(), speed_by_hop.ravel(), link_count)
    return sums.astype(np.float64, copy=False)


def fair_speeds(links: IntArray, capacity: FloatArray, weight: FloatArray) -> FloatArray:
    """Return the max-min fair speed of each subflow, given links[hop, subflow] and capacity[link].

    A link's *fair share* is its unassigned capacity over the weight of its unfixed subflows.
    A link is a bottleneck if none of these subflows has a smaller fair share elsewhere. Each round
    saturates all bottlenecks and fixes the speeds of their subflows.
    """
    speed = np.empty(links.shape[1])
    active = np.arange(links.shape[1])  # The subflows without a speed.
    residual = capacity.copy()
    users = link_sums(links, weight, len(capacity))  # The active weight on each link.

    while len(active):
        fair_shares = (residual / np.maximum(users, 1)).take(links)  # [hop, subflow]
        min_share = fair_shares.min(axis=0)

        # The hops at which a subflow has its smallest share, as flat indices into [hop, subflow].
        limiting_hops = np.flatnonzero(fair_shares <= min_share * SHARE_TIE)
        limiting_links = links.take(limiting_hops)
        limited = limiting_hops % len(active)  # A flat index is hop * len(active) + subflow.
        limited_users = np.bincount(limiting_links, weight[limited], len(capacity))  # [link]
        is_bottleneck = limited_users == users  # The link limits every one of its subflows.

        # Fix the subflows on bottlenecks.
        is_fixed = np.zeros(len(active), dtype=bool)
        is_fixed[limited[is_bottleneck[limiting_links]]] = True
        fixed_speed = min_share[is_fixed] * weight[is_fixed]
        speed[active[is_fixed]] = fixed_speed

        fixed_links = links.compress(is_fixed, axis=1)
        residual -= link_sums(fixed_links, fixed_speed, len(capacity))
        users -= link_sums(fixed_links, weight[is_fixed], len(capacity))
        weight = weight[~is_fixed]
        active = active[~is_fixed]
        links = links.compress(~is_fixed, axis=1)
    return speed


def banded_speeds(
    links: IntArray, capacity: FloatArray, weight: FloatArray, band: float
) -> FloatArray:
    """Approximate `fair_speeds`, with links of nearly equal fair shares saturated together.

    A round saturates every link whose fair share is at most `band` (>= 1) times the smallest.
    """
    speed = np.zeros(links.shape[1])  # 0 until a subflow's speed is fixed.
    residual = capacity.copy()
    users = link_sums(links, weight, len(capacity))  # The unfixed weight on each link.
    subflows_by_link = _SubflowsByLink(links, np.bincount(links.ravel(), minlength=len(capacity)))

    while True:
        # A link without unfixed subflows has an infinite share, so the loop ends when all have one.
        fair_share = np.where(users, residual, np.inf) / users.clip(1)
        min_share = fair_share.min()
        if not np.isfinite(min_share):
            break

        saturated = np.flatnonzero(fair_share <= min_share * band)
        subflows = subflows_by_link.without_speed(saturated, speed)

        fixed_links = links.take(subflows, axis=1)  # [hop, subflow]
        speed[subflows] = fair_share[fixed_links].min(axis=0) * weight[subflows]
        np.subtract.at(residual, fixed_links.ravel(), np.tile(speed[subflows], len(links)))
        np.subtract.at(users, fixed_links.ravel(), np.tile(weight[subflows], len(links)))
    return speed


class _SubflowsByLink:
    """An index of the subflows on each link, given links[hop, subflow] and their count[link]."""

    def __init__(self, links: IntArray, count: IntArray) -> None:
        subflow_count = links.shape[1]
        narrow_type = np.min_scalar_type(len(count))  # It lets numpy use radix sort.
        hops_by_link = np.argsort(links.ravel().astype(narrow_type), kind="stable")

        # `_subflows` lists the subflows link by link. The slice of a link has `_count[link]`
        # entries, and ends before `_end[link]`.
        self._subflows = hops_by_link % subflow_count
        self._count = count
        self._end = np.cumsum(count)
        self._position_of = np.empty(subflow_count, dtype=np.int64)

    def without_speed(self, chosen_links: IntArray, speed: FloatArray) -> IntArray:
        """Return the subflows on any of the chosen links whose speed is still 0, once each."""
        # Concatenate the slices of the links. For the slices 2:4 and 7:8, the positions [0, 1, 2]
        # of the result are shifted by [2, 2, 5] to the indices [2, 3, 7].
        count = self._count[chosen_links]
        shift = np.repeat(self._end[chosen_links] - np.cumsum(count), count)
        subflows = self._subflows[shift + np.arange(len(shift))]
        subflows = subflows[speed[subflows] == 0]

        # A subflow on two of the links occurs twice, but `_position_of` stores only one of its
        # positions. Keeping just that one removes the duplicates without sorting.
        position = np.arange(len(subflows))
        self._position_of[subflows] = position
        distinct: IntArray = subflows[self._position_of[subflows] == position]
        return distinct
