"""What a link can do: rates and fidelities that are given, published, or follow from a model."""

import functools
import math
from dataclasses import dataclass
from fractions import Fraction

import numpy as np

from planner.models.base.quantities import SMALLEST
from planner.models.entanglement_scheduling.input.hardware import (
    Hardware,
    LinkProfile,
    SingleClick,
    published_profile,
)
from planner.models.entanglement_scheduling.input.topology import Capability
from planner.models.entanglement_scheduling.input.workload import LONGEST

FIBRE_SPEED = 2.0675e8
"""Metres per second of light in fibre."""
Settings = tuple["Setting", ...]


@dataclass(frozen=True, slots=True)
class Setting:
    """One way to drive a link."""

    fidelity: float
    """Fidelity of a fresh pair, to the nearest Bell state."""
    rate: float
    """Mean pairs per second."""
    slots: int
    """Slots that one generation tries, from the instance's policy."""
    success: float
    """Probability that a pair comes within them: 1 - exp(-rate * slots * slot length)."""
    bright: float | None = None
    """Bright-state population of single-click generation, where the pair is of that form."""


def whole_slots(seconds: float, slot: float) -> int:
    """Return the least number of slots that lasts `seconds`.

    Both are taken as the decimal numbers that the user wrote, so that 1 / (6.25 * 0.01) is 16.
    """
    return math.ceil(Fraction(repr(seconds)) / Fraction(repr(slot)))


def period_slots(rate: float, slot: float) -> int:
    """Return ceil(1 / (rate * slot)), exactly, for decimal figures; see `whole_slots`."""
    return math.ceil(1 / (Fraction(repr(rate)) * Fraction(repr(slot))))


def settings_of(
    own: tuple[Capability, ...] | None, length: float, hardware: Hardware
) -> tuple[Setting, ...]:
    """Return what a link can do: its own list, the hardware's, or the model of its length.

    A model has no settings that take longer than the longest period; lists stay as they are, so
    that the numbers of their entries do.
    """
    capabilities = written = own or hardware.capabilities
    if capabilities is None and hardware.profile is not None:
        capabilities = profile(hardware.profile, length)
    elif capabilities is None:
        capabilities = single_click(hardware.single_click, length)
    found = tuple(_setting(each, hardware) for each in capabilities)
    return found if written else tuple(each for each in found if each.slots <= LONGEST)


@functools.cache
def profile(source: str | LinkProfile, length: float) -> tuple[Capability, ...]:
    """Return the capabilities of known hardware over `length` metres.

    At a published length the rates are the published ones. Elsewhere they follow the attempts per
    second, whose time is the emission and the way through the fibre, with the success of an
    attempt interpolated between the published lengths, and held beyond them.
    """
    known = published_profile(source) if isinstance(source, str) else source
    at, published = np.array(known.length_km) * 1e3, np.array(known.rate_hz)
    emission = known.emission_us * 1e-6
    if length in at:
        rates = published[int(np.flatnonzero(at == length)[0])]
    else:
        success = published * (emission + at / FIBRE_SPEED)[:, None]
        attempt = emission + length / FIBRE_SPEED
        rates = np.array([np.interp(length, at, column) for column in success.T]) / attempt
    rows = zip(known.fidelity, rates.tolist(), known.bright, strict=True)
    return tuple(
        Capability.model_construct(fidelity=fidelity, rate=rate, bright=bright)
        for fidelity, rate, bright in rows
    )


def single_click(model: SingleClick, length: float) -> tuple[Capability, ...]:
    """Return the capabilities of a link of `length` metres driven by single-click generation.

    An attempt lasts the emission and one flight over the link, and succeeds with probability
    2 `bright` `detection`. Each photon passes half of the fibre: the attempts' success falls with
    10^(-loss/10 length/2).
    """
    through = 10 ** (-model.loss_db_per_km * length / 2_000 / 10)
    attempt = model.emission + length / FIBRE_SPEED
    found = []
    for alpha in model.bright:
        fidelity = model.intercept - model.slope * alpha
        rate = 2.0 * alpha * model.detection * through / attempt
        if rate < SMALLEST:
            continue
        # Figures are in base units already, which validation would refuse.
        found.append(
            Capability.model_construct(fidelity=max(0.25, fidelity), rate=rate, bright=alpha)
        )
    return tuple(found)


def _setting(capability: Capability, hardware: Hardware) -> Setting:
    rate, slot = capability.rate, hardware.slot
    if hardware.link_success is None:
        slots = period_slots(rate, slot)
    else:
        slots = math.ceil(-math.log1p(-hardware.link_success) / (rate * slot))
    success = -math.expm1(-rate * slots * slot)
    return Setting(capability.fidelity, rate, max(1, slots), success, capability.bright)
