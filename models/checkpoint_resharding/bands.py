"""Column-major renumbering of parameters, which turns strided ranges into few plain ranges.

Tensors are stored row by row. A rank that holds some columns of a matrix thus has a *strided*
range, which repeats in every row. Numbering the matrix column by column makes it one *plain* range,
which does not repeat. Below, the left two columns are [0, 2) and [4, 6) in storage, and become
[0, 4):

    storage order    0 1 2 3        band order    0 2 4 6
                     4 5 6 7                      1 3 5 7

A *band* is a run of consecutive rows of which every given range covers the same columns. Each band
in which a range repeats is renumbered separately: columns a to b of its h rows become the offsets
a h to b h from its start. All other parameters keep their numbers.

Renumbering does not change the size of any overlap. So all counting can use plain ranges, whose
number does not grow with the number of rows.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.fields import State
from planner.models.checkpoint_resharding.ranges import Ranges, distinct, enumerate_ranges
from planner.models.checkpoint_resharding.strided import Strided, rows_at


class Bands:
    """The bands of some groups of ranges; only ranges of these groups can be renumbered.

    `state` lists the model's tensors, whose parameters are numbered consecutively. `Strided` has
    arrays with one entry per range: the `length` parameters from `start` on, which occur `repeats`
    times at the distance `stride`, and belong to an `owner`. `Ranges` has plain ranges, each from
    `start` to `stop`.
    """

    def __init__(self, state: State, *groups: Strided) -> None:
        self._state = state
        all_ranges = Strided.concatenate(groups)
        plain = all_ranges.take(all_ranges.repeats == 1)
        repeated = all_ranges.take(all_ranges.repeats > 1)

        # Bands end above and below each repeated range, and around the ends of plain ones.
        top, bottom = self._row_span(repeated)
        parameter_count = round(state.count())
        edges = np.concatenate([[0, parameter_count], top, bottom, self._edges_around(plain)])
        self._edges = distinct(edges)
        """Band k runs from `_edges[k]` to `_edges[k + 1]`; a last, empty one follows the state."""

        # A repeated range crosses a band if more of them have begun than ended at its start.
        begun = np.searchsorted(np.sort(top), self._edges, side="right")
        ended = np.searchsorted(np.sort(bottom), self._edges, side="right")
        band_size = np.diff(self._edges, append=self._edges[-1])
        row_count = band_size // rows_at(state, self._edges).length
        self._height = np.where(begun > ended, row_count, 1)
        """The rows h of each band; 1 where no range repeats, which keeps the storage order."""

    def _edges_around(self, plain: Strided) -> IntArray:
        """Return the edges that plain ranges need: a row that they divide is a band of its own.

        In rows of 4 parameters, the range [4, 10) needs the edges 4, 8 and 12.
        """
        ends = distinct(np.concatenate([plain.start, plain.start + plain.length]))
        rows = rows_at(self._state, ends)
        row_stops = rows.start + rows.length
        divides_row = rows.start < ends
        return np.concatenate([rows.start, row_stops[divides_row]])

    def count(self, ranges: Strided) -> int:
        """Return how many ranges `renumber` gives, without building them."""
        repeated = ranges.take(ranges.repeats > 1)
        plain_count = len(ranges) - len(repeated)
        first_band, stop_band = np.searchsorted(self._edges, self._row_span(repeated))
        return plain_count + int((stop_band - first_band).sum())

    def renumber(self, ranges: Strided) -> Ranges:
        """Convert ranges from storage order to band order."""
        # Plain ranges cover whole bands, or parts of bands of height 1, and so keep their ends.
        plain = ranges.take(ranges.repeats == 1)

        # A repeated range becomes one range in each band that it crosses.
        repeated = ranges.take(ranges.repeats > 1)
        top, bottom = self._row_span(repeated)
        first_band, stop_band = np.searchsorted(self._edges, (top, bottom))
        range_index, band = enumerate_ranges(first_band, stop_band)
        first_column = (repeated.start - top)[range_index]
        start = self._edges[band] + first_column * self._height[band]
        stop = start + repeated.length[range_index] * self._height[band]

        return Ranges(
            owner=np.concatenate([plain.owner, repeated.owner[range_index]]),
            start=np.concatenate([plain.start, start]),
            stop=np.concatenate([plain.start + plain.length, stop]),
        )

    def in_storage(self, ranges: Ranges) -> Strided:
        """Convert ranges from band order to storage order; they must consist of whole columns.

        A range needs a stride only where it covers some columns of a band of several rows. That can
        happen in its first band (the *head*) and in its last band (the *tail*). The *middle* is the
        same in both orders. Any of the three may be empty.
        """
        first_band = np.searchsorted(self._edges, ranges.start, side="right") - 1
        last_band = np.searchsorted(self._edges, ranges.stop, side="right") - 1

        # There is a head if the range starts inside a renumbered band. It ends with that band, or
        # with the range if that is earlier.
        has_head = (self._height[first_band] > 1) & (ranges.start > self._edges[first_band])
        band_after_head = np.where(has_head, first_band + 1, first_band)
        head_stop = np.minimum(self._edges[band_after_head], ranges.stop)
        middle_start = np.where(has_head, head_stop, ranges.start)

        # The tail is what the head leaves of the range's part in its last band, if renumbered.
        tail_start = np.maximum(self._edges[last_band], middle_start)
        middle_stop = np.where(self._height[last_band] > 1, tail_start, ranges.stop)

        head = self._as_columns(Ranges(ranges.owner, ranges.start, middle_start), first_band)
        middle = Strided.plain(Ranges(ranges.owner, middle_start, middle_stop))
        tail = self._as_columns(Ranges(ranges.owner, middle_stop, ranges.stop), last_band)
        return Strided.concatenate([head, middle, tail])

    def _as_columns(self, ranges: Ranges, band: IntArray) -> Strided:
        """Convert ranges that each lie within one `band` to columns of that band's rows."""
        band_start = self._edges[band]
        height = self._height[band]
        return Strided(
            owner=ranges.owner,
            start=band_start + (ranges.start - band_start) // height,
            length=ranges.length // height,
            repeats=height,
            stride=rows_at(self._state, band_start).length,
        )

    def _row_span(self, repeated: Strided) -> tuple[IntArray, IntArray]:
        """Return where the first row of each repeated range starts and where its last row stops."""
        top = rows_at(self._state, repeated.start).start
        return top, top + repeated.repeats * repeated.stride
