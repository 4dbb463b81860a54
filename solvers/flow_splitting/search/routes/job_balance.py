"""Tie-break among equally fast routes per target: min-conflicts search on the slowdowns of jobs.

The completion time is that of the longest job, and does not see collisions between the others. On
a link under processor sharing, a flow of size s ends when min(s, size) of every flow has passed.
A job's slowdown on a link is that time over the time of its NICs. Groups of flows leave the links
that slow a job, but no link may come to outlast the busiest one.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.routes import NO_LINK, Routed
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plan import HASHED, ExplicitPlan, pinned_part
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR
from planner.solvers.flow_splitting.search.routes.per_target import (
    PROGRESS_FACTOR,
    DestinationRoutingSearch,
)

MAX_MOVES, MAX_WORK = 10_000, 100_000_000
"""Most moves, and most moves times groups."""
MAX_ENTRIES = 10_000_000
"""Jobs times flows up to which jobs are balanced."""
PATIENCE = 5
"""Rounds without progress; moves of equal cost walk across plateaus meanwhile."""
POWER = 4
"""Exponent of a slowdown in the cost, since a job waits for its worst link."""


def balance_jobs(search: DestinationRoutingSearch, plan: ExplicitPlan) -> ExplicitPlan:
    """Return a plan of the search with pins that slow its jobs less; hashed flows stay hashed."""
    routes = search.routes
    job = search.view.steps[0].flows.job
    is_pinned = plan.spine != HASHED
    if job is None or not is_pinned.any() or not 0 < job.max() * len(job) <= MAX_ENTRIES:
        return plan
    (pinned,) = list_subflows(search.view, pinned_part(plan))
    balance = _JobBalance(search, job, pinned.routed(routes))
    balance.descend()
    up, spine, _, down = routes.choices(balance.route[search.group[plan.flow]].clip(0))
    lanes = {"up_lane": up, "down_lane": down} if len(plan.up_lane) else {}
    return plan.model_copy(update={"spine": np.where(is_pinned, spine, HASHED), **lanes})


class _JobBalance:
    """Route[group] or `HASHED`, and what the pinned groups put on each link as each job sees it."""

    def __init__(self, search: DestinationRoutingSearch, job: IntArray, pinned: Routed) -> None:
        self.search = search
        self.route = np.full(len(search.first), HASHED)
        self.route[search.group[pinned.flow]] = pinned.route
        self.groups = np.flatnonzero(self.route != HASHED)
        self.limit = search.routes.time(pinned)
        """The time that no link may exceed."""
        flows = search.routes.flows
        routed = pinned.flow
        ideal = []
        columns = []
        for is_own in job == np.unique(job[routed])[:, None]:
            largest = flows.size[routed[is_own[routed]]].max()
            alone = Step("job", 1, replace(flows, size=flows.size * is_own))
            fastest_link = search.routes.fabric.up.max() or np.inf
            ideal.append(max(nic_time(search.view, alone) or 0.0, largest / fastest_link))
            weights = flows.size.clip(max=largest), is_own.astype(float)
            columns.append(
                [sum_by(search.group[routed], x[routed], len(self.route)) for x in weights]
            )
        self.ideal = np.array(ideal)
        """Time[job] without collisions."""
        self.demand = np.transpose(columns)
        """At [group, 0, job] the bytes, clipped to the job's largest flow; at 1, its own flows."""
        self.load = np.zeros((len(search.rate), *self.demand.shape[1:]))
        """The same for each link."""
        np.add.at(self.load, self._links(), self.demand[None, self.groups])

    def _links(self) -> IntArray:
        """Return link[tier, pinned group]."""
        return self.search.routes.links(self.search.first[self.groups], self.route[self.groups])

    def descend(self) -> None:
        """Move the groups of the links that slow a job, for as long as the cost falls."""
        search = self.search
        moves = min(MAX_MOVES, MAX_WORK // len(self.route))
        least = np.inf
        stalled = 0
        while stalled < PATIENCE and moves:
            cost = self._cost(self.load, search.rate)
            stalled = 0 if cost.sum() < PROGRESS_FACTOR * least else stalled + 1
            least = min(least, cost.sum())
            is_slowing = cost[self._links()].any(axis=0)
            for group in search.rng.permutation(self.groups[is_slowing])[:moves]:
                if search.run.stopping():
                    return
                self._move(group)
                moves -= 1

    def _move(self, group: int) -> None:
        """Give a group a random one of its cheapest routes."""
        search = self.search
        links = search.routes.every(search.first[[group]])[:, 0]  # Link[tier, route].
        rate = search.rate[links]
        np.subtract.at(self.load, links[:, self.route[group]], self.demand[group])
        after = self.load[links] + self.demand[group]
        rise = (self._cost(after, rate) - self._cost(self.load[links], rate)).sum(axis=0)
        # Clipping to the largest flow of all jobs leaves the whole load.
        is_too_slow = after[..., 0, :].max(axis=-1) / rate > self.limit * FIT_FACTOR
        fixed = search.hops_of_others(self.route, np.array([group]))[0, search.tail[links]]
        conflicts = (fixed != NO_LINK) & (fixed != links)
        is_down = search.routes.rate[links] == 0
        rise[(is_too_slow | conflicts | is_down).any(axis=0)] = np.inf
        if np.isfinite(rise.min()):
            self.route[group] = search.rng.choice(np.flatnonzero(rise <= rise.min() * FIT_FACTOR))
        np.add.at(self.load, links[:, self.route[group]], self.demand[group])

    def _cost(self, load: FloatArray, rate: FloatArray) -> FloatArray:
        """Return the cost of links with load[..., 2, job]; 0 for one that slows no job."""
        slowdown = load[..., 0, :] / (rate[..., None] * self.ideal)
        is_slowed = (load[..., 1, :] > 0) & (slowdown > FIT_FACTOR)
        return np.asarray(np.where(is_slowed, slowdown**POWER - 1, 0.0).sum(axis=-1))
