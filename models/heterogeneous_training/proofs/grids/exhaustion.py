"""Verification of a bound for scattered devices, by dynamic programming over pipeline stages.

In DT-FM's model (Yuan et al. 2022), a plan is a grid that assigns a device to each replica of each
stage. Its time is that of the slowest gradient exchange of any stage, plus that of all boundaries
between stages. A boundary is as slow as its slowest pair of devices, so the best pairing of two
stages is a bottleneck matching.

Devices of one region are interchangeable, so a stage is a multiset of regions. The program appends
one stage at a time. Its state is the last stage, the unused devices of each region and the slowest
gradient exchange so far. Its value is the smallest total time of the boundaries. The check is
independent: it shares no code with the search whose bound it verifies.
"""

import functools
import math
from itertools import combinations_with_replacement
from operator import sub

from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.costs.grid import pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.proofs.effort import Effort

_Stage = tuple[int, ...]
"""The regions of a stage's devices, sorted."""
_State = tuple[_Stage, tuple[int, ...], float]
"""The last stage, the unused devices of each region, and the slowest gradient exchange."""

_MAX_REPLICAS = 200
"""Limits the depth of the matching's recursion, which has one level for each replica."""


def faster_grid(scattered: Scattered, value: float, effort: Effort) -> float | None:
    """Return the seconds of a best grid that refutes the claimed lower bound `value`, or `None`.

    Raises `SpentError` if the search exceeds `effort`.
    """
    if scattered.replicas > _MAX_REPLICAS:
        raise SpentError

    # The seconds of gradients and of activations between two devices, as `[region][region]`.
    sync, send = (matrix.tolist() for matrix in pair_costs(scattered))
    fastest_send = min(map(min, send))

    # Effort is counted in steps of about a microsecond. Charge for all multisets of regions before
    # listing them, since there may be too many.
    effort.spend(100 * math.comb(len(sync) + scattered.replicas - 1, scattered.replicas))
    stages = _all_stages(sync, scattered.replicas)

    @functools.cache
    def boundary_time(senders: _Stage, receivers: _Stage) -> float:
        """Return the time of the slowest pair in the best matching of two stages."""
        effort.spend(6)
        if not senders:
            return 0.0

        # Try each region for the partner of the first sender, and match the others recursively.
        best = math.inf
        for region in set(receivers):
            partner = receivers.index(region)
            others_time = boundary_time(senders[1:], receivers[:partner] + receivers[partner + 1 :])
            best = min(best, max(send[senders[0]][region], others_time))
        return best

    @functools.cache
    def successors(last: _Stage) -> list[tuple[float, _Stage]]:
        """Return every stage with the time of its boundary to `last`, the fastest first."""
        if not last:  # The first stage has no boundary before it.
            return sorted((0.0, stage) for stage in stages)
        return sorted((boundary_time(last, stage), stage) for stage in stages)

    all_devices = tuple(region.devices for region in scattered.regions)
    states: dict[_State, float] = {((), all_devices, 0.0): 0.0}

    for later_stages in reversed(range(scattered.stages)):
        # Each stage still to come adds a boundary, which takes at least `fastest_send`.
        cutoff = value - later_stages * fastest_send
        next_states: dict[_State, float] = {}

        for (last, unused, slowest_sync), send_time in states.items():
            for next_send, stage in successors(last):
                effort.spend(1)
                if slowest_sync + send_time + next_send >= cutoff:
                    break  # The remaining successors have even slower boundaries.

                devices, sync_time = stages[stage]
                if sync_time + send_time + next_send >= cutoff:
                    continue
                still_unused = tuple(map(sub, unused, devices))
                if min(still_unused) < 0:
                    continue

                effort.spend(4)
                state = stage, still_unused, max(slowest_sync, sync_time)
                next_states[state] = min(next_states.get(state, math.inf), send_time + next_send)
        states = next_states

    totals = (slowest_sync + send_time for (_, _, slowest_sync), send_time in states.items())
    return min(totals, default=None)


def _all_stages(sync: list[list[float]], replicas: int) -> dict[_Stage, tuple[list[int], float]]:
    """Return for every possible stage its devices in each region, and its gradient exchange time.

    A device exchanges gradients with the other devices of its stage, one after the other.
    """
    regions = range(len(sync))

    stages = {}
    for stage in combinations_with_replacement(regions, replicas):
        devices = [stage.count(region) for region in regions]
        # The sum includes the device itself, so one exchange within its region is subtracted.
        sync_time = max(
            sum(sync[region][other] for other in stage) - sync[region][region]
            for region in set(stage)
        )
        stages[stage] = devices, sync_time
    return stages
