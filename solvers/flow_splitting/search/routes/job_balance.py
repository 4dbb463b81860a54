"""Tie-break among equally fast routes per target, by the slowdowns of the jobs' phases.

With concurrent jobs, the paced time is that of the busiest link, which ignores collisions on the
others. `PhaseBalance` reduces them, but lets no link take longer than the busiest one did. Only the
groups that the plan pins to a route take part.
"""

import functools

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.costs.nic_time import host_time
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, ExplicitPlan, pinned_part
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.solvers.flow_splitting.common.phase_balance import (
    MAX_ENTRIES,
    Groups,
    PhaseBalance,
    Timeline,
)
from planner.solvers.flow_splitting.search.routes.hashed_remainder import with_routes
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

MOVE_WORK = 12_000
"""The work of a move, besides one unit for each group that may bar a route."""
MAX_WORK = 10_000 * MOVE_WORK


def balance_jobs(
    search: DestinationRoutingSearch, plan: ExplicitPlan, may_move: BoolArray | None = None
) -> ExplicitPlan:
    """Return a plan of the search, with pinned routes changed so that they slow its jobs less."""
    # Concurrent jobs form a single step of the workload. A single phase collides with no other.
    step = search.view.steps[0]
    if len(step.phases) < 2 or len(step.phases) * len(step.traffic) > MAX_ENTRIES:
        return plan
    if (plan.spine == LEFT_TO_ECMP).all():
        return plan

    groups = pinned_groups(search, plan)
    if may_move is not None:
        groups = groups._replace(may_move=groups.may_move & may_move)
    pinned = Routed(groups.flow, groups.route[groups.group], groups.size)

    balance = PhaseBalance(groups, _timeline(search, pinned), search.routes.time(pinned))
    balance.descend(search.run, search.rng, MAX_WORK)
    return with_group_routes(search, plan, balance.route)


def pinned_groups(search: DestinationRoutingSearch, plan: ExplicitPlan) -> Groups:
    """Return the groups of a plan for one step; those left to ECMP have no subflows."""
    (listed,) = list_subflows(search.view, pinned_part(plan))
    pinned = listed.routed(search.routes)
    group = search.group_of_flow[pinned.flow]
    route = np.full(search.group_count, LEFT_TO_ECMP)
    route[group] = pinned.route

    links_of_all_routes = functools.cache(search.links_of_all_routes)

    def options(moved: int, _route: IntArray, links_now: IntArray) -> tuple[IntArray, BoolArray]:
        links = links_of_all_routes(moved)
        (is_barred,) = search.barred_routes(links_now, np.array([moved]), links[:, None])
        return links, is_barred

    return Groups(
        flow=pinned.flow,
        size=pinned.size,
        group=group,
        route=route,
        links=search.pinned_links(route),
        may_move=route != LEFT_TO_ECMP,
        rate=search.rate,
        options=options,
        move_work=MOVE_WORK + search.group_count,
    )


def with_group_routes(
    search: DestinationRoutingSearch, plan: ExplicitPlan, route: IntArray
) -> ExplicitPlan:
    """Return the plan for one step in which each group takes route[group]."""
    return with_routes(plan, search.routes, route[search.group_of_flow[plan.flow]])


def _timeline(search: DestinationRoutingSearch, pinned: Routed) -> Timeline:
    """Return the timeline in which a phase may meet all phases of the other jobs."""
    (step,) = search.view.steps
    assert step.flows.phase is not None
    job = np.array([phase.job for phase in step.phases])
    may_meet = (job[:, None] != job) | np.eye(len(job), dtype=bool)

    ideal_time = _ideal_times(search, step.flows.phase[pinned.flow], pinned.size)
    weight = ideal_time / np.bincount(job, ideal_time)[job]
    return Timeline(step.flows.phase, ideal_time, may_meet.astype(float), weight)


def _ideal_times(search: DestinationRoutingSearch, phase: IntArray, size: FloatArray) -> FloatArray:
    """Return each phase's time without collisions: that of its NICs, or of its largest flow."""
    (step,) = search.view.steps
    times = np.array([host_time(search.view, alone) or 0.0 for alone in step.phase_steps])
    np.maximum.at(times, phase, size / search.routes.fabric.up.max())
    return times.clip(min=times.max() * 1e-12)  # A phase on no link must not divide by zero.
