"""The measured efficiency of collectives over their buffer size, as from `nccl-tests`."""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.numbers import SHARE
from planner.models.base.quantities import Size
from planner.models.base.record import Count, Record

Operation = Literal["all_gather", "reduce_scatter", "all_reduce"]
Fraction = Annotated[float, Field(gt=0, le=1), SHARE]


class CurvePoint(Record):
    """Share of the peak rate that a collective of one size reaches."""

    size: Size
    """Full (gathered) size of the buffer of one call."""
    efficiency: Fraction


class Curve(Record):
    """Measured efficiency over buffer size, interpolated in the logarithm of the size."""

    operation: Operation | None = None
    """The collective it was measured with; every collective without a curve if not given. Where a
    level has no curve for a collective, that of another one stands in."""
    group: Count | None = None
    """Number of members it was measured with; every number if not given."""
    points: tuple[CurvePoint, ...] = Field(min_length=1)
    """In order of size; below the first and above the last the curve is flat."""
