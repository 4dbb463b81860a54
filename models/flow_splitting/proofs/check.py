"""Certificate verification: recomputes every claimed bound from the instance, without a solver.

A certificate of bounds has one proof for each step of the workload. A proof names its argument and
supplies what that argument needs, such as link lengths (dual variables) for a metric bound. The
bound is recomputed and compared with the claimed value. A certificate of infeasibility names a flow
without a path.

A certificate of bounds may also claim that every plan whose objective is at most `parts_at` has at
least `parts` subflows.

The network is either a leaf-spine `view.fabric` or a graph `view.network`; the other is `None`.
"""

import math

from planner.models.base.arrays import IntArray
from planner.models.base.errors import PicklableError
from planner.models.base.evaluation import CheckedBound, Violation
from planner.models.base.refusals import certificate_violation, compare_values
from planner.models.base.rounding import agrees, lower
from planner.models.flow_splitting.costs.constraints.cuts import ruled_cut_bound, ruled_jobs_bound
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.bounds import (
    arc_metric_bound,
    counting_bound,
    degree_bound,
    metric_bound,
    subflow_bound,
)
from planner.models.flow_splitting.proofs.budget_bound import budget_bound
from planner.models.flow_splitting.proofs.certificate import (
    ArcMetricProof,
    BoundsCertificate,
    BudgetProof,
    CountingProof,
    DegreeProof,
    EnumerationProof,
    MetricProof,
    RuledCutProof,
    StepProof,
    UnreachableCertificate,
)
from planner.models.flow_splitting.proofs.enumeration import step_bound
from planner.models.flow_splitting.proofs.reachability import explain_unreachable, is_unreachable
from planner.models.flow_splitting.view import View

# The meaning of each violation code of this problem, and an example.
CLAIMS = {
    "certificate-length": ("A length is negative, or the lengths prove nothing.", "`up: [[-1]]`"),
    "certificate-reachable": (
        "A flow claimed to be disconnected can reach its target.",
        "a detour over another spine",
    ),
}


class ProofError(PicklableError, ValueError):
    """A proof that is invalid for this instance; `violation` says why."""

    def __init__(self, code: str, where: str) -> None:
        self.violation = certificate_violation(code, where)
        super().__init__(where)


def check_certificate(
    instance: FlowSplitting, certificate: BoundsCertificate | UnreachableCertificate
) -> CheckedBound:
    """Return the bounds that a certificate proves for an instance, and its false claims.

    The bound on `completion_time` (or `max_utilisation`) is the sum of the steps' bounds, weighted
    by their repeats. The bound on `parts`, the number of subflows, is valid for plans whose
    objective is at most `parts_at`, which is returned as `holds_at`. Without `parts_at` it is the
    number of flows. A `parts_at` below the proven bound applies to no plan and is rejected.
    """
    if isinstance(certificate, UnreachableCertificate):
        return _check_unreachable(instance, certificate)

    checked = _check_bounds(instance.view, certificate)
    if checked.violations and instance._has_constraints_in_view:
        # A bound without the constraints holds with them, but has another value on their view.
        relaxed = _check_bounds(instance.free_view, certificate)
        return checked if relaxed.violations else relaxed
    return checked


def _check_bounds(view: View, certificate: BoundsCertificate) -> CheckedBound:
    if len(certificate.steps) != len(view.steps):
        where = f"there are {len(certificate.steps)} proofs for {len(view.steps)} steps"
        return _rejected("certificate-shape", where)

    step_bounds: list[float] = []
    violations: list[Violation] = []
    for number, (step, proof) in enumerate(zip(view.steps, certificate.steps, strict=True)):
        where = f"step {number} ({step.label})"
        try:
            bound = _recompute(view, step, proof, where)
        except ProofError as error:
            violations.append(error.violation)
            continue
        step_bounds.append(bound)
        violations += compare_values(where, proof.value, bound)
    if len(step_bounds) < len(view.steps):
        return CheckedBound(bounds={}, violations=tuple(violations))

    # Round the total down by the error of two operations: a product, and the exact sum `fsum`,
    # which rounds only its result.
    terms = [step.repeat * bound for step, bound in zip(view.steps, step_bounds, strict=True)]
    total = lower(math.fsum(terms), 2)
    violations += compare_values(view.objective, certificate.value, total)

    subflows, holds_at, subflow_violations = _check_subflow_bound(view, certificate, total)
    is_enumerated = any(isinstance(proof, EnumerationProof) for proof in certificate.steps)
    return CheckedBound(
        bounds={view.objective: total, "parts": subflows},
        holds_at=holds_at,
        source="enumeration" if is_enumerated else "certificate",
        violations=(*violations, *subflow_violations),
    )


def _rejected(code: str, where: str) -> CheckedBound:
    """Return the result for a certificate that proves nothing."""
    return CheckedBound(bounds={}, violations=(certificate_violation(code, where),))


def _check_subflow_bound(
    view: View, certificate: BoundsCertificate, total: float
) -> tuple[int, float | None, list[Violation]]:
    """Return the subflow bound, the objective up to which it holds, and any false claims.

    `total` is the proven bound of the objective.
    """
    flows = sum(len(step.traffic) for step in view.steps)  # Every flow needs one subflow.
    holds_at = certificate.parts_at
    if certificate.parts is None and holds_at is None:
        return flows, None, []
    if certificate.parts is None or holds_at is None:
        where = "`parts` and `parts_at` are given together or not at all"
        return flows, None, [certificate_violation("certificate-shape", where)]
    if holds_at < total and not agrees(holds_at, total):
        where = f"parts_at: {holds_at!r} is below the bound {total!r}, so no plan is as good"
        return flows, None, [certificate_violation("certificate-value", where)]

    subflows = subflow_bound(view, holds_at)
    if certificate.parts == subflows:
        return subflows, holds_at, []
    where = f"parts: claimed {certificate.parts}, recomputed {subflows}"
    return subflows, holds_at, [certificate_violation("certificate-value", where)]


def _recompute(view: View, step: Step, proof: StepProof, where: str) -> float:
    """Return the bound that a proof gives for one step, ignoring its claimed value.

    - Degree: no NIC, leaf or pair of leaves can exceed the total rate of its links.
    - Metric: for any link lengths, the time is at least A / B. Here A is the sum of size * distance
      over the flows, and B the sum of rate * length over the links.
    - Budget: the user limits the number of subflows; `view.limits` is `None` without such a limit.
    - Counting: a link carries an integer number of flows if they are unsplittable ("whole").
    """
    if isinstance(proof, DegreeProof):
        return degree_bound(view, step)
    if isinstance(proof, RuledCutProof):
        return ruled_jobs_bound(view, step) if proof.by_phase else ruled_cut_bound(view, step)
    if isinstance(proof, MetricProof):
        return _recompute_metric(view, step, proof, where)
    if isinstance(proof, ArcMetricProof):
        return _recompute_arc_metric(view, step, proof, where)
    if isinstance(proof, BudgetProof):
        if view.limits is None:
            raise ProofError("certificate-kind", f"{where}: `limits` sets no budget of subflows")
        return budget_bound(view, step)
    if isinstance(proof, CountingProof):
        if view.splitting != "whole":
            raise ProofError("certificate-kind", f"{where}: counting needs `splitting: whole`")
        return counting_bound(view, step)

    bound = step_bound(view, step)  # The remaining kind is `EnumerationProof`.
    if bound is None:
        raise ProofError("certificate-kind", f"{where}: too large to enumerate")
    return bound


def _recompute_metric(view: View, step: Step, proof: MetricProof, where: str) -> float:
    """Return the metric bound of a fabric, after checking the form of the lengths.

    The proof puts the leaves and the spines into classes, whose links share a length. `proof.up`
    and `proof.down` hold the length[leaf class, spine class] of uplinks and downlinks.
    """
    fabric = view.fabric
    if fabric is None:
        raise ProofError("certificate-kind", f"{where}: a graph has lengths by arc")

    shape = proof.up.shape
    leaf_classes, spine_classes = shape
    _check_classes("leaf_class", proof.leaf_class, fabric.leaves, leaf_classes, where)
    _check_classes("spine_class", proof.spine_class, fabric.spines, spine_classes, where)
    if proof.down.shape != shape:
        message = f"`up` has the shape {shape} and `down` {proof.down.shape}"
        raise ProofError("certificate-shape", f"{where}: {message}")
    if (proof.up < 0).any() or (proof.down < 0).any():
        raise ProofError("certificate-length", f"{where}: a length is negative")

    try:
        return metric_bound(view, step, proof.up, proof.down, proof.leaf_class, proof.spine_class)
    except ValueError as error:
        raise ProofError("certificate-length", f"{where}: {error}") from None


def _check_classes(field: str, class_of: IntArray, switches: int, classes: int, where: str) -> None:
    """Raise `ProofError` unless `class_of` assigns one of the classes to each of the switches."""
    is_in_range = bool(((class_of >= 0) & (class_of < classes)).all())
    # More classes than switches are never needed, and their distances could fill the memory.
    if class_of.shape != (switches,) or not is_in_range or classes > switches:
        message = f"`{field}` does not give one of {classes} classes to each of {switches}"
        raise ProofError("certificate-shape", f"{where}: {message}")


def _recompute_arc_metric(view: View, step: Step, proof: ArcMetricProof, where: str) -> float:
    """Return the metric bound of one length per arc, after checking their form."""
    # A fabric takes one length per link (`has_route_lengths`) only if it has core switches, several
    # planes, or flows that are pinned to a path. Any other fabric needs a `MetricProof`.
    if view.fabric is not None and not view.has_route_lengths:
        raise ProofError("certificate-kind", f"{where}: a fabric has lengths by leaf and spine")
    if view.network is not None and len(proof.length) != len(view.network.rate):
        message = f"there are {len(proof.length)} lengths for {len(view.network.rate)} arcs"
        raise ProofError("certificate-shape", f"{where}: {message}")
    if (proof.length < 0).any():
        raise ProofError("certificate-length", f"{where}: a length is negative")

    try:
        return arc_metric_bound(view, step, proof.length)
    except ValueError as error:
        raise ProofError("certificate-length", f"{where}: {error}") from None


def _check_unreachable(
    instance: FlowSplitting, certificate: UnreachableCertificate
) -> CheckedBound:
    """Confirm infeasibility if the certificate's flow exists and has no path."""
    steps = instance.view.steps
    if not 0 <= certificate.step < len(steps):
        return _rejected("certificate-shape", f"there is no step {certificate.step}")

    step = steps[certificate.step]
    if not 0 <= certificate.flow < len(step.traffic):
        return _rejected("certificate-shape", f"there is no flow {certificate.flow}")
    if not is_unreachable(instance.view, step, certificate.flow):
        return _rejected("certificate-reachable", f"flow {certificate.flow} has a path")
    return CheckedBound(bounds={}, infeasible=True, reasons=explain_unreachable(instance))
