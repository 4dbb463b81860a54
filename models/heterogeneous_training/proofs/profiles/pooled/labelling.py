"""Labelling algorithm for the pooled relaxation, a resource-constrained shortest path problem.

A label is a pipeline suffix: its first layer, the GPUs that it leaves, and a few times. Each round
prepends one stage to all labels, then drops those that are dominated or whose bound reaches the
cutoff. With a beam width, only the best labels are extended, and the least bound of the others
limits what is proved.
"""

import functools
import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools, StageKind
from planner.models.heterogeneous_training.proofs.profiles.pooled.prefixes import (
    PrefixBounds,
    StageOptions,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.sailor_bounds import (
    SailorBounds,
    SailorTransfers,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.schedule_bounds import (
    PoolTransfers,
    ScheduleBounds,
)
from planner.models.heterogeneous_training.proofs.profiles.work_bound import family_groups
from planner.models.heterogeneous_training.view import Configuration

_BATCH = 4_096
"""Labels that are processed at once."""
_RIVALS = 3
"""Labels per state against which dominance is tested."""
_KEPT_PIPELINES = 4


class PooledPipeline(NamedTuple):
    """Pooled stages, each with its number of layers, and a lower bound on their time."""

    seconds: float
    stages: tuple[tuple[StageKind, int], ...]


class LabellingResult(NamedTuple):
    """A time that no plan of a family beats, and its best pipelines below the cutoff."""

    bound: float
    pipelines: list[PooledPipeline]
    is_complete: bool
    """Whether all labels were followed that could lead to a better one."""


class _Labels(NamedTuple):
    """Pipeline suffixes with equally many stages, one per row."""

    parent: IntArray
    """The label with one stage less."""
    kind: IntArray
    start: IntArray
    """Kind and first layer of the front stage."""
    left: IntArray
    """GPUs per replica as `[label, limit]`."""
    times: FloatArray
    """`[label, component]`; see `PrefixBounds`."""

    def take(self, rows: IntArray) -> "_Labels":
        """Return some of the labels."""
        return _Labels._make(x[rows] for x in self)


def bounds_factory(pools: Pools) -> Callable[[Configuration, list[int], Effort], PrefixBounds]:
    """Return the constructor of the bounds for an entry of `family_groups`."""
    if pools.view.sailor_fits:
        return functools.partial(SailorBounds, SailorTransfers(pools))
    return functools.partial(ScheduleBounds, PoolTransfers(pools))


def has_faster_pooled(pools: Pools, value: float, effort: Effort) -> bool:
    """Return whether a pipeline of pooled stages takes less than `value`; raises `SpentError`."""
    opened = bounds_factory(pools)
    return any(
        search_labels(opened(*x, effort), value).pipelines for x in family_groups(pools.view)
    )


def search_labels(
    prefixes: PrefixBounds, cutoff: float, width: int | None = None
) -> LabellingResult:
    """Return a family's bound and best pipelines; `width` is the beam width, `None` is exact."""
    root_bound, pools, view = prefixes.narrow(cutoff), prefixes.pools, prefixes.pools.view
    if root_bound >= cutoff:
        return LabellingResult(cutoff, [], True)
    none, last = np.zeros(1, np.int64), np.array([view.layers])
    levels = [_Labels(none, none, last, prefixes.supply[None], prefixes.empty_label().T)]
    pipelines, dropped_bound = list[PooledPipeline](), math.inf
    while len(levels[-1].start) and (count := len(levels)) <= view.pipelines[-1]:
        extensions = [
            _extended(prefixes, levels[-1], rows, count, cutoff)
            for rows in _batches(len(levels[-1].start))
        ]
        labels = _Labels._make(map(np.concatenate, zip(*extensions, strict=True)))
        labels = labels.take(_undominated(prefixes, labels))
        bounds = np.concatenate(
            [
                prefixes.bounds(batch.start, batch.left, batch.times.T).min(axis=0)
                for batch in map(labels.take, _batches(len(labels.start)))
            ]
        )
        order = np.argsort(bounds, kind="stable")
        complete = order[(labels.start[order] == 0) & (bounds[order] < cutoff)]
        for row in complete[:_KEPT_PIPELINES] if count in view.pipelines else ():
            pipelines.append(
                PooledPipeline(float(bounds[row]), _stages(pools, [*levels, labels], row))
            )
        cutoff = min([cutoff, *(x.seconds for x in pipelines)])
        order = order[(labels.start[order] > 0) & (bounds[order] < cutoff)]
        if width is not None and len(order) > width:
            dropped_bound = min(dropped_bound, float(bounds[order[width]]))
            # Labels with few layers look best, so the best at every first layer is kept too.
            _, leaders = np.unique(labels.start[order], return_index=True)
            order = order[np.union1d(np.arange(width), leaders)]
        levels.append(labels.take(order))
    pipelines.sort(key=lambda pipeline: pipeline.seconds)
    return LabellingResult(
        min(cutoff, max(root_bound, dropped_bound)),
        pipelines[:_KEPT_PIPELINES],
        dropped_bound >= cutoff,
    )


def _batches(count: int) -> list[IntArray]:
    return np.array_split(np.arange(count), 1 + count // _BATCH)


def _extended(
    prefixes: PrefixBounds, labels: _Labels, rows: IntArray, count: int, cutoff: float
) -> _Labels:
    """Return the labels of `count` stages that extend `rows` and pass a quick test of `cutoff`."""
    pools, options = prefixes.pools, prefixes.options
    depth = prefixes.tables.depth[options.kind, options.start, options.end]
    fitting = np.flatnonzero(depth >= prefixes.in_flight(count))
    first = options.end[fitting].searchsorted(labels.start[rows])
    counts = options.end[fitting].searchsorted(labels.start[rows], "right") - first
    prefixes.effort.spend(200 + int(counts.sum()) // 30)
    parents = np.repeat(rows, counts)
    choices = fitting[np.arange(len(parents)) + np.repeat(first - counts.cumsum() + counts, counts)]
    available = np.repeat(prefixes.gpu_weights(labels.left[rows])[:, 0], counts)
    required, loads_before = prefixes.prefix_requirements()
    affordable = required[choices] <= available
    parents, choices = parents[affordable], choices[affordable]
    prefixes.effort.spend(len(parents) // 3)
    stages = StageOptions._make(x[choices] for x in options)
    times = prefixes.extend_labels(labels.times[parents].T, labels.kind[parents], stages, count)
    left = labels.left[parents] - pools.demand[stages.kind]
    seconds = prefixes.seconds(times, loads_before[choices], prefixes.boxes.hull())[0]
    keep = np.flatnonzero((left.min(axis=1) >= 0) & (seconds < cutoff))
    return _Labels(parents, stages.kind, stages.start, left, times.T).take(keep)


def _undominated(prefixes: PrefixBounds, labels: _Labels) -> IntArray:
    """Return the labels that the best few of the same state do not dominate."""
    # A hash brings equal states together; they are compared in full below.
    state = np.column_stack([labels.kind, labels.start, labels.left])
    times = labels.times
    hashed = state @ 1_000_003 ** np.arange(state.shape[1])
    seconds = prefixes.seconds(times.T, np.zeros(1), prefixes.boxes.hull())[0]
    rows, kept = np.lexsort((times.sum(axis=1), seconds, hashed)), []
    group = np.diff(state[rows], axis=0, prepend=-1).any(axis=1).cumsum()
    for _ in range(_RIVALS):
        rival = rows[group.searchsorted(group)]
        kept.append(rows[rival == rows])
        stays = ~prefixes.dominates(times[rival].T, times[rows].T)
        rows, group = rows[stays], group[stays]
    return np.concatenate([*kept, rows])


def _stages(pools: Pools, levels: list[_Labels], row: int) -> tuple[tuple[StageKind, int], ...]:
    """Return the stages of a complete pipeline, by following the parents of its label."""
    stages = []
    for labels, later in zip(levels[:0:-1], levels[-2::-1], strict=True):
        parent = labels.parent[row]
        stages.append((pools.kinds[labels.kind[row]], int(later.start[parent] - labels.start[row])))
        row = parent
    return tuple(stages)
