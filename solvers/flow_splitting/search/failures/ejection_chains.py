"""Ejection chains that fit deployed routes per target into given link capacities.

A displaced group takes a route with enough free capacity, or else displaces other groups. After too
many such ejections, it is locked to its route in a *guide*, a plan that is known to fit. Locked
groups never displace each other, so the search always ends with routes that fit.
"""

from collections import deque

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.network.routes import NO_LINK
from planner.models.flow_splitting.plan import LEFT_TO_ECMP
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

MAX_LOOKAHEAD = 16
"""Groups on a full link for which an ejection checks whether they fit elsewhere."""


class EjectionChains:
    """The `route` of each group, which is `LEFT_TO_ECMP` while the group is displaced.

    `deployed` and `guide` are route[group], and `capacity` is bytes[link, step]. The `deployed`
    routes must work and have no conflicting next hops.
    """

    def __init__(
        self,
        search: DestinationRoutingSearch,
        deployed: IntArray,
        guide: IntArray,
        capacity: FloatArray,
    ) -> None:
        self.search = search
        self.route = deployed.copy()
        self.work = 0
        """How often the routes of a group were examined."""
        self._deployed = deployed
        self._guide = guide
        self._free = capacity - search.pinned_loads(deployed)  # Bytes[link, step].
        self._path = search.pinned_links(deployed)  # Link[tier, group].
        self._is_locked = np.zeros(search.group_count, dtype=bool)

    def relieve(self, links: IntArray, spared: int = -1) -> list[int]:
        """Displace and return groups until `links` fit; the group `spared` is the last resort."""
        displaced = []
        is_overloaded = (self._free[links] < 0).any(axis=1)
        for link in links[is_overloaded]:
            while (self._free[link] < 0).any():
                groups = self._overloading_groups(link)
                others = groups[groups != spared]
                group = self._cheapest_to_displace(others, link) if len(others) else spared
                self._move(group, LEFT_TO_ECMP)
                displaced.append(group)
        return displaced

    def insert(self, group: int) -> bool:
        """Give a displaced group its old route, or else the emptiest; return whether any fits."""
        slack = self._slack(group).min(axis=0)  # Of each route's fullest link.
        route = self._deployed[group]
        if route == LEFT_TO_ECMP or slack[route] < 0:
            route = self.search.rng.choice(np.flatnonzero(slack == slack.max()))

        fits = bool(slack[route] >= 0)
        if fits:
            self._move(group, route)
        return fits

    def insert_all(self, groups: list[int], max_ejections: int) -> None:
        """Route the groups and all that they displace. The guide must pin each of these."""
        ejections = np.zeros(self.search.group_count, dtype=np.int64)
        waiting = deque(groups)
        while waiting:
            group = waiting.popleft()
            if self.insert(group):
                continue

            # No route has enough free capacity, so the group takes one and ejects others from it.
            least_blocked = self._least_blocked_routes(group)
            ejections[group] += 1
            if ejections[group] <= max_ejections and len(least_blocked):
                self._move(group, self.search.rng.choice(least_blocked))
            else:
                waiting += self._lock(group)
            waiting += self.relieve(self._path[:, group], spared=group)

    def restore(self) -> None:
        """Return groups to their deployed routes, for as long as one fits there."""
        has_restored = True
        while has_restored:
            has_restored = False
            has_moved = (self.route != self._deployed) & (self._deployed != LEFT_TO_ECMP)
            for group in np.flatnonzero(has_moved).tolist():
                if self._fits(group)[self._deployed[group]]:
                    self._move(group, self._deployed[group])
                    has_restored = True

    def _overloading_groups(self, link: int) -> IntArray:
        """Return the unlocked groups that send on a link in a step in which it is overloaded."""
        uses_link = (self._path == link).any(axis=0)
        groups = np.flatnonzero(uses_link & ~self._is_locked)
        is_overloaded_step = self._free[link] < 0
        contributes = self.search.size[groups][:, is_overloaded_step].any(axis=1)
        return np.asarray(groups[contributes])

    def _least_blocked_routes(self, group: int) -> IntArray:
        """Return the allowed routes on which a group would overload the fewest links."""
        slack = self._slack(group)
        is_allowed = ~np.isneginf(slack).any(axis=0)
        overloaded_links = np.where(is_allowed, (slack < 0).sum(axis=0), np.inf)
        return np.flatnonzero(is_allowed & (overloaded_links == overloaded_links.min()))

    def _lock(self, group: int) -> list[int]:
        """Fix a group to the guide's route; displace and return those with other next hops."""
        self._move(group, self._guide[group])
        self._is_locked[group] = True

        # A switch has one next hop per target, so all groups with that target must agree on it.
        peers = np.flatnonzero(self.search.target == self.search.target[group])
        peer_links = self._path[:, peers]
        switch = self.search.switch_of_link
        has_conflict = np.zeros(len(peers), dtype=bool)
        for link in self._path[:, group]:
            diverges = (switch[peer_links] == switch[link]) & (peer_links != link)
            has_conflict |= diverges.any(axis=0)

        displaced: list[int] = peers[has_conflict].tolist()
        for peer in displaced:
            self._move(peer, LEFT_TO_ECMP)
        return displaced

    def _cheapest_to_displace(self, groups: IntArray, link: int) -> int:
        """Prefer a group that fits elsewhere, then one that frees enough, then one that moved."""
        groups = self.search.rng.permutation(groups)
        frees_enough = (self._free[link] + self.search.size[groups] >= 0).all(axis=1)
        has_moved = self.route[groups] != self._deployed[groups]
        by_preference = groups[np.lexsort((~has_moved, ~frees_enough))]  # The last key leads.

        for group in by_preference[:MAX_LOOKAHEAD]:
            if self._fits(group).any():
                return int(group)
        return int(groups[frees_enough.argmax()])

    def _fits(self, group: int) -> BoolArray:
        """Return by route whether the group fits there."""
        return np.asarray((self._slack(group) >= 0).all(axis=0))

    def _slack(self, group: int) -> FloatArray:
        """Return the bytes[tier, route] left free if the group took each route; -inf if barred."""
        search = self.search
        search.run.check()
        self.work += 1

        # The group's bytes are already deducted on the links of its present route.
        links = search.links_of_all_routes(group)
        size_by_step = search.size[group]
        is_current = links == self._path[:, group, None]
        free_by_step = self._free[links] - np.where(is_current[..., None], 0.0, size_by_step)
        slack = free_by_step[..., size_by_step > 0].min(axis=-1, initial=np.inf)

        # A route is barred if it is down, or contradicts the next hop of another group.
        (is_barred,) = search.barred_routes(self.route, np.array([group]), links[:, None])
        return np.where(is_barred, -np.inf, slack)

    def _move(self, group: int, route: int) -> None:
        size = self.search.size[group]
        self._free[self._path[:, group]] += size
        self.route[group] = route
        if route == LEFT_TO_ECMP:
            self._path[:, group] = NO_LINK
        else:
            self._path[:, group] = self.search.links_of_all_routes(group)[:, route]
        self._free[self._path[:, group]] -= size
