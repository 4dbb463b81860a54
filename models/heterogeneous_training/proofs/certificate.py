"""Certificates of lower bounds on the training time, and their verification.

A certificate stores only the claimed value. `check_certificate` recomputes the bound of its kind,
or repeats the pruned enumeration with the value as the cutoff. A `null` value claims infeasibility.
"""

import math
from typing import Literal

from planner.models.base.artefacts import Certificate
from planner.models.base.errors import SpentError
from planner.models.base.evaluation import CheckedBound, Reason
from planner.models.base.record import Number
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import lower
from planner.models.heterogeneous_training.costs.graph import graph_bound
from planner.models.heterogeneous_training.costs.grid import neighbour_bound
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.graphs.exhaustion import has_faster_graph
from planner.models.heterogeneous_training.proofs.grids.exhaustion import faster_grid
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import has_faster_pooled
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.reporting.measured_on import measured_plans
from planner.models.heterogeneous_training.search_space.placements import SCOPE

_OPERATIONS = 1_000_000
"""Roundings allowed for between a bound and the simulated schedule."""


class WorkCertificate(Certificate):
    """A bound from work, pipeline bubble and memory; for `scattered`, from nearest neighbours."""

    kind: Literal["work"] = "work"
    value: Number | None
    """Seconds; `null` where there is no plan."""


class ExhaustionCertificate(Certificate):
    """No plan is faster than `value`; verification simulates all that bounds cannot prune."""

    kind: Literal["exhaustion"] = "exhaustion"
    value: Number | None
    """Seconds; `null` where there is no plan."""
    steps: int = 0
    """Verification effort, at about a million steps per second; informational only."""


class PooledCertificate(Certificate):
    """With `profiles`, no placement beats `value`, even with similar clusters pooled."""

    kind: Literal["pooled"] = "pooled"
    value: Number | None
    """Seconds; `null` where there is no plan."""
    steps: int = 0
    """Verification effort, at about a million steps per second; informational only."""


class PeriodCertificate(Certificate):
    """No plan for a `model` beats `value`: its stages could not process all layers in time."""

    kind: Literal["period"] = "period"
    value: Number | None
    """Seconds; `null` where there is no plan."""


CERTIFICATES = (WorkCertificate, ExhaustionCertificate, PooledCertificate, PeriodCertificate)


def work_bound(instance: HeterogeneousTraining) -> float:
    """Return the value of a `WorkCertificate`, infinite where there is no plan."""
    if instance.scattered is not None:
        return neighbour_bound(instance.scattered)
    if instance.graph is not None:
        return graph_bound(instance.graph)
    return instance.view.costs.work_bound()


def check_certificate(
    instance: HeterogeneousTraining,
    certificate: WorkCertificate | ExhaustionCertificate | PooledCertificate | PeriodCertificate,
) -> CheckedBound:
    """Return what a certificate proves, recomputed from its value and the instance alone."""
    value = math.inf if certificate.value is None else certificate.value
    if isinstance(certificate, WorkCertificate):
        # A lower claim is accepted as it stands: stored results have weaker bounds.
        recomputed = work_bound(instance)
        if value > recomputed and math.isinf(value):
            return refused("certificate-value", f"claimed {value}, recomputed {recomputed}")
        if value > recomputed and (violations := tuple(compare_values("value", value, recomputed))):
            return CheckedBound(bounds={}, violations=violations)
        value = min(value, recomputed)
    else:
        try:
            if refusal := _refusal(instance, certificate.kind, value):
                return refusal
        except SpentError:
            return refused("certificate-value", f"too many plans may be faster than {value!r} s")
    # A certificate covers the untried plans; those that ran are evaluated.
    value = min([value, *(seconds for seconds, _ in measured_plans(instance))])
    is_infeasible = math.isinf(value)
    is_contiguous_only = certificate.kind == "exhaustion" and bool(instance.clusters)
    return CheckedBound(
        bounds={} if is_infeasible else {instance.objective_name: lower(value, _OPERATIONS)},
        scope=SCOPE if is_contiguous_only else None,
        source="certificate" if certificate.kind in ("work", "period") else "enumeration",
        infeasible=is_infeasible,
        reasons=infeasibility_reasons(instance) if is_infeasible else (),
    )


def _refusal(instance: HeterogeneousTraining, kind: str, value: float) -> CheckedBound | None:
    """Return why a certificate of this kind does not prove `value`; raises `SpentError`."""
    if kind == "period":
        if not instance.clusters:
            return refused("certificate-kind", "it needs a `model` under cost model 2")
        return instance.view.costs.period_refusal(value)
    if kind == "pooled":
        if not instance.profiles or not (pools := Pools(instance.view)).is_tractable:
            return refused("certificate-kind", "it needs `profiles`, and not too many layers")
        if has_faster_pooled(pools, value, Effort()):
            return refused("certificate-value", f"pooled stages take less than {value!r} s")
    elif has_faster(instance, value, Effort()):
        return refused("certificate-value", f"a plan takes less than {value!r} s")
    return None


def has_faster(instance: HeterogeneousTraining, value: float, effort: Effort) -> bool:
    """Return whether a plan takes less than `value`; raises `SpentError`."""
    if instance.scattered is not None:
        return faster_grid(instance.scattered, value, effort) is not None
    if instance.graph is not None:
        return has_faster_graph(instance.graph, value, effort)
    return instance.view.costs.has_faster(value, effort)


def infeasibility_reasons(instance: HeterogeneousTraining) -> tuple[Reason, ...]:
    """Return the reasons of an instance that is proved to have no plan."""
    if instance.graph is not None:
        message = (
            "The layers do not fit into any stages. Add devices, memory, micro-batches or variants."
        )
        where = instance.summary()
        return (Reason(code="nothing-fits", constraint="graph", where=where, message=message),)
    if (grid := instance.scattered) is not None:
        message = (
            f"{grid.stages * grid.replicas} devices are needed; add some, or lower the degrees."
        )
        return (
            Reason(
                code="no-setting",
                constraint="scattered.regions",
                where=instance.summary(),
                message=message,
            ),
        )
    return instance.view.costs.infeasibility_reasons()
