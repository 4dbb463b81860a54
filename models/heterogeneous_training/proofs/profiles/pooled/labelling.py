"""Labelling algorithm for the pooled relaxation, a resource-constrained shortest path problem.

The relaxation merges similar clusters into pools. A pipeline is then a sequence of stages, each
with a range of layers and a *kind* (pool, TP degree and recomputation), within limits on the total
number of GPUs. Its time is a lower bound on that of every plan that it stands for.

Pipelines are built from the last stage backwards, and a *label* is such a suffix of a pipeline.
Each round of `search_labels` prepends one stage to all labels. It then drops those that another
label dominates, and those whose lower bound reaches the cutoff. The bounds come from
`PrefixBounds`, which estimates the stages that must still precede a suffix, its *prefix*.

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
"""Each label is tested for dominance against this many of the best comparable labels."""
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
    """The GPUs per replica left for earlier stages under each limit, `[label, limit]`."""
    times: FloatArray
    """A few critical-path times of the suffix, as `[label, component]`. `PrefixBounds` defines
    them, and takes them transposed."""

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
    makes the search exact. `prefixes` is changed to cover only the plans below the cutoff.
    """
    view = prefixes.pools.view
    allowed_stage_counts = view.pipelines  # In ascending order.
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
    dropped_bound = math.inf  # The lowest bound of any label beyond the beam width.

    for stage_count in range(1, allowed_stage_counts[-1] + 1):
        if len(rounds[-1].start) == 0:
            break

        labels, bounds = _next_round(prefixes, rounds[-1], stage_count, cutoff)
        ranked = np.argsort(bounds, kind="stable")

        # A suffix that starts at layer 0 is a whole pipeline, and lowers the cutoff.
        if stage_count in allowed_stage_counts:
            whole = ranked[(labels.start[ranked] == 0) & (bounds[ranked] < cutoff)]
            for row in whole[:_MAX_PIPELINES]:
                stages = _stages(prefixes.pools, [*rounds, labels], row)
                pipelines.append(PooledPipeline(float(bounds[row]), stages))
                cutoff = min(cutoff, float(bounds[row]))

        to_extend = ranked[(labels.start[ranked] > 0) & (bounds[ranked] < cutoff)]
        if width is not None and len(to_extend) > width:
            dropped_bound = min(dropped_bound, float(bounds[to_extend[width]]))
            to_extend = _beam(labels, to_extend, width)
        rounds.append(labels.take(to_extend))

    # A pipeline below the final cutoff could only have come from a label that the beam dropped.
    unexplored_bound = max(root_bound, dropped_bound)
    pipelines.sort(key=lambda pipeline: pipeline.seconds)
    return LabellingResult(
        bound=min(cutoff, unexplored_bound),
        pipelines=pipelines[:_MAX_PIPELINES],
        is_complete=dropped_bound >= cutoff,
    )


def _beam(labels: _Labels, ranked: IntArray, width: int) -> IntArray:
    """Return the first `width` of the `ranked` rows, and the best row for every first layer.

    Labels with few layers look best, and would otherwise crowd out all others.
    """
    _, best_by_start = np.unique(labels.start[ranked], return_index=True)
    return ranked[np.union1d(np.arange(width), best_by_start)]


def _next_round(
    prefixes: PrefixBounds, previous: _Labels, stage_count: int, cutoff: float
) -> tuple[_Labels, FloatArray]:
    """Return the undominated labels of `stage_count` stages, and the bound of each."""
    batches = [
        _extend(prefixes, previous, rows, stage_count, cutoff) for rows in _batches(previous)
    ]
    labels = _Labels._make(map(np.concatenate, zip(*batches, strict=True)))
    labels = labels.take(_undominated(prefixes, labels))

    # `prefixes` divides the plans into cases, called *boxes*, by the times of their slowest stages.
    # A suffix may be completed to a plan in any box, so the lowest of their bounds counts.
    bounds = []
    for rows in _batches(labels):
        batch = labels.take(rows)
        bounds_by_box = prefixes.bounds(batch.start, batch.free_gpus, batch.times.T)
        bounds.append(bounds_by_box.min(axis=0))
    return labels, np.concatenate(bounds)


def _batches(labels: _Labels) -> list[IntArray]:
    """Split the rows of the labels into at least one batch."""
    count = len(labels.start)
    return np.array_split(np.arange(count), 1 + count // _BATCH_SIZE)


def _extend(
    prefixes: PrefixBounds, labels: _Labels, rows: IntArray, stage_count: int, cutoff: float
) -> _Labels:
    """Prepend every possible stage to the labels `rows`; return those that pass a quick bound.

    `prefixes.options` lists the possible stages. Extension i prepends the option `choices[i]` to
    the label `parents[i]`.
    """
    options = prefixes.options

    # The new stage must have memory for its micro-batches in flight.
    max_in_flight = prefixes.tables.depth[options.kind, options.start, options.end]
    fitting = np.flatnonzero(max_in_flight >= prefixes.in_flight(stage_count))

    # It must end where the label starts. The options are sorted by their end.
    first_match, match_counts = _find_equal(options.end[fitting], labels.start[rows])
    prefixes.effort.spend(200 + int(match_counts.sum()) // 30)
    parents = np.repeat(rows, match_counts)
    choices = fitting[_concatenated_ranges(first_match, match_counts)]

    # The label must leave enough GPUs for it and for some prefix before it. For this quick test,
    # the GPUs under all limits are reduced to one weighted sum, by the first vector of weights.
    needed_gpu_weight, prefix_seconds = prefixes.prefix_requirements()  # Both are by option.
    free_gpu_weight = prefixes.gpu_weights(labels.free_gpus[rows])[:, 0]
    may_have_gpus = needed_gpu_weight[choices] <= np.repeat(free_gpu_weight, match_counts)
    parents = parents[may_have_gpus]
    choices = choices[may_have_gpus]
    prefixes.effort.spend(len(parents) // 3)

    stages = options.take(choices)
    times = prefixes.extend_labels(
        labels.times[parents].T, labels.kind[parents], stages, stage_count
    )
    free_gpus = labels.free_gpus[parents] - prefixes.pools.demand[stages.kind]
    extended = _Labels(parents, stages.kind, stages.start, free_gpus, times.T)

    is_below_cutoff = _quick_bound(prefixes, extended, prefix_seconds[choices]) < cutoff
    is_within_limits = free_gpus.min(axis=1) >= 0
    return extended.take(np.flatnonzero(is_within_limits & is_below_cutoff))


def _find_equal(sorted_values: IntArray, keys: IntArray) -> tuple[IntArray, IntArray]:
    """Return for each key where the values equal to it begin, and how many there are."""
    first = sorted_values.searchsorted(keys)
    return first, sorted_values.searchsorted(keys, "right") - first


def _concatenated_ranges(first: IntArray, counts: IntArray) -> IntArray:
    """Return `counts[i]` consecutive integers from each `first[i]`.

    For example, first = [5, 20] and counts = [3, 2] give [5, 6, 7, 20, 21].
    """
    entries_before = counts.cumsum() - counts
    return np.asarray(np.arange(counts.sum()) + np.repeat(first - entries_before, counts))


def _quick_bound(prefixes: PrefixBounds, labels: _Labels, prefix_seconds: FloatArray) -> FloatArray:
    """Return a bound for each label, from a single box that contains all others.

    `prefix_seconds` is the least time that a micro-batch spends in the label's prefix.
    """
    [bounds] = prefixes.seconds(labels.times.T, prefix_seconds, prefixes.boxes.hull())
    return np.asarray(bounds)


def _undominated(prefixes: PrefixBounds, labels: _Labels) -> IntArray:
    """Return the rows of the labels that the best few of their group do not dominate."""
    times = labels.times
    rows, group = _group_by_state(prefixes, labels)

    # Accept the leader of each group, and remove all that it dominates, including itself.
    accepted = []
    for _ in range(_DOMINANCE_TESTS):
        group_start = group.searchsorted(group)  # The groups [1, 1, 2, 2] give [0, 0, 2, 2].
        leader = rows[group_start]
        accepted.append(rows[leader == rows])

        survives = ~prefixes.dominates(times[leader].T, times[rows].T)
        rows = rows[survives]
        group = group[survives]
    return np.concatenate([*accepted, rows])


def _group_by_state(prefixes: PrefixBounds, labels: _Labels) -> tuple[IntArray, IntArray]:
    """Return the rows in groups of equal state, each with its best first, and their group numbers.

    A label's *state* is its first stage's kind and first layer, and its free GPUs. Labels with the
    same state have the same possible prefixes, so their times can be compared.
    """
    state = np.column_stack([labels.kind, labels.start, labels.free_gpus])
    state_hash = state @ _HASH_BASE ** np.arange(state.shape[1])
    suffix_bound = _quick_bound(prefixes, labels, prefix_seconds=np.zeros(1))
    rows = np.lexsort((labels.times.sum(axis=1), suffix_bound, state_hash))  # The last key leads.

    # Neighbouring states are compared in full, so a collision of hashes does no harm.
    starts_group = np.diff(state[rows], axis=0, prepend=-1).any(axis=1)
    return rows, starts_group.cumsum()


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
