"""Explanation of a result: binding constraints from the duals, and why demands were rejected."""

import numpy as np

from planner.models.base.evaluation import Reason
from planner.models.entanglement_scheduling.evaluation.allocation import with_allocation
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_field, pool_words
from planner.models.entanglement_scheduling.evaluation.rates import rate_violations
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan, by_kind
from planner.models.entanglement_scheduling.proofs.certificate import (
    BranchingCertificate,
    EntanglementCertificate,
    KnapsackCertificate,
    NodeUseCertificate,
    UtilisationCertificate,
)
from planner.models.entanglement_scheduling.reporting.causes import mean_use, rival_reasons
from planner.models.entanglement_scheduling.reporting.rejected import rejection_reasons
from planner.models.entanglement_scheduling.reporting.requests import explain_allocation
from planner.models.entanglement_scheduling.reporting.reservations import explain_reservations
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


@by_kind(reservations=explain_reservations, allocation=explain_allocation)
def explain(
    instance: EntanglementScheduling,
    plan: EntanglementPlan,
    certificate: EntanglementCertificate | None,
) -> list[Reason]:
    """Return the binding constraints of the bound, and the reason for each rejection."""
    view = instance.view
    reasons = _outdated_reasons(view, plan) or [
        *_binding_constraints(view, certificate),
        *rejection_reasons(view, plan),
        *rival_reasons(view, plan),
    ]
    return _without_repeats(reasons) or _busiest(view, plan)


def _without_repeats(reasons: list[Reason]) -> list[Reason]:
    """Return the reasons with each text once; a later one refers to the first that has it."""
    first: dict[str, Reason] = {}
    shortened = []
    for reason in reasons:
        original = first.setdefault(reason.message, reason)
        message = f"The same holds as for {original.where}."
        is_repeat = original is not reason and reason.code == "demand-rejected"
        shortened.append(reason.model_copy(update={"message": message}) if is_repeat else reason)
    return shortened


def _busiest(view: View, plan: EntanglementPlan) -> list[Reason]:
    """Return the qubits that would run out first, for a plan that no constraint limits."""
    rows = parse_plan(view, plan).rows
    if rows is None or not len(rows.demand):
        return []

    share = mean_use(view, plan).sum(axis=0) / np.maximum(with_allocation(view, rows).capacity, 1)
    pool = int(share.argmax())
    message = f"The highest load is {100 * share[pool]:.0f} %, on {pool_words(view, pool)}."
    if len(rows.demand) == len(view.demands) and view.instance.objective != "latency":
        message = f"Every demand is served, so more qubits would gain nothing. {message}"
    field = pool_field(view, pool)
    return [Reason(code="busiest", constraint=field, where=view.pools[pool], message=message)]


def _outdated_reasons(view: View, plan: EntanglementPlan) -> list[Reason]:
    """Return the rates that a stored schedule misses, which its stored metrics do not show."""
    rows = parse_plan(view, plan).rows
    return [
        Reason(
            code="schedule-outdated",
            constraint=missed.constraint,
            where="stored schedule",
            message=f"{missed.where}.",
        )
        for missed in (() if rows is None else rate_violations(view, rows))
    ]


def _binding_constraints(view: View, certificate: EntanglementCertificate | None) -> list[Reason]:
    """Return the pools or nodes with the largest dual variables in a certificate."""
    if isinstance(certificate, KnapsackCertificate) and certificate.pool < len(view.pools):
        pool = certificate.pool
        qubits = pool_words(view, pool)
        message = f"With these periods and protocols, no better set of demands fits on {qubits}."
        field = pool_field(view, pool)
        return [
            Reason(code="pools-bind", constraint=field, where=view.pools[pool], message=message)
        ]
    if isinstance(certificate, BranchingCertificate):
        return _binding_in_tree(view, certificate)
    if isinstance(certificate, NodeUseCertificate):
        names, duals = view.network.names, certificate.price
        message = "The communication qubits of these nodes limit any protocol on any route."
        field = "topology.communication_qubits"
    elif isinstance(certificate, UtilisationCertificate):
        names, duals = view.pools, certificate.price
        message = (
            "These qubits limit the plan. One more would raise the best possible value by at most "
            "{}, and the plan may gain less."
        )
        field = "topology"
    else:
        return []
    binding = sorted((pool for pool in range(min(len(duals), len(names))) if duals[pool] > 0),
                  key=lambda pool: -duals[pool])[:_SHOWN]  # fmt: skip
    if not binding:
        return []
    shadow_prices = ", ".join(f"{duals[pool]:.3g} at {names[pool]}" for pool in binding)
    where = ", ".join(names[pool] for pool in binding)
    if isinstance(certificate, UtilisationCertificate):
        field = pool_field(view, binding[0])
    return [
        Reason(
            code="pools-bind", constraint=field, where=where, message=message.format(shadow_prices)
        )
    ]


def _binding_in_tree(view: View, certificate: BranchingCertificate) -> list[Reason]:
    """Return the pools with a positive dual at the most leaves, and the conflict sets."""
    binding_leaves = (np.atleast_2d(certificate.price) > 0).sum(axis=0)[: len(view.pools)]
    binding = [
        int(pool)
        for pool in np.argsort(-binding_leaves, kind="stable")[:_SHOWN]
        if binding_leaves[pool] > 0
    ]
    reasons = [
        Reason(
            code="demands-exclude",
            constraint="workload",
            where=", ".join(view.described(j) for j in members if j < len(view.demands)),
            message="These demands cannot all be served, whatever their start times.",
        )
        for members in certificate.crowds[:_SHOWN]
    ]
    if binding:
        qubits = ", ".join(pool_words(view, pool) for pool in binding)
        message = f"No better set of demands fits into the time of {qubits}."
        where = ", ".join(view.pools[pool] for pool in binding)
        reasons.insert(0, Reason(code="pools-bind", constraint=pool_field(view, binding[0]),
                               where=where, message=message))  # fmt: skip
    return reasons
