"""Re-checks certificates: every bound is computed anew, nothing in them is believed."""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import keeps_digits, lower, upper
from planner.models.expert_placement.certificate import (
    FanOutCertificate,
    PartitionCertificate,
    PeakCertificate,
    PriceCertificate,
    ShortageCertificate,
    WindowCertificate,
)
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.proofs import packings, partitions, peaks, staying
from planner.models.expert_placement.proofs.shortage import overload, shortage
from planner.models.expert_placement.view import View


def check_certificate(instance: ExpertPlacement, certificate: Certificate) -> CheckedBound:
    """Return what a certificate proves about the profile tokens, recomputed without a solver."""
    view, goal = instance.view, instance.objective
    match certificate:
        case ShortageCertificate():
            return _check_shortage(view, certificate.layer)
        case _ if shortage(view) is not None:
            return refused("certificate-kind", "there is no placement to bound")
        case PeakCertificate() if instance.balances:
            return _check_peaks(view, certificate)
        case WindowCertificate() if goal in ("affinity", "max_link"):
            return _check_windows(view, certificate)
        case PartitionCertificate() if partitions.work(view) <= partitions.WORK:
            return _check_partitions(view, certificate.bound)
        case FanOutCertificate() if goal == "fan_out":
            return _proved(view, certificate.bound, staying.fan_out_bound(view))
        case PriceCertificate() if goal == "distance":
            return _check_prices(view, certificate)
    return refused("certificate-kind", f"`{certificate.kind}` proves nothing about this instance")


def price_bound(view: View, slot_prices: FloatArray, gpu_prices: FloatArray) -> float:
    """Return the bound on `distance`: each expert takes its cheapest GPU, all room is refunded."""
    loads, detour = view.profile.loads, view.detour
    offers = loads[:, :, None] * detour[:, None] + (slot_prices + gpu_prices)[:, None]
    if view.allowed is not None:
        offers[~view.allowed.swapaxes(1, 2)] = np.inf
    refund = view.slots * math.fsum(slot_prices.ravel()) + view.capacity[0] * math.fsum(gpu_prices)
    least = max(lower(math.fsum(offers.min(axis=2).ravel()), 6) - upper(refund, 4), 0.0)
    is_whole = (loads == np.rint(loads)).all() and (detour == np.rint(detour)).all()
    return float(math.ceil(least)) if is_whole else least


def _proved(view: View, claimed: float, value: float, *, tried_all: bool = False) -> CheckedBound:
    name = view.fields.objective
    return CheckedBound(
        bounds={name: value},
        source="enumeration" if tried_all else "certificate",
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
    least = partitions.least_cost(view)
    if math.isinf(least):
        return refused("certificate-kind", "no placement meets the load cap")
    least = least if least.is_integer() else lower(least, view.layers + view.width**2)
    return _proved(view, claimed, least, tried_all=True)


def _check_peaks(view: View, certificate: PeakCertificate) -> CheckedBound:
    least, claims = peaks.least_costs(view), certificate.exhausted
    if claims is not None:
        if len(claims) != view.layers or not keeps_digits(claims):
            return refused(
                "certificate-shape",
                f"the certificate does not have one peak for each of {view.layers} layers",
            )
        for layer in np.flatnonzero(claims > least).tolist():
            if not packings.is_least(view, layer, float(claims[layer])):
                where = f"MoE layer {layer} is not shown to have a peak of {claims[layer]:g}"
                return refused("certificate-value", where)
        least = np.maximum(least, claims * (1 - 2e-13))
    bound = peaks.load_bound(view, least)
    return _proved(view, certificate.bound, bound, tried_all=claims is not None)


def _check_windows(view: View, certificate: WindowCertificate) -> CheckedBound:
    windows = (certificate.gpus, certificate.nodes)
    if view.has_copies and any(windows):
        return refused("certificate-kind", "window bounds are not valid with replicas")
    for level, each in zip(staying.levels(view), windows, strict=True):
        if not staying.are_shaped(view, level, each):
            return refused("certificate-shape", "the windows do not fit the layers and slots")
    return _proved(view, certificate.bound, staying.chain_bound(view, *windows))


def _check_prices(view: View, certificate: PriceCertificate) -> CheckedBound:
    slots, gpus = certificate.slot_prices, certificate.gpu_prices
    if slots.shape != (view.layers, view.gpus) or len(gpus) != view.gpus:
        return refused("certificate-shape", "the dual variables do not match the layers and GPUs")
    if not all(prices.min() >= 0 and keeps_digits(prices) for prices in (slots, gpus)):
        return refused("certificate-price", "a dual variable is negative or out of range")
    return _proved(view, certificate.bound, price_bound(view, slots, gpus))
