"""The class of plans for which the bound of a certificate is valid."""

from planner.models.base.artefacts import Certificate
from planner.models.base.rounding import agrees
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.scope import search_scope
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
