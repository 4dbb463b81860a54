"""The search for passing orders without a solver, and two baselines.

Robots follow fixed paths, and a plan gives the order in which they pass each shared place. `Search`
keeps the best plan and the best lower bound, and offers three steps:

1. `begin` finds a first plan. To *book* the robots is to give each in turn the earliest times that
   delay none of those before it.
2. `improve` books small sets of robots again in other orders.
3. `prove` raises the bound by branch and bound within groups of robots.

An *event* is a robot's step from one leg of its path to the next, and its *head* is a time before
which it cannot happen. A *stay* is a robot's time in a shared place, and a *hall* is a place for
several robots. Times are integer ticks, and the *cost* is the sum or the last of the arrivals.
"""

import contextlib
import heapq
import math
import random
from collections.abc import Callable, Iterator
from dataclasses import replace

from planner.models.passing_order.certificate import (
    CasesCertificate,
    Group,
    bottleneck_bound,
    free_travel,
    last_stays,
    queue_cost,
)
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import BlockedError, OrdersPlan, earliest, waits_of
from planner.models.passing_order.view import Times, View, microseconds
from planner.solvers.contract import Answer, Run
from planner.solvers.passing_order.booking import Bookings, stay_key
from planner.solvers.passing_order.groups import Tree, conflicts, grow, merged

FEW_STAYS = 60
"""A fleet with at most this many stays is also solved as a single group. A tuning value."""
FLEET_SPLITS = 1_500
"""The branchings allowed in that group's tree. A tuning value."""
_SECONDS_PER_EVENT = 4e-5
"""About how long `opening` takes."""


def orders_at(view: View, times: Times, *, per_tick: int = 1) -> OrdersPlan:
    """Return the orders in which robots enter each place, and leave each hall, at these times.

    `times` has the time of each event, in units of which `per_tick` make a tick.
    """
    # The clearance is the least time from one robot's leaving to the next one's entering.
    clearance = view.clearance * per_tick
    orders = {}
    leaving = {}
    for place, stays in view.stays_in.items():
        # A key is (entry time, false if it starts inside, leaving time, index of the stay).
        keys = sorted([stay_key(view, times, stay) for stay in stays])
        by_entry = [stay for _, _, _, stay in keys]
        orders[place] = tuple(view.names[view.stays[stay].robot] for stay in by_entry)

        if view.capacity[place] > 1:
            releases = [(_release_key(view, times, clearance, stay), stay) for stay in by_entry]
            by_leaving = _leaving_order(releases, view.capacity[place])
            leaving[place] = tuple(view.names[view.stays[stay].robot] for stay in by_leaving)
    return OrdersPlan(orders=orders, leaving=leaving)


def _leaving_order(releases: list[tuple[tuple[float, ...], int]], capacity: int) -> Iterator[int]:
    """Yield the stays of a hall as they leave; `releases` are (release key, stay) by entry.

    Only a stay that has entered can leave, even where planned times overfill the hall.
    """
    inside = sorted(releases[:capacity])  # A heap.
    for entering in releases[capacity:]:
        _, first_to_leave = heapq.heapreplace(inside, entering)
        yield first_to_leave
    yield from (stay for _, stay in sorted(inside))


def _release_key(view: View, times: Times, clearance: int, index: int) -> tuple[float, ...]:
    """Return a sort key for the time at which a stay stops taking up a space in its hall.

    That is after the clearance, or when the robot's next stay there takes the space over. In a tie
    the spaces that become free come first, because their key is the shorter tuple.
    """
    stay = view.stays[index]
    cleared = (math.inf if stay.ends_inside else times[stay.leave] + clearance,)
    if index in view.re_entry:  # It maps a stay to the next that may take its space over.
        return min(cleared, stay_key(view, times, view.re_entry[index]))
    return cleared


def planned_orders(view: View) -> OrdersPlan:
    """Return the orders of the `planned` times, which the user's path planner has supplied."""
    # Planned times need not be multiples of a tick, so this works in microseconds, of which a tick
    # has `view.tick`. The unhindered time of an event is its time if the robot never waits.
    unhindered = [tick * view.tick for tick in view.unhindered]
    times = unhindered.copy()
    # A visit is one leg of a path. It begins with `event`, and ends with `event + 1`.
    for robot, leg, event in view.visits:
        # A visit without a planned time keeps the delay of the visit before it.
        visit = view.fields.robots[robot].path[leg]
        if leg == 0:
            delay = 0
        if visit.planned is not None:
            delay = microseconds(visit.planned) - unhindered[event]
        times[event] = unhindered[event] + delay
        times[event + 1] = unhindered[event + 1] + delay
    return orders_at(view, times, per_tick=view.tick)


def bottlenecks(view: View, heads: list[int]) -> tuple[str, ...]:
    """Choose places whose queues cost most, greedily, so that no robot uses two of them.

    `queue_cost` bounds the cost of a place's robots, given that they pass it one at a time. For
    places without a common robot, these bounds combine to one for the fleet.
    """
    fleet_cost = view.cost(heads)
    added_cost = {}
    for place in view.stays_in:
        if view.capacity[place] > 1:  # The bound on a queue does not apply to halls.
            continue
        stays = last_stays(view, place)  # By robot.
        # For the mean arrival only these robots count; a last arrival must exceed the fleet's.
        cost_without_queue = view.cost(heads, stays.keys()) if view.is_mean else fleet_cost
        added_cost[place] = queue_cost(view, heads, place, stays.values()) - cost_without_queue

    chosen = []
    queued_robots: set[int] = set()
    for place in sorted(added_cost, key=added_cost.__getitem__, reverse=True):
        if added_cost[place] <= 0:
            break
        robots = last_stays(view, place).keys()
        if queued_robots.isdisjoint(robots):
            chosen.append(place)
            queued_robots.update(robots)
    return tuple(chosen)


class Search:
    """The best plan and the best lower bound so far."""

    def __init__(self, view: View, run: Run) -> None:
        self.view = view
        self.run = run
        self.was_cut_short = False
        """Whether a step ran out of time, so that another run could give another result."""
        self._rng = random.Random(run.seed)

        self.plan: OrdersPlan | None = None
        self.times: list[int] = []
        """The tick of each event in `plan`; empty while there is none."""
        self.cost = math.inf

        self.groups: tuple[Group, ...] = ()
        """Disjoint groups of robots, each with the branchings (`splits`) of its search tree."""
        self.bottlenecks: tuple[str, ...] = ()
        self.bound = math.inf
        """The bound that `groups` and `bottlenecks` prove; infinite if every order deadlocks."""

        # The robots that start or end in each other's way may already force a deadlock.
        with contextlib.suppress(BlockedError):
            self.heads = free_travel(view)  # From only the orders that every plan shares.
            self.bottlenecks = bottlenecks(view, self.heads)
            self.bound = bottleneck_bound(view, self.heads, self.bottlenecks)

    @property
    def is_closed(self) -> bool:
        """Whether the gap is as small as asked for, or every order is proved to deadlock."""
        return self.cost <= self.bound * (1 + self.run.budget.gap)

    def answer(self) -> Answer:
        """Return the current plan and certificate."""
        is_infeasible = self.bound == math.inf
        bound_seconds = None if is_infeasible else self.view.objective(self.bound)
        reason = "gap" if self.is_closed else self.run.stopping()
        return Answer(
            plan=self.plan,
            objective=self.view.objective(self.cost) if self.times else None,
            certificate=CasesCertificate(
                value=bound_seconds, groups=self.groups, bottlenecks=self.bottlenecks
            ),
            infeasible=is_infeasible,
            stopped_by=reason if self.cost > self.bound else None,
            deterministic=not self.was_cut_short,
        )

    def offer(self, plan: OrdersPlan) -> None:
        """Keep and report a plan, unless it deadlocks or is worse."""
        with contextlib.suppress(BlockedError):
            times = earliest(self.view, waits_of(self.view, plan))
            cost = self.view.cost(times)
            if cost <= self.cost:
                self.plan = plan
                self.times = times
                self.cost = cost
                self._report()

    def _report(self) -> None:
        self.run.report("orders", answer=self.answer(), bound=self.view.objective(self.bound))

    def _stopping_rule(self, share: float) -> Callable[[], bool]:
        """Return a test that is true after this share of the time, or once the gap is closed."""
        step_run = self.run.part(share)

        def is_over() -> bool:
            if step_run.stopping() is not None:
                self.was_cut_short = True
                return True
            return self.is_closed

        return is_over

    def book_all(self, tries: int) -> None:
        """Book the robots by start time; a robot that is blocked comes first in the next try."""
        if self.is_closed:
            return

        view = self.view
        is_over = self._stopping_rule(0.5)
        order = sorted(range(len(view.names)), key=lambda robot: view.fields.robots[robot].start)
        for _ in range(tries):
            bookings = Bookings(view, self.heads)
            blocked = None
            for robot in order:
                if self.run.stopping() or not bookings.book(robot):
                    blocked = robot
                    break

            if blocked is None:
                self.offer(orders_at(view, bookings.times))
                return
            if is_over():
                return
            order.remove(blocked)
            order.insert(0, blocked)

    def begin(self, tries: int = 50) -> None:
        """Start from the best of first come, the planned orders and the previous plan.

        If all of them deadlock, the robots are booked in up to `tries` orders.
        """
        self.book_all(1)
        if not self.times or any(robot.path[-1].planned for robot in self.view.fields.robots):
            self.offer(planned_orders(self.view))
        if isinstance(self.run.previous, OrdersPlan):
            self.offer(self.run.previous)
        if not self.times:
            self.book_all(tries)

    def prove(self, share: float) -> None:
        """Raise the bound by branch and bound, within this share of the remaining time."""
        view = self.view
        is_over = self._stopping_rule(share)
        if not is_over():
            # `merged` joins groups that conflict, and yields the trees of each coarser partition.
            for trees in merged(view, self.heads, is_over):
                self._use_trees(trees)

        if len(view.stays) <= FEW_STAYS and not is_over():
            fleet = tuple(range(len(view.names)))
            self._use_trees([grow(view, self.heads, fleet, FLEET_SPLITS, is_over)])

    def _use_trees(self, trees: list[Tree]) -> None:
        """Update the bound, and possibly the plan, from the search trees of disjoint groups."""
        # Each tree has the times of its cheapest leaf. If a group always deadlocks, its tree comes
        # alone and has no times. `combine` gives the sum or the maximum, as the cost requires.
        times = {event: tick for tree in trees for event, tick in tree.times.items()}
        bound = self.view.combine(tree.cost for tree in trees) if times else math.inf
        if bound > self.bound:
            self.bound = bound
            self.groups = tuple(tree.group for tree in trees if tree.group.splits)
        if not times:
            return

        # Times without conflicts are optimal. Others are tried only while there is no plan.
        if self.times and conflicts(self.view, times, self.view.stays_in):
            self._report()
        else:
            self.offer(orders_at(self.view, times))

    def improve(self, share: float, patience: int = 5) -> None:
        """Rebook robots, within this share of the time, until `patience` sweeps gain nothing."""
        is_over = self._stopping_rule(share)
        idle_sweeps = 0
        while self.times and idle_sweeps < patience and not is_over():
            old_cost = self.cost
            bookings = Bookings(self.view, self.heads, self.times)
            bookings.sweep(self._rng, is_over)

            # `offer` keeps only the orders, so every robot then moves as early as they allow.
            self.offer(orders_at(self.view, bookings.times))
            idle_sweeps = 0 if self.cost < old_cost else idle_sweeps + 1


def opening(instance: PassingOrder, run: Run) -> Answer | None:
    """Report a first plan; return it if it closes the gap, and otherwise `None`."""
    # This cannot be interrupted, so it is skipped if it would overrun the limit by half a second.
    expected_seconds = _SECONDS_PER_EVENT * len(instance.view.unhindered)
    if expected_seconds > (run.remaining() or 0.0) + 0.5:
        return None

    search = Search(instance.view, run)
    search.begin(tries=0)
    return search.answer() if search.is_closed else None


def first_come(instance: PassingOrder, run: Run) -> Answer:
    """Return the orders of robots that book their paths as they start."""
    search = Search(instance.view, run)
    search.book_all(1)
    if search.times or search.is_closed or run.stopping():
        return search.answer()

    note = "A robot was blocked by earlier ones, so each place is ordered by unobstructed arrival."
    return replace(search.answer(), plan=orders_at(search.view, search.heads), notes=(note,))


def planned(instance: PassingOrder, run: Run) -> Answer:
    """Return the baseline that keeps the path planner's orders, however late a robot is."""
    answer = Search(instance.view, run).answer()
    return answer if answer.infeasible else replace(answer, plan=planned_orders(instance.view))
