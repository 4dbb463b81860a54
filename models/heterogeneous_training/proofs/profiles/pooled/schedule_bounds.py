"""Label extension, bound and dominance rule of the pooled relaxation under the 1F1B schedule.

The iteration time is at least the length of any chain of dependent passes and transfers. A *label*
holds four such lengths for a pipeline suffix. The relaxation merges similar clusters into pools,
and replaces each cost of a stage by its minimum over the clusters of the stage's pool. The *kind*
of a stage is its pool, TP degree and recomputation. Its *closing* time is its gradient
synchronisation and optimizer step.

`PrefixBounds` bounds the stages before a suffix, from two values of each stage:

- The *load* is its part of the round trip of one micro-batch, with the send in both directions.
- The *tail* is the bound on the iteration time from this stage alone: the way to it, its passes of
  all micro-batches, and then its own closing or that of the first stage.

The range of the largest tail is divided into *boxes*, which are bounded separately. Sends *block*
if both stages wait for each transfer; otherwise they overlap with compute.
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
"""The number of boxes into which the range of the largest tail is divided; a tuning value."""


class _SuffixTimes(NamedTuple):
    """The label of a pipeline suffix: lower bounds in seconds, counted from its first pass."""

    front_time: FloatArray
    """The time for which each micro-batch occupies the first stage."""
    round_trip: FloatArray
    """The time until the first micro-batch is back from the end of the pipeline."""
    passes_end: FloatArray
    """The time until the first stage ends its last pass."""
    end: FloatArray
    """The time until all stages of the suffix have closed."""


class PoolTransfers:
    """Lower bounds on the times of sends and gradient rings, for any replicas in a pool."""

    def __init__(self, pools: Pools) -> None:
        self.pools = pools
        view = pools.view
        network = view.network
        cluster_count = len(view.clusters)

        # The path between two clusters: the bytes per second of a node's NICs at either end, those
        # of the trunk that joins the clusters, and the latency. All are 0 without a fabric. The two
        # last axes broadcast over the TP degrees of sender and receiver.
        shape = cluster_count, cluster_count, 1, 1
        self._sender_rate, self._receiver_rate, self._trunk, self._latency = np.zeros((4, *shape))
        for a, b in product(range(cluster_count), repeat=2):
            if hop := network.hop((a, b)):
                self._sender_rate[a, b], self._receiver_rate[a, b] = hop.cards
                self._trunk[a, b] = hop.trunk
                self._latency[a, b] = hop.latency

        self._tensors = np.array(view.tensors)
        self._domain_gpus = np.array(network.width)
        self._node_gpus = np.array([cluster.gpus_per_node for cluster in view.clusters])

        # The best rate within an NVLink domain, as `[cluster, cluster]`; 0 between two clusters.
        package_rates = [network.inside_rate(cluster, 1, 1) for cluster in range(cluster_count)]
        self._inside_rate = np.diag(np.maximum(network.inside, package_rates))

    def sends(self, micro_batch: int, data: int) -> tuple[FloatArray, FloatArray]:
        """Return the seconds for which a send occupies its link, and those until it arrives.

        Both are `[sending kind, receiving kind, layer]`.
        """
        tensors = self._tensors

        # Rates are `[sending cluster, receiving cluster, sending TP, receiving TP]`. The replicas
        # on a node share its NICs, and all replicas share the trunk.
        replicas_per_node = np.minimum(data, self._node_gpus[:, None] / tensors)  # [cluster, TP]
        outbound = self._sender_rate / replicas_per_node[:, None, :, None]
        inbound = self._receiver_rate / replicas_per_node[:, None]
        rate = np.minimum(np.minimum(outbound, inbound), self._trunk / data)

        # Each pipeline may have both stages in one NVLink domain. All TP ranks then send at once.
        inside_rate = self._inside_rate[:, :, None, None]
        fits_domain = tensors[:, None] + tensors <= self._domain_gpus[:, None, None, None]
        may_share_domain = fits_domain & (inside_rate > 0)
        nvlink_rate = inside_rate * np.minimum(tensors[:, None], tensors)
        rate = np.maximum(rate, np.where(may_share_domain, nvlink_rate, 0.0))[..., None]

        # Clusters may be profiled with different outputs, and the smallest counts. The sizes are
        # `[sending TP, 1, layer]`, and `rate` has gained an axis for the layers.
        sizes = self.pools.outputs(micro_batch).min(axis=1)[:, None]
        busy = np.where(rate > 0, sizes / np.maximum(rate, 1e-300), np.inf)
        total = busy + np.where(may_share_domain, 0, self._latency)[..., None]
        return self.pools.boundary_bounds(busy), self.pools.boundary_bounds(total)

    def rings(self, data: int) -> FloatArray:
        """Return for each kind a bound on a reduce-scatter's seconds per byte.

        It holds for `data` or more replicas.
        """
        pools = self.pools
        view = pools.view
        if data == 1:
            return np.zeros(len(pools.kinds))

        # Rates are `[cluster, next cluster, TP degree]`. Each TP rank has its own ring, and these
        # rings share the NICs of a node, or those of all nodes of an NVLink domain.
        domain_gpus = self._domain_gpus
        smaller_domain = np.minimum(domain_gpus[:, None], domain_gpus)
        ring_count = np.minimum(self._tensors, smaller_domain[..., None])
        node_rate = np.minimum(np.minimum(self._sender_rate, self._receiver_rate), self._trunk)
        rate = node_rate[..., 0] / ring_count
        rate *= (domain_gpus // self._node_gpus).max()  # The most nodes in any domain.

        if view.training.collectives != "flat" and view.may_mix:
            # A hierarchical reduction works within each cluster first, and may be faster between
            # clusters. Half of the bytes still pass the NICs of a node, so a byte takes at least
            # 1 / (2 `within_cluster`) seconds. The formula below charges (1 - 1 / `data`) / rate,
            # as for a flat ring. The two are equal at `hierarchical_rate`.
            within_cluster = np.einsum("aat->at", rate)[:, None]  # The diagonal of `rate`.
            hierarchical_rate = within_cluster * 2 * (1 - 1 / data)
            clusters_differ = self._inside_rate == 0  # That matrix is diagonal.
            joins_two_clusters = (rate > 0) & clusters_differ[..., None]
            rate = np.maximum(rate, np.where(joins_two_clusters, hierarchical_rate, 0.0))

        # If the whole stage fits into an NVLink domain, its ring may avoid the NICs.
        fits_domain = data * self._tensors <= domain_gpus[:, None, None]
        rate = np.maximum(rate, np.where(fits_domain, self._inside_rate[..., None], 0.0))

        per_byte = np.where(rate > 0, (1 - 1 / data) / np.maximum(rate, 1e-300), np.inf)
        by_tensor = pools.ring_bounds(per_byte)  # [kind, TP degree]; each kind takes its own.
        return np.asarray(by_tensor[np.arange(len(pools.kinds)), pools.tensor_of])


class ScheduleBounds(PrefixBounds):
    """The bounds of one family of configurations under 1F1B."""

    def __init__(
        self,
        transfers: PoolTransfers,
        family: Configuration,
        data_degrees: list[int],
        effort: Effort,
    ) -> None:
        pools = transfers.pools
        effort.spend(300 + 60 * len(pools.pools) ** 2)
        self._busy, self._send = transfers.sends(family.micro_batch, family.data)
        self._ring_per_byte = transfers.rings(family.data)
        self._blocks_sends = pools.view.blocks_sends(interleave=1)

        # `_with_costs` sets these two lower bounds: on the forward pass's share of any load, and
        # on the closing time of the first stage.
        self._forward_share = 0.0
        self._first_closing = 0.0
        super().__init__(pools, family, data_degrees, effort)

    def _closing(self, kind: IntArray, start: IntArray, end: IntArray) -> FloatArray:
        """Return the closing time of some stages; infinite if their replicas share no fabric."""
        tables = self.tables
        is_sharded = self.family.sharded
        per_byte = self._ring_per_byte[kind]

        # At best, a ring has no latency, and passes of unlimited length to overlap with.
        sync = exposed_sync(
            self.pools.view.training,
            is_sharded,
            ring=(0, np.nan_to_num(per_byte, posinf=0)),
            parameters=tables.parameters[kind, start, end],
            layers=end - start,
            forward=np.inf,
            window=np.inf,
        )
        update = tables.update[kind, start, end] / (max(self.data_degrees) if is_sharded else 1)
        return np.where(np.isfinite(per_byte), sync + update, np.inf)

    def _with_costs(
        self, kind: IntArray, start: IntArray, end: IntArray, allowed_kinds: IntArray
    ) -> StageOptions:
        """Return the stages with their loads and tails."""
        tables = self.tables
        work = tables.work[kind, start, end]
        closing = self._closing(kind, start, end)
        fastest_send = self._send[:, allowed_kinds].min(axis=1, initial=np.inf)  # [kind, layer]
        to_next = fastest_send[kind, end - 1]
        to_next[end == self.pools.view.layers] = 0

        # A load also has sends, of which exactly half are forward. So the share that holds for
        # every load is at most a half.
        forward_shares = tables.forward[kind, start, end] / np.maximum(work, 1e-300)
        self._forward_share = forward_shares[work > 0].min(initial=0.5)
        self._first_closing = closing[start == 0].min(initial=np.inf)

        # The work of the layers before each stage, with each on its fastest kind. The stages of
        # one layer are on the first diagonal above the main one.
        single_layers = tables.work[allowed_kinds].diagonal(offset=1, axis1=1, axis2=2)
        fastest_layers = np.nan_to_num(single_layers.min(axis=0, initial=np.inf), posinf=0)
        upstream = np.append(0, fastest_layers.cumsum())[start]

        # A chain through the stage's passes ends with the first stage's closing, or with its own.
        outside_passes = np.maximum(
            upstream + self._first_closing, self._forward_share * upstream + closing
        )
        passes = self.batches * (work + to_next if self._blocks_sends else work)
        return StageOptions(kind, start, end, load=work + 2 * to_next, tail=passes + outside_passes)

    def _first_box(self) -> tuple[float, Boxes]:
        """Return a bound on all plans, and one box that contains them."""
        # `shares` is each stage's weighted fraction of all GPUs, so those of a plan add up to at
        # most 1. The largest tail is therefore at least the sum of share x tail, which a shortest
        # path minimises.
        tails = self.options.tail
        min_tail = float(self.min_sums((self.shares * tails)[None])[0])

        box = Boxes.grid(np.array([0, np.inf]), np.array([min_tail, tails.max()]))
        return max(min_tail, self.min_load_sum), box

    def _split(self, hull: Boxes, cutoff: float) -> Boxes:
        """Divide the range of the tail; that of the largest load stays unlimited."""
        tails = geometric_edges(hull.low_tail[0], min(hull.high_tail[0], cutoff), _TAIL_INTERVALS)
        return Boxes.grid(np.array([0, np.inf]), tails)

    def empty_label(self) -> FloatArray:
        """Return the label of the empty suffix."""
        return np.zeros((len(_SuffixTimes._fields), 1))

    def extend_labels(
        self, times: FloatArray, next_kind: IntArray, stages: StageOptions, stage_count: int
    ) -> FloatArray:
        """Return the labels after prepending `stages`, by the longest of several chains."""
        suffix = _SuffixTimes(*times)
        batches = self.batches
        tables = self.tables
        table_index = stages.kind, stages.start, stages.end
        work = tables.work[table_index]
        forward = tables.forward[table_index]
        backward = tables.backward[table_index]

        # The last stage has neither a send nor an extra warm-up.
        busy = send = np.zeros(len(next_kind))
        extra_warmup = 0
        if stage_count > 1:
            busy = self._busy[stages.kind, next_kind, stages.end - 1]
            send = self._send[stages.kind, next_kind, stages.end - 1]
            extra_warmup = self.pools.view.search.extra_warmup

        # Infinite sends are set aside until the end, because 0 times infinity is NaN.
        is_disconnected = np.isinf(send)
        busy = np.where(is_disconnected, 0, busy)
        send = np.where(is_disconnected, 0, send)

        load = work + 2 * send
        round_trip = suffix.round_trip + load
        front_time = work + send if self._blocks_sends else work
        depth = min(stage_count + extra_warmup, batches)
        steady_batches = batches - depth

        # The bottleneck may be this stage, a later stage, or the link between them.
        chains = [batches * front_time, load + suffix.passes_end, round_trip + (batches - 1) * busy]

        # The first micro-batch makes a round trip before any backward pass of this stage, and the
        # last one after all forward passes. A chain with one of these trips also has both passes of
        # the `steady_batches`, and one pass of the `depth` - 1 others in flight. A chain with both
        # trips has only the micro-batches that start between them.
        warmup_or_cooldown = (depth - 1) * np.maximum(forward, backward)
        chains.append(round_trip + steady_batches * work + warmup_or_cooldown)
        if steady_batches > 0:
            chains.append(2 * round_trip + (steady_batches - 1) * work)

        if self._blocks_sends:
            # The next stage also waits for its exchanges with this one.
            chains.append(load + (batches - 1) * send + batches * suffix.front_time)
        elif steady_batches > 0 and extra_warmup == 0:
            # In between, each trip to the next stage and back advances two micro-batches.
            short_trips, leftover = divmod(steady_batches - 1, 2)
            short_trip_time = short_trips * (load + suffix.front_time)
            chains.append(2 * round_trip + short_trip_time + leftover * work)

        passes_end = np.max(chains, axis=0)
        end = np.maximum(passes_end + self._closing(*table_index), forward + send + suffix.end)
        end = np.where(is_disconnected, np.inf, end)
        return np.array(_SuffixTimes(front_time, round_trip, passes_end, end))

    def seconds(self, times: FloatArray, prefix_loads: FloatArray, boxes: Boxes) -> FloatArray:
        """Return a bound as `[box, label]`, given the sum of the loads before each suffix."""
        suffix = _SuffixTimes(*times)

        # A chain reaches the suffix through the prefix. It then returns through the prefix and ends
        # with the first stage's closing, or it ends with a closing in the suffix.
        ending_at_first_stage = prefix_loads + suffix.passes_end + self._first_closing
        ending_in_suffix = self._forward_share * prefix_loads + suffix.end
        longest_chain = np.maximum(ending_at_first_stage, ending_in_suffix)

        # A tail is itself a bound on the iteration time, and each plan of a box reaches `low_tail`.
        return np.asarray(np.maximum(longest_chain, boxes.low_tail[:, None]))

    def dominates(self, times: FloatArray, others: FloatArray) -> NDArray[np.bool_]:
        """Return where none of the lengths in `times` exceeds that in `others`."""
        return np.asarray((times <= others).all(axis=0))
