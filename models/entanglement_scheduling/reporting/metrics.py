"""Quality-of-service metrics of a schedule: throughput, fidelity, jitter and utilisation."""

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Metric
from planner.models.base.limit_field import LimitField
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted
from planner.models.entanglement_scheduling.compiled.demands import global_jitter_limit
from planner.models.entanglement_scheduling.evaluation.delivery import below_fidelity, confidences
from planner.models.entanglement_scheduling.evaluation.rates import credited_rates, scheduled_rates
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.view import View

Values = np.ndarray[tuple[int, ...], np.dtype[np.floating]]


def _nodes(instance: EntanglementScheduling) -> Sequence[str]:
    return instance.view.network.names


def _budget_if_given(instance: EntanglementScheduling, qubits: float) -> float | None:
    """Return the qubits if there is a budget; a new one would add to those of the nodes."""
    return qubits if instance.topology.qubit_budget else None


def _rejected(metrics: Mapping[str, Any]) -> str:
    offered = metrics["offered"]
    rejected = offered - metrics["admitted"]
    return f"{rejected:,} of {counted(offered, 'demand')} rejected" if rejected else ""


def limitation(objective: str | None, metrics: Mapping[str, Any]) -> str:
    """Say that throughput ignores the number of demands, if it rejects most of them."""
    admitted = metrics.get("admitted")
    if objective == "throughput" and admitted and 2 * admitted < metrics["offered"]:
        return "`objective: demands` may admit more."
    return ""


METRICS = {
    "throughput": Measure(
        meaning="Requested pairs per second of the admitted demands; attempts in the schedule "
        "unless `limits.rates` is `delivered`.",
        sense="max",
        unit="ebit/s",
    ),
    "goodput": Measure(
        meaning="Expected pairs delivered per second, after failed attempts.",
        sense="max",
        unit="ebit/s",
        is_main=True,
    ),
    "grants": Measure(
        meaning="Predicted grants of random requests.", sense="max", unit="requests/h"
    ),
    "grants_without_refusals": Measure(
        meaning="Grants with unlimited memories.", sense="max", unit="requests/h", is_main=True
    ),
    "latency": Measure(meaning="Slots until the last demand is served.", unit="slots"),
    "admitted": Measure(meaning="Number of admitted demands.", sense="max", is_main=True),
    "offered": Measure(
        meaning="Number of demands in the workload.",
        label="demands offered",
        is_main=True,
        caveat=_rejected,
    ),
    "offered_throughput": Measure(meaning="Requested rate of all demands.", unit="ebit/s"),
    "requested_throughput": Measure(
        meaning="Requested rate of the admitted demands.", sense="max", unit="ebit/s"
    ),
    "scheduled_rate": Measure(
        meaning="Attempts per second of each admitted demand.", sense="max", unit="ebit/s"
    ),
    "lanes": Measure(meaning="Parallel attempts in each repetition of a demand."),
    "confidence": Measure(
        meaning="Least probability that a demand's `window` brings its pairs.", sense="max"
    ),
    "fidelity": Measure(
        meaning="End-to-end fidelity without decoherence and gate noise.", sense="max"
    ),
    "fidelity_decohered": Measure(
        meaning="End-to-end fidelity at delivery, with decoherence and gate noise.", sense="max"
    ),
    "success": Measure(meaning="Probability that an attempt delivers a pair.", sense="max"),
    "delivered_rate": Measure(
        meaning="Expected pairs delivered per second.", sense="max", unit="ebit/s"
    ),
    "below_fidelity": Measure(meaning="Demands that miss their fidelity after memory decoherence."),
    "jitter_variance": Measure(
        meaning="Largest variance of the time between consecutive starts.", unit="s^2"
    ),
    "jitter": Measure(
        meaning="Largest deviation from the period between consecutive deliveries.", unit=DURATION
    ),
    "mean_jitter": Measure(meaning="That deviation, averaged over the demands.", unit=DURATION),
    "start_jitter": Measure(
        meaning="Largest deviation from the period between consecutive starts.",
        unit=DURATION,
        limit_field=LimitField("limits.jitter", unit=DURATION, in_force=global_jitter_limit),
    ),
    "response_time": Measure(
        meaning="Longest time from the start of a period to a delivery.",
        unit=DURATION,
        is_main=True,
    ),
    "allocation": Measure(
        meaning="Communication qubits of each node under a budget: its peak use, or its minimum.",
        names=_nodes,
        is_main=True,
        is_complete=True,
    ),
    "routers": Measure(meaning="The nodes, in the order of `allocation` and `full_allocation`."),
    "qubits_needed": Measure(
        meaning="The sum of `allocation`.",
        is_main=True,
        limit_field=LimitField("topology.qubit_budget", is_count=True, value_for=_budget_if_given),
    ),
    "full_allocation": Measure(
        meaning="`allocation`, plus the rest of the budget in proportion to each node's use.",
        extends="allocation",
        names=_nodes,
        is_main=True,
        is_complete=True,
    ),
    "memories": Measure(meaning="Communication qubits that reservations hold.", names=_nodes),
    "memories_held": Measure(meaning="The sum of `memories`.", is_main=True),
    "utilisation": Measure(meaning="Utilisation of each node's qubits.", names=_nodes),
    "busiest_pool": Measure(
        meaning="Node with the most utilised communication (C) or storage (S) qubits."
    ),
    "busiest_utilisation": Measure(meaning="Utilisation of these qubits."),
    "demands": Measure(meaning="The admitted demands."),
    "protocol_slots": Measure(meaning="Length of one repetition, in slots.", unit="slots"),
    "delivery_jitters": Measure(
        meaning="Largest deviation from the period between consecutive deliveries.", unit=DURATION
    ),
    "jitter_variances": Measure(
        meaning="Variance of the time between consecutive starts.", unit="s^2"
    ),
    "waiting_times": Measure(
        meaning="Mean delay from the start of a period to the start of the protocol.", unit=DURATION
    ),
    "response_times": Measure(
        meaning="Longest time from the start of a period to a delivery.", unit=DURATION
    ),
}


def measure(view: View, rows: Timetable, qualities: tuple[Quality, ...]) -> dict[str, Metric]:
    """Return the `METRICS` of a schedule; lists are per admitted demand, `utilisation` per node.

    `jitter_variance` is the jitter of arXiv 2111.13124: the variance of the time between
    consecutive starts. `jitter` is instead the largest deviation of consecutive deliveries from the
    period.
    """
    timing, slot = regularity(view, rows), view.slot
    starts, deliveries = timing.start_jitter * slot, timing.delivery_jitter * slot
    rates = credited_rates(view, rows)
    requested = [view.demands[demand].requested_rate for demand in rows.demand.tolist()]
    return {
        "admitted": len(rows.demand),
        "offered": len(view.demands),
        "throughput": math.fsum(rates.tolist()),
        "offered_throughput": math.fsum(spec.requested_rate for spec in view.demands),
        "requested_throughput": math.fsum(requested),
        "scheduled_rate": scheduled_rates(view, rows).tolist(),
        **_quality_metrics(scheduled_rates(view, rows) if view.counts_pairs else rates, qualities),
        **_guarantee_metrics(view, rows, qualities),
        "jitter_variance": _largest(timing.variance * slot**2),
        "jitter": _largest(deliveries),
        "mean_jitter": _mean(deliveries),
        "start_jitter": _largest(starts),
        "response_time": _largest(timing.response * slot),
        **_utilisation(view, rows),
        "demands": [view.demands[demand].name for demand in rows.demand.tolist()],
        "protocol_slots": rows.length.tolist(),
        "delivery_jitters": deliveries.tolist(),
        "jitter_variances": (timing.variance * slot**2).tolist(),
        "waiting_times": (timing.waiting * slot).tolist(),
        "response_times": (timing.response * slot).tolist(),
    }


def _quality_metrics(rates: FloatArray, qualities: tuple[Quality, ...]) -> dict[str, Metric]:
    """Return fidelities and delivered rates, which are unknown for rigid tasks."""
    if len(qualities) != len(rates):
        return {"goodput": None}
    success = [quality.success for quality in qualities]
    delivered = [
        rate * probability for rate, probability in zip(rates.tolist(), success, strict=True)
    ]
    return {
        "goodput": math.fsum(delivered),
        "fidelity": [quality.fidelity for quality in qualities],
        "fidelity_decohered": [quality.decohered for quality in qualities],
        "success": success,
        "delivered_rate": delivered,
    }


def _guarantee_metrics(
    view: View, rows: Timetable, qualities: tuple[Quality, ...]
) -> dict[str, Metric]:
    """Return how well the requested fidelities and confidences are met."""
    if len(qualities) != len(rows.demand):
        return {}
    metrics: dict[str, Metric] = {"below_fidelity": below_fidelity(view, rows, qualities)}
    if view.counts_pairs:
        metrics["lanes"] = rows.lanes.tolist()
    if any(demand.request.window is not None for demand in view.demands):
        metrics["confidence"] = confidences(view, rows, qualities)
    return metrics


def _utilisation(view: View, rows: Timetable) -> dict[str, Metric]:
    """Return the share of qubit-slots held, per node and of the busiest pool."""
    held = rows.held
    slots = np.bincount(held.pool, held.end - held.begin, minlength=len(view.capacity))
    available = view.capacity * view.hyperperiod
    share = np.divide(slots, available, out=np.zeros(len(available)), where=available > 0)
    nodes = len(view.network.names)
    node_used = np.bincount(view.pool_node, slots, minlength=nodes)
    node_available = np.bincount(view.pool_node, available, minlength=nodes)
    busiest = int(np.argmax(share)) if len(rows.demand) else None
    return {
        "utilisation": np.divide(
            node_used, node_available, out=np.zeros(nodes), where=node_available > 0
        ).tolist(),
        "busiest_pool": None if busiest is None else view.pools[busiest],
        "busiest_utilisation": None if busiest is None else float(share[busiest]),
    }


def _largest(values: Values) -> float | None:
    return float(values.max()) if len(values) else None


def _mean(values: Values) -> float | None:
    return float(values.mean()) if len(values) else None
