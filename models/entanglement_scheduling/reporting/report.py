"""Quality-of-service report of a schedule, as plain records for JSON and CSV.

A plan is usually a timetable, in which each admitted demand repeats a protocol. It may instead
consist of standing reservations, which have no fixed times. `by_kind` redirects a call by the kind
of its plan: its keywords give the functions for other kinds, and the decorated one is for
timetables.
"""

import math
from dataclasses import asdict
from typing import Any

from planner.models.entanglement_scheduling.evaluation.delivery import (
    confidences,
    predicted_qualities,
)
from planner.models.entanglement_scheduling.evaluation.pair_gaps import pair_gap_deviations
from planner.models.entanglement_scheduling.evaluation.rates import scheduled_rates
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.reservations import (
    delivered,
    route_violations,
)
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan, ReservationPlan, by_kind
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.reporting.rejected.analysis import rejections
from planner.models.entanglement_scheduling.reporting.reservations import rejected_demands
from planner.models.entanglement_scheduling.view import View

Cell = str | int | float | bool | None


def _reservation_report(instance: EntanglementScheduling, plan: ReservationPlan) -> dict[str, Any]:
    """Return the report of standing reservations, which explains a rejection only in words."""
    view = instance.view
    rejected = [
        {"demand": view.demands[demand].name, "message": reason.message}
        for demand, reason in rejected_demands(view, plan).items()
    ]
    return {"quality": quality_table(view, plan), "rejected": rejected}


@by_kind(reservations=_reservation_report, allocation=lambda *_: {})
def report(instance: EntanglementScheduling, plan: EntanglementPlan) -> dict[str, Any]:
    """Return the quality of service of every demand, and why demands were rejected.

    Keys are `quality` (see `quality_table`) and `rejected`. The latter has one `Rejection` per
    rejected demand, with names in place of indices.
    """
    view = instance.view
    rejected = []
    for rejection in rejections(view, plan):
        record = asdict(rejection)
        record["demand"] = view.demands[rejection.demand].name
        record["rules"] = list(rejection.rules)
        for key in ("pool", "qubit"):  # Both hold the index of a pool of qubits.
            record[key] = None if record[key] is None else view.pools[record[key]]
        rejected.append(record)
    return {"quality": quality_table(view, plan), "rejected": rejected}


def quality_table(view: View, plan: EntanglementPlan | ReservationPlan) -> list[dict[str, Cell]]:
    """Return one record per demand of the instance, in its order.

    What is unknown is `None`, and a malformed plan admits no demand. The keys are:

    - The request: `demand`, `from`, `to`, `min_fidelity`, `rate` (pairs/s) and `admitted`.
    - Its schedule: `protocol_slots`, `repetitions`, `start_jitter`, `delivery_jitter` and
      `response_time` (s). `lanes` is the number of parallel attempts in a repetition, and
      `scheduled_rate` the attempts per second.
    - Its pairs: `fidelity`, `fidelity_decohered`, the latter's `margin` above `min_fidelity`,
      `success` and `delivered_rate` (pairs/s).
    - `repetitions_for_90_percent`: how many repetitions bring a pair with that probability.
    - `confidence`: the probability that the requested pairs arrive within the demand's `window`.
    - `pair_gap_deviation`: the standard deviation of the time between delivered pairs (s).
    """
    records = _admitted_records(view, plan)  # By the index of the demand.
    names = view.network.names
    return [
        {
            "demand": demand.name,
            "from": None if demand.source is None else names[demand.source],
            "to": None if demand.target is None else names[demand.target],
            "min_fidelity": demand.min_fidelity,
            "rate": demand.requested_rate,
            "admitted": index in records,
            **(records.get(index) or dict.fromkeys(_COLUMNS)),
        }
        for index, demand in enumerate(view.demands)
    ]


_PAIR_COLUMNS = (
    "fidelity", "fidelity_decohered", "margin", "success", "delivered_rate",
    "repetitions_for_90_percent",
)  # fmt: skip
_COLUMNS = (
    "protocol_slots", "repetitions", "start_jitter", "delivery_jitter", "response_time",
    *_PAIR_COLUMNS, "scheduled_rate", "lanes", "confidence", "pair_gap_deviation",
)  # fmt: skip


def _reserved_records(view: View, plan: ReservationPlan) -> dict[int, dict[str, Cell]]:
    """Return the columns of each demand that has reservations; none for a malformed plan."""
    if any(route_violations(view, plan)):
        return {}

    records: dict[int, dict[str, Cell]] = {}
    for demand, (rate, fidelity) in delivered(view, plan).items():
        _, _, min_fidelity = view.demands[demand].ends_and_fidelity
        margin = fidelity - min_fidelity
        known = {"fidelity_decohered": fidelity, "margin": margin, "delivered_rate": rate}
        records[demand] = dict.fromkeys(_COLUMNS) | known
    return records


@by_kind(reservations=_reserved_records)
def _admitted_records(view: View, plan: EntanglementPlan) -> dict[int, dict[str, Cell]]:
    """Return the columns of each admitted demand; none for a malformed plan."""
    parsed = parse_plan(view, plan)
    if parsed.rows is None:
        return {}

    rows = parsed.rows  # One for each admitted demand.
    timing = regularity(view, rows)
    rates = scheduled_rates(view, rows).tolist()
    lanes = rows.lanes.tolist()

    # Rigid tasks have no protocols, so the quality of their pairs is unknown.
    unknown = (None,) * len(rows.demand)
    qualities = predicted_qualities(view, plan, parsed)
    confidence = confidences(view, rows, qualities) if qualities else unknown
    gap_deviations = pair_gap_deviations(view, rows, qualities) or unknown

    return {
        demand: {
            "protocol_slots": int(rows.shapes[row].length),
            "repetitions": int(rows.count[row]),
            "start_jitter": float(timing.start_jitter[row] * view.slot),
            "delivery_jitter": float(timing.delivery_jitter[row] * view.slot),
            "response_time": float(timing.response[row] * view.slot),
            **_pair_quality(view, demand, rates[row], lanes[row], (qualities or unknown)[row]),
            "scheduled_rate": rates[row],
            "lanes": lanes[row],
            "confidence": confidence[row],
            "pair_gap_deviation": gap_deviations[row],
        }
        for row, demand in enumerate(rows.demand.tolist())
    }


def _pair_quality(
    view: View, demand: int, rate: float, lanes: int, quality: Quality | None
) -> dict[str, Cell]:
    """Return the columns on a demand's pairs, from its attempts per second and per repetition."""
    if quality is None:
        return dict.fromkeys(_PAIR_COLUMNS)

    min_fidelity = view.demands[demand].min_fidelity
    attempts = repetitions_for(quality.success)
    return {
        "fidelity": quality.fidelity,
        "fidelity_decohered": quality.decohered,
        "margin": None if min_fidelity is None else quality.decohered - min_fidelity,
        "success": quality.success,
        "delivered_rate": rate * quality.success,
        "repetitions_for_90_percent": None if attempts is None else math.ceil(attempts / lanes),
    }


def repetitions_for(success: float, chance: float = 0.9) -> int | None:
    """Return the fewest attempts that yield a pair with probability `chance`; `None` if none do."""
    if success <= 0.0:
        return None
    if success >= 1.0:
        return 1
    # The tolerance keeps a rounding error from adding an attempt.
    return max(1, math.ceil(math.log1p(-chance) / math.log1p(-success) - 1e-9))
