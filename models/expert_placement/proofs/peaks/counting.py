"""Counting bounds on the peak GPU load of one layer, as for makespan on parallel machines.

An expert's *weight* is its load, which its replicas divide.

`counting_bound` bounds the peak by the mean load, and by the GPUs that hold the heaviest replicas.
It treats n independent rows of weights at once.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.view import View


def share_divisors(view: View, limit: int) -> tuple[FloatArray, FloatArray]:
    """Return two tables [limit] of divisors, which bound the loads of an expert's replicas.

    If an expert of weight w has at most r replicas, its heaviest replica carries at least
    w / heavy_divisor[r - 1], and every replica at least w / light_divisor[r - 1].
    """
    counts = np.arange(1.0, limit + 1)
    engine_rule = view.planning_rule  # A serving engine's rule for dividing tokens, or `None`.
    if view.splits_evenly:  # Each of r replicas takes exactly 1 / r.
        return counts, counts

    # The heaviest replica takes at least 1 / r, but another may get no tokens. It is guaranteed a
    # share only if a serving engine's rule divides the tokens, and the replicas must be on
    # different GPUs (`distinct_gpus`).
    if engine_rule is None or not view.fields.limits.distinct_gpus:
        return counts, np.full(limit, np.inf)

    # Row r - 1 bounds the largest and the smallest share of r replicas from below.
    shares_of_exactly = [engine_rule.share_bounds(count) for count in range(1, limit + 1)]
    shares_of_at_most = np.minimum.accumulate(shares_of_exactly)
    with np.errstate(divide="ignore"):
        heavy_divisor, light_divisor = 1 / shares_of_at_most.T
    return heavy_divisor, light_divisor


def counting_bound(view: View, weights: FloatArray, speed: FloatArray) -> FloatArray:
    """Return a lower bound [n] on the peak for each row of expert `weights` [n, E].

    The experts and their replicas fill all slots of the GPUs with these speeds.
    """
    spare_slots = len(speed) * view.slots - weights.shape[1]
    if not spare_slots:
        return unreplicated_bound(weights, speed, view.slots)

    gpu_load = _load_with_heaviest_replica(view, weights, len(speed), spare_slots)
    mean_load = weights.sum(axis=1) / speed.sum()
    on_fastest_gpu = gpu_load / speed.max()
    return np.asarray(np.maximum(mean_load, on_fastest_gpu))


def _load_with_heaviest_replica(
    view: View, weights: FloatArray, gpus: int, spare_slots: int
) -> FloatArray:
    """Return a load [n] that some GPU reaches, however the spare slots are used.

    Greedy replication gives one spare slot per round to the expert with the heaviest replicas.
    Compare any placement with it:

    1. The placement follows the first j rounds, in that it has all the replicas that they add. Take
       the largest such j.
    2. It does not follow the next round, if there is one. So the expert with the heaviest replicas
       gets no further slot, and some GPU holds a replica that heavy.
    3. That GPU holds c - 1 other replicas. At best, their experts get all the slots that are left.
    4. As j is unknown, the bound is the minimum over all j.

    For example, take the weights 9, 7 and 2, and two GPUs with two slots. With j = 0, a GPU has at
    least 9 + 2 / 2. With j = 1, the 9 is halved, and a GPU has at least 7 + 2. The bound is 9.
    """
    other_slots = view.slots - 1
    distinct_gpus = view.fields.limits.distinct_gpus  # Whether a GPU holds an expert at most once.
    max_replicas = gpus if distinct_gpus else spare_slots + 1
    heavy_divisor, light_divisor = share_divisors(view, max_replicas)

    row_index = np.arange(len(weights))
    replicas = np.ones(weights.shape, dtype=np.int64)  # Of each expert, after j rounds.
    bound = np.full(len(weights), np.inf)
    for j in range(spare_slots + 1):
        # Step 2: the heaviest replica.
        replica_loads = weights / heavy_divisor[replicas - 1]
        gpu_load = replica_loads.max(axis=1)

        # Step 3: the lightest replicas that could fill the other slots.
        if other_slots > 0:
            slots_left = spare_slots - j
            reachable_replicas = np.minimum(replicas + slots_left, max_replicas)
            # The least load of a replica of each expert, as [n, E] in ascending order.
            lightest = np.sort(weights / light_divisor[reachable_replicas - 1], axis=1)
            if distinct_gpus:
                gpu_load += lightest[:, :other_slots].sum(axis=1)
            else:
                # All other slots may hold replicas of the same expert.
                gpu_load += other_slots * lightest[:, 0]
        bound = np.minimum(bound, gpu_load)

        # The next greedy round.
        hottest = replica_loads.argmax(axis=1)
        replicas[row_index, hottest] = np.minimum(replicas[row_index, hottest] + 1, max_replicas)
    return bound


def unreplicated_bound(weights: FloatArray, speed: FloatArray, slots: int) -> FloatArray:
    """Return the counting bound [n] when every expert has exactly one slot."""
    ascending = np.sort(weights, axis=1)
    fastest_first = np.sort(speed)[::-1]
    if slots == 1:
        # With one expert per GPU, it is optimal to give heavier experts to faster GPUs.
        return np.asarray((ascending[:, ::-1] / fastest_first).max(axis=1))

    bound = np.maximum(
        _mean_load_of_heavy_gpus(ascending, fastest_first, slots),
        _load_with_heavy_pair(ascending, len(speed), slots) / fastest_first[0],
    )

    # With unit speeds and integer weights, the peak is an integer, so the bound can be rounded up.
    # The factor keeps floating-point error from raising it by one.
    if (speed == 1).all() and (weights == np.rint(weights)).all():
        bound = np.ceil(bound * (1 - 1e-12))
    return np.asarray(bound)


def _mean_load_of_heavy_gpus(
    ascending: FloatArray, fastest_first: FloatArray, slots: int
) -> FloatArray:
    """Return a bound [n] on the peak, from the GPUs that hold the heaviest experts.

    For each k from 1 to G, some k GPUs hold the k heaviest experts and k (c - 1) others. Their mean
    load is lowest if they are the fastest GPUs, and the others are the lightest experts.
    """
    k = np.arange(1, len(fastest_first) + 1)
    descending = ascending[:, ::-1]

    # Both are [n, G], with a column for each k.
    heavy_total = descending.cumsum(axis=1)[:, k - 1]
    light_total = ascending.cumsum(axis=1)[:, k * (slots - 1) - 1]
    return np.asarray(((heavy_total + light_total) / fastest_first.cumsum()).max(axis=1))


def _load_with_heavy_pair(ascending: FloatArray, gpus: int, slots: int) -> FloatArray:
    """Return a load [n] that some GPU reaches, because a heavy expert gets a heavy partner.

    For each k from 1 to G, let `heavy` be the k-th largest weight, and `partner` the k (c - 1)-th
    smallest, which is at most `heavy`.

    1. If two of the k heaviest experts share a GPU, these two weigh at least `heavy` + `partner`.
    2. Otherwise their k GPUs hold k (c - 1) other experts, of which one weighs at least `partner`.
       Again, two experts on one GPU weigh at least `heavy` + `partner`.
    3. The remaining c - 2 slots of that GPU hold at least the c - 2 smallest weights.

    For the weights 1, 5, 5 and 5 on two GPUs with two slots, k = 2 gives the load 5 + 5.
    """
    k = np.arange(1, gpus + 1)
    descending = ascending[:, ::-1]

    # Both are [n, G], with a column for each k.
    heavy = descending[:, k - 1]
    partner = ascending[:, k * (slots - 1) - 1]
    gpu_load = (heavy + partner).max(axis=1)

    remaining_slots = slots - 2
    if remaining_slots > 0:
        gpu_load = gpu_load + ascending.cumsum(axis=1)[:, remaining_slots - 1]
    return np.asarray(gpu_load)
