"""A compiled constraint: lower <= matrix @ values <= upper, over the entries of one quantity."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.plan_quantity import Cells, PlanQuantity
from planner.models.base.readable import readable
from planner.models.constraints.fields import Constraint

if TYPE_CHECKING:
    from scipy.sparse import csr_array

TOLERANCE = 1e-6
"""The share of the size of a row's terms by which it may miss a limit."""
INTEGER_TOLERANCE = 1e-12
"""The same for an integer quantity, where only the factors are rounded."""
INTEGER_DECIMALS = 4
"""The most decimals of a factor on an integer quantity, so that its rows scale to integers."""


@dataclass(frozen=True, kw_only=True)
class Rule:
    """The rows of one constraint. Limits are in base units, and infinite where there are none."""

    constraint: Constraint
    quantity: PlanQuantity
    cells: Cells
    matrix: "csr_array"
    """Shape (rows, entries)."""
    groups: IntArray
    """Shape (rows, columns of `for_each`): the positions of each row's labels."""
    lower: float
    upper: float
    has_empty_term: bool
    """Whether some `where` selects no cell, although each of its labels exists."""

    @property
    def name(self) -> str:
        """The user's name for the constraint."""
        return self.constraint.name

    @property
    def path(self) -> str:
        """The constraint as a field of the instance."""
        return f"constraints[{self.name}]"

    def sums(self, values: FloatArray) -> FloatArray:
        """Return the rows (..., rows) for one vector of values, or for a stack (plans, entries)."""
        return np.asarray(self.matrix @ values.T).T

    def excess(self, values: FloatArray) -> FloatArray:
        """Return how far each row is beyond a limit; 0 if it is within the tolerance."""
        sums = self.sums(values)
        excess = np.maximum(sums - self.upper, self.lower - sums)

        size = np.asarray(abs(self.matrix) @ abs(values.T)).T
        tolerance = INTEGER_TOLERANCE if self.quantity.is_integer else TOLERANCE
        return np.where(excess <= tolerance * size, 0.0, excess)

    def is_met(self, values: FloatArray) -> BoolArray:
        """Return whether all rows hold, for each plan of a stack (plans, entries)."""
        return np.asarray(~self.excess(values).any(axis=-1))

    def tightest_row(self, values: FloatArray) -> int:
        """Return the row that is furthest beyond a limit, or else the nearest to one."""
        if (excess := self.excess(values)).any():
            return int(excess.argmax())
        sums = self.sums(values)
        return int(np.minimum(self.upper - sums, sums - self.lower).argmin())

    def labels(self, row: int) -> tuple[str, ...]:
        """Return a row's label in each column of `for_each`; an empty sum has none."""
        columns = (self.cells.columns[name] for name in self.constraint.for_each)
        positions = self.groups[row].tolist()
        return tuple(each.labels[at] for each, at in zip(columns, positions, strict=False))

    def row_text(self, row: int, total: float) -> str:
        """Return a row with its sum in words, such as "the sum of `rate` is 2 for worker a"."""
        dimension = self.cells.dimension
        amount = f"{total:.6g}" if dimension is None else readable(total, dimension, digits=4)
        kind = "weighted sum" if self.constraint.terms else "sum"
        text = f"the {kind} of `{self.quantity.name}` is {amount}"

        pairs = zip(self.constraint.for_each, self.labels(row), strict=False)
        group = ", ".join(f"{column} {label}" for column, label in pairs)
        return f"{text} for {group}" if group else text
