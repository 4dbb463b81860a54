"""What proves a bound: free travel, the busiest place, and case distinctions within groups.

The check searches nothing. It replays the stored cases, which cover every plan by construction.
"""

import heapq
import math
from collections.abc import Iterator, Sequence
from itertools import permutations
from typing import Literal, NamedTuple

from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound, Reason
from planner.models.base.record import Index, Record
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import lower
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import BlockedError, earliest, waits_for
from planner.models.passing_order.view import Arc, View

REASONS = {
    "always-locks": (
        "Some robots deadlock in every order.",
        "two that face each other in an aisle",
    ),
}


class Group(Record):
    """A group of robots with a branch-and-bound tree over their passing orders."""

    robots: tuple[Index, ...]
    splits: tuple[tuple[Index, ...], ...] = ()
    """Each entry is an open tree node, followed by k + 1 stays in a place of capacity k. Nodes
    are numbered as they are created."""


class CasesCertificate(Certificate):
    """A lower bound from the best leaf of each group's tree and from the capacity of places."""

    kind: Literal["cases"] = "cases"
    value: float | None
    """The bound in seconds; `None` if every order deadlocks."""
    groups: tuple[Group, ...] = ()
    """Disjoint groups; other robots count with their unobstructed travel time."""


CERTIFICATES = (CasesCertificate,)


class Case(NamedTuple):
    """The earliest ticks of the events of a group under some decisions, and their arcs by tail."""

    times: dict[int, int]
    arcs: dict[int, tuple[Arc, ...]]

    @classmethod
    def root(cls, view: View, heads: list[int], robots: Sequence[int]) -> "Case":
        """Return the case in which nothing is decided."""
        return cls({event: heads[event] for robot in robots for event in view.events[robot]}, {})

    def split(self, view: View, stays: Sequence[int]) -> Iterator["Case"]:
        """Yield the cases that do not lock: of k + 1 stays where k fit, one follows another."""
        for u, v in permutations(stays, 2):
            case = Case(self.times.copy(), self.arcs.copy())
            needs = (view.arcs(*pair) for pair in view.stretch(u, v))
            if all(arcs is not None and all(case._add(view, a) for a in arcs) for arcs in needs):
                yield case

    def _add(self, view: View, arc: Arc) -> bool:
        """Add an arc and delay what follows it; false if that comes round to its own tail."""
        (times, arcs), free, queue = self, view.free, [arc]
        arcs[arc[0]] = (*arcs.get(arc[0], ()), arc)
        for a, b, length in queue:
            delay = times[a] + length - free[b]
            for event in range(b, view.events[view.owner[b]].stop):
                if free[event] + delay <= times[event]:
                    break
                if event == arc[0]:
                    return False
                times[event] = free[event] + delay
                if event in arcs:
                    queue += arcs[event]
        return True


def free_travel(view: View) -> list[int]:
    """Return the heads: ticks before which no event can be. Raises `BlockedError`.

    Robots wait only for those who start in their way, and for those who must pass where they end.
    """
    forced: set[tuple[int, int]] = set()
    for u, stay in enumerate(view.stays):
        if (stay.first or stay.last) and view.room[stay.place] == 1:
            for v in view.stays_in[stay.place]:
                if u != v and (pair := (u, v) if stay.first else (v, u)) not in forced:
                    forced.update(view.stretch(*pair))
    return earliest(view, waits_for(view, sorted(forced)))


def place_bound(view: View, heads: list[int]) -> int:
    """Return the least cost if only one place were exclusive and stays there could be interrupted.

    Then the shortest remaining stay first is best for the sum, the longest tail for the makespan.
    """
    best = unhindered = view.cost(heads)
    for place in view.exclusive:
        stays = {view.stays[at].robot: view.stays[at] for at in view.stays_in[place]}
        due = sorted(stays.values(), key=lambda stay: -heads[stay.enter])
        queue: list[tuple[int, int, int]] = []
        clock, arrivals = 0, []
        while due or queue:
            if due and (not queue or heads[due[-1].enter] <= clock):
                stay = due.pop()
                clock, tail = max(clock, heads[stay.enter]), view.tail(stay.leave)
                rest = view.free[stay.leave] - view.free[stay.enter] + view.clearance
            else:
                _, rest, tail = heapq.heappop(queue)
                served = min(rest, heads[due[-1].enter] - clock) if due else rest
                clock, rest = clock + served, rest - served
            if rest:
                heapq.heappush(queue, (rest if view.is_mean else -tail, rest, tail))
            else:
                arrivals.append(clock - view.clearance + tail)
        others = unhindered - view.cost(heads, stays) if view.is_mean else 0
        best = max(best, others + view.combine(arrivals))
    return best


def check_certificate(instance: PassingOrder, certificate: CasesCertificate) -> CheckedBound:
    """Return the bound in seconds, or that every order locks; computed in whole ticks."""
    view = instance.view
    try:
        heads = free_travel(view)
    except BlockedError as error:
        return _locked(str(error))
    alone, costs = set(range(len(view.names))), []
    for group in certificate.groups:
        robots = set(group.robots)
        cases = _open_cases(view, heads, group) if robots <= alone else None
        if cases is None:
            return refused("certificate-shape", "groups overlap, or a split does not fit its group")
        if not cases:
            places = dict.fromkeys(view.stays[split[1]].place for split in group.splits)
            names = ", ".join(view.names[robot] for robot in group.robots)
            return _locked(f"{names} at {', '.join(places)}")
        alone -= robots
        costs.append(min(view.cost(case.times, robots) for case in cases))
    cost = max(view.combine([*costs, view.cost(heads, alone)]), place_bound(view, heads))
    value = view.objective(cost)
    if certificate.value is None:
        return refused("certificate-kind", "every group has a leaf without deadlock")
    wrong = tuple(compare_values(instance.objective, certificate.value, value))
    return CheckedBound(bounds={instance.objective: lower(value)}, violations=wrong)


def _open_cases(view: View, heads: list[int], group: Group) -> list[Case] | None:
    """Return the leaves of a tree; `None` where one of its splits might leave out a plan."""
    places = {at: view.stays[at].place for robot in group.robots for at in view.stays_of[robot]}
    cases, count = {0: Case.root(view, heads, group.robots)}, 1
    for split in group.splits:
        stays = split[1:]
        named = {places.get(at, "") for at in stays}
        if len(named) != 1 or split[0] not in cases:
            return None
        if not len(stays) == len(set(stays)) == view.room.get(named.pop(), math.inf) + 1:
            return None
        for case in cases.pop(split[0]).split(view, stays):
            cases[count], count = case, count + 1
    return list(cases.values())


def always_locks(where: str) -> Reason:
    """Return why there is no plan."""
    message = (
        "Every passing order deadlocks. "
        "Give one of these robots another path, or room to step aside."
    )
    return Reason(code="always-locks", constraint="robots", where=where, message=message)


def _locked(where: str) -> CheckedBound:
    return CheckedBound(bounds={}, infeasible=True, reasons=(always_locks(where),))
