"""The 1F1B recurrence on linear expressions: which passes and transfers each pass waits for.

The caller supplies the maximum of some times, which is the constraint `precedence` of `schedule`.
A schedule with too many passes is shortened, and the other micro-batches add its period.
"""

from collections.abc import Callable
from itertools import combinations
from typing import Any, NamedTuple

import pulp

from planner.models.heterogeneous_training.costs.recurrence import pass_order, simulate_passes
from planner.solvers.heterogeneous_training.formulation.durations import Durations


class DurationVariables(NamedTuple):
    """The variable of each duration of the passes and transfers; see `Durations`."""

    forward: list[pulp.LpVariable]
    backward: list[pulp.LpVariable]
    busy: list[pulp.LpVariable]
    delay: list[pulp.LpVariable]


class PassTimes:
    """The times of the passes of one pipeline, in the order of its schedule."""

    def __init__(
        self, durations: Durations, variables: DurationVariables, maximum: Callable[..., Any]
    ) -> None:
        self._durations = durations
        self._forward: list[Any] = variables.forward
        self._backward: list[Any] = variables.backward
        self._busy: list[Any] = variables.busy
        self._delay: list[Any] = variables.delay
        self._maximum = maximum
        self.estimate: str | None = None
        """Why the result of `ends` is not exact, if it is not."""

    def ends(self, most_passes: int) -> list[Any]:
        """Return when each stage ends its last pass."""
        batches, stages = self._durations.batches, len(self._durations.depths)
        affordable = most_passes // (2 * len(self._forward))
        if self._durations.blocks_sends:
            modelled = batches if min(batches, 3 * stages) <= affordable else 1
            ends = self._blocking_ends(modelled)
        else:
            # Interleaving takes micro-batches in rounds of one per stage.
            whole_rounds = max(affordable // stages, 1) * stages
            modelled = batches if batches <= max(affordable, stages) else whole_rounds
            ends = self._overlapping_ends(modelled)
        if modelled == batches:
            return ends
        self.estimate = (
            f"the schedule has more than {most_passes:,} passes, so {batches - modelled:,} of the "
            f"{batches:,} micro-batches only add the period of the pipeline"
        )
        period = self._period()
        return [end + (batches - modelled) * period for end in ends]

    def _load(self, stage: int) -> Any:
        """Return the time for which one micro-batch occupies a stage."""
        stages = len(self._durations.depths)
        load = pulp.lpSum(self._forward[stage::stages] + self._backward[stage::stages])
        if self._durations.blocks_sends:
            sides = slice(max(stage - 1, 0), stage + 1)
            load += pulp.lpSum(self._busy[sides] + self._delay[sides])
        return load

    def _blocking_ends(self, batches: int) -> list[Any]:
        """Return `ends` where both stages wait for a transfer; see `Iteration.simulate_blocking`.

        Only 3 p micro-batches are modelled, which is exact. In the steady state a path moves down
        the pipeline within a turn, or up by one stage per turn, and each of its cycles is one
        turn of one stage. So a longest path reaches one stage within p - 1 turns, stays there, and
        leaves at most p - 1 turns before the end: it spends all the turns in the middle there.
        """
        stages = len(self._forward)
        modelled = min(batches, 3 * stages)
        skipped = batches - modelled
        exchange = [busy + delay for busy, delay in zip(self._busy, self._delay, strict=True)]
        clock: list[Any] = [0] * stages
        for turn in range(modelled + stages - 1):
            for index in range(stages) if skipped and turn == 2 * stages else ():
                clock[index] = clock[index] + skipped * self._load(index)
            for index in range(stages):
                has_forward = turn < modelled
                has_backward = 0 <= turn - (stages - 1 - index) < modelled
                if has_forward:
                    clock[index] = clock[index] + self._forward[index]
                if index < stages - 1 and (has_forward or has_backward):
                    clock[index] = clock[index + 1] = (
                        self._maximum(*clock[index : index + 2]) + exchange[index]
                    )
                if has_backward:
                    clock[index] = clock[index] + self._backward[index]
        return clock

    def _overlapping_ends(self, batches: int) -> list[Any]:
        """Return `ends` where transfers overlap with passes, by the searches' recurrence."""
        depths = self._durations.depths
        tables = [self._forward + self._backward[::-1]]
        tables += [[*each, 0, *each[::-1], 0] for each in (self._busy, self._delay)]
        order = pass_order(depths, len(self._forward) // len(depths), batches)
        return simulate_passes(tables, order, len(depths), self._maximum, may_outlast=_may_outlast)

    def _period(self) -> Any:
        """Return the time per micro-batch of the slowest stage, boundary or run of stages."""
        depths = self._durations.depths
        stages = len(depths)
        loads = [self._load(index) for index in range(stages)]
        limits = loads + [pulp.lpSum(self._busy[index::stages]) for index in range(stages)]
        if len(self._forward) == stages and not self._durations.blocks_sends:
            for first, last in combinations(range(stages), 2):
                transfers = pulp.lpSum(self._busy[first:last] + self._delay[first:last])
                round_trip = pulp.lpSum(loads[first : last + 1]) + 2 * transfers
                limits.append(round_trip / (depths[first] - depths[last] + 1))
        return self._maximum(*limits)


def _may_outlast(transfer: Any, work: pulp.LpVariable) -> bool:
    """Return whether a transfer, a variable or 0, takes longer than a pass in some solution."""
    return isinstance(transfer, pulp.LpVariable) and transfer.upBound > work.lowBound
