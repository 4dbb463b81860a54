"""Every pipeline of pooled stages below a ceiling, by labels from the last stage to the first."""

import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs import sailor
from planner.models.heterogeneous_training.pooled.pools import Kind, Pools
from planner.models.heterogeneous_training.pooled.prefixes import Prefixes
from planner.models.heterogeneous_training.recheck import Effort
from planner.models.heterogeneous_training.view import Setting, View

_BATCH, _RIVALS, _KEPT_PIPELINES = 4_096, 3, 4


class Pipeline(NamedTuple):
    """Pooled stages, each with its number of layers, and the least seconds of an iteration."""

    seconds: float
    stages: tuple[tuple[Kind, int], ...]


class Outcome(NamedTuple):
    """A time that no plan of a family beats, and its best pipelines below the ceiling."""

    bound: float
    pipelines: list[Pipeline]
    is_complete: bool
    """Whether all labels were followed that could lead to a better one."""


class _Labels(NamedTuple):
    """The last stages of many pipelines; times in seconds."""

    parent: IntArray
    """The label with one stage less."""
    kind: IntArray
    start: IntArray
    """Kind and first layer of the front stage."""
    left: IntArray
    """GPUs per replica as `[label, limit]`."""
    front: FloatArray
    """The load of the front stage, without its send to the stage before."""
    total: FloatArray
    peak: FloatArray
    sync: FloatArray
    update: FloatArray

    def at(self, rows: IntArray) -> "_Labels":
        """Return some of the labels."""
        return _Labels._make(x[rows] for x in self)


def families(view: View) -> Iterator[tuple[Setting, list[int]]]:
    """Yield data degrees with equally many micro-batches, after the family of the least one."""
    alike: dict[tuple[object, ...], list[Setting]] = {}
    for family in view.families():
        if not view.indivisible(family.data, family.micro_batch, 1, 1):
            batches = view.batches(family.data, family.micro_batch)
            alike.setdefault((family.tensors, family.micro_batch, batches), []).append(family)
    return ((group[0], [family.data for family in group]) for group in alike.values())


def has_faster_pooled(pools: Pools, value: float, effort: Effort) -> bool:
    """Return whether a pipeline of pooled stages takes less than `value`; raises `SpentError`."""
    return any(
        explore(Prefixes(pools, family, datas, effort), value).pipelines
        for family, datas in families(pools.view)
    )


def explore(prefixes: Prefixes, ceiling: float, width: int | None = None) -> Outcome:
    """Return what is known of a family after following `width` labels per stage, or all."""
    floor, pools, view = prefixes.narrow(ceiling), prefixes.pools, prefixes.pools.view
    if floor >= ceiling:
        return Outcome(ceiling, [], True)
    zero, boxes = np.zeros(1), prefixes.boxes
    # Every plan reaches the least peak and sync; starting from them makes more labels alike.
    levels = [
        _Labels(
            parent=np.zeros(1, np.int64),
            kind=np.zeros(1, np.int64),
            start=np.array([view.layers]),
            left=prefixes.supply[None],
            front=zero,
            total=zero,
            peak=zero + boxes.low_peak.min(),
            sync=zero + boxes.low_sync.min(),
            update=zero,
        )
    ]
    found, dropped = list[Pipeline](), math.inf
    while len(levels[-1].start) and (count := len(levels)) <= view.pipelines[-1]:
        parts = [
            _extended(prefixes, levels[-1], rows, count, ceiling)
            for rows in _batches(len(levels[-1].start))
        ]
        labels = _Labels._make(map(np.concatenate, zip(*parts, strict=True)))
        labels = labels.at(_undominated(labels, prefixes.batches))
        bounds = labels.total + labels.update
        for rows in _batches(len(bounds)):
            own = labels.at(rows)
            bounds[rows] += prefixes.bound(own.start, own.left, own.peak, own.sync)
        order = np.argsort(bounds, kind="stable")
        whole = order[(labels.start[order] == 0) & (bounds[order] < ceiling)]
        for row in whole[:_KEPT_PIPELINES] if count in view.pipelines else ():
            found.append(Pipeline(float(bounds[row]), _stages(pools, [*levels, labels], row)))
        ceiling = min([ceiling, *(x.seconds for x in found)])
        order = order[(labels.start[order] > 0) & (bounds[order] < ceiling)]
        if width is not None and len(order) > width:
            dropped = min(dropped, float(bounds[order[width]]))
            # Labels with few layers look best, so the best at every first layer is kept too.
            _, leaders = np.unique(labels.start[order], return_index=True)
            order = order[np.union1d(np.arange(width), leaders)]
        levels.append(labels.at(order))
    found.sort(key=lambda pipeline: pipeline.seconds)
    return Outcome(min(ceiling, max(floor, dropped)), found[:_KEPT_PIPELINES], dropped >= ceiling)


def _batches(count: int) -> list[IntArray]:
    return np.array_split(np.arange(count), 1 + count // _BATCH)


def _extended(
    prefixes: Prefixes, labels: _Labels, rows: IntArray, count: int, ceiling: float
) -> _Labels:
    """Return the labels of `count` stages that extend `rows` and pass a quick test of `ceiling`."""
    pools, options = prefixes.pools, prefixes.options
    fitting = np.flatnonzero(options.depth >= count)
    first = options.end[fitting].searchsorted(labels.start[rows])
    counts = options.end[fitting].searchsorted(labels.start[rows], "right") - first
    prefixes.effort.spend(200 + int(counts.sum()) // 30)
    old = np.repeat(rows, counts)
    new = fitting[np.arange(len(old)) + np.repeat(first - counts.cumsum() + counts, counts)]
    funds = np.repeat(prefixes.worth(labels.left[rows])[:, 0], counts)
    price, loads_before = prefixes.needs()
    affordable = price[new] <= funds
    old, new = old[affordable], new[affordable]
    prefixes.effort.spend(len(old) // 3)
    kind, start, end = options.kind[new], options.start[new], options.end[new]
    down = up = np.zeros(len(new))
    if count > 1:
        send = pools.tables(prefixes.family.micro_batch).send
        down_count = np.where(start == 0, sailor.send_counts(0, count)[0], 1)
        down = down_count * send[kind, labels.kind[old], end - 1]
        up = sailor.send_counts(1, count)[1] * send[labels.kind[old], kind, end]
    load = options.work[new] + down
    longer = _Labels(
        parent=old,
        kind=kind,
        start=start,
        left=labels.left[old] - pools.demand[kind],
        front=load,
        total=labels.total[old] + up + load,
        peak=np.max([labels.peak[old], labels.front[old] + up, load, options.load[new]], axis=0),
        sync=np.maximum(labels.sync[old], options.sync[new]),
        update=np.maximum(labels.update[old], options.update[new]),
    )
    repeated = (prefixes.batches - 1) * longer.peak if prefixes.batches > 1 else 0
    seconds = loads_before[new] + longer.total + repeated + longer.sync + longer.update
    return longer.at(np.flatnonzero((longer.left.min(axis=1) >= 0) & (seconds < ceiling)))


def _undominated(labels: _Labels, batches: int) -> IntArray:
    """Return the labels for which none with the same state is found that is always as good."""
    # A hash brings equal states together; they are compared in full below.
    state = np.column_stack([labels.kind, labels.start, labels.left])
    hashed = state @ 1_000_003 ** np.arange(state.shape[1])
    seconds = labels.total + (batches - 1) * labels.peak + labels.sync + labels.update
    rows, kept = np.lexsort((seconds, hashed)), []
    group = np.diff(state[rows], axis=0, prepend=-1).any(axis=1).cumsum()
    for _ in range(_RIVALS):
        rival = rows[group.searchsorted(group)]
        front, peak, sync, update = (
            np.maximum(x[rival] - x[rows], 0)
            for x in (labels.front, labels.peak, labels.sync, labels.update)
        )
        handicap = (batches - 1) * np.maximum(front, peak) + sync + update
        kept.append(rows[rival == rows])
        stays = labels.total[rows] < labels.total[rival] + handicap
        rows, group = rows[stays], group[stays]
    return np.concatenate([*kept, rows])


def _stages(pools: Pools, levels: list[_Labels], row: int) -> tuple[tuple[Kind, int], ...]:
    """Return the stages of a whole pipeline of the last level."""
    found = []
    for labels, later in zip(levels[:0:-1], levels[-2::-1], strict=True):
        parent = labels.parent[row]
        found.append((pools.kinds[labels.kind[row]], int(later.start[parent] - labels.start[row])))
        row = parent
    return tuple(found)
