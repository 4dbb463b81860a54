"""The records that compare a plan's performance with baselines; they are stored in a result.

A *figure* is the metric by which practitioners compare plans, such as bus bandwidth or tokens per
second. It may differ from the objective that the solver optimises. A `Practice` is a baseline, such
as ECMP, with its value in that metric. `Performance` holds the plan's figures and all baselines.

Some baselines have a value only in a simulation, called a replay. The plan is then replayed too, so
that both are compared under the same conditions.
"""

from typing import Literal

from pydantic import Field

from planner.models.base.evaluation import Objective
from planner.models.base.record import Record

# A result is `extended` if the user has added constraints to its model, or changed its objective.
Skipped = Literal["not_requested", "too_large", "time_limit", "extended"]

SKIPPED: dict[Skipped, str] = {
    "not_requested": "no comparison with current practice was requested",
    "too_large": "the instance is too large to compare with every baseline",
    "time_limit": "the time limit left no time to compare with baselines (`planner explain` does)",
    "extended": "baselines are left out, as they ignore the changes to the model",
}
"""Why a comparison was skipped, as a clause."""

LATENCY, LATENCY_TIME = "latency", "latency_time"
"""The figures that give a latency in time slots, and in seconds."""
SLOT = "slot"
"""The `Condition` of such a latency; its value is the length of a slot in seconds."""


class Figure(Objective):
    """A quantity of a plan, in a base unit such as `s`, `B/s` or `tokens/s`."""

    label: str
    """What people call it: `bus bandwidth`."""
    is_share: bool = False
    """Whether it is shown as a percentage."""
    decimals: int | None = None
    """The fixed number of decimal places with which a ratio is shown, if it has one."""


class Condition(Record):
    """A property that two instances must share if their main metric is to rank them."""

    name: str
    value: float
    reason: str
    """Why the main metric cannot rank instances that differ in it, as a sentence."""


class Practice(Record):
    """A baseline: what is done without a planner."""

    name: str
    """A few words, fit for a column: `tuned ECMP`."""
    description: str
    """As it stands in a sentence: `the best pool alone`."""
    note: str = ""
    """How it was set up, at the end of its row in the table: `16 queue pairs`."""
    method: str | None = None
    """The method or scheme that `solve` takes for it, if there is one."""
    value: float
    """The baseline's value of the main metric, `Performance.figure`."""
    others: dict[str, float] = Field(default_factory=dict)
    """Its values of the further metrics (`Performance.others`) in the answer's table, by name."""
    planned: float
    """The plan's value of the main metric under the same conditions. It is the value of
    `Performance.figure`, unless the plan and the baseline were both simulated."""
    objective: float | None = None
    """Its value in the result's objective, if that is known."""
    gain: float | None = None
    """The ratio of `planned` and `value`, above 1 if the plan is better; `None` if one is zero."""
    is_tie: bool = False
    """Whether the difference is within rounding or sampling noise."""
    is_advised: bool = False
    """Whether the answer advises this baseline instead of the plan."""


class Performance(Record):
    """What a feasible plan achieves. `verify` does not recompute it."""

    figure: Figure
    """The main metric, by which practitioners compare plans; the objective if there is no other."""
    others: tuple[Figure, ...] = ()
    """Further metrics, the most useful first: per GPU, memory, the objective."""
    plan: str
    """The plan in a few words; for a problem without its own main metric, the decision."""
    conditions: tuple[Condition, ...] = ()
    """Two results are comparable by the main metric only if they agree in each of these."""
    baseline: Practice | None = None
    """The best feasible baseline; `None` if there is none, or the comparison was skipped."""
    other_baselines: tuple[Practice, ...] = ()
    """The other feasible baselines, the best first."""
    infeasible_baseline: str | None = None
    """A clause on the usual baseline if it is infeasible: `DDP does not fit in memory`."""
    skipped: Skipped | None = None
    """Why baselines were left out. A result stored with `time_limit` is compared on first use."""

    @property
    def is_final(self) -> bool:
        """Whether all baselines have run that ever will."""
        # A comparison that was not requested, or had no time, can still be made later.
        return self.skipped in (None, "too_large", "extended")

    @property
    def gain(self) -> float | None:
        """The gain over the baseline, above 1 if the plan is better; `None` if it is unknown."""
        return None if self.baseline is None else self.baseline.gain
