"""Plans that leave flows to ECMP: their number of samples, and the routing of each step.

A plan pins the route of some flows, and the switches hash the others. A hashed flow is divided
equally among its queue pairs (RDMA connections), which are its subflows. One *sample* draws a path
for every such subflow. The time of a plan is a mean over its samples. Verifying a stored result
draws them again, so their number must never change.
"""

from collections.abc import Iterable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import count_of
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, ExplicitPlan, TieredPlan, pinned_part
from planner.models.flow_splitting.plans.ecmp_step import Forwarding
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.models.flow_splitting.view import View

SAMPLING_WORK, MIN_SAMPLES, MAX_SAMPLES = 2_000_000, 16, 1_000
"""The budget of subflows plus links over all samples of a plan, and the range of their number."""
MAX_SUBFLOWS, MAX_PATHS = 4_000_000, 10_000_000
"""Most hashed subflows of a plan, and most paths from leaves to their hashed targets."""


def all_hashed(view: View, queue_pairs: int) -> ExplicitPlan:
    """Return plain ECMP as a plan: every flow that leaves its leaf is hashed."""
    # The plan has a row for each flow that leaves its leaf.
    steps = [step.flows for step in view.steps]
    step_of_row = np.repeat(np.arange(len(steps)), [len(flows.crossing_ids) for flows in steps])

    # Without parallel links, the plan's columns for lanes are empty.
    has_parallel_links = view.fabric is not None and view.fabric.lanes > 1
    lane = np.zeros(len(step_of_row) if has_parallel_links else 0, dtype=np.int64)
    plan = ExplicitPlan(
        step=step_of_row,
        flow=np.concatenate([flows.crossing_ids for flows in steps]),
        spine=np.full(len(step_of_row), LEFT_TO_ECMP),
        size=np.concatenate([flows.size[flows.crossing_ids] for flows in steps]),
        up_lane=lane,
        down_lane=lane,
        queue_pairs=queue_pairs,
    )
    if view.fabric is None or view.fabric.core is None:
        return plan
    columns = {name: column for name, column in plan if name != "kind"}
    return TieredPlan(core=np.zeros_like(step_of_row), **columns)


def sample_count(view: View, plan: ExplicitPlan) -> int:
    """Return the number of samples that define the time of a plan; 0 if it is too large to draw."""
    assert view.fabric is not None
    routes = Routes(view.fabric)  # Numbers the paths between two leaves, and the links.
    leaves = view.fabric.leaves

    # Estimate the hashed subflows. A flow has `queue_pairs` for each connection that NCCL opens.
    hashed_flows = np.bincount(plan.step[plan.spine == LEFT_TO_ECMP], minlength=len(view.steps))
    connections = hashed_flows @ [np.max(step.connections) for step in view.steps]
    if view.steps[0].phases:  # An all-to-all has fewer connections per flow than a ring beside it.
        hashed = plan.flow[plan.spine == LEFT_TO_ECMP]
        connections = np.full(len(hashed), count_of(view.steps[0].connections, hashed)).sum()
    subflows = plan.queue_pairs * int(connections)

    # Estimate the groups, which are pairs of a source leaf and a target (a NIC or a leaf). A step
    # has no more groups than hashed flows, and `Forwarding` lists the paths of each, apart from
    # their lanes down from a core switch.
    paths_per_group = routes.count // view.fabric.core_lanes
    target_count = len(view.fabric.host_leaf) + leaves
    groups_per_step = hashed_flows.clip(max=leaves * target_count)
    groups = groups_per_step.sum()
    if subflows > MAX_SUBFLOWS or groups * paths_per_group > MAX_PATHS:
        return 0

    link_count = len(routes.rate)
    work_per_sample = subflows + len(view.steps) * link_count
    return min(max(SAMPLING_WORK // work_per_sample, MIN_SAMPLES), MAX_SAMPLES)


def hashes_any_flow(view: View, plan: ExplicitPlan) -> bool:
    """Return whether a plan leaves a flow to ECMP, or pins one to a failed link."""
    if (plan.spine == LEFT_TO_ECMP).any():
        return True

    assert view.fabric is not None
    for listed in list_subflows(view, pinned_part(plan)):
        routes = Routes(view.fabric, listed.flows)
        if np.isinf(routes.time(listed.routed(routes))):
            return True
    return False


def forwarding(view: View, plan: ExplicitPlan) -> Iterator[Forwarding]:
    """Yield the routing of each step of a plan that leaves flows to ECMP.

    Raises `CapabilityError` if the instance allows no hashing, or the plan is too large to sample.
    """
    if view.fabric is None or not (view.may_hash and sample_count(view, plan)):
        raise CapabilityError("the hashed flows do not fit the instance; evaluate the plan first")

    # Hashed traffic follows the pinned next hops of all steps where it meets them. Each step draws
    # from its own `stream` of random numbers.
    hops = next_hops(view, plan)
    for step, pinned in enumerate(list_subflows(view, pinned_part(plan))):
        subflows = plan.queue_pairs * view.steps[step].connections
        routes = Routes(view.fabric, pinned.flows)
        yield Forwarding(routes, pinned.routed(routes), hops, subflows, stream=step)


def link_times(
    view: View, plan: ExplicitPlan, steps: Iterable[Forwarding] | None = None
) -> FloatArray:
    """Return the time of the busiest link, by [sample, step].

    `steps` may give the `forwarding` of a plan that differs only in its queue pairs.
    """
    samples = sample_count(view, plan)
    times = []
    for step, routing in zip(view.steps, steps or forwarding(view, plan), strict=True):
        times.append(routing.with_subflows(plan.queue_pairs * step.connections).times(samples))
    return np.column_stack(times)
