"""Critical-path lower bounds on the iteration time of partial pipelines.

With m micro-batches, a stage that takes a per micro-batch and holds w of them needs, from its first
pass to its last, at least m a, and at least 2 R + N C + (m - w - 1 - N q) a. Here R is the round
trip from it to the end of the pipeline, which the first and the last micro-batch make. C is the
round trip to any later stage, which holds w', and advances q = w - w' + 1 micro-batches; it is made
N = floor((m - w - 1) / q) times.

A pipeline prefix is summarised by the lengths of a few such paths, `prefix`, as `[path, prefix]`.
Every bound increases with each length, so their minima over several prefixes bound them all.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.recurrence import finish_times, usual_depth
from planner.models.heterogeneous_training.proofs.profiles.contiguous.tables import (
    Candidates,
    StageCostTables,
)
from planner.models.heterogeneous_training.simulation import sailor

_RUNS = [(seen, length) for length in (2, 3, 4) for seen in range(1, length)]
"""Runs of consecutive stages whose round trips are tracked: (stages in the prefix, length)."""


ROUND_TRIP, _FORWARD_ONLY, _ONE_TRIP, _TWO_TRIPS, _FIRST_RUN = range(5)
_BLOCKING = -1
"""Rows of `prefix` under 1F1B; see `OverlappingPaths` and `BlockingPaths`."""
_LOAD_SUM, _WITH_PEAK, _TAIL, _LOAD = range(4)
"""Its rows under Sailor's formula; see `SailorPaths`."""


class Suffixes(NamedTuple):
    """The last stages of many plans as `[stage, plan]`, with the boundary after each."""

    stages: Candidates
    busy: FloatArray
    delay: FloatArray


class OverlappingPaths:
    """Bounds and exact times under 1F1B.

    The paths of a prefix include the return to the first stage and its gradient sync. They are:
    the plain round trip; its forward part alone; the longest path that visits the end of the
    pipeline once; the longest that does so twice; and the partial round trips of `_RUNS`.
    """

    empty_prefix = (0.0, 0.0) + (-np.inf,) * (2 + len(_RUNS))
    """The path lengths of the empty prefix."""

    def __init__(self, tables: StageCostTables) -> None:
        self.tables, self.batches = tables, tables.batches
        self.count, self.chunks = tables.config.stages, tables.config.interleave
        # Per stage and run: how often it is passed, and how often its first stage is besides.
        seen, length = np.array(_RUNS).T
        first = np.arange(self.count)[:, None] - seen + 1
        spare = self.batches - (self.count - first + tables.extra) - 1
        trips, self._single = np.divmod(spare, length + tables.extra)
        self._trips = np.where(spare >= 0, trips + 2, 0)

    def append_stage(
        self, stage: int, prefix: FloatArray, stages: Candidates
    ) -> tuple[FloatArray, FloatArray]:
        """Return the bound with one more stage, and the new path lengths."""
        tail, work = stages.sync + stages.update, stages.work
        arrival = prefix[ROUND_TRIP] if stage else tail
        new = np.full_like(prefix, -np.inf)
        new[ROUND_TRIP] = arrival + stages.lead
        new[_FORWARD_ONLY] = prefix[_FORWARD_ONLY] + stages.lead_forward
        outside = np.maximum(arrival, prefix[_FORWARD_ONLY] + tail)
        bound = outside + self.batches * work
        if self.chunks > 1:
            return bound, new
        depth = np.minimum(self.count - stage + stages.extra, self.batches)
        new[_ONE_TRIP] = np.maximum(prefix[_ONE_TRIP] + work, bound - (depth - 1) * stages.forward)
        new[_TWO_TRIPS] = np.maximum(
            prefix[_TWO_TRIPS] + 2 * work,
            np.where(depth < self.batches, bound - (depth - 1) * work, -np.inf),
        )
        for run, (seen, length) in enumerate(_RUNS):
            row, trips = _FIRST_RUN + run, self._trips[stage, run]
            if seen > 1:
                new[row] = prefix[row - 1] + trips * work
            elif trips:
                new[row] = outside + (trips + self._single[stage, run]) * work
            if stage and seen == length - 1:
                new[_TWO_TRIPS] = np.maximum(
                    new[_TWO_TRIPS], prefix[row] + self._trips[stage - 1, run] * work
                )
        rest = self.tables.least.rest[stages.end]
        return np.maximum(bound, np.maximum(new[_ONE_TRIP] + rest, new[_TWO_TRIPS] + 2 * rest)), new

    def boundary(
        self, stage: int, edges: FloatArray, end: IntArray
    ) -> tuple[FloatArray, FloatArray]:
        """Return `busy` and `delay` of rows of `Graph.edges` after the layer before `end`."""
        source, _, per_byte, latency, handling = edges.T
        size = self.tables.output(source.astype(np.int64), end)
        return size * per_byte, latency + size * handling

    def append_boundary(
        self, stage: int, prefix: FloatArray, busy: FloatArray, delay: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Return the bound with the boundary after a stage, and the new path lengths."""
        # How often each path crosses this boundary.
        prefix = prefix + np.outer([2, 1, 2, 4, *(2 * self._trips[stage])], busy + delay)
        return prefix[ROUND_TRIP] + (self.batches * self.chunks - 1) * busy, prefix

    def bound(
        self, prefix: FloatArray, suffix: Suffixes, later: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """Return the bound of suffixes, and two rows to pass as `later` with one more stage.

        They are the time from the first stage's start to its last pass, and to the very end.
        """
        stages, transfer, batches = suffix.stages, suffix.busy + suffix.delay, self.batches
        later_passes, later_end = later
        earlier = span = np.maximum(
            batches * stages.work[0], stages.lead[0] + 2 * transfer[0] + later_passes
        )
        if self.chunks == 1:
            trip = (stages.work + 2 * transfer).cumsum(axis=0) - 2 * transfer
            depth = np.arange(len(transfer), 0, -1)[:, None] + stages.extra
            trips, single = np.divmod(batches - depth[0] - 1, depth[0] - depth + 1)
            # On their way the first and the last micro-batch may queue behind those in flight.
            waits = np.minimum(depth, batches) - 1
            first, last = (
                (trip + waits * np.maximum.accumulate(x)).max(axis=0)
                for x in (stages.forward, stages.work - stages.forward)
            )
            loops = first + last + (trips * trip + single * stages.work[0]).max(axis=0)
            flushed = np.maximum(
                first + waits[0] * (stages.work[0] - stages.forward[0]),
                last + waits[0] * stages.forward[0],
            )
            queue = trip[-1] + (batches - 1) * suffix.busy[0]
            span = np.max([span, queue, np.where(batches > depth[0], loops, flushed)], axis=0)
            earlier = np.maximum(prefix[_ONE_TRIP] + trip[-1], prefix[_TWO_TRIPS] + 2 * trip[-1])
            stage = self.count - len(transfer)
            for run, (seen, length) in enumerate(_RUNS if stage else ()):
                if length - seen <= len(transfer):
                    inside = (self._trips[stage - 1, run] - 2) * trip[length - seen - 1]
                    earlier = np.maximum(earlier, prefix[_FIRST_RUN + run] + inside + 2 * trip[-1])
        until_end = np.maximum(
            span + stages.sync[0] + stages.update[0],
            stages.lead_forward[0] + transfer[0] + later_end,
        )
        bounds = [earlier, prefix[ROUND_TRIP] + span, prefix[_FORWARD_ONLY] + until_end]
        return np.max(bounds, axis=0), np.array([span, until_end])

    def steps(self, plans: int, schedules: int) -> float:
        """Return the effort of `times` for `plans` plans with `schedules` different warm-ups."""
        return 2 * self.count * self.chunks * self.batches * (plans + 600 * schedules)

    def times(self, plans: Suffixes, tick: Callable[[], None]) -> FloatArray:
        """Return the iteration time of complete plans."""
        stages = plans.stages
        rows = [stages.forward, stages.work - stages.forward, plans.busy[:-1], plans.delay[:-1]]
        forward, backward, busy, delay = rows if self.chunks == 1 else self._chunked(plans)
        usual = usual_depth(np.arange(self.count), self.count, self.chunks)
        ends, todo = np.empty_like(stages.work), np.arange(stages.work.shape[1])
        while len(todo):
            extra = stages.extra[:, todo[0]]
            same = (stages.extra[:, todo] == extra[:, None]).all(axis=0)
            group, todo, depths = todo[same], todo[~same], tuple((usual + extra).tolist())
            ends[:, group] = finish_times(
                forward[:, group],
                backward[:, group],
                busy[:, group],
                delay[:, group],
                depths,
                self.batches,
                tick,
                blocking=self.tables.view.blocks_sends(self.chunks),
            )
        return np.asarray((ends + stages.sync + stages.update).max(axis=0))

    def _chunked(self, plans: Suffixes) -> list[FloatArray]:
        """Return the rows of all chunks, with the boundary from the last stage to the first."""
        stages, graph, chunks = plans.stages, self.tables.graph, self.chunks
        sizes = np.vstack(
            [(stages.end - stages.start + chunks - 1 - turn) // chunks for turn in range(chunks)]
        )
        end = sizes.cumsum(axis=0)
        row = np.tile(stages.recompute, (chunks, 1))
        kind = np.tile(graph.kind[stages.state], (chunks, 1))
        passes = list(self.tables.seconds(row, kind, end - sizes, end)[:2])
        pairs, which = np.unique(stages.state[-1] << 32 | stages.state[0], return_inverse=True)
        edges = np.array(
            [(*pair, *graph.send(*pair)) for pair in (divmod(x, 1 << 32) for x in pairs.tolist())]
        )
        back = self.boundary(self.count - 1, edges[which], stages.end[-1])
        return passes + [
            np.vstack([x[:-1], y] * chunks)[:-1]
            for x, y in zip((plans.busy, plans.delay), back, strict=True)
        ]


class BlockingPaths(OverlappingPaths):
    """The same where both stages wait for every transfer between them.

    From its first pass to its last, a stage also makes m exchanges with the next stage and m - 1
    with the one before. The longest path through all of these is carried as one more row.
    """

    empty_prefix = (*OverlappingPaths.empty_prefix, 0.0)

    def append_stage(
        self, stage: int, prefix: FloatArray, stages: Candidates
    ) -> tuple[FloatArray, FloatArray]:
        """See `OverlappingPaths`."""
        bound, new = super().append_stage(stage, prefix, stages)
        new[_BLOCKING] = (
            prefix[_BLOCKING] if stage else stages.sync + stages.update
        ) + self.batches * stages.work
        return np.maximum(bound, new[_BLOCKING]), new

    def append_boundary(
        self, stage: int, prefix: FloatArray, busy: FloatArray, delay: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """See `OverlappingPaths`."""
        bound, new = super().append_boundary(stage, prefix[:-1], busy, delay)
        exchange = busy + delay
        bound = np.maximum(bound, prefix[_BLOCKING] + self.batches * exchange)
        return bound, np.vstack([new, new[ROUND_TRIP] + (self.batches - 1) * exchange])

    def bound(
        self, prefix: FloatArray, suffix: Suffixes, later: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """See `OverlappingPaths`."""
        bound, spans = super().bound(prefix, suffix, later)
        work, exchange = suffix.stages.work, suffix.busy + suffix.delay
        loads = self.batches * (work + exchange)
        reached = (work + 2 * exchange).cumsum(axis=0) + (self.batches - 1) * exchange
        behind = (reached[:-1] + loads[1:]).max(axis=0, initial=0)
        spans[0] = np.max([spans[0], loads[0], behind], axis=0)
        return np.max(
            [bound, prefix[_BLOCKING] + loads[0], prefix[ROUND_TRIP] + behind], axis=0
        ), spans


class SailorPaths(OverlappingPaths):
    """The same for Sailor's closed form, where `busy` is charged to a stage, `delay` to the next.

    A prefix has the sum of loads; that plus m - 1 times the largest; the longest synchronisation
    with its update; the load of the current stage.
    """

    empty_prefix = (0.0,) * 4

    def _sends(self, one: int, other: int) -> FloatArray:
        """Return the seconds to send each layer's output to the next stage, and back from it."""
        tables, graph = self.tables, self.tables.graph
        key = graph.shape(one), graph.shape(other), tables.config.micro_batch
        if key not in graph.sailor_times:
            ends = np.arange(tables.view.layers + 1)
            graph.sailor_times[key] = np.array(
                [
                    sailor.send(
                        tables.view,
                        graph.states[a].place,
                        graph.states[b].place,
                        tables.output(np.array(a), ends),
                    )
                    for a, b in ((one, other), (other, one))
                ]
            )
        return graph.sailor_times[key]

    def _loaded(self, prefix: FloatArray, more: FloatArray) -> FloatArray:
        """Return the prefix after adding `more` seconds to the load of its last stage."""
        total, with_peak, tail, load = prefix + np.outer([1, 1, 0, 1], more)
        return np.array(
            [total, np.maximum(with_peak, total + (self.batches - 1) * load), tail, load]
        )

    def append_stage(
        self, stage: int, prefix: FloatArray, stages: Candidates
    ) -> tuple[FloatArray, FloatArray]:
        """See `OverlappingPaths`."""
        prefix = self._loaded(prefix, stages.work)
        prefix[_TAIL] = np.maximum(prefix[_TAIL], stages.sync + stages.update)
        return prefix[_WITH_PEAK] + prefix[_TAIL] + self.tables.least.rest[stages.end], prefix

    def boundary(
        self, stage: int, edges: FloatArray, end: IntArray
    ) -> tuple[FloatArray, FloatArray]:
        """See `OverlappingPaths`."""
        one, other = edges[:, :2].astype(np.int64).T
        pairs, which = np.unique(one << 32 | other, return_inverse=True)
        sends = np.array([self._sends(*divmod(pair, 1 << 32)) for pair in pairs.tolist()])
        sends = sends.reshape(len(pairs), 2, self.tables.view.layers + 1)
        down, up = sends[which, 0, end], sends[which, 1, end + 1]
        sends_to_next, _ = sailor.send_counts(stage, self.count)
        _, sends_back = sailor.send_counts(stage + 1, self.count)
        return down * sends_to_next, up * sends_back

    def append_boundary(
        self, stage: int, prefix: FloatArray, busy: FloatArray, delay: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """See `OverlappingPaths`."""
        prefix = self._loaded(prefix, busy)
        bound, prefix[_LOAD] = prefix[_WITH_PEAK] + prefix[_TAIL], 0.0
        return bound, self._loaded(prefix, delay)

    def bound(
        self, prefix: FloatArray, suffix: Suffixes, later: FloatArray
    ) -> tuple[FloatArray, FloatArray]:
        """See `OverlappingPaths`."""
        stages = suffix.stages
        loads = stages.work + suffix.busy + np.roll(suffix.delay, 1, axis=0)
        largest = np.maximum(loads.max(axis=0), loads[0] + prefix[_LOAD])
        tail = np.maximum(prefix[_TAIL], stages.sync.max(axis=0) + stages.update.max(axis=0))
        with_peak = prefix[_LOAD_SUM] + (self.batches - 1) * largest
        return np.maximum(prefix[_WITH_PEAK], with_peak) + loads.sum(axis=0) + tail, later

    def steps(self, plans: int, schedules: int) -> float:
        """See `OverlappingPaths`."""
        return plans * self.count

    def times(self, plans: Suffixes, tick: Callable[[], None]) -> FloatArray:
        """See `OverlappingPaths`."""
        return self.bound(np.zeros((4, 1)), plans, np.zeros(0))[0]
