"""Evaluation of a resharding plan: bytes moved, transfer time and violations.

A plan puts each new shard on a device of its own. A *direct* plan then lists transfers of parameter
ranges between devices. Its time is that of the busiest *port*, the sending or the receiving side of
a device or node. A *storage* plan instead converts the checkpoint in the file system, and loads
every shard from there.

Amounts are counted in parameters; `view.weight`, the bytes per parameter, converts them. The state
has `view.parameters` parameters, and all new shards together, with replicas, have `view.total`.
"""

from planner.models.base.evaluation import Evaluation, Metric, Objective
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION, SIZE
from planner.models.checkpoint_resharding.fields import Rates
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import DirectPlan, ReshardingPlan, StoragePlan
from planner.models.checkpoint_resharding.ports import PortLoads, port_loads
from planner.models.checkpoint_resharding.view import View
from planner.models.checkpoint_resharding.violations import (
    MAX_LISTED_VIOLATIONS,
    coverage_violations,
    placement_violations,
    transfer_violations,
)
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


def evaluate(instance: CheckpointResharding, plan: ReshardingPlan) -> Evaluation:
    """Return the objectives, metrics and violations of a plan.

    The first objective is `moved_bytes`, the second `resharding_time` in seconds (`None` without
    bandwidths). A malformed plan has only violations, and no objective values or metrics.
    """
    view = instance.view
    format_errors = list(placement_violations(view, plan))
    if isinstance(plan, DirectPlan) and not format_errors:
        format_errors = list(transfer_violations(view, plan))
    if format_errors:
        return Evaluation(
            objectives=_objectives(None, None),
            metrics={},
            violations=tuple(format_errors[:MAX_LISTED_VIOLATIONS]),
        )

    if isinstance(plan, StoragePlan):
        return _evaluate_storage_plan(instance, plan)

    amount = plan.amount
    ports = port_loads(view, instance.rates, plan.sender, plan.receiver, amount)
    moved = sum(amount.tolist())
    return Evaluation(
        objectives=_objectives(moved * view.weight, ports.time),
        metrics=_direct_metrics(instance, moved, ports, len(amount)),
        violations=tuple(coverage_violations(view, plan)),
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
