"""The picture of passing orders: when robots move and wait."""

from typing import cast

import numpy as np

from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import OrdersPlan
from planner.models.passing_order.table import timeline
from planner.pictures.gantt import gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `schedule`."""
    instance = cast("PassingOrder", instance_of(result))
    return (_schedule(instance, cast("OrdersPlan", result.plan)),)


@guarded
def _schedule(instance: PassingOrder, plan: OrdersPlan) -> Picture:
    bars = timeline(instance, plan)  # A lane for each robot.
    figure, (axes,) = canvas(rows=min(len(bars.lanes), 32))
    gantt(axes, bars)

    is_wait = bars.group == bars.groups.index("waits")
    waiting = np.bincount(bars.lane, weights=np.where(is_wait, bars.end - bars.start, 0.0))
    caption = (
        f"The last robot arrives after {text(bars.end.max(), 's')}; {np.count_nonzero(waiting)} "
        f"of {len(waiting)} must wait, for at most {text(waiting.max(), 's')}."
    )
    longest = np.argsort(-waiting, kind="stable")[:MOST_ROWS].tolist()
    table = [{"robot": bars.lanes[robot], "waits": text(waiting[robot], "s")} for robot in longest]
    return Picture("schedule", "Robot schedule", caption, figure, table)
