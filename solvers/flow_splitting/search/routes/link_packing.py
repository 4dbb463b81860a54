"""Packs groups of flows onto links of limited capacity: largest first, then by ejection moves.

A group is either pinned to a route, which leads up and then down, or left to ECMP. The aim is to
pin as much traffic as possible while the pinned load of every link stays within a given time in
each step:

1. Groups keep the routes of a fully pinned plan, largest first, as far as they fit. Those with
   barred links keep theirs in any case.
2. Each hashed group tries a route with enough free capacity in one direction, up or down. On one
   link of the other direction it may eject a group that is no larger, which then tries the same.

For equal flows this is partial edge colouring, and the ejections follow its alternating paths.
"""

import functools
import itertools
from collections import defaultdict

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.network.routes import CORE_DOWN, CORE_UP, LEAF_DOWN, NO_LINK
from planner.models.flow_splitting.plan import LEFT_TO_ECMP
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

SWEEPS = 12
"""Passes over the hashed groups in one phase of `improve`."""
PATIENCE = 4
"""Phases in a row that pin no further group, after which the search ends."""
MAX_ATTEMPTS = 100_000
"""Most attempts to pin a group; a permutation of 10,240 NICs needs about this many. Parallel
core links add routes to each attempt, and divide this."""
MAX_CACHED_ROUTES = 4_000_000
"""Routes, over all groups, whose links are kept in memory."""

UPWARDS, DOWNWARDS = slice(0, None, 2), slice(1, None, 2)
"""The tiers of each direction, as positions in a path."""


class LinkPacking:
    """The route of each group, or `LEFT_TO_ECMP`, such that pinned traffic fits within time[step].

    `search` has the bytes size[group, step], the destination target[group], and the fully pinned
    plan best_route[group]. All flows of a group have the same links, so its `first_flow` stands for
    it.
    """

    def __init__(self, search: DestinationRoutingSearch, time: FloatArray) -> None:
        routes = search.routes
        self.search = search
        self.route = np.full(search.group_count, LEFT_TO_ECMP)

        self._total_size = search.size @ search.repeat
        """The bytes of each group in all steps and their repeats."""
        self._largest_first = np.argsort(-self._total_size, kind="stable")
        cache = functools.lru_cache(maxsize=MAX_CACHED_ROUTES // routes.count)
        self._links_of_all_routes = cache(search.links_of_all_routes)

        # Only the placeholder `NO_LINK` has an infinite rate.
        finite_rate = np.where(np.isfinite(routes.rate), routes.rate, 0)
        self._free_capacity = np.outer(finite_rate, time * TIME_SLACK)
        """Free bytes[link, step]."""
        self._free_capacity[NO_LINK] = np.inf
        self._groups_on: dict[int, set[int]] = defaultdict(set)
        """The pinned groups on each link."""
        self._path = routes.links(search.first_flow, search.best_route).T
        """Link[group, tier] of the route that a group has, or had last."""

        # `switch_of_link` is the switch that sends on a link, or -1 for a tier that a path skips.
        # An extra last column takes these.
        shape = (search.target.max() + 1, search.switch_of_link.max() + 2)
        self._next_hop = np.zeros(shape, dtype=np.int32)
        """By [target, switch above the leaves]: the link on which it forwards to the target.

        It is `NO_LINK`, which is 0, until a pinned group chooses one."""

        for group in np.flatnonzero(search.must_pin).tolist():
            self._pin(group, search.best_route[group], self._path[group])
        for group in self._largest_first[~search.must_pin[self._largest_first]].tolist():
            if (self._free_capacity[self._path[group]] >= search.size[group]).all():
                self._pin(group, search.best_route[group], self._path[group])

    def improve(self) -> IntArray:
        """Pin further groups by ejection moves, and return route[group].

        The search runs in *phases*. In each, a group may only take a route whose links in one
        direction, `free_tiers`, have enough free capacity. Any ejection is then in the other one.
        """
        hashed = self._largest_first[self.route[self._largest_first] == LEFT_TO_ECMP].tolist()
        attempts_left = MAX_ATTEMPTS // self.search.routes.fabric.core_lanes
        failed_phases = 0

        # One more group is pinned only when a free uplink and a free downlink meet at one spine. A
        # link on which a group is ejected is refilled at once, so a phase moves only the free
        # capacity of `free_tiers`. The directions take turns: if the free capacity of both moved at
        # once, they could keep missing each other.
        directions = itertools.cycle((DOWNWARDS, UPWARDS))
        while failed_phases < PATIENCE:
            free_tiers = next(directions)
            hashed_count = len(hashed)

            for _ in range(SWEEPS):
                if attempts_left <= 0 or self.search.run.stopping():
                    return self.route
                attempted = hashed[:attempts_left]
                attempts_left -= len(attempted)
                hashed = self._sweep(attempted, free_tiers)
                if hashed == attempted:  # Nothing was pinned or ejected.
                    break

            failed_phases = 0 if len(hashed) < hashed_count else failed_phases + 1
        return self.route

    def _sweep(self, groups: list[int], free_tiers: slice) -> list[int]:
        """Try to pin each group; return the groups that failed or were ejected."""
        hashed = []
        # Above an oversubscribed core, most attempts would be in vain.
        for group, is_in_vain in zip(groups, self._has_full_pod(groups, free_tiers), strict=True):
            left_over = group if is_in_vain else self._insert(group, free_tiers)
            if left_over is not None:
                hashed.append(left_over)
        return hashed

    def _insert(self, group: int, free_tiers: slice) -> int | None:
        """Try to pin a group on a route whose links in `free_tiers` have enough free capacity.

        Returns the group itself if that fails, the ejected group if there is one, and else `None`.
        """
        search = self.search
        size = search.size  # By [group, step].
        links = self._links_of_all_routes(group)  # By [tier, route].
        # A link fits if it has enough free capacity in every step, which is the last axis.
        # The result is by [tier, route]. With very many routes, each link is tested only once.
        if links.size > len(self._free_capacity):
            fits = (self._free_capacity >= size[group]).all(axis=1)[links]
        else:
            fits = (self._free_capacity[links] >= size[group]).all(axis=2)
        fits_one_way = fits[free_tiers].all(axis=0)

        # All groups with one target must leave a spine or a core switch on the same link.
        later_links = links[LEAF_DOWN:]
        next_hop = self._next_hop[search.target[group], search.switch_of_link[later_links]]
        keeps_next_hops = ((next_hop == NO_LINK) | (next_hop == later_links)).all(axis=0)
        is_working = search.routes.rate[links].all(axis=0)  # A link that is down has the rate 0.
        full_links = len(fits) - fits.sum(axis=0)
        is_eligible = is_working & keeps_next_hops & fits_one_way & (full_links <= 1)
        if not is_eligible.any():
            return group

        # An eligible route scores 1, or 2 if all its links fit. A random number below 1
        # breaks ties. The path that the group had last gets none, so it loses every tie.
        score = np.where(is_eligible, 2 - full_links, 0)
        is_new = (links != self._path[group, :, None]).any(axis=0)  # By [route].
        tie_break = np.where(is_new, search.rng.random(len(is_new)), 0.0)
        route = int(np.argmax(score + tie_break))

        # At most one link is full, so at most one group is ejected.
        ejected = None
        for full_link in links[~fits[:, route], route].tolist():
            others = np.fromiter(self._groups_on[full_link], dtype=np.int64)
            others = others[~search.must_pin[others]]
            # Ejecting one of the others must free enough capacity in every step.
            free_if_ejected = self._free_capacity[full_link] + size[others]  # By [other, step].
            frees_enough = (free_if_ejected >= size[group]).all(axis=1)
            ejectable = others[frees_enough & (self._total_size[others] <= self._total_size[group])]
            if not len(ejectable):
                return group
            ejected = int(ejectable[search.rng.integers(len(ejectable))])
            self._unpin(ejected)

        self._pin(group, route, links[:, route])
        return ejected

    def _has_full_pod(self, groups: list[int], free_tiers: slice) -> BoolArray:
        """Return by group whether its pod has no core link left for it in this direction."""
        routes = self.search.routes
        if routes.fabric.core is None:
            return np.zeros(len(groups), dtype=bool)

        tier = CORE_UP if free_tiers == UPWARDS else CORE_DOWN
        free_capacity = self._free_capacity[routes.tier_start[tier] : routes.tier_start[tier + 1]]
        by_pod = free_capacity.reshape(len(routes.fabric.core), -1, free_capacity.shape[1])
        most_free = by_pod.max(axis=1)  # By [pod, step].

        pod = routes.ends[tier][self.search.first_flow[groups]]
        return np.asarray((pod >= 0) & (most_free[pod] < self.search.size[groups]).any(axis=1))

    def _pin(self, group: int, route: int, path: IntArray) -> None:
        search = self.search
        self.route[group] = route
        self._path[group] = path
        later_links = path[LEAF_DOWN:]
        self._next_hop[search.target[group], search.switch_of_link[later_links]] = later_links

        self._free_capacity[path] -= search.size[group]
        for link in path.tolist():
            self._groups_on[link].add(group)

    def _unpin(self, group: int) -> None:
        self.route[group] = LEFT_TO_ECMP
        self._free_capacity[self._path[group]] += self.search.size[group]
        for link in self._path[group].tolist():
            self._groups_on[link].discard(group)  # A path may have `NO_LINK` twice.
