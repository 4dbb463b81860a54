"""The return value of a method: plan, certificate and solver reports, not yet verified."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.evaluation import PlanWarning, Reason

StopReason = Literal["time", "gap", "interrupt", "memory", "crash"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Spread:
    """Statistics of a stochastic baseline over `draws` independent draws."""

    mean: float
    p5: float
    p95: float
    stderr: float | None
    """The standard error of the mean; `None` if it is unknown."""
    draws: int
    seed: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TracePoint:
    """One step of progress: seconds since the start, best objective and best bound so far."""

    elapsed: float
    objective: float | None = None
    bound: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """What a method found. Everything in it is a claim until the planner has verified it."""

    plan: Plan | None = None
    objective: float | None = None
    """The objective the method believes its plan has."""
    certificate: Certificate | None = None
    solver_bound: float | None = None
    """A solver-reported bound, which has no certificate; `solver` names the solver."""
    solver: str | None = None
    solver_scope: str | None = None
    """Class of plans (an `Evaluation.scope`) for which the solver's bound or infeasibility is
    valid; `None` for all plans."""
    infeasible: bool = False
    """Whether the method claims that no feasible plan exists."""
    reasons: tuple[Reason, ...] = ()
    """Explanations for the user, such as why there is no plan."""
    stopped_by: StopReason | None = None
    """What ended the search early; `None` if the method ran to its end."""
    is_final: bool = False
    """Whether `auto`, the default chain of methods, should stop here even if a gap remains."""
    deterministic: bool = True
    """False where several threads or a time stop may have changed the plan."""
    backends: Mapping[str, str] = field(default_factory=dict)
    """Version of each library that took part."""
    programs: frozenset[tuple[str, str]] = frozenset()
    """Each kind of program that was solved, with its solver; the engines record them."""
    # For a stochastic baseline such as ECMP, the spread of each metric, by the metric's name.
    statistics: Mapping[str, Spread] = field(default_factory=dict)
    baselines: Mapping[str, float] = field(default_factory=dict)
    """Objectives of feasible baselines that the method solved on its way, by name."""
    notes: tuple[str, ...] = ()
    warnings: tuple[PlanWarning, ...] = ()
    """Warnings that no evaluator recomputes; `run_warnings` lists their codes."""
    trace: tuple[TracePoint, ...] = ()
    failures: tuple[str, ...] = ()
    """One sentence for each solver that crashed or ran out of memory on the way."""
