"""What a metric or an objective is: its unit, its meaning, and whose figures a list holds."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from planner.models.base.limit_field import LimitField
from planner.models.base.quantities import Dimension

Unit = Dimension | str
"""A dimension, whose values are shown with the prefix that suits them, or the name of a unit."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measure:
    """How one metric or objective is shown. Values in results stay as they are."""

    meaning: str
    """One sentence or less."""
    unit: Unit = "1"
    """Unit of the value; `1` for counts, shares and names."""
    unit_on: Callable[[Any], Unit] | None = None
    """From an instance to the unit there, where that is not always `unit`."""
    label: str | None = None
    """What people read where the name of the metric does not say it."""
    names: Callable[[Any], Sequence[str]] | None = None
    """Maps an instance to the labels of a list-valued metric; an integer metric is an index into
    them."""
    sense: Literal["min", "max"] = "min"
    """Whether less or more of it is better, where studies rank their cases by it."""
    limit: float | None = None
    """The value at 100 % of capacity, which plots of a study mark where it has no unit."""
    is_main: bool = False
    """Whether `planner solve` and `planner compare` show it; `planner evaluate` shows all."""
    is_predicted: bool = False
    """Whether the metric `expected_error` applies to it."""
    is_complete: bool = False
    """Whether a list is shown in full, because it is part of the decision."""
    extends: str | None = None
    """A main metric that this one adds to. That is shown alone if both are equal."""
    breaks_ties: bool = False
    """Whether methods optimise it among optimal plans, so that not every such plan will do."""
    caveat: Callable[[Mapping[str, Any]], str] | None = None
    """From the metrics of a plan that has this one to a clause that studies put beside the figure,
    such as `3 of 7 demands rejected`; empty if there is nothing to say."""
    limit_field: LimitField | None = None
    """The field through which a study passes a limit on this metric to the solver."""
    follows: tuple[str, ...] = ()
    """The objectives whose best plan also has the best value of this metric."""

    def unit_in(self, instance: Any | None) -> Unit:
        """Return the unit on an instance; on an unknown one none is claimed that may be wrong."""
        if self.unit_on is None:
            return self.unit
        return "1" if instance is None else self.unit_on(instance)


def unit_name(unit: Unit) -> str:
    """Return the unit that values are stored in, for example `B/s`."""
    return unit if isinstance(unit, str) else unit.unit
