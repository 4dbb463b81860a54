"""Quality-of-service metrics of a schedule: throughput, fidelity, jitter and utilisation.

Throughput is the sum of the rates credited to the admitted demands. Goodput is the expected rate of
delivered pairs, after failed attempts. Rates are per second, and times are in seconds.

`qualities` holds the fidelity and success probability of each admitted demand. It is empty for
rigid tasks, whose input gives only their qubit usage.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Metric
from planner.models.entanglement_scheduling.evaluation.delivery import below_fidelity, confidences
from planner.models.entanglement_scheduling.evaluation.pair_gaps import pair_gap_deviations
from planner.models.entanglement_scheduling.evaluation.rates import credited_rates, scheduled_rates
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.view import View

Values = np.ndarray[tuple[int, ...], np.dtype[np.floating]]


def measure(view: View, timetable: Timetable, qualities: tuple[Quality, ...]) -> dict[str, Metric]:
    """Return the metrics of a schedule; most lists are per admitted demand.

    `jitter_variance` is the jitter of arXiv 2111.13124: the variance of the time between
    consecutive starts. `jitter` is instead the largest deviation of consecutive deliveries from the
    period.
    """
    admitted = [view.demands[demand] for demand in timetable.demand.tolist()]

    # `timing` has an entry per admitted demand, and counts in slots of `view.slot` seconds.
    timing = regularity(view, timetable)
    start_jitters = timing.start_jitter * view.slot
    delivery_jitters = timing.delivery_jitter * view.slot
    variances = timing.variance * view.slot**2
    response_times = timing.response * view.slot

    # A demand's scheduled rate is its attempts per second, and its credited rate is what it adds to
    # the throughput. Goodput is attempts times their success probability. With `counts_pairs`,
    # rates count delivered pairs. The credited rate then allows for failures already, so goodput
    # uses the scheduled rate.
    credited = credited_rates(view, timetable)
    scheduled = scheduled_rates(view, timetable)
    attempt_rates = scheduled if view.counts_pairs else credited

    return {
        "admitted": len(admitted),
        "offered": len(view.demands),
        "served": admission_flags(view, timetable.demand),
        "throughput": math.fsum(credited.tolist()),
        "offered_throughput": math.fsum(spec.requested_rate for spec in view.demands),
        "requested_throughput": math.fsum(spec.requested_rate for spec in admitted),
        "scheduled_rate": scheduled.tolist(),
        **_quality_metrics(attempt_rates, qualities),
        **_guarantee_metrics(view, timetable, qualities),
        "jitter_variance": _largest(variances),
        "jitter": _largest(delivery_jitters),
        "mean_jitter": _mean(delivery_jitters),
        "start_jitter": _largest(start_jitters),
        "response_time": _largest(response_times),
        **_utilisation(view, timetable),
        "demands": [spec.name for spec in admitted],
        "protocol_slots": timetable.length.tolist(),
        "delivery_jitters": delivery_jitters.tolist(),
        "jitter_variances": variances.tolist(),
        "waiting_times": (timing.waiting * view.slot).tolist(),
        "response_times": response_times.tolist(),
    }


def admission_flags(view: View, admitted: IntArray) -> list[int]:
    """Return 1 or 0 for each demand of the workload, given the numbers of the admitted ones."""
    flags = [0] * len(view.demands)
    for demand in admitted.tolist():
        flags[demand] = 1
    return flags


def _quality_metrics(
    attempt_rates: FloatArray, qualities: tuple[Quality, ...]
) -> dict[str, Metric]:
    """Return fidelities and delivered rates, which are unknown for rigid tasks."""
    has_qualities = len(qualities) == len(attempt_rates)
    if not has_qualities:
        return {"goodput": None}

    success = [quality.success for quality in qualities]
    delivered = (attempt_rates * success).tolist()
    return {
        "goodput": math.fsum(delivered),
        "fidelity": [quality.fidelity for quality in qualities],
        "fidelity_decohered": [quality.decohered for quality in qualities],
        "success": success,
        "delivered_rate": delivered,
    }


def _guarantee_metrics(
    view: View, timetable: Timetable, qualities: tuple[Quality, ...]
) -> dict[str, Metric]:
    """Return how good and how regular the delivered pairs are; nothing for rigid tasks."""
    has_qualities = len(qualities) == len(timetable.demand)
    if not has_qualities:
        return {}

    metrics: dict[str, Metric] = {
        "below_fidelity": below_fidelity(view, timetable, qualities),
        "pair_gap_deviations": pair_gap_deviations(view, timetable, qualities),
    }
    if view.counts_pairs:
        metrics["lanes"] = timetable.lanes.tolist()

    # A demand may ask for rate * window pairs in every interval of `window` seconds. Its
    # confidence is the probability that it gets them.
    if any(demand.request.window is not None for demand in view.demands):
        metrics["confidence"] = confidences(view, timetable, qualities)
    return metrics


def _utilisation(view: View, timetable: Timetable) -> dict[str, Metric]:
    """Return the share of qubit time in use, per node and in the busiest pool of qubits."""
    # Each entry of `held` reserves one qubit of a pool from slot `begin` to before `end`. Add up
    # these slots by pool, over the hyperperiod after which the schedule repeats.
    held = timetable.held
    pools = len(view.pool_qubits)
    used = np.bincount(held.pool, held.end - held.begin, minlength=pools)
    available = view.pool_qubits * view.hyperperiod
    pool_share = np.divide(used, available, out=np.zeros(pools), where=available > 0)

    # The same, added up over the pools of each node.
    nodes = len(view.network.names)
    node_used = np.bincount(view.pool_node, used, minlength=nodes)
    node_available = np.bincount(view.pool_node, available, minlength=nodes)
    node_share = np.divide(node_used, node_available, out=np.zeros(nodes), where=node_available > 0)

    busiest = int(np.argmax(pool_share)) if len(timetable.demand) else None
    return {
        "utilisation": node_share.tolist(),
        "busiest_pool": None if busiest is None else view.pools[busiest],
        "busiest_utilisation": None if busiest is None else float(pool_share[busiest]),
    }


def _largest(values: Values) -> float | None:
    return float(values.max()) if len(values) else None


def _mean(values: Values) -> float | None:
    return float(values.mean()) if len(values) else None
