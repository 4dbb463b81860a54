"""Verification of a bound for scattered devices, by dynamic programming over pipeline stages.

Devices of one region are interchangeable, so a stage is a multiset of regions. A state is the last
stage, the devices left and the slowest gradient exchange so far. The boundary between two stages
costs their bottleneck matching. No search code is used.
"""

import functools
import math
from itertools import combinations_with_replacement
from operator import sub

from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.costs.grid import pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.proofs.effort import Effort

Row = tuple[int, ...]
"""The regions of a stage's devices, sorted."""
_MAX_REPLICAS = 200
"""Matching recurses once for each."""


def faster_grid(scattered: Scattered, value: float, effort: Effort) -> float | None:
    """Return the seconds of a grid that takes less than `value`, or `None`."""
    sync, send = (each.tolist() for each in pair_costs(scattered))
    regions, cheapest = range(len(sync)), min(map(min, send))
    if scattered.replicas > _MAX_REPLICAS:
        raise SpentError
    effort.spend(100 * math.comb(len(sync) + scattered.replicas - 1, scattered.replicas))
    rows = {
        row: (
            [row.count(at) for at in regions],
            max(sum(sync[a][b] for b in row) - sync[a][a] for a in set(row)),
        )
        for row in combinations_with_replacement(regions, scattered.replicas)
    }

    @functools.cache
    def boundary(one: Row, other: Row) -> float:
        """Return the slowest pair in the best matching of two stages."""
        effort.spend(6)
        partners = map(other.index, set(other))
        return min(
            (
                max(send[one[0]][other[at]], boundary(one[1:], other[:at] + other[at + 1 :]))
                for at in partners
            ),
            default=0.0,
        )

    @functools.cache
    def after(last: Row) -> list[tuple[float, Row]]:
        return sorted((boundary(last, row) if last else 0.0, row) for row in rows)

    # The least time of the boundaries, by last stage, devices left and slowest gradients.
    reached: dict[tuple[Row, Row, float], float]
    reached = {((), tuple(region.devices for region in scattered.regions), 0.0): 0.0}
    for stages_left in reversed(range(scattered.stages)):
        previous, reached, cutoff = reached, {}, value - stages_left * cheapest
        for (last, free, slowest), seconds in previous.items():
            for boundary_time, row in after(last):
                effort.spend(1)
                if slowest + seconds + boundary_time >= cutoff:
                    break
                taken, sync_time = rows[row]
                if (
                    sync_time + seconds + boundary_time < cutoff
                    and min(left := tuple(map(sub, free, taken))) >= 0
                ):
                    effort.spend(4)
                    key = row, left, max(slowest, sync_time)
                    reached[key] = min(reached.get(key, math.inf), seconds + boundary_time)
    return min((key[2] + seconds for key, seconds in reached.items()), default=None)
