"""The results of evaluating a plan and of checking a certificate, common to all problems.

A problem's evaluator returns an `Evaluation`: a plan's objectives, metrics and violations.
Its certificate check returns a `CheckedBound`: the bound on all plans that a certificate, such as a
set of dual variables, proves. Neither needs a solver.
"""

from collections.abc import Mapping
from typing import Literal

from planner.models.base.record import Record

# The violation codes that several problems share, each with its meaning and an example.
VIOLATIONS = {
    "unknown-step": ("The plan names a step that the workload does not have.", "`step: 9`"),
    "plan-shape": ("The columns of a plan differ in length.", "10 flows, 9 spines"),
    "start-range": (
        "An activity starts before time 0, or implausibly late.",
        "`start: [-1]`",
    ),
}

Sense = Literal["min", "max"]
BoundSource = Literal["certificate", "enumeration", "solver"]
Metric = int | float | str | bool | None | list[float] | list[int] | list[str] | list[float | None]


class Objective(Record):
    """One objective of a plan; `value` is `None` where it is unknown."""

    name: str
    value: float | None
    unit: str
    sense: Sense = "min"


class Violation(Record):
    """A constraint that a plan violates, or a claim that fails verification."""

    code: str
    """Stable code, for example `link-over-capacity`."""
    constraint: str
    """The violated field of the instance, or the incorrect part of the result."""
    where: str
    """The entity concerned, such as a link, a flow or a slot."""
    amount: float | None = None
    """Size of the violation, in `unit`."""
    unit: str = "1"


class Reason(Record):
    """Why there is no plan, or why a demand was rejected, in the user's own field names."""

    code: str
    constraint: str
    """The field of the instance, for example `topology.failed_links`."""
    where: str
    message: str
    """The cause, and the smallest change that would remove it."""


class PlanWarning(Record):
    """A reason why the objective value may not hold in the real system."""

    code: str
    """Stable code, for example `link-overloaded`."""
    field: str
    """The field of the instance to change, such as `topology.link_rate`; empty if none."""
    message: str
    """What is wrong or assumed, with its numbers, and what to do about it."""

    def __str__(self) -> str:
        names_field = f"`{self.field}" in self.message or f"{self.field}=" in self.message
        return (
            self.message if names_field or not self.field else f"{self.message} See `{self.field}`."
        )


class Evaluation(Record):
    """What a plan is worth, recomputed from the instance and the plan alone."""

    objectives: tuple[Objective, ...]
    """In order of importance; the first is the objective."""
    metrics: Mapping[str, Metric]
    surrogate: float | None = None
    """An estimate of the objective that methods and formulations optimise and claim in its place,
    where the objective itself takes a simulation."""
    violations: tuple[Violation, ...] = ()
    scope: str | None = None
    """Class of plans this one belongs to, where a problem has bounds valid for only one class."""
    notes: tuple[str, ...] = ()
    """Background on how the plan was evaluated."""
    warnings: tuple[PlanWarning, ...] = ()
    """Shortfalls of the plan that violate no constraint, and assumptions made."""

    @property
    def objective(self) -> Objective:
        """The first objective."""
        return self.objectives[0]


class CheckedBound(Record):
    """What a certificate proves, recomputed from the instance and the certificate alone.

    `violations` lists every claim of the certificate that does not hold; with any of them the
    certificate proves nothing.
    """

    bounds: Mapping[str, float]
    """Proven bound by objective name, rounded outward: no plan is better."""
    holds_at: float | None = None
    """The value of the first objective that the bounds on later objectives assume. They hold for
    plans that are no worse than it; if it is `None`, for all plans that are best in the first."""
    scope: str | None = None
    """Class of plans for which the bounds are valid; `None` for all plans."""
    source: BoundSource = "certificate"
    infeasible: bool = False
    """Whether the certificate proves that there is no plan at all."""
    reasons: tuple[Reason, ...] = ()
    violations: tuple[Violation, ...] = ()
