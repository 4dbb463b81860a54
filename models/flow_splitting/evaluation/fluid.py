"""Flow completion times by event-driven fluid simulation under max-min fair sharing.

All subflows of a step start together and share links and NICs. Their rates come from progressive
filling (Bertsekas and Gallager, Data Networks, 6.5.2), and are recomputed whenever a subflow
completes. Large steps approximate this by processing completions in batches.
"""

from functools import partial
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Metric
from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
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
    """How far a simulation batches completions."""

    exact_subflows: int
    """Subflows up to which rates are recomputed at every completion."""
    batch_share: float
    """Share of the active subflows that may complete in one batch."""
    max_delay: float
    """Relative time by which a batch may outlast its first significant completion."""
    band: float
    """Links whose fair shares are within this factor are saturated together."""


FINE = Precision(exact_subflows=1_000, batch_share=0.03, max_delay=0.05, band=1.02)
COARSE = Precision(exact_subflows=100, batch_share=0.9, max_delay=0.1, band=1.1)
"""For samples of a hash, which differ from each other by more than its error."""
MAX_STRETCH = 1.5
"""A batch ends by this multiple of the time of its first completion of any kind."""
SIGNIFICANCE = 6
"""Among many subflows, completions are significant if they free over 1 / this of a link."""
MIN_BANDED_SUBFLOWS = 4_000
"""Active subflows from which `_banded_rates` and `SIGNIFICANCE` apply."""
MAX_SIMULATED_FLOWS = 300_000
"""Flows of the largest step that is simulated."""
MAX_HASH_SAMPLES, HASH_SAMPLE_WORK = 8, 100_000
"""Most samples of ECMP that are simulated, and the subflows of all of them together."""
MAX_SMALL_SAMPLES, SMALL_SAMPLE_WORK = 32, 4_000
"""The same for few subflows, and for all without `workload.counts_connections`."""
TIE = 1 + 1e-9
SHARE_TIE = 1 + 1e-12


class FluidSimulation:
    """One step: flow[subflow], size[subflow], links[hop, subflow] and rate[link].

    Link 0 has infinite rate and pads short paths. NICs and intra-server links count as links.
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
        """Whether rates have been recomputed at every completion so far."""

    def ends(self, active: IntArray) -> FloatArray:
        """Return completion time[flow] if only the `active` subflows are sent; 0 without links."""
        active = active[self.links[:, active].any(axis=0)]
        used, links = np.unique(self.links[:, active], return_inverse=True)
        links = links.reshape(len(self.links), -1)
        remaining, rate = self.size[active], self.rate[used]
        end, now = np.zeros(self.flow.max() + 1), 0.0
        precision = self.precision
        batch = precision.batch_share if len(active) > precision.exact_subflows else 0.0
        while len(active):
            # Regular traffic has few different shares, and is simulated exactly at any size.
            is_banded = not self.is_exact and len(active) >= MIN_BANDED_SUBFLOWS
            fill = partial(_banded_rates, band=precision.band) if is_banded else fair_rates
            speed = fill(links, rate)
            due = now + remaining / speed
            first, count = float(due.min()), int(batch * len(active))
            batch_end = float(np.partition(due, count)[count])
            soon = np.flatnonzero(due < batch_end)
            freed = np.bincount(links[:, soon].ravel(), np.tile(speed[soon], len(links)), len(rate))
            frees_much = (SIGNIFICANCE * freed > rate)[links[:, soon]].any(axis=0)
            significant = soon[frees_much | (len(active) < MIN_BANDED_SUBFLOWS)]
            first_significant = float(due[significant].min(initial=batch_end))
            batch_end = min(
                batch_end, MAX_STRETCH * first, first_significant * (1 + precision.max_delay)
            )
            done = due <= batch_end * TIE
            if batch_end > first * TIE:
                self.is_exact = False
                # The other subflows share the capacity that this batch leaves on average.
                mean = np.tile(remaining[done] / (batch_end - now), len(links))
                residual = rate - np.bincount(links[:, done].ravel(), mean, len(rate))
                speed[~done] = fill(links.compress(~done, axis=1), residual)
                due = now + remaining / speed
                done = due <= batch_end * TIE
            np.maximum.at(end, self.flow[active[done]], due[done])
            active, links = active[~done], links.compress(~done, axis=1)
            remaining, now = (remaining - speed * (batch_end - now))[~done], batch_end
        return end


def fair_rates(links: IntArray, rate: FloatArray) -> FloatArray:
    """Return the max-min fair rate of each subflow, given links[hop, subflow] and rate[link].

    A link is a bottleneck if none of its subflows has a smaller fair share elsewhere. Each round
    saturates all bottlenecks and fixes the rates of their subflows.
    """
    speed, active, residual = np.empty(links.shape[1]), np.arange(links.shape[1]), rate.copy()
    users = np.bincount(links.ravel(), minlength=len(rate))
    while len(active):
        fair_shares = (residual / np.maximum(users, 1)).take(links)
        least = fair_shares.min(axis=0)
        limiting = np.flatnonzero(fair_shares <= least * SHARE_TIE)
        link = links.take(limiting)
        is_full = np.bincount(link, minlength=len(rate)) == users
        done = np.zeros(len(active), dtype=bool)
        done[limiting[is_full[link]] % len(active)] = True
        speed[active[done]] = least = least[done]
        taken = links.compress(done, axis=1).ravel()
        residual -= np.bincount(taken, np.tile(least, len(links)), len(rate))
        users -= np.bincount(taken, minlength=len(rate))
        active, links = active[~done], links.compress(~done, axis=1)
    return speed


def _banded_rates(links: IntArray, rate: FloatArray, band: float) -> FloatArray:
    """Approximate `fair_rates`: each round saturates all links within `band` of the least share."""
    speed, residual = np.zeros(links.shape[1]), rate.copy()
    users = np.bincount(links.ravel(), minlength=len(rate))
    by_link = np.argsort(links.ravel().astype(np.min_scalar_type(len(rate))), kind="stable")
    member = by_link % len(speed)
    count, end, seen = users.copy(), np.cumsum(users), np.empty(len(speed), dtype=np.int64)
    while True:
        fair_share = np.where(users, residual, np.inf) / users.clip(1)
        least = fair_share.min()
        if not np.isfinite(least):
            break
        full = np.flatnonzero(fair_share <= least * band)
        offset = np.repeat(end[full] - np.cumsum(count[full]), count[full])
        subflow = member[offset + np.arange(len(offset))]
        subflow = subflow[speed[subflow] == 0]
        # Remove duplicates without sorting: only one write per subflow survives.
        seen[subflow] = np.arange(len(subflow))
        subflow = subflow[seen[subflow] == np.arange(len(subflow))]
        taken = links.take(subflow, axis=1)
        speed[subflow] = fair_share[taken].min(axis=0)
        np.subtract.at(residual, taken.ravel(), np.tile(speed[subflow], len(links)))
        np.subtract.at(users, taken.ravel(), 1)
    return speed


def step_simulations(
    instance: FlowSplitting, plan: FlowPlan, sample: int = 0
) -> list[FluidSimulation]:
    """Return a simulation for each step of a valid plan; `CapabilityError` if unsupported."""
    view, topology = instance.view, instance.topology
    if isinstance(plan, AggregatedArcsPlan) or instance.workload.is_steady:
        raise CapabilityError("the fluid simulation needs subflows with sizes and paths")
    if max(len(step.traffic) for step in view.steps) > MAX_SIMULATED_FLOWS:
        raise CapabilityError(
            f"the fluid simulation supports at most {MAX_SIMULATED_FLOWS:,} flows per step"
        )
    is_sample = uses_ecmp(plan) or getattr(plan, "hashed", False)
    precision = COARSE if is_sample and instance.workload.counts_connections else FINE
    if isinstance(plan, ExplicitPathsPlan):
        return [_on_graph(view, plan, step, precision) for step in range(len(view.steps))]
    assert view.fabric is not None
    if uses_ecmp(plan):
        merge = not instance.workload.counts_connections
        steps = [(each.routes, each.sample(sample, merge=merge)) for each in forwarding(view, plan)]
    else:
        listed = [(Routes(view.fabric, each.flows), each) for each in list_subflows(view, plan)]
        steps = [(routes, each.routed(routes)) for routes, each in listed]
    server_rate = scale_up if np.isfinite(scale_up := scale_up_rate(topology)) else None
    nics = len(topology.host_names()) or 1
    simulations = []
    for routes, subflows in steps:
        flows = routes.flows
        local = np.setdiff1d(np.arange(len(flows)), routes.routed)
        flow, rate = np.append(subflows.flow, local), routes.rate
        links = routes.links(flow, np.append(subflows.route, np.zeros_like(local)))
        # The ports of a striped NIC belong to one GPU.
        gpus = [np.where(host < 0, -1, host % nics) for host in flows.scale_up()]
        for hosts, limit in ((flows.nics, view.fabric.nic_rates), (gpus, server_rate)):
            if limit is None:
                continue
            for host in hosts:
                links = np.vstack([links, np.where(host < 0, 0, len(rate) + host)[flow]])
                rate = np.append(rate, np.full(len(view.fabric.host_leaf), limit))
        simulations.append(
            FluidSimulation(
                flow, np.append(subflows.size, flows.size[local]), links, rate, precision
            )
        )
    return simulations


def simulated_samples(instance: FlowSplitting, plan: FlowPlan) -> range:
    """Return the samples of the hash over which the simulated times of a plan are averaged."""
    if not uses_ecmp(plan):
        return range(1)
    merge = not instance.workload.counts_connections
    subflows = sum(
        len(step.sample(0, merge=merge).flow) for step in forwarding(instance.view, plan)
    )
    return samples_for(subflows, merge=merge)


def samples_for(subflows: int, *, merge: bool = False) -> range:
    """Return as many samples of the hash as the limits on simulated subflows allow."""
    small = min(1 + SMALL_SAMPLE_WORK // (1 + subflows), MAX_SMALL_SAMPLES)
    large = min(1 + HASH_SAMPLE_WORK // (1 + subflows), MAX_HASH_SAMPLES)
    return range(small if merge else max(small, large))


def job_times(instance: FlowSplitting, plan: FlowPlan) -> FloatArray:
    """Return the metric `job_times` of a valid plan, without simulating each job alone too."""
    times = []
    for sample in simulated_samples(instance, plan):
        (simulation,) = step_simulations(instance, plan, sample)
        ends = simulation.ends(np.arange(len(simulation.flow)))
        times.append(_last_ends(instance.view.steps[0].flows.job, ends))
    return np.asarray(np.mean(times, axis=0))


def _last_ends(group: IntArray | None, ends: FloatArray) -> FloatArray:
    """Return the latest of ends[flow] in each group[flow]; without groups, all of them."""
    if group is None:
        return ends
    last = np.zeros(group.max() + 1)
    np.maximum.at(last, group, ends)
    return last


def _on_graph(
    view: View, plan: ExplicitPathsPlan, step: int, precision: Precision
) -> FluidSimulation:
    step_plan, flows = plan_of_step(plan, step), view.steps[step].flows
    assert view.network is not None
    assert isinstance(step_plan, ExplicitPathsPlan)
    local = np.flatnonzero(flows.source == flows.target)
    flow = np.append(step_plan.flow, local)
    hops = np.diff(step_plan.path_start)
    subflow = np.repeat(np.arange(len(hops)), hops)
    links = np.zeros((hops.max(initial=0), len(flow)), dtype=np.int64)
    links[rank_by(subflow), subflow] = step_plan.arcs + 1
    rate = np.append(np.inf, view.network.rate)
    if view.hosts is not None:
        for host in flows.nics:
            links = np.vstack([links, np.where(host < 0, 0, len(rate) + host)[flow]])
            rate = np.append(rate, view.hosts.nic)
    return FluidSimulation(
        flow, np.append(step_plan.size, flows.size[local]), links, rate, precision
    )


def fluid_metrics(instance: FlowSplitting, plan: FlowPlan) -> dict[str, Metric]:
    """Return the simulated times of the plan, its flows and its jobs."""
    samples = [
        _sample_metrics(instance, step_simulations(instance, plan, sample))
        for sample in simulated_samples(instance, plan)
    ]
    rates = {str(each.pop("fluid_rates")) for each in samples}
    means = {
        name: np.array([x[name] for x in samples]).mean(axis=0).tolist() for name in samples[0]
    }
    return means | {"fluid_rates": "batched" if "batched" in rates else "exact"}


def _sample_metrics(
    instance: FlowSplitting, simulations: list[FluidSimulation]
) -> dict[str, Metric]:
    steps = instance.view.steps
    ends = [each.ends(np.arange(len(each.flow))) for each in simulations]
    total = sum(
        step.repeat * max(float(end.max()), step.scale_up_time)
        for step, end in zip(steps, ends, strict=True)
    )
    metrics: dict[str, Metric] = {"fluid_time": total}
    flow_times = _last_ends(steps[0].flows.stripe_of, ends[0])
    if instance.workload.fluid and len(ends) == 1 and len(flow_times) <= FINE.exact_subflows:
        metrics["flow_times"] = flow_times.tolist()
    if (job := steps[0].flows.job) is not None:
        jobs, simulation = range(len(instance.workload.jobs)), simulations[0]
        times = _last_ends(job, ends[0]).tolist()
        alone = [
            float(simulation.ends(np.flatnonzero(job[simulation.flow] == each)).max())
            for each in jobs
        ]
        metrics["job_times"] = times
        metrics["job_slowdowns"] = [
            shared / isolated if isolated else 1.0
            for shared, isolated in zip(times, alone, strict=True)
        ]
    metrics["fluid_rates"] = "exact" if all(each.is_exact for each in simulations) else "batched"
    return metrics
