"""The layered graph of candidate pipeline stages, built by forward dynamic programming.

A node (label) is a placement state and the number of layers assigned so far. Candidate stages and
the boundaries between them are the arcs, so every contiguous plan of a configuration that beats the
cutoff is a path.

Each node carries the least critical-path lengths of any prefix that reaches it. A candidate is
pruned if its bound reaches the cutoff, or if the remaining GPUs cannot hold the remaining layers in
time.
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
"""Of one stage graph; each takes about 200 bytes."""
_MAX_CACHED_STATES = 300_000
_LAYER_BITS = 10


def label(state: IntArray, layers: IntArray) -> IntArray:
    """Return one number for a state of the placement and the layers done."""
    return state << _LAYER_BITS | layers


class Boundaries(NamedTuple):
    """Boundaries from the label at which a stage ends to that at which the next starts."""

    source: IntArray
    target: IntArray
    busy: FloatArray
    delay: FloatArray


def _expand_ranges(first: IntArray, counts: IntArray) -> tuple[IntArray, IntArray]:
    """Return pairs of each row and `first[row]`, `first[row] + 1`, ..., `counts[row]` of them."""
    if counts.sum() > MAX_CANDIDATES:
        raise SpentError
    rows = np.repeat(np.arange(len(counts)), counts)
    return rows, np.arange(len(rows)) + (first - counts.cumsum() + counts)[rows]


def _join(keys: IntArray, ordered: IntArray) -> tuple[IntArray, IntArray]:
    """Return all pairs of indices at which `keys` and the sorted `ordered` are equal."""
    first = ordered.searchsorted(keys)
    return _expand_ranges(first, ordered.searchsorted(keys, "right") - first)


def _minimum_by_label(ordered: IntArray, prefix: FloatArray) -> tuple[IntArray, FloatArray]:
    """Return each label once, with the minimum of each path length over its duplicates."""
    firsts = np.flatnonzero(ordered != np.append(-1, ordered[:-1]))
    return ordered[firsts], np.minimum.reduceat(prefix, firsts, axis=1)


class StageGraph:
    """Candidates and boundaries by stage; raises `SpentError` where they are too many.

    Plans are assembled from the last stage backwards. A `trail` holds the suffixes of many plans
    as two index arrays `[stage, plan]`: that of the candidate, and that of the boundary after it.
    """

    def __init__(self, tables: StageCostTables, cutoff: float, tick: Callable[[], None]) -> None:
        self.tables, self.config, self.cutoff = tables, tables.config, cutoff
        schedule = (
            BlockingPaths if tables.view.blocks_sends(self.config.interleave) else OverlappingPaths
        )
        self.paths = (SailorPaths if tables.view.sailor_fits else schedule)(tables)
        self.stages: list[Candidates] = []
        self.prefix: list[FloatArray] = []
        """For each stage, the least path lengths before its candidates: `[path, candidate]`."""
        self.crossings: list[Boundaries] = []
        self._ends: list[IntArray] = []
        self.tried = 0
        """Candidates and boundaries that were looked at."""
        self._capacity = LayerCapacity(tables.least, self.config, cutoff)
        labels = np.zeros(0, np.int64)
        if self._capacity.is_enough:
            labels = tables.graph.first(self.config.stages) << _LAYER_BITS
        prefix = np.outer(self.paths.empty_prefix, np.ones(len(labels)))
        for stage in range(self.config.stages):
            tick()
            if not len(labels):
                break
            if stage:
                labels, prefix = self._add_boundaries(stage - 1, labels, prefix)
            if len(labels):
                labels, prefix = self._add_stage(stage, labels, prefix)
            if self.size > MAX_CANDIDATES or self.tried > 4 * MAX_CANDIDATES:
                raise SpentError
        self.has_plans = bool(len(labels))
        """Whether any plan is left."""
        # A free boundary after the last stage, so that every stage of a trail has one.
        self.crossings.append(Boundaries(labels[:1], labels[:1], np.zeros(1), np.zeros(1)))

    @property
    def size(self) -> int:
        """Number of candidates."""
        return sum(map(len, self._ends))

    @property
    def steps(self) -> int:
        """The effort of building the graph, in the steps of `branch_and_bound`."""
        return 100_000 * (1 + len(self.stages)) + 100 * self.tried

    def _add_stage(
        self, stage: int, labels: IntArray, prefix: FloatArray
    ) -> tuple[IntArray, FloatArray]:
        """Add the candidates of a stage that start at `labels`; return the nodes where they end."""
        tables, view, chunks = self.tables, self.tables.view, self.config.interleave
        state, start = np.divmod(labels, 1 << _LAYER_BITS)
        later_stages = self.config.stages - stage - 1
        seconds = (self.cutoff - prefix[ROUND_TRIP]) / tables.batches
        here, after = self._capacity.max_layers(stage, tables.graph.left[state], seconds)
        low = np.maximum(start + chunks, view.layers - after)
        high = np.minimum(start + here, view.layers - later_stages * chunks)
        if view.search.every_cluster and not later_stages:
            high *= [tables.graph.states[x].entered.bit_count() == len(view.alive) for x in state]
        depths = tables.extra + 1 if later_stages else 1
        rows, end_and_warmup = _expand_ranges(low * depths, np.maximum(high - low + 1, 0) * depths)
        self.tried += len(rows) + len(labels) * len(tables.least.runners) ** 2 // 32
        fit, candidates = tables.stages(
            stage, state[rows], start[rows], *np.divmod(end_and_warmup, depths)
        )
        before = prefix[:, rows[fit]]
        bound, prefix = self.paths.append_stage(stage, before, candidates)
        keep = np.flatnonzero(bound < self.cutoff)
        ends = label(candidates.state, candidates.end)
        keep = keep[np.argsort(ends[keep], kind="stable")]
        self.stages.append(Candidates._make(each[keep] for each in candidates))
        self.prefix.append(before[:, keep])
        self._ends.append(ends[keep])
        return _minimum_by_label(ends[keep], prefix[:, keep])

    def _add_boundaries(
        self, stage: int, labels: IntArray, prefix: FloatArray
    ) -> tuple[IntArray, FloatArray]:
        """Add the boundaries after a stage; return the nodes where the next stage starts."""
        state, end = np.divmod(labels, 1 << _LAYER_BITS)
        edges = self.tables.graph.edges(np.unique(state))
        sources, targets = edges[:, :2].astype(np.int64).T
        rows, edge = _join(state, sources)
        busy, delay = self.paths.boundary(stage, edges[edge], end[rows])
        self.tried += len(rows)
        joined = np.isfinite(busy + delay)
        rows, edge, busy, delay = rows[joined], edge[joined], busy[joined], delay[joined]
        bound, prefix = self.paths.append_boundary(stage, prefix[:, rows], busy, delay)
        target = label(targets[edge], end[rows])
        keep = np.flatnonzero(bound < self.cutoff)
        keep = keep[np.argsort(target[keep], kind="stable")]
        self.crossings.append(Boundaries(labels[rows[keep]], target[keep], busy[keep], delay[keep]))
        return _minimum_by_label(target[keep], prefix[:, keep])

    def extensions(self, trail: IntArray) -> tuple[IntArray, IntArray]:
        """Return all ways to prepend a stage: the suffix that each extends, and its trail entry."""
        stage = self.config.stages - trail.shape[1] - 1
        if not trail.shape[1]:
            every = np.arange(len(self._ends[stage]))
            return 0 * every, np.array([every, 0 * every])
        after, head, crossings = self.stages[stage + 1], trail[0, 0], self.crossings[stage]
        plan, crossing = _join(label(after.state[head], after.start[head]), crossings.target)
        rows, candidate = _join(crossings.source[crossing], self._ends[stage])
        keep = self.stages[stage].extra[candidate] >= after.extra[head[plan[rows]]]
        return plan[rows[keep]], np.array([candidate[keep], crossing[rows[keep]]])

    def suffixes(self, trail: IntArray) -> Suffixes:
        """Return the costs of the stages and boundaries of a trail."""
        length = trail.shape[1]
        candidates = [
            [x[index] for x in each]
            for each, index in zip(self.stages[-length:], trail[0], strict=True)
        ]
        sends = [
            (x.busy[index], x.delay[index])
            for x, index in zip(self.crossings[-length:], trail[1], strict=True)
        ]
        return Suffixes(
            Candidates._make(map(np.array, zip(*candidates, strict=True))),
            *np.array(sends).swapaxes(0, 1),
        )

    def plan(self, trail: IntArray, number: int) -> PipelinePlan:
        """Return one plan of a trail that has all stages."""
        config, stages = self.config, []
        for candidates, index in zip(self.stages, trail[0, :, number], strict=True):
            place = self.tables.graph.states[candidates.state[index]].place
            stages.append(
                Stage(
                    hosts=self.tables.view.hosts(place),
                    layers=int(candidates.end[index] - candidates.start[index]),
                    tensor=place.tensor,
                    recompute=config.recomputes[candidates.recompute[index]],
                    extra_warmup=int(candidates.extra[index]),
                )
            )
        return config.plan(stages)


class StageGraphBuilder:
    """Builds stage graphs, caching what configurations share; `tick` may raise to stop."""

    def __init__(self, view: View, tick: Callable[[], None] = lambda: None) -> None:
        self.view, self.tick = view, tick
        self._graphs: dict[object, PlacementGraph] = {}
        self._least_costs = functools.lru_cache(2_048)(functools.partial(LeastLayerCosts, view))

    def below(
        self, config: Configuration, cutoff: float, order: Sequence[int] | None = None
    ) -> StageGraph:
        """Return the stage graph of a configuration that has a work bound, pruned at `cutoff`."""
        key = config.tensors, config.data, config.interleave > 1, order
        if key not in self._graphs:
            if sum(len(graph.states) for graph in self._graphs.values()) > _MAX_CACHED_STATES:
                self._graphs.clear()
            self._graphs[key] = PlacementGraph(self.view, config, order)
        least = self._least_costs(config._replace(stages=0))
        return StageGraph(StageCostTables(self._graphs[key], config, least), cutoff, self.tick)
