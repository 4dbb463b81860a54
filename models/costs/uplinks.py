"""Cut bound on the time of concurrent transfers through an oversubscribed switch tree.

All traffic that leaves a leaf or pod must cross that switch's uplinks, so a phase of communication
takes at least

    max over switches of (bytes through its uplinks) / (total rate of its uplinks).

Routing that balances the uplinks attains this on an intact tree. Transfers inside an NVLink domain
use no switch. GPUs are numbered in rank order, pool after pool; a pool is a set of identical nodes.
Times are in seconds per byte that one GPU sends, and 0 if no uplink is used.

A "tier" is one level of switches: the leaves or the pods. In a rail-optimised fabric, each NIC of a
node is on a different leaf, its "rail". The leaves above the same nodes count as one switch here.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.costs.layout import Values, only_if
from planner.models.costs.parts import Pattern
from planner.models.descriptions.fabric import Switch


class WiredPool(NamedTuple):
    """The switches of a pool, its number of GPUs, and the number in one NVLink domain.

    The switches of a tier are listed in rank order. Each has its number of `gpus`, and the total
    line rate of its `uplinks`. Entries with the same `name` are one switch, also across pools.
    """

    switches: Sequence[Switch]
    gpus: int
    domain: int


class _Tier(NamedTuple):
    """One level of the tree: the leaves or the pods."""

    switch_of: IntArray
    """The number of the switch above each GPU."""
    uplink_rates: FloatArray
    """Bytes per second of all uplinks of each switch."""
    rails: int
    """The number of leaves that count as one switch. An all-to-all must use the uplinks to get from
    one to another, unless NVLink relays the data to the right rail (PXN); the number is then 1."""


def _tier(pools: Sequence[WiredPool], name: str, efficiency: float) -> _Tier:
    """Return the tier `name`, whose uplinks reach `efficiency` times their line rate."""
    switch_numbers: dict[tuple[str, int], int] = {}
    rates = {0: math.inf}  # Switch 0 stands above the pools without this tier.
    switch_of: list[int] = []
    rails = 1

    for pool in pools:
        switches = [switch for switch in pool.switches if switch.tier == name]
        if not switches:
            switch_of += [0] * pool.gpus
            continue

        # If the listed switches cover only part of the pool, the pattern repeats on new switches.
        repeats = math.ceil(pool.gpus / sum(switch.gpus for switch in switches))
        unassigned = pool.gpus
        for repeat in range(repeats):
            for switch in switches:
                number = switch_numbers.setdefault((switch.name, repeat), len(rates))
                rates[number] = switch.uplinks * efficiency
                rails = switch.rails

                gpus_below = min(switch.gpus, unassigned)
                switch_of += [number] * gpus_below
                unassigned -= gpus_below

    return _Tier(np.array(switch_of), np.array([*rates.values()]), rails)


def _class_sizes(labels: IntArray) -> IntArray:
    """Return for each entry how many entries have the same label."""
    _, inverse, counts = np.unique(labels, return_inverse=True, return_counts=True)
    return counts[inverse]


class Uplinks:
    """The NVLink domain, leaf and pod of every GPU on one fabric, and the times that follow.

    The uplinks reach `efficiency` times their line rate.
    """

    def __init__(self, pools: Sequence[WiredPool], efficiency: float = 1.0) -> None:
        pool_sizes = [pool.gpus for pool in pools]
        self._first_gpu = list(accumulate(pool_sizes, initial=0))

        tier_names = {switch.tier for pool in pools for switch in pool.switches}
        self._tiers = [_tier(pools, name, efficiency) for name in tier_names]

        # Both arrays are by GPU. A domain is identified by the number of its first GPU.
        rank_in_domain = np.concatenate([np.arange(pool.gpus) % pool.domain for pool in pools])
        self._domain_of = np.arange(sum(pool_sizes)) - rank_in_domain
        self._domain_size = _class_sizes(self._domain_of)

        # A domain is split into so many equal slices that each lies below a single switch. For
        # example, a domain of 72 GPUs under leaves of 24 GPUs has 3 slices.
        self._slices = 1
        for pool in pools:
            slice_gpus = math.gcd(pool.domain, *(switch.gpus for switch in pool.switches))
            self._slices = max(self._slices, pool.domain // slice_gpus)

        self._filled_times: dict[tuple[int, Pattern, int, int], float] = {}

    def sends(self, source: IntArray, target: IntArray) -> FloatArray:
        """Return the time of each of the concurrent transfers from GPU source[i] to target[i]."""
        seconds = np.zeros(source.shape)
        uses_nics = self._domain_of[source] != self._domain_of[target]
        for switch_of, rates, _ in self._tiers:
            crosses = uses_nics & (switch_of[source] != switch_of[target])

            # A transfer goes up from one switch and down to another, and shares the links of each
            # with all transfers in that direction. It waits for the busiest.
            for end_switch in (switch_of[source], switch_of[target]):
                # A switch needs (its transfers) / (its rate); `only_if` gives 0 to the rest.
                switch_times = np.bincount(end_switch[crosses], minlength=len(rates)) / rates
                seconds = np.maximum(seconds, only_if(crosses, switch_times[end_switch]))
        return seconds

    def exchanges(self, source: IntArray, target: IntArray) -> FloatArray:
        """Return the time of each switch, tier after tier, if pairs of GPUs send both ways."""
        seconds = [np.zeros(0)]
        uses_nics = self._domain_of[source] != self._domain_of[target]
        for switch_of, rates, _ in self._tiers:
            crosses = uses_nics & (switch_of[source] != switch_of[target])
            senders = np.concatenate([source[crosses], target[crosses]])
            senders_per_switch = np.bincount(switch_of[senders], minlength=len(rates))
            seconds.append(senders_per_switch / rates)
        return np.concatenate(seconds)

    def cuts(self) -> Iterator[tuple[int, float]]:
        """Yield for each tier the most GPUs below one switch, and the B/s of all switches' uplinks.

        A tier is skipped unless every switch has one consecutive range of whole NVLink domains.
        """
        for switch_of, rates, _ in self._tiers:
            # With one slice, no domain spans two switches. Switch numbers that never fall along the
            # ranks mean that the GPUs of each switch are consecutive.
            if self._slices == 1 and (np.diff(switch_of) >= 0).all():
                most_gpus = int(np.bincount(switch_of).max())
                total_rate = float(rates[np.unique(switch_of)].sum())
                yield most_gpus, total_rate

    def rings(self, groups: IntArray) -> float:
        """Return the time of the slowest hop of concurrent rings.

        `groups` holds GPU numbers. Each ring runs along axis 1, and the other axes list the rings.
        """
        # Shape (2, hops): the sender and the receiver of each hop between two domains.
        hops = np.stack([groups, np.roll(groups, -1, axis=1)]).reshape(2, -1)
        senders, receivers = hops
        changes_domain = self._domain_of[senders] != self._domain_of[receivers]
        hops = hops[:, changes_domain]

        # NCCL's channels leave a domain through all its nodes, which may be on several leaves. Each
        # hop thus becomes one transfer per slice of the domain: shape (2, hops, slices).
        ends = hops[:, :, None]
        slice_offsets = np.arange(self._slices) * self._domain_size[ends] // self._slices
        source, target = self._domain_of[ends] + slice_offsets
        return float(self.sends(source, target).max(initial=0)) / self._slices

    def _all_to_all(self, groups: IntArray) -> float:
        """Return the time in which each GPU spreads a byte evenly over its group.

        `groups` holds GPU numbers as [group, member]. Any further axis must have the length 1.
        """
        gpus = groups.ravel()
        members = groups.shape[1]
        group_of = np.arange(len(gpus)) // members

        # The arrays below have one entry per GPU. For 0 <= b < B, the label a * B + b encodes the
        # pair (a, b), so `_class_sizes` counts the GPUs that agree with a GPU in both a and b.
        group_and_domain = group_of * len(self._domain_of) + self._domain_of[gpus]
        nic_peers = members - _class_sizes(group_and_domain)

        seconds = 0.0
        for switch_of, rates, rails in self._tiers:
            # Of the peers that a GPU reaches over its NIC, count those below its own switch.
            switch = switch_of[gpus]
            below_switch = _class_sizes(group_of * len(rates) + switch)
            also_in_domain = _class_sizes(group_and_domain * len(rates) + switch)
            local_peers = below_switch - also_in_domain

            # Only the local peers on the same rail, a share of 1 / rails, are reached without the
            # uplinks. Each of the other peers gets 1 / members of the byte through them.
            uplink_bytes = (nic_peers - local_peers / rails) / members
            switch_bytes = np.bincount(switch, weights=uplink_bytes, minlength=len(rates))
            seconds = max(seconds, float((switch_bytes / rates).max()))
        return seconds

    def filled(self, pool: int, pattern: Pattern, members: Values, stride: Values) -> Values:
        """Return the time of a collective that runs at once in as many groups as fill a pool.

        `pool` is an index, and `pattern` is `ring` or `all_to_all`. Each group has `members` GPUs
        whose ranks are `stride` apart; these two may be arrays that broadcast. An all-to-all must
        have the stride 1.
        """
        elementwise = np.frompyfunc(self._filled_time, 4, 1)
        return np.asarray(elementwise(pool, pattern, members, stride), float)

    def _filled_time(self, pool: int, pattern: Pattern, members: int, stride: int) -> float:
        """Return `filled` for one group size and stride, and cache it."""
        key = (pool, pattern, members, stride)
        if key not in self._filled_times:
            gpus = np.arange(self._first_gpu[pool], self._first_gpu[pool + 1])
            used_gpus = len(gpus) - len(gpus) % (members * stride)
            # Each group runs along axis 1. With 2 members and the stride 2, the groups are (0, 2),
            # (1, 3), (4, 6), (5, 7) and so on.
            groups = gpus[:used_gpus].reshape(-1, members, stride)
            if pattern == "ring":
                self._filled_times[key] = self.rings(groups)
            else:
                self._filled_times[key] = self._all_to_all(groups)
        return self._filled_times[key]
