"""Conversion between the searches' schedules and plans, and assembly of a method's answer.

A search holds a schedule as `Starts`: for each admitted demand, the index of its alternative and
the first slot of each repetition. The user receives a `SchedulePlan`, which lists the starts over
the whole hyperperiod, in an `Answer` with the objective value and the certificate of a bound.

The scope of a bound is the set of plans for which it is valid. Most bounds cover only plans that
use the candidate protocols; `widen_scope` looks for one that covers all plans.
"""

import math
from collections.abc import Collection
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import PlanWarning
from planner.models.base.rounding import agrees
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.objective import alternative_values
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Protocol, SchedulePlan
from planner.models.entanglement_scheduling.proofs.certificate import EnumerationCertificate
from planner.models.entanglement_scheduling.proofs.enumeration import enumerate_all
from planner.models.entanglement_scheduling.proofs.scope import scope_of_bound
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import CLOSED, is_closed
from planner.solvers.entanglement_scheduling.common.jobs import Starts
from planner.solvers.entanglement_scheduling.common.root_bounds import (
    CertifiedBound,
    any_protocol_bound,
)

MAX_ENUMERATED_CHOICES = 200_000
"""Most combinations of demands and protocols for a certificate, which take a few seconds."""
CPSAT = "CP-SAT"


def tile_starts(view: View, demand: int, times: tuple[int, ...]) -> IntArray:
    """Return a demand's starts within a shorter hyperperiod, repeated over the whole one."""
    cycle = len(times) * int(view.period[demand])
    offsets = np.arange(0, view.hyperperiod, cycle)
    return (offsets[:, None] + np.array(times, dtype=np.int64)).ravel()


def plan_of(view: View, starts: Starts) -> SchedulePlan:
    """Return the plan of a schedule, tiling starts of a shorter cycle over the hyperperiod."""
    admitted = sorted(starts)
    all_times = [np.zeros(0, np.int64)]  # Lets the concatenation work for an empty schedule.
    for demand in admitted:
        _, times = starts[demand]
        all_times.append(tile_starts(view, demand, times))

    # The plan lists each distinct protocol once. A rigid workload has no protocols: its tasks
    # state directly when they hold which qubits.
    index_of: dict[Protocol, int] = {}
    protocol_indices = None
    if not view.is_rigid:
        indices = []
        for demand in admitted:
            alternative, _ = starts[demand]
            protocol = view.candidates[demand][alternative].protocol
            indices.append(index_of.setdefault(protocol, len(index_of)))
        protocol_indices = np.array(indices, np.int64)

    return SchedulePlan(
        demand=np.array(admitted, dtype=np.int64),
        start=np.concatenate(all_times),
        protocol=protocol_indices,
        protocols=tuple(index_of),
    )


def starts_of(view: View, plan: Plan | None) -> Starts | None:
    """Return the schedule of a feasible plan.

    The result is `None` unless the plan is a non-preemptive timetable of candidate protocols.
    """
    if not isinstance(plan, SchedulePlan):
        return None
    starts = candidate_starts(view, plan)
    return starts if len(starts) == len(plan.demand) else None


def candidate_starts(view: View, plan: SchedulePlan) -> Starts:
    """Return the schedule of those demands of a feasible plan that use a candidate protocol."""
    # A plan has a row for each admitted demand, whose index is in `plan.demand`. `plan.start` lists
    # the repetitions row by row. `plan.protocol` indexes `plan.protocols`, or is `None` for tasks.
    repetitions = view.hyperperiod // view.period[plan.demand]
    times_by_row = np.split(plan.start, np.cumsum(repetitions))[:-1]

    starts: Starts = {}
    for row, times in enumerate(times_by_row):
        demand = int(plan.demand[row])
        alternative = 0
        if plan.protocol is not None:
            candidates = [candidate.protocol for candidate in view.candidates_of(demand)]
            protocol = plan.protocols[plan.protocol[row]]
            if protocol not in candidates:
                continue
            alternative = candidates.index(protocol)
        starts[demand] = (alternative, tuple(times.tolist()))
    return starts


def schedule_value(view: View, starts: Starts) -> float:
    """Return the objective value of a schedule."""
    value = alternative_values(view)
    return math.fsum(
        float(value[demand][alternative]) for demand, (alternative, _) in sorted(starts.items())
    )


def answer_for(view: View, starts: Starts | None, proof: CertifiedBound, **fields: Any) -> Answer:
    """Return an answer with a schedule, a certificate and further `fields` of `Answer`.

    It has no plan if `starts` is `None` or omits a mandatory demand.
    """
    if starts is None or not admits_mandatory(view, starts):
        return Answer(certificate=proof.certificate, **fields)
    return Answer(
        plan=plan_of(view, starts),
        objective=schedule_value(view, starts),
        certificate=proof.certificate,
        **fields,
    )


def widen_scope(view: View, starts: Starts, proof: CertifiedBound, run: Run) -> CertifiedBound:
    """Return a proof that is valid for all plans, if one also shows the schedule to be optimal.

    Otherwise, or if the run must stop, return `proof`, which may cover only candidate protocols.
    """
    certificate = proof.certificate
    # `scope_of_bound` names the class of plans to which a bound is limited, or is `None`.
    covers_all_plans = certificate is not None and scope_of_bound(view, certificate) is None
    if covers_all_plans:
        return proof
    if run.stopping() is not None or not admits_mandatory(view, starts):
        return proof

    general = any_protocol_bound(view, run)
    # The relative gap must be within both the requested one and the tolerance for optimality.
    gap = min(run.budget.gap, CLOSED)
    if general.bound is None or not is_closed(schedule_value(view, starts), general.bound, gap):
        return proof
    return replace(proof, certificate=general.certificate, bound=general.bound)


def admits_mandatory(view: View, starts: Collection[int] | IntArray) -> bool:
    """Return whether every mandatory demand is admitted."""
    return all(index in starts for index, demand in enumerate(view.demands) if demand.mandatory)


def enumeration_certificate(instance: EntanglementScheduling) -> EnumerationCertificate | None:
    """Return the brute-force certificate of a tiny instance, or `None` if it is too large."""
    # Count the choices exactly: each demand takes one of its alternatives (`shapes`) or, unless it
    # is mandatory, is rejected. The size test in `enumerate_all` is only an estimate.
    view = instance.view
    options = (
        len(shapes) if demand.mandatory else len(shapes) + 1
        for demand, shapes in zip(view.demands, view.shapes, strict=True)
    )
    if math.prod(options) > MAX_ENUMERATED_CHOICES:
        return None

    optimum = enumerate_all(instance)
    return None if optimum is None else EnumerationCertificate(value=optimum.value)


def other_mode_warnings(
    instance: EntanglementScheduling, planned: str, other_kind: str, value: float | None
) -> tuple[PlanWarning, ...]:
    """Warn that a solver model plans only one of two modes, unless it serves every demand.

    `planned` describes this model's mode, `other_kind` names the formulation of the other mode, and
    `value` is the objective of this model's solution, if it has one.
    """
    allows_both_modes = instance.mode == "auto" and instance._allows_reservations
    if not allows_both_modes or agrees(value or 0.0, demand_values(instance.view).sum()):
        return ()

    message = (
        f"This model plans only {planned}, and `mode: auto` also allows the plans of the "
        f"model of the kind `{other_kind}`."
    )
    return (PlanWarning(code="model-restricted", field="mode", message=message),)
