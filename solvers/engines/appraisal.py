"""Checks an LP or MILP solution for primal feasibility and duality gap, and unscales it.

A backend solves a scaled copy of the program; see `scaling`. Its output is an
untrusted `Claim`. `appraise` checks the values against the constraints, recomputes the objective
and an LP's bound, and derives the status from the gap between them. All programs are minimisations.

The methods of `Scaling` that end in `_out` convert from scaled to original units.
"""

import logging
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import BackendError
from planner.solvers.contract import StopReason
from planner.solvers.engines.duality import dual_bound
from planner.solvers.engines.linear import Linear, violation
from planner.solvers.engines.outcome import Outcome, Status, grade, is_closed
from planner.solvers.engines.scaling import Scaling

log = logging.getLogger("planner.engines")

FEASIBLE = 1e-6
"""Largest violation, in the scaled program, of values that count as a solution."""
_NOISE = 1e-9
"""Absolute difference in the scaled objective that is taken for rounding error."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """The unchecked output of a backend, for the scaled program."""

    status: Status
    stopped_by: StopReason | None
    values: FloatArray | None
    prices: FloatArray | None
    """The dual variable of each row; LPs only."""
    bound: float | None
    """The branch-and-bound dual bound. Unused for LPs, whose bound is recomputed."""


def appraise(
    claim: Claim,
    program: Linear,
    scaling: Scaling,
    scaled: Linear,
    *,
    gap: float,
    blank: Outcome,
) -> Outcome:
    """Check a backend's claim, and return the outcome in the units of the original program.

    Infeasible values are dropped, and an LP is optimal only if its dual variables prove it.

    Parameters
    ----------
    claim
        The backend's output for `scaled`.
    program, scaling, scaled
        The original program, its scale factors, and the scaled program that the backend solved.
    gap
        The relative gap at which the backend was allowed to stop.
    blank
        An outcome with only the backend's name, version and log, which the result keeps.

    Raises
    ------
    BackendError
        The bound exceeds the objective of the backend's own solution by more than rounding error.
    """
    values = checked_values(claim.values, scaled)
    bound = _unscaled_bound(claim, values, scaling, scaled)
    if values is None:
        return replace(blank, status=Status.UNKNOWN, stopped_by=claim.stopped_by, bound=bound)

    original_values = scaling.values_out(values)
    objective = program.objective(original_values)
    noise = scaling.objective_out(_NOISE)

    # A lower bound can exceed the objective of a feasible solution only by rounding error.
    if bound is not None and bound > objective:
        is_rounding_error = is_closed(objective, bound, gap=FEASIBLE, noise=noise)
        if not is_rounding_error:
            message = f"the bound {bound} excludes the backend's own solution of {objective}"
            raise BackendError(f"{blank.backend} contradicts itself: {message}")
        bound = objective

    # The status is optimal only if the bound meets the objective. `gap_stop` is the stop reason
    # "gap" if the backend ended because it was within the requested gap, and otherwise `None`.
    status, gap_stop = grade(claim.status, objective, bound, gap=gap, noise=noise)
    stopped_by = None
    if status is not Status.OPTIMAL:
        stopped_by = claim.stopped_by or gap_stop

    duals = None
    reduced_costs = None
    if not program.is_mixed_integer and claim.prices is not None:
        duals = scaling.duals_out(claim.prices)
        reduced_costs = program.cost - program.matrix.T @ duals

    return replace(
        blank,
        status=status,
        stopped_by=stopped_by,
        objective=objective,
        bound=bound,
        values=original_values,
        duals=duals,
        reduced_costs=reduced_costs,
    )


def _unscaled_bound(
    claim: Claim, values: FloatArray | None, scaling: Scaling, scaled: Linear
) -> float | None:
    """Return the backend's bound for a MILP, and the bound from the dual variables for an LP.

    The feasible `values`, if any, help to limit an LP's unbounded variables. `None` means no bound.
    """
    if scaled.is_mixed_integer:
        bound = claim.bound
    elif claim.prices is not None:
        bound = dual_bound(scaled, claim.prices, values)
    else:
        bound = None
    return None if bound is None else scaling.objective_out(bound)


def checked_values(values: FloatArray | None, scaled: Linear) -> FloatArray | None:
    """Return the values if they are feasible, and `None` otherwise.

    Integer variables are rounded, unless the rounded values would violate a constraint.
    """
    if values is None:
        return None

    rounded = values.copy()
    rounded[scaled.integral] = np.rint(rounded[scaled.integral])
    for candidate in (rounded, values):
        if violation(scaled, candidate) <= FEASIBLE:
            return candidate + 0.0  # Adding zero turns -0.0 into 0.0.

    log.debug("dropped values that break a limit by %g", violation(scaled, values))
    return None
