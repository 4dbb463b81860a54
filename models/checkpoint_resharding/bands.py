"""A numbering of the parameters in which strided ranges are few consecutive ranges.

A band is a run of rows of one tensor that all given ranges treat alike. Within a band the
parameters are numbered column by column, so that columns `a` to `b` of all its `h` rows are the
one range from `a h` to `b h`. Everywhere else the numbering is that of storage. Renumbering changes
no overlap, so plain ranges serve for all counting, and their number does not depend on the rows.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.fields import State
from planner.models.checkpoint_resharding.ranges import Ranges, distinct, expand
from planner.models.checkpoint_resharding.strided import Strided, rows_at


class Bands:
    """The bands of some families of ranges; only ranges of these families can be renumbered."""

    def __init__(self, state: State, *families: Strided) -> None:
        self._state = state
        every = Strided.together(families)
        once = every.take(every.repeats == 1)
        repeated = every.take(every.repeats > 1)
        top, bottom = self._extent(repeated)
        # A row in which a plain range starts or stops is a band of its own.
        ends = distinct(np.concatenate([once.start, once.start + once.length]))
        rows = rows_at(state, ends)
        cut_rows_end = (rows.start + rows.length)[rows.start < ends]
        outer = [0, round(state.count())]
        self._edges = distinct(np.concatenate([outer, top, bottom, rows.start, cut_rows_end]))
        """Band k runs from `_edges[k]` to `_edges[k + 1]`; a last, empty one follows the state."""
        opened = np.searchsorted(np.sort(top), self._edges, side="right")
        closed = np.searchsorted(np.sort(bottom), self._edges, side="right")
        size = np.diff(self._edges, append=self._edges[-1])
        self._height = np.where(opened > closed, size // rows_at(state, self._edges).length, 1)
        """Rows of each band; 1 where no range repeats, which keeps the order of storage."""

    def count(self, family: Strided) -> int:
        """Return how many ranges `renumber` gives, without building them."""
        repeated = family.take(family.repeats > 1)
        first, stop = np.searchsorted(self._edges, self._extent(repeated))
        return len(family) - len(repeated) + int((stop - first).sum())

    def renumber(self, family: Strided) -> Ranges:
        """Return the ranges in the numbering of the bands."""
        # Plain ranges cover whole bands, or parts of bands of one row, and so keep their ends.
        once = family.take(family.repeats == 1)
        repeated = family.take(family.repeats > 1)
        top, bottom = self._extent(repeated)
        entry, band = expand(*np.searchsorted(self._edges, (top, bottom)))
        column = (repeated.start - top)[entry]
        start = self._edges[band] + column * self._height[band]
        stop = start + repeated.length[entry] * self._height[band]
        return Ranges(
            owner=np.concatenate([once.owner, repeated.owner[entry]]),
            start=np.concatenate([once.start, start]),
            stop=np.concatenate([once.start + once.length, stop]),
        )

    def in_storage(self, ranges: Ranges) -> Strided:
        """Return renumbered ranges in the order of storage; their ends are ends of `renumber`."""
        first = np.searchsorted(self._edges, ranges.start, side="right") - 1
        last = np.searchsorted(self._edges, ranges.stop, side="right") - 1
        # Only a band of several rows that is covered in part needs a stride.
        has_head = (self._height[first] > 1) & (ranges.start > self._edges[first])
        head_stop = np.minimum(self._edges[first + has_head], ranges.stop)
        middle_start = np.where(has_head, head_stop, ranges.start)
        tail_start = np.maximum(self._edges[last], middle_start)
        middle_stop = np.where(self._height[last] > 1, tail_start, ranges.stop)
        head = self._columns(Ranges(ranges.owner, ranges.start, middle_start), first)
        middle = Strided.plain(Ranges(ranges.owner, middle_start, middle_stop))
        tail = self._columns(Ranges(ranges.owner, middle_stop, ranges.stop), last)
        return Strided.together([head, middle, tail])

    def _columns(self, ranges: Ranges, band: IntArray) -> Strided:
        """Return renumbered ranges, each within `band`, as columns of its rows."""
        top = self._edges[band]
        height = self._height[band]
        return Strided(
            owner=ranges.owner,
            start=top + (ranges.start - top) // height,
            length=ranges.length // height,
            repeats=height,
            stride=rows_at(self._state, top).length,
        )

    def _extent(self, repeated: Strided) -> tuple[IntArray, IntArray]:
        """Return where the first row of each repeated range starts and where its last one stops."""
        top = rows_at(self._state, repeated.start).start
        return top, top + repeated.repeats * repeated.stride
