"""Nonlinear interior-point constraints on the effective resistances of edges, and on their total.

With L the Laplacian of the rates and B the incidence matrix, G = B^T L^+ B has the resistances R_e
on its diagonal. They are convex in the rates (Ghosh, Boyd and Saberi 2008). Below, theta denotes
the multipliers, J the Jacobian, and "o" the Hadamard product.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import edge_gram, pseudo_inverse
from planner.solvers.gossip_rates.search.exact.cones import ScalarCone


class ConcaveCone(ScalarCone):
    """Constraints whose slacks are concave functions of the rates.

    The slacks are independent variables: a step moves them along the linearisation, and the next
    step corrects the residual. Recomputing them instead would push small slacks far off the central
    path.
    """

    edges: int

    def set_point(self, z: FloatArray) -> bool:
        """Evaluate the functions; return false for negative rates or a singular Laplacian."""
        if (z[: self.edges] < 0).any():
            return False
        try:
            self.function_value = self.slack_at(z)
        except np.linalg.LinAlgError:
            return False
        return bool(np.isfinite(self.function_value).all())

    def init_duals(self, mu: float) -> None:
        """Start with the functions as slacks."""
        self.slack = self.function_value
        super().init_duals(mu)

    def rhs(self, mu: float) -> FloatArray:
        """Return the term of the right-hand side, corrected for the residual of the slacks."""
        residual = self.adjoint_times(self.dual / self.slack * (self.function_value - self.slack))
        return super().rhs(mu) - residual

    def set_direction(self, dz: FloatArray, mu: float) -> tuple[float, float]:
        """Derive ds and dy from dz and the residual; return the longest steps."""
        self.dslack = self.jacobian_times(dz) + self.function_value - self.slack
        return self._set_dual_direction(mu)

    def take_step(self, primal: float, dual: float) -> None:
        """Move the multipliers and the slacks."""
        super().take_step(primal, dual)
        self.slack = self.slack + primal * self.dslack


class ResistanceCone(ConcaveCone):
    """R_e(rate) < z_s for every edge: convex, with d R_e / d rate_k = -G_ek^2."""

    def __init__(self, nodes: int, ends: IntArray, level: int) -> None:
        self.nodes, self.ends, self.level = nodes, ends, level
        self.size = self.edges = len(ends)

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return z_s - R_e, and keep the matrix that R is read from."""
        self.inverse = pseudo_inverse(self.nodes, self.ends, z[: self.size])
        i, j = self.ends.T
        inverse = self.inverse
        result: FloatArray = z[self.level] - (inverse[i, i] + inverse[j, j] - 2 * inverse[i, j])
        return result

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return the Jacobian times a direction."""
        result: FloatArray = self.jacobian @ dz[: self.size] + dz[self.level]
        return result

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed Jacobian times the weights."""
        product = np.zeros(self.size + 2)
        product[: self.size] = weight @ self.jacobian
        product[self.level] += weight.sum()
        return product

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add J^T diag(theta / slack) J and the curvature 2 (G diag(theta) G) o G."""
        m, ratio = self.size, self.dual / self.slack
        gram = edge_gram(self.inverse, self.ends)
        self.jacobian = gram * gram
        # Both tables are symmetric; a product with its own transpose costs half of any other.
        half = gram * np.sqrt(self.dual)
        hessian[:m, :m] += 2 * gram * (half @ half.T)
        half = self.jacobian * np.sqrt(ratio)
        hessian[:m, :m] += half @ half.T
        column = ratio @ self.jacobian
        hessian[:m, self.level] += column
        hessian[self.level, :m] += column
        hessian[self.level, self.level] += ratio.sum()


class TotalResistanceCone(ConcaveCone):
    """1 / (n tr L^+) > 1: concave and of degree 1, which is closer to linear than its inverse.

    With f = n tr L^+ the derivative of f is -g_k = -n |L^+ b_k|^2, and that of 1 / f is g / f^2.
    """

    size = 1

    def __init__(self, nodes: int, ends: IntArray) -> None:
        self.nodes, self.ends, self.edges = nodes, ends, len(ends)

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return 1 / (n tr L^+) - 1, and keep the inverse."""
        self.inverse = pseudo_inverse(self.nodes, self.ends, z[: self.edges])
        self.value = self.nodes * float(np.trace(self.inverse))
        return np.array([1 / self.value - 1])

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return the Jacobian times a direction."""
        return np.array([float(self.gradient @ dz[: self.edges])])

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed Jacobian times the weight."""
        return np.append(self.gradient * weight[0], 0.0)

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add the square of the gradient and the curvature of -1 / f."""
        m, f = self.edges, self.value
        squared_gram = edge_gram(self.inverse @ self.inverse, self.ends)
        self.gradient = self.nodes * squared_gram.diagonal() / f**2
        dual = float(self.dual[0])
        ratio = dual / float(self.slack[0]) - 2 * f * dual
        hessian[:m, :m] += ratio * np.outer(self.gradient, self.gradient)
        weight = 2 * self.nodes * dual / f**2
        hessian[:m, :m] += weight * edge_gram(self.inverse, self.ends) * squared_gram
