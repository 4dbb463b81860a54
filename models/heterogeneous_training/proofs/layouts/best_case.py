"""Best-case time and memory of a pipeline stage on each cluster, over all its possible placements.

The lower bounds must hold wherever the stages lie, so they take their coefficients from here. The
placement of a stage affects its costs in two ways:

- The stage reduces its gradients on rings of GPUs. `BestCaseModel.costs` evaluates the cost
  formulas with the fastest rings that the stage could have.
- The stage sends to its neighbours. `BestCaseModel.boundary_times` gives the fastest such sends.

What is fastest depends on the kind of stage: it may lie in one cluster, or span several. One call
evaluates many *families*, which are combinations of parallelism degrees. They must have the same
`Style`, that is, the same non-numerical choices such as the sharding.
"""

import functools
from collections.abc import Callable, Sequence
from itertools import product
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.costs.layout import Layout
from planner.models.costs.parts import ModelCosts, Ring
from planner.models.heterogeneous_training.costs.degrees import block_gpus
from planner.models.heterogeneous_training.costs.interconnect.topology import INSIDE
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT, Rings
from planner.models.heterogeneous_training.costs.places import Part as GpuRange
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.search_space.families import (
    Families,
    Style,
    is_runnable,
    variants,
)
from planner.models.heterogeneous_training.view import View

PURE, MIXED, SHARING = range(3)
"""The kinds of stage.

- A `PURE` stage lies in one cluster.
- A `MIXED` stage has replicas in several clusters. It costs at least as much as its replicas in any
  one of them, given the fastest rings that leave that cluster.
- A `SHARING` stage is mixed, and has a neighbour with the same mix in the same NVLink domain. Only
  then can a mixed stage send over NVLink, but the two stages share the domain's NICs.
"""
NEVER = 1e30
"""Seconds of a transfer without a fabric; finite, so that it can be multiplied by zero."""

_SHARD_RINGS, _COPY_RINGS = slice(0, 2), slice(2, 4)
"""The four fields of `Rings`, in two pairs with a ring for dense parameters and one for experts.
The first pair reduces within a shard group, which is all replicas unless the sharding is hybrid
(HSDP). Only HSDP has the second pair, among the copies of a shard in different groups."""


class BestCaseCosts(NamedTuple):
    """Seconds and bytes per GPU, as `[kind of stage, cluster, variant, part, family]`.

    A `variant` is what each stage chooses for itself: its TP degree and recomputation. The parts of
    the model are each kind of layer, the embedding and the output layer.

    The fields from `free_memory` on belong to the whole stage, and have no `part` axis.
    """

    forward: FloatArray
    work: FloatArray
    """The forward and the backward pass of one micro-batch."""
    closing: FloatArray
    """Gradient synchronisation and optimizer step, once per iteration."""
    resident: FloatArray
    """The bytes of model state and buffers."""
    activations: FloatArray
    """The bytes per micro-batch in flight."""

    free_memory: FloatArray
    """The memory limit less the stage's workspace."""
    is_possible: BoolArray
    """Whether the stage can run; the other fields are meaningless where it cannot."""
    sync_latency: FloatArray
    """The time that the stage adds to the `closing` of its parts."""
    handoff: FloatArray
    """The overhead of each pass of a chunk."""
    sent: FloatArray
    """The bytes that a tensor group sends to the next stage per micro-batch."""


class BoundaryTimes(NamedTuple):
    """Minimum seconds of a transfer to a neighbouring stage, as `[cluster, family]`."""

    inner: FloatArray
    """From a pure stage to any other stage."""
    outer: FloatArray
    """From a pure stage to one with GPUs in another cluster."""
    mixed: FloatArray
    """From a `MIXED` stage."""
    sharing: FloatArray
    """From a `SHARING` stage."""
    outer_busy: FloatArray
    """The part of `outer` for which the transfer occupies the link."""
    nic: FloatArray
    nic_busy: FloatArray
    """Like `outer` and `outer_busy`, for any transfer over NICs, even within the cluster."""
    exchange: FloatArray
    """The all-reduce of a tied embedding over NICs."""


class _RingShape(NamedTuple):
    """A ring of `members` GPUs whose ranks are `stride` apart, for each family."""

    stride: IntArray
    members: IntArray


def _map_distinct_pairs(
    function: Callable[[int, int], Sequence[Any]], a: IntArray, b: IntArray
) -> FloatArray:
    """Return the array of `function(a[i], b[i])`, calling it once for each distinct pair.

    The axes are reversed: if `function` returns nested lists `[x, y]`, the result is `[y, x, i]`.
    """
    # Each pair is packed into one integer, with `a` in the upper 32 bits.
    keys, inverse = np.unique(a << 32 | b, return_inverse=True)
    values = [function(key >> 32, key & 0xFFFFFFFF) for key in keys.tolist()]
    return np.asarray(np.array(values)[inverse.ravel()].T)


def _stack_rings(*rings: Ring) -> Ring:
    """Join one ring per kind of stage into one whose fields are `[kind of stage, family]`."""
    if all(ring is rings[0] for ring in rings):
        return rings[0]  # Its fields broadcast over the kinds.
    return Ring._make(np.array(np.broadcast_arrays(*field)) for field in zip(*rings, strict=True))


def _ring_shapes(layout: Layout) -> list[_RingShape]:
    """Return the shapes of the rings that a layout has, in the order of the fields of `Rings`."""
    shard_gpus = layout.tensor * np.asarray(layout.shards)

    # Within a shard group there is a ring for the dense parameters, and one for the experts.
    strides = np.asarray(layout.tensor), np.asarray(layout.expert_gpus)
    shapes = [_RingShape(stride, np.maximum(shard_gpus // stride, 1)) for stride in strides]

    # HSDP also reduces both among the copies of a shard.
    if layout.shard_group is not None:
        among_copies = _RingShape(shard_gpus, layout.stage_gpus // shard_gpus)
        shapes += [among_copies, among_copies]
    return shapes


class BestCaseModel:
    """Computes the best-case costs of stages and transfers on each cluster.

    Attributes
    ----------
    clusters
        The indices of the clusters that have nodes, the fastest first. The `cluster` axis of all
        arrays has this order, and a cluster's index on that axis is called its `row`.
    gpus
        The number of GPUs that a plan can use in each of `clusters`.
    may_mix
        Whether there can be mixed stages.
    covers_spread
        Whether the transfer times also hold for *spread* stages, whose replicas go round-robin to
        the nodes of their cluster. Such a stage is no cheaper than a pure one, except in its sends.
    """

    def __init__(self, view: View, *, covers_spread: bool = False) -> None:
        self.view = view
        self.covers_spread = covers_spread

        def fastest_first(index: int) -> tuple[float, float]:
            cluster = view.clusters[index]
            efficiency = view.constants[index].matrix_efficiency
            flop_rate = (cluster.gpu.peak or 0) * cluster.speed * efficiency
            return -flop_rate, -float(view.network.mixed_rate(index, 1))

        self.clusters = sorted(view.alive, key=fastest_first)
        self.gpus = np.array([view.usable[index] for index in self.clusters])
        self.may_mix = view.may_mix and len(self.clusters) > 1

        self._cached_pure_rings = functools.cache(self._pure_rings)
        self._cached_best_sends = functools.cache(self._best_sends)

    def costs(self, style: Style, families: Families) -> BestCaseCosts:
        """Return the costs of families of one style; of mixed stages only if there can be any."""
        layouts = variants(self.view, style, families)
        mixed_kinds = [MIXED, SHARING] if self.may_mix else []
        costs = self._zero_costs(1 + len(mixed_kinds), len(layouts), len(families.data))

        for variant, layout in enumerate(layouts):
            is_supported = is_runnable(self.view, layout)
            shapes = _ring_shapes(layout)
            ring_tables = [
                _map_distinct_pairs(self._cached_pure_rings, shape.stride, shape.members)
                for shape in shapes
            ]

            for row, cluster in enumerate(self.clusters):
                can_run = is_supported & self.view.prices.can_run(cluster, layout)

                pure_rings, can_be_pure = self._pure_stage(row, layout, ring_tables)
                costs.is_possible[PURE, row, variant] = can_run & can_be_pure
                rings_by_kind = [pure_rings]

                for kind in mixed_kinds:
                    stages_in_domain = 2 if kind == SHARING else 1
                    rings_by_kind.append(
                        self._mixed_rings(cluster, style, shapes, pure_rings, stages_in_domain)
                    )
                    can_mix = self._can_mix(cluster, layout, stages_in_domain)
                    costs.is_possible[kind, row, variant] = can_run & can_mix

                # The kinds of stage differ only in their rings, so one call evaluates them all. For
                # it, each field of `Rings` is stacked over the kinds.
                stacked_rings = Rings._make(map(_stack_rings, *rings_by_kind))
                self._fill(costs, row, variant, layout, stacked_rings)
        return costs

    def _zero_costs(self, kind_count: int, variant_count: int, family_count: int) -> BestCaseCosts:
        """Return arrays of zeros for `costs` to fill."""
        shape = kind_count, len(self.clusters), variant_count
        layer_kind_count = len(np.bincount(self.view.prices.kinds))
        part_count = layer_kind_count + len((EMBEDDING, OUTPUT))

        # Five fields have a `part` axis, and five belong to the whole stage.
        per_part = np.zeros((5, *shape, part_count, family_count))
        per_stage = np.zeros((5, *shape, family_count))
        costs = BestCaseCosts(*per_part, *per_stage)
        return costs._replace(is_possible=np.zeros((*shape, family_count), bool))

    def _fill(
        self, best_case: BestCaseCosts, row: int, variant: int, layout: Layout, rings: Rings
    ) -> None:
        """Write the costs of one cluster and one variant into `best_case`, for all stage kinds."""
        cluster = self.clusters[row]
        costs: ModelCosts = self.view.prices.costs(cluster, layout, rings)
        entry = slice(None), row, variant

        for part_index, part in enumerate([*costs.layers, costs.embedding, costs.output]):
            best_case.forward[*entry, part_index] = part.forward
            best_case.work[*entry, part_index] = part.forward + part.backward
            best_case.closing[*entry, part_index] = part.sync + part.update
            best_case.resident[*entry, part_index] = part.state + part.buffers
            best_case.activations[*entry, part_index] = part.kept

        best_case.free_memory[entry] = self.view.memory_limit(cluster, 1) - costs.workspace
        best_case.sync_latency[entry] = costs.sync_latency
        best_case.handoff[entry] = costs.handoff
        best_case.sent[entry] = costs.sent

    def _can_mix(self, cluster: int, layout: Layout, stages_in_domain: int) -> BoolArray:
        """Return whether a cluster can host replicas of one mixed stage, or of two in a domain."""
        hardware = self.view.clusters[cluster]
        gpus = hardware.gpus if stages_in_domain == 1 else hardware.gpus_per_domain

        # A stage can be divided among clusters only in blocks that split no process group.
        block = block_gpus(layout)
        has_gpus = stages_in_domain * block <= gpus
        has_fabric = self.view.network.mixed_rate(cluster, 1) > 0
        return np.asarray(has_fabric & has_gpus & (block < layout.stage_gpus))

    def _pure_stage(
        self, row: int, layout: Layout, ring_tables: list[FloatArray]
    ) -> tuple[Rings, BoolArray]:
        """Return the rings of a pure stage, and whether its cluster has the GPUs and fabrics.

        `ring_tables` has the values of `_pure_rings` for each ring, as `[value, cluster, family]`.
        """
        is_possible: BoolArray = np.asarray(layout.stage_gpus <= self.gpus[row])
        rings = []
        for table in ring_tables:
            latency, per_byte, uses_nics, has_fabric = table[:, row]
            rings.append(Ring(latency, per_byte, uses_nics > 0))
            is_possible = is_possible & (has_fabric > 0)

        rings += [Ring()] * (len(Rings._fields) - len(rings))  # Absent rings are free.
        return Rings(*rings), is_possible

    def _pure_rings(self, stride: int, members: int) -> list[list[float]]:
        """Return four values for a ring on the first GPUs of each cluster.

        They are its latency, its seconds per byte, whether it uses NICs, and whether it has a
        fabric at all.
        """
        by_cluster: list[list[float]] = []
        for cluster in self.clusters:
            place = Place(stride, (GpuRange(cluster, first=0, replicas=members),))
            ring = self.view.prices.gradient_ring(place)
            if ring is None:
                by_cluster.append([0, 0, False, False])
            else:
                by_cluster.append([ring.latency, ring.per_byte, ring.fabric != INSIDE, True])
        return by_cluster

    def _mixed_rings(
        self,
        cluster: int,
        style: Style,
        shapes: list[_RingShape],
        pure_rings: Rings,
        stages_in_domain: int,
    ) -> Rings:
        """Return the rings of a mixed stage: as `pure_rings`, except those that cross clusters."""
        # Under HSDP a shard group stays in one cluster, and only the rings of its copies cross.
        crossing = _COPY_RINGS if style.is_hybrid else _SHARD_RINGS

        rings = list(pure_rings)
        rings[crossing] = [
            self._crossing_ring(cluster, shape, stages_in_domain) for shape in shapes[crossing]
        ]
        return Rings(*rings)

    def _crossing_ring(self, cluster: int, shape: _RingShape, stages_in_domain: int) -> Ring:
        """Return a lower bound on the costs of any ring through this cluster and another."""
        rate = self.view.network.mixed_rate(cluster, shape.stride, stages_in_domain)
        rate = np.maximum(rate, 1.0)  # It is 0 without a fabric, which `_can_mix` excludes.

        # A flat ring of n members sends (n - 1) / n of the bytes from one cluster to the next. A
        # hierarchical reduction sends at least half.
        ring_size = shape.members if self.view.training.collectives == "flat" else 2
        crossing_share = np.where(shape.members > 1, 1 - 1 / ring_size, 0)
        return Ring(latency=0.0, per_byte=crossing_share / rate, uses_nics=True)

    def boundary_times(
        self, families: Families, sent: FloatArray, is_interleaved: bool
    ) -> BoundaryTimes:
        """Return the times to send `sent` bytes between stages with their family's TP degree."""
        busy, handling, latency = self._send_table(families, is_interleaved)

        # Each coefficient is given for three distances: within an NVLink domain, within the
        # cluster, and out of the cluster. A send takes `latency` + bytes x (`busy` + `handling`).
        in_domain, in_cluster, outer = latency + sent * (busy + handling)
        _, in_cluster_busy, outer_busy = busy
        over_nics = np.minimum(in_cluster, outer)

        # Two stages can use NVLink if they fit into one domain. Spread stages of any size can.
        domain_gpus = np.array([[self.view.network.width[cluster]] for cluster in self.clusters])
        shares_domain = (2 * families.stage_gpus <= domain_gpus) | self.covers_spread
        inner = np.where(shares_domain, np.minimum(in_domain, over_nics), over_nics)

        # A boundary takes as long as its slowest replica, and some replica of a `MIXED` stage sends
        # over NICs. It sends within the cluster if the neighbour has the same mix, and otherwise
        # between two clusters, which may be any two.
        between_any_clusters = outer.min(axis=0)
        mixed = np.minimum(in_cluster, between_any_clusters)

        return BoundaryTimes(
            inner=inner,
            outer=outer,
            mixed=mixed,
            sharing=np.minimum(in_domain, mixed),
            outer_busy=sent * outer_busy,
            nic=over_nics,
            nic_busy=sent * np.minimum(in_cluster_busy, outer_busy),
            exchange=self._exchange_time(families, busy, is_interleaved),
        )

    def _exchange_time(
        self, families: Families, busy: FloatArray, is_interleaved: bool
    ) -> FloatArray:
        """Return the time of a tied embedding's all-reduce over NICs, given the sends' `busy`."""
        exchanged_bytes = self.view.prices.exchanged_bytes
        if is_interleaved and exchanged_bytes:
            # Interleaved boundaries share the link between clusters. The exchange follows the last
            # pass, and so has that link to itself, as a boundary of a plain pipeline has.
            busy, _, _ = self._send_table(families, is_interleaved=False)

        _, in_cluster_busy, outer_busy = busy
        return np.asarray(exchanged_bytes * np.minimum(in_cluster_busy, outer_busy))

    def _send_table(self, families: Families, is_interleaved: bool) -> FloatArray:
        """Return `_best_sends` for every family, as `[coefficient, distance, cluster, family]`."""
        best_sends = functools.partial(self._cached_best_sends, is_interleaved)
        replicas = families.data * families.context
        return _map_distinct_pairs(best_sends, families.tensor, replicas)

    def _best_sends(
        self, is_interleaved: bool, tensor: int, replicas: int
    ) -> list[list[list[float]]]:
        """Return the costs of the fastest sends, as `[cluster, distance, coefficient]`.

        The distances are: within an NVLink domain, within the cluster, and out of the cluster. The
        coefficients are `busy` and `handling` in seconds per byte, and `latency` in seconds.
        """
        network = self.view.network

        # An interleaved pipeline crosses the link between two clusters a second time, on its way
        # back to the first stage.
        link_users = 2 * replicas if is_interleaved else replicas

        def fastest(places: list[Place], neighbours: list[Place]) -> list[float]:
            """Return the minimum of each coefficient over all pairs, in both directions."""
            coefficients = [(NEVER, NEVER, NEVER)]
            for place, neighbour in product(places, neighbours):
                for sender, receiver in ((place, neighbour), (neighbour, place)):
                    if send := network.send(sender, receiver, link_users):
                        coefficients.append((send.busy, send.handling, send.latency))
            return [min(values) for values in zip(*coefficients, strict=True)]

        def stage(cluster: int, first_gpu: int, replica_count: int) -> Place:
            """Return a stage on consecutive GPUs of one cluster."""
            return Place(tensor, (GpuRange(cluster, first_gpu, replica_count),))

        def border_stages(cluster: int) -> list[Place]:
            """Return the stages of a cluster that may send fastest to another cluster."""
            place = stage(cluster, 0, replicas)
            if self.covers_spread:  # Spreading single TP groups reaches the most nodes.
                return [place, place._replace(spread=tensor)]
            return [place]

        by_cluster = []
        for cluster in self.clusters:
            in_next_domain = stage(cluster, network.width[cluster], replicas)
            elsewhere: list[Place] = []
            for other in self.clusters:
                if other != cluster:
                    elsewhere += border_stages(other)

            # Within a domain: from one replica to the GPUs right after it.
            in_domain = fastest([stage(cluster, 0, 1)], [stage(cluster, tensor, 1)])
            # Within the cluster: from a whole stage to one that starts in the next domain.
            in_cluster = fastest([stage(cluster, 0, replicas)], [in_next_domain])
            # Out of the cluster: to whichever other cluster is fastest to reach.
            outer = fastest(border_stages(cluster), elsewhere)
            by_cluster.append([in_domain, in_cluster, outer])
        return by_cluster
