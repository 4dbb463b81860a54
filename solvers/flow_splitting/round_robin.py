"""Whole flows dealt round robin: a plan at once, for any number of flows.

The flows of a pair of leaves take the paths of the pair in turn. Pairs begin at different paths,
those from leaf i to leaf j at the (i + j)-th, so that what is left over of each round is spread
over the links of both leaves as well. Where no flow may be cut and there are not too many, a short
local search follows. Where flows may be cut, those that would keep a link busy for
long are cut into equal parts on as many paths of their pair. Where they may be cut at will, all are
also shared out by halving the spines (see `slice_pairs`), if that is soon done and better.
"""

from collections.abc import Sequence

import numpy as np

from planner.models.base.grouping import rank_by
from planner.models.base.rounding import COMBINATORIAL, agrees
from planner.models.flow_splitting.certificate import StepProof
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.timing import nic_time
from planner.models.flow_splitting.traffic import Flows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.answer import (
    cannot_list,
    certificate_for,
    completion_time,
    is_infeasible,
    simple_proofs,
)
from planner.solvers.flow_splitting.explicit import (
    StepParts,
    busiest_time,
    explicit_plan,
    listed,
    on_slots,
)
from planner.solvers.flow_splitting.uplinks import find_uplinks

LONG = 0.01
"""Share of the bound for which a flow may keep a link busy by itself and still be dealt whole."""
CUTS = 2_000_000
"""Cuts at most."""
SLICED = 100_000
"""Flows up to which spines are halved in haste as well, where flows may be cut at will."""
PLACED = 500_000
"""Flows times slots up to which whole flows are placed longest first, and moved, in haste."""
LATE = 1e-3
"""Relative distance from the bound from which on that is worth trying."""


def opening(instance: FlowSplitting, run: Run) -> Answer | None:
    """Report the plan in which flows are dealt, with the simple bound.

    It is returned where nothing can be better: they meet, and no flow is cut, so that there are as
    few parts as can be.

    Only the bound where flows cannot be listed, and nothing where some have no path.
    """
    view, fabric = instance.view, instance.view.fabric
    if view.pins is not None:
        # Dealing would break them. That module imports this one.
        from planner.solvers.flow_splitting.routed import search as routing

        routing.opening(instance, run)
        return None
    if fabric is None or cannot_list(instance) is not None or is_infeasible(instance):
        bound_alone(instance, run)
        return None
    proofs, steps = simple_proofs(view), [listed(step) for step in view.steps]
    parts = [
        deal(fabric, flows)
        if view.splitting == "whole"
        else _deal_and_cut(fabric, flows, proof.value)
        for flows, proof in zip(steps, proofs, strict=True)
    ]
    thetas = [busiest_time(fabric, *step) for step in zip(steps, parts, strict=True)]
    if view.splitting == "free":
        _slice_late_steps(view, proofs, parts, thetas, run)
    elif view.splitting == "whole":
        _improve_late_steps(fabric, steps, proofs, parts, thetas, run)
    objective, certificate = completion_time(view, thetas), certificate_for(view, proofs)
    answer = Answer(
        plan=explicit_plan(fabric, parts),
        objective=objective,
        certificate=certificate,
        notes=(
            "This is the initial plan: flows are assigned round-robin with little or no search.",
        ),
    )
    run.report("first plan", answer=answer, bound=certificate.value)
    is_whole = all(
        len(part) == len(flows.crosses) for part, flows in zip(parts, steps, strict=True)
    )
    return answer if is_whole and agrees(objective, certificate.value) else None


def _slice_late_steps(
    view: View,
    proofs: Sequence[StepProof],
    parts: list[StepParts],
    thetas: list[float],
    run: Run,
) -> None:
    """Replace parts that are late by those of halving the spines in haste, if these are better.

    Only where that takes some tenths of a second.
    """
    from planner.solvers.flow_splitting.linear.goal_to_parts import Server

    for number, (step, proof) in enumerate(zip(view.steps, proofs, strict=True)):
        is_late = thetas[number] > max(proof.value, nic_time(view, step) or 0.0) * (1 + LATE)
        if not is_late or len(step.traffic) > SLICED:
            continue
        served = Server(view, step, is_listed=True).in_haste(proof.value, run)
        if served.parts is not None and served.theta < thetas[number]:
            parts[number], thetas[number] = served.parts, served.theta


def _improve_late_steps(
    fabric: Fabric,
    steps: Sequence[Flows],
    proofs: Sequence[StepProof],
    parts: list[StepParts],
    thetas: list[float],
    run: Run,
) -> None:
    """Replace whole flows that are late by those of a short local search.

    Only where that takes some tenths of a second.
    """
    from planner.solvers.flow_splitting.search.local_search import in_haste

    if sum(map(len, steps)) * fabric.spines * fabric.lanes > PLACED:
        return
    late = [
        number
        for number, proof in enumerate(proofs)
        if thetas[number] > proof.value * (1 + COMBINATORIAL)
    ]
    for number in late:
        flows = steps[number]
        parts[number] = in_haste(
            fabric, flows, parts[number], proofs[number].value, run, 1 / len(late)
        )
        thetas[number] = busiest_time(fabric, flows, parts[number])


def bound_alone(instance: FlowSplitting, run: Run) -> None:
    """Report the simple bound without a plan: methods that follow a rule have no other plan."""
    if not is_infeasible(instance):
        certificate = certificate_for(instance.view, simple_proofs(instance.view))
        run.report("bound", answer=Answer(certificate=certificate), bound=certificate.value)


def _deal_and_cut(fabric: Fabric, flows: Flows, bound: float) -> StepParts:
    """Deal flows cut into equal parts, as many as it takes for no part to be long.

    A part is long if by itself it takes a link of the fastest kind for `LONG` of the bound, or for
    longer where there would be too many parts. No flow has more parts than paths.
    """
    flow, size = flows.crosses, flows.size[flows.crosses]
    source, target = flows.source[flow], flows.target[flow]
    longest = max(LONG * bound * float(fabric.up.max()), float(size.sum()) / CUTS)
    uplinks = find_uplinks(fabric, source, target, same_lane=True)
    choices = uplinks.choices[uplinks.kind]
    parts = np.minimum(choices, np.ceil(size / longest).astype(np.int64))
    item = np.repeat(np.arange(len(flow)), parts)
    place = np.arange(len(item)) - np.repeat(np.cumsum(parts) - parts, parts)
    turn = source + target + rank_by(source * fabric.leaves + target)
    # The parts of a flow stand as far from one another as its paths allow.
    choice = (turn[item] + place * choices[item] // parts[item]) % choices[item]
    return on_slots(fabric, flow[item], uplinks.pick(item, choice), (size / parts)[item])


def deal(fabric: Fabric, flows: Flows) -> StepParts:
    """Return a path for each flow that leaves its leaf, in time linear in them."""
    flow = flows.crosses
    source, target = flows.source[flow], flows.target[flow]
    turn = source + target + rank_by(source * fabric.leaves + target)
    uplinks = find_uplinks(fabric, source, target, same_lane=True)
    slot = uplinks.pick(slice(None), turn % uplinks.choices[uplinks.kind])
    return on_slots(fabric, flow, slot, flows.size[flow])
