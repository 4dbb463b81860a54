"""Verification of certificates, from their value and the instance alone.

`check_certificate` recomputes the bound of a certificate's kind, or repeats the pruned enumeration
with its value as the cutoff.
"""

import math

from planner.models.base.errors import SpentError
from planner.models.base.evaluation import CheckedBound, Reason
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import lower
from planner.models.heterogeneous_training.costs.graph import graph_bound
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.certificate import (
    ExhaustionCertificate,
    PeriodCertificate,
    PooledCertificate,
    WorkCertificate,
)
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.graphs.exhaustion import has_faster_graph
from planner.models.heterogeneous_training.proofs.grids.exhaustion import faster_grid
from planner.models.heterogeneous_training.proofs.grids.neighbour_bound import neighbour_bound
from planner.models.heterogeneous_training.proofs.layouts.exhaustion import faster_layout
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.proofs.measured_plans import measured_plans
from planner.models.heterogeneous_training.proofs.profiles.contiguous.branch_and_bound import (
    has_faster_contiguous,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import has_faster_pooled
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.work_bound import least_work_bound
from planner.models.heterogeneous_training.proofs.rejections import (
    layout_reasons,
    per_layer_reasons,
)
from planner.models.heterogeneous_training.search_space.placements import SCOPE

_OPERATIONS = 1_000_000
"""Roundings allowed for between a bound and the simulated schedule."""


def work_bound(instance: HeterogeneousTraining) -> float:
    """Return the value of a `WorkCertificate`, infinite where there is no plan."""
    if instance.scattered is not None:
        return neighbour_bound(instance.scattered)
    if instance.graph is not None:
        return graph_bound(instance.graph)
    if not instance.view.costs.prices_layouts:
        return least_work_bound(instance.view)
    table = table_of(instance.view)
    return float(table.bounds[table.below(math.inf)].min(initial=math.inf))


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
        return period_refusal(instance, value)
    if kind == "pooled":
        if not instance.profiles or not (pools := Pools(instance.view)).is_tractable:
            return refused("certificate-kind", "it needs `profiles`, and not too many layers")
        if has_faster_pooled(pools, value, Effort()):
            return refused("certificate-value", f"pooled stages take less than {value!r} s")
    elif has_faster(instance, value, Effort()):
        return refused("certificate-value", f"a plan takes less than {value!r} s")
    return None


def period_refusal(instance: HeterogeneousTraining, value: float) -> CheckedBound | None:
    """Return why the period bound does not prove `value`, or `None` if it does."""
    if not instance.clusters or not instance.view.costs.prices_layouts:
        return refused("certificate-kind", "it needs a `model` under cost model 2")
    if len(table_of(instance.view).for_all_placements.open_configurations(value).bound):
        return refused("certificate-value", f"the period bound does not reach {value!r} s")
    return None


def has_faster(instance: HeterogeneousTraining, value: float, effort: Effort) -> bool:
    """Return whether a plan takes less than `value`; raises `SpentError`."""
    if instance.scattered is not None:
        return faster_grid(instance.scattered, value, effort) is not None
    if instance.graph is not None:
        return has_faster_graph(instance.graph, value, effort)
    if instance.view.costs.prices_layouts:
        return faster_layout(instance.view, value, effort) is not None
    return has_faster_contiguous(instance.view, value, effort)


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
    if instance.view.costs.prices_layouts:
        return layout_reasons(instance.view)
    return per_layer_reasons(instance.view)
