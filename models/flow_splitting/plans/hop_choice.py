"""The next hops among which a switch hashes, and a uniform choice among them by random bits."""

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.plans.next_hops import NextHops

HOP_BITS = 31
"""Random bits that choose one next hop."""
HOP_MASK = 2**HOP_BITS - 1


class HopChoice:
    """A switch's choice along the last axis of `works`, which marks the links that lead on.

    The switch takes its pinned link if that works, and otherwise hashes over all that do. A partial
    path is a flat index into the leading axes. With its next link, it is one into all.
    """

    def __init__(self, works: BoolArray, is_pinned: BoolArray) -> None:
        preferred = works & is_pinned
        takes = np.where(preferred.any(axis=-1, keepdims=True), preferred, works)
        self._takes = takes.reshape(-1, takes.shape[-1])  # By [partial path, link].
        self._count = np.count_nonzero(self._takes, axis=1)
        self._first = np.cumsum(self._count) - self._count
        self._eligible = np.flatnonzero(takes)

    def spread(self, load: FloatArray) -> FloatArray:
        """Return the expected load of each extended path, given that of each partial path."""
        share = self._takes / self._count.clip(min=1)[:, None]
        return np.asarray((load[:, None] * share).ravel())

    def choose(self, path: IntArray, bits: IntArray) -> tuple[IntArray, IntArray]:
        """Return each partial path extended by the link that its bits select, and new bits."""
        if self._takes.shape[1] == 1:
            return path, bits

        # The bits x stand for the fraction x / 2**HOP_BITS in [0, 1), so n times that has an
        # integer part that is uniform over 0, ..., n - 1, and an independent fractional part.
        scaled = bits * self._count[path]
        return self._eligible[self._first[path] + (scaled >> HOP_BITS)], scaled & HOP_MASK


def is_pinned_hop(links: IntArray, target_of_group: IntArray, hops: NextHops) -> BoolArray:
    """Return which `links[group, ...]` are pinned for their group's target."""
    is_pinned = np.zeros(links.shape, dtype=bool)
    groups = np.flatnonzero(np.isin(target_of_group, hops.target))
    if len(groups):
        # Each pair (link, target) is encoded as one integer; the groups are the last axis of `.T`.
        target_count = hops.target.max() + 1
        pairs = links[groups].T * target_count + target_of_group[groups]
        is_pinned[groups] = np.isin(pairs, hops.link * target_count + hops.target).T
    return is_pinned
