"""Scopes: the class to which a plan belongs, and the class of plans for which a bound is valid."""

from planner.models.base.artefacts import Certificate
from planner.models.base.rounding import agrees
from planner.models.entanglement_scheduling.evaluation.read_plan import ParsedPlan
from planner.models.entanglement_scheduling.proofs.certificate import (
    ChainCertificate,
    ConflictCertificate,
    EnumerationCertificate,
    NodeUseCertificate,
    SequencesCertificate,
    UnservedCertificate,
)
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import is_linked
from planner.models.entanglement_scheduling.proofs.node_use import demand_values
from planner.models.entanglement_scheduling.view import View

OFFERED = "offered protocols"
"""Every admitted demand runs one of its candidate protocols, without preemption."""
SHORTENED = "offered protocols and shortened periods"
"""The same, where periods were shortened to fit `limits.hyperperiod`: others may admit more."""
UNINTERRUPTED = "uninterrupted tasks"
"""Rigid tasks without preemption."""
OTHER = "other protocols"
PAUSED = "protocols with pauses"


def search_scope(view: View) -> str:
    """Return the class of plans that the exact methods, and most others, search."""
    if view.is_rigid:
        return UNINTERRUPTED
    return SHORTENED if view.has_shortened_periods else OFFERED


def scope_of(view: View, parsed: ParsedPlan, *, paused: bool) -> str:
    """Return the class of a parsed plan."""
    if paused:
        return PAUSED
    if view.is_rigid or parsed.rows is None:
        return search_scope(view)
    candidates: dict[int, set[object]] = {}
    for demand, protocol in zip(parsed.rows.demand.tolist(), parsed.protocols, strict=True):
        if demand not in candidates:
            candidates[demand] = {candidate.protocol for candidate in view.candidates_of(demand)}
        if protocol not in candidates[demand]:
            return OTHER
    return search_scope(view)


def scope_of_bound(view: View, certificate: Certificate) -> str | None:
    """Return the class of plans for which a certificate is valid; `None` for all plans.

    Preempting a rigid task never reduces its qubit time. For tasks, therefore, only arguments about
    collisions (cliques, conflict sets, sequences and enumeration) exclude preemption.
    """
    if isinstance(certificate, NodeUseCertificate) and view.instance._allows_reservations:
        # Reservations round nothing to slots, so only the value of all demands bounds them too.
        return None if agrees(certificate.value, demand_values(view).sum()) else search_scope(view)
    if isinstance(certificate, NodeUseCertificate | ChainCertificate):
        return None
    if isinstance(certificate, ConflictCertificate | EnumerationCertificate | SequencesCertificate):
        return search_scope(view)
    if isinstance(certificate, UnservedCertificate) and not view.is_rigid:
        return search_scope(view) if is_linked(view, certificate.demand) else None
    uses_conflicts = getattr(certificate, "cliques", ()) or getattr(certificate, "crowds", ())
    return None if view.is_rigid and not uses_conflicts else search_scope(view)
