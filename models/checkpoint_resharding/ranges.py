"""Interval arithmetic on arrays of half-open ranges.

The parameters of a model are numbered from 0. A shard or a device holds some ranges of these
numbers, and is called their *owner*. One `Ranges` object lists the ranges of all owners, so that
each operation takes a few numpy calls however many owners there are.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray


@dataclass(frozen=True, eq=False, slots=True)
class Ranges:
    """Ranges [start, stop) of parameters, each of one owner (a shard or a device).

    All three arrays have one entry per range.
    """

    owner: IntArray
    start: IntArray
    stop: IntArray

    def __len__(self) -> int:
        return len(self.owner)

    @property
    def length(self) -> IntArray:
        """The number of parameters in each range."""
        return self.stop - self.start

    def with_owners(self, new_owner: IntArray) -> "Ranges":
        """Return the same ranges, with owner k renamed to `new_owner[k]`."""
        return Ranges(new_owner[self.owner], self.start, self.stop)

    def sizes(self, owner_count: int) -> IntArray:
        """Return the total length [owners] of each owner's ranges."""
        return sum_by_owner(self.owner, self.length, owner_count)


def sum_by_owner(owner: IntArray, amount: IntArray, owner_count: int) -> IntArray:
    """Return the sum [owners] of each owner's amounts, in exact integer arithmetic."""
    totals = np.zeros(owner_count, dtype=np.int64)
    np.add.at(totals, owner, amount)
    return totals


def coalesce(ranges: Ranges) -> Ranges:
    """Sort the ranges by owner and start, drop empty ones, and join an owner's adjacent ones.

    Ranges of one owner that overlap are left as they are.
    """
    order = np.lexsort((ranges.start, ranges.owner))
    order = order[ranges.length[order] > 0]
    owner, start, stop = ranges.owner[order], ranges.start[order], ranges.stop[order]
    if not len(owner):
        return Ranges(owner, start, stop)

    # A run of adjacent ranges ends where the owner changes or a gap follows.
    begins_run = np.ones(len(owner), dtype=bool)
    begins_run[1:] = (owner[1:] != owner[:-1]) | (start[1:] != stop[:-1])
    first_of_run = np.flatnonzero(begins_run)
    last_of_run = np.append(first_of_run[1:], len(owner)) - 1
    return Ranges(owner[first_of_run], start[first_of_run], stop[last_of_run])


def equal_pieces(total: int, pieces: int) -> Ranges:
    """Split `total` parameters into consecutive pieces of ceil(total / pieces); k owns piece k.

    The last pieces are shorter or missing if the parameters run out.
    """
    owner = np.arange(pieces, dtype=np.int64)
    piece_size = -(-total // pieces)
    edges = np.minimum(np.arange(pieces + 1, dtype=np.int64) * piece_size, total)
    return coalesce(Ranges(owner, edges[:-1], edges[1:]))


def replicate(ranges: Ranges, shards: int, replicas: int) -> Ranges:
    """Return `replicas` copies of the ranges, whose owners are numbered below `shards`.

    In copy r, the ranges of owner k get the owner r * shards + k.
    """
    owner_shift = np.repeat(np.arange(replicas, dtype=np.int64) * shards, len(ranges))
    return coalesce(
        Ranges(
            np.tile(ranges.owner, replicas) + owner_shift,
            np.tile(ranges.start, replicas),
            np.tile(ranges.stop, replicas),
        )
    )


def uncovered(needed: Ranges, held: Ranges, owner_count: int) -> IntArray:
    """Return for each owner how many parameters are in its `needed` but not in its `held` ranges.

    This is a sweep over the ends of all ranges, owner by owner, which counts the ranges of either
    kind that are open. A parameter in several overlapping ranges counts once.
    """
    # The events are the starts and stops of the needed ranges, then those of the held ones. A start
    # adds 1 to the count of its kind, and a stop subtracts 1.
    owner = np.concatenate([needed.owner, needed.owner, held.owner, held.owner])
    position = np.concatenate([needed.start, needed.stop, held.start, held.stop])
    event_counts = [len(needed), len(needed), len(held), len(held)]
    needed_change = np.repeat([1, -1, 0, 0], event_counts)
    held_change = np.repeat([0, 0, 1, -1], event_counts)

    order = np.lexsort((position, owner))
    owner, position = owner[order], position[order]
    open_needed = np.cumsum(needed_change[order])
    open_held = np.cumsum(held_change[order])

    # A gap begins at an event after which a needed range is open, but no held one. It lasts until
    # the next event, which has the same owner, since no range is open after an owner's last event.
    gaps = np.flatnonzero((open_needed > 0) & (open_held == 0))
    return sum_by_owner(owner[gaps], position[gaps + 1] - position[gaps], owner_count)


def enumerate_ranges(first: IntArray, stop: IntArray) -> tuple[IntArray, IntArray]:
    """List every integer of the ranges [first, stop): the index of its range, and its value.

    For example, the ranges [5, 7) and [2, 5) give [0, 0, 1, 1, 1] and [5, 6, 2, 3, 4].
    """
    lengths = stop - first
    range_index = np.repeat(np.arange(len(first), dtype=np.int64), lengths)
    listed_before = np.repeat(np.cumsum(lengths) - lengths, lengths)
    offset_in_range = np.arange(len(range_index), dtype=np.int64) - listed_before
    return range_index, first[range_index] + offset_in_range


def distinct(values: IntArray) -> IntArray:
    """Return the distinct values in ascending order."""
    # Sorting is faster here than the hash table of `numpy.unique`.
    ascending = np.sort(values)
    is_first = np.ones(len(ascending), dtype=bool)
    is_first[1:] = ascending[1:] != ascending[:-1]
    return ascending[is_first]
