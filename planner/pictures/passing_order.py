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
    instance, plan = cast("PassingOrder", instance_of(result)), cast("OrdersPlan", result.plan)
    return (_schedule(instance, plan),)


@guarded
def _schedule(instance: PassingOrder, plan: OrdersPlan) -> Picture:
    bars = timeline(instance, plan)
    figure, (axes,) = canvas(rows=min(len(bars.lanes), 32))
    gantt(axes, bars)
    lost = np.bincount(bars.lane, (bars.end - bars.start) * bars.group)
    caption = (
        f"The last robot arrives after {text(bars.end.max(), 's')}; "
        f"{np.count_nonzero(lost)} of {len(lost)} must wait, for at most {text(lost.max(), 's')}."
    )
    worst = np.argsort(-lost, kind="stable")[:MOST_ROWS].tolist()
    table = [{"robot": bars.lanes[at], "waits": text(lost[at], "s")} for at in worst]
    return Picture("schedule", "Robot schedule", caption, figure, table)
