"""Candidate periods for each demand, and the length of the time slot in which they are counted.

A demand runs its protocol once per period, in one or more parallel copies (lanes). Demands share
qubits best if their periods divide one another, so a search takes all periods from one menu. The
menu of an odd base b has the periods of b 2^i and 3 b 2^i slots; for the base 5 these are 5, 10,
15, 20, 30, 40, 60 and so on. `Menus` prepares that search in three steps:

1. It samples the protocols of each demand, and calls one useful if it takes at most twice the least
   qubit time per delivered pair. These give the demand's range of useful periods, in seconds.
2. Unless the slot is fixed, it chooses one that is short enough to resolve these periods.
3. For a given base, `Menus.options` takes the menu's periods within a demand's range. For each, it
   returns protocols whose links generate for just long enough to reach the rate in that period.

The numeric factors in this module are tuning values, unless a reason is given.
"""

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
"""The bases of the menus that are tried for all demands."""
PERIOD_SLOTS = 200
"""Fewest slots wanted in each demand's longest useful period."""
PROTOCOL_SLOTS = 4
"""Fewest slots wanted in each demand's longest useful protocol."""
TYPICAL_PROTOCOL_SLOTS = 25
"""Fewest slots wanted in the median of those protocols."""
SHORT_PERIOD = 32
"""Periods of up to this many slots are tried even if they are no multiple of the base, since
rounding matters most there. They must still divide the menu's longest period."""
SPREAD = 16
"""A demand's periods are limited to about this multiple of the period of a typical fast demand,
`Menus.fast`. A demand with a low rate thus makes short attempts often, instead of a rare long one.
"""
WINDOW_PERIODS = 6
"""Fewest periods in the time window of a rate guarantee, which asks that every such window brings
its pairs with a given probability. A window that begins in the middle of a period loses that
period, so it should contain several."""
DENSE_PERIODS = 6
"""A demand tries this many of its longest periods, and every second one of the rest."""


class PeriodRange(NamedTuple):
    """The periods that serve a demand if it is alone in the network, in seconds."""

    shortest: float
    """The length of the shortest protocol that reaches the rate."""
    longest: float
    """The longest period in which a useful protocol reaches the rate."""
    safest: float
    """A period for the protocol that exceeds the rate by most."""
    longest_protocol: float
    """The length of the longest useful protocol."""
    samples: int
    """Number of sampled protocols that reach the rate."""


class Menus:
    """The periods to try for some demands of an instance.

    Parameters
    ----------
    demands
        Indices of the demands to consider.
    refinement
        Factor by which a freely chosen slot should be shorter than usual.

    Attributes
    ----------
    view
        The instance compiled in the chosen slot. Its periods are placeholders.
    ranges
        The useful periods by demand. Demands that no sampled protocol serves are left out.
    samples
        Number of sampled protocols that serve their demand.
    fastest, fast
        The minimum and the lower quartile of the demands' longest useful periods, in seconds.

    """

    def __init__(self, instance: Fields, demands: Iterable[int], refinement: int = 1) -> None:
        hardware = instance.hardware
        is_slot_free = has_free_slot(instance)
        # If the slot is fixed, it is the shorter of the input's `slot` and its optional
        # `fine_slot`.
        slot = min(hardware.slot, hardware.fine_slot or hardware.slot)

        # If the slot is still to be chosen, sample in the shortest one, which rounds least.
        sampling_view = _view_at(instance, ROUND_SLOTS[0] if is_slot_free else slot)
        self.ranges: dict[int, PeriodRange] = {}
        for demand in demands:
            useful = _range_of(sampling_view, demand)
            if useful is not None:
                self.ranges[demand] = useful
        self.samples = sum(useful.samples for useful in self.ranges.values())

        if is_slot_free and self.ranges:
            slot = _slot_for(instance, list(self.ranges.values()), refinement)
        self.view = _view_at(instance, slot)

        # Sort the demands from fast to slow. `fast` is the period at which they reach a quarter of
        # their total value in the objective, so one minor demand cannot shorten all periods.
        order = sorted(self.ranges, key=lambda demand: self.ranges[demand].longest)
        cumulative_value = demand_values(self.view)[order].cumsum()
        quartile = np.searchsorted(cumulative_value, cumulative_value.max(initial=0) / 4)
        periods = [self.ranges[demand].longest for demand in order] or [slot]
        self.fastest = periods[0]
        self.fast = periods[quartile]

    def own_base(self, demand: int) -> int:
        """Return a base whose menu comes within 1 % of a demand's safest period."""
        slots = self.ranges[demand].safest / self.view.slot

        # Round to seven significant bits, and then divide out the remaining factors of two. For
        # example, 1001 slots round to 125 * 8, which gives the base 125.
        halvings = max(0, int(slots).bit_length() - 7)
        rounded = max(1, round(slots / (1 << halvings)))
        lowest_set_bit = rounded & -rounded
        return rounded // lowest_set_bit

    def options(self, demand: int, base: int) -> list[Option]:
        """Return the ways to serve a demand in its useful periods from the menu of `base`."""
        view = self.view
        useful = self.ranges[demand]

        # The cycle is the menu's longest period, which all others divide: 3 * base, doubled as
        # often as the limit on the hyperperiod allows. For the base 5 and a limit of 100 slots, it
        # is 60.
        limit = view.instance.limits.hyperperiod
        cycle = 3 * base if 3 * base <= limit else min(base, limit)
        doublings = (limit // cycle).bit_length() - 1
        cycle <<= doublings

        # The upper end of the range to try, in seconds, lies 25 % beyond the longest useful period.
        # `SPREAD` caps that period, but never below four times the demand's shortest protocol.
        spread_limit = max(SPREAD * self.fast, 4 * useful.shortest)
        longest = 1.25 * min(useful.longest, spread_limit)
        longest = min(longest, cycle * view.slot)

        # The lower end lies 20 % below the shortest protocol. It is raised to omit the periods that
        # are far below both this demand's upper end and the fastest demand's longest period.
        short_for_both = min(longest / 6, self.fastest / 3)
        shortest = max(0.8 * useful.shortest, short_for_both)

        periods = []
        for period in divisors_of(cycle):
            is_on_menu = period % base == 0 or period <= SHORT_PERIOD
            if is_on_menu and shortest <= period * view.slot <= longest:
                periods.append(period)

        periods = periods[:-DENSE_PERIODS:2] + periods[-DENSE_PERIODS:]
        return options_of(view.network, view.demands[demand], view.instance.protocols, periods)


def _view_at(instance: Fields, slot: float) -> View:
    """Compile an instance in slots of `slot` seconds, with placeholders for the periods.

    Compilation drops a jitter limit of a period or more, so the placeholders are as long as
    possible.
    """
    periods = [MAX_PERIOD] * count_demands(instance)
    return compile_view(instance._with_chosen("hardware", slot=slot)._with_periods(periods))


def _range_of(view: View, index: int) -> PeriodRange | None:
    """Return the useful periods of a demand; `None` if no sampled protocol reaches its rate."""
    demand = view.demands[index]
    sampled = survey(view.network, demand, view.instance.protocols)

    # The arrays of `sampled` have one entry per protocol. A protocol delivers most if it runs back
    # to back, so that its period is its length, in as many lanes as the qubits allow.
    # `least_success` is the success probability that the rate needs in that case, and `margin` is
    # the protocol's own probability divided by it. A margin of 1 thus meets the rate. A better
    # protocol may lie between two samples, so 0.99 is accepted too.
    slots = np.rint(sampled.length / view.slot).astype(np.int64)
    margin = sampled.success / demand.request.least_success(slots, sampled.lanes.astype(np.int64))
    reaches_rate = margin >= 0.99
    if not reaches_rate.any():
        return None

    # Find the period of each of these protocols. One lane with the success probability s meets the
    # rate R in periods of up to s / R, and m lanes in periods m times as long. A period must hold
    # the whole protocol, so take the fewest lanes for which it does, but no more than fit.
    length = sampled.length[reaches_rate]
    one_lane_period = sampled.success[reaches_rate] / demand.requested_rate
    lanes = np.minimum(np.ceil(length / one_lane_period), sampled.lanes[reaches_rate])
    period = one_lane_period * lanes
    if demand.request.window is not None:
        longest_for_guarantee = np.maximum(length, demand.request.window / WINDOW_PERIODS)
        period = np.minimum(period, longest_for_guarantee)

    qubit_time_per_pair = (sampled.load / sampled.success)[reaches_rate]
    is_useful = qubit_time_per_pair <= 2 * qubit_time_per_pair.min()

    # A protocol works in periods from its length to about `margin` times that. The geometric mean
    # is equally far from both ends.
    safest = sampled.length[margin.argmax()] * np.sqrt(margin.max())
    return PeriodRange(
        shortest=length.min(),
        longest=period[is_useful].max(),
        safest=safest,
        longest_protocol=length[is_useful].max(),
        samples=len(length),
    )


def _slot_for(instance: Fields, ranges: list[PeriodRange], refinement: int) -> float:
    """Return the longest slot of 1, 2 or 5 times a power of ten that resolves the demands."""
    protocol_lengths = [useful.longest_protocol for useful in ranges]
    wanted = min(
        min(useful.longest for useful in ranges) / PERIOD_SLOTS,
        min(protocol_lengths) / PROTOCOL_SLOTS,
        float(np.median(protocol_lengths)) / TYPICAL_PROTOCOL_SLOTS,
    )

    # Durations are limited in slots, so the slot must not be too short. The limit on the
    # hyperperiod must hold each demand's shortest protocol six times, and a swap or a distillation
    # must fit into `MAX_PERIOD` slots.
    hardware = instance.hardware
    shortest_allowed = max(
        6 * max(useful.shortest for useful in ranges) / instance.limits.hyperperiod,
        max(hardware.swap, hardware.distillation) / MAX_PERIOD,
        min(1e-6, hardware.fine_slot or 0),  # SeQUeNCe runs no slot below a microsecond.
    )
    return round_slot(wanted / refinement, shortest_allowed)


def serves_alone(instance: Fields) -> bool:
    """Return whether some period of a menu serves the only demand of an instance."""
    # Try swaps on the shortest route first, and then further routes and distillation.
    for is_widened in (False, True):
        menus = Menus(instance._with_chosen("protocols", widened=is_widened), [0])
        if not menus.ranges:
            continue
        if any(menus.options(0, base) for base in (*BASES, menus.own_base(0))):
            return True
    return False
