"""Prioritised planning on fixed paths, and a large neighbourhood search on top of it.

To *book* a robot is to give it the earliest times that delay none of the robots booked before it.
The search cancels the bookings of a few robots that are in each other's way, books them again in
another order, and keeps the result unless it is worse.

An *event* is a robot's step from one leg of its path to the next. `times[event]` is its tick, and
its *head* is a lower bound on that. A *stay* lasts from the event at which a robot enters a shared
place to the event at which it leaves. `view.arcs(u, v)` has the constraints (earlier event, later
event, minimum gap) that put stay u before stay v, or is `None` if that order is impossible.
"""

import math
import random
from bisect import bisect, insort
from collections.abc import Callable, Iterable

from planner.models.passing_order.view import Times, View

StayKey = tuple[int, bool, float, int]
"""Sorts the stays in a place: (tick of entry, comes from outside, tick of leaving, stay)."""
MAX_REBOOKED = 8
"""Robots that are rebooked together. A tuning value."""
SHUFFLE_PROBABILITY = 0.2
"""How often these robots are rebooked in a new random order. A tuning value."""


def stay_key(view: View, times: Times, index: int) -> StayKey:
    """Return the sort key of a stay at these times."""
    # A robot that ends inside the place never leaves it. One that starts inside wins a tie.
    stay = view.stays[index]
    leaves_at = math.inf if stay.ends_inside else times[stay.leave]
    return times[stay.enter], not stay.starts_inside, leaves_at, index


def is_before(view: View, times: Times, u: int, v: int) -> bool:
    """Return whether stay u comes before stay v at these times, with the required gap."""
    arcs = view.arcs(u, v)
    if arcs is None:
        return False
    return all(times[earlier] + gap <= times[later] for earlier, later, gap in arcs)


def conflicts_in(view: View, times: Times, place: str, stays: Iterable[int]) -> Iterable[list[int]]:
    """Yield the conflicts in a place for k robots: k + 1 of `stays` that overlap in time."""
    inside: list[int] = []
    for *_, entering in sorted([stay_key(view, times, stay) for stay in stays]):
        inside = [stay for stay in inside if not is_before(view, times, stay, entering)]
        inside.append(entering)
        if len(inside) > view.capacity[place]:
            yield inside
            inside = inside[1:]  # Go on without the stay that entered first.


class Bookings:
    """A reservation table. If `times` of a feasible plan are given, all robots start as booked."""

    def __init__(self, view: View, heads: list[int], times: list[int] | None = None) -> None:
        self.view = view
        self.heads = heads
        self.times = list(times or heads)
        """The tick of each event."""
        self.booked: dict[str, list[StayKey]] = {place: [] for place in view.stays_in}
        """The booked stays in each place, sorted."""
        self.blockers: list[int] = []
        """The robots that others had to wait for, since the latest rebooking began."""
        # The clearance is the least time from one robot's leaving to the next one's entry. The
        # headway is the least time between two robots in a one-way lane.
        self._safe_gap = max(view.clearance, view.headway)
        """Stays that are more ticks apart than this cannot conflict."""

        if times:
            for robot in range(len(view.names)):
                self._reserve(robot)

    def _reserve(self, robot: int) -> None:
        for stay in self.view.stays_of[robot]:
            insort(self.booked[self.view.stays[stay].place], stay_key(self.view, self.times, stay))

    def _cancel(self, robot: int) -> None:
        for stay in self.view.stays_of[robot]:
            self.booked[self.view.stays[stay].place].remove(stay_key(self.view, self.times, stay))

    def book(self, robot: int, latest: float = math.inf) -> bool:
        """Book a robot; return false if it is blocked for good or would arrive after `latest`.

        Its times start at the heads and only rise. So it must follow any booked stay that it
        cannot precede now, and no search is needed.
        """
        view, times = self.view, self.times
        unhindered = view.unhindered  # The tick of each event if nobody waits.
        events = view.events[robot]  # A range of event numbers, of which the last is the arrival.
        stays = view.stays_of[robot]
        times[events.start : events.stop] = self.heads[events.start : events.stop]

        checked = 0  # So many of the robot's first stays have no conflict.
        while checked < len(stays):
            blocker = self._blocking_stay(stays[checked])
            if blocker is None:
                checked += 1
                continue

            self.blockers.append(view.stays[blocker].robot)
            arcs = view.arcs(blocker, stays[checked])
            if arcs is None:
                return False

            # Each arc requires times[later] >= times[earlier] + gap. That is a `delay` against the
            # unhindered times, which carries over to all further events of the robot. From the
            # first event that is so late already, nothing changes.
            for earlier, later, gap in arcs:
                delay = times[earlier] + gap - unhindered[later]
                for event in range(later, events.stop):
                    if times[event] >= unhindered[event] + delay:
                        break
                    times[event] = unhindered[event] + delay
            if times[events[-1]] > latest:
                return False

            # The robot waits in the places that it has not left yet, so check those again.
            _, first_delayed, _ = arcs[0]
            while checked and view.stays[stays[checked - 1]].leave >= first_delayed:
                checked -= 1

        self._reserve(robot)
        return True

    def _blocking_stay(self, index: int) -> int | None:
        """Return a stay that the stay `index` has to follow and does not yet."""
        view, times = self.view, self.times
        place = view.stays[index].place
        if view.capacity[place] > 1:
            return self._blocking_stay_in_hall(index)

        # The booked stays follow each other, so only the two neighbours in time can conflict.
        booked = self.booked[place]
        key = stay_key(view, times, index)
        enters_at, _, leaves_at, _ = key
        rank = bisect(booked, key)
        if rank < len(booked):
            next_enters_at, _, _, next_stay = booked[rank]
            is_close = leaves_at + self._safe_gap >= next_enters_at
            if is_close and not is_before(view, times, index, next_stay):
                return next_stay
        if rank > 0:
            _, _, previous_leaves_at, previous_stay = booked[rank - 1]
            is_close = previous_leaves_at + self._safe_gap >= enters_at
            if is_close and not is_before(view, times, previous_stay, index):
                return previous_stay
        return None

    def _blocking_stay_in_hall(self, index: int) -> int | None:
        """Return the stay that `index` must wait for in a *hall*, a place for several robots.

        If the hall would be overfull, that is the first to leave of the other stays in it.
        """
        view, times, gap = self.view, self.times, self._safe_gap
        stay = view.stays[index]
        enters_at, _, leaves_at, _ = stay_key(view, times, index)
        nearby = [
            other
            for other_enters_at, _, other_leaves_at, other in self.booked[stay.place]
            if other_enters_at < leaves_at + gap and enters_at < other_leaves_at + gap
        ]

        # The robot's own stays so far are not booked yet, but take up space too.
        stays_so_far = range(view.stays_of[stay.robot][0], index + 1)
        nearby += [other for other in stays_so_far if view.stays[other].place == stay.place]

        def leaving_time(other: int) -> float:
            other_stay = view.stays[other]
            return math.inf if other_stay.ends_inside else times[other_stay.leave]

        first_conflict = next(iter(conflicts_in(view, times, stay.place, nearby)), [])
        return min(set(first_conflict) - {index}, key=leaving_time, default=None)

    def _rebook(self, robots: list[int]) -> bool:
        """Rebook robots in this order, unless that is worse; return whether it is better."""
        view, times = self.view, self.times
        spans = [slice(view.events[robot].start, view.events[robot].stop) for robot in robots]
        old_times = [times[span] for span in spans]
        old_cost = view.cost(times, robots)
        for robot, span in zip(robots, spans, strict=True):
            self._cancel(robot)
            times[span] = self.heads[span]

        self.blockers = []
        for booked_count, robot in enumerate(robots):
            # The cost is the sum of the arrivals if `is_mean`, and otherwise the last arrival. It
            # must not exceed the old cost. Robots that are not yet booked count with their heads.
            latest = old_cost
            if view.is_mean:
                latest -= view.cost(times, set(robots) - {robot})
            if self.book(robot, latest):
                continue

            # Restore the old bookings.
            for rebooked in robots[:booked_count]:
                self._cancel(rebooked)
            for restored, span, ticks in zip(robots, spans, old_times, strict=True):
                times[span] = ticks
                self._reserve(restored)
            return False

        return view.cost(times, robots) < old_cost

    def sweep(self, rng: random.Random, is_over: Callable[[], bool]) -> None:
        """Rebook each delayed robot, together with a growing set of the robots that block it."""
        for robot in rng.sample(range(len(self.view.names)), len(self.view.names)):
            arrival = self.view.events[robot][-1]
            neighbourhood = [robot]
            while len(neighbourhood) <= MAX_REBOOKED and self.times[arrival] > self.heads[arrival]:
                if is_over():
                    return

                # Stop at the first gain. But a robot that gains alone has only used time that was
                # free already, so it is still tried together with its blockers.
                if self._rebook(neighbourhood) and len(neighbourhood) > 1:
                    break

                candidates = [blocker for blocker in self.blockers if blocker not in neighbourhood]
                if not candidates:
                    break
                neighbourhood.append(rng.choice(candidates))
                if rng.random() < SHUFFLE_PROBABILITY:
                    rng.shuffle(neighbourhood)
