"""The useful periods of each demand, a slot that resolves them, and menus of harmonic periods."""

from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from planner.models.entanglement_scheduling.compiled.periods import divisors_of
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.slot import ROUND_SLOTS, has_free_slot, round_slot
from planner.models.entanglement_scheduling.input.workload import MAX_PERIOD
from planner.models.entanglement_scheduling.protocols.fitted.options import (
    Option,
    options_of,
    survey,
)
from planner.models.entanglement_scheduling.view import View, compile_view, count_demands

BASES = (1, 5, 7, 9)
"""A menu has the periods b 2^i and 3 b 2^i slots for a base b."""
PERIOD_SLOTS, PROTOCOL_SLOTS, TYPICAL_PROTOCOL_SLOTS = 200, 4, 25
"""Fewest slots in a longest useful period, in its protocol, and in the median of those."""
SHORT_PERIOD = 32
"""Slots up to which a menu has every divisor of its cycle, since rounding matters most there."""
SPREAD = 16
"""Ratio of periods beyond which a slow demand makes shorter attempts more often."""
WINDOW_PERIODS = 6
"""Fewest periods in the window of a guarantee, of which one is lost."""
DENSE_PERIODS = 6
"""A demand tries this many of its longest periods, and every other one of the rest."""


class PeriodRange(NamedTuple):
    """The periods that serve a demand alone, in seconds."""

    shortest: float
    longest: float
    """Beyond it, a pair takes over twice the least qubit time."""
    safest: float
    """The period with the largest margin in rate."""
    protocol: float
    """Length of the longest useful protocol."""
    samples: int
    """Sampled protocols that serve the demand."""


def _view_at(instance: Fields, slot: float) -> View:
    """Return a view in a slot, with periods that are too long to imply any jitter limit."""
    periods = [MAX_PERIOD] * count_demands(instance)
    return compile_view(instance._with_chosen("hardware", slot=slot)._with_periods(periods))


def _range_of(view: View, index: int) -> PeriodRange | None:
    demand = view.demands[index]
    found = survey(view.network, demand, view.instance.protocols)
    slots = np.rint(found.length / view.slot).astype(np.int64)
    margin = found.success / demand.request.least_success(slots, found.lanes.astype(np.int64))
    if not (works := margin >= 0.99).any():  # The peak may lie between two samples.
        return None
    length, cost = found.length[works], (found.load / found.success)[works]
    one_lane = found.success[works] / demand.requested_rate
    period = one_lane * np.minimum(np.ceil(length / one_lane), found.lanes[works])
    if demand.request.window is not None:
        period = np.minimum(period, np.maximum(length, demand.request.window / WINDOW_PERIODS))
    is_useful = cost <= 2 * cost.min()
    safest = found.length[margin.argmax()] * np.sqrt(margin.max())
    return PeriodRange(
        length.min(), period[is_useful].max(), safest, length[is_useful].max(), len(length)
    )


def _slot_for(instance: Fields, ranges: list[PeriodRange], refinement: int) -> float:
    """Return the longest round slot that resolves the demands, within the limits on slots."""
    hardware = instance.hardware
    wanted = min(
        min(own.longest for own in ranges) / PERIOD_SLOTS,
        min(own.protocol for own in ranges) / PROTOCOL_SLOTS,
        float(np.median([own.protocol for own in ranges])) / TYPICAL_PROTOCOL_SLOTS,
    )
    least = max(
        6 * max(own.shortest for own in ranges) / instance.limits.hyperperiod,
        max(hardware.swap, hardware.distillation) / MAX_PERIOD,
        min(1e-6, hardware.fine_slot or 0),  # SeQUeNCe runs no slot below a microsecond.
    )
    return round_slot(wanted / refinement, least)


class Menus:
    """The periods to try for some demands of an instance, and the view in their slot."""

    def __init__(self, instance: Fields, demands: Iterable[int], refinement: int = 1) -> None:
        hardware, is_free = instance.hardware, has_free_slot(instance)
        slot = min(hardware.slot, hardware.fine_slot or hardware.slot)
        fine = _view_at(instance, ROUND_SLOTS[0] if is_free else slot)
        self.ranges = {j: own for j in demands if (own := _range_of(fine, j))}
        self.samples = sum(own.samples for own in self.ranges.values())
        if is_free and self.ranges:
            slot = _slot_for(instance, list(self.ranges.values()), refinement)
        self.view = _view_at(instance, slot)
        # The lower quartile by value, so that one minor demand cannot shorten all periods.
        order = sorted(self.ranges, key=lambda j: self.ranges[j].longest)
        value = demand_values(self.view)[order].cumsum()
        periods = [self.ranges[j].longest for j in order] or [slot]
        self.fastest = periods[0]
        self.fast = periods[np.searchsorted(value, value.max(initial=0) / 4)]

    def own_base(self, demand: int) -> int:
        """Return a base whose menu comes within 1 % of a demand's safest period."""
        slots = self.ranges[demand].safest / self.view.slot
        halvings = max(0, int(slots).bit_length() - 7)
        rounded = max(1, round(slots / (1 << halvings)))
        return rounded // (rounded & -rounded)

    def options(self, demand: int, base: int) -> list[Option]:
        """Return the options of a demand in the useful periods of a menu."""
        view, own, limit = self.view, self.ranges[demand], self.view.instance.limits.hyperperiod
        cycle = 3 * base if 3 * base <= limit else min(base, limit)
        cycle <<= (limit // cycle).bit_length() - 1
        longest = 1.25 * min(own.longest, max(SPREAD * self.fast, 4 * own.shortest))
        longest = min(longest, cycle * view.slot)
        shortest = max(0.8 * own.shortest, min(longest / 6, self.fastest / 3))
        periods = [
            period
            for period in divisors_of(cycle)
            if shortest <= period * view.slot <= longest
            and (period % base == 0 or period <= SHORT_PERIOD)
        ]
        periods = periods[:-DENSE_PERIODS:2] + periods[-DENSE_PERIODS:]
        return options_of(view.network, view.demands[demand], view.instance.protocols, periods)


def serves_alone(instance: Fields) -> bool:
    """Return whether some period of a menu serves the only demand of an instance."""
    for is_wide in (False, True):
        menus = Menus(instance._with_chosen("protocols", widened=is_wide), [0])
        if menus.ranges and any(menus.options(0, base) for base in (*BASES, menus.own_base(0))):
            return True
    return False
