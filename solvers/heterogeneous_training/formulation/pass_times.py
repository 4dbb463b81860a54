"""The 1F1B recurrence on linear expressions: when each stage of a pipeline ends its last pass.

A pass starts when its stage is free and its input has arrived. This module runs that recurrence
with PuLP expressions in place of numbers. Where it needs the later of two times, it calls the
caller's `maximum`, which adds a variable that is at least both (`precedence` in `schedule`).

A schedule with too many passes is modelled for fewer micro-batches. Each omitted micro-batch then
adds the *period* of the pipeline: the time per micro-batch in the steady state.

The pipeline has p stages, and chunk c of the model's layers runs on stage c mod p. A transfer
occupies its link for `busy`, and arrives after a further `delay`.

The *depth* of a stage is the number of forward passes that it makes before its first backward pass.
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

    def ends(self, max_passes: int) -> list[Any]:
        """Return when each stage ends its last pass, modelling about `max_passes` at most."""
        batches = self._durations.batches
        stages = len(self._durations.depths)
        max_batches = max_passes // (2 * len(self._forward))

        modelled = batches
        if self._durations.blocks_sends:
            # `_blocking_ends` is exact from at most 3 p micro-batches. If even those are too many,
            # a single one is modelled.
            if min(batches, 3 * stages) > max_batches:
                modelled = 1
            ends = self._blocking_ends(modelled)
        else:
            if batches > max(max_batches, stages):
                # Interleaving takes micro-batches in rounds of one per stage.
                modelled = max(max_batches // stages, 1) * stages
            ends = self._overlapping_ends(modelled)

        if modelled == batches:
            return ends

        self.estimate = (
            f"the schedule has more than {max_passes:,} passes, so {batches - modelled:,} of the "
            f"{batches:,} micro-batches only add the period of the pipeline"
        )
        period = self._period()
        return [end + (batches - modelled) * period for end in ends]

    def _load(self, stage: int) -> Any:
        """Return the time for which one micro-batch occupies a stage."""
        stages = len(self._durations.depths)
        load = pulp.lpSum(self._forward[stage::stages] + self._backward[stage::stages])
        if self._durations.blocks_sends:
            adjacent = slice(max(stage - 1, 0), stage + 1)  # The boundaries before and after it.
            load += pulp.lpSum(self._busy[adjacent] + self._delay[adjacent])
        return load

    def _blocking_ends(self, batches: int) -> list[Any]:
        """Return `ends` where both stages wait for a transfer; see `Iteration.simulate_blocking`.

        The schedule proceeds in turns. In each, a stage makes a forward pass, exchanges with the
        next stage, and makes a backward pass. At most 3 p micro-batches are modelled in this way.
        The others are inserted in the middle of the schedule, before turn 2 p: each adds the load
        of a stage (its time per micro-batch) to that stage's clock.

        This is exact. In the steady state, a critical path can move down the pipeline within a
        turn, or up by one stage per turn. So a longest path reaches its bottleneck stage within
        p - 1 turns, leaves it at most p - 1 turns before the end, and stays there in between.
        """
        stages = len(self._forward)
        modelled = min(batches, 3 * stages)
        skipped = batches - modelled
        exchange = [busy + delay for busy, delay in zip(self._busy, self._delay, strict=True)]

        clock: list[Any] = [0] * stages  # When each stage is next free.
        for turn in range(modelled + stages - 1):
            if skipped and turn == 2 * stages:
                for stage in range(stages):
                    clock[stage] = clock[stage] + skipped * self._load(stage)

            for stage in range(stages):
                later_stages = stages - 1 - stage
                has_forward = turn < modelled
                has_backward = 0 <= turn - later_stages < modelled

                if has_forward:
                    clock[stage] = clock[stage] + self._forward[stage]
                if later_stages and (has_forward or has_backward):
                    both_ready = self._maximum(clock[stage], clock[stage + 1])
                    clock[stage] = clock[stage + 1] = both_ready + exchange[stage]
                if has_backward:
                    clock[stage] = clock[stage] + self._backward[stage]
        return clock

    def _overlapping_ends(self, batches: int) -> list[Any]:
        """Return `ends` where transfers overlap with passes, by the searches' recurrence."""
        # A micro-batch makes the forward passes, then the backward passes in reverse. No transfer
        # follows the last pass of either direction.
        work = self._forward + self._backward[::-1]
        busy = [*self._busy, 0, *self._busy[::-1], 0]
        delay = [*self._delay, 0, *self._delay[::-1], 0]

        depths = self._durations.depths
        stages = len(depths)
        order = pass_order(depths, len(self._forward) // stages, batches)
        return simulate_passes(
            [work, busy, delay], order, stages, self._maximum, may_outlast=_may_outlast
        )

    def _period(self) -> Any:
        """Return the time per micro-batch of the slowest stage, boundary or range of stages."""
        depths = self._durations.depths
        stages = len(depths)
        loads = [self._load(stage) for stage in range(stages)]
        link_loads = [pulp.lpSum(self._busy[stage::stages]) for stage in range(stages)]
        limits = loads + link_loads

        is_interleaved = len(self._forward) != stages
        if not is_interleaved and not self._durations.blocks_sends:
            # A micro-batch goes from stage `first` to stage `last` and back. The warm-up depths
            # allow only `in_flight` of them on that way, so period >= round trip / in flight.
            for first, last in combinations(range(stages), 2):
                transfers = pulp.lpSum(self._busy[first:last] + self._delay[first:last])
                round_trip = pulp.lpSum(loads[first : last + 1]) + 2 * transfers
                in_flight = depths[first] - depths[last] + 1
                limits.append(round_trip / in_flight)
        return self._maximum(*limits)


def _may_outlast(transfer: Any, work: pulp.LpVariable) -> bool:
    """Return whether a transfer, a variable or 0, takes longer than a pass in some solution.

    Only then can a transfer have to wait for its link, which needs further variables.
    """
    return isinstance(transfer, pulp.LpVariable) and transfer.upBound > work.lowBound
