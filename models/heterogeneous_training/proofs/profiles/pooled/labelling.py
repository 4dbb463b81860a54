"""Labelling algorithm for the pooled relaxation, a resource-constrained shortest path problem.

The relaxation merges similar clusters into pools (see `pools`). A pipeline is then a sequence of
stages, each with a *kind* (pool, TP degree and recomputation) and a range of layers, within limits
on the total number of GPUs. Its time is a lower bound on that of every plan that it stands for.

A *label* is a pipeline suffix. It has a *state* (its first stage's kind and first layer, and the
GPUs that it leaves free) and a few critical-path times. Each round of `search_labels` prepends one
stage to all labels. It then drops the labels that are dominated, or whose bound reaches the cutoff.
With a beam width, only the best labels are extended, and the lowest bound of the others limits
what is proved.

`PrefixBounds` defines the times, lists the possible stages (*options*), and bounds the *prefix*
that must still precede a suffix. It divides the plans into *boxes* by the times of their slowest
stages, and gives a bound for each box.

One search covers a *family*: fixed parallelism degrees, with any number of stages. The arguments of
`effort.spend` are tuning values that estimate microseconds.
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

# Tuning values.
_BATCH_SIZE = 4_096
"""The number of labels that are processed at once."""
_DOMINANCE_TESTS = 3
"""Each label is tested for dominance against this many of the best labels with the same state."""
_MAX_PIPELINES = 4
"""The number of best pipelines that a search returns."""

_HASH_BASE = 1_000_003
"""A prime, as the base of a polynomial hash."""


class PooledPipeline(NamedTuple):
    """A complete pipeline of the relaxation."""

    seconds: float
    """A lower bound on its iteration time."""
    stages: tuple[tuple[StageKind, int], ...]
    """The kind of each stage, and its number of layers."""


class LabellingResult(NamedTuple):
    """The result of `search_labels` for one family."""

    bound: float
    """A time that no plan of the family beats; at most the cutoff."""
    pipelines: list[PooledPipeline]
    """The best pipelines below the cutoff, the fastest first."""
    is_complete: bool
    """Whether the beam dropped no label that could have led to a better pipeline."""


class _Labels(NamedTuple):
    """Pipeline suffixes with equally many stages, one per row."""

    parent: IntArray
    """The row of the same suffix without its first stage, among the previous round's labels."""
    kind: IntArray
    start: IntArray
    """The kind and the first layer of the suffix's first stage."""
    free_gpus: IntArray
    """The GPUs per replica that are left for earlier stages, as `[label, limit]`."""
    times: FloatArray
    """`[label, component]`; see `PrefixBounds`."""

    def take(self, rows: IntArray) -> "_Labels":
        """Return the given labels."""
        return _Labels._make(column[rows] for column in self)


def bounds_factory(pools: Pools) -> Callable[[Configuration, list[int], Effort], PrefixBounds]:
    """Return a function that builds the bounds of a family, given its DP degrees and an effort."""
    if pools.view.sailor_fits:
        return functools.partial(SailorBounds, SailorTransfers(pools))
    return functools.partial(ScheduleBounds, PoolTransfers(pools))


def has_faster_pooled(pools: Pools, value: float, effort: Effort) -> bool:
    """Return whether a pooled pipeline takes less than `value` seconds; may raise `SpentError`."""
    make_bounds = bounds_factory(pools)
    for family, data_degrees in family_groups(pools.view):
        if search_labels(make_bounds(family, data_degrees, effort), value).pipelines:
            return True
    return False


def search_labels(
    prefixes: PrefixBounds, cutoff: float, width: int | None = None
) -> LabellingResult:
    """Return the bound of a family, and its best pipelines below `cutoff` seconds.

    `width` is the beam width: the number of labels that a round passes on. `None` keeps all, which
    makes the search exact. `prefixes` is narrowed to the cutoff in place.
    """
    view = prefixes.pools.view
    root_bound = prefixes.narrow(cutoff)
    if root_bound >= cutoff:
        return LabellingResult(cutoff, [], is_complete=True)

    # `rounds[n]` has the suffixes of n stages. The empty suffix has no real parent or kind.
    empty_suffix = _Labels(
        parent=np.zeros(1, np.int64),
        kind=np.zeros(1, np.int64),
        start=np.array([view.layers]),
        free_gpus=prefixes.supply[None],
        times=prefixes.empty_label().T,
    )
    rounds = [empty_suffix]
    pipelines: list[PooledPipeline] = []
    dropped_bound = math.inf

    for stage_count in range(1, view.pipelines[-1] + 1):
        if len(rounds[-1].start) == 0:
            break

        labels, bounds = _next_round(prefixes, rounds[-1], stage_count, cutoff)
        order = np.argsort(bounds, kind="stable")

        # A suffix that starts at layer 0 is a whole pipeline, and lowers the cutoff.
        if stage_count in view.pipelines:
            whole = order[(labels.start[order] == 0) & (bounds[order] < cutoff)]
            for row in whole[:_MAX_PIPELINES]:
                stages = _stages(prefixes.pools, [*rounds, labels], row)
                pipelines.append(PooledPipeline(float(bounds[row]), stages))
                cutoff = min(cutoff, float(bounds[row]))

        order = order[(labels.start[order] > 0) & (bounds[order] < cutoff)]
        if width is not None and len(order) > width:
            dropped_bound = min(dropped_bound, float(bounds[order[width]]))

            # Labels with few layers look best, so the best one for every first layer is kept too.
            _, best_by_start = np.unique(labels.start[order], return_index=True)
            order = order[np.union1d(np.arange(width), best_by_start)]
        rounds.append(labels.take(order))

    pipelines.sort(key=lambda pipeline: pipeline.seconds)
    return LabellingResult(
        bound=min(cutoff, max(root_bound, dropped_bound)),
        pipelines=pipelines[:_MAX_PIPELINES],
        is_complete=dropped_bound >= cutoff,
    )


def _next_round(
    prefixes: PrefixBounds, previous: _Labels, stage_count: int, cutoff: float
) -> tuple[_Labels, FloatArray]:
    """Return the undominated labels of `stage_count` stages, and the bound of each."""
    batches = [
        _extend(prefixes, previous, rows, stage_count, cutoff) for rows in _batches(previous)
    ]
    labels = _Labels._make(map(np.concatenate, zip(*batches, strict=True)))
    labels = labels.take(_undominated(prefixes, labels))

    # A completion may lie in any box of `prefixes`, so the lowest bound counts.
    bounds = []
    for rows in _batches(labels):
        batch = labels.take(rows)
        bounds.append(prefixes.bounds(batch.start, batch.free_gpus, batch.times.T).min(axis=0))
    return labels, np.concatenate(bounds)


def _batches(labels: _Labels) -> list[IntArray]:
    """Split the rows of the labels into at least one batch."""
    count = len(labels.start)
    return np.array_split(np.arange(count), 1 + count // _BATCH_SIZE)


def _extend(
    prefixes: PrefixBounds, labels: _Labels, rows: IntArray, stage_count: int, cutoff: float
) -> _Labels:
    """Prepend every possible stage to the labels `rows`; return those that pass a quick bound."""
    options = prefixes.options

    # The new stage must have memory for its micro-batches in flight.
    max_in_flight = prefixes.tables.depth[options.kind, options.start, options.end]
    fitting = np.flatnonzero(max_in_flight >= prefixes.in_flight(stage_count))

    # Pair each label with the options that end where it starts. Options are sorted by their end,
    # so these are `counts` consecutive ones from `first`.
    fitting_ends = options.end[fitting]
    first = fitting_ends.searchsorted(labels.start[rows])
    counts = fitting_ends.searchsorted(labels.start[rows], "right") - first
    prefixes.effort.spend(200 + int(counts.sum()) // 30)
    parents = np.repeat(rows, counts)
    pairs_before = counts.cumsum() - counts
    index_in_fitting = np.arange(len(parents)) + np.repeat(first - pairs_before, counts)
    choices = fitting[index_in_fitting]

    # The free GPUs must suffice for the new stage and for some prefix before it.
    # Both are measured as a weighted sum of GPUs, by the first of the prefixes' weight vectors.
    weight_by_label = prefixes.gpu_weights(labels.free_gpus[rows])[:, 0]
    free_weight = np.repeat(weight_by_label, counts)
    required_weight, prefix_loads = prefixes.prefix_requirements()
    may_have_gpus = required_weight[choices] <= free_weight
    parents = parents[may_have_gpus]
    choices = choices[may_have_gpus]
    prefixes.effort.spend(len(parents) // 3)

    stages = options.take(choices)
    times = prefixes.extend_labels(
        labels.times[parents].T, labels.kind[parents], stages, stage_count
    )
    free_gpus = labels.free_gpus[parents] - prefixes.pools.demand[stages.kind]
    extended = _Labels(parents, stages.kind, stages.start, free_gpus, times.T)

    # The quick bound treats all boxes as one.
    [quick_bound] = prefixes.seconds(times, prefix_loads[choices], prefixes.boxes.hull())
    return extended.take(np.flatnonzero((free_gpus.min(axis=1) >= 0) & (quick_bound < cutoff)))


def _undominated(prefixes: PrefixBounds, labels: _Labels) -> IntArray:
    """Return the rows of the labels that the best few with the same state do not dominate."""
    state = np.column_stack([labels.kind, labels.start, labels.free_gpus])
    times = labels.times

    # Sort by a hash of the state, and within a state the best label first, by its bound without a
    # prefix. Neighbouring states are then compared in full, so a collision of hashes does no harm.
    state_hash = state @ _HASH_BASE ** np.arange(state.shape[1])
    [seconds] = prefixes.seconds(times.T, np.zeros(1), prefixes.boxes.hull())
    rows = np.lexsort((times.sum(axis=1), seconds, state_hash))
    starts_group = np.diff(state[rows], axis=0, prepend=-1).any(axis=1)
    group = starts_group.cumsum()

    # Accept the first label of each group, and remove all that it dominates, including itself.
    accepted = []
    for _ in range(_DOMINANCE_TESTS):
        # `group` is sorted, so searching it for itself finds the first entry of each row's group.
        leader = rows[group.searchsorted(group)]
        accepted.append(rows[leader == rows])

        survives = ~prefixes.dominates(times[leader].T, times[rows].T)
        rows = rows[survives]
        group = group[survives]
    return np.concatenate([*accepted, rows])


def _stages(pools: Pools, rounds: list[_Labels], row: int) -> tuple[tuple[StageKind, int], ...]:
    """Return the stages of label `row` of the last round, by following its parents."""
    stages = []
    for stage_count in range(len(rounds) - 1, 0, -1):
        labels = rounds[stage_count]
        parent = labels.parent[row]
        layer_count = rounds[stage_count - 1].start[parent] - labels.start[row]
        stages.append((pools.kinds[labels.kind[row]], int(layer_count)))
        row = parent
    return tuple(stages)
