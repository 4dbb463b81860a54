"""Label extension, bound and dominance rule of the pooled relaxation under Sailor's formula.

With m micro-batches, an iteration takes the sum of the stage loads + (m - 1) x the largest load
(the peak) + the longest gradient sync + the longest optimizer step. A load is a stage's compute and
sends per micro-batch; its tail is its gradient sync. Each is replaced by its minimum over the
clusters of the stage's pool, which gives a lower bound.
"""

import functools
from itertools import product
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.pooled.prefixes import (
    SLACK,
    Boxes,
    PrefixBounds,
    StageOptions,
    geometric_edges,
)
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.view import Configuration

_BOXES_PER_AXIS = 6


class _SuffixTimes(NamedTuple):
    """The label of a pipeline suffix: the sum of its loads, and three maxima; in seconds."""

    front: FloatArray
    """The load of the first of them, without its send to the stage before."""
    total: FloatArray
    peak: FloatArray
    sync: FloatArray
    update: FloatArray


class SailorTransfers:
    """Lower bounds on the transfer times between pools, cached for all families."""

    def __init__(self, pools: Pools) -> None:
        self.pools, view = pools, pools.view
        self.sends = functools.cache(self._sends)
        self._rings = functools.lru_cache(512)(self._rings_of)
        self._ring_fits = self._fits([1])[..., 0, :]
        ends, sizes = np.arange(view.layers + 1), {}
        for cluster in pools.tier:
            by_tensor = [
                sailor.gradient_size(view, cluster, tensor, ends[:, None], ends)
                for tensor in view.tensors
            ]
            sizes[by_tensor[0].tobytes()] = by_tensor
        every = np.maximum(list(sizes.values()), 0)
        self._sizes, which = np.unique(every, return_inverse=True)
        self._which = which.reshape(every.shape)
        """The place in `_sizes` of the gradients `[profile, tensor, start, end]`."""

    def _fits(self, tensors: list[int]) -> FloatArray:
        """Return `[coefficient, sending cluster, receiving cluster, tensor, receiving tensor]`."""
        view, clusters = self.pools.view, range(len(self.pools.view.clusters))
        ends = product(clusters, clusters, tensors, tensors)
        fits = np.array([sailor.fit_of(view, (a, x, b, y)) for a, b, x, y in ends])
        return fits.T.reshape(3, len(clusters), len(clusters), len(tensors), len(tensors))

    def _sends(self, micro_batch: int) -> FloatArray:
        """Return the seconds of a layer's output as `[sending kind, receiving kind, layer]`."""
        # A fit need not rise with the size, so the output of every profile is tried.
        fits = self._fits(self.pools.view.tensors)[..., None, None]
        seconds = sailor.transfer(fits, self.pools.outputs(micro_batch)[:, None])
        return self.pools.boundary_bounds(seconds.min(axis=4))

    def _rings_of(self, data: int) -> FloatArray:
        if data == 1:
            return np.zeros((len(self.pools.kinds), len(self._sizes)))
        return self.pools.ring_bounds(sailor.reduction(self._ring_fits, self._sizes, data))

    def sync(self, datas: list[int], effort: Effort) -> FloatArray:
        """Return the least seconds of gradients for any of `datas`, as `[kind, start, end]`."""
        pools = self.pools
        seconds = np.full((len(pools.kinds), len(self._sizes)), np.inf)
        for data in datas:
            effort.spend(20 + len(self._sizes) * len(pools.view.clusters) ** 2 // 100)
            seconds = np.minimum(seconds, self._rings(data))
        kinds = np.arange(len(pools.kinds))[:, None, None]
        return np.asarray(seconds[kinds, self._which[:, pools.tensor_of]].min(axis=0))


class SailorBounds(PrefixBounds):
    """The bounds of a family under `sailor_network`."""

    def __init__(
        self, fits: SailorTransfers, family: Configuration, datas: list[int], effort: Effort
    ) -> None:
        self._fits, self._send = fits, fits.sends(family.micro_batch)
        self._least_update = 0.0
        super().__init__(fits.pools, family, datas, effort)

    def _with_costs(
        self, kind: IntArray, start: IntArray, end: IntArray, allowed_kinds: IntArray
    ) -> StageOptions:
        send = self._send[:, allowed_kinds].min(axis=1, initial=np.inf)
        is_last = end == self.pools.view.layers
        to_next = np.where(is_last, 0, send[kind, end - 1])
        to_previous = np.where(start > 0, send[kind, start], 0) * np.where(is_last, 2, 1)
        load = self.tables.work[kind, start, end] + to_next + to_previous
        sync = self._fits.sync(self.datas, self.effort)[kind, start, end]
        return StageOptions(kind, start, end, load, sync)

    def _first_box(self) -> tuple[float, Boxes]:
        # A largest value is at least the mean, weighted by the stages' shares of the GPUs.
        stages = self.options
        updates = self.tables.update[stages.kind, stages.start, stages.end]
        means = self.shares * [stages.load, stages.tail, updates]
        mean_load, mean_sync, mean_update = means
        total = stages.load + (self.batches - 1) * mean_load + mean_sync + mean_update
        bound, peak, sync, self._least_update = self.least(np.vstack([total, means])).tolist()
        highest = stages.load.max() + 2 * self._send[np.isfinite(self._send)].max(initial=0)
        return bound, Boxes.grid(np.array([peak, highest]), np.array([sync, stages.tail.max()]))

    def _split(self, hull: Boxes, cutoff: float) -> Boxes:
        peak, high_peak, sync, high_sync = (float(x[0]) for x in hull)
        seconds = cutoff - self.least_sum - self._least_update
        repeats = self.batches - 1
        grid = Boxes.grid(
            geometric_edges(
                peak, min(high_peak, (seconds - sync) / max(repeats, 1e-30)), _BOXES_PER_AXIS
            ),
            geometric_edges(sync, min(high_sync, seconds - repeats * peak), _BOXES_PER_AXIS),
        )
        return Boxes._make(x[repeats * grid.low_peak + grid.low_tail < seconds] for x in grid)

    def empty_label(self) -> FloatArray:
        """Return the label of the empty suffix."""
        # Every plan reaches the least of each maximum; starting there strengthens dominance.
        hull, zero = self.boxes.hull(), np.zeros(1)
        return np.array([zero, zero, hull.low_peak, hull.low_tail, zero + self._least_update])

    def extend_labels(
        self, times: FloatArray, later: IntArray, stages: StageOptions, count: int
    ) -> FloatArray:
        """Return the labels after prepending `stages`, with the sends in between."""
        suffix, stage = _SuffixTimes(*times), (stages.kind, stages.start, stages.end)
        to_next = to_previous = np.zeros(len(later))
        if count > 1:
            down_count = np.where(stages.start == 0, sailor.send_counts(0, count)[0], 1)
            to_next = down_count * self._send[stages.kind, later, stages.end - 1]
            to_previous = (
                sailor.send_counts(1, count)[1] * self._send[later, stages.kind, stages.end]
            )
        load = self.tables.work[stage] + to_next
        new = _SuffixTimes(
            front=load,
            total=suffix.total + to_previous + load,
            peak=np.max([suffix.peak, suffix.front + to_previous, load, stages.load], axis=0),
            sync=np.maximum(suffix.sync, stages.tail),
            update=np.maximum(suffix.update, self.tables.update[stage]),
        )
        return np.array(new)

    def seconds(self, times: FloatArray, loads: FloatArray, boxes: Boxes) -> FloatArray:
        """Return Sailor's formula as `[box, label]`; infinite for a label outside the box."""
        suffix = _SuffixTimes(*times)
        low_peak, high_peak, low_sync, high_sync = (x[:, None] for x in boxes)
        is_inside = (suffix.peak <= high_peak * SLACK) & (suffix.sync <= high_sync)
        repeated = (self.batches - 1) * np.clip(suffix.peak, low_peak, high_peak * SLACK)
        seconds = (
            loads + suffix.total + repeated + np.maximum(suffix.sync, low_sync) + suffix.update
        )
        return np.where(is_inside, seconds, np.inf)

    def dominates(self, times: FloatArray, others: FloatArray) -> NDArray[np.bool_]:
        """Return where a smaller sum of loads makes up for all larger maxima."""
        excess = _SuffixTimes(*np.maximum(times - others, 0))
        repeated = (self.batches - 1) * np.maximum(excess.front, excess.peak)
        saved = _SuffixTimes(*others).total - _SuffixTimes(*times).total
        return np.asarray(repeated + excess.sync + excess.update <= saved)
