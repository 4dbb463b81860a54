"""The description of a metric or an objective: its unit, its meaning, and how it is displayed.

Each problem declares one `Measure` per metric. Tables, plots and studies (sweeps over many cases)
read them to label, format and rank the values.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from planner.models.base.limit_field import LimitField
from planner.models.base.quantities import Dimension

Unit = Dimension | str
"""A dimension, whose values are shown with the prefix that suits them, or the name of a unit."""

JOBS_TIMED_UNDER = "jobs_timed_under"
"""In a study, the metric that names the advised baseline whose job times replace a plan's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Itemised:
    """Declares that a list metric has a value for each item of the workload, such as each job.

    Studies call the value of one item `METRIC.NAME`, and the worst of them `METRIC`.
    """

    noun: str
    """What an item is, such as `job`."""
    quantity: str
    """What its value is, such as `transfer time`."""
    names: Callable[[Any], Sequence[str]]
    """Maps an instance to the names of all its items."""
    listed_by: str | None = None
    """If the list covers only some items, the metric that names them."""
    if_unlisted: float | None = None
    """The value of an item that the list does not cover."""
    if_zero: str = ""
    """For a list of zeros and ones, what an item with a zero is, such as `rejected`."""
    is_watched_on: Callable[[Any], bool] | None = None
    """Whether a study of an instance reports the item that changes most, without being asked."""
    slowdown: str | None = None
    """If only the worst item is optimised: the metric by which the others slow an item down."""
    bound: str | None = None
    """The metric with the best value of each item that any plan can reach."""
    captions: Callable[[Any], Mapping[str, str]] | None = None
    """Maps an instance to what people read in place of the names that were generated."""

    def label(self, item: str) -> str:
        """Return the display name of one item's value; without a name, that of the worst."""
        owner = f"{self.noun} {item}" if item else f"the worst {self.noun}"
        return f"{self.quantity} of {owner}"

    def zero_clause(self, item: str) -> str:
        """Return what a zero of an item, or of the worst, stands for; empty without `if_zero`."""
        subject = f"{self.noun} `{item}`" if item else f"a {self.noun}"
        return f"{subject} is {self.if_zero}" if self.if_zero else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Measure:
    """How one metric or objective is shown. Values in results stay as they are."""

    meaning: str
    """One sentence or less."""
    unit: Unit = "1"
    """Unit of the value; `1` for counts, shares and names."""
    unit_on: Callable[[Any], Unit] | None = None
    """Returns the unit for an instance, if the unit depends on the instance."""
    label: str | None = None
    """The text to display, if the metric's own name is not clear enough."""
    time_label: str | None = None
    """Replaces `label` for an objective on the instances where it is a time."""
    names: Callable[[Any], Sequence[str]] | None = None
    """Maps an instance to the labels of a list-valued metric; an integer metric is an index into
    them."""
    sense: Literal["min", "max"] = "min"
    """Whether less or more of it is better, where studies rank their cases by it."""
    limit: float | None = None
    """The value at 100 % of capacity. Plots of a study mark it if the metric is dimensionless."""
    is_main: bool = False
    """Whether `planner solve` and `planner compare` show it; `planner evaluate` shows all."""
    is_predicted: bool = False
    """Whether the metric `expected_error` applies to it."""
    is_complete: bool = False
    """Whether a list is shown in full, because it is part of the decision."""
    extends: str | None = None
    """The name of a main metric that this one adds to, as `full_allocation` adds unused qubits to
    `allocation`. If the two have equal values, this one is left out of the main metrics."""
    breaks_ties: bool = False
    """Whether methods optimise it as a second objective, among plans that tie in the first."""
    caveat: Callable[[Mapping[str, Any]], str] | None = None
    """Given all metrics of a plan, returns a clause that studies put beside its value, such as
    `3 of 7 demands rejected`; empty if there is nothing to say."""
    limit_field: LimitField | None = None
    """The field through which a study passes a limit on this metric to the solver."""
    follows: tuple[str, ...] = ()
    """The objectives whose best plan also has the best value of this metric."""
    is_fixed: bool = False
    """Whether it describes the design itself, so that no plan and no failure changes it."""
    itemised: Itemised | None = None
    """How studies read a list with a value per job or demand."""

    def unit_in(self, instance: Any | None) -> Unit:
        """Return the unit for an instance; `1` if it depends on the instance and that is `None`."""
        if self.unit_on is None:
            return self.unit
        return "1" if instance is None else self.unit_on(instance)


def split_item(name: str, measures: Mapping[str, Measure]) -> tuple[str, str]:
    """Split `job_times.wide` into metric and item; any other name has an empty item."""
    metric, _, item = name.partition(".")
    if item and metric in measures and measures[metric].itemised:
        return metric, item
    return name, ""


def unit_name(unit: Unit) -> str:
    """Return the unit that values are stored in, for example `B/s`."""
    return unit if isinstance(unit, str) else unit.unit
