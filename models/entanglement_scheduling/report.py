"""What people and programmes that do not know the model are told of a schedule."""

import math
from dataclasses import asdict
from typing import Any

from planner.models.entanglement_scheduling.evaluation.delivery import confidences, delivered
from planner.models.entanglement_scheduling.evaluation.rates import scheduled_rates
from planner.models.entanglement_scheduling.evaluation.read_plan import Reading, read
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.reasons.rejected import rejections
from planner.models.entanglement_scheduling.view import View

Cell = str | int | float | bool | None


def report(instance: EntanglementScheduling, plan: EntanglementPlan) -> dict[str, Any]:
    """Return the quality of service of every demand, and why demands were rejected.

    Keys are `quality` (see `quality_table`) and `rejected`: per demand that was not admitted its
    name, the pool that is in the way, how much of it is held without and with the demand, whether
    it fits into free slots, the relaxations that admit it beside the others, and all that in words.
    """
    view = instance.view
    rejected = []
    for each in rejections(view, plan):
        record = asdict(each)
        record["demand"] = view.demands[each.demand].name
        record["rules"] = list(each.rules)
        for key in ("pool", "qubit"):
            record[key] = None if record[key] is None else view.pools[record[key]]
        rejected.append(record)
    return {"quality": quality_table(view, plan), "rejected": rejected}


def quality_table(view: View, plan: EntanglementPlan) -> list[dict[str, Cell]]:
    """Return one record per demand of the instance, in its order.

    Keys are `demand`, `from`, `to`, `min_fidelity`, `rate` (pairs/s), `admitted`, and for admitted
    demands `protocol_slots`, `repetitions`, `start_jitter`, `delivery_jitter`, `response_time` (s),
    and, where protocols are known, `fidelity`, `fidelity_decohered`, `margin` (what the latter is
    above `min_fidelity`), `success`, `delivered_rate` (pairs/s) and `repetitions_for_90_percent`,
    how many bring a pair with that probability. What is unknown is `None`. Of a plan that cannot be
    read no demand is admitted. `rate` is the request; `scheduled_rate` counts attempts, of which
    a repetition makes `lanes`. `confidence` is the probability that a `window` brings its pairs.
    """
    reading = read(view, plan)
    rows = {} if reading.rows is None else _admitted(view, plan, reading)
    names = view.network.names
    return [
        {
            "demand": want.name,
            "from": None if want.source is None else names[want.source],
            "to": None if want.target is None else names[want.target],
            "min_fidelity": want.min_fidelity,
            "rate": want.requested_rate,
            "admitted": place in rows,
            **(rows.get(place) or dict.fromkeys(_COLUMNS)),
        }
        for place, want in enumerate(view.demands)
    ]


_COLUMNS = (
    "protocol_slots", "repetitions", "start_jitter", "delivery_jitter", "response_time",
    "fidelity", "fidelity_decohered", "margin", "success", "delivered_rate",
    "repetitions_for_90_percent", "scheduled_rate", "lanes", "confidence",
)  # fmt: skip


def _admitted(view: View, plan: EntanglementPlan, reading: Reading) -> dict[int, dict[str, Cell]]:
    assert reading.rows is not None
    rows, found = reading.rows, regularity(view, reading.rows)
    qualities, unknown = delivered(view, plan, reading), (None,) * len(rows.demand)
    confidence = confidences(view, rows, qualities) if qualities else unknown
    rates, lanes = scheduled_rates(view, rows).tolist(), rows.lanes.tolist()
    return {
        demand: {
            "protocol_slots": int(rows.shapes[row].length),
            "repetitions": int(rows.count[row]),
            "start_jitter": float(found.start_jitter[row] * view.slot),
            "delivery_jitter": float(found.delivery_jitter[row] * view.slot),
            "response_time": float(found.response[row] * view.slot),
            **_pairs(view, demand, rates[row], lanes[row], (qualities or unknown)[row]),
            "scheduled_rate": rates[row],
            "lanes": lanes[row],
            "confidence": confidence[row],
        }
        for row, demand in enumerate(rows.demand.tolist())
    }


def _pairs(
    view: View, demand: int, rate: float, lanes: int, quality: Quality | None
) -> dict[str, Cell]:
    want = view.demands[demand]
    if quality is None:
        return dict.fromkeys(_COLUMNS[5:])
    least, attempts = want.min_fidelity, repetitions_for(quality.success)
    return {
        "fidelity": quality.fidelity,
        "fidelity_decohered": quality.decohered,
        "margin": None if least is None else quality.decohered - least,
        "success": quality.success,
        "delivered_rate": rate * quality.success,
        "repetitions_for_90_percent": None if attempts is None else math.ceil(attempts / lanes),
    }


def repetitions_for(success: float, chance: float = 0.9) -> int | None:
    """Return how many repetitions bring a pair with a probability; `None` where none ever does."""
    if success <= 0.0:
        return None
    if success >= 1.0:
        return 1
    # A probability that is reached but for rounding is reached.
    return max(1, math.ceil(math.log1p(-chance) / math.log1p(-success) - 1e-9))
