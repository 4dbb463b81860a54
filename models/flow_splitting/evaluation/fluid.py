"""Flow completion times by event-driven fluid simulation under max-min fair sharing.

A step is a set of concurrent flows, and a subflow is the part of a flow that takes one path. All
subflows of a step start together and share links and NICs. Their speeds come from progressive
filling (Bertsekas and Gallager, Data Networks, 6.5.2), and are recomputed whenever a subflow
completes. Large steps are approximated, as far as a `Precision` allows.

Paths are stored as links[hop, subflow], where a hop is a position on the path. NICs and the
scale-up links within a server (NVLink) are modelled as further hops.

A plan that leaves flows to ECMP is simulated for several samples of the hash, and its times are
averaged.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Metric
from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.plan import (
    AggregatedArcsPlan,
    ExplicitPathsPlan,
    FlowPlan,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.graph_plans import plan_of_step
from planner.models.flow_splitting.plans.hashing import forwarding
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.servers import scale_up_rate


class Precision(NamedTuple):
    """How far a simulation may approximate; `FINE` and `COARSE` hold tuning values.

    *Batching* lets several subflows complete before the speeds are recomputed. *Banding* saturates
    all links that are almost equally congested in one round of progressive filling.
    """

    exact_subflows: int
    """Subflows up to which speeds are recomputed at every completion."""
    batch_share: float
    """Share of the active subflows that may complete in one batch."""
    max_delay: float
    """Relative time by which a batch may outlast a completion that speeds up other subflows."""
    band: float
    """Links whose free capacities per subflow are within this factor are saturated together."""


class _SampleLimit(NamedTuple):
    """A limit on the simulated samples of ECMP."""

    samples: int
    total_subflows: int

    def allowed_samples(self, subflows_per_sample: int) -> int:
        """Return about as many samples as both fields allow, and at least one."""
        return min(1 + self.total_subflows // (1 + subflows_per_sample), self.samples)


FINE = Precision(exact_subflows=1_000, batch_share=0.03, max_delay=0.05, band=1.02)
COARSE = Precision(exact_subflows=100, batch_share=0.9, max_delay=0.1, band=1.1)
"""For samples of ECMP, which differ from each other by more than this approximation's error."""
MAX_STRETCH = 1.5
"""A batch ends by this multiple of the time of its first completion of any kind."""
SIGNIFICANCE = 6
"""Completions are significant if together they free more than 1 / SIGNIFICANCE of a link."""
MIN_BANDED_SUBFLOWS = 4_000
"""Active subflows from which `_banded_speeds` and `SIGNIFICANCE` apply."""
MAX_SIMULATED_FLOWS = 300_000
"""Flows of the largest step that is simulated."""
_MANY_SMALL_SAMPLES = _SampleLimit(samples=32, total_subflows=4_000)
_FEW_LARGE_SAMPLES = _SampleLimit(samples=8, total_subflows=100_000)
TIE = 1 + 1e-9
"""Completion times within this factor count as simultaneous."""
SHARE_TIE = 1 + 1e-12
"""Fair shares within this factor count as equal."""


class FluidSimulation:
    """The fluid simulation of one step.

    Parameters
    ----------
    flow, size
        The flow and the size of each subflow.
    links
        Link[hop, subflow]. NICs and intra-server links count as links, and link 0 pads short paths.
    rate
        The capacity of each link, which is infinite for link 0.
    precision
        How far completions are batched if there are many subflows.
    """

    def __init__(
        self,
        flow: IntArray,
        size: FloatArray,
        links: IntArray,
        rate: FloatArray,
        precision: Precision = FINE,
    ) -> None:
        self.flow = flow
        self.size = size
        self.links = links
        self.rate = rate
        self.precision = precision
        self.is_exact = True
        """Whether speeds have been recomputed at every completion so far."""

    def ends(self, active: IntArray) -> FloatArray:
        """Return completion time[flow] if only the subflows with the indices `active` are sent.

        The time is 0 for a flow that is not sent or that uses no link.
        """
        # Keep the subflows that use a link, and renumber the links that they use.
        uses_link = self.links[:, active].any(axis=0)  # Link 0 is only padding.
        active = active[uses_link]
        used_links, links = np.unique(self.links[:, active], return_inverse=True)
        links = links.reshape(len(self.links), -1)
        capacity = self.rate[used_links]

        is_batched = len(active) > self.precision.exact_subflows
        batch_share = self.precision.batch_share if is_batched else 0.0
        remaining = self.size[active]
        flow_end = np.zeros(self.flow.max() + 1)
        now = 0.0

        while len(active):
            # Banding is used only once batching has made the result inexact anyway.
            is_banded = not self.is_exact and len(active) >= MIN_BANDED_SUBFLOWS
            speed = self._speeds(links, capacity, is_banded=is_banded)
            due = now + remaining / speed
            first_due = float(due.min())
            batch_end = self._batch_end(links, capacity, speed, due, batch_share)
            done = due <= batch_end * TIE

            if batch_end > first_due * TIE:  # The batch has completions at different times.
                self.is_exact = False

                # Spread each completing subflow evenly over the whole batch.
                mean_speed = remaining[done] / (batch_end - now)
                residual = capacity - _link_sums(links[:, done], mean_speed, len(capacity))

                # The others share the capacity that is left, and some may then complete too.
                ongoing_links = links.compress(~done, axis=1)
                speed[~done] = self._speeds(ongoing_links, residual, is_banded=is_banded)
                due = now + remaining / speed
                done = due <= batch_end * TIE

            # A flow ends with its last subflow. Unfinished subflows advance to the batch's end.
            np.maximum.at(flow_end, self.flow[active[done]], due[done])
            remaining = (remaining - speed * (batch_end - now))[~done]
            active = active[~done]
            links = links.compress(~done, axis=1)
            now = batch_end
        return flow_end

    def _speeds(self, links: IntArray, capacity: FloatArray, *, is_banded: bool) -> FloatArray:
        if is_banded:
            return _banded_speeds(links, capacity, self.precision.band)
        return _fair_speeds(links, capacity)

    def _batch_end(
        self,
        links: IntArray,
        capacity: FloatArray,
        speed: FloatArray,
        due: FloatArray,
        batch_share: float,
    ) -> float:
        """Return the time at which the speeds are next recomputed.

        `due` is the completion time of each subflow at its current `speed`. A batch is full once
        `batch_share` of the subflows are complete, or at the first completion if that share is 0.
        """
        batch_size = int(batch_share * len(due))
        full_batch_end = float(np.partition(due, batch_size)[batch_size])
        significant = _significant_completions(links, capacity, speed, due < full_batch_end)
        first_significant = float(due[significant].min(initial=full_batch_end))

        return min(
            full_batch_end,
            MAX_STRETCH * float(due.min()),
            first_significant * (1 + self.precision.max_delay),
        )


def _significant_completions(
    links: IntArray, capacity: FloatArray, speed: FloatArray, completes: NDArray[np.bool_]
) -> IntArray:
    """Return those of the completing subflows whose end noticeably speeds up other subflows."""
    completing = np.flatnonzero(completes)
    if len(speed) < MIN_BANDED_SUBFLOWS:  # Among few subflows, every completion counts.
        return completing

    their_links = links[:, completing]
    freed_capacity = _link_sums(their_links, speed[completing], len(capacity))
    is_relieved = SIGNIFICANCE * freed_capacity > capacity
    uses_relieved_link = is_relieved[their_links].any(axis=0)
    significant: IntArray = completing[uses_relieved_link]
    return significant


def _link_sums(links: IntArray, speed: FloatArray, link_count: int) -> FloatArray:
    """Return the total speed[link] of subflows with the given links[hop, subflow]."""
    sums = np.bincount(links.ravel(), np.tile(speed, len(links)), link_count)
    return sums.astype(np.float64, copy=False)


def _fair_speeds(links: IntArray, capacity: FloatArray) -> FloatArray:
    """Return the max-min fair speed of each subflow, given links[hop, subflow] and capacity[link].

    A link's *fair share* is its unassigned capacity divided by its subflows without a speed. A link
    is a bottleneck if none of these subflows has a smaller fair share elsewhere. Each round
    saturates all bottlenecks and fixes the speeds of their subflows.
    """
    speed = np.empty(links.shape[1])
    active = np.arange(links.shape[1])  # The subflows without a speed.
    residual = capacity.copy()
    users = np.bincount(links.ravel(), minlength=len(capacity))  # Active subflows on each link.

    while len(active):
        fair_shares = (residual / np.maximum(users, 1)).take(links)  # [hop, subflow]
        min_share = fair_shares.min(axis=0)

        # The hops at which a subflow has its smallest share, as flat indices into [hop, subflow].
        limiting_hops = np.flatnonzero(fair_shares <= min_share * SHARE_TIE)
        limiting_links = links.take(limiting_hops)
        limited_users = np.bincount(limiting_links, minlength=len(capacity))  # [link]
        is_bottleneck = limited_users == users  # The link limits every one of its subflows.

        # Fix the subflows on bottlenecks. A flat index is hop * len(active) + subflow.
        bottleneck_hops = limiting_hops[is_bottleneck[limiting_links]]
        is_fixed = np.zeros(len(active), dtype=bool)
        is_fixed[bottleneck_hops % len(active)] = True
        fixed_speed = min_share[is_fixed]
        speed[active[is_fixed]] = fixed_speed

        fixed_links = links.compress(is_fixed, axis=1)
        residual -= _link_sums(fixed_links, fixed_speed, len(capacity))
        users -= np.bincount(fixed_links.ravel(), minlength=len(capacity))
        active = active[~is_fixed]
        links = links.compress(~is_fixed, axis=1)
    return speed


def _banded_speeds(links: IntArray, capacity: FloatArray, band: float) -> FloatArray:
    """Approximate `_fair_speeds`: a round saturates links within `band` of the least share."""
    speed = np.zeros(links.shape[1])  # 0 until a subflow's speed is fixed.
    residual = capacity.copy()
    users = np.bincount(links.ravel(), minlength=len(capacity))  # Unfixed subflows on each link.
    subflows_by_link = _SubflowsByLink(links, users)

    while True:
        fair_share = np.where(users, residual, np.inf) / users.clip(1)
        min_share = fair_share.min()
        if not np.isfinite(min_share):
            break

        saturated = np.flatnonzero(fair_share <= min_share * band)
        subflows = subflows_by_link.without_speed(saturated, speed)

        fixed_links = links.take(subflows, axis=1)
        speed[subflows] = fair_share[fixed_links].min(axis=0)
        np.subtract.at(residual, fixed_links.ravel(), np.tile(speed[subflows], len(links)))
        np.subtract.at(users, fixed_links.ravel(), 1)
    return speed


class _SubflowsByLink:
    """An index of the subflows on each link, given links[hop, subflow] and their count[link]."""

    def __init__(self, links: IntArray, count: IntArray) -> None:
        subflow_count = links.shape[1]
        narrow_type = np.min_scalar_type(len(count))  # It lets numpy use radix sort.
        hops_by_link = np.argsort(links.ravel().astype(narrow_type), kind="stable")

        # `_subflows` lists the subflows link by link. The slice of a link has `_count[link]`
        # entries, and ends before `_end[link]`.
        self._subflows = hops_by_link % subflow_count
        self._count = count.copy()
        self._end = np.cumsum(count)
        self._position_of = np.empty(subflow_count, dtype=np.int64)

    def without_speed(self, chosen_links: IntArray, speed: FloatArray) -> IntArray:
        """Return the subflows on any of the chosen links whose speed is still 0, once each."""
        # Concatenate the slices of the links. For the slices 2:4 and 7:8, the positions [0, 1, 2]
        # of the result are shifted by [2, 2, 5] to the indices [2, 3, 7].
        count = self._count[chosen_links]
        shift = np.repeat(self._end[chosen_links] - np.cumsum(count), count)
        subflows = self._subflows[shift + np.arange(len(shift))]
        subflows = subflows[speed[subflows] == 0]

        # A subflow on two of the links occurs twice, but `_position_of` stores only one of its
        # positions. Keeping just that one removes the duplicates without sorting.
        position = np.arange(len(subflows))
        self._position_of[subflows] = position
        distinct: IntArray = subflows[self._position_of[subflows] == position]
        return distinct


def step_simulations(
    instance: FlowSplitting, plan: FlowPlan, sample: int = 0
) -> list[FluidSimulation]:
    """Return a simulation for each step of a valid plan; `CapabilityError` if unsupported.

    `sample` selects the sample of the hash, if the plan leaves flows to ECMP.
    """
    view = instance.view
    if isinstance(plan, AggregatedArcsPlan) or instance.workload.is_steady:
        raise CapabilityError("the fluid simulation needs subflows with sizes and paths")
    if max(len(step.traffic) for step in view.steps) > MAX_SIMULATED_FLOWS:
        raise CapabilityError(
            f"the fluid simulation supports at most {MAX_SIMULATED_FLOWS:,} flows per step"
        )

    precision = _precision_for(instance, plan)
    if isinstance(plan, ExplicitPathsPlan):
        return [_on_graph(view, plan, step, precision) for step in range(len(view.steps))]

    assert view.fabric is not None
    simulations = []
    if uses_ecmp(plan):
        merge = _merges_connections(instance)
        for forwarded in forwarding(view, plan):
            subflows = forwarded.sample(sample, merge=merge)
            simulations.append(_on_fabric(instance, forwarded.routes, subflows, precision))
    else:
        for listed in list_subflows(view, plan):
            routes = Routes(view.fabric, listed.flows)
            simulations.append(_on_fabric(instance, routes, listed.routed(routes), precision))
    return simulations


def _merges_connections(instance: FlowSplitting) -> bool:
    """Return whether those connections of a flow that ECMP hashes to one path form one subflow.

    Otherwise each connection (RDMA queue pair) is a subflow, with a fair share of its own.
    """
    return not instance.workload.counts_connections


def _precision_for(instance: FlowSplitting, plan: FlowPlan) -> Precision:
    """Return `COARSE` for a sample of ECMP with one subflow per connection, and else `FINE`."""
    lists_hashed_paths = getattr(plan, "hashed", False)
    is_sample = uses_ecmp(plan) or lists_hashed_paths
    return COARSE if is_sample and not _merges_connections(instance) else FINE


def _on_fabric(
    instance: FlowSplitting, routes: Routes, subflows: Routed, precision: Precision
) -> FluidSimulation:
    """Return the simulation of one step on a Clos fabric."""
    fabric, flows = routes.fabric, routes.flows

    # Flows that use no fabric link are not in the plan, but they still load their hosts. They are
    # given the route 0, on which a flow within one leaf has only padding links.
    local = np.setdiff1d(np.arange(len(flows)), routes.routed)
    flow = np.append(subflows.flow, local)
    size = np.append(subflows.size, flows.size[local])
    links = routes.links(flow, np.append(subflows.route, np.zeros_like(local)))
    rate = routes.rate

    host_count = len(fabric.host_leaf)
    if fabric.nic_rates is not None:
        nic_rates = np.full(host_count, fabric.nic_rates)
        for host in flows.nics:  # The sending host[flow], then the receiving one.
            links, rate = _with_host_hop(links, rate, host[flow], nic_rates)

    server_rate = scale_up_rate(instance.topology)
    if np.isfinite(server_rate):
        nic_count = len(instance.topology.host_names()) or 1
        for host in flows.scale_up():  # The sender[flow] over NVLink, then the receiver.
            # With several planes, port p of NIC n may be a host of its own, p * nic_count + n.
            # All ports of a NIC share the scale-up link of one GPU.
            gpu = np.where(host < 0, -1, host % nic_count)
            links, rate = _with_host_hop(links, rate, gpu[flow], np.full(host_count, server_rate))
    return FluidSimulation(flow, size, links, rate, precision)


def _on_graph(
    view: View, plan: ExplicitPathsPlan, step: int, precision: Precision
) -> FluidSimulation:
    """Return the simulation of one step on a graph."""
    step_plan = plan_of_step(plan, step)
    flows = view.steps[step].flows
    assert view.network is not None
    assert isinstance(step_plan, ExplicitPathsPlan)

    # Flows within one switch are not in the plan, but they still load their NICs.
    local = np.flatnonzero(flows.source == flows.target)
    flow = np.append(step_plan.flow, local)
    size = np.append(step_plan.size, flows.size[local])

    # Spread the concatenated paths over links[hop, subflow]. Arc a is link a + 1, as 0 is padding.
    hops = np.diff(step_plan.path_start)
    subflow = np.repeat(np.arange(len(hops)), hops)
    links = np.zeros((hops.max(initial=0), len(flow)), dtype=np.int64)
    position_on_path = rank_by(subflow)
    links[position_on_path, subflow] = step_plan.arcs + 1
    rate = np.append(np.inf, view.network.rate)

    if view.hosts is not None:
        for host in flows.nics:
            links, rate = _with_host_hop(links, rate, host[flow], view.hosts.nic)
    return FluidSimulation(flow, size, links, rate, precision)


def _with_host_hop(
    links: IntArray, rate: FloatArray, host: IntArray, host_rate: FloatArray
) -> tuple[IntArray, FloatArray]:
    """Return `links` and `rate` with one more hop, over a new link for every host.

    Each subflow uses the link of host[subflow], or none where that is -1.
    """
    hop = np.where(host < 0, 0, len(rate) + host)
    return np.vstack([links, hop]), np.append(rate, host_rate)


def simulated_samples(instance: FlowSplitting, plan: FlowPlan) -> range:
    """Return the samples of the hash over which the simulated times of a plan are averaged."""
    if not uses_ecmp(plan):
        return range(1)
    merge = _merges_connections(instance)
    subflows = sum(
        len(step.sample(0, merge=merge).flow) for step in forwarding(instance.view, plan)
    )
    return samples_for(subflows, merge=merge)


def samples_for(subflows: int, *, merge: bool = False) -> range:
    """Return the numbers of the ECMP samples to simulate, given the `subflows` of one sample.

    `merge` says that the connections of a flow on one path count as one subflow.
    """
    count = _MANY_SMALL_SAMPLES.allowed_samples(subflows)
    if not merge:
        count = max(count, _FEW_LARGE_SAMPLES.allowed_samples(subflows))
    return range(count)


def job_times(instance: FlowSplitting, plan: FlowPlan) -> FloatArray:
    """Return the completion time of each job under a valid plan, averaged over ECMP samples."""
    times = []
    for sample in simulated_samples(instance, plan):
        # Concurrent jobs form a single step.
        (simulation,) = step_simulations(instance, plan, sample)
        ends = simulation.ends(np.arange(len(simulation.flow)))
        times.append(_last_ends(instance.view.steps[0].flows.job, ends))
    return np.asarray(np.mean(times, axis=0))


def _last_ends(group: IntArray | None, ends: FloatArray) -> FloatArray:
    """Return the maximum of ends[flow] for each group[flow]; without groups, `ends` itself."""
    if group is None:
        return ends
    last = np.zeros(group.max() + 1)
    np.maximum.at(last, group, ends)
    return last


def fluid_metrics(instance: FlowSplitting, plan: FlowPlan) -> dict[str, Metric]:
    """Return the simulated times of the plan, its flows and its jobs."""
    samples = [
        _sample_metrics(instance, step_simulations(instance, plan, sample))
        for sample in simulated_samples(instance, plan)
    ]

    # All metrics but `fluid_rates` are numbers or lists of numbers, and are averaged.
    modes = {str(sample.pop("fluid_rates")) for sample in samples}
    means: dict[str, Metric] = {}
    for name in samples[0]:
        values = np.array([sample[name] for sample in samples])
        means[name] = values.mean(axis=0).tolist()
    means["fluid_rates"] = "batched" if "batched" in modes else "exact"
    return means


def _sample_metrics(
    instance: FlowSplitting, simulations: list[FluidSimulation]
) -> dict[str, Metric]:
    """Run the simulation of each step, and return the metrics of this one sample."""
    steps = instance.view.steps
    ends = [simulation.ends(np.arange(len(simulation.flow))) for simulation in simulations]
    total = sum(
        step.repeat * max(float(end.max()), step.scale_up_time)
        for step, end in zip(steps, ends, strict=True)
    )
    metrics: dict[str, Metric] = {"fluid_time": total}

    # On a fabric with planes (parallel copies of the network), a flow may be divided into one
    # stripe per plane. Stripes are simulated as flows, and the flow ends with its last stripe.
    flow_times = _last_ends(steps[0].flows.stripe_of, ends[0])
    if instance.workload.fluid and len(steps) == 1 and len(flow_times) <= FINE.exact_subflows:
        metrics["flow_times"] = flow_times.tolist()

    # Concurrent jobs form a single step. A job's slowdown is relative to running alone.
    job_of_flow = steps[0].flows.job
    if job_of_flow is not None:
        simulation = simulations[0]
        shared_times = _last_ends(job_of_flow, ends[0]).tolist()
        job_of_subflow = job_of_flow[simulation.flow]
        slowdowns = []
        for job, shared_time in zip(range(len(instance.workload.jobs)), shared_times, strict=True):
            time_alone = float(simulation.ends(np.flatnonzero(job_of_subflow == job)).max())
            slowdowns.append(shared_time / time_alone if time_alone else 1.0)
        metrics["job_times"] = shared_times
        metrics["job_slowdowns"] = slowdowns

    is_exact = all(simulation.is_exact for simulation in simulations)
    metrics["fluid_rates"] = "exact" if is_exact else "batched"
    return metrics
