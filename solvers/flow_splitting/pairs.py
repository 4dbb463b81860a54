"""The flows of a step that leave their leaf, grouped by ordered pair of leaves.

Where every leaf sends to one leaf at most and receives from one at most, the pairs share no link,
and each is a problem of its own on parallel links.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.traffic import AllPairs, Flows, Traffic
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.even_spines import ALIKE


@dataclass(frozen=True, eq=False)
class Pairs:
    """One entry per ordered pair of leaves with traffic, by source, then by target."""

    source: IntArray
    target: IntArray
    count: IntArray
    """Number of flows."""

    def __len__(self) -> int:
        return len(self.count)

    @property
    def first(self) -> IntArray:
        """Where the flows of each pair begin when all are laid end to end."""
        return np.cumsum(self.count) - self.count

    def degrees(self, leaves: int) -> tuple[IntArray, IntArray]:
        """Return the number of flows each leaf sends and receives."""
        out, into = (np.bincount(end, self.count, leaves) for end in (self.source, self.target))
        return out.astype(np.int64), into.astype(np.int64)


def group_by_pair(flows: Flows, leaves: int) -> tuple[Pairs, IntArray]:
    """Return the pairs and the numbers of their flows, pair after pair, in flow order within."""
    key = flows.source[flows.crosses] * leaves + flows.target[flows.crosses]
    order = np.argsort(key, kind="stable")
    return _pairs(np.bincount(key), leaves), flows.crosses[order]


def count_pairs(traffic: Traffic, leaves: int) -> Pairs:
    """Return the pairs of a step without listing its flows."""
    if isinstance(traffic, Flows):
        source, target, _ = traffic.crossing
        key = source * leaves + target
        if (key[1:] > key[:-1]).all():  # A matrix has one flow per pair, in order.
            return Pairs(source, target, np.ones_like(key))
        return _pairs(np.bincount(key), leaves)
    ranks = traffic.ranks_per_leaf(leaves)
    counts = np.outer(ranks, ranks)
    np.fill_diagonal(counts, 0)
    return _pairs(counts.ravel(), leaves)


def _pairs(counts: IntArray, leaves: int) -> Pairs:
    """Return the pairs with flows; `counts` is by source, then by target."""
    pair = np.flatnonzero(counts)
    return Pairs(*np.divmod(pair, leaves), counts[pair])


def equal_size(traffic: Traffic) -> float | None:
    """Return the size of every flow that leaves its leaf, or `None` where they differ."""
    return traffic.size if isinstance(traffic, AllPairs) else traffic.equal_size


def is_disjoint(pairs: Pairs) -> bool:
    """Return whether no two pairs of leaves share a sender or a receiver."""
    return all(len(np.unique(end)) == len(end) for end in (pairs.source, pairs.target))


def has_matching_lanes(fabric: Fabric, pairs: Pairs) -> bool:
    """Return whether joining equal lanes upwards and downwards wastes no rate of any pair.

    It does where the parallel links at the two ends of a spine differ in number or rate, as after
    the failure of some of them: then a part may have to change lanes at the spine.
    """
    if fabric.lanes == 1:
        return True
    joined = np.minimum(fabric.up[pairs.source], fabric.down[pairs.target]).sum(axis=2)
    offered = np.minimum(fabric.up_total[pairs.source], fabric.down_total[pairs.target])
    return bool(np.allclose(joined, offered, rtol=ALIKE, atol=0.0))


def pair_rates(fabric: Fabric, pairs: Pairs) -> FloatArray:
    """Return rate[pair, slot]: the slower of the two links of each slot, see `Even`."""
    up, down = (rates.reshape(fabric.leaves, -1) for rates in (fabric.up, fabric.down))
    return np.minimum(up[pairs.source], down[pairs.target])
