"""Verification of certificates: every bound is recomputed from the instance, without a solver.

`check_certificate` selects the check for the kind of certificate. Each check refuses a certificate
whose arrays have the wrong shape or range, recomputes the bound from the certificate's dual
variables, and compares the result with the claimed bound.

`lower(x, n)` and `upper(x, n)` widen x by the rounding error of n floating-point operations.
`keeps_digits` says that numbers are neither so small nor so large that this error bound fails.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import keeps_digits, lower, upper
from planner.models.expert_placement.evaluation.quantities import expert_rules
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.proofs import packings, partitions
from planner.models.expert_placement.proofs.certificate import (
    ConflictCertificate,
    FanOutCertificate,
    PartitionCertificate,
    PeakCertificate,
    PriceCertificate,
    ShortageCertificate,
    WindowCertificate,
)
from planner.models.expert_placement.proofs.infeasibility import overload, shortage
from planner.models.expert_placement.proofs.locality.fan_out import fan_out_bound
from planner.models.expert_placement.proofs.locality.windows import (
    are_valid_windows,
    chain_bound,
    levels,
)
from planner.models.expert_placement.proofs.peaks import layers as peak_layers
from planner.models.expert_placement.proofs.rule_conflicts import layer_rows, rule_conflict
from planner.models.expert_placement.proofs.shared_replicas import ReplicaDemand
from planner.models.expert_placement.view import View

_ENUMERATION_MARGIN = 2e-13
"""Relative margin on an enumerated peak: twice the tolerance of `packings.is_lower_bound`."""


def check_certificate(instance: ExpertPlacement, certificate: Certificate) -> CheckedBound:
    """Return the bound or the infeasibility that a certificate proves, or a refusal.

    Bounds apply to the recorded tokens that the plan is optimised for (`view.profile`), not to any
    that are held out for evaluation.
    """
    view = instance.view
    objective = instance.objective

    match certificate:
        case ShortageCertificate():
            return _check_shortage(view, certificate.layer)
        case ConflictCertificate():
            return _check_conflict(instance, certificate)
        # `shortage` finds, by counting, that slots, memory, pins or moves allow no placement.
        case _ if shortage(view) is not None:
            return refused("certificate-kind", "there is no placement to bound")
        case PeakCertificate() if instance.balances:  # The objective is a peak load.
            return _check_peaks(view, certificate)
        case WindowCertificate() if objective in ("affinity", "max_link"):
            return _check_windows(view, certificate)
        # This certificate is checked by enumeration, so the instance must be small enough for that.
        case PartitionCertificate() if partitions.work(view) <= partitions.WORK:
            return _check_partitions(view, certificate.bound)
        case FanOutCertificate() if objective == "fan_out":
            return _checked_bound(view, certificate.bound, fan_out_bound(view))
        case PriceCertificate() if objective == "distance":
            return _check_duals(view, certificate)
    return refused("certificate-kind", f"`{certificate.kind}` proves nothing about this instance")


def lagrangian_bound(view: View, slot_duals: FloatArray, gpu_duals: FloatArray) -> float:
    """Return the Lagrangian lower bound on the objective `distance`.

    A token that is processed on GPU g in layer l travels the distance detour[l, g]. The multipliers
    u = `slot_duals` [L, G] relax the limit of S experts per GPU and layer, and v = `gpu_duals` [G]
    the limit of C experts per GPU over all layers. Each expert e then takes its cheapest GPU:

        sum_{l,e} min_g (loads[l, e] detour[l, g] + u[l, g] + v[g]) - S sum(u) - C sum(v)
    """
    loads = view.profile.loads  # [L, E] tokens
    detour = view.detour  # [L, G] cost per token

    # The reduced costs [L, E, G] are infinite where a pin excludes the GPU.
    reduced_costs = loads[:, :, None] * detour[:, None] + (slot_duals + gpu_duals)[:, None]
    if view.pin_mask is not None:
        reduced_costs[~view.pin_mask.swapaxes(1, 2)] = np.inf
    assignment_cost = math.fsum(reduced_costs.min(axis=2).ravel())

    gpu_capacity, _ = view.capacity  # C, and the name of the field that sets it.
    slot_value = view.slots * math.fsum(slot_duals.ravel())
    capacity_value = slot_value + gpu_capacity * math.fsum(gpu_duals)
    bound = max(lower(assignment_cost, 6) - upper(capacity_value, 4), 0.0)

    # With integer data, the optimum is an integer too.
    is_integral = (loads == np.rint(loads)).all() and (detour == np.rint(detour)).all()
    return float(math.ceil(bound)) if is_integral else bound


def _checked_bound(
    view: View, claimed: float, value: float, *, by_enumeration: bool = False
) -> CheckedBound:
    """Return the recomputed bound `value`, with a violation if `claimed` disagrees."""
    name = view.fields.objective
    return CheckedBound(
        bounds={name: value},
        source="enumeration" if by_enumeration else "certificate",
        violations=tuple(compare_values(name, claimed, value)),
    )


def _check_shortage(view: View, layer: int | None) -> CheckedBound:
    """Verify infeasibility; `layer`, if given, is claimed to be unable to meet the load cap."""
    reason = shortage(view)
    if reason is None and layer is not None and layer < view.layers:
        reason = overload(view, layer)

    if reason is None:
        return refused("certificate-value", "the certificate shows no shortage")
    return CheckedBound(bounds={}, infeasible=True, reasons=(reason,))


def _check_conflict(instance: ExpertPlacement, certificate: ConflictCertificate) -> CheckedBound:
    """Verify that no placement of a layer meets `constraints`."""
    view, layer, multipliers = instance.view, certificate.layer, certificate.multipliers
    rules = expert_rules(instance)
    if not rules or layer >= view.layers:
        return refused("certificate-shape", f"there are no constraints on MoE layer {layer}")

    rows = layer_rows(view, rules, layer)
    if len(multipliers) != len(rows.lower) or not keeps_digits(multipliers):
        return refused("certificate-shape", "the multipliers do not match the rows of the layer")

    reason = rule_conflict(rules, layer, rows, multipliers)
    if reason is None:
        return refused("certificate-value", "the certificate shows no conflict")
    return CheckedBound(bounds={}, infeasible=True, reasons=(reason,))


def _check_partitions(view: View, claimed: float) -> CheckedBound:
    """Verify a claimed optimum by solving the small instance again."""
    optimum = partitions.optimal_cost(view)
    if math.isinf(optimum):
        return refused("certificate-kind", "no placement meets the load cap")

    # An integer optimum is taken as exact. Any other is lowered by the rounding error of its sums.
    if not optimum.is_integer():
        optimum = lower(optimum, view.layers + view.slots_per_layer**2)
    return _checked_bound(view, claimed, optimum, by_enumeration=True)


def _check_peaks(view: View, certificate: PeakCertificate) -> CheckedBound:
    """Verify a bound on a load objective, for which each layer takes the best of three bounds."""
    # 1. The counting bound [L] follows from the loads and slots, and needs no certificate.
    layer_bounds = peak_layers.layer_bounds(view)

    # 2. The LP dual bound applies if spare slots hold replicas. Each recorded batch would best
    # replicate its own busiest experts, but one choice must serve them all. The multipliers [L,
    # replicas] are the duals of the replicas that the batches would choose.
    multipliers = certificate.multipliers
    if multipliers is not None:
        demand = ReplicaDemand(view) if view.has_replicas else None
        if demand is None or multipliers.shape != demand.shape:
            return refused("certificate-shape", "the multipliers do not match the spare replicas")
        if multipliers.min() <= 0 or not keeps_digits(multipliers):
            return refused("certificate-price", "a multiplier is not positive, or out of range")
        layer_bounds = np.maximum(layer_bounds, demand.bounds(multipliers))

    # 3. The certificate may claim a least peak [L] for each layer. A claim above both of the other
    # bounds is verified by exhaustive search.
    claimed_peaks = certificate.exhausted
    if claimed_peaks is not None:
        if len(claimed_peaks) != view.layers or not keeps_digits(claimed_peaks):
            return refused(
                "certificate-shape",
                f"the certificate does not have one peak for each of {view.layers} layers",
            )
        for layer in np.flatnonzero(claimed_peaks > layer_bounds).tolist():
            peak = float(claimed_peaks[layer])
            if not packings.is_lower_bound(view, layer, peak):
                where = f"MoE layer {layer} is not shown to have a peak of {peak:g}"
                return refused("certificate-value", where)
        layer_bounds = np.maximum(layer_bounds, claimed_peaks * (1 - _ENUMERATION_MARGIN))

    bound = peak_layers.load_bound(view, layer_bounds)
    return _checked_bound(view, certificate.bound, bound, by_enumeration=claimed_peaks is not None)


def _check_windows(view: View, certificate: WindowCertificate) -> CheckedBound:
    """Verify a bound on `affinity` or `max_link` from windows of consecutive layers.

    Both objectives measure the tokens that change GPU or node from one layer to the next. A
    *window* is a range of layers, with the data that bound how many tokens can stay in place there.
    """
    # Traffic is bounded at two levels, between GPUs and between nodes, each with its own windows.
    windows_by_level = (certificate.gpus, certificate.nodes)
    if view.may_replicate and any(windows_by_level):
        return refused("certificate-kind", "window bounds are not valid with replicas")
    for level, windows in zip(levels(view), windows_by_level, strict=True):
        if not are_valid_windows(view, level, windows):
            return refused("certificate-shape", "the windows do not fit the layers and slots")

    bound = chain_bound(view, certificate.gpus, certificate.nodes)
    return _checked_bound(view, certificate.bound, bound)


def _check_duals(view: View, certificate: PriceCertificate) -> CheckedBound:
    """Verify a bound on `distance` from the duals of the capacity constraints."""
    slot_duals = certificate.slot_prices
    gpu_duals = certificate.gpu_prices
    if slot_duals.shape != (view.layers, view.gpus) or len(gpu_duals) != view.gpus:
        return refused("certificate-shape", "the dual variables do not match the layers and GPUs")
    if not all(duals.min() >= 0 and keeps_digits(duals) for duals in (slot_duals, gpu_duals)):
        return refused("certificate-price", "a dual variable is negative or out of range")

    return _checked_bound(view, certificate.bound, lagrangian_bound(view, slot_duals, gpu_duals))
