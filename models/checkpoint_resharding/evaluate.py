"""Evaluation of a resharding plan: bytes moved, transfer time and violations.

A plan puts each new shard on a device of its own. A *direct* plan then lists transfers of parameter
ranges between devices. It is feasible if every sender holds what it sends, and every device ends up
with its whole shard. Its time is that of the busiest *port*, the sending or the receiving side of a
device or node. A *storage* plan instead converts the checkpoint in the file system, and loads every
shard from there.

Amounts are counted in parameters; `view.weight`, the bytes per parameter, converts them.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION, SIZE
from planner.models.checkpoint_resharding.bands import Bands
from planner.models.checkpoint_resharding.fields import Rates
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import (
    DirectPlan,
    ReshardingPlan,
    StoragePlan,
    StridedPlan,
    TransfersPlan,
)
from planner.models.checkpoint_resharding.ranges import Ranges, sum_by_owner, uncovered
from planner.models.checkpoint_resharding.strided import Strided, rows_at
from planner.models.checkpoint_resharding.validation import MAX_PIECES
from planner.models.checkpoint_resharding.view import View
from planner.models.checkpoint_resharding.warnings import missing_rates, split_groups

METRICS = {
    "moved_bytes": Measure(meaning="Bytes that devices receive.", unit=SIZE),
    "resharding_time": Measure(meaning="Transfer time of the busiest port.", unit=DURATION),
    "moved_bytes_per_parameter": Measure(
        meaning="Bytes moved per parameter of the state.", unit="B"
    ),
    "kept_bytes": Measure(
        meaning="Bytes that stay on the device that holds them.",
        sense="max",
        unit=SIZE,
        is_main=True,
    ),
    "transfers": Measure(meaning="Parameter ranges sent; a strided range counts once."),
    "most_received": Measure(meaning="Maximum bytes received by one device.", unit=SIZE),
    "most_sent": Measure(meaning="Maximum bytes sent by one device.", unit=SIZE),
    "between_nodes": Measure(meaning="Bytes sent between nodes.", unit=SIZE),
    "busiest_port": Measure(meaning="The bottleneck port.", is_main=True),
    "direct_time": Measure(meaning="Time of the direct transfers.", unit=DURATION),
    "convert_time": Measure(
        meaning="Time to read the checkpoint from storage and write it converted.",
        unit=DURATION,
    ),
    "storage_time": Measure(
        meaning="Time to reshard through storage instead: convert, then load.",
        unit=DURATION,
        is_main=True,
    ),
    "faster": Measure(meaning="The faster route, `direct` or `storage`."),
}

VIOLATIONS = {
    "unknown-device": (
        "The plan names a device that does not exist or is not a new device.",
        "`device: 9` of 8",
    ),
    "device-shared": ("Two shards are placed on one device.", "the same device listed twice"),
    "range-not-held": (
        "A device sends parameters that it does not hold.",
        "a sender without the range",
    ),
    "range-missing": (
        "A device still lacks parameters of its shard after all transfers.",
        "a missing transfer",
    ),
}

MAX_LISTED_VIOLATIONS = 20
"""The number of violations of one kind that are reported."""


@dataclass(frozen=True, slots=True)
class PortLoads:
    """The traffic of a direct plan, and its bottleneck."""

    sent: IntArray
    """The parameters that each device sends."""
    received: IntArray
    between_nodes: int
    """The parameters that cross from one node to another."""
    time: float | None
    """The seconds that the busiest port needs; `None` if no bandwidth is given."""
    busiest: str | None
    """The name of that port; `None` if the time is zero or unknown."""


def evaluate(instance: CheckpointResharding, plan: ReshardingPlan) -> Evaluation:
    """Return the objectives, metrics and violations of a plan.

    The first objective is `moved_bytes`, the second `resharding_time` in seconds (`None` without
    bandwidths). A malformed plan has only violations, and no objective values or metrics.
    """
    view = instance.view
    format_errors = list(_placement_violations(view, plan))
    if isinstance(plan, DirectPlan) and not format_errors:
        format_errors = list(_transfer_violations(view, plan))
    if format_errors:
        return Evaluation(
            objectives=_objectives(None, None),
            metrics={},
            violations=tuple(format_errors[:MAX_LISTED_VIOLATIONS]),
        )

    if isinstance(plan, StoragePlan):
        return _evaluate_storage_plan(instance, plan)

    amount = plan.amount
    ports = _port_loads(view, instance.rates, plan.sender, plan.receiver, amount)
    moved = sum(amount.tolist())
    return Evaluation(
        objectives=_objectives(moved * view.weight, ports.time),
        metrics=_direct_metrics(instance, moved, ports, len(amount)),
        violations=tuple(_coverage_violations(view, plan)),
        warnings=(
            *split_groups(instance, plan.device),
            *missing_rates(instance, moved, ports.between_nodes),
        ),
    )


def _objectives(moved_bytes: float | None, time: float | None) -> tuple[Objective, ...]:
    return (
        Objective(name="moved_bytes", value=moved_bytes, unit="B"),
        Objective(name="resharding_time", value=time, unit="s"),
    )


def _placement_violations(view: View, plan: ReshardingPlan) -> Iterator[Violation]:
    """Yield violations unless every shard has a new device of its own."""
    if len(plan.device) != view.shard_count:
        where = f"{len(plan.device)} devices for {view.shard_count} shards"
        yield _violation("plan-shape", "plan.device", where)
        return

    is_new = np.isin(plan.device, view.new_devices)
    for shard in np.flatnonzero(~is_new).tolist():
        where = f"shard {shard}: {int(plan.device[shard])} is not a new device"
        yield _violation("unknown-device", "plan.device", where)

    if is_new.all():
        devices, shard_counts = np.unique(plan.device, return_counts=True)
        for index in np.flatnonzero(shard_counts > 1).tolist():
            where = f"{view.names[devices[index]]}: {int(shard_counts[index])} shards"
            yield _violation("device-shared", "devices.new", where)


def _transfer_violations(view: View, plan: DirectPlan) -> Iterator[Violation]:
    """Yield violations for columns of unequal length, unknown devices and invalid ranges."""
    column_names = ["sender", "receiver", "start"]
    if isinstance(plan, TransfersPlan):
        column_names += ["stop"]
    else:
        column_names += ["length", "repeats", "stride"]
    columns = {name: getattr(plan, name) for name in column_names}

    if len({len(column) for column in columns.values()}) > 1:
        lengths = ", ".join(f"{name} {len(column)}" for name, column in columns.items())
        yield _violation("plan-shape", "plan", lengths)
        return

    for name in ("sender", "receiver"):
        device = columns[name]
        for transfer in np.flatnonzero((device < 0) | (device >= len(view.names))).tolist():
            where = f"transfer {transfer}: {name} {int(device[transfer])}"
            yield _violation("unknown-device", f"plan.{name}", where)

    if isinstance(plan, StridedPlan):
        yield from _stride_violations(view, plan)
        return

    is_invalid = (plan.start < 0) | (plan.stop <= plan.start) | (plan.stop > view.parameters)
    for transfer in np.flatnonzero(is_invalid).tolist():
        where = f"transfer {transfer}: {int(plan.start[transfer])} to {int(plan.stop[transfer])}"
        yield _violation("range-outside", "plan.start", where)


def _stride_violations(view: View, plan: StridedPlan) -> Iterator[Violation]:
    """Yield violations for strided transfers that are empty, leave the state, or repeat wrongly."""
    # The length is compared with the space after the start, as start + length could overflow.
    start = plan.start.clip(0, view.parameters)
    is_inside = (plan.start >= 0) & (plan.length > 0) & (plan.length <= view.parameters - start)

    # A transfer is either a plain range, or the same columns in consecutive rows of one tensor.
    is_plain = (plan.repeats == 1) & (plan.stride == 0)
    rows = rows_at(view.state, start)
    follows_rows = (
        (plan.stride == rows.length)
        & (plan.length <= rows.start + rows.length - start)
        & (plan.repeats > 0)
        & (plan.repeats <= rows.remaining)
    )
    is_valid = is_inside & (is_plain | follows_rows)

    for index in np.flatnonzero(~is_valid).tolist():
        where = (
            f"transfer {index}: {int(plan.repeats[index])} x {int(plan.length[index])} parameters "
            f"from {int(plan.start[index])}, stride {int(plan.stride[index])}"
        )
        if is_inside[index]:
            where += "; repeats must follow the rows of one split tensor"
        yield _violation("range-outside", "plan.start", where)


def _coverage_violations(view: View, plan: DirectPlan) -> Iterator[Violation]:
    """Yield the devices that send data they do not hold, and those whose shard stays incomplete."""
    # The owner of each of these ranges is the index of its transfer.
    index = np.arange(len(plan.start))
    if isinstance(plan, StridedPlan):
        transfers = Strided(index, plan.start, plan.length, plan.repeats, plan.stride)
    else:
        transfers = Strided.plain(Ranges(index, plan.start, plan.stop))

    # Ranges can be compared only without strides, which `Bands` removes by renumbering the
    # parameters. A numbering suits only the ranges that it was built for, so build a new one.
    bands = Bands(view.state, view.wanted_strided, view.held_strided, transfers)
    pieces = max(
        bands.count(view.wanted_strided), bands.count(view.held_strided), bands.count(transfers)
    )
    # The limit protects memory, and so does not apply if the plan itself is as large.
    if pieces > max(MAX_PIECES, len(transfers)):
        where = f"the transfers split the state into {pieces:,} pieces, more than {MAX_PIECES:,}"
        yield _violation("plan-shape", "plan", where)
        return

    devices = len(view.names)
    held = bands.renumber(view.held_strided)
    moved = bands.renumber(transfers)
    not_held = uncovered(moved.with_owners(plan.sender), held, devices)
    yield from _missing_data_violations(view, "range-not-held", "layout.old", not_held)

    held_afterwards = Ranges(
        np.concatenate([held.owner, plan.receiver[moved.owner]]),
        np.concatenate([held.start, moved.start]),
        np.concatenate([held.stop, moved.stop]),
    )
    wanted = bands.renumber(view.wanted_strided).with_owners(plan.device)
    not_received = uncovered(wanted, held_afterwards, devices)
    yield from _missing_data_violations(view, "range-missing", "layout.new", not_received)


def _missing_data_violations(
    view: View, code: str, field: str, missing: IntArray
) -> Iterator[Violation]:
    """Yield a violation for each of the first devices that lack `missing[device]` parameters."""
    for device in np.flatnonzero(missing)[:MAX_LISTED_VIOLATIONS].tolist():
        missing_bytes = int(missing[device]) * view.weight
        yield Violation(
            code=code, constraint=field, where=view.names[device], amount=missing_bytes, unit="B"
        )


def _violation(code: str, field: str, where: str) -> Violation:
    return Violation(code=code, constraint=field, where=where)


def _port_loads(
    view: View, rates: Rates, sender: IntArray, receiver: IntArray, amount: IntArray
) -> PortLoads:
    """Return the loads of all ports from transfers of `amount` parameters each.

    All ports work at their full rates at once, and a transfer may be interrupted and resumed. The
    transfers can then be ordered so that the busiest port never waits, and it alone sets the time
    (open shop with preemption, Gonzalez and Sahni 1976).
    """
    devices = len(view.names)
    sent = sum_by_owner(sender, amount, devices)
    received = sum_by_owner(receiver, amount, devices)

    nodes = int(view.node[-1]) + 1
    leaves_node = view.node[sender] != view.node[receiver]
    node_sent = sum_by_owner(view.node[sender[leaves_node]], amount[leaves_node], nodes)
    node_received = sum_by_owner(view.node[receiver[leaves_node]], amount[leaves_node], nodes)

    time: float | None = None
    busiest: str | None = None
    for load, bandwidth, label, names in (
        (sent, rates.device_bandwidth, "{} sends", view.names),
        (received, rates.device_bandwidth, "{} receives", view.names),
        (node_sent, rates.node_bandwidth, "node {} sends", range(nodes)),
        (node_received, rates.node_bandwidth, "node {} receives", range(nodes)),
    ):
        if bandwidth is None:
            continue

        port = int(load.argmax())
        seconds = int(load[port]) * view.weight / bandwidth
        if time is None or seconds > time:
            time = seconds
            busiest = label.format(names[port]) if seconds else None
    return PortLoads(sent, received, int(amount[leaves_node].sum()), time, busiest)


def _direct_metrics(
    instance: CheckpointResharding, moved: int, ports: PortLoads, transfer_count: int
) -> dict[str, Metric]:
    """Return the metrics of a direct plan, including the comparison with a storage plan."""
    view, rates = instance.view, instance.rates
    storage_time = _storage_seconds(view, rates, storage_traffic(view))
    faster = None
    if ports.time is not None and storage_time is not None:
        faster = "direct" if ports.time <= storage_time else "storage"

    return {
        "moved_bytes_per_parameter": moved * view.weight / view.parameters,
        "kept_bytes": max(0, view.total - moved) * view.weight,
        "transfers": transfer_count,
        "most_received": int(ports.received.max()) * view.weight,
        "most_sent": int(ports.sent.max()) * view.weight,
        "between_nodes": ports.between_nodes * view.weight,
        "busiest_port": ports.busiest,
        "direct_time": ports.time,
        "convert_time": _storage_seconds(view, rates, _conversion_traffic(view)),
        "storage_time": storage_time,
        "faster": faster,
    }


def _evaluate_storage_plan(instance: CheckpointResharding, plan: StoragePlan) -> Evaluation:
    view, rates = instance.view, instance.rates
    moved = storage_traffic(view)
    time = _storage_seconds(view, rates, moved)
    metrics: dict[str, Metric] = {
        "moved_bytes_per_parameter": moved * view.weight / view.parameters,
        "kept_bytes": 0.0,
        "direct_time": None,
        "convert_time": _storage_seconds(view, rates, _conversion_traffic(view)),
        "storage_time": time,
    }
    return Evaluation(
        objectives=_objectives(moved * view.weight, time),
        metrics=metrics,
        warnings=tuple(split_groups(instance, plan.device)),
    )


def storage_traffic(view: View) -> int:
    """Return the parameters that a storage plan moves: the conversion, then every new shard."""
    return _conversion_traffic(view) + view.total


def _conversion_traffic(view: View) -> int:
    """Return the parameters that converting the checkpoint moves: it reads and writes each once."""
    return 2 * view.parameters


def _storage_seconds(view: View, rates: Rates, parameters: int) -> float | None:
    """Return the file system's time for so many parameters; `None` without its bandwidth."""
    if rates.storage_bandwidth is None:
        return None
    return parameters * view.weight / rates.storage_bandwidth
