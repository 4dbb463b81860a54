"""Best-case time and memory of a pipeline stage on each cluster, over all its possible placements.

These are the coefficients of the lower bounds, vectorised over families of configurations. A
*variant* is a stage's own choice of TP degree and recomputation, and a *part* is a kind of layer,
the embedding or the output.

A stage is *pure* if it lies in one cluster, and *mixed* if its replicas span several. A mixed stage
costs at least as much as its replicas in any one cluster, given the fastest rings that leave that
cluster. They can send over NVLink only to a stage with the same mix in the same domain, and the two
stages then share its NICs.

A spread stage costs at least as much as a pure one, but its transfers may be faster.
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
from planner.models.heterogeneous_training.costs.network import INSIDE, Part, Place
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT, Rings
from planner.models.heterogeneous_training.search_space.families import (
    Families,
    Style,
    is_runnable,
    variants,
)
from planner.models.heterogeneous_training.view import View

PURE, MIXED, SHARING = range(3)
"""The kinds of stage; the last is mixed, and shares an NVLink domain with a neighbour."""
NEVER = 1e30
"""Seconds of a transfer without a fabric; finite, so that it can be multiplied by zero."""
_SHARD_RINGS, _COPY_RINGS = slice(0, 2), slice(2, 4)
"""The fields of `Rings`."""


class BestCaseCosts(NamedTuple):
    """Seconds and bytes, as `[kind of stage, cluster, variant, part, family]`.

    The fields from `free` on belong to the stage, and have no `part` axis.
    """

    forward: FloatArray
    work: FloatArray
    """Forward and backward."""
    closing: FloatArray
    """Synchronisation and update, once per iteration."""
    resident: FloatArray
    """State and buffers."""
    activations: FloatArray
    free: FloatArray
    """Memory beside the workspace."""
    is_possible: BoolArray
    sync_latency: FloatArray
    handoff: FloatArray
    sent: FloatArray


class BoundaryTimes(NamedTuple):
    """Minimum seconds of a transfer to a neighbouring stage, as `[cluster, family]`."""

    inner: FloatArray
    """From a pure stage to any other."""
    outer: FloatArray
    """From a pure stage to one with GPUs in another cluster."""
    mixed: FloatArray
    sharing: FloatArray
    """From a `MIXED` and from a `SHARING` stage."""
    outer_busy: FloatArray
    """The part of `outer` for which the boundary carries nothing else."""
    nic: FloatArray
    nic_busy: FloatArray
    """The same two for any transfer over NICs, within the cluster or out of it."""
    exchange: FloatArray
    """The all-reduce of a tied embedding over NICs."""


def _map_distinct_pairs(
    function: Callable[[int, int], Sequence[float]], a: IntArray, b: IntArray
) -> FloatArray:
    """Return `function(a[i], b[i])` as `[value, i]`, calling it once for each distinct pair."""
    keys, inverse = np.unique(a << 32 | b, return_inverse=True)
    values = [function(key >> 32, key & 0xFFFFFFFF) for key in keys.tolist()]
    return np.asarray(np.array(values).T[:, inverse])


def _stack_rings(*rings: Ring) -> Ring:
    """Return a ring whose fields broadcast to `[kind of stage, family]`."""
    if all(ring is rings[0] for ring in rings):
        return rings[0]
    return Ring._make(np.array(np.broadcast_arrays(*field)) for field in zip(*rings, strict=True))


class BestCaseModel:
    """Computes best-case costs for the clusters that have nodes, the fastest cluster first."""

    def __init__(self, view: View, *, covers_spread: bool = False) -> None:
        self.view = view
        self.covers_spread = covers_spread
        """Whether the transfer times also hold for stages that are spread over nodes."""

        def fastest_first(index: int) -> tuple[float, float]:
            cluster = view.clusters[index]
            speed = (
                (cluster.gpu.peak or 0) * cluster.speed * view.constants[index].matrix_efficiency
            )
            return -speed, -float(view.network.mixed_rate(index, 1))

        self.clusters = sorted(view.alive, key=fastest_first)
        self.gpus = np.array([view.usable[index] for index in self.clusters])
        self.may_mix = view.may_mix and len(self.clusters) > 1
        self._rings = functools.cache(self._pure_rings)
        self._sends = functools.cache(self._best_sends)

    def costs(self, style: Style, families: Families) -> BestCaseCosts:
        """Return the costs of families of one style; mixed stages only where there can be any."""
        layouts, count = variants(self.view, style, families), len(families.data)
        stage_kinds = SHARING + 1 if self.may_mix else 1
        shape = stage_kinds, len(self.clusters), len(layouts)
        parts = len(np.bincount(self.view.prices.kinds)) + len((EMBEDDING, OUTPUT))
        per_part, per_stage = np.zeros((5, *shape, parts, count)), np.zeros((5, *shape, count))
        best_case = BestCaseCosts(*per_part, *per_stage)
        best_case = best_case._replace(is_possible=np.zeros((*shape, count), bool))
        for variant, layout in enumerate(layouts):
            is_allowed = is_runnable(self.view, layout)
            groups = self._groups(layout)
            tables = [
                _map_distinct_pairs(self._rings, *group).reshape(len(self.clusters), 4, -1)
                for group in groups
            ]
            for rank, index in enumerate(self.clusters):
                can_run = is_allowed & self.view.prices.can_run(index, layout)
                rings, is_reached = [], []
                for table in tables:
                    latency, per_byte, uses_nics, has_fabric = table[rank]
                    rings.append(Ring(latency, per_byte, uses_nics > 0))
                    is_reached.append(has_fabric > 0)
                rings += [Ring()] * (len(Rings._fields) - len(rings))
                is_possible = can_run & np.all(is_reached, axis=0)
                is_possible &= layout.stage_gpus <= self.gpus[rank]
                best_case.is_possible[PURE, rank, variant] = is_possible
                rings_by_kind = [Rings(*rings)]
                # Under HSDP a shard group stays in one cluster, and only its copies cross.
                crossing = _COPY_RINGS if style.is_hybrid else _SHARD_RINGS
                for kind in range(MIXED, stage_kinds):
                    stages = 2 if kind == SHARING else 1
                    rings[crossing] = [
                        self._mixed_ring(index, *x, stages) for x in groups[crossing]
                    ]
                    is_possible = can_run & self._can_mix(index, layout, stages)
                    best_case.is_possible[kind, rank, variant] = is_possible
                    rings_by_kind.append(Rings(*rings))
                # The kinds of stage differ only in their rings, so one call prices them all.
                stacked = Rings._make(map(_stack_rings, *rings_by_kind))
                self._fill(best_case, rank, variant, layout, stacked)
        return best_case

    def _can_mix(self, index: int, layout: Layout, stages: int) -> BoolArray:
        """Return whether a cluster can host replicas of one mixed stage, or of two in a domain."""
        cluster, block = self.view.clusters[index], block_gpus(layout)
        has_gpus = stages * block <= (cluster.gpus if stages == 1 else cluster.gpus_per_domain)
        has_fabric = self.view.network.mixed_rate(index, 1) > 0
        return np.asarray(has_fabric & has_gpus & (block < layout.stage_gpus))

    def _fill(
        self, best_case: BestCaseCosts, rank: int, variant: int, layout: Layout, rings: Rings
    ) -> None:
        index, where = self.clusters[rank], (slice(None), rank, variant)
        costs: ModelCosts = self.view.prices.costs(index, layout, rings)
        for number, part in enumerate([*costs.layers, costs.embedding, costs.output]):
            best_case.forward[*where, number] = part.forward
            best_case.work[*where, number] = part.forward + part.backward
            best_case.closing[*where, number] = part.sync + part.update
            best_case.resident[*where, number] = part.state + part.buffers
            best_case.activations[*where, number] = part.kept
        best_case.free[where] = self.view.memory_limit(index, 1) - costs.workspace
        best_case.sync_latency[where] = costs.sync_latency
        best_case.handoff[where] = costs.handoff
        best_case.sent[where] = costs.sent

    @staticmethod
    def _groups(layout: Layout) -> list[tuple[IntArray, IntArray]]:
        """Return the stride and the members of each of the `Rings` that a layout has."""
        gpus = layout.tensor * np.asarray(layout.shards)
        strides = np.asarray(layout.tensor), np.asarray(layout.expert_gpus)
        groups = [(stride, np.maximum(gpus // stride, 1)) for stride in strides]
        if layout.shard_group is not None:
            groups += [(gpus, layout.stage_gpus // gpus)] * 2
        return groups

    def _pure_rings(self, stride: int, members: int) -> list[float]:
        """Return for each cluster the fields of a `Ring`, and whether the ring has a fabric."""
        values: list[float] = []
        for index in self.clusters:
            ring = self.view.prices.gradient_ring(Place(stride, (Part(index, 0, members),)))
            values += (ring.latency, ring.per_byte, ring.fabric != INSIDE, 1) if ring else (0,) * 4
        return values

    def _mixed_ring(self, index: int, stride: IntArray, members: IntArray, stages: int) -> Ring:
        """Return a lower bound on the costs of any ring through this cluster and another."""
        rate = np.maximum(self.view.network.mixed_rate(index, stride, stages), 1.0)
        # A hierarchical reduction sends at least half of the bytes across.
        share = 1 - 1 / (members if self.view.training.collectives == "flat" else 2)
        return Ring(0.0, np.where(members > 1, share, 0) / rate, True)

    def boundary_times(
        self, families: Families, sent: FloatArray, is_interleaved: bool
    ) -> BoundaryTimes:
        """Return the transfer times between stages that have the TP degree of their family."""
        busy, handling, latency = self._send_table(families, is_interleaved)
        in_domain, in_cluster, outer = latency + sent * (busy + handling)
        domain = np.array([[self.view.network.width[index]] for index in self.clusters])
        over_nics = np.minimum(in_cluster, outer)

        # Spread stages of any size may share their nodes.
        shares_domain = (2 * families.stage_gpus <= domain) | self.covers_spread
        inner = np.where(shares_domain, np.minimum(in_domain, over_nics), over_nics)
        # Where the mix changes, replicas cross between some two clusters.
        mixed = np.minimum(in_cluster, outer.min(axis=0))
        _, cluster_busy, outer_busy = busy
        if is_interleaved and self.view.prices.exchanged_bytes:
            # The exchange follows the last pass, and so has the trunk to itself.
            busy, _, _ = self._send_table(families, is_interleaved=False)
        _, cluster_alone, outer_alone = busy
        return BoundaryTimes(
            inner=inner,
            outer=outer,
            mixed=mixed,
            sharing=np.minimum(in_domain, mixed),
            outer_busy=sent * outer_busy,
            nic=over_nics,
            nic_busy=sent * np.minimum(cluster_busy, outer_busy),
            exchange=self.view.prices.exchanged_bytes * np.minimum(cluster_alone, outer_alone),
        )

    def _send_table(self, families: Families, is_interleaved: bool) -> FloatArray:
        """Return `_best_sends` as `[busy, handling or latency; distance; cluster; family]`."""
        sends = functools.partial(self._sends, is_interleaved)
        table = _map_distinct_pairs(sends, families.tensor, families.data * families.context)
        return table.reshape(len(self.clusters), 3, 3, -1).transpose(2, 1, 0, 3)

    def _best_sends(self, is_interleaved: bool, tensor: int, replicas: int) -> list[float]:
        """Return for each cluster the sends in a domain, in the cluster and out of it.

        Each has its seconds per byte on the wire and beside it, and its latency.
        """
        network, values = self.view.network, list[float]()
        # An interleaved pipeline crosses a trunk a second time, back to its first stage.
        trunk_users = 2 * replicas if is_interleaved else replicas

        def best(ones: list[Place], others: list[Place]) -> list[float]:
            sends = [
                network.send(a, b, trunk_users)
                for one, other in product(ones, others)
                for a, b in ((one, other), (other, one))
            ]
            times = [(x.busy, x.handling, x.latency) for x in sends if x]
            return list(map(min, zip((NEVER,) * 3, *times, strict=True)))

        def consecutive(index: int, first: int, count: int) -> list[Place]:
            return [Place(tensor, (Part(index, first, count),))]

        def at_border(index: int) -> list[Place]:
            places = consecutive(index, 0, replicas)
            if self.covers_spread:  # Blocks of one TP group reach the most nodes.
                places.append(places[0]._replace(spread=tensor))
            return places

        for index in self.clusters:
            next_domain = consecutive(index, network.width[index], replicas)
            elsewhere = [place for x in self.clusters if x != index for place in at_border(x)]
            values += best(consecutive(index, 0, 1), consecutive(index, tensor, 1))
            values += best(consecutive(index, 0, replicas), next_domain)
            values += best(at_border(index), elsewhere)
        return values
