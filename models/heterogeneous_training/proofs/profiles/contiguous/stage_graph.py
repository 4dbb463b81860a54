"""The layered graph of candidate pipeline stages, built by forward dynamic programming.

A *state* is one placement of a stage on GPUs. A node of the graph is a state together with the
number of layers assigned so far, packed into one integer, its *label*. Two kinds of arc alternate:

- A *candidate* is a stage. It keeps the state, and advances the layers.
- A *boundary* is the send to the next stage. It keeps the layers, and changes the state.

Every contiguous plan of a configuration that beats the cutoff time is a path in this graph.

The graph is built stage by stage. An iteration takes at least as long as any critical path through
its passes, such as the round trip of one micro-batch. For each of a few such paths, an array
`prefix[path, node]` has the shortest length in any pipeline prefix that reaches the node. An arc is
pruned if the resulting bound reaches the cutoff, or if the remaining GPUs cannot run the remaining
layers in time.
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
_MAX_ARCS_EXAMINED = 4 * MAX_CANDIDATES
"""The limit on the arcs that are generated for one graph, pruned ones included."""
_MAX_CACHED_STATES = 300_000
"""The cache of placement graphs is cleared above this many states; a tuning value."""
_CAPACITY_TERMS_PER_ARC = 32
"""Converts the effort of bounding a stage's layers into that of arcs; a tuning value."""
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

    The first result is the i of each value, and the second is the values. For example, `first` =
    [5, 20] and `counts` = [2, 1] give [0, 0, 1] and [5, 6, 20].
    """
    if counts.sum() > MAX_CANDIDATES:
        raise SpentError

    owners = np.repeat(np.arange(len(counts)), counts)
    values_before = counts.cumsum() - counts
    return owners, np.arange(len(owners)) + (first - values_before)[owners]


def _ends_and_warmups(
    min_end: IntArray, max_end: IntArray, warmups: int
) -> tuple[IntArray, IntArray, IntArray]:
    """Return all triples of a node, an end in its range, and an extra warm-up below `warmups`.

    The extra warm-up of a stage is its number of forward passes beyond those of plain 1F1B, before
    its first backward pass.
    """
    # The pair (end, warm-up) is numbered end x `warmups` + warm-up, so each node has one range.
    end_counts = np.maximum(max_end - min_end + 1, 0)
    nodes, pairs = _expand_ranges(min_end * warmups, end_counts * warmups)
    end, extra_warmup = np.divmod(pairs, warmups)
    return nodes, end, extra_warmup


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
    indices. For stage i of suffix s, `trail[CANDIDATE, i, s]` is the stage's row among its
    candidates, and `trail[BOUNDARY, i, s]` is the row of the boundary after it.

    Attributes
    ----------
    paths
        Computes critical paths and exact iteration times for the schedule of the instance.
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

        labels = self._first_labels()
        prefix = np.outer(self.paths.empty_prefix, np.ones(len(labels)))  # The same for each node.
        for stage in range(self.config.stages):
            tick()
            if len(labels) == 0:
                break

            if stage > 0:
                labels, prefix = self._add_boundaries(stage - 1, labels, prefix)
            if len(labels) > 0:
                labels, prefix = self._add_stage(stage, labels, prefix)
            if self.size > MAX_CANDIDATES or self._arcs_examined > _MAX_ARCS_EXAMINED:
                raise SpentError

        self.has_plans = len(labels) > 0

        # A boundary of zero time follows the last stage, so that every stage of a trail has one.
        self.boundaries.append(Boundaries(labels[:1], labels[:1], np.zeros(1), np.zeros(1)))

    def _first_labels(self) -> IntArray:
        """Return the nodes at which plans begin: the first stage's states, with no layers yet."""
        if not self._capacity.is_enough:  # All GPUs together cannot run the model in time.
            return np.zeros(0, np.int64)
        first_states = self.tables.placements.first(self.config.stages)
        return label(first_states, np.zeros_like(first_states))

    @property
    def size(self) -> int:
        """The number of candidates of all stages."""
        return sum(map(len, self._end_labels))

    @property
    def steps(self) -> int:
        """An estimate of the effort of building the graph, in steps of a few nanoseconds."""
        return 100_000 * (1 + len(self.stages)) + 100 * self._arcs_examined

    def _add_stage(
        self, stage: int, labels: IntArray, prefix: FloatArray
    ) -> tuple[IntArray, FloatArray]:
        """Add the candidates of a stage that start at `labels`; return the nodes where they end."""
        tables = self.tables
        state, start = _state_and_layers(labels)
        min_end, max_end = self._end_range(stage, state, start, prefix)

        # The last stage has no extra warm-up.
        is_last = stage == self.config.stages - 1
        warmups = 1 if is_last else tables.max_extra_warmup + 1
        nodes, end, extra_warmup = _ends_and_warmups(min_end, max_end, warmups)
        self._arcs_examined += len(nodes) + self._end_range_effort(len(labels))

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

    def _end_range_effort(self, node_count: int) -> int:
        """Return an estimate of the effort of `_end_range`, as a number of arcs."""
        cluster_tensor_pairs = len(self.tables.least_costs.runners)
        return node_count * cluster_tensor_pairs**2 // _CAPACITY_TERMS_PER_ARC

    def _end_range(
        self, stage: int, state: IntArray, start: IntArray, prefix: FloatArray
    ) -> tuple[IntArray, IntArray]:
        """Return for each node the fewest and the most layers assigned once the stage is added."""
        view = self.tables.view
        placements = self.tables.placements
        chunks = self.config.interleave
        later_stages = self.config.stages - stage - 1

        # The first micro-batch must come through the prefix, and the last must return through it.
        # This stage and all later ones must process all micro-batches in the time that is left.
        seconds_per_batch = (self.cutoff - prefix[ROUND_TRIP]) / self.tables.batches
        max_own_layers, max_later_layers = self._capacity.max_layers(
            stage, placements.free_gpus[state], seconds_per_batch
        )

        # An interleaved stage has several chunks, and every chunk needs a layer.
        min_end = np.maximum(start + chunks, view.layers - max_later_layers)
        max_end = np.minimum(start + max_own_layers, view.layers - later_stages * chunks)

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

        # Go back from the first stage of each suffix, its head, along every boundary into it.
        next_stage = self.stages[stage + 1]
        head = trail[CANDIDATE, 0]
        boundaries = self.boundaries[stage]
        start_labels = label(next_stage.state[head], next_stage.start[head])
        suffix_of_link, boundary_of_link = _join(start_labels, boundaries.target)

        # From each such link of a suffix and a boundary, go back along every candidate into it.
        link, candidate = _join(boundaries.source[boundary_of_link], self._end_labels[stage])
        suffix = suffix_of_link[link]
        boundary = boundary_of_link[link]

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

        # The layers' least costs do not depend on the number of stages, so the cache ignores it.
        least_costs = self._least_costs(config._replace(stages=0))
        tables = StageCostTables(self._placements[key], config, least_costs)
        return StageGraph(tables, cutoff, self.tick)
