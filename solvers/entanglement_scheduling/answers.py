"""From starts and proofs to the answer of a method."""

import math
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Plan
from planner.models.entanglement_scheduling.evaluation.objective import values
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Protocol, SchedulePlan
from planner.models.entanglement_scheduling.proofs.certificate import EnumerationCertificate
from planner.models.entanglement_scheduling.proofs.enumeration import enumerate_all
from planner.models.entanglement_scheduling.proofs.scope import scope_of_bound
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import CLOSED, is_closed
from planner.solvers.entanglement_scheduling.bounds.prices import Proof, any_protocol
from planner.solvers.entanglement_scheduling.model.programme import Starts
from planner.solvers.entanglement_scheduling.sizes import fixed, refuses_operations

CPSAT = "CP-SAT"


def repeated(view: View, demand: int, times: tuple[int, ...]) -> IntArray:
    """Return a demand's starts within a shorter hyperperiod, repeated over the whole one."""
    stretch = len(times) * int(view.period[demand])
    turns = np.arange(0, view.hyperperiod, stretch)
    return (turns[:, None] + np.array(times, dtype=np.int64)).ravel()


def plan_of(view: View, starts: Starts) -> SchedulePlan:
    """Return the plan; starts of a shorter hyperperiod are repeated over the whole."""
    demand = sorted(starts)
    times = [np.zeros(0, np.int64), *(repeated(view, each, starts[each][1]) for each in demand)]
    protocol, protocols = None, tuple[Protocol, ...]()
    if not view.is_rigid:
        place: dict[Protocol, int] = {}
        chosen = [view.offers[each][starts[each][0]].protocol for each in demand]
        protocol = np.array([place.setdefault(each, len(place)) for each in chosen], np.int64)
        protocols = tuple(place)
    return SchedulePlan(
        demand=np.array(demand, dtype=np.int64),
        start=np.concatenate(times),
        protocol=protocol,
        protocols=protocols,
    )


def starts_of(view: View, plan: Plan | None) -> Starts | None:
    """Return the starts of a feasible plan; `None` if it pauses or uses other protocols."""
    if not isinstance(plan, SchedulePlan):
        return None
    ends = np.cumsum(view.hyperperiod // view.period[plan.demand])
    starts: Starts = {}
    for row, times in enumerate(np.split(plan.start, ends)[:-1]):
        demand, alternative = int(plan.demand[row]), 0
        if plan.protocol is not None:
            offered = [offer.protocol for offer in view.offers_to(demand)]
            if (protocol := plan.protocols[plan.protocol[row]]) not in offered:
                return None
            alternative = offered.index(protocol)
        starts[demand] = (alternative, tuple(times.tolist()))
    return starts


def worth_of(view: View, starts: Starts) -> float:
    """Return the objective of starts."""
    worth = values(view)
    return math.fsum(float(worth[demand][starts[demand][0]]) for demand in sorted(starts))


def answer_for(view: View, starts: Starts | None, proof: Proof, **more: Any) -> Answer:
    """Return the answer of a method; `None` where it has no schedule.

    Demands left out although mandatory make it no schedule. `more` are other fields of `Answer`.
    """
    if starts is not None and not serves(view, starts):
        starts = None
    return Answer(
        plan=None if starts is None else plan_of(view, starts),
        objective=None if starts is None else worth_of(view, starts),
        certificate=proof.certificate,
        **more,
    )


def unqualified(view: View, starts: Starts, proof: Proof, run: Run) -> Proof:
    """Return a proof that speaks of every plan, where one shows as well that a schedule is best.

    A proof that speaks of one class of plans is left as it is where no other closes the gap, and
    where the run is to stop.
    """
    certificate = proof.certificate
    if certificate is not None and scope_of_bound(view, certificate) is None:
        return proof
    if run.stopping() is not None or not serves(view, starts):
        return proof
    wide, gap = any_protocol(view, run), min(run.budget.gap, CLOSED)
    if wide.bound is None or not is_closed(worth_of(view, starts), wide.bound, gap):
        return proof
    return replace(proof, certificate=wide.certificate, bound=wide.bound)


def with_advice(instance: EntanglementScheduling, answer: Answer) -> Answer:
    """Name `operations` where demands are refused and the bound does not exclude its plans."""
    view, plan, certificate = instance.view, answer.plan, answer.certificate
    refuses_some = isinstance(plan, SchedulePlan) and len(plan.demand) < len(view.demands)
    is_scoped = certificate is not None and scope_of_bound(view, certificate) is not None
    if not (refuses_some and is_scoped) or fixed(refuses_operations)(instance) is not None:
        return answer
    note = "The method `operations` is not limited to the candidate protocols, and may admit more."
    return replace(answer, notes=(*answer.notes, note))


def serves(view: View, starts: Starts) -> bool:
    """Return whether every mandatory demand is admitted."""
    return all(place in starts for place, want in enumerate(view.demands) if want.mandatory)


def enumerated(instance: EntanglementScheduling) -> EnumerationCertificate | None:
    """Return the proof of a tiny instance by trying everything, which the check repeats."""
    found = enumerate_all(instance)
    return None if found is None else EnumerationCertificate(value=found.value)
