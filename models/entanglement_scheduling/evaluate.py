"""The evaluator: objective, metrics and constraint violations of one schedule."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.evaluation import Evaluation, Violation
from planner.models.entanglement_scheduling.evaluation.allocation import (
    allocation_metrics,
    budget_violations,
    peak_occupation,
    with_allocation,
)
from planner.models.entanglement_scheduling.evaluation.delivery import delivered_qualities
from planner.models.entanglement_scheduling.evaluation.metrics import measure
from planner.models.entanglement_scheduling.evaluation.objective import (
    mandatory_violations,
    objective_of,
)
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_violations
from planner.models.entanglement_scheduling.evaluation.rates import (
    lane_violations,
    period_notes,
    rate_violations,
)
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.regularity import window_violations
from planner.models.entanglement_scheduling.evaluation.requests import evaluate_allocation
from planner.models.entanglement_scheduling.evaluation.reservations import (
    evaluate_reservations,
    in_other_mode,
)
from planner.models.entanglement_scheduling.evaluation.scope import scope_of
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.evaluation.warnings import (
    served_demands,
    shortfall_notes,
    shortfall_warnings,
)
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    Distil,
    EntanglementPlan,
    PreemptedPlan,
    by_kind,
)
from planner.models.entanglement_scheduling.protocols.physics import reaches
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.view import View

VIOLATIONS = {
    "mandatory-missing": ("A mandatory demand is not admitted.", "`mandatory: true`, left out"),
    "protocol-too-long": (
        "A protocol takes longer than its period; the amount is the excess.",
        "17 slots of 16",
    ),
    "fidelity-too-low": (
        "A protocol misses the requested fidelity; the amount is the shortfall.",
        "0.69 of 0.75",
    ),
    "distillation-not-allowed": (
        "A protocol uses a distillation scheme that `protocols.distillation` does not list.",
        "`scheme: epl`",
    ),
}


@by_kind(reservations=evaluate_reservations, allocation=evaluate_allocation)
def evaluate(instance: EntanglementScheduling, plan: EntanglementPlan) -> Evaluation:
    """Return the objective, metrics and violations of a schedule.

    A malformed plan gets only the violations of `parse_plan`. Those of other plans have the codes
    `mandatory-missing`, `protocol-too-long`, `fidelity-too-low`, `distillation-not-allowed`,
    `rate-missed`, `window-missed`, `jitter-exceeded`, `pool-exceeded`, `qubits-not-assignable` and
    `qubit-budget-exceeded`.
    """
    view = instance.view
    if instance.mode == "reservations" or instance.workload.kind == "requests":
        return in_other_mode(view)
    parsed = parse_plan(view, plan)
    if parsed.rows is None:
        objective = objective_of(view, None)
        return Evaluation(objectives=(objective,), metrics={}, violations=parsed.violations)
    rows, qualities = parsed.rows, delivered_qualities(view, plan, parsed)
    allocated = with_allocation(view, rows)
    violations = (
        *rate_violations(view, rows),
        *(lane_violations(view, rows, qualities) if view.counts_pairs else ()),
        *mandatory_violations(view, rows.demand),
        *_length_violations(rows, view),
        *_fidelity_violations(view, rows, qualities),
        *_distillation_violations(view, plan),
        *window_violations(view, rows),
        *pool_violations(view, rows),
        *budget_violations(allocated),
    )
    served = served_demands(view, rows, parsed.protocols, qualities)
    metrics = measure(allocated, rows, qualities)
    if instance.topology.qubit_budget:
        metrics |= allocation_metrics(view, peak_occupation(view, rows, len(view.pools))[::2])
    return Evaluation(
        objectives=(objective_of(view, rows, qualities),),
        metrics=metrics,
        violations=violations,
        scope=scope_of(view, parsed, paused=isinstance(plan, PreemptedPlan)),
        notes=(*period_notes(view), *shortfall_notes(served)),
        warnings=shortfall_warnings(view, served),
    )


def _length_violations(rows: Timetable, view: View) -> Iterator[Violation]:
    for row in np.flatnonzero(rows.length > rows.period).tolist():
        demand = view.demands[int(rows.demand[row])]
        yield Violation(
            code="protocol-too-long",
            constraint=demand.field,
            where=demand.name,
            amount=float(rows.length[row] - rows.period[row]),
            unit="slots",
        )


def _fidelity_violations(
    view: View, rows: Timetable, qualities: tuple[Quality, ...]
) -> Iterator[Violation]:
    decohered = view.instance.protocols.fidelity == "decohered"
    for demand, quality in zip(rows.demand.tolist(), qualities, strict=False):
        spec = view.demands[demand]
        fidelity = quality.decohered if decohered else quality.fidelity
        if spec.min_fidelity is not None and not reaches(fidelity, spec.min_fidelity):
            yield Violation(
                code="fidelity-too-low",
                constraint=f"{spec.field}.min_fidelity",
                where=spec.name,
                amount=spec.min_fidelity - fidelity,
            )


def _distillation_violations(view: View, plan: EntanglementPlan) -> Iterator[Violation]:
    """Yield protocols that use an unlisted distillation scheme; BBPSSW is always allowed."""
    allowed = {"bbpssw", *view.instance.protocols.distillation}
    used = [] if plan.protocol is None else sorted(set(plan.protocol.tolist()))
    for index in used:
        for number, operation in enumerate(plan.protocols[index].operations):
            if isinstance(operation, Distil) and operation.scheme not in allowed:
                yield Violation(
                    code="distillation-not-allowed",
                    constraint="protocols.distillation",
                    where=f"protocols[{index}].operations[{number}].scheme: {operation.scheme}",
                )
                break
