"""Linear matrix inequality on a graph Laplacian, for a primal-dual interior-point method.

S is the slack matrix, X its dual, B the incidence matrix, and P = I - 11^T / n. The iterate z holds
the edge rates, then auxiliary variables ("extras"). Each rate enters S with rank one, so the Schur
complement is a Hadamard product. The search direction is HKM (Helmberg, Rendl, Vanderbei and
Wolkowicz 1996).
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.solvers.gossip_rates.search.exact.cones import Cone

BLOCK_ENTRIES = 30_000
"""Entries of the Schur complement that are formed together, so that they stay in the cache."""
LARGE_NODES = 150
"""Nodes from which products are sparse, and the step to the boundary is estimated."""
LANCZOS_STEPS = 24
"""Steps of that estimate."""
SPARSE_SHARE = 0.05
"""Share of non-zero entries below which a sparse product is faster."""


class LaplacianLmi(Cone):
    """sign L(rate) + (constant + slope^T extras) P is positive definite orthogonal to constants."""

    def __init__(
        self,
        nodes: int,
        ends: IntArray,
        slope: FloatArray,
        sign: float = 1.0,
        constant: float = 0.0,
    ) -> None:
        self.nodes, self.ends, self.slope = nodes, ends, slope
        self.sign, self.constant = sign, constant
        self.size = nodes - 1

    def set_point(self, z: FloatArray) -> bool:
        """Factorise S, with its zero eigenvalue lifted; return whether it is definite."""
        self.slack = self._matrix(z, self.constant)
        self.lift = max(float(np.trace(self.slack)), 1e-300) / self.nodes
        try:
            self.cholesky = np.asarray(np.linalg.cholesky(self.slack + self.lift / self.nodes))
        except np.linalg.LinAlgError:
            return False
        return bool(self.cholesky.diagonal().min() > 0)

    def init_duals(self, mu: float) -> None:
        """Set the multiplier matrix to mu times the inverse."""
        self._invert()
        self.dual = mu * self.inverse
        self.corrector: FloatArray | None = None

    def gap(self) -> float:
        """Return <X, S>."""
        return float((self.dual * self.slack).sum())

    def add_hessian(self, hessian: FloatArray) -> None:
        """Add (B^T X B) o (B^T S^-1 B) and the terms of the extras."""
        self._invert()
        m, i, j = len(self.ends), *self.ends.T
        # These are X B and S^-1 B, (n, m), laid out so that only whole rows are gathered.
        left = np.ascontiguousarray((self.dual[i] - self.dual[j]).T)
        right = np.ascontiguousarray((self.inverse[i] - self.inverse[j]).T)
        block_rows = BLOCK_ENTRIES // m + 1
        for first in range(0, m, block_rows):
            rows = slice(first, min(first + block_rows, m))
            tail, head = i[rows], j[rows]
            hessian[rows, :m] += (left[tail] - left[head]) * (right[tail] - right[head])
        if not self.slope.any():
            return

        cross = np.einsum("ne,ne->e", left, right)
        column = self.sign * np.outer(cross, self.slope)
        hessian[:m, m:] += column
        hessian[m:, :m] += column.T
        hessian[m:, m:] += np.outer(self.slope, self.slope) * np.vdot(self.dual, self.inverse)

    def rhs(self, mu: float) -> FloatArray:
        """Return the term of the right-hand side: the adjoint of mu S^-1 - corrector."""
        matrix = mu * self.inverse
        return self.adjoint_times(matrix if self.corrector is None else matrix - self.corrector)

    def adjoint_times(self, matrix: FloatArray) -> FloatArray:
        """Return <dS / dz_k, matrix> for every variable."""
        i, j = self.ends.T
        edges = matrix[i, i] + matrix[j, j] - 2 * matrix[i, j]
        return np.concatenate([self.sign * edges, self.slope * np.trace(matrix)])

    def set_direction(self, dz: FloatArray, mu: float) -> tuple[float, float]:
        """Derive dS and dX from dz; return the longest primal and dual steps."""
        self.dslack = self._matrix(dz, 0.0)
        self.relative_dslack = _times_centred(self.dslack, self.inverse)
        product = self.dual @ self.relative_dslack
        self.ddual = mu * self.inverse - self.dual - (product + product.T) / 2
        if self.corrector is not None:
            self.ddual -= self.corrector

        primal = _step_to_boundary(self.cholesky, self.dslack)
        ones = 1 / self.nodes
        size = max(float(np.trace(self.dual)), 1e-300) / self.nodes
        try:
            root: FloatArray = np.linalg.cholesky(self.dual + size * ones)
        except np.linalg.LinAlgError:
            return primal, 0.0
        return primal, _step_to_boundary(root, self.ddual)

    def gap_after(self, primal: float, dual: float) -> float:
        """Return <X + dual dX, S + primal dS>."""
        return float(((self.dual + dual * self.ddual) * (self.slack + primal * self.dslack)).sum())

    def set_corrector(self, *, on: bool) -> None:
        """Keep dX dS S^-1 of the last direction (Mehrotra's correction)."""
        self.corrector = None
        if on:
            product = self.ddual @ self.relative_dslack
            self.corrector = (product + product.T) / 2

    def take_step(self, primal: float, dual: float) -> None:
        """Move the multiplier matrix, kept symmetric and orthogonal to constants."""
        del primal
        matrix = self.dual + dual * self.ddual
        matrix = (matrix + matrix.T) / 2
        mean = matrix.mean(axis=0)
        self.dual = matrix - mean - mean[:, None] + mean.mean()

    def _matrix(self, z: FloatArray, constant: float) -> FloatArray:
        m = len(self.ends)
        level = constant + float(self.slope @ z[m:])
        matrix = self.sign * dense_laplacian(self.nodes, self.ends, z[:m])
        matrix[np.diag_indices_from(matrix)] += level
        return matrix - level / self.nodes

    def _invert(self) -> None:
        from scipy.linalg import cho_solve

        full = cho_solve((self.cholesky, True), np.eye(self.nodes))
        self.inverse = (full + full.T) / 2 - 1 / (self.lift * self.nodes)


def _times_centred(matrix: FloatArray, centred: FloatArray) -> FloatArray:
    """Return M C, where M is a Laplacian plus a multiple of P, and C's columns sum to zero."""
    from scipy.sparse import csr_array

    if len(matrix) >= LARGE_NODES:
        # Adding a constant to M leaves the product as it is, and most entries of M are equal.
        shifted = matrix - np.median(matrix[0])
        if np.count_nonzero(shifted) < SPARSE_SHARE * matrix.size:
            return np.asarray(csr_array(shifted) @ centred)
    return matrix @ centred


def _congruence(root: FloatArray, matrix: FloatArray) -> FloatArray:
    """Return R^-1 M R^-T for the lower triangular R."""
    from scipy.linalg import solve_triangular

    half = solve_triangular(root, matrix, lower=True, check_finite=False)
    result: FloatArray = solve_triangular(root, half.T, lower=True, check_finite=False)
    return (result + result.T) / 2


def _step_to_boundary(root: FloatArray, change: FloatArray) -> float:
    """Return the longest t for which R R^T + t M stays positive, infinity for every t."""
    from scipy.linalg import eigvalsh

    if len(root) >= LARGE_NODES:
        smallest = _least_eigenvalue_by_lanczos(root, change)
    else:
        matrix = _congruence(root, change)
        smallest = float(eigvalsh(matrix, subset_by_index=[0, 0], check_finite=False)[0])
    return -1 / smallest if smallest < 0 else np.inf


def _least_eigenvalue_by_lanczos(root: FloatArray, matrix: FloatArray) -> float:
    """Return the least Ritz value of R^-1 M R^-T, lowered by the norm of its residual."""
    from scipy.linalg.blas import dtrsv

    upper = np.asfortranarray(root.T)
    basis = np.zeros((LANCZOS_STEPS, len(root)))
    image = np.zeros_like(basis)
    vector = np.random.default_rng(0).normal(size=len(root))
    for step in range(LANCZOS_STEPS):
        # One pass of Gram-Schmidt leaves too large an error once a Ritz value has converged.
        for _ in range(2):
            vector = vector - basis @ vector @ basis
        basis[step] = vector / (np.linalg.norm(vector) or 1.0)
        vector = image[step] = dtrsv(upper, matrix @ dtrsv(upper, basis[step]), trans=1)

    values, vectors = np.linalg.eigh(basis @ image.T)
    residual = vectors[:, 0] @ (image - values[0] * basis)
    return float(values[0] - np.linalg.norm(residual))
