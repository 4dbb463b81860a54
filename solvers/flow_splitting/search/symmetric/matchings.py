"""Flows of one size on uniform spines, routed optimally by edge colouring (de Werra 1971).

Spines are uniform if all leaves see the same link rates to them. The flows are the edges of a
bipartite graph between sending and receiving leaves, and each colour of an edge colouring is a
matching: it loads every leaf with at most one flow.

As many flows as fit in the optimal time stay unsplit. The others form matchings, which are split
over the remaining capacity by McNaughton's wrap-around rule (1959). A slot is a spine with one of
its parallel links.

Each step is planned on its own.
"""

import numpy as np

from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Step, crosses_fabric
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import cannot_list, is_infeasible, plan_by_step
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import split_unit_flows
from planner.solvers.flow_splitting.common.subflows import (
    concatenate_by_flow,
    no_subflows,
    on_slots,
)
from planner.solvers.flow_splitting.common.two_tier.leaf_pairs import count_pairs, group_by_pair
from planner.solvers.flow_splitting.search.symmetric.identical_flows import (
    CAPACITY_SLACK,
    IdenticalFlows,
    as_identical_flows,
    decompose,
)


@cached_per_view
def refuses(instance: FlowSplitting) -> str | None:
    """Return why the construction is not known to be optimal here, or `None`."""
    view = instance.view
    reason = cannot_list(instance)  # Why the flows cannot be listed as flows between leaves.

    # If a flow has no path, the answer is the proof of that, so the steps need no check.
    if reason is not None or view.fabric is None or is_infeasible(instance):
        return reason

    for step in view.steps:
        if reason := why_unsupported(view, view.fabric, step):
            return f"{reason} (step `{step.label}`); use `routing`"
    return None


def why_unsupported(view: View, fabric: Fabric, step: Step) -> str | None:
    """Return why a step has no closed form, or `None`."""
    if not crosses_fabric(step.traffic):
        return None

    flows = as_identical_flows(fabric, step.traffic, count_pairs(step.traffic, fabric.leaves))
    if isinstance(flows, str):  # The reason why the flows or the spines are not uniform.
        return flows
    if not flows.uniform.has_equal_leaves:
        return "the leaves differ in speed"

    # The wrap-around rule makes subflows of different sizes. It is needed if the best time without
    # splits exceeds the optimum by more than rounding error.
    needs_splits = flows.unsplit_time() > _optimal_time(view, step, flows) * CAPACITY_SLACK
    if needs_splits and view.splitting == "equal":
        return "some flows need equal splits"
    return None


def _optimal_time(view: View, step: Step, flows: IdenticalFlows) -> float:
    """Return the optimal time of a step; nothing is gained by finishing before the NICs."""
    link_time = flows.unsplit_time() if view.splitting == "whole" else flows.splittable_time()
    busiest_nic_time = nic_time(view, step) or 0.0  # `None` if the NICs' rates are not given.
    return max(link_time, busiest_nic_time)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan of proved optimal time, with the fewest split flows."""
    return plan_by_step(instance, run, plan_step, refuses(instance))


def plan_step(view: View, fabric: Fabric, step: Step) -> Routed:
    """Return subflows that finish a supported step in the least possible time."""
    if not crosses_fabric(step.traffic):
        return no_subflows()

    # `flow` holds the flow numbers sorted by leaf pair, and `slots` lists the working slots.
    # `matchings` refers to flows and slots by their positions in these two arrays.
    pairs, flow = group_by_pair(step.flows, fabric.leaves)
    identical = as_identical_flows(fabric, step.flows, pairs)
    assert isinstance(identical, IdenticalFlows)
    slots = identical.uniform.slot
    matchings = decompose(identical, _optimal_time(view, step, identical))

    # The flows `matchings.unsplit` already have a slot each, in `matchings.slot`.
    unsplit_size = np.full(len(matchings.unsplit), identical.size)
    unsplit = on_slots(fabric, flow[matchings.unsplit], slots[matchings.slot], unsplit_size)
    if not matchings.colours:  # No flow has to be split.
        return concatenate_by_flow([unsplit])

    # The other flows, `matchings.split`, form `colours` matchings. A matching has at most one flow
    # at each leaf, so it is packed like a single flow of size 1 into the capacity that each slot
    # has left. A piece is the share of one matching (colour) on one slot.
    piece_colour, piece_slot, piece_share = split_unit_flows(matchings.colours, matchings.capacity)

    # Each split flow gets one subflow for every piece of its colour.
    has_same_colour = matchings.colour[:, None] == piece_colour  # [split flow, piece]
    position, piece = np.nonzero(has_same_colour)
    split_flow = flow[matchings.split[position]]
    split = on_slots(
        fabric, split_flow, slots[piece_slot[piece]], piece_share[piece] * identical.size
    )
    return concatenate_by_flow([unsplit, split])
