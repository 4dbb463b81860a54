"""Flow completion times by event-driven fluid simulation under max-min fair sharing.

All subflows of a step start together and share links and NICs. Their rates come from progressive
filling (Bertsekas and Gallager, Data Networks, 6.5.2), and are recomputed whenever a subflow
completes. Large steps approximate this by processing completions in batches.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Metric
from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import (
    AggregatedArcsPlan,
    ExplicitPathsPlan,
    FlowPlan,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.graph_plans import plan_of_step
from planner.models.flow_splitting.plans.hashing import forwarding
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.routes import Routes
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.servers import scale_up_rate

MAX_EXACT_SUBFLOWS = 1_000
"""Subflows up to which rates are recomputed at every completion."""
BATCH_SHARE = 0.03
"""Share of the active subflows that may complete in one batch."""
MAX_DELAY = 0.05
"""Relative time by which a batch may outlast its first significant completion."""
MAX_STRETCH = 1.5
"""A batch ends by this multiple of the time of its first completion of any kind."""
SIGNIFICANCE = 6
"""Among many subflows, completions are significant if they free over 1 / this of a link."""
MIN_BANDED_SUBFLOWS = 4_000
"""Active subflows from which `_banded_rates` and `SIGNIFICANCE` apply."""
BAND = 1.02
"""Links whose fair shares are within this factor are saturated together."""
MAX_SIMULATED_FLOWS = 300_000
"""Flows of the largest step that is simulated."""
MAX_HASH_SAMPLES, HASH_SAMPLE_WORK = 32, 4_000
"""Most samples of ECMP that are simulated, and the subflows of all of them together."""
TIE = 1 + 1e-9
SHARE_TIE = 1 + 1e-12


class FluidSimulation:
    """One step: flow[subflow], size[subflow], links[hop, subflow] and rate[link].

    Link 0 has infinite rate and pads short paths. NICs and intra-server links count as links.
    """

    def __init__(self, flow: IntArray, size: FloatArray, links: IntArray, rate: FloatArray) -> None:
        self.flow, self.size, self.links, self.rate = flow, size, links, rate
        self.is_exact = True
        """Whether rates have been recomputed at every completion so far."""

    def ends(self, active: IntArray) -> FloatArray:
        """Return completion time[flow] if only the `active` subflows are sent; 0 without links."""
        active = active[self.links[:, active].any(axis=0)]
        used, links = np.unique(self.links[:, active], return_inverse=True)
        links = links.reshape(len(self.links), -1)
        remaining, rate = self.size[active], self.rate[used]
        end, now = np.zeros(self.flow.max() + 1), 0.0
        batch = BATCH_SHARE if len(active) > MAX_EXACT_SUBFLOWS else 0.0
        while len(active):
            # Regular traffic has few different shares, and is simulated exactly at any size.
            is_banded = not self.is_exact and len(active) >= MIN_BANDED_SUBFLOWS
            fill = _banded_rates if is_banded else fair_rates
            speed = fill(links, rate)
            due = now + remaining / speed
            first, count = float(due.min()), int(batch * len(active))
            batch_end = float(np.partition(due, count)[count])
            soon = np.flatnonzero(due < batch_end)
            freed = np.bincount(links[:, soon].ravel(), np.tile(speed[soon], len(links)), len(rate))
            frees_much = (SIGNIFICANCE * freed > rate)[links[:, soon]].any(axis=0)
            significant = soon[frees_much | (len(active) < MIN_BANDED_SUBFLOWS)]
            first_significant = float(due[significant].min(initial=batch_end))
            batch_end = min(batch_end, MAX_STRETCH * first, first_significant * (1 + MAX_DELAY))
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


def _banded_rates(links: IntArray, rate: FloatArray) -> FloatArray:
    """Approximate `fair_rates`: each round saturates all links within `BAND` of the least share."""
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
        full = np.flatnonzero(fair_share <= least * BAND)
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
    if isinstance(plan, ExplicitPathsPlan):
        return [_on_graph(view, plan, step) for step in range(len(view.steps))]
    assert view.fabric is not None
    if uses_ecmp(plan):
        steps = [(each.routes, each.sample(sample)) for each in forwarding(view, plan)]
    else:
        listed = [(Routes(view.fabric, each.flows), each) for each in list_subflows(view, plan)]
        steps = [(routes, each.routed(routes)) for routes, each in listed]
    server_rate = scale_up if np.isfinite(scale_up := scale_up_rate(topology)) else None
    simulations = []
    for routes, subflows in steps:
        flows = routes.flows
        local = np.setdiff1d(np.arange(len(flows)), routes.routed)
        flow, rate = np.append(subflows.flow, local), routes.rate
        links = routes.links(flow, np.append(subflows.route, np.zeros_like(local)))
        for hosts, limit in ((flows.nics, view.fabric.nic_rates), (flows.scale_up(), server_rate)):
            for host in hosts if limit is not None else ():
                links = np.vstack([links, np.where(host < 0, 0, len(rate) + host)[flow]])
                rate = np.append(rate, np.full(len(view.fabric.host_leaf), limit))
        simulations.append(
            FluidSimulation(flow, np.append(subflows.size, flows.size[local]), links, rate)
        )
    return simulations


def simulated_samples(view: View, plan: FlowPlan) -> range:
    """Return the samples of the hash over which the simulated times of a plan are averaged."""
    if not uses_ecmp(plan):
        return range(1)
    subflows = sum(len(step.sample(0).flow) for step in forwarding(view, plan))
    return range(min(1 + HASH_SAMPLE_WORK // (1 + subflows), MAX_HASH_SAMPLES))


def _on_graph(view: View, plan: ExplicitPathsPlan, step: int) -> FluidSimulation:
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
    return FluidSimulation(flow, np.append(step_plan.size, flows.size[local]), links, rate)


def fluid_metrics(instance: FlowSplitting, plan: FlowPlan) -> dict[str, Metric]:
    """Return the simulated times of the plan, its flows and its jobs."""
    samples = [
        _sample_metrics(instance, step_simulations(instance, plan, sample))
        for sample in simulated_samples(instance.view, plan)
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
    if instance.workload.fluid and len(ends) == 1 and len(ends[0]) <= MAX_EXACT_SUBFLOWS:
        metrics["flow_times"] = ends[0].tolist()
    if (job := steps[0].flows.job) is not None:
        jobs, simulation = range(len(instance.workload.jobs)), simulations[0]
        times = [float(ends[0][job == each].max()) for each in jobs]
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
