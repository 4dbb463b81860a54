"""Constraint interface of the primal-dual interior-point method, and its linear inequalities.

The iterate z holds a rate per edge, followed by auxiliary variables. A constraint has a slack
s(z) > 0 with Jacobian J, and a multiplier (dual) y > 0. The method drives every product s y to a
common target mu, which shrinks to zero. Newton's method for this condition gives the directions

    ds = J dz,    dy = (mu - y ds) / s - y - corrector,

where the corrector is Mehrotra's second-order term. Eliminating ds and dy leaves a condensed system
in dz. Each constraint adds J^T diag(y / s) J to its matrix, and J^T (mu / s - corrector) to its
right-hand side.
"""

from abc import ABC, abstractmethod

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray


class Cone(ABC):
    """A block of constraints, with its slacks and multipliers.

    The method starts with `set_point` and `init_duals`. Each iteration calls `add_hessian` once;
    then `set_corrector`, `rhs` and `set_direction` for both the predictor and the corrector
    direction; and finally `set_point` and `take_step`.
    """

    size: int
    """Number of pairs of a slack and a multiplier, which is the degree of the barrier."""

    @abstractmethod
    def set_point(self, z: FloatArray) -> bool:
        """Evaluate the slacks at z; return whether z is strictly feasible."""

    @abstractmethod
    def init_duals(self, mu: float) -> None:
        """Set the multipliers so that every product with a slack is `mu`."""

    @abstractmethod
    def gap(self) -> float:
        """Return the sum of the products of slacks and multipliers."""

    @abstractmethod
    def add_hessian(self, hessian: FloatArray) -> None:
        """Add the Hessian of the condensed Newton system."""

    @abstractmethod
    def rhs(self, mu: float) -> FloatArray:
        """Return the term of the right-hand side: J^T (mu / slack - corrector)."""

    @abstractmethod
    def set_direction(self, dz: FloatArray, mu: float) -> tuple[float, float]:
        """Derive ds and dy from dz; return the primal and dual step lengths to the boundary."""

    @abstractmethod
    def gap_after(self, primal: float, dual: float) -> float:
        """Return the gap after a primal and a dual step of these lengths along the direction."""

    @abstractmethod
    def set_corrector(self, *, on: bool) -> None:
        """Compute the corrector from the last direction if `on`, or else clear it."""

    @abstractmethod
    def take_step(self, primal: float, dual: float) -> None:
        """Advance the multipliers by the step length `dual`.

        A cone that stores its slacks as independent variables also advances them, by `primal`.
        """

    @abstractmethod
    def tangent(self, z: FloatArray) -> tuple[FloatArray, float]:
        """Return the slope and the constant of a linear function that is >= 0 on the whole cone.

        It is the sum of multiplier x slack, linearised at the current point z.
        """


class ScalarCone(Cone):
    """Scalar inequalities (the non-negative orthant); subclasses define the slack function.

    The attributes `slack`, `dual`, `dslack` and `ddual` hold the vectors s, y, ds and dy.
    """

    @abstractmethod
    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return the slacks at a point."""

    @abstractmethod
    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return the Jacobian times a direction."""

    @abstractmethod
    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed Jacobian times one weight for each constraint."""

    def set_point(self, z: FloatArray) -> bool:
        """Evaluate the slacks; return whether all are positive."""
        self.slack = self.slack_at(z)
        return bool((self.slack > 0).all())

    def init_duals(self, mu: float) -> None:
        """Set the multipliers to mu / slack."""
        self.dual = mu / self.slack
        self.corrector: FloatArray | None = None

    def gap(self) -> float:
        """Return the product of slacks and multipliers."""
        return float(self.dual @ self.slack)

    def rhs(self, mu: float) -> FloatArray:
        """Return J^T (mu / slack - corrector)."""
        weight = mu / self.slack
        if self.corrector is not None:
            weight = weight - self.corrector
        return self.adjoint_times(weight)

    def set_direction(self, dz: FloatArray, mu: float) -> tuple[float, float]:
        """Derive ds and dy from dz; return the longest primal and dual steps."""
        self.dslack = self.jacobian_times(dz)
        return self._set_dual_direction(mu)

    def _set_dual_direction(self, mu: float) -> tuple[float, float]:
        """Derive dy from ds; return the longest primal and dual steps."""
        self.ddual = (mu - self.dual * self.dslack) / self.slack - self.dual
        if self.corrector is not None:
            self.ddual -= self.corrector
        return _ratio_test(self.slack, self.dslack), _ratio_test(self.dual, self.ddual)

    def gap_after(self, primal: float, dual: float) -> float:
        """Return the gap after steps of these lengths."""
        return float((self.dual + dual * self.ddual) @ (self.slack + primal * self.dslack))

    def set_corrector(self, *, on: bool) -> None:
        """Store dy ds / s of the predictor direction (Mehrotra's corrector), or clear it."""
        self.corrector = self.ddual * self.dslack / self.slack if on else None

    def take_step(self, primal: float, dual: float) -> None:
        """Advance the multipliers by the step length `dual`; `set_point` updates the slacks."""
        del primal
        self.dual = self.dual + dual * self.ddual

    def tangent(self, z: FloatArray) -> tuple[FloatArray, float]:
        """Return J^T y and its constant; a concave slack lies below its linearisation."""
        slack = self.slack_at(z)
        self.add_hessian(np.zeros((len(z), len(z))))  # A nonlinear cone computes J there.
        slope = self.adjoint_times(self.dual)
        return slope, float(self.dual @ slack - slope @ z)


class VariableBounds(ScalarCone):
    """Bounds on single variables that scale with the last one: sign (z_i - limit_i z_last) > 0.

    In a program with budgets, z_last is a factor by which all rates and their limits are
    multiplied. A limit of 0 gives the plain bound z_i > 0, whatever the last variable is.

    Parameters
    ----------
    index
        Positions i of the bounded variables in z.
    sign
        1 for lower bounds, -1 for upper bounds.
    limit
        The bound of each of these variables, per unit of the last variable.
    variable_count
        Length of z.
    """

    def __init__(
        self, index: IntArray, sign: float, limit: FloatArray, variable_count: int
    ) -> None:
        self.index = index
        self.sign = sign
        self.limit = limit
        self.variable_count = variable_count
        self.size = len(index)

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return the distance of each variable from its limit."""
        result: FloatArray = self.sign * (z[self.index] - self.limit * z[-1])
        return result

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return J dz, which is the slack at dz because the slack has no constant term."""
        return self.slack_at(dz)

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed Jacobian times the weights."""
        product = np.zeros(self.variable_count)
        product[self.index] = self.sign * weight
        product[-1] -= self.sign * float(self.limit @ weight)
        return product

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add J^T diag(y / s) J: a diagonal, and the row and column of the last variable."""
        ratio = self.dual / self.slack
        hessian[self.index, self.index] += ratio

        # Row i of J has `sign` in column i, and -sign limit_i in the last column; sign^2 is 1.
        cross = -self.limit * ratio
        hessian[self.index, -1] += cross
        hessian[-1, self.index] += cross
        hessian[-1, -1] -= float(self.limit @ cross)


class LinearRows(ScalarCone):
    """Dense linear inequalities, constant + matrix z > 0, with one row for each."""

    def __init__(self, matrix: FloatArray, constant: FloatArray) -> None:
        self.matrix = matrix
        self.constant = constant
        self.size = len(matrix)

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return the slack of every row."""
        result: FloatArray = self.constant + self.matrix @ z
        return result

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return the matrix times a direction."""
        result: FloatArray = self.matrix @ dz
        return result

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed matrix times the weights."""
        result: FloatArray = weight @ self.matrix
        return result

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add matrix^T diag(dual / slack) matrix."""
        scaled_rows = self.matrix * np.sqrt(self.dual / self.slack)[:, None]
        hessian += scaled_rows.T @ scaled_rows


def _ratio_test(value: FloatArray, change: FloatArray) -> float:
    """Return the longest step along `change` that keeps `value` non-negative."""
    falling = change < 0
    if not falling.any():
        return np.inf
    return float((-value[falling] / change[falling]).min())
