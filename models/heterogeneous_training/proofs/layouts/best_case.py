"""Best-case time and memory of a pipeline stage on each cluster, over all its possible placements.

The lower bounds must hold wherever the stages lie, so they take their coefficients from here. The
placement of a stage affects its costs in two ways:

- The stage reduces its gradients on rings of GPUs. `BestCaseModel.costs` evaluates the cost
  formulas with the fastest rings that the stage could have.
- The stage sends to its neighbours. `BestCaseModel.boundary_times` gives the fastest such sends.

What is fastest depends on the kind of stage:

- A `PURE` stage lies in one cluster.
- A `MIXED` stage has replicas in several clusters. It costs at least as much as its replicas in any
  one of them, given the fastest rings that leave that cluster.
- A `SHARING` stage is mixed, and has a neighbour with the same mix in the same NVLink domain. Only
  then can a mixed stage send over NVLink, but the two stages share the domain's NICs.

The replicas of a stage may also be *spread* round-robin over the nodes of its cluster. Such a stage
costs at least as much as a pure one, but its sends may be faster.

Besides the kind of stage and the cluster, the arrays of costs have three axes:

- `variant`: the choices that each stage makes for itself, which are TP degree and recomputation.
- `part`: the parts of the model, which are each kind of layer, the embedding and the output layer.
- `family`: combinations of parallelism degrees. One call evaluates many of them, provided that they
  have the same `Style`, that is, the same non-numerical choices such as the sharding.

The imported `Part` has nothing to do with the axis `part`. It is a range of GPUs in one cluster,
and a `Place` lists the ranges that a stage occupies.
"""

import functools
from collections.abc import Callable, Sequence
from itertools import product
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.costs.layout import Layout
from planner.models.costs.parts import ModelCosts, Ring
from planner.models.heterogeneous_training.costs.degrees import block_gpus
from planner.models.heterogeneous_training.costs.network import INSIDE
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT, Rings
from planner.models.heterogeneous_training.costs.places import Part, Place
from planner.models.heterogeneous_training.search_space.families import (
    Families,
    Style,
    is_runnable,
    variants,
)
from planner.models.heterogeneous_training.view import View

PURE, MIXED, SHARING = range(3)
"""The kinds of stage."""
NEVER = 1e30
"""Seconds of a transfer without a fabric; finite, so that it can be multiplied by zero."""

_SHARD_RINGS, _COPY_RINGS = slice(0, 2), slice(2, 4)
"""The four fields of `Rings`, in two pairs with a ring for dense parameters and one for experts.
The first pair reduces within a shard group, which is all replicas unless the sharding is hybrid
(HSDP). Only HSDP has the second pair, among the copies of a shard in different groups."""


class BestCaseCosts(NamedTuple):
    """Seconds and bytes per GPU, as `[kind of stage, cluster, variant, part, family]`.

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
    sharing: FloatArray
    """From a `MIXED` stage, and from a `SHARING` stage."""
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
    function: Callable[[int, int], Sequence[float]], a: IntArray, b: IntArray
) -> FloatArray:
    """Return `function(a[i], b[i])` as `[value, i]`, calling it once for each distinct pair."""
    # Each pair is packed into one integer, with `a` in the upper 32 bits.
    keys, inverse = np.unique(a << 32 | b, return_inverse=True)
    values = [function(key >> 32, key & 0xFFFFFFFF) for key in keys.tolist()]
    return np.asarray(np.array(values).T[:, inverse])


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
        arrays has this order, and a cluster's place in it is its `rank`.
    gpus
        The number of GPUs that a plan can use in each of `clusters`.
    may_mix
        Whether there can be mixed stages.
    covers_spread
        Whether the transfer times also hold for stages that are spread over nodes.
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

        # Under HSDP a shard group stays in one cluster, and only the rings of its copies cross.
        crossing_rings = _COPY_RINGS if style.is_hybrid else _SHARD_RINGS

        for variant, layout in enumerate(layouts):
            is_supported = is_runnable(self.view, layout)
            shapes = _ring_shapes(layout)
            ring_tables = [self._pure_ring_table(shape) for shape in shapes]

            for rank, cluster in enumerate(self.clusters):
                can_run = is_supported & self.view.prices.can_run(cluster, layout)

                # A pure stage needs enough GPUs, and a fabric for each of its rings.
                is_possible = can_run & (layout.stage_gpus <= self.gpus[rank])
                rings = []
                for table in ring_tables:
                    latency, per_byte, uses_nics, has_fabric = table[rank]
                    rings.append(Ring(latency, per_byte, uses_nics > 0))
                    is_possible &= has_fabric > 0
                rings += [Ring()] * (len(Rings._fields) - len(rings))  # Absent rings are free.
                costs.is_possible[PURE, rank, variant] = is_possible
                rings_by_kind = [Rings(*rings)]

                # A mixed stage has the same rings, except that those which cross between clusters
                # are replaced.
                for kind in mixed_kinds:
                    stages_in_domain = 2 if kind == SHARING else 1
                    rings[crossing_rings] = [
                        self._mixed_ring(cluster, shape, stages_in_domain)
                        for shape in shapes[crossing_rings]
                    ]
                    can_mix = self._can_mix(cluster, layout, stages_in_domain)
                    costs.is_possible[kind, rank, variant] = can_run & can_mix
                    rings_by_kind.append(Rings(*rings))

                # The kinds of stage differ only in their rings, so one call evaluates them all. For
                # it, each field of `Rings` is stacked over the kinds.
                stacked_rings = Rings._make(map(_stack_rings, *rings_by_kind))
                self._fill(costs, rank, variant, layout, stacked_rings)
        return costs

    def _zero_costs(self, kind_count: int, variant_count: int, family_count: int) -> BestCaseCosts:
        """Return arrays of zeros for `costs` to fill."""
        shape = kind_count, len(self.clusters), variant_count
        part_count = len(np.bincount(self.view.prices.kinds)) + len((EMBEDDING, OUTPUT))

        # Five fields have a `part` axis, and five belong to the whole stage.
        per_part = np.zeros((5, *shape, part_count, family_count))
        per_stage = np.zeros((5, *shape, family_count))
        costs = BestCaseCosts(*per_part, *per_stage)
        return costs._replace(is_possible=np.zeros((*shape, family_count), bool))

    def _fill(
        self, best_case: BestCaseCosts, rank: int, variant: int, layout: Layout, rings: Rings
    ) -> None:
        """Write the costs of one cluster and one variant into `best_case`, for all stage kinds."""
        cluster = self.clusters[rank]
        costs: ModelCosts = self.view.prices.costs(cluster, layout, rings)
        entry = slice(None), rank, variant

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

    def _pure_ring_table(self, shape: _RingShape) -> FloatArray:
        """Return the ring of a pure stage, as `[cluster, value, family]`.

        The four values are the ring's latency, its seconds per byte, whether it uses NICs, and
        whether it has a fabric at all. The last two are stored as 0 or 1.
        """
        values = _map_distinct_pairs(self._cached_pure_rings, shape.stride, shape.members)
        return values.reshape(len(self.clusters), 4, -1)

    def _pure_rings(self, stride: int, members: int) -> list[float]:
        """Return one family's column of `_pure_ring_table`, as a flat list.

        The ring is placed on the first GPUs of each cluster.
        """
        values: list[float] = []
        for cluster in self.clusters:
            place = Place(stride, (Part(cluster, first=0, replicas=members),))
            ring = self.view.prices.gradient_ring(place)
            if ring is None:
                values += [0, 0, False, False]
            else:
                values += [ring.latency, ring.per_byte, ring.fabric != INSIDE, True]
        return values

    def _mixed_ring(self, cluster: int, shape: _RingShape, stages_in_domain: int) -> Ring:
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

        # Each coefficient has a row for three distances: within an NVLink domain, within the
        # cluster, and out of the cluster. A send takes `latency` + bytes x (`busy` + `handling`).
        in_domain, in_cluster, outer = latency + sent * (busy + handling)
        _, in_cluster_busy, outer_busy = busy
        over_nics = np.minimum(in_cluster, outer)

        # Two stages can use NVLink if they fit into one domain. Spread stages of any size can.
        domain_gpus = np.array([[self.view.network.width[cluster]] for cluster in self.clusters])
        shares_domain = (2 * families.stage_gpus <= domain_gpus) | self.covers_spread
        inner = np.where(shares_domain, np.minimum(in_domain, over_nics), over_nics)

        # A boundary takes as long as its slowest replica, and a mixed stage that is not `SHARING`
        # has some replica that sends over NICs. If the neighbour has the same mix, that send stays
        # within the cluster. Otherwise some replica sends between two clusters, which may be any
        # two, so the minimum is over all clusters.
        mixed = np.minimum(in_cluster, outer.min(axis=0))

        # With interleaving, `busy` assumes that two boundaries share the link between clusters. The
        # embedding exchange follows the last pass, and so has that link to itself.
        exchanged_bytes = self.view.prices.exchanged_bytes
        unshared_busy = busy
        if is_interleaved and exchanged_bytes:
            unshared_busy, _, _ = self._send_table(families, is_interleaved=False)
        _, in_cluster_unshared, outer_unshared = unshared_busy

        return BoundaryTimes(
            inner=inner,
            outer=outer,
            mixed=mixed,
            sharing=np.minimum(in_domain, mixed),
            outer_busy=sent * outer_busy,
            nic=over_nics,
            nic_busy=sent * np.minimum(in_cluster_busy, outer_busy),
            exchange=exchanged_bytes * np.minimum(in_cluster_unshared, outer_unshared),
        )

    def _send_table(self, families: Families, is_interleaved: bool) -> FloatArray:
        """Return `_best_sends` for every family, as `[coefficient, distance, cluster, family]`."""
        best_sends = functools.partial(self._cached_best_sends, is_interleaved)
        table = _map_distinct_pairs(best_sends, families.tensor, families.data * families.context)

        # Restore the axes `[cluster, distance, coefficient]` of the flat lists, and reverse them.
        by_cluster = table.reshape(len(self.clusters), 3, 3, -1)
        return by_cluster.transpose(2, 1, 0, 3)

    def _best_sends(self, is_interleaved: bool, tensor: int, replicas: int) -> list[float]:
        """Return the costs of the fastest sends, flattened from `[cluster, distance, coefficient]`.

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
            return Place(tensor, (Part(cluster, first_gpu, replica_count),))

        def border_stages(cluster: int) -> list[Place]:
            """Return the stages of a cluster that may send fastest to another cluster."""
            place = stage(cluster, 0, replicas)
            if self.covers_spread:  # Spreading single TP groups reaches the most nodes.
                return [place, place._replace(spread=tensor)]
            return [place]

        values: list[float] = []
        for cluster in self.clusters:
            in_next_domain = stage(cluster, network.width[cluster], replicas)
            elsewhere: list[Place] = []
            for other in self.clusters:
                if other != cluster:
                    elsewhere += border_stages(other)

            # Within a domain: from one replica to the GPUs right after it.
            values += fastest([stage(cluster, 0, 1)], [stage(cluster, tensor, 1)])
            # Within the cluster: from a whole stage to one that starts in the next domain.
            values += fastest([stage(cluster, 0, replicas)], [in_next_domain])
            # Out of the cluster: to whichever other cluster is fastest to reach.
            values += fastest(border_stages(cluster), elsewhere)
        return values
