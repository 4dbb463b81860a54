"""Pools of clusters, and the least that a stage costs in each under Sailor's closed form.

Clusters have a tier (by speed, then memory) and a region (joined by fast links). The pool of a
stage follows from its slowest tier, and from its region or from spanning several. The costs are
lower bounds however tiers and regions are drawn; these only decide how tight they are.
"""

import functools
from collections.abc import Sequence
from itertools import combinations, product
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs import sailor
from planner.models.heterogeneous_training.recheck import Effort
from planner.models.heterogeneous_training.view import View

_MAX_TIERS, _MAX_REGIONS = 4, 3
_SLOWER_TIER, _SLOWER_LINK = 1.05, 1.5
"""Factors of time from which GPUs are in another tier, and clusters in another region."""
_MAX_ENTRIES = 1_000_000
"""Of a table `[kind, start, end]`."""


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


class Kind(NamedTuple):
    """What a stage is, its layers aside."""

    pool: Pool
    tensor: int


class StageTables(NamedTuple):
    """Least costs of the kinds of stages for one micro-batch size; times in seconds."""

    work: FloatArray
    """Forward and backward as `[kind, start, end]`; infinite where there is no such stage."""
    depth: FloatArray
    """The most micro-batches in flight that fit into memory, likewise."""
    update: FloatArray
    """`[kind, start]`."""
    send: FloatArray
    """The output of a layer from one stage to another, as `[sender, receiver, layer]`."""


def _sample_seconds(view: View, at: int) -> float:
    """Return the least GPU seconds of a sample on a cluster."""
    found = [np.inf]
    for tensor, micro_batch in product(view.tensors, view.micro_batches):
        if not view.cannot_run(at, tensor, micro_batch):
            costs = view.costs(at, tensor, micro_batch, "none")
            found.append((costs.forward + costs.backward).sum() * tensor / micro_batch)
    return float(min(found))


def _tiers(view: View, seconds: dict[int, float]) -> dict[int, int]:
    """Return the tier of each cluster; 0 is the fastest."""
    rounded, first = {}, 0.0
    for at in sorted(seconds, key=seconds.__getitem__):
        first = seconds[at] if seconds[at] > _SLOWER_TIER * first else first
        rounded[at] = first, -view.memory[at]
    distinct = sorted(set(rounded.values()))
    count = min(len(distinct), _MAX_TIERS)
    return {at: distinct.index(key) * count // len(distinct) for at, key in rounded.items()}


def _regions(view: View, clusters: Sequence[int]) -> dict[int, int]:
    """Return the region of each cluster, by single linkage."""

    def seconds(a: int, b: int) -> float:
        return min(float(sailor.transfer(sailor.fit_of(view, (a, 1, b, 1)), 1e7)), 1e9)

    slowdown = {
        (a, b): min(seconds(a, b), seconds(b, a)) / max(seconds(a, a), seconds(b, b))
        for a, b in combinations(clusters, 2)
    }
    region = {at: at for at in clusters}
    for a, b in sorted(slowdown, key=slowdown.__getitem__):
        if slowdown[a, b] < _SLOWER_LINK or len(set(region.values())) > _MAX_REGIONS:
            region = {at: region[a] if own == region[b] else own for at, own in region.items()}
    return region


class Pools:
    """The pools of an instance with `sailor_network`, and their kinds of stages."""

    def __init__(self, view: View) -> None:
        self.view = view
        seconds = {at: x for at in view.alive if (x := _sample_seconds(view, at)) < np.inf}
        self.tier, self.region = _tiers(view, seconds), _regions(view, list(seconds))
        tiers = sorted(set(self.tier.values()))
        self.speeds = np.array(
            [max(1 / seconds[at] for at in seconds if self.tier[at] >= tier) for tier in tiers]
        )
        """Samples per GPU second in each tier; they never rise."""
        areas = [{region} for region in sorted(set(self.region.values()))]
        if view.may_mix and len(areas) > 1:
            areas.append(set(self.region.values()))
        self.pools: list[Pool] = []
        for area, tier in product(areas, tiers):
            members = [at for at in seconds if self.region[at] in area and self.tier[at] <= tier]
            slowest = tuple(at for at in members if self.tier[at] == tier)
            spans = len({self.region[at] for at in members}) > 1
            if slowest and spans == (len(area) > 1):
                own = tuple(members) if view.may_mix else slowest
                self.pools.append(Pool(own, slowest, tier, spans))
        self.kinds = [Kind(*pair) for pair in product(self.pools, view.tensors)]
        limits = [tuple(at for at in seconds if self.tier[at] <= tier) for tier in tiers]
        self.limits = limits + [x.members for x in self.pools if x.members not in limits]
        """Sets of clusters whose GPUs are counted; the first are each tier with all faster ones."""
        self.demand: IntArray = np.array(
            [
                [tensor * set(pool.members).issubset(limit) for limit in self.limits]
                for pool, tensor in self.kinds
            ]
        )
        """GPUs per replica as `[kind, limit]`."""
        self.tables = functools.lru_cache(8)(self._tables)
        self._sizes = functools.cache(self._gradient_sizes)
        self._ring_fits = self._fits(1, 1)
        self._adjacent = [[np.array(x).T for x in self._ring_pairs(pool)] for pool in self.pools]
        self._cached_rings = functools.lru_cache(512)(self._rings)

    @property
    def is_tractable(self) -> bool:
        """Whether there is any kind of stage, and the tables are small enough to be made."""
        return 0 < len(self.kinds) * (self.view.layers + 1) ** 2 <= _MAX_ENTRIES

    def supply(self, data: int) -> IntArray:
        """Return the GPUs per replica in each of `limits`."""
        gpus = [cluster.gpus for cluster in self.view.clusters]
        usable = gpus if self.view.may_mix else [x - x % data for x in gpus]
        return np.array([sum(usable[at] for at in limit) // data for limit in self.limits])

    def _tables(self, micro_batch: int) -> StageTables:
        view, size = self.view, self.view.layers + 1
        start, end = np.ogrid[:size, :size]

        def ranges(values: FloatArray) -> FloatArray:
            sums = np.append(0, values.cumsum())
            return np.asarray(sums[end] - sums[start])

        work = np.full((len(self.kinds), size, size), np.inf)
        depth, update = np.zeros_like(work), np.full((len(self.kinds), view.layers), np.inf)
        for row, (pool, tensor) in enumerate(self.kinds):
            for at in pool.slowest:
                if view.cannot_run(at, tensor, micro_batch):
                    continue
                costs = view.costs(at, tensor, micro_batch, "none")
                free = view.room(at, tensor) - ranges(costs.parameters) * view.state_bytes(1, False)
                held = np.where(end > start, free / np.maximum(ranges(costs.kept), 1e-30), 0)
                seconds = np.where(held >= 1, ranges(costs.forward + costs.backward), np.inf)
                work[row] = np.minimum(work[row], seconds)
                depth[row] = np.maximum(depth[row], held)
                update[row] = np.minimum(update[row], costs.update)
        return StageTables(work, depth, update, self._sends(micro_batch))

    def _fits(self, tensor: int, other_tensor: int) -> FloatArray:
        """Return the fits as `[coefficient, sending cluster, receiving cluster]`."""
        view, every = self.view, range(len(self.view.clusters))
        fits = [[sailor.fit_of(view, (a, tensor, b, other_tensor)) for b in every] for a in every]
        return np.array(fits).transpose(2, 0, 1)

    def _sends(self, micro_batch: int) -> FloatArray:
        view = self.view
        send = np.full((len(self.kinds), len(self.kinds), view.layers), np.inf)
        rows = {kind: row for row, kind in enumerate(self.kinds)}
        for tensor, other_tensor in product(view.tensors, repeat=2):
            # A fit need not rise with the size, so the output of every profile is tried.
            sizes = {
                tuple(view.costs(at, tensor, micro_batch, "none").output)
                for at in self.tier
                if not view.cannot_run(at, tensor, micro_batch)
            }
            outputs = np.array(list(sizes)).reshape(-1, view.layers)
            fits = self._fits(tensor, other_tensor)[..., None, None]
            seconds = sailor.transfer(fits, outputs).min(axis=2, initial=np.inf)
            for one, other in product(self.pools, repeat=2):
                # Every replica has a partner somewhere in the other pool.
                ends = [(x, other.members) for x in self._occupied(one)]
                ends += [(one.members, x) for x in self._occupied(other)]
                least = [seconds[list(a)][:, list(b)].min(axis=(0, 1)) for a, b in ends]
                send[rows[Kind(one, tensor)], rows[Kind(other, other_tensor)]] = np.max(least, 0)
        return send

    def _occupied(self, pool: Pool) -> list[tuple[int, ...]]:
        """Return sets of clusters in each of which a stage of the pool has a replica."""
        regions = {self.region[at] for at in pool.members} if pool.spans_regions else ()
        outside = [tuple(at for at in pool.members if self.region[at] != x) for x in regions]
        return [pool.slowest, *outside]

    def _gradient_sizes(self) -> tuple[FloatArray, IntArray]:
        """Return the distinct sizes in bytes, and which is at `[profile, tensor, start, end]`."""
        view, ends = self.view, np.arange(self.view.layers + 1)
        sizes = {}
        for at in self.tier:
            own = [sailor.gradient_size(view, at, x, ends[:, None], ends) for x in view.tensors]
            sizes[own[0].tobytes()] = own
        every = np.maximum(list(sizes.values()), 0)
        distinct, which = np.unique(every, return_inverse=True)
        return distinct, which.reshape(every.shape)

    def _ring_pairs(self, pool: Pool) -> list[list[tuple[int, int]]]:
        """Return lists of pairs of clusters; one pair of each list is adjacent in any ring."""
        pairs = [(a, b) for a, b in product(pool.members, repeat=2) if self.view.may_mix or a == b]
        found = [[(a, b) for a, b in pairs if a in pool.slowest or b in pool.slowest]]
        if pool.spans_regions:
            found.append([(a, b) for a, b in pairs if self.region[a] != self.region[b]])
        return found

    def _rings(self, data: int) -> FloatArray:
        """Return the least seconds of `data` replicas as `[pool, distinct size]`."""
        sizes = self._sizes()[0]
        if data == 1:
            return np.zeros((len(self.pools), len(sizes)))
        seconds = sailor.reduction(self._ring_fits[..., None], sizes, data)
        return np.array(
            [np.max([seconds[a, b].min(axis=0) for a, b in own], axis=0) for own in self._adjacent]
        )

    def sync(self, datas: Sequence[int], effort: Effort) -> FloatArray:
        """Return the least seconds of gradients for any of `datas`, as `[kind, start, end]`."""
        sizes, which = self._sizes()
        seconds = np.full((len(self.pools), len(sizes)), np.inf)
        for data in datas:
            effort.spend(20 + len(sizes) * len(self.view.clusters) ** 2 // 100)
            seconds = np.minimum(seconds, self._cached_rings(data))
        return np.concatenate(seconds[:, which].min(axis=1))
