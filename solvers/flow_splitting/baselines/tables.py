"""Static routing: every flow takes the path that the fabric's own forwarding tables give.

The tables are imported from the switches, as `topology.forwarding`. `table_paths` follows them over
the cabling, the physical switches and links, and gives each path as a row of links padded with -1.
This file converts those paths into a plan for the instance's kind of topology: either a *fabric*
(`view.fabric`, a leaf-spine or fat-tree) or a *graph* (`view.network`). The other field is `None`.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import FlowPlan
from planner.models.flow_splitting.plans.graph_plans import join_steps
from planner.models.topologies.fabrics.arrays import Fabric
from planner.models.topologies.fabrics.cabling import Cabling, compile_cabling
from planner.models.topologies.fabrics.table_paths import table_paths
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.baselines.hop_by_hop import path_loads, paths_plan
from planner.solvers.flow_splitting.common.answer import (
    answer_for,
    completion_time,
    is_listable,
    simple_proofs,
    unreachable_answer,
)
from planner.solvers.flow_splitting.common.subflows import explicit_plan


class _Traced(NamedTuple):
    plan: FlowPlan
    cabling: Cabling
    load: FloatArray
    """Load[step, link of the cabling]."""

    def link_times(self, rate: FloatArray) -> list[float]:
        """Return the time of the busiest link in each step, given rate[link]."""
        return [float(time) for time in (self.load / rate).max(axis=1, initial=0.0)]


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the tables do not route this workload, or `None`."""
    outcome = _plan_or_refusal(instance)
    return outcome if isinstance(outcome, str) else None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the plan that the tables give, unless some flow has no path in the topology at all."""
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable

    outcome = _plan_or_refusal(instance)
    if isinstance(outcome, str):
        raise CapabilityError(outcome)

    objective = completion_time(instance.view, outcome.link_times(outcome.cabling.rate))
    return answer_for(instance, outcome.plan, simple_proofs(instance.view), objective=objective)


def at_median_rate(instance: FlowSplitting) -> tuple[list[str], float, float] | None:
    """Return the slow links that delay the tables, and the time before and after their repair.

    A repair raises a link to the median rate. Returns `None` if the tables do not apply.
    """
    view = instance.view
    traced = _plan_or_refusal(instance)
    if isinstance(traced, str) or not traced.load.any():
        return None

    cabling = traced.cabling
    median = np.quantile(cabling.rate, 0.5, method="higher")
    repaired_times = traced.link_times(np.maximum(cabling.rate, median))

    # A slow link needs no repair if it already finishes within each shortened step.
    step_times = np.maximum(repaired_times, [nic_time(view, step) or 0.0 for step in view.steps])
    is_late = traced.load / cabling.rate > step_times[:, None] * (1 + COMBINATORIAL)
    names = []
    for link in np.flatnonzero(is_late.any(axis=0)):
        ends = sorted(cabling.switches[int(end[link])] for end in (cabling.tail, cabling.head))
        names.append(f"{' - '.join(ends)} (now at {100 * cabling.rate[link] / median:.3g} %)")

    before = completion_time(view, traced.link_times(cabling.rate))
    return list(dict.fromkeys(names)), before, completion_time(view, repaired_times)


@cached_per_view
def _plan_or_refusal(instance: FlowSplitting) -> _Traced | str:
    """Return the plan and its loads, or why there is no plan."""
    try:
        return _trace_flows(instance)
    except CapabilityError as error:
        return str(error).rstrip(".")


def _trace_flows(instance: FlowSplitting) -> _Traced:
    """Trace every flow through the tables; raises `CapabilityError` if they do not apply."""
    view = instance.view
    forwarding = instance.topology.forwarding
    if forwarding is None:
        raise CapabilityError("the topology has no `forwarding` tables")
    for step in view.steps:
        if not is_listable(step):
            raise CapabilityError(f"step `{step.label}` has too many flows to list")
        if (step.flows.target_host < 0).any():
            raise CapabilityError("forwarding tables lead to hosts, and some flows end at a switch")
    if view.is_steady:
        raise CapabilityError("it needs sizes, and these demands are rates")

    # Find the switch of the cabling for each leaf or node. On a fabric, leaf i is switch i. On a
    # graph, arc k is link k of the cabling, so the node at which the arc starts (its `tail`) is the
    # switch at which that link starts.
    cabling = compile_cabling(instance.topology)
    switch = np.arange(len(cabling.switches))
    if view.network is not None:
        switch = np.full(view.network.nodes, -1)
        switch[view.network.tail] = cabling.tail

    graph_steps = []
    fabric_steps = []
    load = np.zeros((len(view.steps), len(cabling.rate)))
    for index, step in enumerate(view.steps):
        flows = step.flows
        # Only the flows that leave their leaf or node need a path.
        source, _, size = flows.crossing
        paths = table_paths(
            cabling, forwarding, switch[source], flows.target_host[flows.crossing_ids]
        )
        load[index] = path_loads(paths, size, len(cabling.rate))
        if view.fabric is None:
            graph_steps.append(paths_plan(flows.crossing_ids, size, paths))
        else:
            fabric_steps.append(_as_routes(view.fabric, cabling, flows, paths))

    if view.fabric is None:
        return _Traced(join_steps(graph_steps), cabling, load)
    return _Traced(explicit_plan(view.fabric, fabric_steps), cabling, load)


def _as_routes(fabric: Fabric, cabling: Cabling, flows: Flows, paths: IntArray) -> Routed:
    """Return paths[flow that leaves its leaf, hop] as the routes of a leaf-spine or fat-tree."""
    source, target, size = flows.crossing
    if not len(source):
        return Routed(flows.crossing_ids, flows.crossing_ids, size)  # All three are empty.

    # An up-down path has two links within a pod, and four through the core.
    hops = (paths >= 0).sum(axis=1)
    changes_pod = fabric.pod(source) != fabric.pod(target)
    detours = np.flatnonzero(hops != np.where(changes_pod, 4, 2))
    if len(detours):
        path = detours[0]
        raise CapabilityError(
            f"the forwarding tables take a detour from `{cabling.switches[source[path]]}` to "
            f"`{cabling.hosts[flows.target_host[flows.crossing_ids[path]]]}`, which a plan for "
            "this kind of topology cannot express; describe the fabric as a `graph`"
        )

    # Switches are numbered leaves first, then spines pod by pod, then cores spine by spine. A route
    # names its spine within the pod, and its core among those of that spine. `head` is the switch
    # at which a link ends, and `lane` is the link's position among parallel ones.
    uplink = paths[:, 0]
    downlink = paths[np.arange(len(paths)), hops - 1]
    spine = (cabling.head[uplink] - fabric.leaves) % fabric.spines
    routes = Routes(fabric)
    core = np.zeros_like(spine)
    if changes_pod.any():
        assert fabric.core is not None
        core_up, core_down = paths[changes_pod, 1], paths[changes_pod, 2]
        first_core = fabric.leaves + len(fabric.core) * fabric.spines
        switch = (cabling.head[core_up] - first_core) % fabric.core_switches
        core[changes_pod] = routes.core_number(
            switch, cabling.lane[core_up], cabling.lane[core_down]
        )

    route = routes.number(cabling.lane[uplink], spine, core, cabling.lane[downlink])
    return Routed(flows.crossing_ids, route, size)
