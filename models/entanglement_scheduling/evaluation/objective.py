"""The objective value of a schedule, and the objective coefficient of each alternative."""

import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Objective, Violation
from planner.models.entanglement_scheduling.evaluation.rates import credited_rates
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.view import View

UNITS = {"throughput": "ebit/s", "goodput": "ebit/s", "latency": "slots"}


def objective_of(
    view: View, rows: Timetable | None, qualities: tuple[Quality, ...] = ()
) -> Objective:
    """Return the objective of a timetable; its value is `None` if unknown."""
    name = view.instance.objective
    value = None
    if rows is not None and not (name == "goodput" and view.is_rigid):
        value = objective_value(view, rows, qualities)
    sense = "min" if name == "latency" else "max"
    return Objective(name=name, value=value, unit=UNITS.get(name, "1"), sense=sense)


def mandatory_violations(view: View, demands: IntArray) -> Iterator[Violation]:
    """Yield the mandatory demands that are not among the admitted ones."""
    admitted = set(demands.tolist())
    for index, demand in enumerate(view.demands):
        if demand.mandatory and index not in admitted:
            yield Violation(code="mandatory-missing", constraint=demand.field, where=demand.name)


def objective_value(view: View, rows: Timetable, qualities: tuple[Quality, ...]) -> float:
    """Return the objective value of a timetable; only goodput needs the `qualities`."""
    name = view.instance.objective
    if name == "latency":
        spans = rows.end - rows.start
        first = np.cumsum(rows.count) - rows.count
        # The longest repetition of a row counts; without pauses all are equally long.
        return float(np.maximum.reduceat(spans, first).sum()) if len(first) else 0.0
    if name == "demands":
        return float(len(rows.demand))
    if name == "weight":
        return math.fsum(view.demands[demand].weight for demand in rows.demand.tolist())
    rates = credited_rates(view, rows).tolist()
    if name == "goodput":
        pairs = zip(rates, qualities, strict=True)
        return math.fsum(rate * quality.success for rate, quality in pairs)
    return math.fsum(rates)


def alternative_values(view: View) -> tuple[FloatArray, ...]:
    """Return the objective coefficients of each demand, one per alternative (protocol).

    Rate, 1, weight, or rate times success probability, to maximise; under `latency` the slots of
    the protocol, to minimise.
    """
    name = view.instance.objective
    if name == "latency":
        return tuple(
            np.array([shape.length for shape in alternatives], dtype=np.float64)
            for alternatives in view.shapes
        )
    if name == "goodput":
        return tuple(
            np.array(
                [demand.rate * candidate.quality.success for candidate in alternatives],
                dtype=np.float64,
            )
            for demand, alternatives in zip(view.demands, view.candidates, strict=True)
        )
    coefficients = {
        "throughput": [demand.rate for demand in view.demands],
        "demands": [1.0] * len(view.demands),
        "weight": [demand.weight for demand in view.demands],
    }[name]
    return tuple(
        np.full(len(alternatives), coefficient)
        for coefficient, alternatives in zip(coefficients, view.shapes, strict=True)
    )
