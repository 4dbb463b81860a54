"""The proofs and their checks: a flow that every split must cut, or the list of all splits."""

from typing import Literal

import numpy as np

from planner.models.base.arrays import FloatArray, Floats, IntArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import CheckedBound
from planner.models.base.refusals import compare_values, refused
from planner.models.base.rounding import COMBINATORIAL, keeps_digits, lower, upper
from planner.models.network_split.enumeration import optimum
from planner.models.network_split.instance import Mask, NetworkSplit, View

CLAIMS = {
    "certificate-flow": ("A flow exceeds a capacity, or is not conserved.", "5 ms on an arc of 4"),
}


class FlowCertificate(Certificate):
    """A flow whose value bounds a weighted sum of device, link and cloud time from below."""

    kind: Literal["flow"] = "flow"
    flow: Floats
    """Seconds on each arc of `network`."""
    weights: tuple[float, float, float] = (1.0, 1.0, 1.0)


class EnumerationCertificate(Certificate):
    """The best objective over all splits; verification enumerates them."""

    kind: Literal["enumeration"] = "enumeration"
    value: float


CERTIFICATES = (FlowCertificate, EnumerationCertificate)


def network(view: View, stays: Mask, prices: FloatArray) -> tuple[IntArray, IntArray, FloatArray]:
    """Return tails, heads and capacities of the arcs whose cuts cost `prices` times the loads.

    After Hu et al., INFOCOM 2019 (DADS). The device is on the side of the source, node 0; the
    output of node v is node n + v, and 2n is the sink.
    """
    n = len(view.names)
    nodes, endless = np.arange(n), np.full(len(view.tail), np.inf)
    arcs = (
        (np.full(n - 1, 0), nodes[1:], np.where(stays, np.inf, prices[2] * view.cloud)[1:]),
        (nodes, np.full(n, 2 * n), prices[0] * view.device),
        (nodes, n + nodes, prices[1] * view.output),
        (n + view.tail, view.head, endless),
        (view.head, view.tail, endless),  # Nothing comes back from the cloud.
    )
    tail, head, capacity = map(np.concatenate, zip(*arcs, strict=True))
    return tail[head > 0], head[head > 0], capacity[head > 0].astype(float)


def check_certificate(
    instance: NetworkSplit, proof: FlowCertificate | EnumerationCertificate
) -> CheckedBound:
    """Return the bound that follows, rounded down."""
    if isinstance(proof, FlowCertificate):
        return _check_flow(instance, proof.flow, np.array(proof.weights))
    if (least := optimum(instance)) is None:
        return refused("certificate-kind", "there are too many splits to enumerate")
    wrong = tuple(compare_values(instance.goal, proof.value, least))
    bounds = {instance.goal: lower(least, len(instance.view.names) + 4)}
    return CheckedBound(bounds=bounds, source="enumeration", violations=wrong)


def _check_flow(instance: NetworkSplit, flow: FloatArray, weights: FloatArray) -> CheckedBound:
    if weights.min() < 0 or not weights.any() or not keeps_digits(np.append(weights, flow)):
        return refused("certificate-price", "weights or flows")
    tail, head, capacity = network(instance.view, instance.stays, weights * instance.pace)
    if len(flow) != len(tail):
        return refused("certificate-shape", f"{len(flow)} flows on {len(tail)} arcs")
    if (outside := (flow < 0) | (flow > capacity)).any():
        return refused("certificate-flow", f"the capacity of arc {outside.argmax()}")
    inflow, outflow = (np.bincount(end, flow, head.max() + 1) for end in (head, tail))
    made, through = (outflow - inflow)[1:-1], (outflow + inflow)[1:-1]
    if (leaks := abs(made) > COMBINATORIAL * flow.max()).any():
        return refused("certificate-flow", f"conservation at node {leaks.argmax() + 1}")
    # Every cut carries what reaches the sink, less what rounding lets inner nodes make.
    doubt = through * np.bincount(np.r_[head, tail])[1:-1] * np.finfo(float).eps
    cut = max(0, lower(inflow[-1], len(flow)) - upper((made.clip(0) + doubt).sum(), len(flow)))
    if instance.goal == "period":
        bound = cut / weights.sum()
    else:
        bound = min(cut / weights.max() + instance.uplink.latency, instance.view.device.sum())
    return CheckedBound(bounds={instance.goal: lower(float(bound), len(flow))})
