"""Lower bounds on the sends and gradient rings of stages of which only the pool is known.

To bound many placements at once, a relaxation does not place the data-parallel replicas of a
pipeline stage on GPUs. It chooses only a *pool* of clusters for the stage, which says that

- all replicas are in the pool's `members`;
- at least one is in `slowest`, the members with the pool's slowest grade of GPU;
- if the pool `spans_regions`, they lie in several *regions* (sets of well-linked clusters).

A send or a ring ends only when all replicas have finished, so it takes at least the best time that
these facts allow.
"""

from itertools import product

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.pooled.stage_kinds import Pool


class PoolLinks:
    """Turns times between clusters into lower bounds between the kinds of stage of `pools`."""

    def __init__(self, pools: Pools) -> None:
        self.view = pools.view
        self.pools = pools.pools
        """The list of all pools."""
        self.region = pools.region
        """The region of each cluster."""
        self.tensor_of = pools.tensor_of
        """For each kind, the index of its TP degree in `view.tensors`."""
        self.usable_clusters = list(pools.tier)
        """The clusters that can run the model, which are the keys of the mapping `tier`."""

        self._pool_of = np.array([self.pools.index(kind.pool) for kind in pools.kinds])
        """For each kind, the index of its pool."""
        self._ring_hops = [self._ring_hop_sets(pool) for pool in self.pools]

    def outputs(self, micro_batch: int) -> FloatArray:
        """Return the bytes that each layer outputs, as `[TP degree, profile, layer]`.

        The layers are profiled on each cluster, and the measured sizes may differ. The axis
        `profile` lists the distinct measurements, so that a caller can take the minimum over them.
        A TP degree that no cluster can run has zeros.
        """
        view = self.view

        by_tensor = []
        for tensor in view.tensors:
            # The sizes are read from the costs without recomputation ("none").
            profiles = {
                tuple(view.layer_costs(cluster, tensor, micro_batch, "none").output)
                for cluster in self.usable_clusters
                if not view.cannot_run(cluster, tensor, micro_batch)
            }
            by_tensor.append(list(profiles) or [(0.0,) * view.layers])

        # Pad shorter lists by repeating their profiles, which changes no minimum.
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
        # `bounds` has the axes of `seconds`, with pools in place of clusters.
        bounds = np.zeros((len(self.pools), len(self.pools), *seconds.shape[2:]))
        for partner, partner_pool in enumerate(self.pools):
            # For each cluster, the fastest send to and from any member of the partner's pool. Both
            # arrays are `[cluster, sending TP degree, receiving TP degree, layer]`.
            members = list(partner_pool.members)
            to_partner = seconds[:, members].min(axis=1)
            from_partner = seconds[members].min(axis=0)

            for own, own_pool in enumerate(self.pools):
                for occupied in self._occupied_sets(own_pool):
                    # The replica in `occupied` bounds the sends of its stage in both directions.
                    as_sender = to_partner[occupied].min(axis=0)
                    as_receiver = from_partner[occupied].min(axis=0)
                    known_bounds = bounds[own, partner]
                    bounds[own, partner] = np.maximum(known_bounds, as_sender)
                    bounds[partner, own] = np.maximum(bounds[partner, own], as_receiver)

        # The sender's indices are columns and the receiver's are rows, so together they broadcast
        # to `[sending kind, receiving kind]`. The axis of the layers remains.
        sending_pool, receiving_pool = self._pool_of[:, None], self._pool_of
        sending_tensor, receiving_tensor = self.tensor_of[:, None], self.tensor_of
        return np.asarray(bounds[sending_pool, receiving_pool, sending_tensor, receiving_tensor])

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
