"""The fleet as the alternative graph of a blocking job shop.

Robots follow fixed paths. Each *leg* of a path (a `visit` in the input) takes some time and
occupies some places. A shared place is one of three kinds: an *exclusive* place holds one robot, a
*hall* holds a given number, and a *lane* (marked `following`) is left in the order of entry.

The graph's nodes are *events*: a robot begins or ends a leg of its path. A *stay* is the time from
the event at which a robot enters a place to the event at which it leaves. Deciding that stay u
comes before stay v adds arcs between their events (`View.arcs`). The earliest time of each event is
then a longest path, and a cycle of positive length is a deadlock.

All times are integers. Their unit, the *tick*, is the greatest common divisor of the given times.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise, product
from typing import NamedTuple

from planner.models.passing_order.fields import Fields, Place, Robot

Arc = tuple[int, int, int]
"""(earlier, later, gap): the event `later` is at least `gap` ticks after the event `earlier`."""
Times = Sequence[int] | Mapping[int, int]
"""The tick of each event."""


class Stay(NamedTuple):
    """A robot is in a place from the event `enter` to the event `leave`."""

    robot: int
    place: str
    enter: int
    leave: int
    starts_inside: bool
    """Whether the robot is in the place from time 0."""
    ends_inside: bool
    """Whether the robot never leaves."""


def microseconds(seconds: float) -> int:
    """Return a time rounded to microseconds."""
    return round(seconds * 1e6)


class View:
    """The events and stays of a fleet. Both are numbered robot by robot, along each path."""

    def __init__(self, fields: Fields) -> None:
        robots = fields.robots
        self.fields = fields
        self.names = [robot.name for robot in robots]
        self.is_mean = fields.objective == "mean_arrival"

        durations = {visit.time for robot in robots for visit in robot.path}
        durations |= {fields.clearance, fields.headway, *(robot.start for robot in robots)}
        self.tick = math.gcd(*map(microseconds, durations)) or 1
        """Microseconds per tick."""
        self.clearance = self.ticks(fields.clearance)
        """Minimum ticks between one robot leaving a place and the next entering."""
        self.headway = self.ticks(fields.headway)
        """Minimum ticks between two robots at either end of a lane."""
        self.allows_swaps = fields.swaps and not self.clearance
        """Whether two robots may exchange exclusive places in the same instant."""

        self.unhindered: list[int] = []
        """The tick of each event if its robot never waits."""
        self.robot_of: list[int] = []
        """The robot of each event."""
        self.events: list[range] = []
        """The events of each robot; the last is its arrival."""
        self.visits: list[tuple[int, int, int]] = []
        """For each leg of each path: the robot, the leg's index, and the event that begins it."""
        all_stays = []
        for index, robot in enumerate(robots):
            all_stays += self._add_path(index, robot)

        # Only the places that two different robots use need an order.
        last_visitor = {stay.place: stay.robot for stay in all_stays}
        shared = {stay.place for stay in all_stays if stay.robot != last_visitor[stay.place]}
        self.stays = [stay for stay in all_stays if stay.place in shared]
        self.stays_of: list[list[int]] = [[] for _ in robots]
        """The stays of each robot, in the order in which they end."""
        for index, stay in enumerate(self.stays):
            self.stays_of[stay.robot].append(index)
        self.stays_in = self.by_place(range(len(robots)))
        """The stays in each shared place."""
        self.pair_count = sum(math.comb(len(stays), 2) for stays in self.stays_in.values())
        """The number of pairs of stays in the same place."""

        default_place = Place()
        self.capacity = {name: fields.places.get(name, default_place).robots for name in shared}
        """How many robots each shared place holds; 1 for a lane."""
        self.lanes = {name for name, place in fields.places.items() if place.following}
        self.exclusive = {name for name in shared - self.lanes if self.capacity[name] == 1}

        # With `own_clearance`, a robot that re-enters a hall needs a second space there until the
        # clearance of its first has passed. Loading replaces `None` by false wherever it matters.
        self.re_entry = self._re_entries() if fields.own_clearance is False else {}
        """For a stay in a hall, the robot's next stay there, if that may take over its space."""

        self._stretch_cache: dict[tuple[int, int], list[tuple[int, int]]] = {}
        # The exclusive places that a robot enters, and that it leaves, at each event.
        self._entered: dict[int, set[str]] = defaultdict(set)
        self._left: dict[int, set[str]] = defaultdict(set)
        for stay in self.stays:
            if stay.place in self.exclusive:
                self._entered[stay.enter].add(stay.place)
                self._left[stay.leave].add(stay.place)

    def _re_entries(self) -> dict[int, int]:
        """Map each stay in a hall to the same robot's next stay there, if it has one."""
        next_stay = {}
        for place, stays in self.stays_in.items():
            if self.capacity[place] == 1:
                continue
            for earlier, later in pairwise(stays):
                if self.stays[earlier].robot == self.stays[later].robot:
                    next_stay[earlier] = later
        return next_stay

    def ticks(self, seconds: float) -> int:
        """Return a time of the instance in ticks."""
        return microseconds(seconds) // self.tick

    def _add_path(self, index: int, robot: Robot) -> list[Stay]:
        """Add the events of the robot `index`, and return its stays, which may span many legs."""
        unhindered = self.unhindered
        first_event = len(unhindered)
        clock = self.ticks(robot.start)
        unhindered.append(0 if robot.starts_inside else clock)

        stays = []
        entered_at: dict[str, int] = {}  # The entry event of each place kept from the previous leg.
        steps_aside = self.fields.waiting == "between"  # Otherwise it waits inside its places.
        for leg, visit in enumerate(robot.path):
            # A leg begins at the event that ends the previous leg, unless the robot can wait
            # between the two without blocking anything.
            if steps_aside and leg > 0:
                unhindered.append(clock)
            begin = len(unhindered) - 1
            self.visits.append((index, leg, begin))
            clock += self.ticks(visit.time)
            unhindered.append(clock)

            is_last_leg = leg == len(robot.path) - 1
            for place in dict.fromkeys(visit.places):
                enter = entered_at.pop(place, begin)
                if is_last_leg or steps_aside or place not in robot.path[leg + 1].places:
                    starts_inside = robot.starts_inside and enter == first_event
                    ends_inside = is_last_leg and robot.ends_inside
                    stays.append(Stay(index, place, enter, begin + 1, starts_inside, ends_inside))
                else:
                    entered_at[place] = enter

        self.events.append(range(first_event, len(unhindered)))
        self.robot_of += [index] * (len(unhindered) - first_event)
        return stays

    def by_place(self, robots: Iterable[int]) -> dict[str, list[int]]:
        """Return the stays of some robots in each place where they have several."""
        stays_in = defaultdict(list)
        for robot in robots:
            for stay in self.stays_of[robot]:
                stays_in[self.stays[stay].place].append(stay)
        return {place: stays for place, stays in stays_in.items() if len(stays) > 1}

    def arcs(self, u: int, v: int) -> tuple[Arc, ...] | None:
        """Return the arcs that put stay u before stay v, or `None` if that is impossible."""
        ahead, behind = self.stays[u], self.stays[v]
        if ahead.ends_inside or behind.starts_inside:
            return None

        # The path orders a robot's own stays. They need an arc only in a hall where the robot
        # must wait for its own clearance.
        if ahead.robot == behind.robot and (self.capacity[ahead.place] == 1 or u in self.re_entry):
            return () if u < v else None

        if ahead.place in self.lanes:
            at_entrance = (ahead.enter, behind.enter, self.headway)
            at_exit = (ahead.leave, behind.leave, self.headway)
            return at_entrance, at_exit

        # The next robot enters after the clearance. Without one, two robots that swap places would
        # form a cycle of length 0. If swaps are forbidden, a gap of one tick makes that a deadlock,
        # and delays no other plan.
        gap = self.clearance
        if not gap and not self.allows_swaps and self.head_on(ahead, behind):
            gap = 1
        return ((ahead.leave, behind.enter, gap),)

    def head_on(self, ahead: Stay, behind: Stay) -> bool:
        """Return whether `ahead` leaves for the exclusive place that `behind` comes from."""
        if ahead.place not in self.exclusive:
            return False
        return not self._entered[ahead.leave].isdisjoint(self._left[behind.enter])

    def stretch(self, u: int, v: int) -> list[tuple[int, int]]:
        """Return all pairs of stays whose order follows from that of u and v, including (u, v).

        Two robots cannot change their order along a *stretch* of adjacent exclusive places, such
        as an aisle. Each pair has the stay of u's robot first.
        """
        if (u, v) in self._stretch_cache:
            return self._stretch_cache[u, v]

        stays = self.stays
        pairs = [(u, v)]
        if stays[u].place not in self.exclusive or stays[u].robot == stays[v].robot:
            return pairs

        # Breadth-first search from each pair (a, b) to the stays (c, d) next to it on both paths.
        # They join the stretch if the robots deadlock whenever their order differs at the two.
        seen = {(u, v)}
        for a, b in pairs:
            for c, d in product((a - 1, a + 1), (b - 1, b + 1)):
                if (c, d) in seen or not (0 <= c < len(stays) and 0 <= d < len(stays)):
                    continue
                if stays[c].place != stays[d].place or stays[c].place not in self.exclusive:
                    continue
                if self._deadlocks(a, b, c, d) and self._deadlocks(c, d, a, b):
                    seen.add((c, d))
                    pairs.append((c, d))

        pairs.sort(key=lambda pair: pair[::-1])  # Along the path of v's robot.
        self._stretch_cache |= dict.fromkeys(pairs, pairs)
        return pairs

    def _deadlocks(self, a: int, b: int, c: int, d: int) -> bool:
        """Return whether "a before b" and "d before c" close a cycle of positive length.

        The stays a and c are those of one robot, and b and d those of another. There is a cycle if
        the first robot cannot leave a before it enters c, nor the second leave d before it enters
        b. If both do so at one event, they swap places, which takes no time and may be allowed.
        """
        stays = self.stays
        # Differences of event numbers: positive if the stays overlap, and 0 if they just meet.
        overlaps = stays[a].leave - stays[c].enter, stays[d].leave - stays[b].enter
        return min(overlaps) >= 0 and (max(overlaps) > 0 or not self.allows_swaps)

    def remaining(self, event: int) -> int:
        """Return the ticks from an event to the arrival of its robot, if it never waits."""
        arrival = self.events[self.robot_of[event]][-1]
        return self.unhindered[arrival] - self.unhindered[event]

    def combine(self, costs: Iterable[int]) -> int:
        """Return the cost of several robots, or groups of them: the sum or the largest."""
        return sum(costs) if self.is_mean else max(costs, default=0)

    def cost(self, times: Times, robots: Iterable[int] | None = None) -> int:
        """Return the sum or the last of the arrivals in ticks, by default of all robots."""
        chosen = range(len(self.names)) if robots is None else robots
        return self.combine(times[self.events[robot][-1]] for robot in chosen)

    def objective(self, cost: float) -> float:
        """Return the mean or last arrival in seconds, from the cost of the whole fleet."""
        arrivals = len(self.names) if self.is_mean else 1
        return cost * self.tick / (10**6 * arrivals)

    def seconds(self, ticks: float) -> float:
        """Return ticks in seconds."""
        return ticks * self.tick / 10**6
