"""What nodes and links can do: slot length, operations, memories, and how protocols are chosen."""

import functools
from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from planner.models.base.faults import fault
from planner.models.base.numbers import NUMBER, SHARE, WHOLE
from planner.models.base.quantities import Duration
from planner.models.base.record import Record
from planner.models.descriptions.tables import Edition, NamedRecord, table
from planner.models.entanglement_scheduling.input.topology import Capability, Fidelity

Probability = Annotated[float, Field(ge=1e-6, le=1), SHARE]
Positive = Annotated[Duration, Field(gt=0)]
Slot = Annotated[Duration, Field(ge=1e-9, le=1e5)]
Scheme = Literal["published", "pareto"]
Distillation = Literal["bbpssw", "dejmps", "epl"]


class SingleClick(Record):
    """Links driven by single-click generation, with populations of your own.

    Fidelity `intercept` - `slope` * alpha; one attempt lasts `emission` and the way of light
    through the fibre, and succeeds with probability 2 alpha p. The defaults are straight lines
    through the figures of nitrogen-vacancy centres of arXiv 2111.13124, which know no loss.
    """

    bright: tuple[Annotated[float, Field(gt=0, lt=1), SHARE], ...] = (
        0.1, 0.15, 0.2, 0.25, 0.3, 0.35, 0.4, 0.45, 0.5,
    )  # fmt: skip
    """Bright-state populations alpha that the link may use."""
    intercept: Fidelity = 0.97449
    """Fidelity of a pair without bright state."""
    slope: Annotated[float, Field(gt=0, le=1), SHARE] = 0.97356
    """What each unit of alpha costs of it."""
    detection: Probability = 0.00206
    """Probability p that a photon is emitted, collected and detected, without fibre loss."""
    emission: Positive = 5.5e-6
    """From the start of an attempt to the emission of its photon."""
    loss_db_per_km: Annotated[float, Field(ge=0, le=10), NUMBER] = 0.0
    """Attenuation of the fibre; each of the two photons travels half of the length."""


class LinkProfile(Record):
    """Rates of single-click links, tabulated by length and bright-state population."""

    length_km: tuple[Annotated[float, Field(gt=0, le=1e5), NUMBER], ...] = Field(min_length=1)
    """The tabulated lengths, increasing."""
    emission_us: Annotated[float, Field(gt=0, le=1e9), NUMBER]
    """From the start of an attempt to the emission of its photon."""
    bright: tuple[Annotated[float, Field(gt=0, lt=1), SHARE], ...] = Field(min_length=1)
    """Bright-state population of each setting."""
    fidelity: tuple[Fidelity, ...]
    """Fidelity of a fresh pair in each setting."""
    rate_hz: tuple[tuple[Annotated[float, Field(ge=1e-9, le=1e12), NUMBER], ...], ...]
    """Mean pairs per second [lengths, settings]."""

    @model_validator(mode="after")
    def _is_a_table(self) -> Self:
        widths = {len(row) for row in (self.bright, self.fidelity, *self.rate_hz)}
        if len(widths) > 1 or len(self.rate_hz) != len(self.length_km):
            fix = "Give one row of `rate_hz` per length, and one rate and fidelity per `bright`."
            raise fault("out-of-range", "the lists of the profile differ in length", fix)
        if list(self.length_km) != sorted(set(self.length_km)):
            raise fault("out-of-range", "`length_km` does not increase", "Sort the rows by length.")
        return self


@functools.cache
def published_profile(name: str, edition: Edition = "current") -> LinkProfile:
    """Return a profile that ships with the planner."""
    return LinkProfile.model_validate(table("profiles", edition)[name])


class Hardware(NamedRecord):
    """Times, memories and links; operations last whole slots."""

    slot: Slot = 0.01
    """Length of a time slot, from a nanosecond to 100,000 s."""
    swap: Positive = 0.01
    """Time of a swap, rounded up to whole slots, at most a million."""
    distillation: Positive = 0.01
    """Time of a distillation, rounded up to whole slots, at most a million."""
    swap_success: Probability = 1.0
    """Probability that a swap succeeds."""
    storage_time: Positive = 1.0
    """Depolarising time of a half in a storage qubit."""
    communication_time: Positive = 1.46
    """Depolarising time of a half that waits in a communication qubit."""
    capabilities: Annotated[tuple[Capability, ...], Field(min_length=1)] | None = None
    """What every link can do that does not say so itself, whatever its length."""
    links: Literal["nv", "single_click"] = "nv"
    """What the other links can do. `nv`: published figures of nitrogen-vacancy centres over 5,
    10, ... 50 km, between and beyond them by the time of an attempt. `single_click`: the model
    below. Settings that take more than a million slots are left out."""
    nv_profile: LinkProfile | None = None
    """Your own table for `links: nv`, in place of the published one."""
    single_click: SingleClick = SingleClick()
    """Figures of that model."""
    link_success: Annotated[float, Field(ge=1e-6, lt=1), SHARE] | None = None
    """Probability with which a generation is to succeed in its slots. If not given it gets the mean
    time between pairs, in which it succeeds with 0.63 to 0.78."""

    @property
    def profile(self) -> LinkProfile | None:
        """The table for links that list no capabilities; `None` where they follow none."""
        if self.capabilities is not None or self.links != "nv":
            return None
        return self.nv_profile or published_profile("nv", self.edition)


class Protocols(Record):
    """The protocols that may serve a demand."""

    schemes: Annotated[tuple[Scheme, ...], Field(min_length=1)] = ("published", "pareto")
    """`published`: equal fidelity targets for both halves of a path (arXiv 2111.13124). `pareto`:
    every trade-off of fidelity, latency and qubit time that the search finds."""
    distillation: tuple[Distillation, ...] = ("bbpssw",)
    """Ways to distil that the `pareto` search may use."""
    routes: Annotated[int, Field(strict=True, ge=1, le=100), WHOLE] = 1
    """Shortest paths to consider per demand."""
    most: Annotated[int, Field(strict=True, ge=1, le=1_000), WHOLE] = 6
    """Protocols to offer per demand."""
    fidelity: Literal["ideal", "decohered"] = "ideal"
    """Which fidelity must reach the demand's: without or with the waiting of the protocol. With
    `ideal`, as published, pairs may arrive below it; the metric `below_fidelity` counts them."""
