"""The plan, and the earliest times that its orders allow, as longest paths.

An *event* is a robot's step from one leg of its path to the next. A *stay* lasts from the event at
which a robot enters a shared place to the event at which it leaves. A *hall* is a place for several
robots, up to its capacity. Times are integer ticks.

The `View` numbers robots, events and stays. `view.stays[u]` has the `robot`, the `place` and the
events `enter` and `leave` of stay u, and `view.stays_in[place]` lists the stays in a place.

`waits_of` turns the orders into arcs (earlier event, later event, minimum gap) between robots.
`earliest_ticks` adds the arcs along each path and computes longest paths. A cycle of positive
length is a deadlock.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Literal

import numpy as np
from pydantic import Field

from planner.models.base.artefacts import Plan
from planner.models.base.errors import PicklableError
from planner.models.base.evaluation import Violation
from planner.models.base.record import Name
from planner.models.passing_order.view import Arc, View

Waits = list[tuple[Arc, str]]
"""Arcs between robots, each with its place."""


class OrdersPlan(Plan):
    """The passing orders. A robot is listed once for each time it enters a place."""

    kind: Literal["orders"] = "orders"
    orders: dict[Name, tuple[Name, ...]]
    """For each place that robots share: the robots in the order of entry."""
    leaving: dict[Name, tuple[Name, ...]] = Field(default={})
    """For a hall of capacity k, the order of leaving: the (i + k)-th robot to enter waits for
    the i-th in this list. Defaults to the order of entry."""


PLANS = (OrdersPlan,)


class BlockedError(PicklableError):
    """The orders are incomplete or deadlock; `violation` says where."""

    def __init__(self, code: str, where: str) -> None:
        super().__init__(where)
        self.violation = Violation(code=code, constraint="plan.orders", where=where)


def waits_of(view: View, plan: OrdersPlan) -> Waits:
    """Return the arcs of a plan. Raises `BlockedError` for orders that no robots can keep."""
    waits: Waits = []
    for place in view.stays_in:
        capacity = view.capacity[place]
        entering = _named_stays(view, place, plan.orders.get(place, ()))
        leaving = entering

        # A hall has its own order of leaving, and needs arcs that keep the order of entry.
        if capacity > 1:
            leaving = _named_stays(view, place, plan.leaving.get(place, plan.orders[place]))
            for u, v in pairwise(entering):
                # A robot that is inside from time 0 cannot come after one that has yet to enter.
                if view.stays[v].starts_inside and not view.stays[u].starts_inside:
                    raise _impossible_order(view, u, v)
                waits.append(((view.stays[u].enter, view.stays[v].enter, 0), place))

        waits += waits_for(view, _successions(view, entering, leaving, capacity))
    return waits


def _successions(
    view: View, entering: list[int], leaving: list[int], capacity: int
) -> Iterable[tuple[int, int]]:
    """Return the pairs (u, v) of stays in one place such that v waits until u has left.

    The (i + capacity)-th stay to enter waits for the i-th to leave. If a, b, c enter a hall for two
    and b leaves first, c waits for b.
    """
    pairs = zip(leaving, entering[capacity:], strict=False)
    if capacity == 1:
        return pairs

    # `view.re_entry[u]` is the same robot's next stay in the hall, if that may take over u's space.
    # If it enters no later than v, it has done so, and v does not wait for u.
    position = {stay: number for number, stay in enumerate(entering)}
    return (
        (u, v)
        for u, v in pairs
        if u not in view.re_entry or position[view.re_entry[u]] > position[v]
    )


def waits_for(view: View, pairs: Iterable[tuple[int, int]]) -> Waits:
    """Return the arcs that put each first stay before the second. Raises `BlockedError`."""
    waits = []
    for u, v in pairs:
        arcs = view.ordering_arcs(u, v)
        if arcs is None:  # No timing puts u before v.
            raise _impossible_order(view, u, v)
        waits += [(arc, view.stays[u].place) for arc in arcs]
    return waits


def _impossible_order(view: View, u: int, v: int) -> BlockedError:
    """Return the error for a stay v that waits for u, although u never ends or v is there first."""
    ahead = view.names[view.stays[u].robot]
    behind = view.names[view.stays[v].robot]
    why = f"{ahead} ends" if view.stays[u].ends_inside else f"{behind} starts"
    where = f"{behind} waits for {ahead} at {view.stays[u].place}, where {why}"
    return BlockedError(code="deadlock", where=where)


def _named_stays(view: View, place: str, names: Sequence[str]) -> list[int]:
    """Return the stays that an order of robot names stands for. Raises `BlockedError`.

    Names are matched from the end, and surplus names are ignored. So a plan remains valid after
    the robots have driven the first part of their paths.
    """
    unmatched = defaultdict(list)  # By robot name, its stays here in the order of its path.
    for stay in view.stays_in[place]:
        unmatched[view.names[view.stays[stay].robot]].append(stay)

    backwards = [unmatched[name].pop() for name in reversed(names) if unmatched[name]]
    missing = [name for name, stays in unmatched.items() if stays]
    if missing:
        raise BlockedError("order-incomplete", f"{place} lacks {', '.join(missing[:10])}")
    return backwards[::-1]


def earliest_ticks(view: View, waits: Waits) -> list[int]:
    """Return the tick of every event, in linear time. Raises `BlockedError` (`deadlock`)."""
    unhindered = view.unhindered

    # A robot's events have consecutive numbers. Each leg takes at least its own time.
    arcs = [
        (event, event + 1, unhindered[event + 1] - unhindered[event])
        for events in view.events_of
        for event in events[:-1]
    ]
    arcs += [arc for arc, _ in waits]

    times = _longest_paths(list(unhindered), arcs)
    if times is None:
        return _earliest_with_cycles(view, waits, arcs)
    return times


def _earliest_with_cycles(view: View, waits: Waits, arcs: list[Arc]) -> list[int]:
    """Return the ticks if all cycles of `arcs` have length zero, and otherwise raise."""
    from scipy.sparse import csgraph, csr_array

    count = len(view.unhindered)
    tails = np.array([earlier for earlier, _, _ in arcs], np.int32)
    heads = np.array([later for _, later, _ in arcs], np.int32)
    graph = csr_array((np.ones(len(arcs)), (tails, heads)), shape=(count, count))
    _, labels = csgraph.connected_components(graph, connection="strong")
    component = labels.tolist()

    # An arc lies on a cycle exactly if both ends are in one strongly connected component.
    for earlier, later, gap in arcs:
        if gap and component[earlier] == component[later]:
            # A path from `later` to `earlier` closes the cycle. Follow it backwards.
            _, predecessor = csgraph.breadth_first_order(graph, later)
            reversed_cycle = [later, earlier]
            while reversed_cycle[-1] != later:
                reversed_cycle.append(int(predecessor[reversed_cycle[-1]]))
            raise BlockedError("deadlock", _describe_cycle(view, waits, reversed_cycle))

    # The events of a component happen in the same instant, so contract each to one node.
    not_before = [0] * count
    for label, tick in zip(component, view.unhindered, strict=True):
        not_before[label] = max(not_before[label], tick)
    contracted_arcs = [
        (component[earlier], component[later], gap)
        for earlier, later, gap in arcs
        if component[earlier] != component[later]
    ]
    times = _longest_paths(not_before, contracted_arcs)
    assert times is not None
    return [times[label] for label in component]


def _describe_cycle(view: View, waits: Waits, reversed_cycle: list[int]) -> str:
    """Return who waits for whom on a cycle, in which each event waits for the next."""
    place_of = {(earlier, later): place for (earlier, later, _), place in waits}
    steps = []
    for later, earlier in pairwise(reversed_cycle):
        if (earlier, later) in place_of:  # Other arcs only follow a robot's path.
            behind = view.names[view.robot_of[later]]
            ahead = view.names[view.robot_of[earlier]]
            steps.append(f"{behind} waits for {ahead} at {place_of[earlier, later]}")
    return "; ".join(steps)


def _longest_paths(times: list[int], arcs: list[Arc]) -> list[int] | None:
    """Raise `times` in place along the arcs, in topological order; `None` if there is a cycle."""
    outgoing: list[list[Arc]] = [[] for _ in times]
    in_degree = [0] * len(times)
    for arc in arcs:
        earlier, later, _ = arc
        outgoing[earlier].append(arc)
        in_degree[later] += 1

    # Kahn's algorithm: `ready` grows while it is traversed.
    ready = [event for event, count in enumerate(in_degree) if not count]
    for event in ready:
        for _, later, gap in outgoing[event]:
            if times[event] + gap > times[later]:
                times[later] = times[event] + gap
            in_degree[later] -= 1
            if not in_degree[later]:
                ready.append(later)
    return times if len(ready) == len(times) else None
