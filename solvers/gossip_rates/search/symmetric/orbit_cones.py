"""Symmetry-reduced constraints of the interior-point method: one rate per class of edges.

With u the rates of the classes, L(u) = sum u_o L_o and one edge e_o of each class:

    fewest messages    minimise tau    L(u) >= s P,   R_{e_o}(u) <= s,   c^T u <= tau,   u >= 0
    fastest mixing     minimise tau    L(u) >= P,                        c^T u <= tau,   u >= 0

P = I - 11^T / n, R_e is an effective resistance, and L_o the unweighted Laplacian of class o.
Derivatives with respect to u_o are traces of products with L_o. S and X are the slack and dual
matrices of the eigenvalue constraint.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import laplacian, pseudo_inverse
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.search.exact.definite_cone import LaplacianLmi
from planner.solvers.gossip_rates.search.exact.resistance_cones import ConcaveCone


class EdgeClasses:
    """The classes of edges of a network: their Laplacians, and one edge of each."""

    def __init__(self, view: NetworkView, label: IntArray) -> None:
        self.view, self.label = view, label
        self.count = int(label.max()) + 1
        self.size: IntArray = np.bincount(label)
        self.cost: FloatArray = np.bincount(label, view.cost).astype(np.float64)
        self.representative = np.unique(label, return_index=True)[1]
        self.laplacians: list[Any] = [
            laplacian(view.nodes, view.ends[label == o], np.ones(int(self.size[o])))
            for o in range(self.count)
        ]

    def per_edge(self, rate: FloatArray) -> FloatArray:
        """Return the rate of every edge, (m,), from those of the classes."""
        result: FloatArray = rate[self.label]
        return result

    def inverse(self, rate: FloatArray) -> FloatArray:
        """Return L(u)^+, shape (n, n)."""
        return pseudo_inverse(self.view.nodes, self.view.ends, self.per_edge(rate))

    def potentials(self, inverse: FloatArray) -> FloatArray:
        """Return L^+ b_e of each class's representative edge, shape (K, n)."""
        i, j = self.view.ends[self.representative].T
        result: FloatArray = inverse[i] - inverse[j]
        return result

    def resistances(self, potential: FloatArray) -> FloatArray:
        """Return the effective resistances of the representatives from their potentials, (K,)."""
        (i, j), row = self.view.ends[self.representative].T, np.arange(self.count)
        result: FloatArray = potential[row, i] - potential[row, j]
        return result


class ClassLmi(LaplacianLmi):
    """L(u) + (constant + slope^T extras) P is positive definite orthogonal to constants."""

    def __init__(self, classes: EdgeClasses, slope: FloatArray, constant: float = 0.0) -> None:
        view = classes.view
        super().__init__(view.nodes, view.ends, slope, 1.0, constant)
        self.classes = classes

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add <X L_o, L_p S^-1> of all pairs of classes, and the terms of the extras."""
        self._invert()
        k = self.classes.count
        left = np.array([(block @ self.dual).ravel() for block in self.classes.laplacians])
        right = np.array([(block @ self.inverse).T.ravel() for block in self.classes.laplacians])
        hessian[:k, :k] += left @ right.T
        if not self.slope.any():
            return
        product = self.dual @ self.inverse
        cross = np.array([(block * product.T).sum() for block in self.classes.laplacians])
        column = np.outer(cross, self.slope)
        hessian[:k, k:] += column
        hessian[k:, :k] += column.T
        hessian[k:, k:] += np.outer(self.slope, self.slope) * float(np.trace(product))

    def adjoint_times(self, matrix: FloatArray) -> FloatArray:
        """Return <dS / dz_k, matrix> for every variable."""
        edges = super().adjoint_times(matrix)
        m = len(self.ends)
        shared = np.bincount(self.classes.label, edges[:m], self.classes.count)
        return np.concatenate([shared, edges[m:]])

    def _matrix(self, z: FloatArray, constant: float) -> FloatArray:
        k = self.classes.count
        return super()._matrix(np.concatenate([self.classes.per_edge(z[:k]), z[k:]]), constant)


class ClassResistances(ConcaveCone):
    """R_e(u) < z_s for one edge of every class, z_s being the variable after the rates."""

    def __init__(self, classes: EdgeClasses) -> None:
        self.classes = classes
        self.size = self.edges = self.level = classes.count

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return z_s - R_e, and keep the potentials that R is read from."""
        self.inverse = self.classes.inverse(z[: self.size])
        self.potential = self.classes.potentials(self.inverse)
        result: FloatArray = z[self.level] - self.classes.resistances(self.potential)
        return result

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return the Jacobian times a direction."""
        result: FloatArray = self.slope @ dz[: self.size] + dz[self.level]
        return result

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed Jacobian times the weights."""
        return np.concatenate([weight @ self.slope, [weight.sum(), 0.0]])

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add J^T diag(theta / slack) J and the curvature sum theta_o Hessian of R_o."""
        k, ratio = self.size, self.dual / self.slack
        self.slope = np.empty((k, k))
        for o, potential in enumerate(self.potential):
            flow = np.array([block @ potential for block in self.classes.laplacians])
            self.slope[o] = flow @ potential
            hessian[:k, :k] += 2 * float(self.dual[o]) * flow @ self.inverse @ flow.T
        half = self.slope * np.sqrt(ratio)[:, None]
        hessian[:k, :k] += half.T @ half
        column = ratio @ self.slope
        hessian[:k, k] += column
        hessian[k, :k] += column
        hessian[k, k] += ratio.sum()
