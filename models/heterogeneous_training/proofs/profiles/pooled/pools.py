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
from itertools import product

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.heterogeneous_training.proofs.profiles.families import family_groups
from planner.models.heterogeneous_training.proofs.profiles.pooled.clustering import (
    assign_regions,
    assign_tiers,
    sample_seconds,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.stage_kinds import (
    Pool,
    StageKind,
    stage_tables,
)
from planner.models.heterogeneous_training.view import View

_MAX_ENTRIES = 20_000_000
"""The most entries of all cost tables together. One table is counted per *family*, which is a
choice of parallelism degrees; families that are bounded together count once."""
_MIN_FAMILIES = 50
"""This many families are assumed at least, which also limits the size of a single table."""


class Pools:
    """The pools of an instance with profiled layers, and their kinds of stage.

    A *kind* of stage is a pool with a tensor-parallel (TP) degree and a kind of recomputation.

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
        A cached function of the micro-batch size and the bytes of state per parameter. It returns
        the lowest costs of each kind of stage, for every range of layers.
    """

    def __init__(self, view: View) -> None:
        self.view = view

        # The GPU seconds per sample on each available cluster; infinite if it cannot run the model.
        all_seconds = {cluster: sample_seconds(view, cluster) for cluster in view.nonempty_clusters}
        seconds = {cluster: time for cluster, time in all_seconds.items() if time < np.inf}
        clusters = list(seconds)
        self.tier = assign_tiers(view, seconds)
        self.region = assign_regions(view, clusters)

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
        self.tensor_of = np.array([view.tensors.index(kind.tensor) for kind in self.kinds])

        # A stage counts towards a limit only if all GPUs that it could use lie within that limit.
        demand = []
        for kind in self.kinds:
            members = set(kind.pool.members)
            demand.append([kind.tensor if members.issubset(limit) else 0 for limit in self.limits])
        self.demand: IntArray = np.array(demand)

        self.tables = functools.lru_cache(8)(functools.partial(stage_tables, view, self.kinds))

    def _make_pools(self, clusters: list[int], tiers: list[int]) -> list[Pool]:
        """Return a pool for each tier in each region, and in all regions together."""
        may_mix = self.view.may_mix

        # An area is a single region, or the set of all regions.
        all_regions = set(self.region.values())
        areas = [{region} for region in sorted(all_regions)]
        if may_mix and len(all_regions) > 1:
            areas.append(all_regions)

        pools = []
        for area, tier in product(areas, tiers):
            # A stage of the pool has all its replicas in `members`, and at least one in `slowest`.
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

        # A table has an entry for each kind of stage, and each start and end of a range of layers.
        entries = family_count * len(self.kinds) * (self.view.layers + 1) ** 2
        return 0 < entries <= _MAX_ENTRIES

    def supply(self, data: int) -> IntArray:
        """Return the GPUs in each of `limits` that one replica can have, at DP degree `data`."""
        gpus = [cluster.gpus for cluster in self.view.clusters]
        # A stage then takes a multiple of `data` from one cluster.
        if not self.view.may_mix:
            gpus = [count - count % data for count in gpus]
        return np.array([sum(gpus[cluster] for cluster in limit) // data for limit in self.limits])
