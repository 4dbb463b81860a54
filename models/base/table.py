"""A plan as a table in the user's names: what the hook `table(instance, plan)` returns."""

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.base.measures import Unit


@dataclass(frozen=True, eq=False, slots=True)
class Column:
    """One column of a table."""

    name: str
    values: NDArray[Any]
    """Numbers or texts, one per row; `None` or NaN where there is none."""
    unit: Unit = "1"
    label: str = ""
    """The heading that is displayed, if not the name."""
    is_shown: bool = True
    """If not, only exports and data frames have it."""


@dataclass(frozen=True, eq=False)
class Table:
    """Rows that are made when they are asked for: a plan may have millions."""

    entity: str
    """What a row is, in the plural: `activities`, `parts`."""
    length: int
    """Number of rows."""
    make: Callable[[IntArray], Sequence[Column]]
    """From the numbers of some rows, in rising order, to the columns of these rows."""
    unlisted: str = ""
    """What the figures of the plan count beside the rows, as a sentence without its full stop."""

    @classmethod
    def of(cls, entity: str, columns: Sequence[Column]) -> "Table":
        """Return the table of columns that are already whole, and equally long."""
        length = len(columns[0].values)
        return cls(entity, length, lambda at: [replace(c, values=c.values[at]) for c in columns])

    def __len__(self) -> int:
        return self.length

    @functools.cached_property
    def columns(self) -> tuple[Column, ...]:
        """The columns, every row in them."""
        return tuple(self.make(np.arange(self.length, dtype=np.int64)))

    def head(self, rows: int) -> "Table":
        """Return the table of the first rows, which costs no more than these."""
        return Table(self.entity, min(rows, self.length), self.make, self.unlisted)


def pick(names: Sequence[str], places: IntArray) -> NDArray[Any]:
    """Return the name at each place, `None` below 0; each distinct name is looked up once."""
    found, inverse = np.unique(places, return_inverse=True)
    texts = [None if place < 0 else names[place] for place in found.tolist()]
    return np.array(texts, dtype=object)[inverse]
