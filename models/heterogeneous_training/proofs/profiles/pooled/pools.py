"""Aggregation of similar clusters into pools, with lower bounds on the stage costs in each.

With many clusters, there are too many placements to enumerate. The pooled relaxation only chooses
a *pool* for each stage, and charges the lowest cost of any replicas in that pool.

- Each cluster has a *tier*, by the speed of its GPUs and then by their memory; 0 is the fastest.
- Each cluster has a *region*: a set of clusters that are joined by fast links.
- The pool of a stage is given by the slowest tier among its replicas, and by its region, or by the
  fact that it spans several regions.

For example, one region with H100 and A100 clusters has two pools. One is for stages on H100s alone.
The other is for stages with a replica on A100s, whose other replicas may be on either type.

The costs are lower bounds however tiers and regions are drawn; these only decide their tightness.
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

# Tuning values.
_MAX_TIERS, _MAX_REGIONS = 4, 3
_SLOWER_TIER = 1.05
"""GPUs that take more than this many times as long as others belong to another tier."""
_SLOWER_LINK = 1.5
"""Two clusters may be in different regions if their link is this many times slower than inside."""
_PROBE_BYTES = 1e7
"""The message size at which links are compared."""
_MAX_ENTRIES = 20_000_000
"""The limit on the entries of all tables, of which there is one per family of configurations."""
_MIN_FAMILIES = 50
"""This many families are assumed at least, which also limits the size of a single table."""

_UNREACHABLE = 1e9
"""The seconds of a missing link; finite, so that ratios are defined."""
_TINY_BYTES = 1e-30
"""Stands for zero bytes in a denominator."""


class Pool(NamedTuple):
    """The stages whose replicas are all in the clusters `members`, at least one in `slowest`."""

    members: tuple[int, ...]
    slowest: tuple[int, ...]
    """The members of the pool's own tier."""
    tier: int
    spans_regions: bool

    @property
    def rank(self) -> tuple[bool, int]:
        """A key that sorts each pool after the pools whose members it includes."""
        return self.spans_regions, self.tier


class StageKind(NamedTuple):
    """The type of a stage: everything but its layers."""

    pool: Pool
    tensor: int
    recompute: Recompute


class StageTables(NamedTuple):
    """The lowest costs of a stage with the layers from `start` to before `end`.

    All arrays are `[kind, start, end]`. Times are in seconds, and infinite where the stage cannot
    run or does not fit into memory.
    """

    work: FloatArray
    """Both passes of a micro-batch."""
    forward: FloatArray
    backward: FloatArray
    update: FloatArray
    """The step of an optimizer that is not sharded."""
    parameters: FloatArray
    depth: FloatArray
    """The most micro-batches in flight that fit into memory."""


def sample_seconds(view: View, cluster: int) -> float:
    """Return the fewest GPU seconds that a sample takes on a cluster; infinite if it cannot run."""
    times = [np.inf]
    for tensor, micro_batch in product(view.tensors, view.micro_batches):
        if not view.cannot_run(cluster, tensor, micro_batch):
            costs = view.layer_costs(cluster, tensor, micro_batch, "none")
            times.append((costs.forward + costs.backward).sum() * tensor / micro_batch)
    return float(min(times))


def _tiers(view: View, seconds: dict[int, float]) -> dict[int, int]:
    """Return the tier of each cluster, given its `sample_seconds`."""
    # Clusters are graded by speed, and then by memory.
    grade_of = {
        cluster: (rounded, -view.memory[cluster])
        for cluster, rounded in _merge_similar_times(seconds).items()
    }
    grades = sorted(set(grade_of.values()))

    # With too many grades, neighbours share a tier: six give the tiers 0, 0, 1, 2, 2, 3.
    tier_count = min(len(grades), _MAX_TIERS)
    return {
        cluster: grades.index(grade) * tier_count // len(grades)
        for cluster, grade in grade_of.items()
    }


def _merge_similar_times(seconds: dict[int, float]) -> dict[int, float]:
    """Give clusters of about the same speed the time of the fastest among them.

    For example, the times 1.0, 1.03 and 1.2 become 1.0, 1.0 and 1.2.
    """
    merged = {}
    shared_time = 0.0
    for cluster in sorted(seconds, key=seconds.__getitem__):
        if seconds[cluster] > _SLOWER_TIER * shared_time:
            shared_time = seconds[cluster]
        merged[cluster] = shared_time
    return merged


def _regions(view: View, clusters: Sequence[int]) -> dict[int, int]:
    """Return the region of each cluster, by single-linkage clustering."""

    def seconds(a: int, b: int) -> float:
        """Return the time to send `_PROBE_BYTES` from one cluster to another."""
        if view.sailor_fits:
            fit = sailor.fit_of(view, (a, 1, b, 1))
            return min(float(sailor.transfer(fit, _PROBE_BYTES)), _UNREACHABLE)
        hop = view.network.hop((a, b))
        return hop.latency + _PROBE_BYTES / hop.rate if hop else _UNREACHABLE

    # The time between two clusters, over the geometric mean of the times within them.
    slowdown = {
        (a, b): min(seconds(a, b), seconds(b, a)) / math.sqrt(seconds(a, a) * seconds(b, b))
        for a, b in combinations(clusters, 2)
    }

    # Merge regions along the fastest links first.
    region = {cluster: cluster for cluster in clusters}
    for a, b in sorted(slowdown, key=slowdown.__getitem__):
        has_too_many_regions = len(set(region.values())) > _MAX_REGIONS
        if slowdown[a, b] < _SLOWER_LINK or has_too_many_regions:
            for cluster in [cluster for cluster in clusters if region[cluster] == region[b]]:
                region[cluster] = region[a]
    return region


def _range_sums(per_layer: list[FloatArray]) -> FloatArray:
    """Return the sums of some quantities over each range of layers, as `[quantity, start, end]`.

    For layers with the values 2, 3 and 4, the entry for start = 1 and end = 3 is 3 + 4.
    """
    before_layer = np.insert(np.cumsum(per_layer, axis=1), 0, 0, axis=1)
    size = before_layer.shape[1]
    start, end = np.ogrid[:size, :size]
    return np.asarray(before_layer[:, end] - before_layer[:, start])


class Pools:
    """The pools of an instance with profiled layers, and their kinds of stage.

    The relaxation assigns no GPUs to stages. It only requires that the stages confined to a set of
    clusters need no more GPUs than the set has. Each such set is called a *limit*.

    Attributes
    ----------
    tier, region
        The tier and the region of each cluster that can run the model.
    speeds
        For each tier, the most samples per GPU second in it or in any slower tier.
    pools, kinds
        All pools, and all kinds of stage. Arrays refer to them by index.
    tensor_of
        For each kind, the index of its TP degree in `view.tensors`.
    limits
        The clusters of each limit: those of tier 0, of tiers 0 and 1, and so on, and then the
        members of each pool.
    demand
        The GPUs that one replica of a stage takes from each limit, as `[kind, limit]`.
    tables
        Returns the `StageTables` for a micro-batch size and the bytes of state per parameter.
    """

    def __init__(self, view: View) -> None:
        self.view = view

        all_seconds = {cluster: sample_seconds(view, cluster) for cluster in view.alive}
        seconds = {cluster: time for cluster, time in all_seconds.items() if time < np.inf}
        clusters = list(seconds)
        self.tier = _tiers(view, seconds)
        self.region = _regions(view, clusters)

        tiers = sorted(set(self.tier.values()))
        speeds = []
        self.limits: list[tuple[int, ...]] = []
        for tier in tiers:
            speeds.append(max(1 / seconds[x] for x in clusters if self.tier[x] >= tier))
            self.limits.append(tuple(x for x in clusters if self.tier[x] <= tier))
        self.speeds = np.array(speeds)

        self.pools = self._make_pools(clusters, tiers)
        self.limits += [pool.members for pool in self.pools if pool.members not in self.limits]

        self.kinds = [StageKind(*x) for x in product(self.pools, view.tensors, view.recomputes)]
        self._pool_of = np.array([self.pools.index(kind.pool) for kind in self.kinds])
        self.tensor_of = np.array([view.tensors.index(kind.tensor) for kind in self.kinds])

        # A stage counts towards a limit only if all GPUs that it could use lie within that limit.
        demand = []
        for kind in self.kinds:
            members = set(kind.pool.members)
            demand.append([kind.tensor if members.issubset(limit) else 0 for limit in self.limits])
        self.demand: IntArray = np.array(demand)

        self.tables = functools.lru_cache(8)(self._tables)
        self._ring_hops = [self._ring_hop_sets(pool) for pool in self.pools]

    def _make_pools(self, clusters: list[int], tiers: list[int]) -> list[Pool]:
        """Return a pool for each tier in each region, and in all regions together."""
        may_mix = self.view.may_mix  # Whether a stage may have replicas in several clusters.

        # An area is a single region, or the set of all regions.
        all_regions = set(self.region.values())
        areas = [{region} for region in sorted(all_regions)]
        if may_mix and len(all_regions) > 1:
            areas.append(all_regions)

        pools = []
        for area, tier in product(areas, tiers):
            members = tuple(x for x in clusters if self.region[x] in area and self.tier[x] <= tier)
            slowest = tuple(cluster for cluster in members if self.tier[cluster] == tier)
            spans_regions = len({self.region[cluster] for cluster in members}) > 1
            repeats_one_region = len(area) > 1 and not spans_regions
            if not slowest or repeats_one_region:
                continue

            # A stage that may not mix clusters has all its replicas in the pool's own tier.
            pools.append(Pool(members if may_mix else slowest, slowest, tier, spans_regions))
        return pools

    @property
    def is_tractable(self) -> bool:
        """Whether there is any kind of stage, and the tables are small enough to be made."""
        family_count = max(sum(1 for _ in family_groups(self.view)), _MIN_FAMILIES)
        entries = family_count * len(self.kinds) * (self.view.layers + 1) ** 2
        return 0 < entries <= _MAX_ENTRIES

    def supply(self, data: int) -> IntArray:
        """Return the GPUs in each of `limits` that one of `data` replicas can have."""
        gpus = [cluster.gpus for cluster in self.view.clusters]
        if not self.view.may_mix:  # A stage then takes a multiple of `data` from one cluster.
            gpus = [count - count % data for count in gpus]
        return np.array([sum(gpus[cluster] for cluster in limit) // data for limit in self.limits])

    def _tables(self, micro_batch: int, state_bytes: float) -> StageTables:
        """Return the lowest costs of every kind of stage for every range of layers."""
        size = self.view.layers + 1
        lowest_costs = np.full((5, len(self.kinds), size, size), np.inf)  # All fields but `depth`.
        depth = np.zeros((len(self.kinds), size, size))

        # A stage waits for its replica in `pool.slowest`, at best on the cheapest cluster there.
        for index, kind in enumerate(self.kinds):
            for cluster in kind.pool.slowest:
                if self.view.cannot_run(cluster, kind.tensor, micro_batch):
                    continue
                costs, in_flight = self._costs_on(cluster, kind, micro_batch, state_bytes)
                lowest_costs[:, index] = np.minimum(lowest_costs[:, index], costs)
                depth[index] = np.maximum(depth[index], in_flight)

        return StageTables._make([*lowest_costs, depth])

    def _costs_on(
        self, cluster: int, kind: StageKind, micro_batch: int, state_bytes: float
    ) -> tuple[FloatArray, FloatArray]:
        """Return the costs of a stage on one cluster, and how many micro-batches fit into memory.

        The costs are `[field, start, end]`, for the fields of `StageTables` before `depth`.
        """
        view = self.view
        size = view.layers + 1
        start, end = np.ogrid[:size, :size]

        layers = view.layer_costs(cluster, kind.tensor, micro_batch, kind.recompute)
        work, forward, backward, update, parameters, activations = _range_sums(
            [
                layers.forward + layers.backward,
                layers.forward,
                layers.backward,
                layers.update,
                layers.parameters,
                layers.kept,
            ]
        )
        if view.sailor_fits:  # The model of the planner Sailor updates only a stage's first layer.
            update = np.broadcast_to(np.append(layers.update, 0)[start], work.shape)

        # The micro-batches whose activations fit beside the state; 0 for an empty range.
        usable_memory = view.memory_limit(cluster, kind.tensor) - layers.workspace
        free_memory = usable_memory - parameters * state_bytes
        in_flight = np.where(end > start, free_memory / np.maximum(activations, _TINY_BYTES), 0)

        costs = [work, forward, backward, update, parameters]
        return np.where(in_flight >= 1, costs, np.inf), in_flight

    def outputs(self, micro_batch: int) -> FloatArray:
        """Return the bytes that each layer outputs, as `[TP degree, profile, layer]`.

        Clusters may report different outputs, and the axis `profile` has each distinct report. A
        TP degree that no cluster can run has zeros.
        """
        view = self.view

        by_tensor = []
        for tensor in view.tensors:
            profiles = {
                tuple(view.layer_costs(cluster, tensor, micro_batch, "none").output)
                for cluster in self.tier
                if not view.cannot_run(cluster, tensor, micro_batch)
            }
            by_tensor.append(list(profiles) or [(0.0,) * view.layers])

        # Shorter lists are repeated, so that the array is rectangular.
        length = max(map(len, by_tensor))
        return np.array([(outputs * length)[:length] for outputs in by_tensor])

    def boundary_bounds(self, seconds: FloatArray) -> FloatArray:
        """Return lower bounds on the time of sends, as `[sending kind, receiving kind, layer]`.

        `seconds` has their times between clusters, as `[sending cluster, receiving cluster,
        sending TP degree, receiving TP degree, layer]`. The bound follows in three steps:

        1. The boundary between two stages waits for the sends of all replicas.
        2. One of the stages has a replica in each of its `_occupied_sets`. That replica's partner
           is on some member of the other stage's pool.
        3. So the boundary takes at least the fastest send between the set and those members.
        """
        bounds = np.zeros((len(self.pools), len(self.pools), *seconds.shape[2:]))
        for partner, partner_pool in enumerate(self.pools):
            # For each cluster, the fastest send to and from any member of the partner's pool.
            members = list(partner_pool.members)
            to_partner = seconds[:, members].min(axis=1)
            from_partner = seconds[members].min(axis=0)

            for own, own_pool in enumerate(self.pools):
                for occupied in self._occupied_sets(own_pool):
                    as_sender = to_partner[occupied].min(axis=0)
                    as_receiver = from_partner[occupied].min(axis=0)
                    bounds[own, partner] = np.maximum(bounds[own, partner], as_sender)
                    bounds[partner, own] = np.maximum(bounds[partner, own], as_receiver)

        # Look up each pair of kinds by its two pools and its two TP degrees.
        pool_of = self._pool_of
        tensor_of = self.tensor_of
        return np.asarray(bounds[pool_of[:, None], pool_of, tensor_of[:, None], tensor_of])

    def _occupied_sets(self, pool: Pool) -> list[list[int]]:
        """Return sets of clusters such that any stage of the pool has a replica in each set."""
        occupied = [list(pool.slowest)]
        if pool.spans_regions:  # For each region, some replica is outside it.
            for region in {self.region[cluster] for cluster in pool.members}:
                occupied.append([x for x in pool.members if self.region[x] != region])
        return occupied

    def _ring_hop_sets(self, pool: Pool) -> list[IntArray]:
        """Return sets of hops such that every gradient ring of the pool has a hop from each.

        A set is an array of two rows: the sending and the receiving clusters.
        """
        hops = [(a, b) for a, b in product(pool.members, repeat=2) if self.view.may_mix or a == b]

        # A ring visits every replica, so it touches `slowest`, and crosses between their regions.
        hop_sets = [[(a, b) for a, b in hops if a in pool.slowest or b in pool.slowest]]
        if pool.spans_regions:
            hop_sets.append([(a, b) for a, b in hops if self.region[a] != self.region[b]])
        return [np.array(hop_set).T for hop_set in hop_sets]

    def ring_bounds(self, seconds: FloatArray) -> FloatArray:
        """Return lower bounds on the time of a ring, which is as slow as its slowest hop.

        `seconds` is the time at the speed of each hop, as `[cluster, next cluster, ...]`. The
        result is `[kind, ...]`.
        """
        by_pool = []
        for hop_sets in self._ring_hops:
            fastest = [seconds[senders, receivers].min(axis=0) for senders, receivers in hop_sets]
            by_pool.append(np.max(fastest, axis=0))
        return np.asarray(np.array(by_pool)[self._pool_of])
