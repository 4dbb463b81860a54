"""The iteration time of 1F1B as the objective of an integer program.

The order of the passes on each stage is fixed, so the time is a longest path: a variable for the
start of each pass is at least the end of both things that it waits for.
"""

import math
from collections.abc import Sequence
from itertools import combinations, count
from typing import Any, NamedTuple

import pulp

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.recurrence import pass_order, simulate_passes


class Detail(NamedTuple):
    """The sizes up to which a program is exact."""

    passes: int
    """Passes with a start time; each further micro-batch adds the period of the pipeline."""
    contents: int
    """Ways to fill the stages with unequal layers; with more, every layer counts as the mean."""


FULL = Detail(passes=8_000, contents=5_000)
QUICK = Detail(passes=200, contents=200)
"""For the method `ilp`, which solves dozens of programs and simulates each plan."""


class Duration(NamedTuple):
    """The seconds of some alternatives, and the binaries of which exactly one is set."""

    seconds: Sequence[float] | FloatArray
    binaries: Sequence[Any] = (1,)


class Pipeline(NamedTuple):
    """What a schedule depends on. Chunks are in the model's order, chunk c on stage c mod p."""

    forward: list[Duration]
    backward: list[Duration]
    """Of each chunk, for one micro-batch."""
    busy: list[Duration]
    delay: list[Duration]
    """Of the boundary after each chunk but the last; see `Boundary`."""
    closing: list[Duration]
    """Gradient synchronisation and update of each stage."""
    depths: tuple[int, ...]
    """Forward passes of each stage before its first backward pass."""
    batches: int
    blocks_sends: bool


class Schedule:
    """Makes the iteration time the objective of a problem, in units of `unit` seconds."""

    def __init__(self, problem: pulp.LpProblem, pipeline: Pipeline, detail: Detail) -> None:
        self._problem, self._pipeline = problem, pipeline
        self._numbers = count()
        # No plan takes less, so a solver's absolute tolerances are at most relative ones.
        self.unit = float(max(min(each.seconds, default=0) for each in pipeline.forward) or 1)
        self.estimate: str | None = None
        """Why the objective is not exactly the iteration time, if it is not."""
        self._forward = self._variables("forward", pipeline.forward)
        self._backward = self._variables("backward", pipeline.backward)
        self._busy = self._variables("transfer", pipeline.busy)
        self._delay = self._variables("delay", pipeline.delay)
        ends = self._ends(detail.passes)
        self._time = problem.add_variable("scaled_time", 0)
        for stage, closing in enumerate(self._variables("closing", pipeline.closing)):
            problem += self._time >= ends[stage] + closing, f"finish_{stage}"
        problem += self._time

    def limit(self, seconds: float) -> None:
        """Exclude the solutions that take longer, which a search has no use for.

        An estimate may be too high, so it is not limited.
        """
        if math.isfinite(seconds) and not self.estimate:
            self._time.upBound = seconds / self.unit

    def _variables(self, name: str, durations: list[Duration]) -> list[Any]:
        """Return a variable for each duration, so that the rows of the passes stay short."""
        variables = []
        for index, (seconds, binaries) in enumerate(durations):
            units = [float(each) / self.unit for each in seconds]
            limits = min(units, default=0), max(units, default=0)
            variables.append(self._problem.add_variable(f"{name}({index})", *limits))
            chosen = pulp.lpDot(units, binaries)
            self._problem += variables[-1] == chosen, f"duration_{name}_{index}"
        return variables

    def _maximum(self, *times: Any) -> Any:
        """Return a new variable that is at least each of some times."""
        start = self._problem.add_variable(f"start({next(self._numbers)})", 0)
        for index, time in enumerate(times):
            self._problem += start >= time, f"precedence_{start.name}_{index}"
        return start

    def _ends(self, most_passes: int) -> list[Any]:
        """Return when each stage ends its last pass."""
        batches, stages = self._pipeline.batches, len(self._pipeline.depths)
        affordable = most_passes // (2 * len(self._forward))
        if self._pipeline.blocks_sends:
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
        stages = len(self._pipeline.depths)
        load = pulp.lpSum(self._forward[stage::stages] + self._backward[stage::stages])
        if self._pipeline.blocks_sends:
            sides = slice(max(stage - 1, 0), stage + 1)
            load += pulp.lpSum(self._busy[sides] + self._delay[sides])
        return load

    def _blocking_ends(self, batches: int) -> list[Any]:
        """Return `_ends` where both stages wait for a transfer; see `Iteration.simulate_blocking`.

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
        """Return `_ends` where transfers overlap with passes, by the searches' recurrence."""
        depths = self._pipeline.depths
        tables = [self._forward + self._backward[::-1]]
        tables += [[*each, 0, *each[::-1], 0] for each in (self._busy, self._delay)]
        order = pass_order(depths, len(self._forward) // len(depths), batches)
        return simulate_passes(tables, order, len(depths), self._maximum, may_outlast=_may_outlast)

    def _period(self) -> Any:
        """Return the time per micro-batch of the slowest stage, boundary or run of stages."""
        depths = self._pipeline.depths
        stages = len(depths)
        loads = [self._load(index) for index in range(stages)]
        limits = loads + [pulp.lpSum(self._busy[index::stages]) for index in range(stages)]
        if len(self._forward) == stages and not self._pipeline.blocks_sends:
            for first, last in combinations(range(stages), 2):
                transfers = pulp.lpSum(self._busy[first:last] + self._delay[first:last])
                round_trip = pulp.lpSum(loads[first : last + 1]) + 2 * transfers
                limits.append(round_trip / (depths[first] - depths[last] + 1))
        return self._maximum(*limits)


def _may_outlast(transfer: Any, work: pulp.LpVariable) -> bool:
    """Return whether a transfer, a variable or 0, takes longer than a pass in some solution."""
    return isinstance(transfer, pulp.LpVariable) and transfer.upBound > work.lowBound
