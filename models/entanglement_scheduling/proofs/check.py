"""Verification of certificates: recomputes the bound or the infeasibility that each one claims.

A certificate comes from a solver or a result file, and is not trusted. It claims either a bound on
the objective, or that the mandatory demands cannot all be admitted. `check_certificate` first has
its indices, dual variables and conflicts validated, and then recomputes the claim with the module
of its kind. A refusal is a `CheckedBound` with a violation.

Fields named `price` hold dual variables, and `crowds` lists conflict sets, whose demands cannot all
be admitted. The `scope` of a result is the class of plans for which it holds, such as timetables of
the candidate protocols.
"""

from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.entanglement_scheduling.evaluation.scope import search_scope
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import by_kind
from planner.models.entanglement_scheduling.proofs.branching import tree_bound
from planner.models.entanglement_scheduling.proofs.certificate import (
    BranchingCertificate,
    ChainCertificate,
    ConflictCertificate,
    EntanglementCertificate,
    EnumerationCertificate,
    KnapsackCertificate,
    NodeUseCertificate,
    OverloadCertificate,
    SequencesCertificate,
    ShortestCertificate,
    UnservedCertificate,
    UtilisationCertificate,
)
from planner.models.entanglement_scheduling.proofs.conflicts import ConflictOracle
from planner.models.entanglement_scheduling.proofs.diagnosis.infeasible import (
    conflict_reasons,
    exhausted_reasons,
    overload_reasons,
    unserved_reasons,
)
from planner.models.entanglement_scheduling.proofs.diagnosis.reservations import (
    with_reservation_reasons,
)
from planner.models.entanglement_scheduling.proofs.enumeration import enumerate_all
from planner.models.entanglement_scheduling.proofs.knapsack import knapsack_bound
from planner.models.entanglement_scheduling.proofs.node_use import chain_bound, node_use_bound
from planner.models.entanglement_scheduling.proofs.reservations import check_memories
from planner.models.entanglement_scheduling.proofs.scope import scope_of_bound
from planner.models.entanglement_scheduling.proofs.sequences import sequences_bound
from planner.models.entanglement_scheduling.proofs.utilisation import (
    dual_bound,
    overload,
    shortest_bound,
)
from planner.models.entanglement_scheduling.proofs.well_formed import (
    check_well_formed,
    named_demands,
)
from planner.models.entanglement_scheduling.view import View

Infeasible = UnservedCertificate | ConflictCertificate | OverloadCertificate


# Certificates of the kind `memories` bound standing reservations, and go to `check_memories`.
@by_kind(memories=check_memories)
def check_certificate(
    instance: EntanglementScheduling, certificate: EntanglementCertificate
) -> CheckedBound:
    """Return what a certificate proves about an instance, recomputed without a solver.

    The codes of violations include `certificate-kind` (the argument does not apply),
    `certificate-shape` (invalid indices or sizes), `certificate-price` (a dual variable is negative
    or numerically unsafe) and `certificate-value` (the recomputed bound differs).
    """
    if instance.mode == "reservations":
        return refused("certificate-kind", "the instance asks for reservations")

    view = instance.view
    refusal = check_well_formed(view, certificate)
    if refusal is not None:
        return refusal

    if isinstance(certificate, Infeasible):
        return _check_infeasible(view, certificate)
    if isinstance(certificate, EnumerationCertificate):
        return _check_enumeration(instance, certificate)

    value = _recompute(view, certificate)
    if value is None:
        where = f"`{certificate.kind}` proves nothing about `{instance.objective}` here"
        return refused("certificate-kind", where)

    violations = tuple(compare_values(instance.objective, certificate.value, value))
    # Conflict sets were confirmed by a backtracking search, so such a bound rests on enumeration.
    uses_enumeration = isinstance(certificate, BranchingCertificate) and certificate.crowds
    return CheckedBound(
        bounds={instance.objective: value},
        scope=scope_of_bound(view, certificate),
        source="enumeration" if uses_enumeration else "certificate",
        violations=violations,
    )


def _recompute(
    view: View,
    certificate: UtilisationCertificate
    | BranchingCertificate
    | SequencesCertificate
    | KnapsackCertificate
    | NodeUseCertificate
    | ShortestCertificate
    | ChainCertificate,
) -> float | None:
    """Return the bound that a certificate proves, or `None` if it does not apply."""
    is_latency = view.instance.objective == "latency"
    if isinstance(certificate, ShortestCertificate):
        return shortest_bound(view) if is_latency else None
    if isinstance(certificate, ChainCertificate):
        return chain_bound(view) if is_latency else None

    # All other certificates bound an objective that is maximised.
    if is_latency:
        return None
    if isinstance(certificate, NodeUseCertificate):
        return node_use_bound(view, certificate.price)
    if isinstance(certificate, KnapsackCertificate):
        return knapsack_bound(view, certificate.pool)
    if isinstance(certificate, BranchingCertificate):
        return tree_bound(view, certificate)
    if isinstance(certificate, SequencesCertificate):
        return sequences_bound(view, certificate)
    # What remains is a `UtilisationCertificate`: LP duals of the qubit pools, and of the cliques,
    # which are sets of demands of which at most one can be admitted.
    return dual_bound(view, certificate.price, certificate.cliques, certificate.clique_price)


def _check_infeasible(view: View, certificate: Infeasible) -> CheckedBound:
    """Check that mandatory demands cannot all be admitted, and give the user the reasons."""
    oracle = ConflictOracle(view)
    if isinstance(certificate, UnservedCertificate):
        # The claim is that one demand has no usable protocol, which fits its period and the qubits.
        # A certificate that names no period refers to the demand's period in the instance.
        is_same_period = certificate.period in (None, view.demands[certificate.demand].period)
        is_proved = not oracle.usable(certificate.demand) and is_same_period
        reasons = unserved_reasons(view, certificate)
    elif isinstance(certificate, ConflictCertificate):
        # The claim is that two demands cannot be admitted together.
        first, second = certificate.first, certificate.second
        is_proved = first != second and oracle.conflict(first, second)
        reasons = conflict_reasons(view, first, second)
    else:
        # The claim is that the mandatory demands need more qubits than there are, when the pools
        # are weighted by their duals. `overload` gives the excess, or `None` if there is none.
        is_proved = overload(view, certificate.price) is not None
        reasons = overload_reasons(view, certificate.price)

    are_mandatory = all(view.demands[demand].mandatory for demand in named_demands(certificate))
    if not is_proved or not are_mandatory:
        where = f"`{certificate.kind}` does not show that there is no schedule"
        return refused("certificate-kind", where)

    reasons = with_reservation_reasons(view, reasons)
    return CheckedBound(
        bounds={}, infeasible=True, reasons=reasons, scope=scope_of_bound(view, certificate)
    )


def _check_enumeration(
    instance: EntanglementScheduling, certificate: EnumerationCertificate
) -> CheckedBound:
    """Repeat the enumeration, and compare its optimum or infeasibility with the claim."""
    optimum = enumerate_all(instance)
    if optimum is None:
        return refused("certificate-kind", "the instance is too large to enumerate")

    # In both the optimum and the certificate, a value of `None` says that there is no schedule.
    if optimum.value is None:
        if certificate.value is not None:
            return refused("certificate-value", f"{certificate.value!r} claimed, there is no plan")
        reasons = with_reservation_reasons(instance.view, exhausted_reasons(instance.view))
        return CheckedBound(
            bounds={},
            source="enumeration",
            infeasible=True,
            scope=search_scope(instance.view),
            reasons=reasons,
        )

    if certificate.value is None:
        return refused("certificate-kind", "there is a feasible schedule")
    return CheckedBound(
        bounds={instance.objective: optimum.value},
        scope=search_scope(instance.view),
        source="enumeration",
        violations=tuple(compare_values(instance.objective, certificate.value, optimum.value)),
    )
