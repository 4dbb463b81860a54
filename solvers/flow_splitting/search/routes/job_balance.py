"""Tie-break among equally fast routes per target: min-conflicts search on the slowdowns of jobs.

With concurrent jobs, the objective is the time of the longest job, which ignores collisions between
the others. This search reduces them, but lets no link take longer than the busiest one did.

A move takes a group that crosses a link on which some job is slowed, and gives it the route that
slows the jobs least. Only the groups that the plan pins to a route take part.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, ExplicitPlan, pinned_part
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.routes.breakout import PROGRESS_FACTOR
from planner.solvers.flow_splitting.search.routes.hashed_remainder import with_routes
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

MAX_MOVES = 10_000
"""Most moves of a search."""
MAX_WORK = 100_000_000
"""Most moves times groups."""
MAX_ENTRIES = 10_000_000
"""Jobs times flows up to which jobs are balanced."""
PATIENCE = 5
"""Rounds without progress that end the search; moves of equal cost cross plateaus meanwhile."""
POWER = 4
"""Exponent of a slowdown in the cost, since a job waits for its worst link."""

# A load is an array [quantity, job], which has these two quantities for each job.
BYTES_UNTIL_DONE = 0
"""The bytes of all jobs that pass until this job's largest flow has ended; see `_job_load`."""
OWN_FLOWS = 1
"""The number of the job's own flows, which tells whether it uses a link at all."""


def balance_jobs(
    search: DestinationRoutingSearch, plan: ExplicitPlan, may_move: BoolArray | None = None
) -> ExplicitPlan:
    """Return a plan of the search, with pinned routes changed so that they slow its jobs less."""
    # Concurrent jobs form a single step of the workload. Its `job` is `None` without any jobs.
    job_of_flow = search.view.steps[0].flows.job
    is_pinned = plan.spine != LEFT_TO_ECMP
    if job_of_flow is None or not is_pinned.any():
        return plan

    # Jobs are numbered from 0, and a single job has no other to collide with.
    last_job = job_of_flow.max()
    if last_job == 0 or last_job * len(job_of_flow) > MAX_ENTRIES:
        return plan

    # `pinned` lists the pinned flows of that step; `routed` gives each one's `flow` and `route`.
    (pinned,) = list_subflows(search.view, pinned_part(plan))
    balance = _JobBalance(search, job_of_flow, pinned.routed(search.routes))
    if may_move is None:
        may_move = np.ones(search.group_count, dtype=bool)
    balance.descend(may_move)

    route_of_row = balance.route[search.group_of_flow[plan.flow]]  # A plan has a row per subflow.
    return with_routes(plan, search.routes, route_of_row)


def _job_load(
    search: DestinationRoutingSearch, pinned: Routed, is_of_job: BoolArray, largest_size: float
) -> list[FloatArray]:
    """Return [quantity, group]: the load that each group puts on its links, as one job sees it.

    If flows share a link equally (processor sharing), a flow of size s ends once min(s, size) bytes
    of every flow have passed. For example, among flows of sizes 1, 2 and 5, the second ends after
    1 + 2 + 2 bytes. Here s is `largest_size`, the size of the job's largest flow.
    """
    size = search.routes.flows.size[pinned.flow]
    group = search.group_of_flow[pinned.flow]
    bytes_until_done = sum_by(group, size.clip(max=largest_size), search.group_count)
    own_flows = sum_by(group, is_of_job[pinned.flow].astype(float), search.group_count)
    return [bytes_until_done, own_flows]


def _ideal_time(
    search: DestinationRoutingSearch, is_of_job: BoolArray, largest_size: float
) -> float:
    """Return a job's time without collisions: that of its NICs, or of its largest flow alone."""
    flows = search.routes.flows
    job_alone = Step("job", 1, replace(flows, size=np.where(is_of_job, flows.size, 0.0)))
    job_nic_time = nic_time(search.view, job_alone) or 0.0

    fastest_link = search.routes.fabric.up.max() or np.inf  # Avoids a division by zero.
    largest_flow_time: float = largest_size / fastest_link
    return max(job_nic_time, largest_flow_time)


class _JobBalance:
    """The route of each group, and the load that each job meets on each link."""

    def __init__(
        self, search: DestinationRoutingSearch, job_of_flow: IntArray, pinned: Routed
    ) -> None:
        self.search = search
        self.route = np.full(search.group_count, LEFT_TO_ECMP)
        self.route[search.group_of_flow[pinned.flow]] = pinned.route
        self.pinned_groups = np.flatnonzero(self.route != LEFT_TO_ECMP)
        self.max_link_time = search.routes.time(pinned)

        pinned_size = search.routes.flows.size[pinned.flow]
        ideal_times = []
        loads_by_job = []
        for job in np.unique(job_of_flow[pinned.flow]):
            is_of_job = job_of_flow == job
            largest_size = pinned_size[is_of_job[pinned.flow]].max()
            ideal_times.append(_ideal_time(search, is_of_job, largest_size))
            loads_by_job.append(_job_load(search, pinned, is_of_job, largest_size))

        self.ideal_time = np.array(ideal_times)
        """Time[job] without collisions."""
        self.group_load = np.transpose(loads_by_job)  # Reverses the axes [job, quantity, group].
        """Load[group, quantity, job] that a group brings to its links."""
        self.link_load = np.zeros((len(search.rate), *self.group_load.shape[1:]))
        """Load[link, quantity, job] of all pinned groups."""

        # Add each group's load to the link of each of its hops; the new axis is the hop.
        np.add.at(self.link_load, self._links(), self.group_load[None, self.pinned_groups])

    def _links(self) -> IntArray:
        """Return the links of the pinned groups' routes, by [hop, group]."""
        groups = self.pinned_groups  # The first flow of a group stands for all of them.
        return self.search.routes.links(self.search.first_flow[groups], self.route[groups])

    def descend(self, may_move: BoolArray) -> None:
        """Move the groups on the links that slow a job, for as long as the cost falls."""
        search = self.search
        moves_left = min(MAX_MOVES, MAX_WORK // len(self.route))
        best_cost = np.inf
        stalled_rounds = 0

        while stalled_rounds < PATIENCE and moves_left > 0:
            link_cost = self._cost(self.link_load, search.rate)
            cost = link_cost.sum()
            has_progressed = cost < PROGRESS_FACTOR * best_cost  # The factor is just below 1.
            stalled_rounds = 0 if has_progressed else stalled_rounds + 1
            best_cost = min(best_cost, cost)

            is_on_costly_link = link_cost[self._links()].any(axis=0)
            movers = self.pinned_groups[is_on_costly_link & may_move[self.pinned_groups]]
            for group in search.rng.permutation(movers)[:moves_left]:
                if search.run.stopping():
                    return
                self._move(group)
                moves_left -= 1

    def _move(self, group: int) -> None:
        """Give a group a random one of its cheapest permitted routes."""
        search = self.search
        links = search.links_of_all_routes(group)  # By [hop, route].
        # A link that is down has the rate 0 in `search.routes.rate`, but infinity in `search.rate`.
        rate = search.rate[links]

        # Take the group off its route, and price every route.
        np.subtract.at(self.link_load, links[:, self.route[group]], self.group_load[group])
        load_before = self.link_load[links]  # By [hop, route, quantity, job].
        load_after = load_before + self.group_load[group]
        added_cost = (self._cost(load_after, rate) - self._cost(load_before, rate)).sum(axis=0)

        # No link may take longer than the busiest one did at the start. All bytes of a link pass
        # before the largest flow of all ends, so its total is the maximum over the jobs.
        total_bytes = load_after[..., BYTES_UNTIL_DONE, :].max(axis=-1)
        is_too_slow = total_bytes / rate > self.max_link_time * TIME_SLACK

        (is_barred,) = search.barred_routes(self.route, np.array([group]), links[:, None])
        added_cost[is_barred | is_too_slow.any(axis=0)] = np.inf
        if np.isfinite(added_cost.min()):
            cheapest_routes = np.flatnonzero(added_cost <= added_cost.min() * TIME_SLACK)
            self.route[group] = search.rng.choice(cheapest_routes)
        np.add.at(self.link_load, links[:, self.route[group]], self.group_load[group])

    def _cost(self, load: FloatArray, rate: FloatArray) -> FloatArray:
        """Return the cost of links with load[..., quantity, job].

        A job's slowdown on a link is its time there over its time without collisions. Each job that
        uses the link and has a slowdown above 1 adds slowdown ** POWER - 1 to the cost.
        """
        slowdown = load[..., BYTES_UNTIL_DONE, :] / (rate[..., None] * self.ideal_time)
        is_slowed = (load[..., OWN_FLOWS, :] > 0) & (slowdown > TIME_SLACK)
        return np.asarray(np.where(is_slowed, slowdown**POWER - 1, 0.0).sum(axis=-1))
