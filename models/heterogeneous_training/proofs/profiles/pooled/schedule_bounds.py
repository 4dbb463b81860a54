"""Label extension, bound and dominance rule of the pooled relaxation under 1F1B.

The iteration time is at least the length of any dependency path in the schedule. A label holds such
lengths for a pipeline suffix, with each cost at its minimum over the clusters of a pool.

A stage's load is its part of the round trip of a micro-batch. Its tail is the bound from this stage
alone: the path to it, its m micro-batches, its gradient sync and its optimizer step.
"""

from itertools import product
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.network import exposed_sync
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.pooled.prefixes import (
    Boxes,
    PrefixBounds,
    StageOptions,
    geometric_edges,
)
from planner.models.heterogeneous_training.view import Configuration

_TAIL_INTERVALS = 12


class _SuffixTimes(NamedTuple):
    """The label of a pipeline suffix: least seconds from the first pass of its front stage."""

    front: FloatArray
    """What each micro-batch occupies this stage."""
    trip: FloatArray
    """Until that micro-batch has been to the end of the pipeline and is back."""
    passes: FloatArray
    """Until its last pass is over."""
    end: FloatArray
    """Until it and all later stages have updated."""


class PoolTransfers:
    """Lower bounds on the transfer times between pools, wherever in them the replicas lie."""

    def __init__(self, pools: Pools) -> None:
        self.pools, view = pools, pools.view
        count = len(view.clusters)
        self._nic_rates = np.zeros((2, count, count, 1, 1))
        self._trunk, self._latency = np.zeros((2, count, count, 1, 1))
        for a, b in product(range(count), repeat=2):
            if hop := view.network.hop((a, b)):
                self._nic_rates[:, a, b, 0, 0] = hop.cards
                self._trunk[a, b], self._latency[a, b] = hop.trunk, hop.latency
        self._tensors = np.array(view.tensors)
        self._width = np.array(view.network.width)
        self._per_node = np.array([cluster.gpus_per_node for cluster in view.clusters])
        in_package = [view.network.inside_rate(at, 1, 1) for at in range(count)]
        self._inside = np.diag(np.maximum(view.network.inside, in_package))

    def sends(self, micro_batch: int, data: int) -> FloatArray:
        """Return `[link busy or total, sending kind, receiving kind, layer]` in seconds."""
        tensors = self._tensors
        sharing = np.minimum(data, self._per_node[:, None] / tensors)
        sending, receiving = self._nic_rates
        out, into = sending / sharing[:, None, :, None], receiving / sharing[:, None]
        rate = np.minimum(np.minimum(out, into), self._trunk / data)
        # Each pipeline may have both stages in one node.
        is_near = (tensors[:, None] + tensors <= self._width[:, None, None, None]) & (
            self._inside[:, :, None, None] > 0
        )
        inside = self._inside[:, :, None, None] * np.minimum(tensors[:, None], tensors)
        rate = np.maximum(rate, is_near * inside)[..., None]
        sizes = self.pools.outputs(micro_batch).min(axis=1)[:, None]
        busy = np.where(rate > 0, sizes / np.maximum(rate, 1e-300), np.inf)
        total = busy + np.where(is_near, 0, self._latency)[..., None]
        return np.array([self.pools.boundary_bounds(busy), self.pools.boundary_bounds(total)])

    def rings(self, data: int) -> FloatArray:
        """Return the least s/B of one pass round `data` or more replicas, for each kind."""
        pools, view, width = self.pools, self.pools.view, self._width
        if data == 1:
            return np.zeros(len(pools.kinds))
        # The rings of a tensor group share the NICs of a node, or of a larger NVLink domain.
        rings = np.minimum(self._tensors, np.minimum(width[:, None], width)[..., None])
        rate = np.minimum(self._nic_rates.min(axis=0), self._trunk)[..., 0] / rings
        rate *= (width // self._per_node).max()
        if view.training.collectives != "flat" and view.may_mix:
            # Reducing inside clusters first, half of the bytes still pass the NICs of a node.
            hierarchical = np.einsum("aat->at", rate)[:, None] * 2 * (1 - 1 / data)
            rate = np.maximum(rate, hierarchical * (rate > 0) * (self._inside == 0)[..., None])
        is_in_node = data * self._tensors <= width[:, None, None]
        rate = np.maximum(rate, self._inside[..., None] * is_in_node)
        per_byte = np.where(rate > 0, (1 - 1 / data) / np.maximum(rate, 1e-300), np.inf)
        return np.asarray(pools.ring_bounds(per_byte)[np.arange(len(pools.kinds)), pools.tensor_of])


class ScheduleBounds(PrefixBounds):
    """The bounds of a family under 1F1B."""

    def __init__(
        self, links: PoolTransfers, family: Configuration, datas: list[int], effort: Effort
    ) -> None:
        pools = links.pools
        effort.spend(300 + 60 * len(pools.pools) ** 2)
        self._busy, self._send = links.sends(family.micro_batch, family.data)
        self._per_byte = links.rings(family.data)
        self._blocks = pools.view.blocks_sends(1)
        self._forward_share = self._first_closing = 0.0
        super().__init__(pools, family, datas, effort)

    def _sync_and_update(self, kind: IntArray, start: IntArray, end: IntArray) -> FloatArray:
        """Return the seconds of synchronisation and update; overlap may hide all that it can."""
        tables, sharded, per_byte = self.tables, self.family.sharded, self._per_byte[kind]
        ring = 0, np.nan_to_num(per_byte, posinf=0)
        parameters = tables.parameters[kind, start, end]
        training = self.pools.view.training
        sync = exposed_sync(training, sharded, ring, parameters, end - start, np.inf, np.inf)
        update = tables.update[kind, start, end] / (max(self.datas) if sharded else 1)
        return np.where(np.isfinite(per_byte), sync + update, np.inf)

    def _with_costs(
        self, kind: IntArray, start: IntArray, end: IntArray, allowed_kinds: IntArray
    ) -> StageOptions:
        tables, layers = self.tables, self.pools.view.layers
        work = tables.work[kind, start, end]
        closing = self._sync_and_update(kind, start, end)
        to_next = self._send[:, allowed_kinds].min(axis=1, initial=np.inf)[kind, end - 1]
        to_next[end == layers] = 0
        shares = tables.forward[kind, start, end] / np.maximum(work, 1e-300)
        self._forward_share = shares[work > 0].min(initial=0.5)
        self._first_closing = closing[start == 0].min(initial=np.inf)
        quickest = tables.work[allowed_kinds].diagonal(1, 1, 2).min(axis=0, initial=np.inf)
        lead = np.append(0, np.nan_to_num(quickest, posinf=0).cumsum())[start]
        after = np.maximum(lead + self._first_closing, self._forward_share * lead + closing)
        passes = self.batches * (work + to_next if self._blocks else work)
        return StageOptions(kind, start, end, work + 2 * to_next, passes + after)

    def _first_box(self) -> tuple[float, Boxes]:
        # The largest tail is at least the mean, weighted by the stages' shares of the GPUs.
        stages = self.options
        tail = float(self.least((self.shares * stages.tail)[None])[0])
        box = Boxes.grid(np.array([0, np.inf]), np.array([tail, stages.tail.max()]))
        return max(tail, self.least_sum), box

    def _split(self, hull: Boxes, cutoff: float) -> Boxes:
        tails = geometric_edges(hull.low_tail[0], min(hull.high_tail[0], cutoff), _TAIL_INTERVALS)
        return Boxes.grid(np.array([0, np.inf]), tails)

    def empty_label(self) -> FloatArray:
        """Return the label of the empty suffix."""
        return np.zeros((len(_SuffixTimes._fields), 1))

    def extend_labels(
        self, times: FloatArray, later: IntArray, stages: StageOptions, count: int
    ) -> FloatArray:
        """Return the labels after prepending the stages `stages`: the longest of several paths."""
        suffix = _SuffixTimes(*times)
        stage = (stages.kind, stages.start, stages.end)
        batches = self.batches
        tables = self.tables
        work, forward, backward = tables.work[stage], tables.forward[stage], tables.backward[stage]
        busy = send = np.zeros(len(later))
        if count > 1:
            busy, send = (x[stages.kind, later, stages.end - 1] for x in (self._busy, self._send))
        is_disconnected = np.isinf(send)
        busy = np.where(is_disconnected, 0, busy)
        send = np.where(is_disconnected, 0, send)
        turn = work + 2 * send
        trip, front = suffix.trip + turn, work + send if self._blocks else work
        extra = self.pools.view.search.extra_warmup if count > 1 else 0
        depth = min(count + extra, batches)
        steady = batches - depth
        paths = [batches * front, turn + suffix.passes, trip + (batches - 1) * busy]
        # The first micro-batch makes the whole trip before any backward pass, the last one after
        # all forward passes.
        paths.append(trip + steady * work + (depth - 1) * np.maximum(forward, backward))
        if steady:
            paths.append(2 * trip + (steady - 1) * work)
        if self._blocks:
            paths.append(turn + (batches - 1) * send + batches * suffix.front)
        elif steady and not extra:
            # In between, a trip to the next stage and back lets only two more start.
            trips, rest = divmod(steady - 1, 2)
            paths.append(2 * trip + trips * (turn + suffix.front) + rest * work)
        passes = np.max(paths, axis=0)
        end = np.maximum(passes + self._sync_and_update(*stage), forward + send + suffix.end)
        return np.array(_SuffixTimes(front, trip, passes, np.where(is_disconnected, np.inf, end)))

    def seconds(self, times: FloatArray, loads: FloatArray, boxes: Boxes) -> FloatArray:
        """Return a bound as `[box, label]`, if the earlier stages add these `loads`."""
        suffix = _SuffixTimes(*times)
        via_first_stage = loads + suffix.passes + self._first_closing
        via_suffix = self._forward_share * loads + suffix.end
        return np.asarray(
            np.maximum(np.maximum(via_first_stage, via_suffix), boxes.low_tail[:, None])
        )

    def dominates(self, times: FloatArray, others: FloatArray) -> NDArray[np.bool_]:
        """Return where no path length exceeds that of `others`."""
        return np.asarray((times <= others).all(axis=0))
