"""Constraint interface of the primal-dual interior-point method, and its linear inequalities.

The iterate z holds a rate per edge, followed by auxiliary variables. A constraint has a slack s(z)
> 0 with Jacobian J, and a multiplier y > 0. Eliminating ds and dy from the linearised condition s y
= mu leaves a condensed system in dz. Each constraint adds J^T diag(y / s) J to its matrix and J^T
(mu / s) to its right-hand side.
"""

from abc import ABC, abstractmethod

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray


class Cone(ABC):
    """A block of constraints, with its slacks and multipliers."""

    size: int
    """Number of complementarity pairs: the degree of the barrier."""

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
        """Return the gap after steps of these lengths."""

    @abstractmethod
    def set_corrector(self, *, on: bool) -> None:
        """Keep the second-order term of the last direction, or forget it."""

    @abstractmethod
    def take_step(self, primal: float, dual: float) -> None:
        """Advance the multipliers, and any slacks that are independent variables."""


class ScalarCone(Cone):
    """Scalar inequalities (the non-negative orthant); subclasses define the slack function."""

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
        return self.adjoint_times(weight if self.corrector is None else weight - self.corrector)

    def set_direction(self, dz: FloatArray, mu: float) -> tuple[float, float]:
        """Derive ds and dy from dz; return the longest primal and dual steps."""
        self.dslack = self.jacobian_times(dz)
        return self._set_dual_direction(mu)

    def _set_dual_direction(self, mu: float) -> tuple[float, float]:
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
        """Move the multipliers."""
        del primal
        self.dual = self.dual + dual * self.ddual


class VariableBounds(ScalarCone):
    """sign (z_i - limit z_last) > 0 for single variables."""

    def __init__(self, index: IntArray, sign: float, limit: FloatArray, count: int) -> None:
        self.index, self.sign, self.limit, self.count = index, sign, limit, count
        self.size = len(index)

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return the distance of each variable from its limit."""
        result: FloatArray = self.sign * (z[self.index] - self.limit * z[-1])
        return result

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return how the distances change along a direction."""
        return self.slack_at(dz)

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed Jacobian times the weights."""
        product = np.zeros(self.count)
        product[self.index] = self.sign * weight
        product[-1] -= self.sign * float(self.limit @ weight)
        return product

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add a diagonal, and a row where limits grow with the last variable."""
        ratio = self.dual / self.slack
        hessian[self.index, self.index] += ratio
        cross = -self.limit * ratio
        hessian[self.index, -1] += cross
        hessian[-1, self.index] += cross
        hessian[-1, -1] -= float(self.limit @ cross)


class LinearRows(ScalarCone):
    """constant + table z > 0."""

    def __init__(self, table: FloatArray, constant: FloatArray) -> None:
        self.table, self.constant, self.size = table, constant, len(table)

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return the slack of every row."""
        result: FloatArray = self.constant + self.table @ z
        return result

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return the table times a direction."""
        result: FloatArray = self.table @ dz
        return result

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed table times the weights."""
        result: FloatArray = weight @ self.table
        return result

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add table^T diag(dual / slack) table."""
        half = self.table * np.sqrt(self.dual / self.slack)[:, None]
        hessian += half.T @ half


def _ratio_test(value: FloatArray, change: FloatArray) -> float:
    """Return the longest step along `change` that keeps `value` non-negative."""
    falling = change < 0
    return float((-value[falling] / change[falling]).min()) if falling.any() else np.inf
