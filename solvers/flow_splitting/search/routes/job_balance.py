"""Tie-break among equally fast routes per target: min-conflicts search on the slowdowns of jobs.

With concurrent jobs, the objective is the time of the longest job, which ignores collisions between
the others. This search reduces them, but lets no link take longer than the busiest one did.

A switch has one next hop per target, so all flows from one leaf to one target take the same route.
They are called a group. A plan either pins a group to a route, or leaves it to ECMP, which is
marked by the route `HASHED`. Only pinned groups take part in this search.

If flows share a link equally (processor sharing), a flow of size s ends once min(s, size) bytes of
every flow have passed. For example, among flows of sizes 1, 2 and 5, the second ends after
1 + 2 + 2 bytes. With s as the size of a job's largest flow, the job's slowdown on a link is

    (sum over the link's flows of min(s, size)) / (rate * the job's time without collisions)

The cost of a link is the sum of slowdown ** POWER - 1 over the jobs that use it and have a slowdown
above 1. A move takes a group that crosses a link with a cost, and gives it its cheapest route.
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

# The limits in this block are tuning values.
MAX_MOVES, MAX_WORK = 10_000, 100_000_000
"""Most moves, and most moves times groups."""
MAX_ENTRIES = 10_000_000
"""Jobs times flows up to which jobs are balanced."""
PATIENCE = 5
"""Rounds without progress that end the search; moves of equal cost cross plateaus meanwhile."""
POWER = 4
"""Exponent of a slowdown in the cost, since a job waits for its worst link."""

CLIPPED_BYTES, JOB_FLOWS = 0, 1
"""Positions on the axis `quantity` of the arrays load[link or group, quantity, job].

`CLIPPED_BYTES` is the sum of min(s, size) over the flows of all jobs, with the s of this job.
`JOB_FLOWS` is the number of the job's own flows, which tells whether it uses the link at all."""


def balance_jobs(search: DestinationRoutingSearch, plan: ExplicitPlan) -> ExplicitPlan:
    """Return a plan of the search, with pinned routes changed so that they slow its jobs less."""
    routes = search.routes
    job_of_flow = search.view.steps[0].flows.job
    is_pinned = plan.spine != HASHED
    if job_of_flow is None or not is_pinned.any():
        return plan

    # Jobs are numbered from 0, and a single job has no other to collide with.
    last_job = job_of_flow.max()
    if last_job == 0 or last_job * len(job_of_flow) > MAX_ENTRIES:
        return plan

    # `list_subflows` gives the subflows of each step, and concurrent jobs form a single step.
    (pinned,) = list_subflows(search.view, pinned_part(plan))
    balance = _JobBalance(search, job_of_flow, pinned.routed(routes))
    balance.descend()

    # `HASHED` is negative and so no route number. Hashed flows are decoded as if they took route 0,
    # and their spine is then set to `HASHED`.
    route = balance.route[search.group_of_flow[plan.flow]]
    up_lane, spine, _, down_lane = routes.choices(route.clip(0))
    columns = {"spine": np.where(is_pinned, spine, HASHED)}
    if len(plan.up_lane):  # The lanes choose among parallel links, and are empty without any.
        columns |= {"up_lane": up_lane, "down_lane": down_lane}
    return plan.model_copy(update=columns)


class _JobBalance:
    """The route of each group, and the load that each job meets on each link."""

    def __init__(
        self, search: DestinationRoutingSearch, job_of_flow: IntArray, pinned: Routed
    ) -> None:
        self.search = search
        self.route = np.full(search.group_count, HASHED)
        self.route[search.group_of_flow[pinned.flow]] = pinned.route
        self.pinned_groups = np.flatnonzero(self.route != HASHED)
        self.max_link_time = search.routes.time(pinned)

        flows = search.routes.flows
        pinned_size = flows.size[pinned.flow]
        group = search.group_of_flow[pinned.flow]
        fastest_link = search.routes.fabric.up.max() or np.inf  # Avoids a division by zero.

        ideal_times = []
        loads_by_job = []
        for job in np.unique(job_of_flow[pinned.flow]):
            is_of_job = job_of_flow == job
            largest_size = pinned_size[is_of_job[pinned.flow]].max()

            # Without collisions, a job waits for its NICs or for its largest flow on one link.
            job_alone = Step("job", 1, replace(flows, size=np.where(is_of_job, flows.size, 0.0)))
            job_nic_time = nic_time(search.view, job_alone) or 0.0
            ideal_times.append(max(job_nic_time, largest_size / fastest_link))

            clipped_bytes = sum_by(group, pinned_size.clip(max=largest_size), search.group_count)
            job_flows = sum_by(group, is_of_job[pinned.flow].astype(float), search.group_count)
            loads_by_job.append([clipped_bytes, job_flows])

        self.ideal_time = np.array(ideal_times)
        """Time[job] without collisions."""
        self.group_load = np.transpose(loads_by_job)  # Reverses the axes [job, quantity, group].
        """Load[group, quantity, job] that a group brings to its links."""
        self.link_load = np.zeros((len(search.rate), *self.group_load.shape[1:]))
        """Load[link, quantity, job] of all pinned groups."""
        np.add.at(self.link_load, self._links(), self.group_load[None, self.pinned_groups])

    def _links(self) -> IntArray:
        """Return the links of the pinned groups' routes, by [hop, group]."""
        groups = self.pinned_groups
        return self.search.routes.links(self.search.first_flow[groups], self.route[groups])

    def descend(self) -> None:
        """Move the groups on the links that slow a job, for as long as the cost falls."""
        search = self.search
        moves_left = min(MAX_MOVES, MAX_WORK // len(self.route))
        best_cost = np.inf
        stalled_rounds = 0

        while stalled_rounds < PATIENCE and moves_left > 0:
            link_cost = self._cost(self.link_load, search.rate)
            cost = link_cost.sum()
            stalled_rounds = 0 if cost < PROGRESS_FACTOR * best_cost else stalled_rounds + 1
            best_cost = min(best_cost, cost)

            is_on_costly_link = link_cost[self._links()].any(axis=0)
            for group in search.rng.permutation(self.pinned_groups[is_on_costly_link])[:moves_left]:
                if search.run.stopping():
                    return
                self._move(group)
                moves_left -= 1

    def _move(self, group: int) -> None:
        """Give a group a random one of its cheapest permitted routes."""
        search = self.search
        links = search.links_of_all_routes(group)  # By [hop, route].
        rate = search.rate[links]  # Infinite for a link that is down, unlike `routes.rate`.

        # Take the group off its route, and price every route.
        np.subtract.at(self.link_load, links[:, self.route[group]], self.group_load[group])
        load_before = self.link_load[links]
        load_after = load_before + self.group_load[group]
        added_cost = (self._cost(load_after, rate) - self._cost(load_before, rate)).sum(axis=0)

        # No link may take longer than the busiest one did at the start. For the job with the
        # largest flow of all, min(s, size) is every flow's full size, so the maximum over the jobs
        # is the link's whole load. `FIT_FACTOR` is just above 1, and allows for rounding errors.
        total_bytes = load_after[..., CLIPPED_BYTES, :].max(axis=-1)
        is_too_slow = total_bytes / rate > self.max_link_time * FIT_FACTOR
        is_down = search.routes.rate[links] == 0

        # Other groups with the same target may have fixed the link on which a switch forwards to
        # it. That link is next_hop[switch], which is `NO_LINK` where the choice is still open.
        next_hop = search.next_hops_of_others(self.route, np.array([group]))[0]
        required_link = next_hop[search.switch_of_link[links]]
        has_conflict = (required_link != NO_LINK) & (required_link != links)
        added_cost[(is_too_slow | has_conflict | is_down).any(axis=0)] = np.inf

        if np.isfinite(added_cost.min()):
            cheapest_routes = np.flatnonzero(added_cost <= added_cost.min() * FIT_FACTOR)
            self.route[group] = search.rng.choice(cheapest_routes)
        np.add.at(self.link_load, links[:, self.route[group]], self.group_load[group])

    def _cost(self, load: FloatArray, rate: FloatArray) -> FloatArray:
        """Return the cost of links with load[..., quantity, job]; 0 for one that slows no job."""
        slowdown = load[..., CLIPPED_BYTES, :] / (rate[..., None] * self.ideal_time)
        is_slowed = (load[..., JOB_FLOWS, :] > 0) & (slowdown > FIT_FACTOR)
        return np.asarray(np.where(is_slowed, slowdown**POWER - 1, 0.0).sum(axis=-1))
