"""Fits a plan to added rows by the nearest feasible solution, and a local search from there.

The *agreement* is a weighted sum of the variables that decide the plan, and is higher the closer a
solution is to it. Once it is maximised, those variables are fixed, and the others are solved for.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from planner.solvers.formulation_start import FIT_SHARE, FirstSolution, IntegerModel, Start
from planner.solvers.run import Run

_REPAIR_SHARE = 0.5
"""Share of the remaining time for the local search."""
_SETUP_FACTOR = 4
"""A search begins with a set-up that cannot be interrupted. Its duration is estimated as this
multiple of the time in which the solver completes a solution."""


Repair = Callable[[Any, Sequence[Any], Run], None]
"""Improves the solution in a PuLP model's variables, given the plan and the rows to satisfy."""


def nearest_solution(
    repair: Repair | None, program: IntegerModel, start: Start, run: Run
) -> FirstSolution:
    """Return the repaired solution of the highest agreement with the start's plan."""
    library, model = program.library, program.model
    assert program.agreement is not None
    agreement = program.agreement(start.plan)
    terms = [(variable, weight) for variable, weight in agreement.weights if weight]
    nearest_model = library.maximising(model, terms, agreement.cost_rows)
    nearest = program.solve(nearest_model, run.part(FIT_SHARE))
    if nearest.values is None:
        # That model has a subset of the rows, so its infeasibility holds for the whole model too.
        # Its bound is on the agreement, and is dropped.
        return FirstSolution(replace(nearest, bound=None))

    repair_run = run.part(_REPAIR_SHARE)
    if repair is not None:
        rows = [row for row in library.rows(model) if row.name not in agreement.cost_rows]
        repair(start.plan, rows, repair_run)

    # With the deciding variables fixed, presolve finds the others.
    deciding = [(each, library.value_in(nearest, each)) for each, _ in agreement.weights]
    began = run.elapsed()
    first = program.solve_with_fixed(deciding, run)

    stopped_by = nearest.stopped_by or repair_run.ended_by or first.stopped_by
    setup_seconds = _SETUP_FACTOR * (run.elapsed() - began)
    return FirstSolution(replace(first, stopped_by=stopped_by), setup_seconds)
