"""Searches an integer model from a plan, which may violate the rows that were added to it.

Solvers discard such a hint, and find little without one. So the problem's `Fit` first derives a
complete *first solution* from the plan. Unless that is final, the whole model is searched from it.
"""

import math
from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import Objective
from planner.solvers.engines.outcome import CLOSED, OnSolution, Outcome, Status
from planner.solvers.libraries.interface import Assignment, IntegerLibrary, Solve
from planner.solvers.run import Run

FIT_SHARE = 0.75
"""Share of the remaining time to find a first solution."""
PROBE_SHARE = 0.25
"""Share of the remaining time after which a search ends, unless it has improved on its start."""


class Start(NamedTuple):
    """A plan within the instance's limits, from which a model is solved."""

    plan: Plan
    objective: Objective
    unmet_rows: Sequence[Any]
    """The added rows that the plan may violate."""
    is_feasible: bool
    """Whether the plan is known to satisfy all of the user's changes."""

    @property
    def value(self) -> float:
        """The plan's objective value."""
        assert self.objective.value is not None
        return self.objective.value

    def cost(self, value: float | None) -> float:
        """Return an objective value with the sign that makes less better; `None` is the worst."""
        if value is None:
            return math.inf
        return value if self.objective.sense == "min" else -value


class Agreement(NamedTuple):
    """A linear objective that is higher the closer a solution is to a given plan."""

    weights: list[tuple[Any, int]]
    """Each variable that decides the plan, with its coefficient in this objective."""
    cost_rows: Set[str]
    """The names of the rows that serve only to compute the model's own objective.

    They exclude no plan, so they are dropped while the agreement is maximised."""


@dataclass(frozen=True, slots=True)
class IntegerModel:
    """A model with its solver. Its objective times `scale` is in the unit of the instance's."""

    library: IntegerLibrary
    model: Any
    solve: Solve
    scale: float
    agreement: Callable[[Any], Agreement] | None

    def solve_with_fixed(self, fixed: Assignment, run: Run) -> Outcome:
        """Solve with some variables fixed; keep only the claims that hold without that."""
        outcome = self.library.solve_with_fixed(self.solve, self.model, fixed, run)
        if outcome.has_solution:
            return replace(outcome, status=Status.FEASIBLE, bound=None)
        return replace(outcome, status=Status.UNKNOWN if fixed else outcome.status, bound=None)

    def gain(self, before: float, after: float | None) -> float:
        """Return by what fraction the model's objective has improved; negative if it is worse."""
        if after is None:
            return -math.inf
        return self.library.objective_sign(self.model) * (before - after) / (abs(before) or 1.0)

    def later_unless_worse(self, earlier: Outcome, later: Outcome) -> Outcome:
        """Return the `later` outcome with the better solution; CP-SAT may ignore a full hint."""
        if earlier.objective is None or self.gain(earlier.objective, later.objective) >= 0:
            return later

        is_tie = self.gain(earlier.objective, later.objective) > -CLOSED
        return replace(
            later,
            status=later.status if is_tie else Status.FEASIBLE,
            objective=earlier.objective,
            values=earlier.values,
            bound=earlier.bound if later.bound is None else later.bound,
        )


class FirstSolution(NamedTuple):
    """What a `Fit` has found, and what it expects of a search from there."""

    outcome: Outcome
    setup_seconds: float = 0.0
    """The time for which a search cannot be interrupted."""
    needs_all_time: bool = False
    """Whether a search should continue even if it gains nothing at first."""


Fit = Callable[[IntegerModel, Start, Run], FirstSolution]
"""A problem's way to fit a plan to the rows of its model."""


def solve_from(
    start: Start,
    program: IntegerModel,
    fit: Fit | None,
    run: Run,
    report: OnSolution,
    why_final: Callable[[], str | None],
    *,
    has_own_objective: bool,
) -> tuple[Outcome, list[str]]:
    """Solve an integer model from a start.

    Parameters
    ----------
    report
        Called with the first solution, and with each improving solution of the final search.
    why_final
        Returns a note on why no search follows the first solution, or `None`.
    has_own_objective
        Whether the user has replaced the objective, for which the start is then no good solution.

    Returns
    -------
    tuple
        The best outcome, and notes for the user on how much the solver improved on the start.
    """
    if fit is None and start.is_feasible:
        return _search(program, run, report, start.value / program.scale), []
    if fit is None:
        return program.solve(program.model, run, report), []

    fitted = fit(program, start, run)
    first = fitted.outcome
    if first.values is None or first.objective is None:
        if first.status is Status.INFEASIBLE or run.stopping():
            return first, []
        return program.solve(program.model, run, report), []

    report(first.values, first.objective, None)
    if note := why_final():
        return first, [note]

    best = replace(first, stopped_by=run.stopping() or "time")
    if not run.part().lacks(fitted.setup_seconds):
        if fitted.needs_all_time or has_own_objective:
            found = program.solve(program.model, run, report, first.values)
        else:
            found = _search(program, run, report, first.objective, first.values)
        best = program.later_unless_worse(first, found)

    gain = program.gain(first.objective, best.objective)
    if gain > CLOSED:
        return best, [f"The solver gained {100 * gain:.2f} % over the model's first solution."]
    if best.status is Status.OPTIMAL:
        return best, ["The solver only confirmed its start, as the best solution of the model."]
    return best, ["The solver's search ended without improving on its start."]


def _search(
    program: IntegerModel,
    run: Run,
    report: OnSolution,
    known: float,
    hint: FloatArray | None = None,
) -> Outcome:
    """Search the whole model; use all the time only if a probe beats the objective `known`."""
    probe = program.solve(program.model, run.part(PROBE_SHARE), report, hint)
    has_gained = program.gain(known, probe.objective) > CLOSED
    if probe.stopped_by != "time" or not has_gained or run.stopping():
        return probe
    found = program.solve(program.model, run, report, probe.values)
    return program.later_unless_worse(probe, found)
