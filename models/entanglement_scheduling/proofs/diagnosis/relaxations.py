"""Relaxations for what-if analyses: lower rates, lower fidelities and wider protocol searches."""

import bisect
import math
from collections.abc import Callable, Iterator
from dataclasses import replace
from decimal import ROUND_FLOOR, Context

import numpy as np

from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.periods import divisors_of
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.protocols.routes import is_connected
from planner.models.entanglement_scheduling.view import View

FIDELITY_STEP = 0.05
"""Spacing of the fidelities that are tried."""
PERIOD_MULTIPLES = 16
"""Multiples of a period that are tried, beside its doublings."""
WIDER_ROUTES, WIDER_CANDIDATES = 5, 50
"""Values of `protocols.routes` and `protocols.most` in a wider search."""
SEPARABLE_FIDELITY = 0.5
"""Werner states up to this fidelity are not entangled."""
MIN_RATE_SHARE = 1e-6
"""Share of the requested rate below which no rate is tried."""


def longer_periods(view: View, demand: DemandSpec) -> list[int]:
    """Return longer periods that keep the hyperperiod within its limit, ascending.

    These are all that leave the hyperperiod as it is, the first multiples of the period, and its
    doublings.
    """
    slots, limit = view.hyperperiod, view.instance.limits.hyperperiod
    factors = {*range(2, PERIOD_MULTIPLES + 1), *(2**i for i in range(1, limit.bit_length()))}
    periods = {*divisors_of(slots), *(demand.period * factor for factor in factors)}
    return sorted(
        period
        for period in periods
        if period > demand.period and math.lcm(period, slots) <= max(limit, slots)
    )


def lower_fidelities(demand: DemandSpec) -> list[float]:
    """Return the entangled multiples of `FIDELITY_STEP` below a demand's target, descending."""
    if demand.min_fidelity is None:
        return []
    count = int(np.ceil(demand.min_fidelity / FIDELITY_STEP - 1e-9))
    return [
        round(FIDELITY_STEP * step, 2)
        for step in range(count - 1, 0, -1)
        if FIDELITY_STEP * step > SEPARABLE_FIDELITY
    ]


def rounded_down(value: float) -> float:
    """Return three significant digits that do not exceed a value."""
    return float(Context(prec=3, rounding=ROUND_FLOOR).create_decimal(str(value)))


def highest_rate(demand: DemandSpec, is_served: Callable[[DemandSpec], bool]) -> float | None:
    """Return a lower rate of three digits at which a demand is served, by bisection."""
    served, unserved = 0.0, demand.requested_rate
    while unserved > MIN_RATE_SHARE * demand.requested_rate:
        middle = rounded_down((served + unserved) / 2)
        if middle <= served:
            break
        if is_served(replace(demand, request=replace(demand.request, rate=middle))):
            served = middle
        else:
            unserved = middle
    return served or None


def highest_fidelity(
    is_served: Callable[[float], object],
    below: float,
    above: float = SEPARABLE_FIDELITY,
    digits: int = 3,
) -> float | None:
    """Return the highest target between two limits that is served, by bisection."""
    scale: int = 10**digits
    targets = [step / scale for step in range(scale) if above < step / scale < below]
    if not targets or not is_served(targets[0]):
        return None
    return targets[bisect.bisect_left(targets, True, lo=1, key=lambda own: not is_served(own)) - 1]


def more_protocols(rules: "Protocols") -> Iterator[tuple[str, Protocols]]:
    """Yield settings of `protocols` that search further, one at a time, as text and as rules."""
    if "pareto" not in rules.schemes:
        schemes = (*rules.schemes, "pareto")
        text = f"`protocols.schemes: [{', '.join(schemes)}]`"
        yield text, rules.model_copy(update={"schemes": schemes})
    if rules.routes == "auto" or rules.routes < WIDER_ROUTES:
        text = f"`protocols.routes: {WIDER_ROUTES}`"
        yield text, rules.model_copy(update={"routes": WIDER_ROUTES})
    if rules.most < WIDER_CANDIDATES:
        yield (
            f"`protocols.most: {WIDER_CANDIDATES}`",
            rules.model_copy(update={"most": WIDER_CANDIDATES}),
        )


def more_distillation(rules: "Protocols") -> Iterator[tuple[str, Protocols]]:
    """Yield the rules extended by each unused distillation scheme, as text and as rules."""
    for kind in ("bbpssw", "dejmps", "epl"):
        if kind not in rules.distillation:
            kinds = (*rules.distillation, kind)
            text = f"`protocols.distillation: [{', '.join(kinds)}]`"
            yield text, rules.model_copy(update={"distillation": kinds})


def is_linked(view: View, demand: int) -> bool:
    """Return whether the end nodes of a demand are connected."""
    return is_connected(view.network, *view.demands[demand].ends_and_fidelity[:2])
