"""Lazily built lookup tables of stage placements and stage costs, for the contiguous search.

A *state* is one placement of a stage: its GPUs, and the clusters that the pipeline has entered.
`PlacementGraph` numbers the states, and stores their gradient rings and the sends between them.

The *kind* of a state is its TP degree and its set of clusters, which determine the costs of its
layers. `StageCostTables` keeps prefix sums of these costs over the layers. From them it computes
the time and memory of many *candidates* at once: stages that have a state and a range of layers.

If the instance has `sailor_fits`, the bandwidth curves of the Sailor simulator, then that
simulator's formulas replace the rings and sends.
"""

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.costs.gradient_sync import exposed_sync
from planner.models.heterogeneous_training.costs.interconnect.rings import Sharing
from planner.models.heterogeneous_training.costs.layers import LayerCosts
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.proofs.profiles.contiguous.capacity import (
    LeastLayerCosts,
)
from planner.models.heterogeneous_training.search_space.placements import Placements, PlacementState
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.view import Configuration, View

MAX_PLACES = 20_000
"""The search gives up above this many placements of one stage; a tuning value."""


class Edges(NamedTuple):
    """Pairs of states on which two consecutive stages can lie, with the costs of their sends."""

    source: IntArray
    target: IntArray
    busy: FloatArray
    """The seconds per byte for which a transfer occupies the link."""
    latency: FloatArray
    """Seconds; infinite if the two stages have no fabric in common."""
    handling: FloatArray
    """The seconds per byte of software overhead."""

    @classmethod
    def from_rows(cls, rows: FloatArray) -> "Edges":
        """Return the edges of a matrix that has one column for each field."""
        source, target, busy, latency, handling = rows.T
        return cls(source.astype(np.int64), target.astype(np.int64), busy, latency, handling)

    def take(self, indices: IntArray) -> "Edges":
        """Return the given edges."""
        return Edges._make(column[indices] for column in self)


class PlacementGraph:
    """The numbered states of `Placements`, shared by configurations with the same degrees.

    States are added as `first` and `edges` reach them. Both raise `SpentError` beyond `MAX_PLACES`.

    Attributes
    ----------
    states
        The state with each number.
    kinds
        The number of each kind, keyed by its TP degree and its clusters.
    kind
        The kind of each state.
    rings
        The latency and the seconds per byte of each state's gradient reduction, as
        `[state, flat or hierarchical ring, latency or seconds per byte]`.
    free_gpus
        The GPUs that later stages may take, as `[state, cluster]`.
    sailor_times
        A cache of the times that Sailor's formulas give, keyed by the `shape` of the states.
    """

    def __init__(self, view: View, config: Configuration, order: Sequence[int] | None) -> None:
        self.view = view
        self.rules = Placements(view, config.tensors, config.data, order)

        # All replicas share the link between two clusters. An interleaved pipeline uses it twice.
        self._link_users = config.data * min(config.interleave, 2)

        self.states: list[PlacementState] = []
        self.kinds: dict[tuple[int, frozenset[int]], int] = {}
        self.kind = np.zeros(0, np.int64)
        self.rings = np.zeros((0, 2, 2))
        self.free_gpus = np.zeros((0, len(view.clusters)))
        self.sailor_times: dict[object, FloatArray] = {}

        self._numbers: dict[PlacementState, int | None] = {}
        self._edge_rows: dict[int, FloatArray] = {}
        self._pending: list[tuple[int, list[tuple[float, float]], list[int]]] = []
        """The rows of `kind`, `rings` and `free_gpus` for new states, to be appended together."""

    def first(self, stages: int) -> IntArray:
        """Return the states of the first stage in a pipeline with this number of stages."""
        numbers = self._numbered(self.rules.first(stages))
        self._flush_pending()
        return np.array(numbers, dtype=np.int64)

    def edges(self, sources: IntArray) -> Edges:
        """Return the edges from each of some states to all states that may follow it."""
        column_count = len(Edges._fields)
        blocks = [np.zeros((0, column_count))]
        edge_count = 0

        for source in sources.tolist():
            if source not in self._edge_rows:
                targets = self._numbered(self.rules.after(self.states[source]))
                rows = [(source, target, *self.send(source, target)) for target in targets]
                self._edge_rows[source] = np.array(rows).reshape(-1, column_count)

            blocks.append(self._edge_rows[source])
            edge_count += len(self._edge_rows[source])
            if edge_count > MAX_PLACES:
                raise SpentError

        self._flush_pending()
        return Edges.from_rows(np.concatenate(blocks))

    def send(self, source: int, target: int) -> tuple[float, float, float]:
        """Return `busy`, `latency` and `handling` of the send between two states; see `Edges`."""
        if self.view.sailor_fits:  # Sailor's sends are not linear in their size.
            return 0.0, 0.0, 0.0

        network = self.view.network
        places = self.states[source].place, self.states[target].place
        [send] = network.with_uplinks([network.send(*places, self._link_users)], [places])
        if send is None:
            return 0.0, math.inf, 0.0
        return send.busy, send.latency, send.handling

    def shape(self, state: int) -> object:
        """Return the TP degree of a state and its replicas by cluster, without the GPU numbers."""
        place = self.states[state].place
        return place.tensor, *[(part.cluster, part.replicas) for part in place.parts]

    def sailor_sync(self, state: int) -> FloatArray:
        """Return Sailor's gradient synchronisation time for each layer range `[start, end]`."""
        key = self.shape(state)
        if key not in self.sailor_times:
            layers = np.arange(self.view.layers + 1)
            place = self.states[state].place
            self.sailor_times[key] = sailor.sync(self.view, place, layers[:, None], layers)
        return self.sailor_times[key]

    def _numbered(self, states: Iterable[PlacementState]) -> list[int]:
        """Return the sorted numbers of the usable states, and add those that are new."""
        numbers = set()
        for count, state in enumerate(states):
            if count > MAX_PLACES:
                raise SpentError
            if state not in self._numbers:
                self._numbers[state] = self._add(state)
            numbers.add(self._numbers[state])
        return sorted(number for number in numbers if number is not None)

    def _add(self, state: PlacementState) -> int | None:
        """Add a state and return its number; `None` if its replicas share no fabric."""
        ring_costs = self._ring_costs(state)
        if not ring_costs:
            return None

        free_gpus = self._free_gpus_after(state)
        clusters = frozenset(part.cluster for part in state.place.parts)
        kind = self.kinds.setdefault((state.place.tensor, clusters), len(self.kinds))

        # Without a hierarchical ring, the flat one is stored twice.
        self._pending.append((kind, [ring_costs[0], ring_costs[-1]], free_gpus))
        self.states.append(state)
        return len(self.states) - 1

    def _ring_costs(self, state: PlacementState) -> list[tuple[float, float]]:
        """Return the latency and the seconds per byte of each gradient ring, the flat one first."""
        if self.view.sailor_fits:
            return [(0.0, 0.0)]

        # In a placement with `stripes`, all stages have the same mix of clusters, so their rings
        # cross the same links.
        rings = self.view.network.rings(state.place, Sharing(trunks=state.stripes or 1))
        return [(ring.latency, ring.per_byte) for ring in rings]

    def _free_gpus_after(self, state: PlacementState) -> list[int]:
        """Return the GPUs of each cluster that later stages may take."""
        cluster_gpus = self.rules.gpus
        free_gpus = [0] * len(cluster_gpus)

        may_enter_clusters = not state.stripes
        if may_enter_clusters:
            for cluster in self.rules.unused(state.entered):
                free_gpus[cluster] = cluster_gpus[cluster]

        # The rest of this stage's own clusters is free.
        tensor, parts, _ = state.place
        for cluster, first_gpu, replicas in parts:
            free_gpus[cluster] = cluster_gpus[cluster] - first_gpu - replicas * tensor
        return free_gpus

    def _flush_pending(self) -> None:
        """Append the states that were added since the last call to the arrays."""
        if not self._pending:
            return

        kind, rings, free_gpus = zip(*self._pending, strict=True)
        self.kind = np.concatenate([self.kind, kind])
        self.rings = np.concatenate([self.rings, rings])
        self.free_gpus = np.concatenate([self.free_gpus, free_gpus])
        self._pending = []


class Candidates(NamedTuple):
    """A table of candidates for one stage of a pipeline; times are in seconds."""

    state: IntArray
    start: IntArray
    end: IntArray
    """The stage holds the layers from `start` to before `end`."""
    extra_warmup: IntArray
    """The forward passes that it adds to the usual warm-up."""
    recompute: IntArray
    """An index into the configuration's `recomputes`."""
    forward: FloatArray
    work: FloatArray
    """The forward pass, and both passes, of one micro-batch through all its layers."""
    lead_forward: FloatArray
    lead: FloatArray
    """The same for its first chunk alone, which later stages wait for. Interleaving divides a stage
    into several chunks of layers; otherwise it is one chunk."""
    sync: FloatArray
    update: FloatArray
    """The gradient synchronisation and the optimizer step after the last pass."""


_FORWARD, _BACKWARD, _WINDOW, _WORK, _UPDATE, _PARAMETERS, _ACTIVATIONS, _LOGITS, _OUTPUT = range(9)
"""The quantities that are tabulated for each layer. The first five are times: `_WINDOW` is the
backward pass without recomputation, `_WORK` is both passes, and `_UPDATE` the optimizer step."""
_TIME_COUNT = _UPDATE + 1
_QUANTITY_COUNT = _OUTPUT + 1


class StageCostTables:
    """The time and memory of any range of layers on any kind of stage, for one configuration.

    Attributes
    ----------
    placements
        The states to which candidates refer.
    least_costs
        Lower bounds on the costs of layers, wherever they run.
    batches
        The number of micro-batches per iteration.
    max_extra_warmup
        The most forward passes that a stage may add to its warm-up.
    """

    def __init__(
        self, placements: PlacementGraph, config: Configuration, least_costs: LeastLayerCosts
    ) -> None:
        self.placements = placements
        self.config = config
        self.view = placements.view
        self.least_costs = least_costs
        self.batches = self.view.batches(config.data, config.micro_batch)
        self.max_extra_warmup = self.view.search.extra_warmup if config.interleave == 1 else 0

        self._sums = np.zeros((_QUANTITY_COUNT, len(config.recomputes), 0, self.view.layers + 1))
        """The `_prefix_sums` of all kinds, as `[quantity, recompute, kind, layers before]`."""
        self._free_memory = np.zeros((len(config.recomputes), 0))
        """The bytes for parameters and activations, as `[recompute, kind]`."""
        self._sums_by_cluster: dict[int, FloatArray] = {}
        """Each cluster's own prefix sums, for the kinds whose worst cluster varies by layer."""

    def candidates(
        self, stage: int, state: IntArray, start: IntArray, end: IntArray, extra_warmup: IntArray
    ) -> tuple[IntArray, Candidates]:
        """Return the indices of the proposed stages that fit into memory, and their costs.

        Each array has one entry per proposal for stage number `stage`. A proposal gets the fastest
        recomputation with which it fits.
        """
        self._add_new_kinds()
        view = self.view
        config = self.config
        kind = self.placements.kind[state]

        # The first chunk, the *lead*, is the largest.
        layers = end - start
        lead_layers = -(-layers // config.interleave)  # Rounded up.
        lead_end = start + lead_layers

        # Each chunk in flight counts with the activations of the first one.
        parameters, logits, activations = self._memory_terms(kind, start, lead_end, end)
        in_flight = self._chunks_in_flight(stage, extra_warmup)
        resident = parameters * view.state_bytes(config.data, config.sharded) + logits
        fits = resident + in_flight * activations <= self._free_memory[:, kind]

        # `fits` is `[recompute, proposal]`. Keep the proposals that fit under some recomputation.
        fitting = np.flatnonzero(fits.any(axis=0))
        recompute = fits.argmax(axis=0)[fitting]  # The first that fits is the fastest.
        state, kind, start, lead_end, end = (
            x[fitting] for x in (state, kind, start, lead_end, end)
        )

        times = self.seconds(recompute, kind, start, end)
        lead_times = times
        if config.interleave != 1:
            lead_times = self.seconds(recompute, kind, start, lead_end)

        if view.sailor_fits:
            sync = self._sailor_sync(state, start, end)
            # Sailor counts the optimizer step of the first layer alone.
            update = self.seconds(recompute, kind, start, start + 1)[_UPDATE]
        else:
            sync = self._ring_sync(state, parameters[fitting], end - start, times)
            update = times[_UPDATE] / (config.data if config.sharded else 1)

        return fitting, Candidates(
            state=state,
            start=start,
            end=end,
            extra_warmup=extra_warmup[fitting],
            recompute=recompute,
            forward=times[_FORWARD],
            work=times[_WORK],
            lead_forward=lead_times[_FORWARD],
            lead=lead_times[_WORK],
            sync=sync,
            update=update,
        )

    def _memory_terms(
        self, kind: IntArray, start: IntArray, lead_end: IntArray, end: IntArray
    ) -> tuple[FloatArray, FloatArray, FloatArray]:
        """Return the parameters and logits of stages, and the activations of their first chunks.

        Only the activations depend on the recomputation; they are `[recompute, proposal]`.
        """
        # Merging the axes `kind` and `layers before` lets one index select a prefix sum.
        sums = self._sums.reshape(_QUANTITY_COUNT, len(self.config.recomputes), -1)
        first_of_kind = kind * (self.view.layers + 1)
        at_start, at_lead_end, at_end = first_of_kind + np.array([start, lead_end, end])

        parameters = sums[_PARAMETERS, 0][at_end] - sums[_PARAMETERS, 0][at_start]
        logits = sums[_LOGITS, 0][at_end] - sums[_LOGITS, 0][at_start]
        activations = sums[_ACTIVATIONS][:, at_lead_end] - sums[_ACTIVATIONS][:, at_start]
        return parameters, logits, activations

    def _chunks_in_flight(self, stage: int, extra_warmup: IntArray) -> IntArray:
        """Return the number of forward passes whose activations a stage holds at once."""
        chunks = self.config.interleave
        in_flight: IntArray = usual_depth(stage, self.config.stages, chunks) + extra_warmup

        # A stage cannot hold more passes than an iteration has, but Sailor's model ignores that.
        if not self.view.sailor_fits:
            in_flight = np.minimum(in_flight, self.batches * chunks)
        return in_flight

    def seconds(
        self, recompute: IntArray, kind: IntArray, start: IntArray, end: IntArray
    ) -> FloatArray:
        """Return five times of some ranges of layers, each on the slowest cluster of its kind.

        The first axis has the forward pass, the backward pass, the backward pass without
        recomputation, both passes, and the optimizer step.
        """
        # One index into the flattened axes is faster than three separate ones.
        flat_sums = self._sums[:_TIME_COUNT].reshape(_TIME_COUNT, -1)
        kind_count = self._free_memory.shape[1]
        offset = (recompute * kind_count + kind) * (self.view.layers + 1)
        times: FloatArray = flat_sums.take(offset + end, axis=1)
        times = times - flat_sums.take(offset + start, axis=1)

        # Where the slowest cluster depends on the range, the clusters are compared after summing.
        for mixed_kind, sums in self._sums_by_cluster.items():
            is_of_kind = kind == mixed_kind
            until_end = sums[:, :_TIME_COUNT, recompute[is_of_kind], end[is_of_kind]]
            until_start = sums[:, :_TIME_COUNT, recompute[is_of_kind], start[is_of_kind]]
            times[:, is_of_kind] = (until_end - until_start).max(axis=0)

        # Each pass waits for its slowest replica; Sailor takes both passes from the same replica.
        if not self.view.sailor_fits:
            times[_WORK] = times[_FORWARD] + times[_BACKWARD]
        return times

    def output(self, state: IntArray, end: IntArray) -> FloatArray:
        """Return the bytes that the layer before `end` outputs."""
        self._add_new_kinds()
        return np.asarray(self._sums[_OUTPUT, 0, self.placements.kind[state], end])

    def _ring_sync(
        self, state: IntArray, parameters: FloatArray, layers: IntArray, times: FloatArray
    ) -> FloatArray:
        """Return the synchronisation time that no pass hides, on the better of the two rings."""
        # Both are `[flat or hierarchical ring, candidate]`.
        latency, per_byte = np.ascontiguousarray(self.placements.rings[state].T)
        by_ring = exposed_sync(
            self.view.training,
            self.config.sharded,
            ring=(latency, per_byte),
            parameters=parameters,
            layers=layers,
            forward=times[_FORWARD],
            window=times[_WINDOW],
        )
        return np.asarray(by_ring.min(axis=0))

    def _sailor_sync(self, state: IntArray, start: IntArray, end: IntArray) -> FloatArray:
        """Return the synchronisation time by Sailor's formula."""
        sync = np.zeros(len(state))
        for number in np.unique(state):
            in_state = state == number
            sync[in_state] = self.placements.sailor_sync(number)[start[in_state], end[in_state]]
        return sync

    def _add_new_kinds(self) -> None:
        """Compute the prefix sums for the kinds that are new in `placements`."""
        view = self.view
        config = self.config
        known_count = self._free_memory.shape[1]
        new_kinds = list(self.placements.kinds)[known_count:]
        if not new_kinds:
            return

        # A kind that cannot run keeps a free memory of minus infinity, so nothing fits on it.
        free_memory = np.full((len(config.recomputes), len(new_kinds)), -np.inf)
        sums = np.zeros((_QUANTITY_COUNT, *free_memory.shape, view.layers + 1))

        for index, (tensor, clusters) in enumerate(new_kinds):
            if any((cluster, tensor) not in self.least_costs.runners for cluster in clusters):
                continue

            memory_limit = min(view.memory_limit(cluster, tensor) for cluster in clusters)
            costs = [
                [view.layer_costs(x, tensor, config.micro_batch, mode) for x in clusters]
                for mode in config.recomputes
            ]
            for recompute, cluster_costs in enumerate(costs):
                workspace = max(x.workspace for x in cluster_costs)
                free_memory[recompute, index] = memory_limit - workspace

            by_cluster = _layer_table(costs)
            worst = by_cluster.max(axis=0)
            sums[:, :, index] = _prefix_sums(worst)
            if config.stages == 1:  # A single stage holds a tied embedding only once.
                sums[_PARAMETERS, :, index, -1] -= costs[-1][0].tied

            # Summing the worst of each layer overstates a range if the worst cluster varies.
            if len(clusters) > 1 and _worst_cluster_varies(by_cluster, worst):
                from_zero = np.insert(by_cluster.cumsum(axis=3), 0, values=0, axis=3)
                self._sums_by_cluster[known_count + index] = from_zero

        self._sums = np.concatenate([self._sums, sums], axis=2)
        self._free_memory = np.hstack([self._free_memory, free_memory])


def _layer_table(costs: list[list[LayerCosts]]) -> FloatArray:
    """Return `costs[recompute][cluster]` as an array `[cluster, quantity, recompute, layer]`."""
    # `LayerCosts` begins with the quantities in their order, except that it lacks `_WORK`. The
    # field in that place is overwritten.
    arrays = [[fields[:_QUANTITY_COUNT] for fields in cluster_costs] for cluster_costs in costs]
    table = np.array(arrays).transpose(1, 2, 0, 3)
    table[:, _WORK] = table[:, _FORWARD] + table[:, _BACKWARD]
    return table


def _prefix_sums(by_layer: FloatArray) -> FloatArray:
    """Return the sums `[quantity, recompute, layers before]`: layers of [2, 3] give [0, 2, 5].

    `_OUTPUT` is not summed, since a stage sends only its last layer's. It would give [0, 2, 3].
    """
    quantities, recomputes, layers = by_layer.shape
    sums = np.zeros((quantities, recomputes, layers + 1))
    sums[:, :, 1:] = by_layer.cumsum(axis=2)
    sums[_OUTPUT, :, 1:] = by_layer[_OUTPUT]
    return sums


def _worst_cluster_varies(by_cluster: FloatArray, worst: FloatArray) -> bool:
    """Return whether, for some quantity and recomputation, no cluster is worst on all layers."""
    is_worst_on_all_layers = (by_cluster == worst).all(axis=3)  # [cluster, quantity, recompute]
    return not is_worst_on_all_layers.any(axis=0).all()
