"""The layered graph of candidate pipeline stages, built by forward dynamic programming.

A *state* is one placement of a stage on GPUs. A node of the graph, or *label*, is a state together
with the number of layers assigned so far. There are two kinds of arc, which alternate:

- A *candidate* is a stage. It keeps the state, and advances the layers.
- A *boundary* is the send to the next stage. It keeps the layers, and changes the state.

Every contiguous plan of a configuration that beats the cutoff time is a path in this graph.

The graph is built stage by stage. Each node carries the shortest critical-path lengths of any
pipeline prefix that reaches it, as an array `prefix` of the shape `[path, node]` (see
`path_bounds`). An arc is pruned if its bound reaches the cutoff, or if the remaining GPUs cannot
hold the remaining layers in time.
"""

import functools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan, Stage
from planner.models.heterogeneous_training.proofs.profiles.contiguous.capacity import (
    LayerCapacity,
    LeastLayerCosts,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.path_bounds import (
    ROUND_TRIP,
    BlockingPaths,
    OverlappingPaths,
    SailorPaths,
    Suffixes,
)
from planner.models.heterogeneous_training.proofs.profiles.contiguous.tables import (
    Candidates,
    PlacementGraph,
    StageCostTables,
)
from planner.models.heterogeneous_training.view import Configuration, View

MAX_CANDIDATES = 2_000_000
"""The limit on the size of one stage graph; each candidate takes about 200 bytes."""
_MAX_CACHED_STATES = 300_000
"""The cache of placement graphs is cleared above this many states; a tuning value."""
_LAYER_BITS = 10
"""The low bits of a label, which hold its number of layers."""

CANDIDATE, BOUNDARY = range(2)
"""The first axis of a trail; see `StageGraph`."""


def label(state: IntArray, layers: IntArray) -> IntArray:
    """Pack a state and the number of assigned layers into one integer."""
    return state << _LAYER_BITS | layers


def _state_and_layers(labels: IntArray) -> tuple[IntArray, IntArray]:
    """Unpack labels."""
    state, layers = np.divmod(labels, 1 << _LAYER_BITS)
    return state, layers


class Boundaries(NamedTuple):
    """Boundaries from the label at which a stage ends to that at which the next starts."""

    source: IntArray
    target: IntArray
    busy: FloatArray
    delay: FloatArray
    """A transfer occupies the link for `busy` seconds, and arrives after a further `delay`."""


def _expand_ranges(first: IntArray, counts: IntArray) -> tuple[IntArray, IntArray]:
    """Return the concatenation of `range(first[i], first[i] + counts[i])` over all i.

    The first result is the i of each value, and the second is the values.
    """
    if counts.sum() > MAX_CANDIDATES:
        raise SpentError

    owners = np.repeat(np.arange(len(counts)), counts)
    values_before = counts.cumsum() - counts
    return owners, np.arange(len(owners)) + (first - values_before)[owners]


def _join(keys: IntArray, sorted_keys: IntArray) -> tuple[IntArray, IntArray]:
    """Return all pairs of indices i, j with `keys[i] == sorted_keys[j]`, as two arrays."""
    first = sorted_keys.searchsorted(keys)
    return _expand_ranges(first, sorted_keys.searchsorted(keys, "right") - first)


def _minimum_by_label(sorted_labels: IntArray, prefix: FloatArray) -> tuple[IntArray, FloatArray]:
    """Return each label once, with the minimum of each path length over its duplicates."""
    run_starts = np.flatnonzero(sorted_labels != np.append(-1, sorted_labels[:-1]))
    return sorted_labels[run_starts], np.minimum.reduceat(prefix, run_starts, axis=1)


class StageGraph:
    """The candidates and boundaries of each stage; raises `SpentError` if they are too many.

    Searches assemble plans from the last stage backwards. A *trail* holds many such suffixes as
    indices `[CANDIDATE or BOUNDARY, stage, suffix]`: each stage's row in `stages`, and the row in
    `boundaries` of the boundary after it.

    Attributes
    ----------
    paths
        The bounds and the exact iteration times for the schedule of the instance.
    stages
        The candidates of each stage, sorted by the label at which they end.
    boundaries
        The boundaries after each stage, sorted by their target.
    prefix
        For each stage, the shortest path lengths before its candidates, as `[path, candidate]`.
    has_plans
        Whether any plan may beat the cutoff. If not, the lists above may be incomplete.
    """

    def __init__(self, tables: StageCostTables, cutoff: float, tick: Callable[[], None]) -> None:
        self.tables = tables
        self.config = tables.config
        self.cutoff = cutoff

        self.paths: OverlappingPaths
        if tables.view.sailor_fits:  # The instance is timed by the Sailor simulator's formula.
            self.paths = SailorPaths(tables)
        elif tables.view.blocks_sends(self.config.interleave):
            self.paths = BlockingPaths(tables)
        else:
            self.paths = OverlappingPaths(tables)

        self.stages: list[Candidates] = []
        self.boundaries: list[Boundaries] = []
        self.prefix: list[FloatArray] = []
        self._end_labels: list[IntArray] = []
        self._arcs_examined = 0
        self._capacity = LayerCapacity(tables.least_costs, self.config, cutoff)

        # The first nodes are the states of the first stage, with no layers assigned.
        labels = np.zeros(0, np.int64)
        if self._capacity.is_enough:
            first_states = tables.placements.first(self.config.stages)
            labels = label(first_states, np.zeros_like(first_states))
        prefix = np.outer(self.paths.empty_prefix, np.ones(len(labels)))

        for stage in range(self.config.stages):
            tick()
            if len(labels) == 0:
                break

            if stage > 0:
                labels, prefix = self._add_boundaries(stage - 1, labels, prefix)
            if len(labels) > 0:
                labels, prefix = self._add_stage(stage, labels, prefix)
            if self.size > MAX_CANDIDATES or self._arcs_examined > 4 * MAX_CANDIDATES:
                raise SpentError

        self.has_plans = len(labels) > 0

        # A boundary of zero time follows the last stage, so that every stage of a trail has one.
        self.boundaries.append(Boundaries(labels[:1], labels[:1], np.zeros(1), np.zeros(1)))

    @property
    def size(self) -> int:
        """The number of candidates of all stages."""
        return sum(map(len, self._end_labels))

    @property
    def steps(self) -> int:
        """An estimate of the effort of building the graph, in the steps of `branch_and_bound`."""
        return 100_000 * (1 + len(self.stages)) + 100 * self._arcs_examined

    def _add_stage(
        self, stage: int, labels: IntArray, prefix: FloatArray
    ) -> tuple[IntArray, FloatArray]:
        """Add the candidates of a stage that start at `labels`; return the nodes where they end."""
        tables = self.tables
        state, start = _state_and_layers(labels)
        min_end, max_end = self._end_range(stage, state, start, prefix)

        # Enumerate every end with every extra warm-up, both encoded in one number. The last stage
        # has no extra warm-up.
        is_last = stage == self.config.stages - 1
        warmups = 1 if is_last else tables.max_extra_warmup + 1
        end_counts = np.maximum(max_end - min_end + 1, 0)
        nodes, choices = _expand_ranges(min_end * warmups, end_counts * warmups)
        end, extra_warmup = np.divmod(choices, warmups)

        # The second term stands for the effort of the capacity bound.
        self._arcs_examined += len(nodes) + len(labels) * len(tables.least_costs.runners) ** 2 // 32

        # Keep the candidates that fit into memory and whose bound beats the cutoff.
        fitting, candidates = tables.candidates(
            stage, state[nodes], start[nodes], end, extra_warmup
        )
        prefix_before = prefix[:, nodes[fitting]]
        bound, prefix_after = self.paths.append_stage(stage, prefix_before, candidates)
        end_labels = label(candidates.state, candidates.end)
        survivors = self._sorted_survivors(bound, end_labels)

        self.stages.append(Candidates._make(column[survivors] for column in candidates))
        self.prefix.append(prefix_before[:, survivors])
        self._end_labels.append(end_labels[survivors])
        return _minimum_by_label(end_labels[survivors], prefix_after[:, survivors])

    def _end_range(
        self, stage: int, state: IntArray, start: IntArray, prefix: FloatArray
    ) -> tuple[IntArray, IntArray]:
        """Return for each node the earliest and the latest layer before which the stage can end."""
        view = self.tables.view
        placements = self.tables.placements
        chunks = self.config.interleave
        later_stages = self.config.stages - stage - 1

        # The first micro-batch must come through the prefix, and the last must return through it.
        # This stage and all later ones must process all micro-batches in the time that is left.
        seconds_per_batch = (self.cutoff - prefix[ROUND_TRIP]) / self.tables.batches
        stage_capacity, later_capacity = self._capacity.max_layers(
            stage, placements.free_gpus[state], seconds_per_batch
        )

        # Every chunk needs a layer.
        min_end = np.maximum(start + chunks, view.layers - later_capacity)
        max_end = np.minimum(start + stage_capacity, view.layers - later_stages * chunks)

        # If a plan must use every cluster, the last stage is possible only where the bit mask
        # `entered` has them all. Elsewhere, an end of 0 leaves it no range of layers.
        if view.search.every_cluster and later_stages == 0:
            cluster_counts = [placements.states[number].entered.bit_count() for number in state]
            max_end = np.where(np.array(cluster_counts) == len(view.alive), max_end, 0)
        return min_end, max_end

    def _add_boundaries(
        self, stage: int, labels: IntArray, prefix: FloatArray
    ) -> tuple[IntArray, FloatArray]:
        """Add the boundaries after a stage; return the nodes where the next stage starts."""
        # Pair each node with every edge to a state that may follow its own.
        state, end = _state_and_layers(labels)
        edges = self.tables.placements.edges(np.unique(state))
        nodes, edge = _join(state, edges.source)
        busy, delay = self.paths.boundary(stage, edges.take(edge), end[nodes])
        self._arcs_examined += len(nodes)

        is_connected = np.isfinite(busy + delay)
        nodes, edge = nodes[is_connected], edge[is_connected]
        busy, delay = busy[is_connected], delay[is_connected]

        bound, prefix_after = self.paths.append_boundary(stage, prefix[:, nodes], busy, delay)
        targets = label(edges.target[edge], end[nodes])
        survivors = self._sorted_survivors(bound, targets)

        boundaries = Boundaries(labels[nodes], targets, busy, delay)
        self.boundaries.append(Boundaries._make(column[survivors] for column in boundaries))
        return _minimum_by_label(targets[survivors], prefix_after[:, survivors])

    def _sorted_survivors(self, bound: FloatArray, labels: IntArray) -> IntArray:
        """Return the indices of the arcs whose bound beats the cutoff, sorted by their labels."""
        survivors = np.flatnonzero(bound < self.cutoff)
        return survivors[np.argsort(labels[survivors], kind="stable")]

    def extensions(self, trail: IntArray) -> tuple[IntArray, IntArray]:
        """Return all ways to prepend a stage to the suffixes of a trail.

        The first result is the suffix that each extension continues. The second is the new stage's
        entry in the trail, as `[CANDIDATE or BOUNDARY, extension]`.
        """
        suffix_length = trail.shape[1]
        stage = self.config.stages - suffix_length - 1

        if suffix_length == 0:  # Any candidate of the last stage extends the empty suffix.
            all_candidates = np.arange(len(self._end_labels[stage]))
            zeros = np.zeros_like(all_candidates)
            return zeros, np.array([all_candidates, zeros])

        # Follow the boundaries that lead to each suffix, and then the candidates that lead to them.
        next_stage = self.stages[stage + 1]
        head = trail[CANDIDATE, 0]
        boundaries = self.boundaries[stage]
        start_labels = label(next_stage.state[head], next_stage.start[head])
        suffix, boundary = _join(start_labels, boundaries.target)
        pair, candidate = _join(boundaries.source[boundary], self._end_labels[stage])
        suffix = suffix[pair]
        boundary = boundary[pair]

        # The extra warm-up never rises along the pipeline.
        warmup = self.stages[stage].extra_warmup[candidate]
        is_valid = warmup >= next_stage.extra_warmup[head[suffix]]
        return suffix[is_valid], np.array([candidate[is_valid], boundary[is_valid]])

    def suffixes(self, trail: IntArray) -> Suffixes:
        """Return the costs of the stages and boundaries of a trail."""
        length = trail.shape[1]

        stages = []
        for candidates, rows in zip(self.stages[-length:], trail[CANDIDATE], strict=True):
            stages.append([column[rows] for column in candidates])

        busy, delay = [], []
        for boundaries, rows in zip(self.boundaries[-length:], trail[BOUNDARY], strict=True):
            busy.append(boundaries.busy[rows])
            delay.append(boundaries.delay[rows])

        # Stack each column over the stages.
        stacked = Candidates._make(map(np.array, zip(*stages, strict=True)))
        return Suffixes(stacked, np.array(busy), np.array(delay))

    def plan(self, trail: IntArray, number: int) -> PipelinePlan:
        """Return plan `number` of a trail that has all stages."""
        stages = []
        for candidates, row in zip(self.stages, trail[CANDIDATE, :, number], strict=True):
            place = self.tables.placements.states[candidates.state[row]].place
            stage = Stage(
                hosts=self.tables.view.hosts(place),
                layers=int(candidates.end[row] - candidates.start[row]),
                tensor=place.tensor,
                recompute=self.config.recomputes[candidates.recompute[row]],
                extra_warmup=int(candidates.extra_warmup[row]),
            )
            stages.append(stage)
        return self.config.plan(stages)


class StageGraphBuilder:
    """Builds stage graphs, and caches the tables that configurations share.

    `tick` is called at regular intervals, and may raise to stop.
    """

    def __init__(self, view: View, tick: Callable[[], None] = lambda: None) -> None:
        self.view = view
        self.tick = tick
        self._placements: dict[object, PlacementGraph] = {}
        self._least_costs = functools.lru_cache(2_048)(functools.partial(LeastLayerCosts, view))

    def below(
        self, config: Configuration, cutoff: float, order: Sequence[int] | None = None
    ) -> StageGraph:
        """Return the stage graph of the plans that may beat `cutoff` seconds.

        `config` must be one of `bounded_configurations`. An `order` allows only these clusters,
        and only in this order.
        """
        # Only these values affect the placements and the costs of their rings and sends.
        key = config.tensors, config.data, config.interleave > 1, order
        if key not in self._placements:
            cached_states = sum(len(graph.states) for graph in self._placements.values())
            if cached_states > _MAX_CACHED_STATES:
                self._placements.clear()
            self._placements[key] = PlacementGraph(self.view, config, order)

        least_costs = self._least_costs(config._replace(stages=0))
        tables = StageCostTables(self._placements[key], config, least_costs)
        return StageGraph(tables, cutoff, self.tick)
