"""Scaling of sizes and rates to integers for CP-SAT, exact where they have a common unit.

Otherwise they are rounded down, and a correction factor keeps the CP-SAT model's bounds valid.

The flows come in *classes*: class k has `count[k]` flows of the size `size[k]` between the same two
leaves. A link's load is the total size of its flows, and its time is load / rate.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from fractions import Fraction

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses

MAX_SCALED_VALUE = 2**40
"""Largest integer a size or a rate may become."""
MAX_LINEAR_SUM = 2**60
"""CP-SAT computes with 64-bit integers."""
_MAX_DENOMINATOR = 10**6
"""Largest denominator of the fraction that a float may stand for."""


@dataclass(frozen=True, eq=False)
class ScaledValues:
    """Values as integers: each is `number * unit`, exactly or rounded down."""

    number: IntArray
    unit: Fraction
    error: float
    """Largest relative error of the rounding; 0 if all values are exact."""


@dataclass(frozen=True, eq=False)
class IntegerScale:
    """An instance in integers, and how they translate to times."""

    size: IntArray
    """Size of the flows of each class."""
    up: IntArray
    """Rate[leaf, spine, parallel link] of the uplinks, and likewise `down`; 0 for no link."""
    down: IntArray
    multiple: int
    """A common multiple of all rates, so that the model's time `load * multiple / rate` is an
    integer."""
    unit: float
    """Seconds (or normalised time) per unit of the model's time."""
    shrink: float
    """Multiplies a lower bound of the model to give one of the instance; 1 if rates are exact."""


def to_integers(values: FloatArray) -> ScaledValues:
    """Return positive values as integer multiples of the largest unit that divides them all.

    Values such as 0.1 are taken as the fraction they stand for. Where there is no common unit, or
    only one that needs numbers above `MAX_SCALED_VALUE`, the numbers are rounded down.
    """
    distinct, inverse = np.unique(values, return_inverse=True)
    fractions = [_fraction(value) for value in distinct.tolist()]
    rational = [fraction for fraction in fractions if fraction is not None]
    if len(rational) == len(distinct):
        unit = _common_unit(rational)
        if max(rational, default=Fraction(0)) / unit <= MAX_SCALED_VALUE:
            number = np.array([int(value / unit) for value in rational], dtype=np.int64)
            return ScaledValues(number[inverse], unit, 0.0)

    # The largest value becomes `MAX_SCALED_VALUE`. Each value loses up to one unit, so the relative
    # error is largest for the smallest, `number[0]`. The factor below 1 keeps the division from
    # rounding up to an integer.
    unit = Fraction(float(distinct[-1])) / MAX_SCALED_VALUE
    number = np.floor(distinct / float(unit) * (1 - 1e-15)).astype(np.int64)
    return ScaledValues(number[inverse], unit, 1.0 / max(int(number[0]), 1))


def find_scale(classes: FlowClasses, fabric: Fabric) -> IntegerScale | None:
    """Return the instance in integers; `None` if a rate rounds to zero or a sum could overflow."""
    rates = np.concatenate([fabric.up.ravel(), fabric.down.ravel()])
    is_working = rates > 0
    rate = to_integers(rates[is_working])
    size = to_integers(classes.size)
    if not rate.number.all():
        return None

    integer_rates = np.zeros(len(rates), dtype=np.int64)
    integer_rates[is_working] = rate.number
    up, down = (side.reshape(fabric.up.shape) for side in np.split(integer_rates, 2))

    multiple = math.lcm(*np.unique(rate.number).tolist())
    # No link carries more than all flows, so no time in the model exceeds total_size * multiple.
    total_size = sum(
        count * number
        for count, number in zip(classes.count.tolist(), size.number.tolist(), strict=True)
    )
    if total_size * multiple >= MAX_LINEAR_SUM:
        return None

    # A link needs the time (load * size.unit) / (rate * rate.unit), where load and rate are the
    # integers. The model counts it as load * multiple / rate, so this is the remaining factor.
    unit = float(size.unit / (rate.unit * multiple))

    # Rounding sizes down keeps bounds valid. Rounding rates down lengthens times by a factor of up
    # to 1 + error, so bounds are shrunk; the error is doubled as a margin.
    shrink = 1.0 / (1.0 + 2.0 * rate.error)
    return IntegerScale(size.number, up, down, multiple, unit, shrink)


def _fraction(value: float) -> Fraction | None:
    """Return the simple fraction that a float stands for, if any."""
    fraction = Fraction(value).limit_denominator(_MAX_DENOMINATOR)
    return fraction if float(fraction) == value else None


def _common_unit(values: Iterable[Fraction]) -> Fraction:
    """Return the largest fraction of which all values are integer multiples."""
    listed = list(values)
    denominator = math.lcm(*(value.denominator for value in listed))
    numerator = math.gcd(*(int(value * denominator) for value in listed))
    return Fraction(max(numerator, 1), denominator)
