"""Process groups of a sharding, as a group label for every rank.

A rank is a mixed-radix number with one digit per level, innermost first: its GPU within the node,
its node within the rack, and so on. A degree vector gives the number of shards s at each level.
There, the ranks with equal `digit // s` form a shard group, and `digit % s` is a rank's shard.
With 8 GPUs per node and s = 4, GPU 6 is thus in group 1 and holds shard 2.
With expert parallelism, only ranks that hold the same experts share a group.

N is the number of devices and L the number of levels.
"""

import functools
import hashlib
import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.hierarchical_sharding.hierarchy.divisors import Vector

_MAX_KEY = 2**40
"""Keys stay below this, so that products of columns never overflow."""
_MAX_SPARSITY = 8
"""Ratio of key range to key count above which keys are sorted, not tabulated."""


@dataclass(frozen=True, slots=True)
class RankCoordinates:
    """The digits of every rank, split into a data-parallel and an expert-parallel coordinate.

    A digit selects one of a level's *children*, such as a GPU of a node or a node of a rack.
    """

    data: IntArray
    """Index among the children that hold the same experts, shape (N, L)."""
    expert: IntArray
    """Index among the children that hold different experts, shape (N, L)."""


@dataclass(frozen=True, slots=True)
class RankPartition:
    """The process groups of one collective."""

    labels: IntArray
    """The group of each rank, shape (N,); read-only."""
    largest_group: int
    digest: bytes
    """Equal for partitions with the same groups."""


# An answer evaluates many plans, which have most of their groups in common.
@functools.lru_cache(maxsize=32)
def rank_partition(fanout: Vector, experts: Vector, lower: Vector, upper: Vector) -> RankPartition:
    """Return the groups of `group_labels`, for the ranks of `rank_coordinates`."""
    labels = group_labels(rank_coordinates(fanout, experts), lower, upper)
    labels.flags.writeable = False
    digest = hashlib.sha256(by_first_device(labels).data).digest()
    return RankPartition(labels, largest_group=int(np.bincount(labels).max()), digest=digest)


@functools.lru_cache(maxsize=2)
def rank_coordinates(fanout: Vector, experts: Vector) -> RankCoordinates:
    """Return the coordinates of all ranks, given each level's children and expert degree."""
    rank = np.arange(math.prod(fanout))
    devices_per_child = np.cumprod((1, *fanout[:-1]))
    digits = rank[:, None] // devices_per_child % fanout  # (N, L)
    data, expert = np.divmod(digits, np.array(experts))
    return RankCoordinates(data, expert)


def group_labels(coordinates: RankCoordinates, lower: Vector, upper: Vector) -> IntArray:
    """Return each rank's group in a collective between the degree vectors `lower` and `upper`.

    Members lie in the same shard group of `upper`, and hold the same shard of `lower`. With `lower`
    all ones, these are the shard groups of `upper`. An all-gather in such a group turns the finer
    shards of `upper` into those of `lower`.
    """
    digits_by_level = coordinates.data.T
    upper_group = [digit // degree for digit, degree in zip(digits_by_level, upper, strict=True)]
    lower_shard = [
        digit % degree for digit, degree in zip(digits_by_level, lower, strict=True) if degree > 1
    ]

    # Each of these vectors becomes a column, so two ranks share a group if their rows are equal.
    return label_rows(np.array([*upper_group, *lower_shard, *coordinates.expert.T]).T)


def label_rows(table: IntArray) -> IntArray:
    """Return labels 0, 1, ... for the distinct rows of a table of small non-negative integers."""
    # Each row is read as a mixed-radix number below `key_range`, one column at a time.
    keys = np.zeros(len(table), dtype=np.int64)
    key_range = 1
    for column in table.T:
        radix = int(column.max()) + 1
        if radix == 1:
            continue
        if key_range * radix > _MAX_KEY:
            keys, key_range = _compact(keys, key_range)
        keys = keys * radix + column
        key_range *= radix

    labels, _ = _compact(keys, key_range)
    return labels


def _compact(keys: IntArray, key_range: int) -> tuple[IntArray, int]:
    """Renumber keys below `key_range` in order without gaps; return them and their new range."""
    if key_range > _MAX_SPARSITY * len(keys):
        distinct, position = np.unique(keys, return_inverse=True)
        return position, len(distinct)

    is_used = np.zeros(key_range, dtype=bool)
    is_used[keys] = True
    new_key = np.cumsum(is_used) - 1
    return new_key[keys], int(new_key[-1]) + 1


def by_first_device(label: IntArray) -> IntArray:
    """Label each group by its lowest rank, so that equal partitions are equal arrays."""
    lowest_rank = np.full(int(label.max()) + 1, len(label))
    np.minimum.at(lowest_rank, label, np.arange(len(label)))
    relabelled: IntArray = lowest_rank[label]
    return relabelled


def rank_lists(label: IntArray) -> IntArray:
    """Return the devices of each group, one group per row, in device order.

    Raises `ValueError` where groups differ in size.
    """
    order = np.argsort(label, kind="stable")
    sizes = np.bincount(label)
    if (sizes != sizes[0]).any():
        raise ValueError("the groups differ in size")
    return order.reshape(len(sizes), int(sizes[0]))
