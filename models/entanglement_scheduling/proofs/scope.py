"""Classes of plans: which one a plan belongs to, and which one a proof speaks of."""

from planner.models.base.artefacts import Certificate
from planner.models.entanglement_scheduling.evaluation.read_plan import Reading
from planner.models.entanglement_scheduling.proofs.certificate import (
    ChainCertificate,
    ConflictCertificate,
    EnumerationCertificate,
    NodeUseCertificate,
    SequencesCertificate,
    UnservedCertificate,
)
from planner.models.entanglement_scheduling.reasons.relaxations import is_linked
from planner.models.entanglement_scheduling.view import View

OFFERED = "offered protocols"
"""Every row runs without pauses by a protocol that the instance offers."""
SHORTENED = "offered protocols and shortened periods"
"""The same, where periods were shortened to fit `limits.hyperperiod`: others may admit more."""
WHOLE = "uninterrupted tasks"
"""Rigid tasks, none of which pauses."""
OTHER = "other protocols"
PAUSED = "protocols with pauses"


def searched(view: View) -> str:
    """Return the class of plans that an exact search tries all of, and most methods search."""
    if view.is_rigid:
        return WHOLE
    return SHORTENED if view.has_shortened_periods else OFFERED


def scope_of(view: View, reading: Reading, *, paused: bool) -> str:
    """Return the class of a plan that was read."""
    if paused:
        return PAUSED
    if view.is_rigid or reading.rows is None:
        return searched(view)
    offered: dict[int, set[object]] = {}
    for demand, protocol in zip(reading.rows.demand.tolist(), reading.protocols, strict=True):
        if demand not in offered:
            offered[demand] = {offer.protocol for offer in view.offers_to(demand)}
        if protocol not in offered[demand]:
            return OTHER
    return searched(view)


def scope_of_bound(view: View, certificate: Certificate) -> str | None:
    """Return the class of plans that a certificate speaks of; `None` for every plan.

    Pausing a rigid task never lowers what it holds of a pool, so that only cliques, crowds,
    sequences and pairs that exclude each other need whole runs.
    """
    if isinstance(certificate, NodeUseCertificate | ChainCertificate):
        return None
    if isinstance(certificate, ConflictCertificate | EnumerationCertificate | SequencesCertificate):
        return searched(view)
    if isinstance(certificate, UnservedCertificate) and not view.is_rigid:
        return searched(view) if is_linked(view, certificate.demand) else None
    whole = getattr(certificate, "cliques", ()) or getattr(certificate, "crowds", ())
    return None if view.is_rigid and not whole else searched(view)
