"""Closed-form equal splitting by the gcd rule, for flows of one size on equally fast paths.

If all but r flows fit unsplit on s paths, each of those r is split into p equal subflows, which are
assigned round-robin. Perfect balance needs p = s / gcd(r, s) (Addanki et al., arXiv 2407.00550).
With slack, the least p with ceil(r p / s) / p <= residual capacity suffices. The rule is applied
per pair of leaves, or to the matchings of the entire fabric, rather than per host.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows, Step, crosses_fabric
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import cannot_list, is_infeasible, plan_by_step
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import (
    integer_and_residual_capacity,
)
from planner.solvers.flow_splitting.common.subflows import (
    concatenate_by_flow,
    no_subflows,
    on_slots,
)
from planner.solvers.flow_splitting.common.two_tier.leaf_pairs import (
    LeafPairs,
    group_by_pair,
    has_matching_lanes,
    is_matching,
    pair_rates,
)
from planner.solvers.flow_splitting.common.two_tier.uniform_spines import RATE_TOLERANCE
from planner.solvers.flow_splitting.search.symmetric.identical_flows import (
    FIT_FACTOR,
    as_identical_flows,
    decompose,
)


def refuses(instance: FlowSplitting) -> str | None:
    """Return why equal subflows are not known to be optimal here, or `None`."""
    view = instance.view
    if (reason := cannot_list(instance)) is not None or view.fabric is None:
        return reason
    if is_infeasible(instance):
        return None
    if view.splitting == "whole":
        return "it splits flows, and splitting is `whole`"
    for step in view.steps:
        if crosses_fabric(step.traffic) and (reason := _why_unsupported(view.fabric, step)):
            return f"{reason} (step `{step.label}`)"
    return None


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan of proved optimal time in which all subflows of a flow are equal."""
    return plan_by_step(instance, run, _plan_step, refuses(instance))


def min_subflows_per_flow(flows: int, paths: int, capacity: float) -> int:
    """Return the least p such that `flows` flows of p equal subflows each fit on the paths.

    `capacity` is that of one path, in flows: at least flows / paths, and below 1.
    """
    subflows = np.arange(1, paths + 1)
    return int(subflows[-(-flows * subflows // paths) <= capacity * subflows * FIT_FACTOR][0])


def _why_unsupported(fabric: Fabric, step: Step) -> str | None:
    flows = step.flows
    pairs, flow = group_by_pair(flows, fabric.leaves)
    if not is_matching(pairs):
        identical = as_identical_flows(fabric, flows, pairs)
        if isinstance(identical, str):
            return identical
        uniform = identical.uniform.has_one_speed and identical.uniform.has_equal_leaves
        return None if uniform else "the links differ in speed"
    if not has_matching_lanes(fabric, pairs):
        return "parallel links differ at the two ends of a spine"
    size = flows.size[flow]
    if (size != np.repeat(size[pairs.first], pairs.count)).any():
        return "flows of one pair of leaves differ in size"
    rates = pair_rates(fabric, pairs)
    differ = np.abs(rates - rates.max(axis=1, keepdims=True)) > RATE_TOLERANCE * rates
    return "the paths of a pair of leaves differ in speed" if (differ & (rates > 0)).any() else None


def _plan_step(view: View, fabric: Fabric, step: Step) -> Routed:
    if not crosses_fabric(step.traffic):
        return no_subflows()
    flows, nic = step.flows, nic_time(view, step) or 0.0
    pairs, flow = group_by_pair(flows, fabric.leaves)
    if is_matching(pairs):
        return _route_disjoint_pairs(fabric, flows, pairs, flow, nic)
    identical = as_identical_flows(fabric, flows, pairs)
    if isinstance(identical, str):
        raise CapabilityError(identical)
    time = max(nic, identical.degree * identical.size / float(identical.uniform.rate.sum()))
    matchings = decompose(identical, time)
    slot = identical.uniform.slot
    size = identical.size
    unsplit = on_slots(
        fabric, flow[matchings.unsplit], slot[matchings.slot], np.full(len(matchings.unsplit), size)
    )
    subflows = 1
    if matchings.colours:
        subflows = min_subflows_per_flow(matchings.colours, len(slot), float(matchings.capacity[0]))
    # The subflows of a matching take consecutive slots, so no flow uses a path twice.
    position = (matchings.colour[:, None] * subflows + np.arange(subflows)) % len(slot)
    split_size = np.full(position.size, size / subflows)
    split = on_slots(
        fabric, np.repeat(flow[matchings.split], subflows), slot[position.ravel()], split_size
    )
    return concatenate_by_flow([unsplit, split])


def _route_disjoint_pairs(
    fabric: Fabric, flows: Flows, pairs: LeafPairs, flow: IntArray, nic: float
) -> Routed:
    """Apply the rule to each pair of leaves separately; the pairs share no link."""
    rates, size = pair_rates(fabric, pairs), flows.size[flow[pairs.first]]
    paths, rate = (rates > 0).sum(axis=1), rates.max(axis=1)
    time = max(nic, float((pairs.count * size / (rate * paths)).max()))
    split = np.zeros(len(pairs), dtype=np.int64)
    subflows = np.ones(len(pairs), dtype=np.int64)
    for pair, links in enumerate(paths.tolist()):
        capacity = np.full(links, time * rate[pair] / size[pair])
        fit, rest = integer_and_residual_capacity(int(pairs.count[pair]), capacity)
        split[pair] = max(0, pairs.count[pair] - fit.sum())
        if split[pair]:
            subflows[pair] = min_subflows_per_flow(int(split[pair]), links, float(rest[0]))
    # Number the subflows of a pair: unsplit flows first, then the subflows of the others.
    of_pair = np.repeat(np.arange(len(pairs)), pairs.count)
    rank = np.arange(len(flow)) - pairs.first[of_pair]
    unsplit = (pairs.count - split)[of_pair]
    pieces = np.where(rank < unsplit, 1, subflows[of_pair])
    item = np.repeat(np.arange(len(flow)), pieces)
    first = np.where(rank < unsplit, rank, unsplit + (rank - unsplit) * subflows[of_pair])
    position = first[item] + np.arange(len(item)) - np.repeat(np.cumsum(pieces) - pieces, pieces)
    # The paths of a pair in order: its slots with both links up come first.
    order = np.argsort(rates <= 0, axis=1, kind="stable")
    slot = order[of_pair[item], position % paths[of_pair[item]]]
    return on_slots(fabric, flow[item], slot, (flows.size[flow] / pieces)[item])
