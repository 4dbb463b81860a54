"""Lower bounds on the latency or the period of any split, and their verification.

A split puts each layer of a neural network on the device or in the cloud. It has four times: on
the device, on the uplink, in the cloud and on the downlink. The *period* is the largest of them.
The *latency* is their sum, plus the link's own latency if the cloud is used.

`network` builds a flow network in which each split is a cut, and the capacity of that cut is a
weighted sum of the four times. No flow exceeds a cut, so any feasible flow bounds this sum for all
splits. The other certificate states the optimum, and is verified by enumerating the splits.
"""

from typing import Literal

import numpy as np
from pydantic import Field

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
    """A flow whose value bounds a weighted sum of the four times from below."""

    kind: Literal["flow"] = "flow"
    flow: Floats
    """Seconds on each arc of `network`."""
    weights: tuple[float, ...] = Field(default=(1.0, 1.0, 1.0), min_length=3, max_length=4)
    """The weights of the times on device, uplink, cloud and downlink; the last is 0 if omitted."""


class EnumerationCertificate(Certificate):
    """The best objective over all splits; verification enumerates them."""

    kind: Literal["enumeration"] = "enumeration"
    value: float


CERTIFICATES = (FlowCertificate, EnumerationCertificate)


def network(
    view: View, must_stay: Mask, prices: FloatArray
) -> tuple[IntArray, IntArray, FloatArray]:
    """Return the tails, heads and capacities of the arcs of the flow network.

    The construction follows Hu et al., INFOCOM 2019 (DADS). The nodes 0 to n - 1 are the input and
    the layers, node n + v is the output tensor of node v, and node 2n is the sink. The input is
    the source, and the nodes on its side of a cut are on the device.

    `must_stay` [n] marks the nodes that may not leave the device. `prices` has the cost of a
    unit of each of the four `View.loads`.
    """
    n = len(view.names)
    nodes = np.arange(n)
    source, sink = 0, 2 * n
    device_price, byte_price, cloud_price, download_price = prices
    cloud_cost = cloud_price * view.cloud + download_price * view.download
    cloud_cost[must_stay] = np.inf
    unlimited = np.full(len(view.tail), np.inf)

    # Each family of arcs is (tails, heads, capacities). The layer `view.head[e]` reads the output
    # of the node `view.tail[e]`.
    families = (
        (np.full(n - 1, source), nodes[1:], cloud_cost[1:]),  # Cut if the layer is in the cloud.
        (nodes, np.full(n, sink), device_price * view.device),  # Cut if it is on the device.
        (nodes, n + nodes, byte_price * view.output),  # Cut if its output is sent.
        (n + view.tail, view.head, unlimited),  # A tensor that the cloud reads must be sent.
        (view.head, view.tail, unlimited),  # No layer on the device reads from the cloud.
    )
    tail, head, capacity = map(np.concatenate, zip(*families, strict=True))

    # An arc into the source is in no cut.
    is_needed = head != source
    return tail[is_needed], head[is_needed], capacity[is_needed].astype(float)


def check_certificate(
    instance: NetworkSplit, proof: FlowCertificate | EnumerationCertificate
) -> CheckedBound:
    """Return the lower bound that a certificate proves, rounded down."""
    if isinstance(proof, FlowCertificate):
        weights = np.pad(proof.weights, (0, 4 - len(proof.weights)))
        return _check_flow(instance, proof.flow, weights)

    best_value = optimum(instance)
    if best_value is None:
        return refused("certificate-kind", "there are too many splits to enumerate")

    mismatches = tuple(compare_values(instance.objective_name, proof.value, best_value))
    operations = len(instance.view.names) + 4  # The evaluator rounds a sum of about so many terms.
    bounds = {instance.objective_name: lower(best_value, operations)}
    return CheckedBound(bounds=bounds, source="enumeration", violations=mismatches)


def _check_flow(instance: NetworkSplit, flow: FloatArray, weights: FloatArray) -> CheckedBound:
    """Verify `flow` [arcs] for these `weights` of the four times, and return its bound."""
    # The rounding errors below are relative, so numbers that could underflow are refused.
    if weights.min() < 0 or not weights.any() or not keeps_digits(np.append(weights, flow)):
        return refused("certificate-price", "weights or flows")

    # `pace` converts each load into seconds, so all capacities are weighted seconds.
    prices = weights * instance.pace
    tail, head, capacity = network(instance.view, must_stay=instance.must_stay, prices=prices)
    if len(flow) != len(tail):
        return refused("certificate-shape", f"{len(flow)} flows on {len(tail)} arcs")
    violates_capacity = (flow < 0) | (flow > capacity)
    if violates_capacity.any():
        return refused("certificate-flow", f"the capacity of arc {violates_capacity.argmax()}")

    # Flow must be conserved, up to a tolerance, at the inner nodes: all but source and sink.
    sink = head.max()
    inner = slice(1, -1)
    inflow = np.bincount(head, flow, sink + 1)
    outflow = np.bincount(tail, flow, sink + 1)
    created = (outflow - inflow)[inner]
    is_unbalanced = abs(created) > COMBINATORIAL * flow.max()
    if is_unbalanced.any():
        return refused("certificate-flow", f"conservation at node {is_unbalanced.argmax() + 1}")

    # Every cut carries the flow that reaches the sink, less the flow that inner nodes create.
    # `lower` and `upper` move a sum of so many terms down or up by its worst rounding error.
    degree = np.bincount(np.r_[head, tail])[inner]
    rounding_error = (outflow + inflow)[inner] * degree * np.finfo(float).eps
    max_created = upper((created.clip(0) + rounding_error).sum(), len(flow))
    weighted_sum = max(0, lower(inflow[sink], len(flow)) - max_created)

    bound = _objective_bound(instance, weighted_sum, weights)
    return CheckedBound(bounds={instance.objective_name: lower(bound, len(flow))})


def _objective_bound(instance: NetworkSplit, weighted_sum: float, weights: FloatArray) -> float:
    """Return the bound on the objective if no split has a lower weighted sum of its four times."""
    if instance.objective_name == "period":
        # The largest of the four times is at least their weighted mean.
        bound = weighted_sum / weights.sum()
    else:
        # The sum of the four times is at least the weighted sum over the largest weight. Every
        # split also pays the link's latency, except the one with all layers on the device.
        with_cloud = weighted_sum / weights.max() + instance.uplink.latency
        bound = min(with_cloud, instance.view.device.sum())
    return float(bound)
