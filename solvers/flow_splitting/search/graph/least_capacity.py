"""Capacity expansion: the routing of splittable demands that needs the least added capacity.

    minimise    sum over links of added capacity
    subject to  load <= rate + added capacity of its link        (each arc)

Many solutions tie. To upgrade few links, the LP is solved again with a small surcharge on the links
that got little (iteratively reweighted L1 minimisation).

Both arcs of a link get its added capacity. Arrays by arc hold it at the first arc, the *owner*.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.evaluation.warnings import overloads, rate_fields
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import arc_loads
from planner.models.topologies.fabrics.graph import Graph
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.graph.demand import commodities_on_trees, demand_of
from planner.solvers.flow_splitting.search.graph.min_cost_flow import (
    COST_GAP,
    EXCESS_COST,
    ArcCosts,
    cheaper_flows,
)
from planner.solvers.flow_splitting.search.graph.paths_plan import master_plan, plan_paths

HOP_COST = 1e-6 * EXCESS_COST
"""The cost of traffic on an arc, which keeps paths short but never outweighs added capacity."""
MAX_SURCHARGE = 0.1
REWEIGHTINGS = 2


class _Expansion(NamedTuple):
    """A routing, and the capacity[arc] that must be added for it."""

    plan: ExplicitPathsPlan
    added: FloatArray

    @property
    def upgraded_links(self) -> int:
        return int(np.count_nonzero(self.added))


def least_capacity_plan(instance: FlowSplitting, plan: ExplicitPathsPlan) -> ExplicitPathsPlan:
    """Return the routing that needs the least added capacity, starting from any `plan`."""
    costs = _capacity_costs(instance)
    best = _cheapest_expansion(instance, plan, costs)
    max_total = best.added.sum() * (1 + COST_GAP)

    for _ in range(REWEIGHTINGS):
        if best.upgraded_links <= 1:
            break

        surcharge = MAX_SURCHARGE * (1 - np.sqrt(best.added / best.added.max()))
        reweighted = costs._replace(slope=costs.slope * (1 + surcharge))
        candidate = _cheapest_expansion(instance, best.plan, reweighted)
        if candidate.added.sum() > max_total or candidate.upgraded_links >= best.upgraded_links:
            break
        best = candidate
    return best.plan


def _capacity_costs(instance: FlowSplitting) -> ArcCosts:
    """Return costs under which traffic is nearly free up to an arc's rate, and costly above it."""
    network = instance.view.network
    assert network is not None
    assert isinstance(instance.topology, Graph)

    # The arcs of a link take their rate from the same input field.
    field_of_arc = rate_fields(instance.topology)
    _, first_arc, link_of_arc = np.unique(field_of_arc, return_index=True, return_inverse=True)

    total_demand = instance.view.steps[0].between_nodes.size.sum()
    max_utilisation = total_demand / network.rate.min()  # No routing exceeds this.
    return ArcCosts(
        unit=np.full(len(network.rate), HOP_COST),
        rate=network.rate,
        level=np.array([1.0, max_utilisation]),
        slope=np.array([[EXCESS_COST]]),  # The cost between these two levels, on every arc.
        owner=first_arc[link_of_arc],
        is_excess_the_aim=True,
    )


def _cheapest_expansion(
    instance: FlowSplitting, plan: ExplicitPathsPlan, costs: ArcCosts
) -> _Expansion:
    """Solve the LP by column generation, starting from the paths of `plan`."""
    network = instance.view.network
    assert network is not None

    flows = instance.view.steps[0].between_nodes
    demand = demand_of(network, flows)
    _, shortest_path_trees = demand.trees(costs.unit)
    commodities = commodities_on_trees(demand, flows, shortest_path_trees)

    # Each round improves on the one before, so the last plan is the cheapest.
    initial_paths = plan_paths(commodities, plan)
    for master in cheaper_flows(commodities, initial_paths, costs, utilisation=1.0, run=Run()):
        plan = master_plan(master)

    added = np.zeros(len(network.rate))
    for link in overloads(instance, arc_loads(network, plan)):
        added[costs.owner[link.arc]] = link.load - link.rate
    return _Expansion(plan, added)
