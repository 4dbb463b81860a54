"""A schedule as bars in lanes, from which Gantt charts and traces are drawn.

A bar is one activity. Its lane is the resource that it occupies, such as a pipeline stage, and its
group sets its colour.
"""

import heapq
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.base.measures import Unit


@dataclass(frozen=True, eq=False, slots=True, kw_only=True)
class Timeline:
    """n bars: bar i keeps `lanes[lane[i]]` busy in [start[i], end[i]) with `groups[group[i]]`."""

    lanes: Sequence[str]
    """The names of the lanes, from the top of the chart down."""
    groups: Sequence[str]
    """The names of the groups."""
    lane: IntArray
    group: IntArray
    start: NDArray[Any]
    end: NDArray[Any]
    lane_kind: str
    """What a lane is: `stage`, `qubit`."""
    group_kind: str | None = None
    """What a group is: `demand`; `None` where groups only colour the chart."""
    unit: Unit = "s"
    """The unit of `start` and `end`."""
    seconds: float = 1.0
    """The seconds that one such unit lasts in a trace."""
    dates: tuple[int, Callable[[IntArray], NDArray[Any]]] | None = None
    """With a calendar: the time units per day, and a function that converts times to dates."""
    labels: Sequence[str] | None = None
    """(n,): a short name of each bar, written into it where it fits."""
    details: Mapping[str, NDArray[Any]] = field(default_factory=dict)
    """More columns (n,), for `gantt-csv` and the arguments of trace events."""

    def __len__(self) -> int:
        return len(self.lane)

    def name(self, bar: int) -> str:
        """Return what a bar is called."""
        if self.labels is not None:
            return self.labels[bar]
        if self.group_kind is None:
            return self.lanes[int(self.lane[bar])]
        return self.groups[int(self.group[bar])]


def packed(start: NDArray[Any], end: NDArray[Any], lane: IntArray) -> IntArray:
    """Assign each bar to a row within its lane, so that no two bars in a row overlap.

    This is greedy interval partitioning, which uses the fewest rows: in order of start, each bar
    takes the row that became free first, or else a new row. All arrays have one entry per bar.
    """
    row_of_bar = np.zeros(len(start), np.int64)
    heaps: dict[int, list[tuple[float, int]]] = {}  # Per lane: (end of a row's last bar, row).
    for bar in np.lexsort((end, start)).tolist():
        heap = heaps.setdefault(int(lane[bar]), [])
        row = len(heap)
        if heap:
            earliest_end, _ = heap[0]
            if earliest_end <= start[bar]:
                _, row = heapq.heappop(heap)

        row_of_bar[bar] = row
        heapq.heappush(heap, (float(end[bar]), row))
    return row_of_bar
