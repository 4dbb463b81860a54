"""Label extension, bound and dominance rule of the pooled relaxation under Sailor's formula.

The *load* of a stage is its compute and its sends for one micro-batch. With m micro-batches,
Sailor's simulator gives an iteration the time

    sum of the loads + (m - 1) x largest load + longest gradient sync + longest optimizer step.

`SailorBounds` applies the formula to partial pipelines, which a labelling algorithm builds from the
last stage backwards.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.options import (
    SLACK,
    Boxes,
    StageOptions,
    geometric_edges,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.prefixes import PrefixBounds
from planner.models.heterogeneous_training.proofs.profiles.pooled.sailor_transfers import (
    SailorTransfers,
)
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.view import Configuration

_BOXES_PER_AXIS = 6
"""The number of intervals into which each range of a box is split."""


class _SuffixTimes(NamedTuple):
    """The *label* of a pipeline suffix: the terms of Sailor's formula so far, in seconds."""

    front_load: FloatArray
    """The load of the suffix's first stage, without its send to the stage before."""
    load_sum: FloatArray
    peak: FloatArray
    """The largest load."""
    sync: FloatArray
    """The longest gradient sync."""
    update: FloatArray
    """The longest optimizer step."""


class SailorBounds(PrefixBounds):
    """The bounds of one family of configurations, for an instance with a `sailor_network`.

    The base class bounds the sum of the loads before a suffix, by shortest paths through all
    possible stages (`options`). Maxima do not add up along a path, so it divides the plans into
    *boxes*. A box is a range of the largest load (*peak*) and a range of the longest gradient sync.
    In `StageOptions` and `Boxes`, the sync is called the `tail`.

    A family fixes m, which is `batches`, and the micro-batch size. A stage has the layers from
    `start` to before `end`, and `tables` has the seconds of its compute (`work`) and its optimizer
    step (`update`) as `[kind, start, end]`.
    """

    def __init__(
        self,
        transfers: SailorTransfers,
        family: Configuration,
        data_degrees: list[int],
        effort: Effort,
    ) -> None:
        self._transfers = transfers
        self._send = transfers.sends(family.micro_batch)
        """The seconds of a send, as `[sending kind, receiving kind, layer]`."""
        self._min_update = 0.0  # A bound on the longest optimizer step, set by `_first_box`.
        super().__init__(transfers.pools, family, data_degrees, effort)

    def _with_costs(
        self, kind: IntArray, start: IntArray, end: IntArray, allowed_kinds: IntArray
    ) -> StageOptions:
        """Return the stages with their gradient syncs, and their loads at the fastest sends."""
        # `fastest_send` is `[kind, layer]`, to the best neighbour. Sailor sizes the send forward by
        # the output of the stage's last layer, and the send back by that of its first.
        fastest_send = self._send[:, allowed_kinds].min(axis=1, initial=np.inf)
        is_last = end == self.pools.view.layers
        to_next = np.where(is_last, 0, fastest_send[kind, end - 1])

        # Sailor charges the last stage twice for its send to the previous one.
        to_previous = np.where(start > 0, fastest_send[kind, start], 0) * np.where(is_last, 2, 1)

        load = self.tables.work[kind, start, end] + to_next + to_previous
        sync = self._transfers.sync(self.data_degrees, self.effort)[kind, start, end]
        return StageOptions(kind, start, end, load, sync)

    def _first_box(self) -> tuple[float, Boxes]:
        """Return a bound on all plans, and one box that contains them."""
        bound, min_peak, min_sync, self._min_update = self._weighted_mean_bounds()

        # An option's load has the fastest sends; its actual neighbours may make them slower.
        slowest_send = self._send[np.isfinite(self._send)].max(initial=0)
        max_peak = self.options.load.max() + 2 * slowest_send
        max_sync = self.options.tail.max()
        return bound, Boxes.grid(np.array([min_peak, max_peak]), np.array([min_sync, max_sync]))

    def _weighted_mean_bounds(self) -> tuple[float, float, float, float]:
        """Return lower bounds on any plan's iteration time, peak, longest sync and longest update.

        1. Each stage takes a share of all GPUs, and the `shares` of a plan add up to at most 1.
        2. The maximum of any value over the stages is thus at least the sum of share x value. For
           example, loads of 4 and 8 with shares of 1/2 each give 6.
        3. Unlike the maximum, that sum is additive, so a shortest path minimises it over all plans.
        """
        options = self.options
        updates = self.tables.update[options.kind, options.start, options.end]

        weighted = self.shares * [options.load, options.tail, updates]  # [term, option]
        weighted_load, weighted_sync, weighted_update = weighted
        total = options.load + (self.batches - 1) * weighted_load + weighted_sync + weighted_update

        # `min_sums` gives each row's least sum over the stages of any plan.
        iteration, peak, sync, update = self.min_sums(np.vstack([total, weighted])).tolist()
        return iteration, peak, sync, update

    def _split(self, hull: Boxes, cutoff: float) -> Boxes:
        """Return a grid over the part of the single box `hull` where a plan may beat `cutoff`."""
        low_peak, high_peak, low_sync, high_sync = (float(limits[0]) for limits in hull)
        further_batches = self.batches - 1

        # A plan beats the cutoff only if (m - 1) x peak + sync < budget. The lower limit of either
        # term therefore gives an upper limit on the other.
        budget = cutoff - self.min_load_sum - self._min_update
        nonzero_batches = max(further_batches, 1e-30)  # For m = 1, the peak costs nothing.
        high_peak = min(high_peak, (budget - low_sync) / nonzero_batches)
        high_sync = min(high_sync, budget - further_batches * low_peak)

        grid = Boxes.grid(
            geometric_edges(low_peak, high_peak, _BOXES_PER_AXIS),
            geometric_edges(low_sync, high_sync, _BOXES_PER_AXIS),
        )
        return grid.take(further_batches * grid.low_peak + grid.low_tail < budget)

    def empty_label(self) -> FloatArray:
        """Return the label of the empty suffix."""
        # Every plan reaches the lower bound of each maximum. Starting there strengthens dominance.
        hull = self.boxes.hull()
        empty = _SuffixTimes(
            front_load=np.zeros(1),
            load_sum=np.zeros(1),
            peak=hull.low_peak,
            sync=hull.low_tail,
            update=np.array([self._min_update]),
        )
        return np.array(empty)

    def extend_labels(
        self, times: FloatArray, next_kind: IntArray, stages: StageOptions, stage_count: int
    ) -> FloatArray:
        """Return the labels after one of `stages` is prepended to each suffix.

        The suffixes have the labels `times`, as `[field of _SuffixTimes, suffix]`, and begin with a
        stage of `next_kind`. `stage_count` is their length with the new stage.
        """
        suffix = _SuffixTimes(*times)
        table_index = stages.kind, stages.start, stages.end
        forward_send, backward_send = self._boundary_sends(stages, next_kind, stage_count)

        # The send back completes the load of the old front stage. The new one still lacks its own.
        old_front_load = suffix.front_load + backward_send
        new_front_load = self.tables.work[table_index] + forward_send

        # A second lower bound on the new stage's load has both of its sends, at their fastest.
        load_at_fastest_sends = stages.load
        peak = np.max([suffix.peak, old_front_load, new_front_load, load_at_fastest_sends], axis=0)

        extended = _SuffixTimes(
            front_load=new_front_load,
            load_sum=suffix.load_sum + backward_send + new_front_load,
            peak=peak,
            sync=np.maximum(suffix.sync, stages.tail),
            update=np.maximum(suffix.update, self.tables.update[table_index]),
        )
        return np.array(extended)

    def _boundary_sends(
        self, stages: StageOptions, next_kind: IntArray, stage_count: int
    ) -> tuple[FloatArray, FloatArray]:
        """Return the seconds of the sends from `stages` to their next stages, and of those back."""
        if stage_count <= 1:  # There is no next stage.
            no_send = np.zeros(len(next_kind))
            return no_send, no_send

        count_if_first, _ = sailor.send_counts(stage=0, stages=stage_count)
        is_first_stage = stages.start == 0
        forward_count = np.where(is_first_stage, count_if_first, 1)

        # The next stage's count depends only on whether it is the last. It is stage 1 of the
        # extended suffix, which can therefore stand in for the whole pipeline.
        _, backward_count = sailor.send_counts(stage=1, stages=stage_count)

        forward = forward_count * self._send[stages.kind, next_kind, stages.end - 1]
        backward = backward_count * self._send[next_kind, stages.kind, stages.end]
        return forward, backward

    def seconds(self, times: FloatArray, prefix_loads: FloatArray, boxes: Boxes) -> FloatArray:
        """Return Sailor's formula as `[box, label]`; infinite for a label outside the box.

        `prefix_loads` bounds the sum of the loads of the stages before each suffix. `SLACK` is a
        factor just above 1, for rounding errors.
        """
        suffix = _SuffixTimes(*times)
        low_peak, high_peak, low_sync, high_sync = (limits[:, None] for limits in boxes)
        is_inside = (suffix.peak <= high_peak * SLACK) & (suffix.sync <= high_sync)

        # A plan in a box reaches its lower limits, if not in the suffix then in the prefix.
        steady_state = (self.batches - 1) * np.clip(suffix.peak, low_peak, high_peak * SLACK)
        sync = np.maximum(suffix.sync, low_sync)
        seconds = prefix_loads + suffix.load_sum + steady_state + sync + suffix.update
        bounds: FloatArray = np.where(is_inside, seconds, np.inf)
        return bounds

    def dominates(self, times: FloatArray, others: FloatArray) -> NDArray[np.bool_]:
        """Return where the labels `times` are no worse than `others`, whatever the prefix.

        That holds if their smaller sum of loads makes up for the maxima in which they are worse:

        - A longer sync or update adds at most its excess to the iteration.
        - A larger peak adds at most m - 1 times its excess.
        - So does a larger front load, which may become the peak once its send back is added.
        """
        excess = _SuffixTimes(*np.maximum(times - others, 0))
        steady_state_excess = (self.batches - 1) * np.maximum(excess.front_load, excess.peak)
        saved_load = _SuffixTimes(*others).load_sum - _SuffixTimes(*times).load_sum
        return np.asarray(steady_state_excess + excess.sync + excess.update <= saved_load)
