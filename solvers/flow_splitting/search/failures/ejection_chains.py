"""Ejection chains: fits routes per target into given link capacities, and changes few of them.

1. `unpin_overloaded` takes groups off their routes until no link is overloaded.
2. `pin_with_ejections` gives each such group a route with enough free capacity. If there is none,
   the group takes a route anyway and *ejects* (unpins) others from it, which then need new routes.
3. `revert_needless_changes` moves groups back to their old routes where these have capacity again.

Step 2 could cycle. So a group that has ejected others too often is *locked* to its route in the
*guide*, a plan that is known to fit. The locked groups are a part of that plan, so they fit
together and are never ejected. At worst, the search ends with all groups locked.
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
    """The current `route` of each group. An unpinned group has `LEFT_TO_ECMP`, and loads no link.

    Parameters
    ----------
    search
        Describes the groups and the links; `search.size` is bytes[group, step].
    old_route, guide
        Route[group]. The old routes may overload links, but must not be down or conflict.
    capacity
        Bytes[link, step]. It includes the dummy link `NO_LINK`, with infinite capacity, which a
        group takes in every tier where it has no real link.
    """

    def __init__(
        self,
        search: DestinationRoutingSearch,
        old_route: IntArray,
        guide: IntArray,
        capacity: FloatArray,
    ) -> None:
        self.search = search
        self.route = old_route.copy()
        self.work = 0
        """How often the routes of a group were examined."""
        self._old_route = old_route
        self._guide = guide
        self._free = capacity - search.pinned_loads(old_route)  # Bytes[link, step].
        self._links = search.pinned_links(old_route)  # Link[tier, group].
        self._is_locked = np.zeros(search.group_count, dtype=bool)

    def unpin_overloaded(self) -> None:
        """Unpin groups until no link is overloaded."""
        overloaded_links = np.flatnonzero((self._free < 0).any(axis=1))
        for link in overloaded_links.tolist():
            while self._is_overloaded(link):
                group = self._best_to_unpin(self._overloading_groups(link), link)
                self._move(group, LEFT_TO_ECMP)

    def pin_with_ejections(self, groups: list[int], max_ejections: int) -> None:
        """Pin the groups, and all that they eject. The guide must have a route for each."""
        ejections = np.zeros(self.search.group_count, dtype=np.int64)
        waiting = deque(groups)
        while waiting:
            group = waiting.popleft()
            if self.pin_if_fits(group):
                continue

            routes = self._least_overloaded_routes(group)
            ejections[group] += 1
            if ejections[group] <= max_ejections and len(routes):
                self._move(group, self.search.rng.choice(routes))
            else:
                self._move(group, self._guide[group])
                self._is_locked[group] = True
                waiting += self._eject_conflicting(group)
            waiting += self._eject_overloading(group)

    def pin_if_fits(self, group: int) -> bool:
        """Pin a group to its old route, or else to the emptiest; return whether either fits."""
        slack = self._slack(group).min(axis=0)  # Of each route's fullest link.
        route = self._old_route[group]
        if route == LEFT_TO_ECMP or slack[route] < 0:
            emptiest_routes = np.flatnonzero(slack == slack.max())
            route = self.search.rng.choice(emptiest_routes)

        fits = bool(slack[route] >= 0)
        if fits:
            self._move(group, route)
        return fits

    def revert_needless_changes(self) -> None:
        """Move groups back to their old routes, until no further one fits there."""
        has_reverted = True
        while has_reverted:
            has_reverted = False
            has_moved = (self.route != self._old_route) & (self._old_route != LEFT_TO_ECMP)
            for group in np.flatnonzero(has_moved).tolist():
                old_route = self._old_route[group]
                if self._fits_by_route(group)[old_route]:
                    self._move(group, old_route)
                    has_reverted = True

    def _least_overloaded_routes(self, group: int) -> IntArray:
        """Return the routes, of those not barred, on which a group overloads the fewest links."""
        slack = self._slack(group)
        is_barred = np.isneginf(slack).any(axis=0)
        overload_count = np.where(is_barred, np.inf, (slack < 0).sum(axis=0))
        return np.flatnonzero(~is_barred & (overload_count == overload_count.min()))

    def _eject_conflicting(self, newcomer: int) -> list[int]:
        """Unpin and return the groups whose next hops conflict with a newly pinned group's."""
        peers = np.flatnonzero(self.search.target == self.search.target[newcomer])
        peer_links = self._links[:, peers]
        switch_of_link = self.search.switch_of_link

        has_conflict = np.zeros(len(peers), dtype=bool)
        for link in self._links[:, newcomer]:
            leaves_same_switch = switch_of_link[peer_links] == switch_of_link[link]
            has_conflict |= (leaves_same_switch & (peer_links != link)).any(axis=0)

        ejected: list[int] = peers[has_conflict].tolist()
        for peer in ejected:
            self._move(peer, LEFT_TO_ECMP)
        return ejected

    def _eject_overloading(self, newcomer: int) -> list[int]:
        """Unpin and return groups, until no link of a newly pinned group is overloaded."""
        ejected = []
        for link in self._links[:, newcomer].tolist():
            while self._is_overloaded(link):
                groups = self._overloading_groups(link)
                others = groups[groups != newcomer]

                # If no other group can yield, the newcomer does. It cannot be a locked one then,
                # since locked groups alone overload no link.
                group = self._best_to_unpin(others, link) if len(others) else newcomer
                self._move(group, LEFT_TO_ECMP)
                ejected.append(group)
        return ejected

    def _is_overloaded(self, link: int) -> bool:
        return bool((self._free[link] < 0).any())

    def _overloading_groups(self, link: int) -> IntArray:
        """Return the unlocked groups that send on a link in a step in which it is overloaded."""
        uses_link = (self._links == link).any(axis=0)
        groups = np.flatnonzero(uses_link & ~self._is_locked)
        is_overloaded_step = self._free[link] < 0
        contributes = self.search.size[groups][:, is_overloaded_step].any(axis=1)
        return np.asarray(groups[contributes])

    def _best_to_unpin(self, groups: IntArray, link: int) -> int:
        """Choose one of the groups on an overloaded link, with random ties."""
        groups = self.search.rng.permutation(groups)
        frees_enough = (self._free[link] + self.search.size[groups] >= 0).all(axis=1)
        has_moved = self.route[groups] != self._old_route[groups]

        # A group that fits elsewhere ends the chain. Look first at those that free enough capacity,
        # and among equals at those that count as a change already.
        by_preference = groups[np.lexsort((~has_moved, ~frees_enough))]
        for group in by_preference[:MAX_LOOKAHEAD]:
            fits_elsewhere = self._fits_by_route(group).any()  # Its own route is overloaded.
            if fits_elsewhere:
                return int(group)

        # Otherwise choose at random, if possible among those that free enough.
        candidates = groups[frees_enough] if frees_enough.any() else groups
        return int(candidates[0])

    def _fits_by_route(self, group: int) -> BoolArray:
        return np.asarray((self._slack(group) >= 0).all(axis=0))

    def _slack(self, group: int) -> FloatArray:
        """Return the bytes[tier, route] left free, in its worst step, if a group took each route.

        They are -inf for a *barred* route, which is down or conflicts with another group.
        """
        search = self.search
        search.run.check()  # Raises at the time limit.
        self.work += 1

        # The group adds no load to the links that it already uses.
        links = search.links_of_all_routes(group)  # [tier, route]
        size_by_step = search.size[group]
        is_current_link = links == self._links[:, group, None]
        added_load = np.where(is_current_link[..., None], 0.0, size_by_step)  # [tier, route, step]
        free_by_step = self._free[links] - added_load
        slack = free_by_step[..., size_by_step > 0].min(axis=-1, initial=np.inf)

        # `barred_routes` takes a batch of groups, so the links become [tier, 1, route].
        (is_barred,) = search.barred_routes(self._links, np.array([group]), links[:, None])
        permitted_slack: FloatArray = np.where(is_barred, -np.inf, slack)
        return permitted_slack

    def _move(self, group: int, route: int) -> None:
        """Set a group's route, and move its load from the old links to the new ones."""
        size = self.search.size[group]
        self._free[self._links[:, group]] += size

        self.route[group] = route
        if route == LEFT_TO_ECMP:
            self._links[:, group] = NO_LINK
        else:
            self._links[:, group] = self.search.links_of_all_routes(group)[:, route]
        self._free[self._links[:, group]] -= size
