"""Sets up the fluid simulation of one step: the links of every subflow, and their rates.

Paths are stored as links[hop, subflow], where a hop is a position on the path. Link 0 pads short
paths, and has an infinite rate. The arrays `flow` and `size` give the flow and the bytes of each
subflow.

A plan gives the hops within the network. The NICs (hosts) at both ends are added as further hops,
and so are, on a fabric or with jobs, the scale-up links within a server (NVLink).
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.evaluation.simulation.event_loop import (
    FluidSimulation,
    Precision,
)
from planner.models.flow_splitting.input.ranks import scale_up_rates
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows, Step
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import plan_of_step
from planner.models.flow_splitting.view import View


def simulation_on_fabric(
    instance: FlowSplitting, routes: Routes, subflows: Routed, precision: Precision
) -> FluidSimulation:
    """Return the simulation of one step on a Clos fabric.

    `routes` numbers the links and the routes of the step. Its `flows_to_route` lists the flows that
    use a fabric link, and `subflows` has the plan's flow, route and size of each of their subflows.
    """
    fabric, flows = routes.fabric, routes.flows

    # Flows that use no fabric link are not in the plan, but they still load their hosts. They are
    # given the route 0, on which a flow within one leaf has only padding links.
    local = np.flatnonzero(np.bincount(routes.flows_to_route, minlength=len(flows)) == 0)
    flow = np.append(subflows.flow, local)
    size = np.append(subflows.size, flows.size[local])
    links = list(routes.links(flow, np.append(subflows.route, np.zeros_like(local))))
    rate = routes.rate

    host_count = len(fabric.host_leaf)
    if fabric.nic_rates is not None:
        nic_rates = np.full(host_count, fabric.nic_rates)
        for host in flows.nics:
            links, rate = _with_host_hop(links, rate, host[flow], nic_rates)

    links, rate = _with_scale_up_hops(instance, flows, flow, links, rate)
    return FluidSimulation(flow, size, np.array(links), rate, precision)


def simulation_on_graph(
    instance: FlowSplitting, plan: ExplicitPathsPlan, step: int, precision: Precision
) -> FluidSimulation:
    """Return the simulation of one step on a graph."""
    view = instance.view
    step_plan = plan_of_step(plan, step)
    flows = view.steps[step].flows
    assert view.network is not None
    assert isinstance(step_plan, ExplicitPathsPlan)

    # Flows within one switch are not in the plan, but they still load their NICs.
    local = np.flatnonzero(flows.source == flows.target)
    flow = np.append(step_plan.flow, local)
    size = np.append(step_plan.size, flows.size[local])

    # `arcs` has all paths in one array, and `path_start` their boundaries. Spread them over
    # links[hop, subflow]; arc a is link a + 1, as 0 is padding.
    hops = np.diff(step_plan.path_start)
    subflow = np.repeat(np.arange(len(hops)), hops)
    arcs = np.zeros((hops.max(initial=0), len(flow)), dtype=np.int64)
    position_on_path = rank_by(subflow)  # For [0, 0, 0, 1, 1], this is [0, 1, 2, 0, 1].
    arcs[position_on_path, subflow] = step_plan.arcs + 1
    links = list(arcs)
    rate = np.append(np.inf, view.network.rate)

    if view.hosts is not None:
        for host in flows.nics:
            links, rate = _with_host_hop(links, rate, host[flow], view.hosts.nic)
        if flows.job is not None:  # A job's phase may consist of flows within servers.
            links, rate = _with_scale_up_hops(instance, flows, flow, links, rate)
    stacked = np.array(links, dtype=np.int64).reshape(len(links), len(flow))
    return FluidSimulation(flow, size, stacked, rate, precision)


def add_phases(simulation: FluidSimulation, view: View, step: Step) -> None:
    """Make the simulation of concurrent jobs run the phases of each job in order."""
    flows = step.flows
    assert flows.job is not None
    assert flows.phase is not None
    simulation.job = flows.job[simulation.flow]
    simulation.phase = flows.phase[simulation.flow]

    # A flow that also passes along the GPUs of its server cannot outrun them. Where that may limit
    # it more than a NIC does, it gets a link of its own.
    chain_time = np.array([phase.chain_time for phase in step.phases])[flows.phase]
    fastest_nic = np.inf if view.nic_rates is None else view.nic_rates.max()
    is_limited = chain_time > flows.size / fastest_nic
    if is_limited.any():
        own_link = np.where(is_limited, np.cumsum(is_limited) - 1, -1)
        chain_rate = flows.size[is_limited] / chain_time[is_limited]
        links, simulation.rate = _with_host_hop(
            list(simulation.links), simulation.rate, own_link[simulation.flow], chain_rate
        )
        simulation.links = np.array(links)


def _with_scale_up_hops(
    instance: FlowSplitting, flows: Flows, flow: IntArray, links: list[IntArray], rate: FloatArray
) -> tuple[list[IntArray], FloatArray]:
    """Return `links` and `rate` with the hops within servers, given flow[subflow]."""
    server_rates = scale_up_rates(instance.workload, instance.topology)
    if not np.isfinite(server_rates).any():
        return links, rate

    # These are the two hosts between which a flow moves within a server, or -1.
    for host in flows.scale_up():
        # A fabric of several parallel planes may model port p of NIC n as a host of its own,
        # numbered p * NICs + n. All these ports share the scale-up link of GPU n.
        gpu = np.where(host < 0, -1, host % len(server_rates))
        links, rate = _with_host_hop(links, rate, gpu[flow], server_rates)
    return links, rate


def _with_host_hop(
    links: list[IntArray], rate: FloatArray, host: IntArray, host_rate: FloatArray
) -> tuple[list[IntArray], FloatArray]:
    """Return `links` and `rate` with one more hop, over a new link for every host.

    Each subflow uses the link of host[subflow], or none where that is -1.
    """
    hop = np.where(host < 0, 0, len(rate) + host)
    return [*links, hop], np.append(rate, host_rate)
