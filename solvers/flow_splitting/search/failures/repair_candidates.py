"""Candidate repairs of routes per target, after a change of the fabric such as a failed link.

A *repair* changes few of the `previous` routes, and should be as fast as the *guide*, a plan that
was made from scratch. All three are arrays route[group], with `LEFT_TO_ECMP` for a hashed group.

An allowed time for each step gives each link a capacity in bytes, and `EjectionChains` fits the
pinned groups into these capacities. Hashed traffic is not counted, so the caller has to time the
repairs that have any. The candidates differ in which groups they pin:

- `_repair_with_restarts` pins the same groups as the guide.
- `_incremental_repairs` starts with the previous pins that still fit, and adds ever more.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import NO_LINK
from planner.models.flow_splitting.plan import LEFT_TO_ECMP
from planner.solvers.flow_splitting.common.answer import simple_proofs
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.failures.ejection_chains import EjectionChains
from planner.solvers.flow_splitting.search.failures.usable_routes import usable_routes
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

EJECTION_LIMITS = (4, 0, 16, 1) * 8
"""For each restart, how often a group may eject others before it must take the guide's route."""
MAX_WORK = 3_000
"""No restart begins once the routes of groups have been examined more often than this."""
_EPSILON = TIME_SLACK - 1
"""The relative margin for rounding errors."""


def candidate_repairs(
    search: DestinationRoutingSearch,
    previous: IntArray,
    guide: IntArray,
    slowdown: float,
    *,
    may_hash: bool,
) -> Iterator[IntArray]:
    """Yield one repair, and further ones if `may_hash` allows leaving groups to ECMP.

    A step may take as long as in the guide, or `slowdown` times its lower bound if that is longer.
    """
    # All times are by step. These bounds also hold for plans that hash groups.
    lower_bounds = np.array([proof.value for proof in simple_proofs(search.view)])
    guide_pinned_times = (search.pinned_loads(guide) / search.rate[:, None]).max(axis=0)
    allowed_times = np.maximum(guide_pinned_times, slowdown * lower_bounds)
    capacity = _capacity(search, allowed_times)

    yield _repair_with_restarts(search, previous, guide, capacity)
    if not may_hash:
        return

    # Which groups the guide leaves to ECMP is often arbitrary, so the previous choice is tried too.
    yield from _incremental_repairs(search, previous, guide, capacity)

    # Those repairs may fill links with pinned traffic. If the guide's pinned traffic ends before
    # the bound in some step, it leaves the rest to hashed traffic, so try to leave as much.
    guide_leaves_headroom = (guide_pinned_times * (1 + _EPSILON) < lower_bounds).any()
    if guide_leaves_headroom:
        reduced_capacity = _capacity(search, guide_pinned_times)
        yield from _incremental_repairs(search, previous, guide, reduced_capacity)


def _capacity(search: DestinationRoutingSearch, times: FloatArray) -> FloatArray:
    """Return the bytes[link, step] that pass within times[step]."""
    # A time may be 0. The step's bound then keeps the margin positive, so that a rounding error
    # cannot overload an empty link.
    margin = _EPSILON * np.maximum(times, search.bound)

    # `search.rate` serves as a divisor, so it has infinity in place of 0 for a link that is down.
    link_rate = np.where(np.isinf(search.rate), 0.0, search.rate)
    capacity = np.outer(link_rate, times + margin)
    capacity[NO_LINK] = np.inf  # The dummy link of a route that skips a tier.
    return capacity


def _repair_with_restarts(
    search: DestinationRoutingSearch, previous: IntArray, guide: IntArray, capacity: FloatArray
) -> IntArray:
    """Pin the same groups as the guide, with the fewest changes that any random restart finds."""
    capacity = _reserving_for_hashed_groups(search, guide, capacity)
    must_pin = guide != LEFT_TO_ECMP
    kept_routes = np.where(must_pin, usable_routes(search, previous), LEFT_TO_ECMP)
    unavoidable_changes = np.count_nonzero(must_pin & (kept_routes == LEFT_TO_ECMP))

    def changes(route: IntArray) -> int:
        return int(np.count_nonzero(route != kept_routes))

    best = guide
    work = 0
    for max_ejections in EJECTION_LIMITS:
        chains = EjectionChains(search, kept_routes, guide, capacity)
        chains.unpin_overloaded()
        unpinned = np.flatnonzero(must_pin & (chains.route == LEFT_TO_ECMP))
        chains.pin_with_ejections(_largest_first(search, unpinned), max_ejections)
        chains.revert_needless_changes()

        best = min(best, chains.route, key=changes)
        work += chains.work
        if changes(best) == unavoidable_changes or work > MAX_WORK:
            break
    return best


def _reserving_for_hashed_groups(
    search: DestinationRoutingSearch, guide: IntArray, capacity: FloatArray
) -> FloatArray:
    """Lower the capacity to the guide's pinned load, on links that its hashed groups may take."""
    hashed_flows = search.first_flow[guide == LEFT_TO_ECMP]  # One flow stands for each group.
    links_of_all_routes = search.routes.every(hashed_flows)
    links = np.unique(links_of_all_routes)

    lowered = capacity.copy()
    lowered[links] = search.pinned_loads(guide)[links] + _EPSILON * capacity[links]
    return lowered


def _incremental_repairs(
    search: DestinationRoutingSearch, previous: IntArray, guide: IntArray, capacity: FloatArray
) -> Iterator[IntArray]:
    """Yield a repair that hashes whatever does not fit, and then ones that pin ever more groups."""
    chains = EjectionChains(search, usable_routes(search, previous), guide, capacity)
    chains.unpin_overloaded()
    yield chains.route.copy()

    # An ejected group needs a route in the guide to fall back on.
    may_eject = (guide != LEFT_TO_ECMP).all()
    for groups in _batches_to_pin(search, previous, chains.route):
        before = chains.route.copy()
        if may_eject:
            chains.pin_with_ejections(groups, max_ejections=EJECTION_LIMITS[0])
        else:
            for group in groups:
                chains.pin_if_fits(group)
        if (chains.route != before).any():
            yield chains.route.copy()


def _batches_to_pin(
    search: DestinationRoutingSearch, previous: IntArray, current: IntArray
) -> list[list[int]]:
    """Return all groups that lost their routes, then batches of 1, 1, 2, 4, ... others."""
    was_hashed = previous == LEFT_TO_ECMP
    lost_route = np.flatnonzero(~was_hashed & (current == LEFT_TO_ECMP))

    hashed = _busiest_first(search, np.flatnonzero(was_hashed))
    powers_of_two = 2 ** np.arange(len(hashed).bit_length())
    hashed_batches = [batch.tolist() for batch in np.split(hashed, powers_of_two)]
    return [_largest_first(search, lost_route), *hashed_batches]


def _largest_first(search: DestinationRoutingSearch, groups: IntArray) -> list[int]:
    """Sort groups by their bytes in all repetitions of all steps, with random ties."""
    groups = search.rng.permutation(groups)
    group_bytes = search.size[groups] @ search.repeat
    return list(groups[np.argsort(-group_bytes, kind="stable")])


def _busiest_first(search: DestinationRoutingSearch, groups: IntArray) -> IntArray:
    """Sort groups by the time that the busier of their two leaves needs for all its traffic."""
    group_bytes = search.size @ search.repeat

    def leaf_time(leaf_of_flow: IntArray, link_rates: FloatArray) -> FloatArray:
        leaf_of_group = leaf_of_flow[search.first_flow]
        leaf_bytes = np.bincount(leaf_of_group, weights=group_bytes)
        leaf_rate = link_rates.sum(axis=(1, 2))  # Over spines and lanes.
        leaves = leaf_of_group[groups]
        seconds = leaf_bytes[leaves] / leaf_rate[leaves]
        return np.asarray(seconds)

    flows, fabric = search.routes.flows, search.routes.fabric
    send_time = leaf_time(flows.source, link_rates=fabric.up)
    receive_time = leaf_time(flows.target, link_rates=fabric.down)
    return groups[np.argsort(-np.maximum(send_time, receive_time), kind="stable")]
