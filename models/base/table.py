"""A plan as a table with the user's names, as a problem's hook `table(instance, plan)` returns it.

A plan may have millions of rows, of which an answer shows only the first. So a `Table` stores a
function that builds any chosen rows on demand.
"""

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
    """A table whose rows are built on demand."""

    entity: str
    """What a row is, in the plural: `activities`, `parts`."""
    length: int
    """Number of rows."""
    make: Callable[[IntArray], Sequence[Column]]
    """Given row indices in increasing order, returns the columns with only those rows."""
    unlisted: str = ""
    """A sentence, without its full stop, on what the plan's metrics count but no row shows."""

    @classmethod
    def of(cls, entity: str, columns: Sequence[Column]) -> "Table":
        """Return a table of columns that are already built, and are equally long."""

        def select_rows(rows: IntArray) -> list[Column]:
            return [replace(column, values=column.values[rows]) for column in columns]

        return cls(entity, len(columns[0].values), select_rows)

    def __len__(self) -> int:
        return self.length

    @functools.cached_property
    def columns(self) -> tuple[Column, ...]:
        """The columns with all their rows."""
        return tuple(self.make(np.arange(self.length, dtype=np.int64)))

    def head(self, rows: int) -> "Table":
        """Return a table of the first rows; the other rows are never built."""
        return Table(self.entity, min(rows, self.length), self.make, self.unlisted)


def pick(names: Sequence[str], places: IntArray) -> NDArray[Any]:
    """Return `names[i]` for each index i in `places`, and `None` for a negative index."""
    # Each distinct index is looked up once, and `inverse` expands the results again.
    distinct, inverse = np.unique(places, return_inverse=True)
    texts = [None if index < 0 else names[index] for index in distinct.tolist()]
    picked: NDArray[Any] = np.array(texts, dtype=object)[inverse]
    return picked
