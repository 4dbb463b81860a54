"""Certificates of lower bounds on the training time.

A certificate stores only the claimed value, which `check` verifies. `null` claims infeasibility.
"""

from typing import Literal

from pydantic import Field

from planner.models.base.artefacts import Certificate
from planner.models.base.record import Number


class WorkCertificate(Certificate):
    """A bound from work, pipeline bubble and memory; for `scattered`, from nearest neighbours."""

    kind: Literal["work"] = "work"
    value: Number | None
    """Seconds; `null` where there is no plan."""


class ExhaustionCertificate(Certificate):
    """No plan is faster than `value`; verification simulates all that bounds cannot prune."""

    kind: Literal["exhaustion"] = "exhaustion"
    value: Number | None
    """Seconds; `null` where there is no plan."""
    steps: int = 0
    """Verification effort, at about a million steps per second; informational only."""
    rules: tuple[str, ...] = Field(default=(), exclude_if=lambda names: not names)
    """The names of the `constraints` on which the claim relies."""
    fills_quotas: bool = Field(default=False, exclude_if=lambda is_set: not is_set)
    """Whether it is made for the placements that fill a pool up to a rule's limit on its GPUs."""


class PooledCertificate(Certificate):
    """With `profiles`, no placement beats `value`, even with similar clusters pooled."""

    kind: Literal["pooled"] = "pooled"
    value: Number | None
    """Seconds; `null` where there is no plan."""
    steps: int = 0
    """Verification effort, at about a million steps per second; informational only."""


class PeriodCertificate(Certificate):
    """No plan for a `model` beats `value`: its stages could not process all layers in time."""

    kind: Literal["period"] = "period"
    value: Number | None
    """Seconds; `null` where there is no plan."""
    rules: tuple[str, ...] = Field(default=(), exclude_if=lambda names: not names)
    """The names of the `constraints` on which the claim relies."""


CERTIFICATES = (WorkCertificate, ExhaustionCertificate, PooledCertificate, PeriodCertificate)
