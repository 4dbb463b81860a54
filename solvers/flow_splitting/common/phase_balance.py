"""Min-conflicts search on the slowdowns of the phases of concurrent jobs.

If flows share a link equally (processor sharing), a flow of size s ends once min(s, size) bytes of
every flow have passed. For example, among flows of sizes 1, 2 and 5, the second ends after
1 + 2 + 2 bytes. A phase's time on a link is estimated in this way, with s its largest subflow. Of
another phase's flow, only the share counts that is sent while this phase runs.

A move takes a group of subflows that crosses a costly link, and gives it its cheapest route.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.network.routes import NO_LINK
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK

MAX_ENTRIES = 10_000_000
"""Phases times subflows up to which phases are balanced."""
PATIENCE = 5
"""Rounds without progress that end the search; moves of equal cost cross plateaus meanwhile."""
PROGRESS_FACTOR = 0.99
"""A round makes progress if it lowers the cost by this factor."""


class Groups(NamedTuple):
    """The subflows of a plan, in groups that share a route and move together."""

    flow: IntArray
    """By subflow, like `size` and `group`."""
    size: FloatArray
    group: IntArray
    route: IntArray
    """By group, its index among the `options`."""
    links: IntArray
    """Link[hop, group] of these routes, padded with `NO_LINK`."""
    may_move: BoolArray
    """By group."""
    rate: FloatArray
    """By link; infinite for one that is down or pads a path."""
    options: Callable[[int, IntArray, IntArray], tuple[IntArray, BoolArray]]
    """Returns a group's link[hop, route] and is_barred[route], given `route` and `links` as now."""
    move_work: int
    """The fixed work of a move, where pricing one link for one phase is a unit of work."""


class Timeline(NamedTuple):
    """What is assumed about the phases while routes change."""

    phase_of_flow: IntArray
    ideal_time: FloatArray
    """By phase, its time without collisions."""
    overlap: FloatArray
    """Share[phase, other] of a phase's bytes that are sent while the other phase runs."""
    weight: FloatArray
    """By phase, how much its slowdown counts."""


class PhaseBalance:
    """The route of each group, and the load that each phase meets on each link.

    No link should need longer than `max_link_time` for the bytes of all phases.
    """

    def __init__(self, groups: Groups, timeline: Timeline, max_link_time: float) -> None:
        self.route = groups.route.copy()
        self.work = 0
        self._groups = groups
        self._timeline = timeline
        self._links = groups.links.copy()
        self._capacity = groups.rate * max_link_time * TIME_SLACK  # Bytes[link].
        self._ideal_bytes = groups.rate[:, None] * timeline.ideal_time  # By [link, phase].

        phase = timeline.phase_of_flow[groups.flow]  # By subflow.
        phase_count = len(timeline.weight)
        largest_size = np.zeros(phase_count)
        np.maximum.at(largest_size, phase, groups.size)
        overlapping_bytes = groups.size[:, None] * timeline.overlap[phase]
        bytes_met = np.minimum(overlapping_bytes, largest_size)

        # A load has three parts: by phase the bytes that it meets, by phase the number of its own
        # subflows, and last the bytes of all phases.
        subflow_load = np.column_stack([bytes_met, np.eye(phase_count)[phase], groups.size])
        self._group_load = np.zeros((len(self.route), subflow_load.shape[1]))
        np.add.at(self._group_load, groups.group, subflow_load)
        self._link_load = np.zeros((len(groups.rate), subflow_load.shape[1]))
        np.add.at(self._link_load, self._links, self._group_load[None])

    def descend(self, run: Run, rng: np.random.Generator, max_work: float) -> None:
        """Move the groups on costly links, for as long as the cost falls and `work` allows."""
        every_link = np.arange(len(self._capacity))
        best_cost = np.inf
        stalled_rounds = 0

        while stalled_rounds < PATIENCE:
            link_cost = self._cost(self._link_load, every_link)
            cost = link_cost.sum()
            stalled_rounds = 0 if cost < PROGRESS_FACTOR * best_cost else stalled_rounds + 1
            best_cost = min(best_cost, cost)

            is_on_costly_link = link_cost[self._links].any(axis=0)
            movers = rng.permutation(np.flatnonzero(is_on_costly_link & self._groups.may_move))
            if self.work + len(movers) * self._groups.move_work > max_work:
                # Not all get a turn, so the largest go first.
                movers = movers[np.argsort(-self._group_load[movers, -1], kind="stable")]
            for group in movers.tolist():
                if self.work >= max_work or run.stopping():
                    return
                self._move(group, rng)

    def _move(self, group: int, rng: np.random.Generator) -> None:
        """Give a group a random one of its cheapest permitted routes."""
        links, is_barred = self._groups.options(group, self.route, self._links)
        self.work += self._groups.move_work + links.size * len(self._timeline.weight)

        # Take the group off its route, and price every route. Only `NO_LINK` repeats in a route.
        load = self._group_load[group]
        self._link_load[self._links[:, group]] -= load
        load_before = self._link_load.take(links, axis=0)  # By [hop, route, part of the load].
        loads = np.array([load_before, load_before + load])
        cost_before, cost_after = self._cost(loads, links)
        added_cost = (cost_after - cost_before).sum(axis=0)
        added_cost[is_barred] = np.inf

        least_cost = added_cost.min()
        if least_cost < np.inf:
            (cheapest,) = (added_cost <= least_cost * TIME_SLACK).nonzero()
            self.route[group] = _one_of_shortest(cheapest, links, rng)
            self._links[:, group] = links[:, self.route[group]]
        self._link_load[self._links[:, group]] += load

    def _cost(self, load: FloatArray, links: IntArray) -> FloatArray:
        """Return the cost of links with load[..., part].

        A phase's slowdown on a link is its time there over its ideal time. Each phase that uses the
        link and is slowed adds slowdown ** 4 - 1, since it waits for its worst link.
        """
        phase_count = len(self._timeline.weight)
        slowdown = load[..., :phase_count] / self._ideal_bytes.take(links, axis=0)
        is_slowed = (load[..., phase_count:-1] > 0) & (slowdown > TIME_SLACK)
        delay = np.where(is_slowed, np.square(np.square(slowdown)) - 1, 0.0)

        overload = np.where(load[..., -1] > self._capacity[links], np.inf, 0.0)
        return np.asarray(delay @ self._timeline.weight + overload)


def _one_of_shortest(routes: IntArray, links: IntArray, rng: np.random.Generator) -> int:
    """Return a random one of the `routes` with the fewest hops, which leave most to others."""
    if len(routes) == 1:
        return int(routes[0])
    hops = (links[:, routes] != NO_LINK).sum(axis=0)
    shortest = routes[hops == hops.min()]
    return int(shortest[rng.integers(len(shortest))])
