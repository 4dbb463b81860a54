"""Packs groups of flows onto links of limited capacity: first-fit decreasing, then ejection moves.

Groups are those of `per_target.py`; one that does not fit is left to ECMP. For equal flows this is
partial edge colouring, and successive ejections follow its alternating paths.
"""

import functools
from collections import defaultdict

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.plan import HASHED
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR
from planner.solvers.flow_splitting.search.routes.per_target import DestinationRoutingSearch

SWEEPS, PATIENCE = 12, 4
"""Passes over the hashed groups in one phase, and phases without success that end the search."""
MAX_ATTEMPTS = 100_000
"""Attempts to pin a group; a permutation of 10,240 NICs needs about this many."""


class LinkPacking:
    """The route[group] of groups that keep every link within a time[step]; others are `HASHED`."""

    def __init__(self, search: DestinationRoutingSearch, time: FloatArray) -> None:
        """Keep the routes of the search that fit, largest group first."""
        routes = search.routes
        self.search, self.route = search, np.full(len(search.first), HASHED)
        self._free = np.outer(np.where(np.isfinite(routes.rate), routes.rate, 0), time * FIT_FACTOR)
        """Free capacity[link, step]."""
        self._weight = search.size @ search.repeat
        self._order = np.argsort(-self._weight, kind="stable")
        self._groups_on: dict[int, set[int]] = defaultdict(set)
        self._path = routes.links(search.first, search.best).T
        """Link[group, tier] of the route that a group has, or had last."""
        self._paths_of = functools.cache(lambda group: routes.every(search.first[[group]])[:, 0])
        self._downlink = np.zeros((search.target.max() + 1, search.tail.max() + 1), dtype=np.int32)
        """The link[target, spine] that all pinned groups must share; 0 if there is none yet."""
        for group in self._order.tolist():
            if (self._free[self._path[group]] >= search.size[group]).all():
                self._pin(group, search.best[group], self._path[group])

    def improve(self) -> IntArray:
        """Pin further groups, each in place of at most one that is no larger; return `route`."""
        waiting = self._order[self.route[self._order] == HASHED].tolist()
        attempts, tier, failed_phases = MAX_ATTEMPTS, 0, 0
        while failed_phases < PATIENCE:
            # Free uplinks and downlinks move in turn; together they may circle without meeting.
            hashed, tier = len(waiting), 1 - tier
            for _ in range(SWEEPS):
                if attempts <= 0 or self.search.run.stopping():
                    return self.route
                before = waiting[:attempts]
                attempts -= len(before)
                waiting = [x for group in before if (x := self._insert(group, tier)) is not None]
                if waiting == before:
                    break
            failed_phases = 0 if len(waiting) < hashed else failed_phases + 1
        return self.route

    def _insert(self, group: int, tier: int) -> int | None:
        """Try to pin a group on a free link of a tier; return the one left hashed, if any."""
        search, size, paths = self.search, self.search.size, self._paths_of(group)
        fits = (self._free[paths] >= size[group]).all(axis=2)
        shared = self._downlink[search.target[group], search.tail[paths[1]]]
        is_allowed = search.routes.rate[paths].all(axis=0) & ((shared == 0) | (shared == paths[1]))
        free_links = fits.sum(axis=0) * (is_allowed & fits[tier])
        if not free_links.any():
            return group
        # Ties are broken at random, but against the path that the group has just lost.
        is_new = (paths != self._path[group, :, None]).any(axis=0)
        route = int(np.argmax(free_links + is_new * search.rng.random(len(is_new))))
        ejected = None
        for link in paths[~fits[:, route], route].tolist():
            others = np.fromiter(self._groups_on[link], dtype=np.int64)
            frees_enough = (self._free[link] + size[others] >= size[group]).all(axis=1)
            others = others[frees_enough & (self._weight[others] <= self._weight[group])]
            if not len(others):
                return group
            ejected = int(others[search.rng.integers(len(others))])
            self._unpin(ejected)
        self._pin(group, route, paths[:, route])
        return ejected

    def _pin(self, group: int, route: int, path: IntArray) -> None:
        self.route[group], self._path[group] = route, path
        self._free[path] -= self.search.size[group]
        self._downlink[self.search.target[group], self.search.tail[path[1]]] = path[1]
        for link in path.tolist():
            self._groups_on[link].add(group)

    def _unpin(self, group: int) -> None:
        self.route[group] = HASHED
        self._free[self._path[group]] += self.search.size[group]
        for link in self._path[group].tolist():
            self._groups_on[link].remove(group)
