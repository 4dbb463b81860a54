"""Neighbourhoods for large neighbourhood search, as partial order schedules.

A neighbourhood is a copy of the project with extra precedence arcs. Some *freed* activities may
change their order within a *segment*, a set of activities that are close in time. All other
activities that share a resource keep their order. Fixing orders instead of starts lets everything
later move forward when the segment shrinks (Godard, Laborie, Nuijten 2005).
"""

from dataclasses import replace
from functools import reduce
from itertools import compress
from operator import or_

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.view import View

_SEGMENT_FACTORS = (1, 1, 2, 4)
"""Activities in the segment per freed one; one of these values is drawn."""


def around(view: View, start: IntArray, size: int, rng: np.random.Generator) -> View:
    """Return a random neighbourhood of the schedule `start` (n,), with `size` freed activities.

    The neighbourhood contains `start`, and each of its schedules is feasible for `view`.
    """
    # The segment is a run of activities in the order of their midpoints, with random ties.
    end = start + view.duration
    by_midpoint = np.argsort(start + end + rng.random(view.activities))
    width = min(view.activities, size * rng.choice(_SEGMENT_FACTORS))
    first = np.clip(rng.integers(view.activities) - width // 2, 0, view.activities - width)
    segment = by_midpoint[first : first + width]
    freed = rng.permutation(segment)[:size]

    source, target = _fixed_orders(view, start, segment, freed).T
    order_arcs = np.column_stack([source, target, view.duration[source]])

    # Away from the segment, the arcs only let activities overlap that also do so in `start`. They
    # cannot overload a resource, so their demands are dropped to make the model smaller.
    overlaps_segment = (end > start[segment].min()) & (start < end[segment].max())
    return replace(
        view,
        demand=np.where(overlaps_segment[:, None], view.demand, 0),
        arcs=np.vstack([view.arcs, order_arcs]),
        fields=view.fields + ("",) * len(source),  # The new arcs come from no input field.
    )


def _fixed_orders(view: View, start: IntArray, segment: IntArray, freed: IntArray) -> IntArray:
    """Return the pairs (k, 2) of activities whose order is fixed, without the implied ones.

    An activity's *rank* is its position in the order of the starts. Sets of activities are bit
    masks, in which bit r stands for the activity of rank r.
    """
    by_start = np.argsort(start, kind="stable")
    uses_resource = view.energy[by_start] > 0  # (rank, resource)
    segment_set = _bit_mask(np.isin(by_start, segment))
    freed_set = _bit_mask(np.isin(by_start, freed))
    users_by_resource = [_bit_mask(is_user) for is_user in uses_resource.T]
    # For each rank, the first rank that starts only once that activity has ended.
    first_later = np.searchsorted(start[by_start], (start + view.duration)[by_start]).tolist()

    # `reachable[r]` has r, and all that the pairs so far put after it.
    reachable = [1 << rank for rank in range(view.activities)]
    pairs = []
    for rank in reversed(range(view.activities)):
        # The activity must precede the later users of its resources. The shifts clear lower bits.
        competitors = reduce(or_, compress(users_by_resource, uses_resource[rank].tolist()), 0)
        successors = competitors >> first_later[rank] << first_later[rank]

        # Within the segment, no pair with a freed activity is ordered.
        if freed_set >> rank & 1:
            successors &= ~segment_set
        elif segment_set >> rank & 1:
            successors &= ~freed_set

        # Add a pair for the earliest successor (the lowest bit), and drop those that it implies.
        while successors:
            successor = (successors & -successors).bit_length() - 1
            pairs.append((rank, successor))
            reachable[rank] |= reachable[successor]
            successors &= ~reachable[successor]
    return by_start[np.array(pairs, np.int64).reshape(-1, 2)]


def _bit_mask(is_member: NDArray[np.bool_]) -> int:
    """Return the integer whose bit r is `is_member[r]`."""
    return int.from_bytes(np.packbits(is_member, bitorder="little").tobytes(), "little")
