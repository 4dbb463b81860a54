"""Assembles a method's `Answer` from the plans and lower-bound proofs of its steps.

A *method* is a routing algorithm, which may split each flow into subflows on different paths. The
objective is the sum over steps of repeats times duration. The `value` of a step's proof is a lower
bound on its duration, and the certificate sums these bounds in the same way.

An instance in which some flow has no path is answered with a certificate of infeasibility.
"""

import math
from collections.abc import Callable, Sequence
from typing import Any

from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError
from planner.models.base.rounding import agrees, lower
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import LISTABLE, AllPairs, Step
from planner.models.flow_splitting.proofs.bounds import best_simple_proof, subflow_bound
from planner.models.flow_splitting.proofs.certificate import (
    BoundsCertificate,
    StepProof,
    UnreachableCertificate,
)
from planner.models.flow_splitting.proofs.reachability import explain_unreachable, find_unreachable
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.subflows import explicit_plan, max_link_time

StepPlanner = Callable[[View, Fabric, Step], Routed]
"""Returns the subflows (flow, route and size) of one step, in which every flow has a path."""


def answer_for(
    instance: FlowSplitting,
    plan: Plan,
    proofs: Sequence[StepProof],
    *,
    objective: float,
    **fields: Any,
) -> Answer:
    """Return the answer of a method: its plan, the objective it claims, and the certificate.

    Parameters
    ----------
    proofs
        One proof per distinct step, in the order of `view.steps`.
    objective
        The objective as the method itself computed it, in `view.unit`.
    fields
        Other fields of `Answer`: `notes`, `stopped_by`, `statistics`, `solver_bound`, ...
    """
    return Answer(
        plan=plan,
        objective=objective,
        certificate=certificate_for(instance.view, proofs, at=objective),
        **fields,
    )


def certificate_for(
    view: View, proofs: Sequence[StepProof], *, at: float | None = None
) -> BoundsCertificate:
    """Return the certificate that bounds the objective, from one proof per step.

    If `at` is the objective of a plan, the certificate makes a second claim: any plan with an
    objective of at most `parts_at` = `at` has at least `parts` subflows.
    """
    repeats = [step.repeat for step in view.steps]
    bound = math.fsum(repeat * proof.value for repeat, proof in zip(repeats, proofs, strict=True))

    # An objective that is below the bound by more than rounding (`agrees`) can only belong to a
    # plan that violates the limits. The second claim would then fail verification, and is left out.
    if at is not None and at < bound and not agrees(at, bound):
        at = None

    return BoundsCertificate(
        value=lower(bound, 2),  # Rounded down by the error of two operations: product and sum.
        steps=tuple(proofs),
        parts=None if at is None else subflow_bound(view, at),
        parts_at=at,
    )


@cached_per_view
def simple_proofs(view: View) -> tuple[StepProof, ...]:
    """Return the strongest proof of each step that needs neither search nor solver."""
    return tuple(best_simple_proof(view, step) for step in view.steps)


def completion_time(view: View, link_times: Sequence[float]) -> float:
    """Return the objective, given the time of the busiest link in each step.

    A step lasts as long as that link or its busiest NIC needs.
    """
    return math.fsum(
        step.repeat * max(link_time, nic_time(view, step) or 0.0)
        for step, link_time in zip(view.steps, link_times, strict=True)
    )


def is_infeasible(instance: FlowSplitting) -> bool:
    """Return whether some flow has no path."""
    return _unreachable(instance.view) is not None


def unreachable_answer(instance: FlowSplitting) -> Answer | None:
    """Return the proof of infeasibility, or `None` if every flow has a path.

    Every method checks this first, so that its algorithms may assume a path for each flow.
    """
    unreachable = _unreachable(instance.view)
    if unreachable is None:
        return None
    step, flow = unreachable
    return Answer(
        infeasible=True,
        certificate=UnreachableCertificate(step=step, flow=flow),
        reasons=explain_unreachable(instance),
    )


def precheck(instance: FlowSplitting, refusal: str | None) -> Answer | None:
    """Return the proof of infeasibility, if any; otherwise raise a method's `refusal`, if any.

    A refusal is the reason why the method does not support the instance. The proof takes
    precedence, because any method can give it.
    """
    unreachable = unreachable_answer(instance)
    if unreachable is None and refusal is not None:
        raise CapabilityError(refusal)
    return unreachable


@cached_per_view
def _unreachable(view: View) -> tuple[int, int] | None:
    """Return the step and the number of the first flow without a path."""
    return find_unreachable(view)


def is_listable(step: Step) -> bool:
    """Return whether the flows of a step may be listed one by one, unlike a huge all-to-all."""
    return not isinstance(step.traffic, AllPairs) or len(step.traffic) <= LISTABLE


def cannot_list(instance: FlowSplitting) -> str | None:
    """Return why the flows cannot be listed as flows between leaves, or `None`."""
    if instance.view.fabric is None:
        return "it is for leaf-spine fabrics, and this topology is a graph"
    for step in instance.view.steps:
        if not is_listable(step):
            return f"step `{step.label}` has {len(step.traffic)} flows, too many to list"
    return None


def plan_by_step(
    instance: FlowSplitting,
    run: Run,
    plan_step: StepPlanner,
    refusal: str | None,
    **fields: Any,
) -> Answer:
    """Return the answer of a construction that routes each step independently.

    `refusal`, if any, says why the method does not support the instance, and is raised as a
    `CapabilityError`. The topology must be a leaf-spine fabric; for a graph, `view.fabric` is
    `None`. `fields` are further fields of the answer.
    """
    view = instance.view
    fabric = view.fabric
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable
    if refusal is not None or fabric is None:
        raise CapabilityError(refusal)

    subflows_by_step = []
    link_times = []
    for step in view.steps:
        run.report(f"planning step `{step.label}`")
        subflows = plan_step(view, fabric, step)
        subflows_by_step.append(subflows)
        link_times.append(max_link_time(fabric, step.flows, subflows))

    plan = explicit_plan(fabric, subflows_by_step)
    objective = completion_time(view, link_times)
    return answer_for(instance, plan, simple_proofs(view), objective=objective, **fields)
