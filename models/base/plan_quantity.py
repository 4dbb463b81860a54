"""The declaration of a quantity of a plan, which the field `constraints` can sum and limit."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Evaluation
from planner.models.base.quantities import Dimension


class Column(NamedTuple):
    """The labels of one column, such as the names of all workers."""

    labels: Sequence[str]
    of_cell: NDArray[np.signedinteger]
    """The position of each cell's label in `labels`."""
    aliases: Mapping[str, Sequence[int]] = {}
    """Further names, each with the positions of the labels that it stands for."""


class Cells(NamedTuple):
    """The table from which a constraint selects. It depends only on the instance."""

    columns: Mapping[str, Column]
    entry: IntArray
    """The position of each cell in the quantity's vector of values.

    Cells may share an entry, as both directions of an undirected edge do. A term of a constraint
    counts such an entry once in each row."""
    dimension: Dimension | None = None
    """`None` for a bare number."""
    is_of_one_plan: bool = False
    """Whether it lacks the cells of some labels, which `for_each` then skips."""


@dataclass(frozen=True, kw_only=True)
class PlanQuantity:
    """A vector that every plan determines. `Any` stands for a problem's own instance or plan."""

    name: str
    meaning: str
    """A sentence for the reference, which includes the unit."""
    columns: Mapping[str, str]
    """The meaning of each column, by its name."""
    cells: Callable[[Any], Cells]
    values: Callable[[Any, Any, Evaluation], FloatArray | None]
    """Given an instance, a plan and its evaluation, returns the vector in base units, or `None` if
    the plan does not determine it."""
    for_plan: "Callable[[Any], PlanQuantity] | None" = None
    """If plans differ in their entries, returns the quantity with the cells of a given plan."""
    is_integer: bool = False
    only_upper_limits: bool = False
    """Whether it takes neither `at_least`, `equals` nor negative factors."""
    summed_only_by: str | None = None
    """If a sum of several entries has no meaning, the column that gives each its own row."""
    refuses: Callable[[Any, bool], tuple[str, str] | None] = lambda instance, is_homogeneous: None
    """Returns why an instance cannot take a constraint on it, and the nearest thing that works.

    A constraint *is homogeneous* if its limits are zero, so that scaling a plan does not affect it.
    """
    refuses_rule: Callable[[Any], tuple[str, str] | None] = lambda rule: None
    """Likewise for a compiled `Rule`, if it matters which entries share a row."""
    narrowed: "Callable[[Any, Any], PlanQuantity] | None" = None
    """Given an instance and a `Constraint`, returns the quantity with the cells that this needs."""
    is_in_view: Callable[[Any], bool] = lambda rule: False
    """Whether the instance's view, and so each model of it, holds a `Rule` without any rows."""
