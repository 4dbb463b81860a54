"""The 1F1B recurrence on linear expressions: when each stage of a pipeline ends its last pass.

A pass starts when its stage is free and its input has arrived. This module runs that recurrence
with PuLP expressions in place of numbers. Where it needs the later of two times, it calls the
caller's `maximum`, which adds a variable that is at least both.

The pipeline has p stages, and chunk c of the model's layers runs on stage c mod p. Either both
stages wait for a transfer (it *blocks*), or it overlaps with their passes.
"""

from collections.abc import Callable
from itertools import combinations
from typing import Any, NamedTuple

from planner.models.heterogeneous_training.costs.recurrence import pass_order, simulate_passes
from planner.solvers.engines.pulp_model import Variable, pulp
from planner.solvers.heterogeneous_training.formulation.durations import Durations


class DurationVariables(NamedTuple):
    """The durations for one micro-batch, as variables.

    `forward` and `backward` have one entry per chunk. `link_time` and `delay` have one per
    boundary, where boundary c lies between the chunks c and c + 1.
    """

    forward: list[Variable]
    backward: list[Variable]
    link_time: list[Variable]
    delay: list[Variable]


class PassTimes:
    """The times of the passes of one pipeline, in the order of its schedule.

    `durations` describes the schedule: its number of micro-batches (`batches`), whether transfers
    block, and the `depths`. A stage's *depth* is its forward passes before its first backward pass.
    """

    def __init__(
        self, durations: Durations, variables: DurationVariables, maximum: Callable[..., Any]
    ) -> None:
        self._durations = durations
        self._forward: list[Any] = variables.forward
        self._backward: list[Any] = variables.backward
        self._link_time: list[Any] = variables.link_time
        self._delay: list[Any] = variables.delay
        self._maximum = maximum
        self._stages = len(durations.depths)
        self._chunks = len(variables.forward)  # Of all stages together.
        self.estimate: str | None = None
        """Why the result of `ends` is not exact, if it is not."""

    def ends(self, max_passes: int) -> list[Any]:
        """Return when each stage ends its last pass, modelling about `max_passes` at most.

        A longer schedule is estimated from a shorter one. Each omitted micro-batch then adds the
        *period* of the pipeline: the time per micro-batch in the steady state.
        """
        batches = self._durations.batches
        max_batches = max_passes // (2 * self._chunks)  # Each chunk has two passes.
        if self._durations.blocks_sends:
            kept_batches = self._kept_if_blocking(max_batches)
            ends = self._blocking_ends(kept_batches)
        else:
            kept_batches = self._kept_if_overlapping(max_batches)
            ends = self._overlapping_ends(kept_batches)

        omitted_batches = batches - kept_batches
        if not omitted_batches:
            return ends

        self.estimate = (
            f"the schedule has more than {max_passes:,} passes, so {omitted_batches:,} of the "
            f"{batches:,} micro-batches only add the period of the pipeline"
        )
        period = self._period()
        return [end + omitted_batches * period for end in ends]

    def _kept_if_blocking(self, max_batches: int) -> int:
        """Return all micro-batches if `_blocking_ends` can afford them, and otherwise just one."""
        batches = self._durations.batches
        return batches if self._simulated_batches(batches) <= max_batches else 1

    def _kept_if_overlapping(self, max_batches: int) -> int:
        """Return all micro-batches if they fit, and otherwise the full rounds that do.

        An interleaved schedule, with several chunks per stage, takes micro-batches in rounds of p.
        The first round is always kept.
        """
        batches = self._durations.batches
        if batches <= max(max_batches, self._stages):
            return batches
        rounds = max(max_batches // self._stages, 1)
        return rounds * self._stages

    def _load(self, stage: int) -> Any:
        """Return the time for which one micro-batch occupies a stage."""
        stages = self._stages
        load = pulp.lpSum(self._forward[stage::stages] + self._backward[stage::stages])
        if self._durations.blocks_sends:
            adjacent = slice(max(stage - 1, 0), stage + 1)  # The boundaries before and after it.
            load += pulp.lpSum(self._link_time[adjacent] + self._delay[adjacent])
        return load

    def _blocking_ends(self, batches: int) -> list[Any]:
        """Return the exact `ends` of plain 1F1B, with one chunk per stage, if transfers block.

        The schedule proceeds in turns. In each, a stage makes a forward pass, exchanges with the
        next stage, and makes a backward pass. A long schedule is fast-forwarded in its middle.
        """
        stages = self._stages
        simulated = self._simulated_batches(batches)
        fast_forwarded = batches - simulated
        # `exchange[stage]` is the time of the transfers between a stage and the next.
        exchange = [
            link_time + delay for link_time, delay in zip(self._link_time, self._delay, strict=True)
        ]

        clock: list[Any] = [0] * stages  # When each stage is next free.
        for turn in range(simulated + stages - 1):
            if fast_forwarded and turn == 2 * stages:
                for stage in range(stages):
                    clock[stage] = clock[stage] + fast_forwarded * self._load(stage)

            for stage in range(stages):
                # The last stage starts its backward passes in turn 0, and each earlier stage one
                # turn later than its successor.
                later_stages = stages - 1 - stage
                has_forward = turn < simulated
                has_backward = 0 <= turn - later_stages < simulated

                if has_forward:
                    clock[stage] = clock[stage] + self._forward[stage]
                if later_stages and (has_forward or has_backward):
                    both_ready = self._maximum(clock[stage], clock[stage + 1])
                    clock[stage] = clock[stage + 1] = both_ready + exchange[stage]
                if has_backward:
                    clock[stage] = clock[stage] + self._backward[stage]
        return clock

    def _simulated_batches(self, batches: int) -> int:
        """Return how many micro-batches `_blocking_ends` has to simulate pass by pass.

        3 p are enough for an exact result:

        1. The first p turns fill the pipeline, so that every stage then makes both passes.
        2. A critical path can move down the pipeline within a turn, or up by one stage per turn.
           So within p more turns it reaches its bottleneck, the stage on it with the most `_load`.
        3. Likewise, it need not leave the bottleneck until the last p turns with a forward pass.
        4. It is thus at the bottleneck at turn 2 p, where each further micro-batch adds one load.

        For 100 micro-batches on 4 stages, 12 are simulated, and before turn 8 the clock of every
        stage is advanced by 88 times its load.
        """
        return min(batches, 3 * self._stages)

    def _overlapping_ends(self, batches: int) -> list[Any]:
        """Return `ends` if transfers overlap with passes."""
        # List the passes of one micro-batch in order, each with the transfer that follows it. With
        # three chunks they are F0 F1 F2 B2 B1 B0, and F2 and B0 send nothing.
        work = self._forward + self._backward[::-1]
        link_time = [*self._link_time, 0, *self._link_time[::-1], 0]
        delay = [*self._delay, 0, *self._delay[::-1], 0]

        chunks_per_stage = self._chunks // self._stages
        # `order` lists the passes of all micro-batches in an order in which they can run, each by
        # its position in `work`. `simulate_passes` applies the recurrence to them.
        order = pass_order(self._durations.depths, chunks_per_stage, batches)
        return simulate_passes(
            [work, link_time, delay], order, self._stages, self._maximum, may_outlast=_may_outlast
        )

    def _period(self) -> Any:
        """Return the time per micro-batch of the slowest stage, boundary or range of stages."""
        stages = self._stages
        loads = [self._load(stage) for stage in range(stages)]
        link_loads = [pulp.lpSum(self._link_time[stage::stages]) for stage in range(stages)]
        limits = loads + link_loads

        is_interleaved = self._chunks != stages
        if not is_interleaved and not self._durations.blocks_sends:
            # A micro-batch goes from stage `first` to stage `last` and back. A stage's forward
            # passes are at most its depth ahead of its backward passes, which allows only
            # `in_flight` micro-batches on that way. So period >= round trip / in flight.
            depths = self._durations.depths
            for first, last in combinations(range(stages), 2):
                transfers = pulp.lpSum(self._link_time[first:last] + self._delay[first:last])
                round_trip = pulp.lpSum(loads[first : last + 1]) + 2 * transfers
                in_flight = depths[first] - depths[last] + 1
                limits.append(round_trip / in_flight)
        return self._maximum(*limits)


def _may_outlast(transfer: Any, work: Variable) -> bool:
    """Return whether a transfer, a variable or 0, takes longer than a pass in some solution.

    Only then can a transfer have to wait for its link, which needs further variables.
    """
    return isinstance(transfer, Variable) and transfer.upBound > work.lowBound
