"""Quality-of-service metrics of a schedule: throughput, fidelity, jitter and utilisation."""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Metric
from planner.models.entanglement_scheduling.evaluation.delivery import below_fidelity, confidences
from planner.models.entanglement_scheduling.evaluation.rates import credited_rates, scheduled_rates
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.view import View

Values = np.ndarray[tuple[int, ...], np.dtype[np.floating]]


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
