"""Verification of certificates: every bound is recomputed from the instance, without a solver."""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import keeps_digits, lower, upper
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.proofs import locality, packings, partitions, peaks
from planner.models.expert_placement.proofs.certificate import (
    FanOutCertificate,
    PartitionCertificate,
    PeakCertificate,
    PriceCertificate,
    ShortageCertificate,
    WindowCertificate,
)
from planner.models.expert_placement.proofs.infeasibility import overload, shortage
from planner.models.expert_placement.proofs.shared_replicas import ReplicaDemand
from planner.models.expert_placement.view import View


def check_certificate(instance: ExpertPlacement, certificate: Certificate) -> CheckedBound:
    """Return what a certificate proves about the profile tokens, recomputed without a solver."""
    view, objective = instance.view, instance.objective
    match certificate:
        case ShortageCertificate():
            return _check_shortage(view, certificate.layer)
        case _ if shortage(view) is not None:
            return refused("certificate-kind", "there is no placement to bound")
        case PeakCertificate() if instance.balances:
            return _check_peaks(view, certificate)
        case WindowCertificate() if objective in ("affinity", "max_link"):
            return _check_windows(view, certificate)
        case PartitionCertificate() if partitions.work(view) <= partitions.WORK:
            return _check_partitions(view, certificate.bound)
        case FanOutCertificate() if objective == "fan_out":
            return _checked_bound(view, certificate.bound, locality.fan_out_bound(view))
        case PriceCertificate() if objective == "distance":
            return _check_duals(view, certificate)
    return refused("certificate-kind", f"`{certificate.kind}` proves nothing about this instance")


def lagrangian_bound(view: View, slot_duals: FloatArray, gpu_duals: FloatArray) -> float:
    """Return the Lagrangian lower bound on `distance`, for capacity duals [L, G] and [G].

    Each expert takes the GPU of lowest cost plus duals; the duals times the capacities are
    subtracted.
    """
    loads, detour = view.profile.loads, view.detour
    reduced_costs = loads[:, :, None] * detour[:, None] + (slot_duals + gpu_duals)[:, None]
    if view.allowed is not None:
        reduced_costs[~view.allowed.swapaxes(1, 2)] = np.inf
    capacity_value = view.slots * math.fsum(slot_duals.ravel()) + view.capacity[0] * math.fsum(
        gpu_duals
    )
    bound = max(
        lower(math.fsum(reduced_costs.min(axis=2).ravel()), 6) - upper(capacity_value, 4), 0.0
    )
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
    reason = shortage(view)
    if reason is None and layer is not None and layer < view.layers:
        reason = overload(view, layer)
    if reason is None:
        return refused("certificate-value", "the certificate shows no shortage")
    return CheckedBound(bounds={}, infeasible=True, reasons=(reason,))


def _check_partitions(view: View, claimed: float) -> CheckedBound:
    optimum = partitions.optimal_cost(view)
    if math.isinf(optimum):
        return refused("certificate-kind", "no placement meets the load cap")
    optimum = optimum if optimum.is_integer() else lower(optimum, view.layers + view.width**2)
    return _checked_bound(view, claimed, optimum, by_enumeration=True)


def _check_peaks(view: View, certificate: PeakCertificate) -> CheckedBound:
    layer_bounds, claims = peaks.layer_bounds(view), certificate.exhausted
    if (multipliers := certificate.multipliers) is not None:
        demand = ReplicaDemand(view) if view.has_replicas else None
        if demand is None or multipliers.shape != demand.shape:
            return refused("certificate-shape", "the multipliers do not match the spare replicas")
        if multipliers.min() <= 0 or not keeps_digits(multipliers):
            return refused("certificate-price", "a multiplier is not positive, or out of range")
        layer_bounds = np.maximum(layer_bounds, demand.bounds(multipliers))
    if claims is not None:
        if len(claims) != view.layers or not keeps_digits(claims):
            return refused(
                "certificate-shape",
                f"the certificate does not have one peak for each of {view.layers} layers",
            )
        for layer in np.flatnonzero(claims > layer_bounds).tolist():
            if not packings.is_lower_bound(view, layer, float(claims[layer])):
                where = f"MoE layer {layer} is not shown to have a peak of {claims[layer]:g}"
                return refused("certificate-value", where)
        layer_bounds = np.maximum(layer_bounds, claims * (1 - 2e-13))
    bound = peaks.load_bound(view, layer_bounds)
    return _checked_bound(view, certificate.bound, bound, by_enumeration=claims is not None)


def _check_windows(view: View, certificate: WindowCertificate) -> CheckedBound:
    windows = (certificate.gpus, certificate.nodes)
    if view.fills_slots and any(windows):
        return refused("certificate-kind", "window bounds are not valid with replicas")
    for level, level_windows in zip(locality.levels(view), windows, strict=True):
        if not locality.are_valid_windows(view, level, level_windows):
            return refused("certificate-shape", "the windows do not fit the layers and slots")
    return _checked_bound(view, certificate.bound, locality.chain_bound(view, *windows))


def _check_duals(view: View, certificate: PriceCertificate) -> CheckedBound:
    slots, gpus = certificate.slot_prices, certificate.gpu_prices
    if slots.shape != (view.layers, view.gpus) or len(gpus) != view.gpus:
        return refused("certificate-shape", "the dual variables do not match the layers and GPUs")
    if not all(duals.min() >= 0 and keeps_digits(duals) for duals in (slots, gpus)):
        return refused("certificate-price", "a dual variable is negative or out of range")
    return _checked_bound(view, certificate.bound, lagrangian_bound(view, slots, gpus))
