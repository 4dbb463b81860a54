"""What binds a schedule: the prices that prove its bound, and why demands were left out."""

import numpy as np

from planner.models.base.evaluation import Reason
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_field
from planner.models.entanglement_scheduling.evaluation.rates import rate_violations
from planner.models.entanglement_scheduling.evaluation.read_plan import read
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.proofs.certificate import (
    BranchingCertificate,
    EntanglementCertificate,
    KnapsackCertificate,
    NodeUseCertificate,
    UtilisationCertificate,
)
from planner.models.entanglement_scheduling.reasons.rejected import rejection_reasons
from planner.models.entanglement_scheduling.view import View

REASONS = {
    "schedule-outdated": (
        "A schedule stored by an earlier version misses a rate (`planner explain`).",
        "50 of 90 pairs per second",
    ),
    "pools-bind": (
        "The qubits or nodes whose dual variables prove the bound (`planner explain`).",
        "`1-C0`",
    ),
    "demands-exclude": (
        "Demands that cannot all be admitted, which proves the bound (`planner explain`).",
        "three runs of 3 in 8 slots",
    ),
}

_SHOWN = 8


def explain(
    instance: EntanglementScheduling,
    plan: EntanglementPlan,
    certificate: EntanglementCertificate | None,
) -> list[Reason]:
    """Return what the bound rests on, and why each demand that is left out was rejected."""
    view = instance.view
    return _outdated(view, plan) or [*_binding(view, certificate), *rejection_reasons(view, plan)]


def _outdated(view: View, plan: EntanglementPlan) -> list[Reason]:
    """Return the rates that a stored schedule misses, which its own figures do not show."""
    rows = read(view, plan).rows
    return [
        Reason(
            code="schedule-outdated",
            constraint=missed.constraint,
            where="stored schedule",
            message=f"{missed.where}.",
        )
        for missed in (() if rows is None else rate_violations(view, rows))
    ]


def _binding(view: View, certificate: EntanglementCertificate | None) -> list[Reason]:
    if isinstance(certificate, KnapsackCertificate) and certificate.pool < len(view.pools):
        message = "No set of demands that fits in these qubits' slots has a higher value."
        return [Reason(code="pools-bind", constraint=pool_field(view, certificate.pool),
                       where=view.pools[certificate.pool], message=message)]  # fmt: skip
    if isinstance(certificate, BranchingCertificate):
        return _cases(view, certificate)
    if isinstance(certificate, NodeUseCertificate):
        names, price = view.network.names, certificate.price
        message = "Any protocol on any route needs the communication qubits of these nodes."
        field = "topology.communication_qubits"
    elif isinstance(certificate, UtilisationCertificate):
        names, price = view.pools, certificate.price
        message = "One more qubit would raise the bound by its shadow price: {}."
        field = "topology"
    else:
        return []
    paid = sorted((q for q in range(min(len(price), len(names))) if price[q] > 0),
                  key=lambda q: -price[q])[:_SHOWN]  # fmt: skip
    if not paid:
        return []
    told = ", ".join(f"{names[q]} {price[q]:.4g}" for q in paid)
    where = ", ".join(names[q] for q in paid)
    if isinstance(certificate, UtilisationCertificate):
        field = pool_field(view, paid[0])
    return [Reason(code="pools-bind", constraint=field, where=where, message=message.format(told))]


def _cases(view: View, certificate: BranchingCertificate) -> list[Reason]:
    """Return the pools that cost something in most cases, and the sets that exclude each other."""
    leaves = len(certificate.admitted)
    priced = (np.atleast_2d(certificate.price) > 0).sum(axis=0)[: len(view.pools)]
    paid = [int(pool) for pool in np.argsort(-priced, kind="stable")[:_SHOWN] if priced[pool] > 0]
    found = [
        Reason(
            code="demands-exclude",
            constraint="workload",
            where=", ".join(view.demands[j].name for j in members if j < len(view.demands)),
            message="These demands cannot all be admitted: all start times were enumerated.",
        )
        for members in certificate.crowds[:_SHOWN]
    ]
    if paid:
        how = "the dual variables of these qubits bound each leaf"
        message = f"The branch-and-bound tree over admissions has {leaves} leaves, and {how}."
        where = ", ".join(view.pools[pool] for pool in paid)
        found.insert(0, Reason(code="pools-bind", constraint=pool_field(view, paid[0]),
                               where=where, message=message))  # fmt: skip
    return found
