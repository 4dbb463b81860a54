"""Linear matrix inequality on a graph Laplacian, for a primal-dual interior-point method.

The iterate z holds the rates of the m edges, followed by auxiliary variables ("extras"). With L the
Laplacian of the rates on n nodes and P = I - 11^T / n, the slack matrix is

    S = sign L(rate) + (constant + slope^T extras) P.

It must be positive definite on the vectors with sum zero, which bounds the non-zero eigenvalues of
L. S and its multiplier X both map the all-ones vector to zero, so a multiple of 11^T is added
before either is factorised, and S^-1 stands for the pseudo-inverse.

<A, C> is the inner product tr(A^T C), and B the incidence matrix, with one column b_e per edge.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.solvers.gossip_rates.search.exact.cones import Cone

BLOCK_ENTRIES = 30_000
"""Entries of the Schur complement that are formed together, so that they stay in the cache."""
LARGE_NODES = 150
"""Node count from which products may be sparse, and the step to the boundary is only estimated."""
LANCZOS_STEPS = 24
"""Lanczos steps for that estimate."""
LANCZOS_BREAKDOWN = 1e-8
"""Share of a vector's length outside the Krylov space, below which that space is complete."""
SPARSE_SHARE = 0.05
"""Share of non-zero entries below which a sparse product is faster."""


class LaplacianLmi(Cone):
    """The constraint that S is positive definite on the vectors with sum zero.

    The attributes `slack`, `dual`, `dslack`, `ddual` and `inverse` hold S, X, dS, dX and S^-1, each
    of shape (n, n).

    The search direction is HKM (Helmberg, Rendl, Vanderbei and Wolkowicz 1996). With mu the barrier
    parameter, dX is the symmetric part of mu S^-1 - X - X dS S^-1. Each iteration computes a
    predictor direction, and then one from whose dX the `corrector` is subtracted too.

    Parameters
    ----------
    nodes
        Number of nodes.
    ends
        The two nodes of each edge, shape (m, 2).
    slope
        Coefficient of each extra variable in the multiple of P.
    sign
        1 to bound the eigenvalues of L from below, -1 to bound them from above.
    constant
        Constant term in the multiple of P.
    """

    def __init__(
        self,
        nodes: int,
        ends: IntArray,
        slope: FloatArray,
        sign: float = 1.0,
        constant: float = 0.0,
    ) -> None:
        self.nodes = nodes
        self.ends = ends
        self.slope = slope
        self.sign = sign
        self.constant = constant
        self.size = nodes - 1  # The rank of S, and so the degree of the barrier.

    def set_point(self, z: FloatArray) -> bool:
        """Compute and factorise S at z; return whether it is positive definite."""
        self.slack = self._matrix(z, self.constant)

        # Adding lift / n to every entry raises the zero eigenvalue to `lift`, the mean eigenvalue.
        self.lift = max(float(np.trace(self.slack)), 1e-300) / self.nodes
        try:
            self.cholesky = np.asarray(np.linalg.cholesky(self.slack + self.lift / self.nodes))
        except np.linalg.LinAlgError:
            return False
        return bool(self.cholesky.diagonal().min() > 0)

    def init_duals(self, mu: float) -> None:
        """Set X = mu S^-1, which lies on the central path."""
        self._invert()
        self.dual = mu * self.inverse
        self.corrector: FloatArray | None = None

    def gap(self) -> float:
        """Return <X, S>."""
        return float((self.dual * self.slack).sum())

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add <dS/dz_k X, S^-1 dS/dz_l> for all pairs of variables k and l.

        `hessian` is the matrix of the Newton system (the Schur complement). Each rate enters S with
        rank one, so the block of the rates is the entrywise product (B^T X B) o (B^T S^-1 B).
        """
        self._invert()
        m = len(self.ends)
        i, j = self.ends.T

        # X B and S^-1 B, shape (n, m), laid out so that only whole rows are gathered below.
        dual_b = np.ascontiguousarray((self.dual[i] - self.dual[j]).T)
        inverse_b = np.ascontiguousarray((self.inverse[i] - self.inverse[j]).T)

        # Pairs of rates: (B^T X B) o (B^T S^-1 B), in blocks of rows.
        block_rows = BLOCK_ENTRIES // m + 1
        for first in range(0, m, block_rows):
            rows = slice(first, min(first + block_rows, m))
            tail, head = i[rows], j[rows]
            hessian[rows, :m] += (dual_b[tail] - dual_b[head]) * (inverse_b[tail] - inverse_b[head])
        if not self.slope.any():
            return

        # A rate and an extra: b_e^T X S^-1 b_e. Two extras: <X, S^-1>.
        rate_terms = np.einsum("ne,ne->e", dual_b, inverse_b)
        cross_block = self.sign * np.outer(rate_terms, self.slope)
        hessian[:m, m:] += cross_block
        hessian[m:, :m] += cross_block.T
        hessian[m:, m:] += np.outer(self.slope, self.slope) * np.vdot(self.dual, self.inverse)

    def rhs(self, mu: float) -> FloatArray:
        """Return the term of the right-hand side: <dS/dz_k, mu S^-1 - corrector>."""
        matrix = mu * self.inverse
        if self.corrector is not None:
            matrix = matrix - self.corrector
        return self.adjoint_times(matrix)

    def adjoint_times(self, matrix: FloatArray) -> FloatArray:
        """Return <dS / dz_k, matrix> for every variable."""
        i, j = self.ends.T
        by_edge = matrix[i, i] + matrix[j, j] - 2 * matrix[i, j]  # b_e^T matrix b_e
        return np.concatenate([self.sign * by_edge, self.slope * np.trace(matrix)])

    def set_direction(self, dz: FloatArray, mu: float) -> tuple[float, float]:
        """Derive dS and dX from dz; return the longest primal and dual steps."""
        self.dslack = self._matrix(dz, 0.0)
        self.dslack_times_inverse = _times_centred(self.dslack, self.inverse)
        product = self.dual @ self.dslack_times_inverse
        self.ddual = mu * self.inverse - self.dual - (product + product.T) / 2
        if self.corrector is not None:
            self.ddual -= self.corrector

        primal_step = _step_to_boundary(self.cholesky, self.dslack)

        # X is lifted in the same way as S in `set_point`.
        dual_lift = max(float(np.trace(self.dual)), 1e-300) / self.nodes
        try:
            dual_cholesky: FloatArray = np.linalg.cholesky(self.dual + dual_lift * (1 / self.nodes))
        except np.linalg.LinAlgError:
            return primal_step, 0.0  # Rounding has put X on the boundary, so it cannot move.
        return primal_step, _step_to_boundary(dual_cholesky, self.ddual)

    def gap_after(self, primal: float, dual: float) -> float:
        """Return <X + dual dX, S + primal dS>, for the step lengths `primal` and `dual`."""
        return float(((self.dual + dual * self.ddual) * (self.slack + primal * self.dslack)).sum())

    def set_corrector(self, *, on: bool) -> None:
        """Store Mehrotra's corrector, the symmetric part of dX dS S^-1, if `on`; else clear it."""
        self.corrector = None
        if on:
            product = self.ddual @ self.dslack_times_inverse
            self.corrector = (product + product.T) / 2

    def take_step(self, primal: float, dual: float) -> None:
        """Move X by the dual step, and restore its symmetry and zero row sums after rounding."""
        del primal  # S is recomputed from z by `set_point`.
        matrix = self.dual + dual * self.ddual
        matrix = (matrix + matrix.T) / 2

        # Subtracting the row and column means gives P matrix P.
        mean = matrix.mean(axis=0)
        self.dual = matrix - mean - mean[:, None] + mean.mean()

    def tangent(self, z: FloatArray) -> tuple[FloatArray, float]:
        """Return <X, S>, which is linear in the variables."""
        del z
        return self.adjoint_times(self.dual), self.constant * float(np.trace(self.dual))

    def _matrix(self, z: FloatArray, constant: float) -> FloatArray:
        """Return S at a point z, or dS for a direction z and a `constant` of zero."""
        m = len(self.ends)
        level = constant + float(self.slope @ z[m:])  # The multiple of P = I - 11^T / n.
        matrix = self.sign * dense_laplacian(self.nodes, self.ends, z[:m])
        matrix[np.diag_indices_from(matrix)] += level
        return matrix - level / self.nodes

    def _invert(self) -> None:
        """Compute S^-1 from the Cholesky factor, without the lifted eigenvalue."""
        from scipy.linalg import cho_solve

        full = cho_solve((self.cholesky, True), np.eye(self.nodes))
        # The lifted eigenvalue contributes 11^T / (lift n) to the inverse.
        self.inverse = (full + full.T) / 2 - 1 / (self.lift * self.nodes)


def _times_centred(matrix: FloatArray, centred: FloatArray) -> FloatArray:
    """Return M C, where M is a Laplacian plus a multiple of P, and C's columns sum to zero."""
    from scipy.sparse import csr_array

    if len(matrix) >= LARGE_NODES:
        # C's columns sum to zero, so subtracting a constant from all of M does not change M C. All
        # non-adjacent pairs of nodes share one entry of M. On a sparse graph, that entry is usually
        # the median of a row, and subtracting it makes M sparse.
        shifted = matrix - np.median(matrix[0])
        if np.count_nonzero(shifted) < SPARSE_SHARE * matrix.size:
            return np.asarray(csr_array(shifted) @ centred)
    product: FloatArray = matrix @ centred
    return product


def _congruence(cholesky: FloatArray, matrix: FloatArray) -> FloatArray:
    """Return R^-1 M R^-T for a lower triangular Cholesky factor R and a symmetric matrix M."""
    from scipy.linalg import solve_triangular

    half = solve_triangular(cholesky, matrix, lower=True, check_finite=False)
    result: FloatArray = solve_triangular(cholesky, half.T, lower=True, check_finite=False)
    return (result + result.T) / 2


def _step_to_boundary(cholesky: FloatArray, change: FloatArray) -> float:
    """Return the largest t, possibly infinite, for which R R^T + t change is semidefinite.

    With R the Cholesky factor, t is -1 over the smallest eigenvalue of R^-1 change R^-T.
    """
    from scipy.linalg import eigvalsh

    if len(cholesky) >= LARGE_NODES:
        smallest = _smallest_eigenvalue_by_lanczos(cholesky, change)
    else:
        matrix = _congruence(cholesky, change)
        smallest = float(eigvalsh(matrix, subset_by_index=[0, 0], check_finite=False)[0])
    return -1 / smallest if smallest < 0 else np.inf


def _smallest_eigenvalue_by_lanczos(cholesky: FloatArray, matrix: FloatArray) -> float:
    """Estimate the smallest eigenvalue of R^-1 M R^-T, without forming that matrix.

    The estimate is the smallest Ritz value, lowered by the norm of its residual for safety.
    """
    from scipy.linalg.blas import dtrsv

    # The rows of `basis` span the Krylov space, and `image` holds the operator times each of them.
    upper = np.asfortranarray(cholesky.T)
    basis = np.zeros((LANCZOS_STEPS, len(cholesky)))
    image = np.zeros_like(basis)
    vector = np.random.default_rng(0).normal(size=len(cholesky))
    for step in range(LANCZOS_STEPS):
        length = np.linalg.norm(vector)
        # One pass of Gram-Schmidt leaves too large an error once a Ritz value has converged.
        for _ in range(2):
            vector = vector - (basis @ vector) @ basis

        # With few distinct eigenvalues, as on a symmetric graph, the Krylov space is soon complete.
        # What remains is rounding error, which is not orthogonal to the basis.
        if np.linalg.norm(vector) <= LANCZOS_BREAKDOWN * length:
            basis, image = basis[:step], image[:step]
            break

        basis[step] = vector / np.linalg.norm(vector)
        # Two triangular solves with `upper` = R^T: the inner applies R^-T, and the outer R^-1.
        vector = image[step] = dtrsv(upper, matrix @ dtrsv(upper, basis[step]), trans=1)

    # The Ritz pairs are the eigenpairs of the operator within the Krylov space. The residual of
    # the lowest pair (value, v) is operator v - value v.
    ritz_values, ritz_vectors = np.linalg.eigh(basis @ image.T)
    residual = ritz_vectors[:, 0] @ (image - ritz_values[0] * basis)
    return float(ritz_values[0] - np.linalg.norm(residual))
