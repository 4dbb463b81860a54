"""The default slot, which resolves the fastest link; it is no property of the hardware."""

from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.link_settings import all_settings
from planner.models.entanglement_scheduling.input.workload import Demands

ROUND_SLOTS = [float(f"{digit}e{power}") for power in range(-9, 5) for digit in (1, 2, 5)]
RESOLUTION = 10
"""Slots that the fastest generation and a swap take together, at least."""
FINE_RESOLUTION = 50
"""The same for `hardware.fine_slot`."""
LATENCY_SLOT = 1e-4
"""Latencies count slots, and are comparable only if the slot is independent of the hardware."""
MAX_DEMANDS, MAX_LINKS = 24, 32
"""Sizes up to which settings are compared by trial schedules."""


def derived_slot(instance: Fields, resolution: int = RESOLUTION) -> float:
    """Return a round slot that resolves the fastest link, and keeps periods within their limit."""
    if not isinstance(instance.workload, Demands):
        return instance.hardware.slot  # Tasks and random rates are defined in slots.
    rates = [demand.rate for demand in instance.workload.demands]
    link_rates = [
        max(settings, key=lambda setting: setting.fidelity).rate
        for settings in all_settings(instance)
        if settings
    ]
    generation = 1 / max([min(rates), *link_rates])
    # A demand between neighbours needs no swap, and may be faster than one.
    attempt = generation + min(instance.hardware.swap, 1 / max(rates))
    wanted = LATENCY_SLOT if instance.objective == "latency" else attempt / resolution
    return round_slot(wanted, 1 / (min(rates) * instance.limits.hyperperiod))


def round_slot(wanted: float, shortest: float) -> float:
    """Return the longest round slot up to `wanted`, but none below `shortest`."""
    allowed = [slot for slot in ROUND_SLOTS if slot >= shortest] or ROUND_SLOTS[-1:]
    return max((slot for slot in allowed if slot <= wanted), default=allowed[0])


def has_free_slot(instance: Fields) -> bool:
    """Return whether the slot is left to the solve, which the default of `fine_slot` marks."""
    is_default = instance.hardware.fine_slot == derived_slot(instance, FINE_RESOLUTION)
    return is_default and instance.objective != "latency"
