"""Verification of certificates: checks that they are well formed, and recomputes their bounds.

A certificate comes from a solver or a result file, and is not trusted. It claims either a bound on
the objective, or that the mandatory demands cannot all be admitted. `check_certificate` validates
its indices, dual variables and conflicts, and then recomputes the claim with the module of its
kind. Each validation returns a refusal, which is a `CheckedBound` with a violation, or `None` if it
passes.

A pool is the communication or storage qubits of one node. A clique is a set of demands of which at
most one can be admitted, and a conflict set (`crowds`) is one whose demands cannot all be admitted.
Fields named `price` hold dual variables.
"""

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import HUGE, TINY, keeps_digits
from planner.models.entanglement_scheduling.evaluation.scope import search_scope
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import by_kind
from planner.models.entanglement_scheduling.proofs.branching import (
    covers_all_admissions,
    leaf_fixings,
    tree_bound,
)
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
from planner.models.entanglement_scheduling.proofs.conflict_sets import ConflictSetOracle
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
from planner.models.entanglement_scheduling.view import View

CLAIMS = {
    "certificate-cases": (
        "The leaves of a branch-and-bound tree do not cover all cases.",
        "a demand admitted in every leaf",
    ),
    "certificate-crowd": (
        "Demands claimed to conflict can all be admitted, or the test takes too long.",
        "three that fit",
    ),
    "certificate-clique": (
        "Two demands claimed to conflict can both be admitted.",
        "strictly periodic ones that fit",
    ),
}

Infeasible = UnservedCertificate | ConflictCertificate | OverloadCertificate


# Certificates of the kind `memories` bound standing reservations, and go to `check_memories`.
@by_kind(memories=check_memories)
def check_certificate(
    instance: EntanglementScheduling, certificate: EntanglementCertificate
) -> CheckedBound:
    """Return what a certificate proves about an instance, recomputed without a solver.

    Violations have the codes of `CLAIMS`, or `certificate-kind` (the argument does not apply),
    `certificate-shape` (invalid indices or sizes), `certificate-price` (a dual variable is negative
    or numerically unsafe) and `certificate-value` (the recomputed bound differs).
    """
    if instance.mode == "reservations":
        return refused("certificate-kind", "the instance asks for reservations")

    view = instance.view
    refusal = _check_well_formed(view, certificate)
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
    return dual_bound(view, certificate.price, certificate.cliques, certificate.clique_price)


def _check_well_formed(view: View, certificate: EntanglementCertificate) -> CheckedBound | None:
    """Return a refusal for invalid indices, dual variables or conflicts, if there are any."""
    if isinstance(certificate, UtilisationCertificate):
        return (
            _check_dual_vector(certificate.price, len(view.pools), "pools")
            or _check_dual_vector(certificate.clique_price, len(certificate.cliques), "cliques")
            or _check_cliques(view, certificate.cliques)
        )
    if isinstance(certificate, BranchingCertificate):
        return (
            _check_tree(view, certificate)
            or _check_cliques(view, certificate.cliques)
            or _check_conflict_sets(view, certificate.crowds)
        )
    if isinstance(certificate, SequencesCertificate):
        return _check_tree(view, certificate)
    if isinstance(certificate, OverloadCertificate):
        return _check_dual_vector(certificate.price, len(view.pools), "pools")
    if isinstance(certificate, NodeUseCertificate):
        return _check_dual_vector(certificate.price, len(view.network.names), "nodes")
    if isinstance(certificate, KnapsackCertificate) and certificate.pool >= len(view.pools):
        return refused("certificate-shape", f"there is no pool {certificate.pool}")

    for demand in _named_demands(certificate):
        if demand >= len(view.demands):
            return refused("certificate-shape", f"there is no demand {demand}")
    return None


def _named_demands(certificate: EntanglementCertificate) -> tuple[int, ...]:
    """Return the demands that a certificate of infeasibility names as its cause, if any."""
    if isinstance(certificate, UnservedCertificate):
        return (certificate.demand,)
    if isinstance(certificate, ConflictCertificate):
        return (certificate.first, certificate.second)
    return ()


def _check_tree(
    view: View, certificate: BranchingCertificate | SequencesCertificate
) -> CheckedBound | None:
    """Check the dual variables of a branch-and-bound tree, and that its leaves cover all cases."""
    # Pair each table of dual variables with the number of columns that it must have.
    if isinstance(certificate, SequencesCertificate):
        if any(pool >= len(view.pools) for group in certificate.groups for pool in group):
            return refused("certificate-shape", "a group names a pool that does not exist")
        # A window is one period of one demand. Each has a dual variable per group of pools.
        windows = sum(view.hyperperiod // demand.period for demand in view.demands)
        tables = [(certificate.price, len(certificate.groups) * windows)]
    else:
        tables = [
            (certificate.price, len(view.pools)),
            (certificate.clique_price, len(certificate.cliques)),
            (certificate.crowd_price, len(certificate.crowds)),
        ]

    # Each leaf lists the demands that its branches admit, and those that they leave out.
    leaves = len(certificate.admitted)
    if not leaves or len(certificate.left_out) != leaves:
        return refused("certificate-shape", "there is not one case per leaf")
    for table, columns in tables:
        # A table without columns may have lost its number of rows in serialisation.
        if table.size != leaves * columns or (columns and len(table) != leaves):
            return refused(
                "certificate-shape", "there is not one dual variable per leaf and constraint"
            )
        refusal = _check_dual_range(table, "a leaf")
        if refusal is not None:
            return refusal

    # `fixings` has these decisions per leaf, or is `None` if a leaf contradicts itself.
    fixings = leaf_fixings(certificate)
    highest_demand = max((demand for leaf in fixings or () for demand in leaf), default=0)
    if fixings is None or highest_demand >= len(view.demands):
        return refused("certificate-shape", "a leaf contradicts itself, or names no demand")
    if not covers_all_admissions(fixings):
        return refused("certificate-cases", "the leaves do not cover all branches of a tree")
    return None


def _check_conflict_sets(
    view: View, conflict_sets: tuple[tuple[int, ...], ...]
) -> CheckedBound | None:
    """Check by backtracking that the demands of each set cannot all be admitted."""
    oracle = ConflictSetOracle(view)
    for members in conflict_sets:
        if not _are_distinct_demands(view, members):
            return refused("certificate-shape", "a conflict set is empty or names a demand twice")
        if not members or not oracle.conflict(members):
            names = ", ".join(view.demands[j].name for j in members)
            return refused("certificate-crowd", f"all of {names or 'no demands'} may be admitted")
    return None


def _are_distinct_demands(view: View, members: tuple[int, ...]) -> bool:
    return len(set(members)) == len(members) and max(members, default=0) < len(view.demands)


def _check_dual_vector(duals: FloatArray, count: int, what: str) -> CheckedBound | None:
    """Check that there are `count` valid dual variables; `what` names their constraints."""
    if len(duals) != count:
        return refused("certificate-shape", f"{len(duals)} dual variables for {count} {what}")
    return _check_dual_range(duals, what)


def _check_dual_range(duals: FloatArray, what: str) -> CheckedBound | None:
    """Check that dual variables are not negative, and cannot overflow or underflow in products."""
    if (duals < 0).any():
        return refused("certificate-price", f"a dual variable of {what} is negative")
    if not keeps_digits(duals):
        message = f"a dual variable of {what} is neither 0 nor between {TINY:g} and {HUGE:g}"
        return refused("certificate-price", message)
    return None


def _check_cliques(view: View, cliques: tuple[tuple[int, ...], ...]) -> CheckedBound | None:
    """Check that every two demands of each clique exclude each other."""
    oracle = ConflictOracle(view)
    for members in cliques:
        if not _are_distinct_demands(view, members):
            return refused("certificate-shape", "a clique names an unknown demand, or one twice")

        for index, first in enumerate(members):
            for second in members[:index]:
                if not oracle.conflict(first, second):
                    names = f"{view.demands[first].name} and {view.demands[second].name}"
                    return refused("certificate-clique", f"{names} may both be admitted")
    return None


def _check_infeasible(view: View, certificate: Infeasible) -> CheckedBound:
    """Check that mandatory demands cannot all be admitted, and give the user the reasons."""
    oracle = ConflictOracle(view)
    if isinstance(certificate, UnservedCertificate):
        # The claim is about one period. A certificate that names none refers to the instance's.
        is_same_period = certificate.period in (None, view.demands[certificate.demand].period)
        is_proved = not oracle.usable(certificate.demand) and is_same_period
        reasons = unserved_reasons(view, certificate)
    elif isinstance(certificate, ConflictCertificate):
        first, second = certificate.first, certificate.second
        is_proved = first != second and oracle.conflict(first, second)
        reasons = conflict_reasons(view, first, second)
    else:
        is_proved = overload(view, certificate.price) is not None
        reasons = overload_reasons(view, certificate.price)

    are_mandatory = all(view.demands[demand].mandatory for demand in _named_demands(certificate))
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
