"""The measured efficiency of collectives over their buffer size, as from `nccl-tests`."""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.numbers import SHARE
from planner.models.base.quantities import Size
from planner.models.base.record import Count, Record

Operation = Literal["all_gather", "reduce_scatter", "all_reduce"]
Fraction = Annotated[float, Field(gt=0, le=1), SHARE]


class CurvePoint(Record):
    """Fraction of the peak bandwidth that a collective reaches at one message size."""

    size: Size
    """Full (gathered) size of the buffer of one call."""
    efficiency: Fraction


class Curve(Record):
    """Measured efficiency over buffer size, interpolated in the logarithm of the size."""

    operation: Operation | None = None
    """The collective that was measured. If omitted, the curve applies to all collectives that have
    none. A collective without any curve uses that of another collective."""
    group: Count | None = None
    """Group size that was measured; all sizes if omitted."""
    points: tuple[CurvePoint, ...] = Field(min_length=1)
    """In increasing order of size; the curve is constant outside their range."""
