"""Aggregation of similar clusters into pools, with lower bounds on the stage costs in each.

Clusters have a tier (by speed, then memory) and a region (joined by fast links). The pool of a
stage follows from its slowest tier, and from its region or from spanning several. The costs are
lower bounds however tiers and regions are drawn; these only decide how tight they are.
"""

import functools
import math
from collections.abc import Sequence
from itertools import combinations, product
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.input.fields import Recompute
from planner.models.heterogeneous_training.proofs.profiles.work_bound import family_groups
from planner.models.heterogeneous_training.simulation import sailor
from planner.models.heterogeneous_training.view import View

_MAX_TIERS, _MAX_REGIONS = 4, 3
_SLOWER_TIER, _SLOWER_LINK = 1.05, 1.5
"""Factors of time from which GPUs are in another tier, and clusters in another region."""
_MAX_ENTRIES, _LEAST_FAMILIES = 20_000_000, 50
"""Limit on the table entries of all families, which count as at least `_LEAST_FAMILIES`."""


class Pool(NamedTuple):
    """The stages whose replicas are all in `members`, at least one of them in `slowest`."""

    members: tuple[int, ...]
    slowest: tuple[int, ...]
    """The members of the pool's own tier."""
    tier: int
    spans_regions: bool

    @property
    def rank(self) -> tuple[bool, int]:
        """A key that sorts each pool after those inside it."""
        return self.spans_regions, self.tier


class StageKind(NamedTuple):
    """The type of a stage: everything but its layers."""

    pool: Pool
    tensor: int
    recompute: Recompute


class StageTables(NamedTuple):
    """Least costs as `[kind, start, end]`; seconds, infinite where there is no such stage."""

    work: FloatArray
    """Both passes of a micro-batch."""
    forward: FloatArray
    backward: FloatArray
    update: FloatArray
    """Of an optimizer that is not sharded."""
    parameters: FloatArray
    depth: FloatArray
    """The most micro-batches in flight that fit into memory."""


def sample_seconds(view: View, cluster: int) -> float:
    """Return the least GPU seconds of a sample on a cluster."""
    times = [np.inf]
    for tensor, micro_batch in product(view.tensors, view.micro_batches):
        if not view.cannot_run(cluster, tensor, micro_batch):
            costs = view.layer_costs(cluster, tensor, micro_batch, "none")
            times.append((costs.forward + costs.backward).sum() * tensor / micro_batch)
    return float(min(times))


def _tiers(view: View, seconds: dict[int, float]) -> dict[int, int]:
    """Return the tier of each cluster; 0 is the fastest."""
    rounded, first = {}, 0.0
    for cluster in sorted(seconds, key=seconds.__getitem__):
        first = seconds[cluster] if seconds[cluster] > _SLOWER_TIER * first else first
        rounded[cluster] = first, -view.memory[cluster]
    distinct = sorted(set(rounded.values()))
    count = min(len(distinct), _MAX_TIERS)
    return {
        cluster: distinct.index(key) * count // len(distinct) for cluster, key in rounded.items()
    }


def _regions(view: View, clusters: Sequence[int]) -> dict[int, int]:
    """Return the region of each cluster, by single linkage."""

    def seconds(a: int, b: int) -> float:
        """Return the time of 10 MB, or a very long one where there is no way."""
        if view.sailor_fits:
            return min(float(sailor.transfer(sailor.fit_of(view, (a, 1, b, 1)), 1e7)), 1e9)
        hop = view.network.hop((a, b))
        return hop.latency + 1e7 / hop.rate if hop else 1e9

    slowdown = {
        (a, b): min(seconds(a, b), seconds(b, a)) / math.sqrt(seconds(a, a) * seconds(b, b))
        for a, b in combinations(clusters, 2)
    }
    region = {cluster: cluster for cluster in clusters}
    for a, b in sorted(slowdown, key=slowdown.__getitem__):
        if slowdown[a, b] < _SLOWER_LINK or len(set(region.values())) > _MAX_REGIONS:
            region = {
                cluster: region[a] if own == region[b] else own for cluster, own in region.items()
            }
    return region


class Pools:
    """The pools of an instance with `profiles`, and their kinds of stages."""

    def __init__(self, view: View) -> None:
        self.view = view
        seconds = {
            cluster: x for cluster in view.alive if (x := sample_seconds(view, cluster)) < np.inf
        }
        self.tier, self.region = _tiers(view, seconds), _regions(view, list(seconds))
        tiers = sorted(set(self.tier.values()))
        self.speeds = np.array(
            [
                max(1 / seconds[cluster] for cluster in seconds if self.tier[cluster] >= tier)
                for tier in tiers
            ]
        )
        """Samples per GPU second in each tier; they never rise."""
        areas = [{region} for region in sorted(set(self.region.values()))]
        if view.may_mix and len(areas) > 1:
            areas.append(set(self.region.values()))
        self.pools: list[Pool] = []
        for area, tier in product(areas, tiers):
            members = [
                cluster
                for cluster in seconds
                if self.region[cluster] in area and self.tier[cluster] <= tier
            ]
            slowest = tuple(cluster for cluster in members if self.tier[cluster] == tier)
            spans = len({self.region[cluster] for cluster in members}) > 1
            if slowest and spans == (len(area) > 1):
                own = tuple(members) if view.may_mix else slowest
                self.pools.append(Pool(own, slowest, tier, spans))
        self.kinds = [StageKind(*x) for x in product(self.pools, view.tensors, view.recomputes)]
        limits = [
            tuple(cluster for cluster in seconds if self.tier[cluster] <= tier) for tier in tiers
        ]
        self.limits = limits + [pool.members for pool in self.pools if pool.members not in limits]
        """Sets of clusters whose GPUs are counted; the first are each tier with all faster ones."""
        self.demand: IntArray = np.array(
            [
                [tensor if set(pool.members).issubset(limit) else 0 for limit in self.limits]
                for pool, tensor, _ in self.kinds
            ]
        )
        """GPUs per replica as `[kind, limit]`."""
        self.tables = functools.lru_cache(8)(self._tables)
        self._neighbours = [[np.array(x).T for x in self._ring_pairs(y)] for y in self.pools]
        self._pool_of = np.array([self.pools.index(kind.pool) for kind in self.kinds])
        self.tensor_of = np.array([view.tensors.index(kind.tensor) for kind in self.kinds])
        """The place of each kind's degree in `view.tensors`."""

    @property
    def is_tractable(self) -> bool:
        """Whether there is any kind of stage, and the tables are small enough to be made."""
        count = max(sum(1 for _ in family_groups(self.view)), _LEAST_FAMILIES)
        return 0 < count * len(self.kinds) * (self.view.layers + 1) ** 2 <= _MAX_ENTRIES

    def supply(self, data: int) -> IntArray:
        """Return the GPUs per replica in each of `limits`."""
        gpus = [cluster.gpus for cluster in self.view.clusters]
        usable = gpus if self.view.may_mix else [x - x % data for x in gpus]
        return np.array([sum(usable[at] for at in limit) // data for limit in self.limits])

    def _tables(self, micro_batch: int, state_bytes: float) -> StageTables:
        """Return the least costs of every kind of stage for every range of layers."""
        view, size = self.view, self.view.layers + 1
        start, end = np.ogrid[:size, :size]
        least = np.full((5, len(self.kinds), size, size), np.inf)
        depth = np.zeros_like(least[0])
        for row, (pool, tensor, recompute) in enumerate(self.kinds):
            for cluster in pool.slowest:
                if view.cannot_run(cluster, tensor, micro_batch):
                    continue
                layers = view.layer_costs(cluster, tensor, micro_batch, recompute)
                work = layers.forward + layers.backward
                rows = [
                    work,
                    layers.forward,
                    layers.backward,
                    layers.update,
                    layers.parameters,
                    layers.kept,
                ]
                sums = np.insert(np.cumsum(rows, axis=1), 0, 0, axis=1)
                *passes, update, parameters, kept = sums[:, end] - sums[:, start]
                if view.sailor_fits:  # Sailor counts the update of the first layer alone.
                    update = np.broadcast_to(np.append(layers.update, 0)[start], kept.shape)
                costs = [*passes, update, parameters]
                free = (
                    view.memory_limit(cluster, tensor) - layers.workspace - parameters * state_bytes
                )
                in_flight = np.where(end > start, free / np.maximum(kept, 1e-30), 0)
                least[:, row] = np.minimum(least[:, row], np.where(in_flight >= 1, costs, np.inf))
                depth[row] = np.maximum(depth[row], in_flight)
        return StageTables._make([*least, depth])

    def outputs(self, micro_batch: int) -> FloatArray:
        """Return the bytes that layers output as `[tensor, profile, layer]`; 0 without any."""
        view, by_tensor = self.view, []
        for tensor in self.view.tensors:
            sizes = {
                tuple(view.layer_costs(cluster, tensor, micro_batch, "none").output)
                for cluster in self.tier
                if not view.cannot_run(cluster, tensor, micro_batch)
            }
            by_tensor.append(list(sizes) or [(0.0,) * view.layers])
        count = max(map(len, by_tensor))
        return np.array([(sizes * count)[:count] for sizes in by_tensor])

    def boundary_bounds(self, seconds: FloatArray) -> FloatArray:
        """Return what a boundary takes at least, as `[sending kind, receiving kind, layer]`.

        `seconds` are `[sending cluster, receiving cluster, tensor, receiving tensor, layer]`.
        """
        bounds = np.zeros((len(self.pools), len(self.pools), *seconds.shape[2:]))
        # Every replica has a partner somewhere in the other pool.
        for index, pool in enumerate(self.pools):
            received = seconds[:, list(pool.members)].min(axis=1)
            sent = seconds[list(pool.members)].min(axis=0)
            for row, other in enumerate(self.pools):
                for clusters in map(list, self._occupied(other)):
                    bounds[row, index] = np.maximum(
                        bounds[row, index], received[clusters].min(axis=0)
                    )
                    bounds[index, row] = np.maximum(bounds[index, row], sent[clusters].min(axis=0))
        pools, tensors = self._pool_of, self.tensor_of
        return np.asarray(bounds[pools[:, None], pools, tensors[:, None], tensors])

    def _occupied(self, pool: Pool) -> list[tuple[int, ...]]:
        """Return sets of clusters in each of which a stage of the pool has a replica."""
        regions = {self.region[cluster] for cluster in pool.members} if pool.spans_regions else ()
        outside = [
            tuple(cluster for cluster in pool.members if self.region[cluster] != x) for x in regions
        ]
        return [pool.slowest, *outside]

    def _ring_pairs(self, pool: Pool) -> list[list[tuple[int, int]]]:
        """Return lists of pairs of clusters; one pair of each list is adjacent in any ring."""
        pairs = [(a, b) for a, b in product(pool.members, repeat=2) if self.view.may_mix or a == b]
        pair_lists = [[(a, b) for a, b in pairs if a in pool.slowest or b in pool.slowest]]
        if pool.spans_regions:
            pair_lists.append([(a, b) for a, b in pairs if self.region[a] != self.region[b]])
        return pair_lists

    def ring_bounds(self, seconds: FloatArray) -> FloatArray:
        """Return the least of a ring as `[kind, ...]`, given `[cluster, next cluster, ...]`."""
        by_pool = [
            np.max(
                [seconds[senders, receivers].min(axis=0) for senders, receivers in pair_lists],
                axis=0,
            )
            for pair_lists in self._neighbours
        ]
        return np.asarray(np.array(by_pool)[self._pool_of])
