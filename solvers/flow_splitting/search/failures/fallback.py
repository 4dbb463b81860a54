"""The routing that a deployed plan falls back to when links fail, without planning again.

A switch hashes the traffic whose pinned next hop is down. On a WAN, the ingress rescales a demand
over its surviving paths.
"""

import functools

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.grouping import sum_by
from planner.models.base.readable import counted
from planner.models.flow_splitting.evaluate import evaluate
from planner.models.flow_splitting.evaluation.changes import listed
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import (
    HASHED,
    ExplicitPathsPlan,
    ExplicitPlan,
    FlowPlan,
    pinned_part,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.hashing import all_hashed
from planner.models.flow_splitting.plans.next_hops import targets
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.graph import Graph
from planner.solvers.failover import Failover
from planner.solvers.flow_splitting.common.queue_pairs import usable_counts
from planner.solvers.flow_splitting.common.trees import Paths, concatenate_paths, shortest_trees

RESCALING = "a demand keeps its surviving paths, or else takes a shortest path by OSPF's costs"


def running_plan(instance: FlowSplitting, plan: FlowPlan) -> FlowPlan:
    """Return earlier routes as switches follow them now: pins on failed links fall back to ECMP."""
    if not instance.view.may_hash or (uses_ecmp(plan) and (plan.spine == HASHED).any()):
        return plan
    if uses_ecmp(plan):  # Its links may have been repaired.
        plan = plan.model_copy(update={"queue_pairs": 0})
    if {each.code for each in evaluate(instance, plan).violations} != {"link-absent"}:
        return plan
    routes, (counts, _) = listed(instance, plan), usable_counts(instance)
    return (
        routes.model_copy(update={"queue_pairs": counts[-1]}) if routes.kind == "explicit" else plan
    )


def failover(instance: FlowSplitting, plan: FlowPlan) -> Failover | None:
    """Return the reaction of routes per target on Ethernet, or of a WAN's paths; else `None`."""
    view = instance.view
    if isinstance(plan, ExplicitPathsPlan) and view.hosts is None:
        return Failover(RESCALING, functools.partial(_rescaled, instance, plan))
    if not view.per_target or instance.why_not_hashed(view) is not None:
        return None
    routes = listed(instance, plan)
    if not isinstance(routes, ExplicitPlan) or (routes.spine == HASHED).all():
        return None
    # Routes that pin every flow are deployed without `nccl-env`.
    setting = "NCCL's default of 1 queue pair; the export `nccl-env` sets more"
    if routes.queue_pairs:
        setting = counted(routes.queue_pairs, "queue pair")
    assumption = f"flows whose link is down fall back to ECMP with {setting}"
    return Failover(assumption, functools.partial(_rehashed, view, routes))


def _rehashed(
    intact: View, routes: ExplicitPlan, failed: FlowSplitting
) -> tuple[FlowSplitting, ExplicitPlan]:
    """Look up each flow in the deployed tables; a failed port may have renumbered the flows."""
    if not failed.view.may_hash:
        workload = failed.workload.model_copy(update={"routes": "per_target_or_ecmp"})
        failed = failed.model_copy(update={"workload": workload})
    pinned = _with_busiest_lanes_failed(intact, failed.view, pinned_part(routes))
    return failed, _looked_up(intact, pinned, failed.view, routes.queue_pairs or 1)


def renumbered(earlier: FlowSplitting, plan: FlowPlan, instance: FlowSplitting) -> FlowPlan:
    """Return routes for the stripes that exist after ports have failed or been repaired."""
    if not (instance.view.is_striped and instance.view.per_target and earlier.view.is_striped):
        return plan
    assert earlier.view.fabric is not None
    assert instance.view.fabric is not None
    if earlier.workload != instance.workload or earlier.planes == instance.planes:
        return plan
    routes = listed(earlier, plan)
    if routes.kind != "explicit" or earlier.view.fabric.up.shape != instance.view.fabric.up.shape:
        return plan
    found = _looked_up(earlier.view, pinned_part(routes), instance.view, routes.queue_pairs or 1)
    return found if (found.spine == HASHED).any() else pinned_part(found)


def _looked_up(intact: View, pinned: ExplicitPlan, failed: View, queue_pairs: int) -> ExplicitPlan:
    """Return the route that each flow of `failed` finds in its leaf's table, or else ECMP."""
    plan = all_hashed(failed, queue_pairs)
    entries, first_row = np.unique(_table_entries(intact, pinned), return_index=True)
    wanted = _table_entries(failed, plan)
    has_route = np.isin(wanted, entries)
    row = first_row[np.searchsorted(entries, wanted[has_route])]
    columns = {}
    for name in ("spine", "up_lane", "down_lane"):
        if len(getattr(plan, name)) and len(getattr(pinned, name)):
            columns[name] = getattr(plan, name).copy()
            columns[name][has_route] = getattr(pinned, name)[row]
    return plan.model_copy(update=columns)


def _by_row(plan: ExplicitPlan, values: list[IntArray]) -> IntArray:
    """Return value[row of the plan], from values[step][flow]."""
    first = np.cumsum([0, *map(len, values)])
    return np.asarray(np.concatenate(values)[first[plan.step] + plan.flow])


def _table_entries(view: View, plan: ExplicitPlan) -> IntArray:
    """Return, for each row, a number for its pair of source leaf and target."""
    fabric = view.fabric
    assert fabric is not None
    target = _by_row(plan, [targets(Routes(fabric, step.flows)) for step in view.steps])
    return target * fabric.leaves + _by_row(plan, [step.flows.source for step in view.steps])


def _with_busiest_lanes_failed(intact: View, failed: View, plan: ExplicitPlan) -> ExplicitPlan:
    """Sort the parallel links of each damaged bundle by load, as its last ones are those that fail.

    Otherwise a study would miss the failure of a busy link beside an idle one.
    """
    assert intact.fabric is not None
    assert failed.fabric is not None
    if not len(plan.up_lane):
        return plan
    source = _by_row(plan, [step.flows.source for step in intact.steps])
    target = _by_row(plan, [step.flows.target for step in intact.steps])
    uplink = source, plan.spine, plan.up_lane
    downlink = target, plan.spine, plan.down_lane
    traffic = plan.size * np.array([step.repeat for step in intact.steps])[plan.step]
    load = np.where(intact.fabric.up > 0, 0.0, np.inf)  # Absent links stay last.
    np.add.at(load, uplink, traffic)
    np.add.at(load, downlink, traffic)
    load[failed.fabric.up_total == intact.fabric.up_total] = 0.0
    lane = np.argsort(np.argsort(load, kind="stable"))
    return plan.model_copy(update={"up_lane": lane[uplink], "down_lane": lane[downlink]})


def _rescaled(
    intact: FlowSplitting, plan: ExplicitPathsPlan, failed: FlowSplitting
) -> tuple[FlowSplitting, ExplicitPathsPlan]:
    """Divide each demand among its surviving paths, in their planned proportions."""
    network = failed.view.network
    assert network is not None
    flows = failed.view.steps[0].flows
    working = _written_arcs(failed)
    planned = _written_arcs(intact)[plan.arcs]
    paths = Paths(plan.path_start, np.searchsorted(working, planned))
    broken = paths.owner[~np.isin(planned, working)]
    kept = np.setdiff1d(np.arange(len(paths)), broken)
    flow = plan.flow[kept]
    surviving = sum_by(flow, plan.size[kept], len(flows))
    size = plan.size[kept] * flows.size[flow] / surviving[flow]

    stranded = np.setdiff1d(flows.crosses, flow)
    sources, row = np.unique(flows.source[stranded], return_inverse=True)
    _, trees = shortest_trees(network, sources, 1 / network.rate)
    fallback = trees.paths(row * network.nodes + flows.target[stranded])
    rerouted = concatenate_paths([paths.take(kept), fallback])
    return failed, rerouted.plan(np.append(flow, stranded), np.append(size, flows.size[stranded]))


def _written_arcs(instance: FlowSplitting) -> IntArray:
    """Return the number that each working arc has where nothing has failed."""
    graph = instance.topology
    assert isinstance(graph, Graph)
    of_links = [2 * link + direction for link in graph.working_links() for direction in (0, 1)]
    one_way = [2 * len(graph.links) + arc for arc in graph.working_arcs()]
    return np.array(of_links + one_way, dtype=np.int64)
