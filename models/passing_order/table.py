"""Orders in the user's names: the visits as rows and bars, and the places that cost time."""

from collections import Counter

import numpy as np

from planner.models.base.evaluation import Reason
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.base.table import Column, Table, pick
from planner.models.base.timeline import Timeline
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import OrdersPlan, earliest, waits_of


def table(instance: PassingOrder, plan: OrdersPlan) -> Table:
    """Return one row per stay in a shared place, place by place in the order of entry."""
    view = instance.view
    times = earliest(view, waits_of(view, plan))
    stays = sorted(view.stays, key=lambda stay: (stay.place, times[stay.enter], times[stay.leave]))
    leaves = [np.nan if stay.last else view.seconds(times[stay.leave]) for stay in stays]
    columns = [
        Column("place", np.array([stay.place for stay in stays], object)),
        Column("robot", pick(view.names, np.array([stay.robot for stay in stays], np.int64))),
        Column("enters", np.array([view.seconds(times[stay.enter]) for stay in stays]), DURATION),
        Column("leaves", np.array(leaves), DURATION),
    ]
    return Table.of("stays", columns)


def timeline(instance: PassingOrder, plan: OrdersPlan) -> Timeline:
    """Return a lane per robot with its visits and its waits, in seconds."""
    view, bars = instance.view, []
    times = earliest(view, waits_of(view, plan))
    for at, leg, event in view.visits:
        robot = instance.robots[at]
        if leg == 0:
            ready = view.ticks(robot.start)
        begin, visit = max(ready, times[event]), robot.path[leg]
        bars.append((at, 1, ready, begin, "waits"))
        ready = begin + view.ticks(visit.time)
        bars.append((at, 0, begin, ready, " ".join(visit.places) or "travels"))
        if leg == len(robot.path) - 1:
            bars.append((at, 1, ready, times[event + 1], "waits"))
    bars = [bar for bar in bars if bar[1] == 0 or bar[2] < bar[3]]
    lane, group, start, end = np.array([bar[:4] for bar in bars]).T
    return Timeline(
        lanes=view.names,
        groups=("moves", "waits"),
        lane=lane,
        group=group,
        start=start * view.tick / 1e6,
        end=end * view.tick / 1e6,
        lane_kind="robot",
        group_kind="state",
        labels=[bar[4] for bar in bars],
    )


def waited_for(instance: PassingOrder, plan: OrdersPlan) -> list[tuple[str, float]]:
    """Return the seconds that robots wait for each place, the most first; they sum to all waits."""
    view = instance.view
    waits = waits_of(view, plan)
    times = earliest(view, waits)
    lost: Counter[str] = Counter()
    for b, place in {b: place for (a, b, w), place in waits if times[a] + w == times[b]}.items():
        before = times[b - 1] - view.free[b - 1] if b > view.events[view.owner[b]][0] else 0
        lost[place] += times[b] - view.free[b] - before
    return [(place, view.seconds(ticks)) for place, ticks in lost.most_common() if ticks]


def explain(instance: PassingOrder, plan: OrdersPlan, certificate: object) -> list[Reason]:
    """Return the five places that robots wait for longest."""
    return [
        Reason(
            code="busiest",
            constraint="places",
            where=place,
            message=f"Robots wait {readable(seconds, DURATION)} for it in total.",
        )
        for place, seconds in waited_for(instance, plan)[:5]
    ]
