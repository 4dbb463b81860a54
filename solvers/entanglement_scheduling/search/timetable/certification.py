"""The answer of an exact search, with a certificate in place of CP-SAT's bound where possible.

CP-SAT's bounds cannot be verified. Once it reports a schedule as optimal, a short search looks for
a certificate of the same bound. If there is none, the bound is marked as solver-reported.
"""

import math
from dataclasses import dataclass, replace
from typing import Any

from planner.models.base.artefacts import Certificate
from planner.models.entanglement_scheduling.evaluation.scope import search_scope
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.proofs.sequences import supports_sequence_bound
from planner.solvers.contract import Answer, StopReason
from planner.solvers.engines.outcome import CLOSED, is_closed
from planner.solvers.entanglement_scheduling.common.answers import (
    CPSAT,
    answer_for,
    enumeration_certificate,
    schedule_value,
    widen_scope,
)
from planner.solvers.entanglement_scheduling.common.jobs import JobSet, Starts
from planner.solvers.entanglement_scheduling.search.bounds.branching import branch_and_cut
from planner.solvers.entanglement_scheduling.search.timetable.incumbent import ScheduleIncumbent
from planner.solvers.entanglement_scheduling.search.timetable.patience import Patience

PROOF_SHARE, PROOF_SECONDS = 0.5, 10.0
"""Share of the remaining time, and most seconds, for a certificate; enumeration takes fewer."""


@dataclass(frozen=True, slots=True)
class ComponentResult:
    """The best schedule and CP-SAT's bound for one component."""

    starts: Starts | None
    bound: float | None
    """In units of the objective; `None` where nothing is known."""
    infeasible: bool = False
    stopped_by: StopReason | None = None
    backends: dict[str, str] | None = None


def backends_of(results: list[ComponentResult]) -> dict[str, str]:
    """Return the versions of the solvers that produced these results."""
    return {
        name: version for result in results for name, version in (result.backends or {}).items()
    }


def infeasible_answer(
    instance: EntanglementScheduling, result: ComponentResult, *, exact: bool
) -> Answer:
    """Return the answer for an infeasible model, which proves infeasibility only if `exact`."""
    backends = result.backends or {}
    if not exact:
        note = "No strictly periodic schedule has all mandatory demands; `windows` may find one."
        return Answer(backends=backends, notes=(note,))
    certificate = enumeration_certificate(instance)
    if certificate is not None and certificate.value is None:
        return Answer(infeasible=True, certificate=certificate, backends=backends)
    return Answer(
        infeasible=True,
        solver=CPSAT,
        solver_scope=search_scope(instance.view),
        backends=backends,
    )


def final_answer(
    instance: EntanglementScheduling,
    incumbent: ScheduleIncumbent,
    jobs: JobSet,
    results: list[ComponentResult],
    *,
    complete: bool,
    certify: bool = True,
) -> Answer:
    """Return the incumbent, with CP-SAT's bound if that is tighter than every certificate found.

    `complete` says that the results cover all schedules, so that their bounds may be added up.
    Without `certify`, no time is spent on a certificate of that sum.
    """
    view, run = instance.view, incumbent.run
    fields: dict[str, Any] = {"deterministic": run.budget.workers == 1}
    stops = [result.stopped_by for result in results if result.stopped_by is not None]
    fields["stopped_by"] = run.stopping() or (stops[0] if stops else None)
    if fields["stopped_by"] == "time" or incumbent.has_run_lagrangian:
        fields["deterministic"] = False
    fields["backends"] = backends_of(results)
    bounds = [result.bound for result in results]
    known = [bound for bound in bounds if bound is not None]
    proof = incumbent.proof
    if complete and len(known) == len(results):
        bound, proved = math.fsum(known), proof.bound
        if proved is None or (bound > proved if jobs.minimises else bound < proved):
            certificate = _certify_bound(instance, incumbent, bound, jobs) if certify else None
            if certificate is not None:
                proof = replace(proof, certificate=certificate)
            else:
                proof = incumbent.proof
                fields |= {
                    "solver_bound": bound,
                    "solver": CPSAT,
                    "solver_scope": search_scope(view),
                }
                fields["notes"] = (_solver_bound_note(incumbent, bound, jobs),)
    if proof is incumbent.proof and "solver_bound" not in fields:
        proof = widen_scope(view, incumbent.starts, proof, run)
    return answer_for(view, incumbent.starts, proof, **fields)


def _solver_bound_note(incumbent: ScheduleIncumbent, bound: float, jobs: JobSet) -> str:
    """Return the note that attributes an uncertified bound to CP-SAT."""
    claim = "is better"
    if not is_closed(schedule_value(incumbent.view, incumbent.starts), bound, CLOSED):
        claim = f"{'is below' if jobs.minimises else 'exceeds'} {bound:.10g}"
    return f"{CPSAT} reports that no schedule of {search_scope(incumbent.view)} {claim}."


def _certify_bound(
    instance: EntanglementScheduling, incumbent: ScheduleIncumbent, bound: float, jobs: JobSet
) -> Certificate | None:
    """Return a verifiable certificate of CP-SAT's bound, if the incumbent attains that bound.

    This tries the bound on all protocols, enumeration, branch and cut, and the Lagrangian bound.
    """
    run = incumbent.run
    seconds = min(PROOF_SECONDS, run.part(PROOF_SHARE).remaining() or PROOF_SECONDS)
    best = schedule_value(incumbent.view, incumbent.starts)
    if run.stopping() or abs(best - bound) > CLOSED * abs(bound):
        return None
    general = widen_scope(incumbent.view, incumbent.starts, incumbent.proof, run)
    if general is not incumbent.proof:
        return general.certificate
    if seconds == PROOF_SECONDS:
        certificate = enumeration_certificate(instance)
        if certificate is not None:
            return certificate
    if jobs.minimises:
        return None
    patience = Patience(instance, run)
    tree = branch_and_cut(incumbent.view, best, incumbent.proof.cliques, patience, seconds)
    if tree is not None or jobs.is_periodic or not supports_sequence_bound(incumbent.view):
        return tree
    incumbent.run_lagrangian(patience.part(PROOF_SHARE, PROOF_SECONDS))
    return incumbent.proof.certificate if incumbent.is_closed() else None
