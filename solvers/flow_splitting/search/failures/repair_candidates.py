"""Candidate repairs of deployed routes per target, by ejection chains with restarts.

A *repair* is a route[group] that changes few of the `previous` routes. The *guide* is a plan from
scratch. Its times give each link a capacity, into which the pinned groups of a repair must fit.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.network.routes import NO_LINK
from planner.models.flow_splitting.plan import LEFT_TO_ECMP
from planner.solvers.flow_splitting.common.answer import simple_proofs
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.failures.ejection_chains import EjectionChains
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

EJECTION_LIMITS = (4, 0, 16, 1) * 8
"""For each restart, how often a group may displace others before it follows the guide."""
MAX_WORK = 3_000
"""Limit on `EjectionChains.work` over all restarts; the current restart still finishes."""
_EPSILON = TIME_SLACK - 1


def candidate_repairs(
    search: DestinationRoutingSearch,
    previous: IntArray,
    guide: IntArray,
    slowdown: float,
    *,
    may_hash: bool,
) -> Iterator[IntArray]:
    """Yield repairs that fit in the guide's times, or in `slowdown` times the bound if longer."""
    bound_with_ecmp = np.array([proof.value for proof in simple_proofs(search.view)])
    guide_times = (search.pinned_loads(guide) / search.rate[:, None]).max(axis=0)
    capacity = _capacity(search, np.maximum(guide_times, slowdown * bound_with_ecmp))
    yield _follow_guide(search, previous, guide, capacity)
    if not may_hash:
        return

    # Which groups the guide leaves to ECMP is often arbitrary, so the previous choice is tried too.
    yield from _greedy_repairs(search, previous, guide, capacity)

    # The guide's times count only pinned traffic. Below the bound, they leave capacity for hashed
    # traffic, so also try to leave as much.
    if (guide_times * (1 + _EPSILON) < bound_with_ecmp).any():
        yield from _greedy_repairs(search, previous, guide, _capacity(search, guide_times))


def _follow_guide(
    search: DestinationRoutingSearch, previous: IntArray, guide: IntArray, capacity: FloatArray
) -> IntArray:
    """Return the smallest repair found that pins the same groups as the guide."""
    must_pin = guide != LEFT_TO_ECMP
    deployed = np.where(must_pin, _usable_routes(search, previous), LEFT_TO_ECMP)
    unavoidable_changes = np.count_nonzero(must_pin & (deployed == LEFT_TO_ECMP))

    def changes(route: IntArray) -> int:
        return int(np.count_nonzero(route != deployed))

    # A link that hashed traffic may take gets no more pinned load than in the guide.
    hashed_flows = search.first_flow[~must_pin]  # One flow stands for each group.
    hashed_links = np.unique(search.routes.every(hashed_flows))  # The links of all their routes.
    rounding_margin = _EPSILON * capacity[hashed_links]
    capacity = capacity.copy()
    capacity[hashed_links] = search.pinned_loads(guide)[hashed_links] + rounding_margin

    best = guide
    work = 0
    for max_ejections in EJECTION_LIMITS:
        chains = EjectionChains(search, deployed, guide, capacity)
        chains.relieve(links=np.arange(len(capacity)))
        displaced = np.flatnonzero(must_pin & (chains.route == LEFT_TO_ECMP))
        chains.insert_all(_largest_first(search, displaced), max_ejections)
        chains.restore()

        best = min(best, chains.route, key=changes)
        work += chains.work
        if changes(best) == unavoidable_changes or work > MAX_WORK:
            break
    return best


def _greedy_repairs(
    search: DestinationRoutingSearch, previous: IntArray, guide: IntArray, capacity: FloatArray
) -> Iterator[IntArray]:
    """Yield a repair that hashes whatever does not fit, and then ones that pin ever more groups."""
    chains = EjectionChains(search, _usable_routes(search, previous), guide, capacity)
    chains.relieve(links=np.arange(len(capacity)))
    yield chains.route.copy()

    # The groups that lost their routes come first, and then the hashed ones in doubling batches.
    was_hashed = previous == LEFT_TO_ECMP
    displaced = np.flatnonzero(~was_hashed & (chains.route == LEFT_TO_ECMP))
    hashed = _busiest_first(search, np.flatnonzero(was_hashed))
    powers_of_two = 2 ** np.arange(len(hashed).bit_length())
    batches = [_largest_first(search, displaced)]
    batches += [batch.tolist() for batch in np.split(hashed, powers_of_two)]

    # An ejected group needs a route in the guide to fall back on.
    may_eject = (guide != LEFT_TO_ECMP).all()
    for groups in batches:
        before = chains.route.copy()
        if may_eject:
            chains.insert_all(groups, EJECTION_LIMITS[0])
        else:
            for group in groups:
                chains.insert(group)
        if (chains.route != before).any():
            yield chains.route.copy()


def _usable_routes(search: DestinationRoutingSearch, route: IntArray) -> IntArray:
    """Return route[group] without the routes that are down, or contradict another's next hop."""
    is_pinned = route >= 0
    bottleneck_rate = search.routes.width(search.first_flow, np.where(is_pinned, route, 0))
    working = np.where(is_pinned & (bottleneck_rate > 0), route, LEFT_TO_ECMP)
    return np.where(_agrees_with_first_next_hop(search, working), working, LEFT_TO_ECMP)


def _agrees_with_first_next_hop(search: DestinationRoutingSearch, route: IntArray) -> BoolArray:
    """Return, by group, whether it leaves each switch like the first group with the same target."""
    # A switch has one entry per target, but a plan per flow may have given it several next hops.
    links = search.pinned_links(route)  # By [tier, group].
    switch_count = search.switch_of_link.max() + 2  # Includes -1, the switch of `NO_LINK`.
    entry = search.target * switch_count + search.switch_of_link[links]
    entries, first_use = np.unique(entry, return_index=True)
    first_next_hop = links.ravel()[first_use]
    return np.asarray((links == first_next_hop[np.searchsorted(entries, entry)]).all(axis=0))


def _capacity(search: DestinationRoutingSearch, times: FloatArray) -> FloatArray:
    """Return the bytes[link, step] that pass within times[step]."""
    # The margin is positive even for the time 0, so that rounding never overloads an empty link.
    margin = _EPSILON * np.maximum(times, search.bound)

    # `search.rate` is infinite for links that are down, and for the placeholder of a skipped tier.
    capacity = np.outer(np.nan_to_num(search.rate, posinf=0.0), times + margin)
    capacity[NO_LINK] = np.inf
    return capacity


def _largest_first(search: DestinationRoutingSearch, groups: IntArray) -> list[int]:
    """Sort groups by their bytes in all steps, with random ties."""
    groups = search.rng.permutation(groups)
    size = search.size[groups] @ search.repeat
    return list(groups[np.argsort(-size, kind="stable")])


def _busiest_first(search: DestinationRoutingSearch, groups: IntArray) -> IntArray:
    """Sort groups by the time that the busier of their two leaves needs for all its traffic."""

    def leaf_time(leaf_of_flow: IntArray, link_rates: FloatArray) -> FloatArray:
        leaf_of_group = leaf_of_flow[search.first_flow]
        leaf_traffic = np.bincount(leaf_of_group, weights=search.size @ search.repeat)
        leaf_rate = link_rates.sum(axis=(1, 2))  # Over spines and lanes.
        leaves = leaf_of_group[groups]
        return np.asarray(leaf_traffic[leaves] / leaf_rate[leaves])

    flows, fabric = search.routes.flows, search.routes.fabric
    time = np.maximum(leaf_time(flows.source, fabric.up), leaf_time(flows.target, fabric.down))
    return groups[np.argsort(-time, kind="stable")]
