"""Choice of a time slot that is short enough to resolve the periods and protocols of all demands.

Durations are rounded to slots, so a short slot loses less time. But the hyperperiod, after which
a schedule repeats, is limited in slots, so the slot must not be too short either.

A demand's `PeriodRange` describes its useful protocols, which are those that reach its rate with
little qubit time.
"""

import numpy as np

from planner.models.entanglement_scheduling.costs.period_range import PeriodRange
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.slot import SEQUENCE_MIN_SLOT, round_slot
from planner.models.entanglement_scheduling.input.workload import MAX_PERIOD

PERIOD_SLOTS = 200
"""Fewest slots wanted in each demand's longest useful period."""
PROTOCOL_SLOTS = 4
"""Fewest slots wanted in each demand's longest useful protocol."""
TYPICAL_PROTOCOL_SLOTS = 25
"""Fewest slots wanted in the median of those protocols."""
PROTOCOLS_PER_HYPERPERIOD = 6
"""The limit on the hyperperiod must hold each demand's shortest protocol this many times."""


def choose_slot(instance: Fields, ranges: list[PeriodRange], refinement: int) -> float:
    """Return the longest slot of 1, 2 or 5 times a power of ten that resolves the demands.

    `refinement` is the factor by which it should be shorter than usual.
    """
    protocol_lengths = [useful.longest_protocol for useful in ranges]
    wanted = min(
        min(useful.longest_period for useful in ranges) / PERIOD_SLOTS,
        min(protocol_lengths) / PROTOCOL_SLOTS,
        float(np.median(protocol_lengths)) / TYPICAL_PROTOCOL_SLOTS,
    )
    return round_slot(wanted / refinement, _min_slot(instance, ranges))


def _min_slot(instance: Fields, ranges: list[PeriodRange]) -> float:
    """Return the shortest slot that may be chosen, in seconds."""
    hardware = instance.hardware

    # The hyperperiod and the duration of an operation are limited in slots.
    min_hyperperiod = PROTOCOLS_PER_HYPERPERIOD * max(useful.shortest_protocol for useful in ranges)
    for_hyperperiod = min_hyperperiod / instance.limits.hyperperiod
    for_operations = max(hardware.swap, hardware.distillation) / MAX_PERIOD

    # The slot stays long enough for SeQUeNCe, unless the instance's `fine_slot` is shorter still.
    for_simulator = min(SEQUENCE_MIN_SLOT, hardware.fine_slot or 0)
    return max(for_hyperperiod, for_operations, for_simulator)
