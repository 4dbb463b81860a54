"""The latency and throughput of a split, with its violations, warnings and table.

The graph's nodes are the input, which is node 0, and the layers. The mask `local` [nodes] marks
those on the device; the others run in the cloud. Edge e says that the layer `view.head[e]` reads
the output of the node `view.tail[e]`.

A split has four times: on the device, on the uplink, in the cloud and on the downlink. The
*latency* is their sum, plus the link's own latency if the cloud is used. The *period* is the
largest of the four.
"""

from collections.abc import Iterator
from typing import Literal

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.evaluation import (
    Evaluation,
    Metric,
    Objective,
    PlanWarning,
    Reason,
    Violation,
)
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION, FREQUENCY, SIZE
from planner.models.base.readable import readable
from planner.models.base.table import Column, Table, pick
from planner.models.network_split.instance import Mask, NetworkSplit, View

VIOLATIONS = {
    "split-names": ("The plan names a layer that does not exist.", "`device: [cnov1]`"),
    "split-returns": ("A layer on the device reads from the cloud.", "b without a"),
    "split-leaves": ("A layer is in the cloud despite `on_device`, or with no link.", "0 Mbit/s"),
}
REASONS = {
    "slowest-side": (
        "Which of device, uplink, cloud and downlink takes longest.",
        "the link, 32 ms",
    )
}
WARNINGS = {
    "uplink-latency-zero": (
        "The split uses the cloud, and the link's latency counts as zero.",
        "`uplink: {bandwidth: 10 Mbit/s}`",
        "Set `uplink.latency`.",
    ),
}
_MAX_LISTED = 20
"""Violations that are listed per code."""
METRICS = {
    "latency": Measure(meaning="Time from an input to its output.", unit=DURATION, is_main=True),
    "period": Measure(
        meaning="Time between outputs when device, links and cloud are pipelined.", unit=DURATION
    ),
    "throughput": Measure(
        meaning="Inferences per second: one over the period.", unit=FREQUENCY, sense="max"
    ),
    "device_time": Measure(
        meaning="Compute time of the layers on the device.", unit=DURATION, is_main=True
    ),
    "link_time": Measure(
        meaning="Upload time: bytes sent divided by the bandwidth.", unit=DURATION, is_main=True
    ),
    "cloud_time": Measure(
        meaning="Compute time of the layers in the cloud.", unit=DURATION, is_main=True
    ),
    "download_time": Measure(
        meaning="Time to download the outputs that are made in the cloud.",
        unit=DURATION,
        is_main=True,
    ),
    "cut": Measure(meaning="Where the network is split.", is_main=True),
    "device_layers": Measure(meaning="Number of layers on the device."),
    "tensors_sent": Measure(meaning="The layers whose output is sent, or the input."),
    "sent": Measure(meaning="Total size of the tensors sent.", unit=SIZE),
}


class SplitPlan(Plan):
    """The layers on the device; all others run in the cloud."""

    kind: Literal["split"] = "split"
    device: tuple[str, ...]

    def local(self, view: View) -> Mask:
        """Return which nodes are on the device."""
        named = set(self.device)
        return np.array([True, *(name in named for name in view.names[1:])])


PLANS = (SplitPlan,)


def cut_name(view: View, local: Mask) -> str:
    """Return a split in a few words, such as `after conv1, conv2`."""
    if local.all():
        return "all on the device"
    if local.sum() == 1:  # Only the input is on the device.
        return "all in the cloud"

    senders = pick(view.names, view.sent(local))
    text = f"after {', '.join(senders[:3])}"
    if len(senders) > 3:
        text += f" and {len(senders) - 3} more"
    return text


def evaluate(instance: NetworkSplit, plan: SplitPlan) -> Evaluation:
    """Return the objective and metrics of a split; a tensor with several readers is sent once."""
    view = instance.view
    local = plan.local(view)
    # These layers on the device read from the cloud, which a valid split never does.
    readers_of_cloud = np.unique(view.head[local[view.head] & ~local[view.tail]])
    violations = tuple(_violations(instance, plan, local, readers_of_cloud))

    # A split that uses the cloud has no times if there is no link, or if a tensor must come back.
    times: dict[str, float | None] = {}
    if local.all() or (instance.uplink.bandwidth and not len(readers_of_cloud)):
        times = _times(instance, local)

    _, bytes_sent, _, _ = view.loads(local)
    metrics: dict[str, Metric] = {
        "cut": cut_name(view, local),
        **times,
        "device_layers": int(local.sum()) - 1,
        "tensors_sent": [view.names[node] for node in view.sent(local)],
        "sent": float(bytes_sent),
    }
    objective = Objective(
        name=instance.objective_name, value=times.get(instance.objective_name), unit="s"
    )
    warnings = () if objective.value is None else tuple(_warnings(instance, local))
    return Evaluation(
        objectives=(objective,), metrics=metrics, violations=violations, warnings=warnings
    )


def _times(instance: NetworkSplit, local: Mask) -> dict[str, float | None]:
    """Return the metrics that are times, and the throughput."""
    device, link, cloud, download = (instance.view.loads(local) * instance.pace).tolist()
    link_latency = 0 if local.all() else instance.uplink.latency
    period = max(device, link, cloud, download)
    return {
        "device_time": device,
        "link_time": link,
        "cloud_time": cloud,
        "download_time": download,
        "latency": device + link + cloud + download + link_latency,
        "period": period,
        "throughput": 1 / period if period else None,
    }


def _violations(
    instance: NetworkSplit, plan: SplitPlan, local: Mask, readers_of_cloud: IntArray
) -> Iterator[Violation]:
    """Yield the violations; `readers_of_cloud` are the device's layers that read from the cloud."""
    names = instance.view.names
    for name in sorted(set(plan.device) - set(names[1:]))[:_MAX_LISTED]:
        yield Violation(code="split-names", constraint="layers", where=name)

    for node in readers_of_cloud[:_MAX_LISTED]:
        yield Violation(code="split-returns", constraint="layers", where=names[node])

    # Without a link (a bandwidth of 0), all nodes must stay on the device.
    field = "on_device" if instance.uplink.bandwidth else "uplink.bandwidth"
    for node in np.flatnonzero(instance.must_stay & ~local)[:_MAX_LISTED]:
        yield Violation(code="split-leaves", constraint=field, where=names[node])


def _warnings(instance: NetworkSplit, local: Mask) -> Iterator[PlanWarning]:
    """Warn if the objective leaves out the latency of a link that the split uses."""
    if instance.objective == "latency" and not instance.uplink.latency and not local.all():
        yield PlanWarning(
            code="uplink-latency-zero",
            field="uplink.latency",
            message="The link's latency counts as zero; the device alone takes "
            f"{readable(instance.view.device.sum(), DURATION)}. "
            "Set `uplink.latency` to the round-trip time.",
        )


def table(instance: NetworkSplit, plan: SplitPlan) -> Table:
    """Return a row per layer, in running order."""
    view = instance.view
    local = plan.local(view)

    def make(rows: IntArray) -> list[Column]:
        """Return the columns for some row numbers; `pick(texts, indices)` looks up texts."""
        nodes = rows + 1  # The input has no row.
        is_sent = np.isin(nodes, view.sent(local))
        downloaded = np.where(local, 0.0, view.download)[nodes]
        return [
            Column("layer", pick(view.names, nodes)),
            Column("side", pick(("cloud", "device"), local[nodes].astype(np.int64))),
            Column("time", np.where(local, view.device, view.cloud)[nodes], DURATION),
            Column("sends", np.where(is_sent, view.output[nodes], downloaded), SIZE),
        ]

    return Table("layers", len(local) - 1, make)


def explain(
    instance: NetworkSplit, plan: SplitPlan, certificate: Certificate | None
) -> list[Reason]:
    """Return which side takes longest."""
    times = instance.view.loads(plan.local(instance.view)) * instance.pace
    side = ("device", "uplink", "cloud", "downlink")[times.argmax()]
    longest = readable(times.max(), DURATION)
    total = readable(times.sum(), DURATION)

    field = f"{side}.bandwidth" if side in ("uplink", "downlink") else "layers"
    message = f"The {side} takes {longest} of the {total} of work per input."
    return [Reason(code="slowest-side", constraint=field, where=side, message=message)]
