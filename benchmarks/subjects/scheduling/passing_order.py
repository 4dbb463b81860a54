"""Passing orders: mean arrival time in seconds, in a synthetic warehouse.

The baselines are first come, first served and the order planned before the delays. The search gets
1 s.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

import planner as pl
from benchmarks.support.timing import Case, Figure
from instances.generators.warehouse import warehouse
from planner.models.passing_order.table import timeline


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    for robots, side in [(25, 8)] if quick else [(25, 8), (250, 24)]:
        data = _late(warehouse(robots, side))
        methods = {"topoplan": "rebook", "first come": "first_come", "planned order": "planned"}
        contenders = {name: partial(_solve, data, method) for name, method in methods.items()}
        yield Case("every tenth robot 20 s late", f"{robots} robots", contenders)


def _late(data: dict[str, Any]) -> dict[str, Any]:
    """Plan the fleet first come, first served; then delay some robots."""
    instance = pl.load(data)
    bars = timeline(instance, pl.solve(instance, "first_come").plan)
    visits = (visit for robot in data["robots"] for visit in robot["path"])
    for visit, start in zip(visits, bars.start[bars.group == 0], strict=True):
        visit["planned"] = f"{start} s"
    for robot, known in zip(data["robots"][::10], instance.robots[::10], strict=True):
        robot["start"] = f"{known.start + 20} s"
    return data


def _solve(data: dict[str, Any], method: str) -> Figure:
    return Figure.of(pl.solve(data, method, time_limit=1))
