"""Critical-path lower bounds on the iteration time of partial pipelines.

Any *chain* of dependent passes and transfers in the schedule is a lower bound. For example, a stage
that needs the time a for each of m micro-batches is busy for m a, after the first has reached it.

The first stages of a pipeline, its *prefix*, are summarised by the lengths of a few chains, in an
array `prefix` of the shape `[chain, prefix]`. `append_stage` and `append_boundary` extend prefixes,
and `bound` combines them with the remaining stages, the *suffix*. Every bound increases with each
length, so the minima of the lengths over several prefixes bound all of them.

There is a class for each of three schedules: 1F1B with overlapping sends, 1F1B with blocking sends,
and Sailor's closed form.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.recurrence import finish_times, usual_depth
from planner.models.heterogeneous_training.proofs.profiles.contiguous.tables import (
    Candidates,
    Edges,
    StageCostTables,
)
from planner.models.heterogeneous_training.simulation import sailor

ROUND_TRIP, _FORWARD_ONLY, _ONE_TRIP, _TWO_TRIPS, _FIRST_RUN = range(5)
_BLOCKING = -1
"""The rows of `prefix` under 1F1B; see `OverlappingPaths` and `BlockingPaths`."""
_LOAD_SUM, _WITH_PEAK, _CLOSING, _LAST_LOAD = range(4)
"""The rows of `prefix` under Sailor's formula; see `SailorPaths`."""

_SPAN = 0
"""The row of a suffix's `spans` that ends at its first stage's last pass; see `bound`."""

_SIMULATION_OVERHEAD = 600
"""The fixed effort of one simulation, as a number of simulated plans."""


class Suffixes(NamedTuple):
    """The last stages of many plans as `[stage, plan]`, with the boundary after each."""

    stages: Candidates
    busy: FloatArray
    """The seconds for which a transfer occupies the link."""
    delay: FloatArray
    """The further seconds until it arrives."""


def _count_short_trips(
    batches: int, in_flight: IntArray, batches_per_trip: IntArray
) -> tuple[IntArray, IntArray]:
    """Return the short trips N and the leftover micro-batches L of a *steady-state chain*.

    Take a stage that needs the time a for each of m `batches`, and holds w < m of them `in_flight`.
    From its first pass to its last, the chain has three sections:

    1. The first micro-batch makes a *full trip* R, to the end of the pipeline and back. Only then
       can the stage start micro-batch w + 1.
    2. The chain advances by m - w - 1 micro-batches to the last one. A *short trip* C follows a
       micro-batch to a later stage that holds w' in flight, and returns with that stage's next
       backward pass. It advances q = w - w' + 1 `batches_per_trip`. After N such trips, the
       leftover L < q micro-batches take the time a each.
    3. The last micro-batch makes a full trip R.

    The length of the chain is 2 R + N C + L a. For example, with m = 10, w = 4 and short trips to
    the next stage, q is 2. The 5 micro-batches of section 2 then give N = 2 and L = 1.
    """
    short_trips, leftover_batches = np.divmod(batches - in_flight - 1, batches_per_trip)
    return short_trips, leftover_batches


_FULL_TRIPS = 2
"""The full trips of a steady-state chain."""

_RUNS = [(1, 2), (1, 3), (2, 3), (1, 4), (2, 4), (3, 4)]
"""A *run* is the consecutive stages that a short trip passes. A prefix tracks the runs of 2 to 4
stages that begin in it and end after it, as pairs (stages in the prefix, length). For example,
(1, 3) is the prefix's last stage and the two stages after it."""


def _distinct_pairs(a: IntArray, b: IntArray) -> tuple[list[tuple[int, int]], IntArray]:
    """Return the distinct pairs of `a[i]` and `b[i]`, and for each i the index of its pair."""
    packed, inverse = np.unique(a << 32 | b, return_inverse=True)  # `a` is the upper 32 bits.
    return [divmod(number, 1 << 32) for number in packed.tolist()], inverse


class OverlappingPaths:
    """Bounds and exact times under 1F1B, where transfers overlap with compute.

    A stage *closes* with its gradient synchronisation and optimizer step. The rows of `prefix` are
    the lengths of these chains, as far as they lie in the prefix:

    - `ROUND_TRIP`: one micro-batch forward and back, and then the closing of the first stage.
    - `_FORWARD_ONLY`: one micro-batch forward.
    - `_ONE_TRIP`, `_TWO_TRIPS`: the longest chain from the first to the last pass of some stage
      that makes one full trip, or two.
    - From `_FIRST_RUN` on: the steady-state chain whose short trips pass each of `_RUNS`.

    With interleaving, a stage's layers form several *chunks*, and only the first two rows are used.
    The others stay at minus infinity.
    """

    empty_prefix = (0.0, 0.0) + (-np.inf,) * (2 + len(_RUNS))
    """The path lengths of the empty prefix."""

    def __init__(self, tables: StageCostTables) -> None:
        self.tables = tables
        self.batches = tables.batches
        self.stage_count = tables.config.stages
        self.chunks = tables.config.interleave

        self._run_trips, self._leftover_batches = self._count_run_trips()

    def _count_run_trips(self) -> tuple[IntArray, IntArray]:
        """Return the trips N + 2 through each run, and its L, as `[last stage of the prefix, run]`.

        The number of trips is 0 where the micro-batches are too few for a steady-state chain.
        """
        in_prefix, length = np.array(_RUNS).T
        first_stage = np.arange(self.stage_count)[:, None] - in_prefix + 1

        # Each stage holds one micro-batch fewer than the one before it, so q is the length of
        # the run. Extra warm-up raises w and q; assuming the most keeps the chain a lower bound.
        extra_warmup = self.tables.max_extra_warmup
        in_flight = self.stage_count - first_stage + extra_warmup
        short_trips, leftover = _count_short_trips(self.batches, in_flight, length + extra_warmup)
        return np.where(self.batches > in_flight, short_trips + _FULL_TRIPS, 0), leftover

    def append_stage(
        self, stage: int, prefix: FloatArray, candidates: Candidates
    ) -> tuple[FloatArray, FloatArray]:
        """Append a candidate for `stage` to each prefix; return the bounds and the new prefixes.

        A candidate's `work` is the time of both passes of a micro-batch. Its `lead` is the part of
        that which later stages wait for: that of its first chunk.
        """
        work = candidates.work
        closing = candidates.sync + candidates.update

        # `ROUND_TRIP` includes the closing of the first stage, so at stage 0 it starts with that.
        upstream_trip = prefix[ROUND_TRIP] if stage > 0 else closing

        extended = np.full_like(prefix, -np.inf)
        extended[ROUND_TRIP] = upstream_trip + candidates.lead
        extended[_FORWARD_ONLY] = prefix[_FORWARD_ONLY] + candidates.lead_forward

        # After all passes of this stage, a chain ends with the first stage's closing or its own.
        before_and_after = np.maximum(upstream_trip, prefix[_FORWARD_ONLY] + closing)
        all_passes = before_and_after + self.batches * work
        if self.chunks > 1:
            return all_passes, extended

        # Either an earlier stage's full trips pass through this one, or the trips start here.
        one_trip, two_trips = self._start_full_trips(stage, candidates, all_passes)
        extended[_ONE_TRIP] = np.maximum(prefix[_ONE_TRIP] + work, one_trip)
        extended[_TWO_TRIPS] = np.maximum(prefix[_TWO_TRIPS] + 2 * work, two_trips)
        self._extend_runs(stage, prefix, extended, work, before_and_after)

        # The full trips also pass through all layers that are not yet assigned.
        remaining = self.tables.least_costs.remaining_work[candidates.end]
        by_trips = np.maximum(extended[_ONE_TRIP] + remaining, extended[_TWO_TRIPS] + 2 * remaining)
        return np.maximum(all_passes, by_trips), extended

    def _start_full_trips(
        self, stage: int, candidates: Candidates, all_passes: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Return the chains with one and two full trips from `stage`, without the later stages.

        The chain `all_passes` has m forward and m backward passes. Each trip bypasses some of them:

        1. While the first micro-batch is on its trip, the stage runs w - 1 other forward passes.
        2. While the last one is on its trip, the stage runs w - 1 other backward passes. This trip
           follows the first only if w < m.
        """
        in_flight = np.minimum(self.stage_count - stage + candidates.extra_warmup, self.batches)
        one_trip = all_passes - (in_flight - 1) * candidates.forward
        two_trips = all_passes - (in_flight - 1) * candidates.work
        return one_trip, np.where(in_flight < self.batches, two_trips, -np.inf)

    def _extend_runs(
        self,
        stage: int,
        prefix: FloatArray,
        extended: FloatArray,
        work: FloatArray,
        before_and_after: FloatArray,
    ) -> None:
        """Add the `work` of `stage` to the chain of each run, and store the result in `extended`.

        For example, the run over the stages 4, 5 and 6 begins in the row of (1, 3) at stage 4, and
        continues in that of (2, 3) at stage 5. It ends at stage 6. Only its two full trips go
        further, so its chain then moves to the row `_TWO_TRIPS`.
        """
        for run, (in_prefix, length) in enumerate(_RUNS):
            row = _FIRST_RUN + run
            trips = self._run_trips[stage, run]
            if in_prefix > 1:  # The run of the previous row continues with this stage.
                extended[row] = prefix[row - 1] + trips * work
            elif trips > 0:  # A run begins at this stage, which also takes the leftover.
                batches_on_stage = trips + self._leftover_batches[stage, run]
                extended[row] = before_and_after + batches_on_stage * work

            if stage > 0 and in_prefix == length - 1:  # The old prefix's run ends at this stage.
                completed = prefix[row] + self._run_trips[stage - 1, run] * work
                extended[_TWO_TRIPS] = np.maximum(extended[_TWO_TRIPS], completed)

    def boundary(self, stage: int, edges: Edges, end: IntArray) -> tuple[FloatArray, FloatArray]:
        """Return `busy` and `delay` for sending the output of the layer before `end` on `edges`."""
        size = self.tables.output(edges.source, end)
        return size * edges.busy, edges.latency + size * edges.handling

    def append_boundary(
        self, stage: int, prefix: FloatArray, busy: FloatArray, delay: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Append the boundary after `stage`; return the bounds and the new prefixes."""
        # Each trip crosses the boundary twice. The rows are `ROUND_TRIP`, `_FORWARD_ONLY`,
        # `_ONE_TRIP`, `_TWO_TRIPS`, and then the runs.
        crossings_by_row = [2, 1, 2, 4, *(2 * self._run_trips[stage])]
        extended = prefix + np.outer(crossings_by_row, busy + delay)

        # The link carries all further transfers one after the other.
        return extended[ROUND_TRIP] + (self.batches * self.chunks - 1) * busy, extended

    def bound(
        self, prefix: FloatArray, suffix: Suffixes, later_spans: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Return a bound for each suffix after its prefix, and the *spans* of the suffixes.

        The spans are two rows of times from the first pass of a suffix's first stage, its *head*:
        until the head's last pass, and until all stages of the suffix have closed. `later_spans`
        are those of the suffixes without their heads.
        """
        stages = suffix.stages  # The head has the index 0.
        transfer = suffix.busy + suffix.delay
        later_span, later_until_closed = later_spans

        # The head's span covers its own passes. It also covers the way to the next stage, that
        # stage's span, and the way back.
        via_next_stage = stages.lead[0] + 2 * transfer[0] + later_span
        span = np.maximum(self.batches * stages.work[0], via_next_stage)

        by_prefix_chains = span  # With interleaving, the prefix has no trips to complete.
        if self.chunks == 1:
            # The round trip from the head to each stage of the suffix; the last is the full trip.
            trip = (stages.work + 2 * transfer).cumsum(axis=0) - 2 * transfer
            link_bound = trip[-1] + (self.batches - 1) * suffix.busy[0]
            span = np.max([span, link_bound, self._span_by_trips(stages, trip)], axis=0)
            by_prefix_chains = self._completed_chains(prefix, trip)

        # The last stage to close is either the head or a later one.
        until_closed = np.maximum(
            span + stages.sync[0] + stages.update[0],
            stages.lead_forward[0] + transfer[0] + later_until_closed,
        )

        closed_by_first_stage = prefix[ROUND_TRIP] + span
        closed_in_suffix = prefix[_FORWARD_ONLY] + until_closed
        bounds = [by_prefix_chains, closed_by_first_stage, closed_in_suffix]
        return np.max(bounds, axis=0), np.array([span, until_closed])

    def _span_by_trips(self, stages: Candidates, trip: FloatArray) -> FloatArray:
        """Return the longest steady-state chain of each suffix's head.

        Like `trip`, the arrays are `[stage at which a trip turns, plan]`.
        """
        batches = self.batches
        backward = stages.work - stages.forward
        in_flight = np.arange(len(trip), 0, -1)[:, None] + stages.extra_warmup
        head_in_flight = in_flight[0]

        # Section 1. A stage's first backward pass also waits for the forward passes of the other
        # micro-batches in flight there. These arrive at the pace of the slowest stage so far.
        others = np.minimum(in_flight, batches) - 1
        first_trip = (trip + others * np.maximum.accumulate(stages.forward)).max(axis=0)

        # Section 2, with the short trips that make it longest.
        batches_per_trip = head_in_flight - in_flight + 1
        short_trips, leftover = _count_short_trips(batches, head_in_flight, batches_per_trip)
        steady_state = (short_trips * trip + leftover * stages.work[0]).max(axis=0)

        # Section 3 mirrors section 1, with the backward passes after a stage's last forward pass.
        last_trip = (trip + others * np.maximum.accumulate(backward)).max(axis=0)
        with_steady_state = first_trip + last_trip + steady_state

        # If all micro-batches are in flight at once, a chain makes only one of the two trips.
        with_one_trip = np.maximum(
            first_trip + others[0] * backward[0], last_trip + others[0] * stages.forward[0]
        )
        return np.asarray(np.where(batches > head_in_flight, with_steady_state, with_one_trip))

    def _completed_chains(self, prefix: FloatArray, trip: FloatArray) -> FloatArray:
        """Return the longest chain of each prefix, now that its trips into the suffix are known."""
        full_trip = trip[-1]
        longest = np.maximum(prefix[_ONE_TRIP] + full_trip, prefix[_TWO_TRIPS] + 2 * full_trip)

        prefix_stages = self.stage_count - len(trip)
        if prefix_stages == 0:
            return np.asarray(longest)

        for run, (in_prefix, length) in enumerate(_RUNS):
            in_suffix = length - in_prefix
            if in_suffix <= len(trip):
                # The short trips turn at the run's last stage.
                short_trips = self._run_trips[prefix_stages - 1, run] - _FULL_TRIPS
                with_short_trips = prefix[_FIRST_RUN + run] + short_trips * trip[in_suffix - 1]
                longest = np.maximum(longest, with_short_trips + _FULL_TRIPS * full_trip)
        return np.asarray(longest)

    def steps(self, plans: int, schedules: int) -> float:
        """Estimate the effort of `times` for `plans` plans with `schedules` different warm-ups."""
        # Each warm-up needs its own simulation.
        passes = 2 * self.stage_count * self.chunks * self.batches
        return passes * (plans + _SIMULATION_OVERHEAD * schedules)

    def times(self, plans: Suffixes, tick: Callable[[], None]) -> FloatArray:
        """Return the iteration time of complete plans, by simulation."""
        stages = plans.stages
        if self.chunks == 1:
            forward = stages.forward
            backward = stages.work - stages.forward
            busy = plans.busy[:-1]
            delay = plans.delay[:-1]
        else:
            forward, backward = self._chunk_passes(stages)
            busy, delay = self._chunk_boundaries(plans)

        # Plans with the same warm-up have the same order of passes, and are simulated together.
        usual_depths = usual_depth(np.arange(self.stage_count), self.stage_count, self.chunks)
        pass_ends = np.empty_like(stages.work)
        remaining = np.arange(stages.work.shape[1])
        while len(remaining):
            warmup = stages.extra_warmup[:, remaining[0]]
            has_same_warmup = (stages.extra_warmup[:, remaining] == warmup[:, None]).all(axis=0)
            group = remaining[has_same_warmup]
            remaining = remaining[~has_same_warmup]

            pass_ends[:, group] = finish_times(
                forward[:, group],
                backward[:, group],
                busy[:, group],
                delay[:, group],
                tuple((usual_depths + warmup).tolist()),
                self.batches,
                tick,
                blocking=self.tables.view.blocks_sends(self.chunks),
            )
        return np.asarray((pass_ends + stages.sync + stages.update).max(axis=0))

    def _chunk_passes(self, stages: Candidates) -> tuple[FloatArray, FloatArray]:
        """Return the forward and backward times of interleaved plans, as `[chunk, plan]`."""
        # A stage divides its layers evenly among its chunks, with the larger chunks first.
        chunks = self.chunks
        layers = stages.end - stages.start
        sizes = np.vstack([(layers + chunks - 1 - turn) // chunks for turn in range(chunks)])
        end = sizes.cumsum(axis=0)

        recompute = np.tile(stages.recompute, (chunks, 1))
        kind = np.tile(self.tables.placements.kind[stages.state], (chunks, 1))
        forward, backward, *_ = self.tables.seconds(recompute, kind, end - sizes, end)
        return forward, backward

    def _chunk_boundaries(self, plans: Suffixes) -> tuple[FloatArray, FloatArray]:
        """Return `busy` and `delay` after each chunk but the last, as `[chunk, plan]`."""
        stages = plans.stages

        # With interleaving, the last stage also sends to the first. A `state` identifies the GPUs
        # of a stage, and each distinct pair of states is priced once.
        pairs, pair_of_plan = _distinct_pairs(stages.state[-1], stages.state[0])
        rows = np.array([(*pair, *self.tables.placements.send(*pair)) for pair in pairs])
        edges = Edges.from_rows(rows[pair_of_plan])
        busy_back, delay_back = self.boundary(self.stage_count - 1, edges, stages.end[-1])

        busy = np.vstack([plans.busy[:-1], busy_back] * self.chunks)
        delay = np.vstack([plans.delay[:-1], delay_back] * self.chunks)
        return busy[:-1], delay[:-1]


class BlockingPaths(OverlappingPaths):
    """Bounds and exact times under 1F1B, where both stages wait for every transfer between them.

    From its first pass to its last, a stage then also makes m exchanges with the next stage, and
    m - 1 with the previous one. The row `_BLOCKING` of `prefix` is the chain through all of these
    on the latest stage, as far as they are known.
    """

    empty_prefix = (*OverlappingPaths.empty_prefix, 0.0)

    def append_stage(
        self, stage: int, prefix: FloatArray, candidates: Candidates
    ) -> tuple[FloatArray, FloatArray]:
        """Extend the prefixes as `OverlappingPaths` does, and add the passes to `_BLOCKING`."""
        bound, extended = super().append_stage(stage, prefix, candidates)

        # The chain ends with the closing of the first stage, which is therefore added at stage 0.
        before_passes = prefix[_BLOCKING] if stage > 0 else candidates.sync + candidates.update
        extended[_BLOCKING] = before_passes + self.batches * candidates.work
        return np.maximum(bound, extended[_BLOCKING]), extended

    def append_boundary(
        self, stage: int, prefix: FloatArray, busy: FloatArray, delay: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Complete the chain `_BLOCKING` of this stage, and begin that of the next."""
        bound, extended = super().append_boundary(stage, prefix[:_BLOCKING], busy, delay)

        exchange = busy + delay
        bound = np.maximum(bound, prefix[_BLOCKING] + self.batches * exchange)
        next_chain = extended[ROUND_TRIP] + (self.batches - 1) * exchange
        return bound, np.vstack([extended, next_chain])

    def bound(
        self, prefix: FloatArray, suffix: Suffixes, later_spans: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Raise the bounds and spans of `OverlappingPaths` by the exchanges of each stage."""
        bound, spans = super().bound(prefix, suffix, later_spans)
        work = suffix.stages.work
        exchange = suffix.busy + suffix.delay

        # These arrays are `[stage, plan]`. A stage is `occupied` by its passes and its m exchanges
        # with the next stage.
        occupied = self.batches * (work + exchange)

        # A chain from the head through a later stage has three terms: the round trip to that
        # stage, its further m - 1 exchanges with the stage before it, and the time it is occupied.
        to_next_stage = (work + 2 * exchange).cumsum(axis=0) + (self.batches - 1) * exchange
        via_later_stage = (to_next_stage[:-1] + occupied[1:]).max(axis=0, initial=0)

        spans[_SPAN] = np.max([spans[_SPAN], occupied[0], via_later_stage], axis=0)
        bounds = [bound, prefix[_BLOCKING] + occupied[0], prefix[ROUND_TRIP] + via_later_stage]
        return np.max(bounds, axis=0), spans


class SailorPaths(OverlappingPaths):
    """Bounds and exact times under Sailor's closed form.

    The *load* of a stage is its compute and its sends for one micro-batch. An iteration takes the
    sum of the loads, m - 1 times the largest load, and the longest synchronisation and update.
    Here `busy` is the load that a boundary adds to the stage before it, and `delay` the load that
    it adds to the next stage. The rows of `prefix` are:

    - `_LOAD_SUM`: the sum of the loads.
    - `_WITH_PEAK`: that sum plus m - 1 times the largest load.
    - `_CLOSING`: the longest closing time.
    - `_LAST_LOAD`: the load of the latest stage, as far as it is known.
    """

    empty_prefix = (0.0,) * 4

    def append_stage(
        self, stage: int, prefix: FloatArray, candidates: Candidates
    ) -> tuple[FloatArray, FloatArray]:
        """Append a candidate for `stage` to each prefix; return the bounds and the new prefixes."""
        extended = self._add_load(prefix, candidates.work)
        extended[_CLOSING] = np.maximum(extended[_CLOSING], candidates.sync + candidates.update)

        remaining = self.tables.least_costs.remaining_work[candidates.end]
        return extended[_WITH_PEAK] + extended[_CLOSING] + remaining, extended

    def boundary(self, stage: int, edges: Edges, end: IntArray) -> tuple[FloatArray, FloatArray]:
        """Return the loads that a boundary at layer `end` adds to `stage` and to the next stage."""
        pairs, pair_of_edge = _distinct_pairs(edges.source, edges.target)
        sends = np.array([self._sends(source, target) for source, target in pairs])
        sends = sends.reshape(len(pairs), 2, self.tables.view.layers + 1)

        # Sailor sizes the send back by the output of the next stage's first layer.
        forward_send = sends[pair_of_edge, 0, end]
        backward_send = sends[pair_of_edge, 1, end + 1]

        # Sailor charges a send once per micro-batch, but may charge it twice at an end of the
        # pipeline. `send_counts` has these factors for a stage's sends forward and back.
        forward_count, _ = sailor.send_counts(stage, self.stage_count)
        _, backward_count = sailor.send_counts(stage + 1, self.stage_count)
        return forward_send * forward_count, backward_send * backward_count

    def append_boundary(
        self, stage: int, prefix: FloatArray, busy: FloatArray, delay: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Complete the load of `stage` with `busy`, and begin the next stage's with `delay`."""
        extended = self._add_load(prefix, busy)
        bound = extended[_WITH_PEAK] + extended[_CLOSING]

        extended[_LAST_LOAD] = 0.0
        return bound, self._add_load(extended, delay)

    def bound(
        self, prefix: FloatArray, suffix: Suffixes, later_spans: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Return the closed form for each suffix after its prefix; spans are not used."""
        stages = suffix.stages

        # Each `delay` moves to the next stage. That of the last stage is 0, and wraps round.
        loads = stages.work + suffix.busy + np.roll(suffix.delay, 1, axis=0)
        peak = np.maximum(loads.max(axis=0), loads[0] + prefix[_LAST_LOAD])
        with_peak = np.maximum(prefix[_WITH_PEAK], prefix[_LOAD_SUM] + (self.batches - 1) * peak)

        closing = np.maximum(prefix[_CLOSING], stages.sync.max(axis=0) + stages.update.max(axis=0))
        return with_peak + loads.sum(axis=0) + closing, later_spans

    def steps(self, plans: int, schedules: int) -> float:
        """Estimate the effort of `times` for `plans` plans."""
        return plans * self.stage_count

    def times(self, plans: Suffixes, tick: Callable[[], None]) -> FloatArray:
        """Return the iteration time of complete plans, which is their bound without a prefix."""
        times, _ = self.bound(np.array(self.empty_prefix)[:, None], plans, np.zeros(0))
        return times

    def _add_load(self, prefix: FloatArray, seconds: FloatArray) -> FloatArray:
        """Return the prefixes after adding `seconds` to the load of their latest stage."""
        load_sum = prefix[_LOAD_SUM] + seconds
        last_load = prefix[_LAST_LOAD] + seconds
        with_peak = np.maximum(
            prefix[_WITH_PEAK] + seconds, load_sum + (self.batches - 1) * last_load
        )
        return np.array([load_sum, with_peak, prefix[_CLOSING], last_load])

    def _sends(self, source: int, target: int) -> FloatArray:
        """Return the seconds to send the output of the layer before each `end` between two states.

        The first row is from `source` to `target`, and the second is the way back.
        """
        tables = self.tables
        placements = tables.placements
        key = placements.shape(source), placements.shape(target), tables.config.micro_batch

        if key not in placements.sailor_times:
            ends = np.arange(tables.view.layers + 1)
            rows = []
            for sender, receiver in ((source, target), (target, source)):
                sizes = tables.output(np.array(sender), ends)
                places = placements.states[sender].place, placements.states[receiver].place
                rows.append(sailor.send(tables.view, *places, sizes))
            placements.sailor_times[key] = np.array(rows)
        return placements.sailor_times[key]
