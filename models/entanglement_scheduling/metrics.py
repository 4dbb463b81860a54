"""The figures that a schedule is judged by beside its objective, and what they mean."""

import math
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Metric
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION
from planner.models.entanglement_scheduling.evaluation.delivery import below_fidelity, confidences
from planner.models.entanglement_scheduling.evaluation.rates import credited_rates, scheduled_rates
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.timetable import Rows
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.view import View

Figures = np.ndarray[tuple[int, ...], np.dtype[np.floating]]


def _nodes(instance: EntanglementScheduling) -> Sequence[str]:
    return instance.view.network.names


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
    "latency": Measure(meaning="Slots until the last demand is served.", unit="slots"),
    "admitted": Measure(meaning="Number of admitted demands.", sense="max", is_main=True),
    "offered": Measure(
        meaning="Number of demands in the workload.", label="demands offered", is_main=True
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
        meaning="Largest deviation from the period between consecutive starts.", unit=DURATION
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


def measure(view: View, rows: Rows, qualities: tuple[Quality, ...]) -> dict[str, Metric]:
    """Return the metrics of a schedule; lists go by admitted demand, `utilisation` by node.

    `below_fidelity` counts the demands whose pairs arrive below their fidelity once waiting counts.
    `jitter_variance` is the published one: the largest variance, in s^2, of how far starts in a
    row are off a period. `jitter` is the largest distance, in s, of two deliveries in a row from a
    period. `response_time` is the longest time, in s, from the start of a period to a delivery;
    `waiting_times` are the average ones, in s, to the start of a protocol.
    """
    found, slot = regularity(view, rows), view.slot
    starts, deliveries = found.start_jitter * slot, found.delivery_jitter * slot
    rates = credited_rates(view, rows)
    requested = [view.demands[demand].requested_rate for demand in rows.demand.tolist()]
    return {
        "admitted": len(rows.demand),
        "offered": len(view.demands),
        "throughput": math.fsum(rates.tolist()),
        "offered_throughput": math.fsum(want.requested_rate for want in view.demands),
        "requested_throughput": math.fsum(requested),
        "scheduled_rate": scheduled_rates(view, rows).tolist(),
        **_of_quality(scheduled_rates(view, rows) if view.counts_pairs else rates, qualities),
        **_of_promises(view, rows, qualities),
        "jitter_variance": _largest(found.variance * slot**2),
        "jitter": _largest(deliveries),
        "mean_jitter": _mean(deliveries),
        "start_jitter": _largest(starts),
        "response_time": _largest(found.response * slot),
        **_utilisation(view, rows),
        "demands": [view.demands[demand].name for demand in rows.demand.tolist()],
        "protocol_slots": rows.length.tolist(),
        "delivery_jitters": deliveries.tolist(),
        "jitter_variances": (found.variance * slot**2).tolist(),
        "waiting_times": (found.waiting * slot).tolist(),
        "response_times": (found.response * slot).tolist(),
    }


def _of_quality(rates: FloatArray, qualities: tuple[Quality, ...]) -> dict[str, Metric]:
    """Return what is known of pairs only where protocols are."""
    if len(qualities) != len(rates):
        return {"goodput": None}
    success = [quality.success for quality in qualities]
    delivered = [rate * chance for rate, chance in zip(rates.tolist(), success, strict=True)]
    return {
        "goodput": math.fsum(delivered),
        "fidelity": [quality.fidelity for quality in qualities],
        "fidelity_decohered": [quality.decohered for quality in qualities],
        "success": success,
        "delivered_rate": delivered,
    }


def _of_promises(view: View, rows: Rows, qualities: tuple[Quality, ...]) -> dict[str, Metric]:
    if len(qualities) != len(rows.demand):
        return {}
    found: dict[str, Metric] = {"below_fidelity": below_fidelity(view, rows, qualities)}
    if view.counts_pairs:
        found["lanes"] = rows.lanes.tolist()
    if any(want.request.window is not None for want in view.demands):
        found["confidence"] = confidences(view, rows, qualities)
    return found


def _utilisation(view: View, rows: Rows) -> dict[str, Metric]:
    """Return the share of qubit-slots held, per node and of the busiest pool."""
    held = rows.held
    slots = np.bincount(held.pool, held.end - held.begin, minlength=len(view.capacity))
    room = view.capacity * view.hyperperiod
    share = np.divide(slots, room, out=np.zeros(len(room)), where=room > 0)
    nodes = len(view.network.names)
    total = np.bincount(view.pool_node, slots, minlength=nodes)
    full = np.bincount(view.pool_node, room, minlength=nodes)
    busiest = int(np.argmax(share)) if len(rows.demand) else None
    has_budget = view.instance.topology.qubit_budget is not None
    return {
        **({"allocation": view.network.communication.tolist()} if has_budget else {}),
        "utilisation": np.divide(total, full, out=np.zeros(nodes), where=full > 0).tolist(),
        "busiest_pool": None if busiest is None else view.pools[busiest],
        "busiest_utilisation": None if busiest is None else float(share[busiest]),
    }


def _largest(figures: Figures) -> float | None:
    return float(figures.max()) if len(figures) else None


def _mean(figures: Figures) -> float | None:
    return float(figures.mean()) if len(figures) else None
