"""A point in the relative interior of a polytope, from which an interior-point method can start.

Inequalities may leave no interior, as x >= 0 and x <= 0 do. Such *implicit equations* are found by
linear programs, and the method then moves only in the directions that keep all equations.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.engines.outcome import Outcome

_MIN_SLACK = 1e-8
"""Distance from a row below which a point lies on it, for variables of about one."""
_ROUNDING = 1e-11
"""Size below which a pivot, a multiplier or an entry of a direction is rounding error."""
_MAX_LIMIT = 1e8
"""A row's limit, relative to its coefficients, that variables of about one cannot reach."""
_MAX_CENTRING_STEPS = 50
_LP_TOLERANCES = {"primal_feasibility_tolerance": 1e-9, "dual_feasibility_tolerance": 1e-9}


class Polytope(NamedTuple):
    """The points x with matrix @ x <= limit, and with equality in the rows `is_equation`."""

    matrix: FloatArray
    limit: FloatArray
    is_equation: BoolArray

    def with_rows(self, matrix: FloatArray, limit: FloatArray) -> "Polytope":
        """Return the polytope with further inequalities, after its own rows."""
        is_equation = np.append(self.is_equation, np.zeros(len(limit), bool))
        return Polytope(np.vstack([self.matrix, matrix]), np.append(self.limit, limit), is_equation)

    def row_scales(self) -> FloatArray:
        """Return the largest coefficient of each row, or 1 if it has none."""
        largest = np.abs(self.matrix).max(axis=1)
        return np.where(largest > 0, largest, 1.0)

    def without_remote_limits(self) -> "Polytope":
        """Return the polytope with 0 <= 1 or 0 <= -1 for the rows with unreachable limits."""
        is_remote = np.abs(self.limit) > _MAX_LIMIT * self.row_scales()
        matrix = np.where(is_remote[:, None], 0.0, self.matrix)
        return self._replace(
            matrix=matrix, limit=np.where(is_remote, np.sign(self.limit), self.limit)
        )

    def minimise(self, cost: FloatArray, run: Run) -> Outcome:
        """Solve the linear program over the polytope."""
        row_lower = np.where(self.is_equation, self.limit, -np.inf)
        free = np.full(len(cost), np.inf)
        return solve_lp(
            cost, self.matrix, row_lower, self.limit, -free, free, run=run, options=_LP_TOLERANCES
        )


def relative_interior(polytope: Polytope, run: Run) -> tuple[FloatArray, BoolArray] | None:
    """Return a point that lies only on the rows on which all points lie, and a mask of these rows.

    The result is `None` if the polytope is empty. Raises `StoppedError` if the run ends first.
    """
    scales = polytope.row_scales()
    matrix = polytope.matrix / scales[:, None]
    limit = polytope.limit / scales

    # The last variable is the least slack of the inequalities, which is maximised up to 1.
    slack_only = np.append(np.zeros(matrix.shape[1]), 1.0)
    is_tight = polytope.is_equation.copy()
    while True:
        program = Polytope(np.column_stack([matrix, ~is_tight]), limit, is_tight)
        outcome = program.with_rows(slack_only, np.ones(1)).minimise(-slack_only, run)
        run.check()
        if outcome.values is None or outcome.values[-1] < -_MIN_SLACK:
            return None
        if outcome.values[-1] > _MIN_SLACK:
            point = outcome.values[:-1]
            return np.where(np.abs(point) > _ROUNDING, point, 0.0), is_tight

        # By complementary slackness, no point has slack in a row with a multiplier.
        assert outcome.duals is not None
        is_tight |= np.abs(outcome.duals[:-1]) > _ROUNDING


def centred(polytope: Polytope, point: FloatArray, is_tight: BoolArray) -> FloatArray:
    """Move a point of `relative_interior` near the analytic centre of a bounded polytope.

    That centre maximises the sum of the slacks' logarithms, here by damped Newton steps.
    """
    basis = np.eye(len(point))
    if is_tight.any():
        basis = null_space((polytope.matrix / polytope.row_scales()[:, None])[is_tight])
    matrix, limit = polytope.matrix[~is_tight], polytope.limit[~is_tight]
    slopes = matrix @ basis

    for _ in range(_MAX_CENTRING_STEPS):
        relative_slopes = slopes / (limit - matrix @ point)[:, None]
        hessian = relative_slopes.T @ relative_slopes
        direction = np.linalg.solve(hessian, -relative_slopes.sum(axis=0))

        slack_used = relative_slopes @ direction  # The share of each slack that a full step takes.
        point = point + basis @ direction / (1 + slack_used.max(initial=0.0))
        if np.linalg.norm(slack_used) < 1:
            break
    return point


def null_space(matrix: FloatArray) -> FloatArray:
    """Return columns that span the solutions of matrix @ x = 0, for coefficients of about one.

    Each column changes one free variable, and the basic ones that follow. An orthonormal basis
    would mix all variables, whose scales in a Newton system differ by many orders of magnitude.
    """
    from scipy.linalg import qr, solve_triangular

    triangle, order = qr(matrix, mode="r", pivoting=True)
    rank = int((np.abs(triangle.diagonal()) > _ROUNDING).sum())
    basic, free = order[:rank], order[rank:]

    basis = np.eye(matrix.shape[1])[:, free]
    basis[basic] = -solve_triangular(triangle[:rank, :rank], triangle[:rank, rank:])
    return np.where(np.abs(basis) > _ROUNDING, basis, 0.0)
