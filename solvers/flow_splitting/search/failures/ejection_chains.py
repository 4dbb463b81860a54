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
        self._free = capacity - search.pinned_loads(deployed)
        self._path = search.pinned_links(deployed)
        self._is_locked = np.zeros(search.group_count, dtype=bool)

    def relieve(self, links: IntArray, spared: int = -1) -> list[int]:
        """Displace groups other than `spared` until the links fit; return these groups."""
        displaced = []
        for link in links[(self._free[links] < 0).any(axis=1)]:
            while (is_full := self._free[link] < 0).any():
                groups = np.flatnonzero((self._path == link).any(axis=0) & ~self._is_locked)
                groups = groups[self.search.size[groups][:, is_full].any(axis=1)]
                others = groups[groups != spared]
                group = self._cheapest_to_displace(others, link) if len(others) else spared
                self._move(group, LEFT_TO_ECMP)
                displaced.append(group)
        return displaced

    def insert(self, group: int) -> bool:
        """Give a displaced group its old route, or else the emptiest; return whether any fits."""
        slack = self._slack(group).min(axis=0)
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

            slack = self._slack(group)
            full_links = np.where(np.isneginf(slack), np.inf, slack < 0).sum(axis=0)  # By route.
            ejections[group] += 1
            if ejections[group] <= max_ejections and np.isfinite(full_links.min()):
                least_blocked = np.flatnonzero(full_links == full_links.min())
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

    def _lock(self, group: int) -> list[int]:
        """Fix a group to the guide's route; displace and return those with other next hops."""
        self._move(group, self._guide[group])
        self._is_locked[group] = True

        peers = np.flatnonzero(self.search.target == self.search.target[group])
        own, theirs = self._path[:, group, None, None], self._path[:, peers]
        switch = self.search.switch_of_link
        has_conflict = ((switch[own] == switch[theirs]) & (own != theirs)).any(axis=(0, 1))
        displaced: list[int] = peers[has_conflict].tolist()
        for peer in displaced:
            self._move(peer, LEFT_TO_ECMP)
        return displaced

    def _cheapest_to_displace(self, groups: IntArray, link: int) -> int:
        """Prefer a group that fits elsewhere, then one that frees enough, then one that moved."""
        groups = self.search.rng.permutation(groups)
        frees_enough = (self._free[link] + self.search.size[groups] >= 0).all(axis=1)
        has_moved = self.route[groups] != self._deployed[groups]
        for group in groups[np.lexsort((~has_moved, ~frees_enough))][:MAX_LOOKAHEAD]:
            if self._fits(group).any():
                return int(group)
        return int(groups[frees_enough.argmax()])

    def _fits(self, group: int) -> BoolArray:
        return np.asarray((self._slack(group) >= 0).all(axis=0))

    def _slack(self, group: int) -> FloatArray:
        """Return the bytes[tier, route] that stay free with the group; -inf on barred routes."""
        search = self.search
        search.run.check()
        self.work += 1

        links = search.links_of_all_routes(group)
        size = search.size[group]
        is_current = links == self._path[:, group, None]
        free = self._free[links] - np.where(is_current[..., None], 0.0, size)
        (is_barred,) = search.barred_routes(self.route, np.array([group]), links[:, None])
        return np.where(is_barred, -np.inf, free[..., size > 0].min(axis=-1, initial=np.inf))

    def _move(self, group: int, route: int) -> None:
        size = self.search.size[group]
        self._free[self._path[:, group]] += size
        self.route[group] = route
        if route == LEFT_TO_ECMP:
            self._path[:, group] = NO_LINK
        else:
            self._path[:, group] = self.search.links_of_all_routes(group)[:, route]
        self._free[self._path[:, group]] -= size
