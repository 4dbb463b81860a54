"""Where robots that keep every rule of the instance would still collide."""

from collections.abc import Iterator
from itertools import pairwise, product

from planner.models.base.evaluation import PlanWarning
from planner.models.passing_order.view import Stay, Times, View

WARNINGS = {
    "robots-swap": (
        "Two robots exchange places in the same instant, passing through each other.",
        "two robots that face each other in an aisle",
        "Set `swaps: false` or a `clearance`.",
    ),
    "headway-zero": (
        "Two robots enter or leave a lane in the same instant.",
        "`following: true` without a `headway`",
        "Set `headway`.",
    ),
    "lane-two-way": (
        "Two robots are in a one-way lane together and drive in opposite directions.",
        "`west, lane, east` and `east, lane, west`",
        "Remove `following`, or use one lane per direction.",
    ),
}


def swaps(view: View, times: Times) -> list[str]:
    """Describe each exchange of places in no time; `times` are ticks by event."""
    return [
        _meeting(view, one, other)
        for place in (view.stays_in if view.swaps else ())
        for one, other in _consecutive(view, times, place)
        if one.robot < other.robot
        and times[one.leave] == times[other.enter]
        and view.head_on(one, other)
    ]


def collision_warnings(view: View, times: Times, swapped: list[str]) -> Iterator[PlanWarning]:
    """Yield one warning per kind of collision; `swapped` is what `swaps` returned."""
    if swapped:
        message = (
            f"Robots pass through each other, such as {swapped[0]}; "
            "`swaps: false` or a `clearance` forbids that."
        )
        yield PlanWarning(code="robots-swap", field="swaps", message=message)
    together = [
        (one, other)
        for lane in sorted(view.lanes & view.stays_in.keys())
        for one, other in _consecutive(view, times, lane)
        if times[other.enter] < times[one.leave]
    ]
    for one, other in together:
        if times[one.enter] == times[other.enter] or times[one.leave] == times[other.leave]:
            message = (
                "Robots enter or leave a lane in the same instant, such as "
                f"{_meeting(view, one, other)}. Set `headway` to the time they must keep apart."
            )
            yield PlanWarning(code="headway-zero", field="headway", message=message)
            break
    leg_at = {event: leg for _, leg, event in view.visits} if together else {}
    for one, other in together:
        ahead = _directions(view, one, leg_at)
        behind = _directions(view, other, leg_at)
        if any((after, before) in ahead for before, after in behind):
            field = f"places.{one.place}.following"
            message = (
                f"Robots meet head-on in a one-way lane, such as {_meeting(view, one, other)}. "
                f"Remove `{field}`, or use one lane per direction."
            )
            yield PlanWarning(code="lane-two-way", field=field, message=message)
            break


def _consecutive(view: View, times: Times, place: str) -> Iterator[tuple[Stay, Stay]]:
    stays = (view.stays[at] for at in view.stays_in[place])
    return pairwise(sorted(stays, key=lambda stay: times[stay.enter]))


def _meeting(view: View, one: Stay, other: Stay) -> str:
    return f"{view.names[one.robot]} and {view.names[other.robot]} at {one.place}"


def _directions(view: View, stay: Stay, leg_at: dict[int, int]) -> set[tuple[str, str]]:
    """Return the pairs (place before, place after) of a stay; `leg_at` maps events to visits."""
    path = view.fields.robots[stay.robot].path
    first = leg_at[stay.enter]
    last = leg_at[stay.leave - 1]
    if first == 0 or last == len(path) - 1:
        return set()
    before = set(path[first - 1].places)
    after = set(path[last + 1].places)
    return set(product(before - after, after - before))
