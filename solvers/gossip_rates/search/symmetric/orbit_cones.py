"""Symmetry-reduced constraints of the interior-point method: one rate per class of edges.

The m edges form K classes. Class o has the rate u_o, the total cost c_o, the unweighted Laplacian
L_o and a representative edge e_o, so the network's Laplacian on its n nodes is
L(u) = sum_o u_o L_o. With P = I - 11^T / n, the matrix inequality L(u) >= s P says that the
algebraic connectivity lambda_2 is at least s. R_e is the effective resistance of an edge.

Fastest mixing maximises lambda_2 per unit of cost. Fewest messages does the same for
sqrt(lambda_2 / max_e R_e), which is at least 1 exactly if some level s lies above every resistance
and below lambda_2. Both quantities are proportional to the rates, so the programs fix them at 1,
and minimise the cost tau:

    fewest messages    minimise tau    L(u) >= s P,   R_{e_o}(u) <= s,   c^T u <= tau,   u >= 0
    fastest mixing     minimise tau    L(u) >= P,                        c^T u <= tau,   u >= 0

The iterate z holds u, followed by the auxiliary variables ("extras"): s if there is one, and tau.
Each constraint below adds its term to the matrix of the Newton system in `add_hessian`.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import laplacian, pseudo_inverse
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.search.exact.definite_cone import LaplacianLmi
from planner.solvers.gossip_rates.search.exact.resistance_cones import ConcaveCone


class EdgeClasses:
    """The classes of edges of a network.

    Attributes
    ----------
    label
        The class of each edge, shape (m,).
    count
        The number K of classes.
    size, cost, representative, laplacians
        For each class: its number of edges, c_o, e_o, and the sparse matrix L_o.
    """

    def __init__(self, view: NetworkView, label: IntArray) -> None:
        self.view = view
        self.label = label
        self.count = int(label.max()) + 1
        self.size: IntArray = np.bincount(label)
        self.cost: FloatArray = np.bincount(label, view.cost).astype(np.float64)
        _, self.representative = np.unique(label, return_index=True)
        self.laplacians: list[Any] = [
            laplacian(view.nodes, view.ends[label == o], np.ones(int(self.size[o])))
            for o in range(self.count)
        ]

    def per_edge(self, rate: FloatArray) -> FloatArray:
        """Return the rate of every edge, (m,), from those of the classes."""
        result: FloatArray = rate[self.label]
        return result

    def inverse(self, rate: FloatArray) -> FloatArray:
        """Return the pseudo-inverse L(u)^+ for the class rates u, shape (n, n)."""
        return pseudo_inverse(self.view.nodes, self.view.ends, self.per_edge(rate))

    def potentials(self, inverse: FloatArray) -> FloatArray:
        """Return the node potentials of a unit current across each representative, shape (K, n)."""
        i, j = self.view.ends[self.representative].T
        result: FloatArray = inverse[i] - inverse[j]
        return result

    def resistances(self, potential: FloatArray) -> FloatArray:
        """Return the effective resistances of the representatives from their potentials, (K,)."""
        i, j = self.view.ends[self.representative].T
        row = np.arange(self.count)
        result: FloatArray = potential[row, i] - potential[row, j]
        return result


class ClassLmi(LaplacianLmi):
    """S = L(u) + (constant + slope^T extras) P is positive definite on the vectors with sum zero.

    The derivatives are dS/du_o = L_o and dS/d(extra k) = slope_k P. The base class is the same
    constraint with one rate per edge. It keeps the multiplier matrix X as `dual`, and its `_invert`
    stores S^-1 as `inverse`.
    """

    def __init__(self, classes: EdgeClasses, slope: FloatArray, constant: float = 0.0) -> None:
        view = classes.view
        super().__init__(view.nodes, view.ends, slope, sign=1.0, constant=constant)
        self.classes = classes

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add tr(dS/dz_k X dS/dz_l S^-1) for all pairs of variables k and l."""
        self._invert()
        count = self.classes.count
        laplacians = self.classes.laplacians

        # Two classes o and p give tr(L_o X L_p S^-1), which is the dot product of the flattened
        # matrices L_o X and (L_p S^-1)^T. Both arrays have the shape (K, n^2).
        dual_products = np.array([(matrix @ self.dual).ravel() for matrix in laplacians])
        inverse_products = np.array([(matrix @ self.inverse).T.ravel() for matrix in laplacians])
        hessian[:count, :count] += dual_products @ inverse_products.T
        if not self.slope.any():
            return

        # Multiplying by P changes neither X nor S^-1. Apart from the slopes, a class and an extra
        # thus give tr(L_o X S^-1), and two extras give tr(X S^-1).
        product = self.dual @ self.inverse
        class_terms = np.array([(matrix * product.T).sum() for matrix in laplacians])
        cross_block = np.outer(class_terms, self.slope)
        hessian[:count, count:] += cross_block
        hessian[count:, :count] += cross_block.T
        hessian[count:, count:] += np.outer(self.slope, self.slope) * float(np.trace(product))

    def adjoint_times(self, matrix: FloatArray) -> FloatArray:
        """Return <dS / dz_k, matrix> for every variable; a class sums the terms of its edges."""
        m = len(self.ends)
        unreduced = super().adjoint_times(matrix)
        by_class = np.bincount(self.classes.label, unreduced[:m], self.classes.count)
        return np.concatenate([by_class, unreduced[m:]])

    def _matrix(self, z: FloatArray, constant: float) -> FloatArray:
        """Return S at z, by passing the rate of every edge to the base class."""
        count = self.classes.count
        unreduced = np.concatenate([self.classes.per_edge(z[:count]), z[count:]])
        return super()._matrix(unreduced, constant)


class ClassResistances(ConcaveCone):
    """The slack s - R_{e_o}(u) is positive for every class o.

    The base class keeps the current `slack` and its multiplier `dual`, both of shape (K,).
    `jacobian[o, p]` is the derivative of slack o by u_p. It is set by `add_hessian`, which must
    therefore be called before `jacobian_times` and `adjoint_times`.
    """

    def __init__(self, classes: EdgeClasses) -> None:
        self.classes = classes
        # The base class reads the number of constraints as `size`, and that of rates as `edges`.
        self.size = self.edges = classes.count
        self.limit_index = classes.count  # The position of s in z.

    def slack_at(self, z: FloatArray) -> FloatArray:
        """Return the slacks, and store the inverse and the potentials for `add_hessian`."""
        self.inverse = self.classes.inverse(z[: self.size])
        self.potential = self.classes.potentials(self.inverse)
        result: FloatArray = z[self.limit_index] - self.classes.resistances(self.potential)
        return result

    def jacobian_times(self, dz: FloatArray) -> FloatArray:
        """Return the Jacobian times a direction."""
        result: FloatArray = self.jacobian @ dz[: self.size] + dz[self.limit_index]
        return result

    def adjoint_times(self, weight: FloatArray) -> FloatArray:
        """Return the transposed Jacobian times the weights; tau does not occur in the slacks."""
        return np.concatenate([weight @ self.jacobian, [weight.sum(), 0.0]])

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add sum_o dual_o H_o + J^T diag(dual / slack) J.

        H_o is the Hessian of R_{e_o}, and J the Jacobian of the slacks by u and s.
        """
        count = self.size

        # Let v be the potentials of edge e_o. Row p of `currents`, shape (K, n), is L_p v. The
        # derivative of the resistance by u_p is -v^T L_p v, so that of the slack is +v^T L_p v. The
        # second derivative of the resistance by u_p and u_q is 2 (L_p v)^T L^+ (L_q v).
        self.jacobian = np.empty((count, count))
        for o, potential in enumerate(self.potential):
            currents = np.array([matrix @ potential for matrix in self.classes.laplacians])
            self.jacobian[o] = currents @ potential
            curvature = 2 * float(self.dual[o]) * currents @ self.inverse @ currents.T
            hessian[:count, :count] += curvature

        ratio = self.dual / self.slack
        scaled_rows = self.jacobian * np.sqrt(ratio)[:, None]
        hessian[:count, :count] += scaled_rows.T @ scaled_rows

        # The Jacobian's column for s is all ones.
        limit_column = ratio @ self.jacobian
        hessian[:count, self.limit_index] += limit_column
        hessian[self.limit_index, :count] += limit_column
        hessian[self.limit_index, self.limit_index] += ratio.sum()
