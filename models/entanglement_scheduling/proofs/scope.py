"""The class of plans for which the bound of a certificate is valid."""

from planner.models.base.artefacts import Certificate
from planner.models.base.rounding import agrees
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.scope import search_scope, timing_scope
from planner.models.entanglement_scheduling.proofs.certificate import (
    ChainCertificate,
    ConflictCertificate,
    EnumerationCertificate,
    NodeUseCertificate,
    SequencesCertificate,
    UnservedCertificate,
)
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import is_linked
from planner.models.entanglement_scheduling.view import View


def scope_of_bound(view: View, certificate: Certificate) -> str | None:
    """Return the class of plans for which a certificate is valid; `None` for all plans.

    Most certificates hold only for the `search_scope`: timetables of the candidate protocols, or of
    rigid tasks, without preemption.
    """
    if isinstance(certificate, NodeUseCertificate) and view.instance._allows_reservations:
        # Reservations round nothing to slots, so only the value of all demands bounds them too.
        is_trivial = agrees(certificate.value, demand_values(view).sum())
        return None if is_trivial else search_scope(view)

    # These arguments hold for any protocol on any route.
    if isinstance(certificate, NodeUseCertificate):
        return None
    if isinstance(certificate, ChainCertificate):
        return timing_scope(view)

    if isinstance(certificate, ConflictCertificate | EnumerationCertificate | SequencesCertificate):
        return search_scope(view)
    if isinstance(certificate, UnservedCertificate) and not view.is_rigid:
        # No plan at all serves a demand whose end nodes are not connected.
        return search_scope(view) if is_linked(view, certificate.demand) else None

    # Preempting a rigid task never reduces its qubit time. For tasks, therefore, only arguments
    # about collisions exclude preemption.
    uses_conflicts = getattr(certificate, "cliques", ()) or getattr(certificate, "crowds", ())
    if view.is_rigid and not uses_conflicts:
        return None
    return search_scope(view)
