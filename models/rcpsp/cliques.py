"""Activities of which no two can run at once."""

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.lags import distances, heads, tails
from planner.models.rcpsp.view import View

_HEADS = 256
"""Earliest starts, the smallest ones, from which the work on a machine is added up."""


def incompatible(view: View) -> NDArray[np.bool_]:
    """Return whether two activities can never run at once (n, n): by resource or by lag."""
    busy = view.duration > 0
    apart = np.zeros((view.activities, view.activities), dtype=bool)
    for resource in range(view.resources):
        held = view.demand[:, resource]
        apart |= held[:, None] + held > view.capacity[resource]
    between = distances(view) >= view.duration[:, None]
    apart = (apart | between | between.T) & busy[:, None] & busy
    np.fill_diagonal(apart, False)
    return apart


def clique_value(view: View, members: IntArray) -> int | None:
    """Return head + durations + tail of a clique; `None` where two members may run at once."""
    if not share_a_machine(view, members):
        apart = incompatible(view)[np.ix_(members, members)]
        np.fill_diagonal(apart, True)
        if not apart.all():
            return None
    if len(set(members.tolist())) < len(members):
        return None
    return _value(view, members, heads(view).length, tails(view).length)


def share_a_machine(view: View, members: IntArray) -> bool:
    """Return whether all of some activities (k,) take time and more than half of one resource."""
    is_exclusive = 2 * view.demand[members] > view.capacity
    return bool((view.duration[members] > 0).all() and is_exclusive.all(axis=0).any())


def one_machine(view: View) -> tuple[int, IntArray]:
    """Return the best value, and its clique, of a resource that serves one activity at a time.

    The cliques are the users with at least some head and some tail. The value is 0 without any.
    """
    best = (0, np.zeros(0, np.int64))
    machines = [np.flatnonzero(work) for work in view.energy.T]
    machines = [users for users in machines if len(users) > 1 and share_a_machine(view, users)]
    if not machines:
        return best
    early, after = heads(view).length, tails(view).length - view.duration
    for users in machines:
        by_tail = users[np.argsort(-after[users], kind="stable")]
        for head in np.unique(early[users])[:_HEADS].tolist():
            members = by_tail[early[by_tail] >= head]
            values = head + view.duration[members].cumsum() + after[members]
            if values.max() > best[0]:
                best = (int(values.max()), np.sort(members[: values.argmax() + 1]))
    return best


def grown(view: View) -> list[IntArray]:
    """Return a clique grown from each activity, longest members first; the best one comes first."""
    apart, early, tail = incompatible(view), heads(view).length, tails(view).length
    order = np.argsort(-view.duration, kind="stable")
    found: dict[tuple[int, ...], int] = {}
    for first in np.flatnonzero(view.duration > 0).tolist():
        members, open_ = [first], apart[first].copy()
        for other in order:
            if open_[other]:
                members.append(int(other))
                open_ &= apart[other]
        found[tuple(sorted(members))] = _value(view, np.array(members), early, tail)
    best = sorted(found, key=lambda members: -found[members])
    return [np.array(members, np.int64) for members in best]


def _value(view: View, members: IntArray, early: IntArray, tail: IntArray) -> int:
    after = tail[members] - view.duration[members]
    return int(early[members].min() + view.duration[members].sum() + after.min())
