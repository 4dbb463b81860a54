"""Lazily built lookup tables of stage placements and stage costs.

`PlacementGraph` numbers the contiguous placements of a stage, with their ring and send costs.
`StageCostTables` keeps prefix sums over the layers, from which it computes the time and memory of
many candidate stages at once.
"""

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.costs.network import Sharing, exposed_sync
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.proofs.profiles.contiguous.capacity import (
    LeastLayerCosts,
)
from planner.models.heterogeneous_training.search_space.placements import Placements, PlacementState
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.view import Configuration, View

MAX_PLACES = 20_000
"""Of one stage."""


class PlacementGraph:
    """The numbered states of `Placements`, shared by configurations with the same degrees."""

    def __init__(self, view: View, config: Configuration, order: Sequence[int] | None) -> None:
        self.view, self.rules = view, Placements(view, config.tensors, config.data, order)
        self.crossings = config.data * min(config.interleave, 2)
        self.states: list[PlacementState] = []
        self.kinds: dict[tuple[int, frozenset[int]], int] = {}
        """Tensor degree and clusters of a stage, which decide what its layers cost."""
        self.kind = np.zeros(0, np.int64)
        self.rings = np.zeros((0, 2, 2))
        """`[state, flat or hierarchical, s or s/B]`."""
        self.left = np.zeros((0, len(view.clusters)))
        """GPUs that later stages may take, as `[state, cluster]`."""
        self._numbers: dict[PlacementState, int | None] = {}
        self.sailor_times: dict[object, FloatArray] = {}
        """What Sailor's fits give by layer, for all states on the same kinds of GPU."""
        self._edges: dict[int, FloatArray] = {}
        self._new: list[tuple[int, list[tuple[float, float]], list[int]]] = []

    def _numbered(self, states: Iterable[PlacementState]) -> list[int]:
        numbers = set()
        for count, state in enumerate(states):
            if count > MAX_PLACES:
                raise SpentError
            if state not in self._numbers:
                self._numbers[state] = self._add(state)
            numbers.add(self._numbers[state])
        return sorted(number for number in numbers if number is not None)

    def _add(self, state: PlacementState) -> int | None:
        """Return the number of a new state; `None` if its replicas share no fabric."""
        tensor, parts, _ = state.place
        rings = (
            [(0.0, 0.0)]
            if self.view.sailor_fits
            else [
                (ring.latency, ring.per_byte)
                for ring in self.view.network.rings(state.place, Sharing(state.stripes or 1))
            ]
        )
        if not rings:
            return None
        gpus, left = self.rules.gpus, [0] * len(self.rules.gpus)
        for cluster in () if state.stripes else self.rules.unused(state.entered):
            left[cluster] = gpus[cluster]
        for cluster, first, count in parts:
            left[cluster] = gpus[cluster] - first - count * tensor
        kind = self.kinds.setdefault(
            (tensor, frozenset(part.cluster for part in parts)), len(self.kinds)
        )
        self._new.append((kind, [rings[0], rings[-1]], left))
        self.states.append(state)
        return len(self.states) - 1

    def _grow(self) -> None:
        """Append the states that were added since the last call to the arrays."""
        if self._new:
            kind, rings, left = zip(*self._new, strict=True)
            self.kind = np.concatenate([self.kind, kind])
            self.rings = np.concatenate([self.rings, rings])
            self.left, self._new = np.concatenate([self.left, left]), []

    def first(self, stages: int) -> IntArray:
        """Return the states of the first stage."""
        numbers = self._numbered(self.rules.first(stages))
        self._grow()
        return np.array(numbers, dtype=np.int64)

    def send(self, source: int, target: int) -> tuple[float, float, float]:
        """Return `busy`, `latency` and `handling` of a send; infinite latency without a fabric."""
        if self.view.sailor_fits:
            return 0.0, 0.0, 0.0
        network, ends = self.view.network, (self.states[source].place, self.states[target].place)
        [send] = network.with_uplinks([network.send(*ends, self.crossings)], [ends])
        return (send.busy, send.latency, send.handling) if send else (0.0, math.inf, 0.0)

    def shape(self, state: int) -> object:
        """Return the place of a state without the numbers of its GPUs."""
        tensor, parts, _ = self.states[state].place
        return tensor, *[(part.cluster, part.replicas) for part in parts]

    def sailor_sync(self, state: int) -> FloatArray:
        """Return the seconds of a stage's gradients as `[start, end]`."""
        if (key := self.shape(state)) not in self.sailor_times:
            ends = np.arange(self.view.layers + 1)
            self.sailor_times[key] = sailor.sync(
                self.view, self.states[state].place, ends[:, None], ends
            )
        return self.sailor_times[key]

    def edges(self, states: IntArray) -> FloatArray:
        """Return rows of a state, a state after it, and the values of `send`."""
        rows, count = [np.zeros((0, 5))], 0
        for source in states.tolist():
            if source not in self._edges:
                others = self._numbered(self.rules.after(self.states[source]))
                self._edges[source] = np.array(
                    [(source, x, *self.send(source, x)) for x in others]
                ).reshape(-1, 5)
            rows.append(self._edges[source])
            if (count := count + len(rows[-1])) > MAX_PLACES:
                raise SpentError
        self._grow()
        return np.concatenate(rows)


class Candidates(NamedTuple):
    """Candidates for one stage, which hold the layers from `start` to before `end`; seconds."""

    state: IntArray
    start: IntArray
    end: IntArray
    extra: IntArray
    recompute: IntArray
    forward: FloatArray
    work: FloatArray
    """Forward and backward, of all chunks."""
    lead_forward: FloatArray
    lead: FloatArray
    """The same of the first chunk, which later stages wait for."""
    sync: FloatArray
    update: FloatArray


_FORWARD, _BACKWARD, _WINDOW, _WORK, _UPDATE, _PARAMETERS, _KEPT, _LOGITS, _OUTPUT = range(9)
"""The arrays of `LayerCosts`, with the sum of both passes in place of the collectives."""
_TIMES, _QUANTITIES = _UPDATE + 1, _OUTPUT + 1


class StageCostTables:
    """Prefix sums of one configuration, as `[quantity, recompute, kind, layers before]`."""

    def __init__(
        self, graph: PlacementGraph, config: Configuration, least: LeastLayerCosts
    ) -> None:
        self.graph, self.config, self.view, self.least = graph, config, graph.view, least
        self.batches = self.view.batches(config.data, config.micro_batch)
        self.extra = self.view.search.extra_warmup if config.interleave == 1 else 0
        self._sums = np.zeros((_QUANTITIES, len(config.recomputes), 0, self.view.layers + 1))
        self._free_memory = np.zeros((len(config.recomputes), 0))
        self._members: dict[int, FloatArray] = {}
        """The sums of times for each cluster of a mixed kind, where none is always the slowest."""

    def _grow(self) -> None:
        """Compute the prefix sums for the kinds of stage that are new in the graph."""
        view, config, known = self.view, self.config, self._free_memory.shape[1]
        if not (new := list(self.graph.kinds)[known:]):
            return
        sums = np.zeros((*self._sums.shape[:2], len(new), view.layers + 1))
        memory_limit = np.full(sums.shape[1:3], -np.inf)
        for kind, (tensor, members) in enumerate(new):
            if any((cluster, tensor) not in self.least.runners for cluster in members):
                continue
            costs = [
                [view.layer_costs(cluster, tensor, config.micro_batch, x) for cluster in members]
                for x in config.recomputes
            ]
            by_cluster = np.array([[x[:_QUANTITIES] for x in row] for row in costs]).transpose(
                1, 2, 0, 3
            )
            by_cluster[:, _WORK] = by_cluster[:, _FORWARD] + by_cluster[:, _BACKWARD]
            worst = by_cluster.max(axis=0)
            sums[:, :, kind, 1:] = worst.cumsum(axis=2)
            sums[_OUTPUT, :, kind, 1:] = worst[_OUTPUT]
            if config.stages == 1:
                sums[_PARAMETERS, :, kind, -1] -= costs[0][0].tied
            memory = min(view.memory_limit(cluster, tensor) for cluster in members)
            memory_limit[:, kind] = [memory - max(x.workspace for x in row) for row in costs]
            if len(members) > 1 and not (by_cluster == worst).all(axis=3).any(axis=0).all():
                self._members[known + kind] = np.insert(by_cluster.cumsum(axis=3), 0, 0, axis=3)
        self._sums = np.concatenate([self._sums, sums], axis=2)
        self._free_memory = np.hstack([self._free_memory, memory_limit])

    def seconds(self, row: IntArray, kind: IntArray, start: IntArray, end: IntArray) -> FloatArray:
        """Return the five times of runs of layers, each on the slowest cluster of its kind."""
        flat = self._sums[:_TIMES].reshape(_TIMES, -1)
        base = (row * self._free_memory.shape[1] + kind) * (self.view.layers + 1)
        times: FloatArray = flat.take(base + end, axis=1) - flat.take(base + start, axis=1)
        for mixed, sums in self._members.items():
            mask = kind == mixed
            by_cluster = (
                sums[:, :_TIMES, row[mask], end[mask]] - sums[:, :_TIMES, row[mask], start[mask]]
            )
            times[:, mask] = by_cluster.max(axis=0)
        if not self.view.sailor_fits:
            times[_WORK] = times[_FORWARD] + times[_BACKWARD]
        return times

    def output(self, state: IntArray, end: IntArray) -> FloatArray:
        """Return the bytes that the layer before `end` outputs."""
        self._grow()
        return np.asarray(self._sums[_OUTPUT, 0, self.graph.kind[state], end])

    def stages(
        self, stage: int, state: IntArray, start: IntArray, end: IntArray, extra: IntArray
    ) -> tuple[IntArray, Candidates]:
        """Return which candidates fit, each with the fastest recomputation that does."""
        self._grow()
        view, config, chunks = self.view, self.config, self.config.interleave
        sums = self._sums.reshape(_QUANTITIES, len(self._free_memory), -1)
        kind = self.graph.kind[state]
        middle = start - (start - end) // chunks
        a, lead, b = kind * (view.layers + 1) + np.array([start, middle, end])
        depth = usual_depth(stage, config.stages, chunks) + extra
        depth = depth if view.sailor_fits else np.minimum(depth, self.batches * chunks)
        parameters, logits = (x[b] - x[a] for x in (sums[_PARAMETERS, 0], sums[_LOGITS, 0]))
        fixed = parameters * view.state_bytes(config.data, config.sharded) + logits
        fits = (
            fixed + depth * (sums[_KEPT][:, lead] - sums[_KEPT][:, a]) <= self._free_memory[:, kind]
        )
        keep = np.flatnonzero(fits.any(axis=0))
        state, kind, start, middle, end, extra, row = (
            x[keep] for x in (state, kind, start, middle, end, extra, fits.argmax(axis=0))
        )
        all_chunks = self.seconds(row, kind, start, end)
        first_chunk = all_chunks if chunks == 1 else self.seconds(row, kind, start, middle)
        if view.sailor_fits:
            sync = np.zeros(len(keep))
            update = self.seconds(row, kind, start, start + 1)[_UPDATE]
            for number in np.unique(state):
                mask = state == number
                sync[mask] = self.graph.sailor_sync(number)[start[mask], end[mask]]
        else:
            sizes = parameters[keep], end - start, all_chunks[_FORWARD], all_chunks[_WINDOW]
            rings = list(np.ascontiguousarray(self.graph.rings[state].T))
            sync = exposed_sync(view.training, config.sharded, rings, *sizes).min(axis=0)
            update = all_chunks[_UPDATE] / (config.data if config.sharded else 1)
        times = all_chunks[_FORWARD], all_chunks[_WORK], first_chunk[_FORWARD], first_chunk[_WORK]
        return keep, Candidates(state, start, end, extra, row, *times, sync, update)
