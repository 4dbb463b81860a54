"""Kelley's cutting-plane method for the budget split between two classes of equivalent edges.

If the edges form two symmetric classes, as in a rectangular torus, all edges of a class share one
rate. The only decision is then the share s of the total budget that class 0 gets. The search
represents this split by its log-odds, log(s / (1 - s)).

It maximises a "merit" that is concave in s: the algebraic connectivity lambda_2, or
sqrt(lambda_2 / R) with R the largest effective resistance of an edge. Computing these on a large
graph is costly, so the search keeps a cheap surrogate that never underestimates the merit:

- Each Fiedler eigenspace X found so far, scaled to norm 1, gives lambda_2 <= tr(X^T L X) for the
  Laplacian L of any split. This bound is linear in s: a cutting plane (Kelley 1960).
- A unit current across an edge sets up node potentials, whose difference is the resistance. R is
  computed within the span of the potentials found so far (a Galerkin projection), which can only
  underestimate it.

The search alternates between making the surrogate exact at the current split, and maximising it by
bisection, until the split stops moving. The total resistance is smooth, and needs no surrogate.
"""

import functools
import math
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.eigenvalues import bracket_fiedler, lowest_vectors
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill, is_unfactorisable
from planner.models.gossip_rates.laplacian.matrices import (
    components,
    incidence,
    laplacian,
    laplacian_solver,
)
from planner.models.gossip_rates.laplacian.resistances import (
    complex_step_sensitivities,
    resistances,
)
from planner.models.gossip_rates.laplacian.selected_inverse import sparse_lu
from planner.models.gossip_rates.laplacian.symmetries import orbits
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Part
from planner.solvers.gossip_rates.search.large.reweighting import Proof

# The numbers below are tuning values.
EQUALITY_TOLERANCE = 1e-9
"""Relative difference up to which two resistances or eigenvalues count as equal."""
POTENTIAL_TOLERANCE = 1e-5
"""The same for the norms of potentials."""
SAMPLE = 6
"""Edges of each class whose potentials are compared."""

CONVERGENCE_TOLERANCE = 1e-7
"""Change of the log-odds, or of an eigenspace, at which an iteration has converged."""
BISECTION_TOLERANCE = 1e-11
MAX_REFINEMENTS = 30
TRUST_RADIUS = 3.0
"""Largest change of the log-odds per refinement."""
MAX_LOG_ODDS = 17.0
"""Limit on the log-odds, at which the smaller share is about 4e-8."""

BLOCK_WIDTHS = (6, 24, 96)
"""Numbers of vectors that are tried until they span more than the Fiedler eigenspace."""
INVERSE_ITERATIONS = 12

TOWARDS_CLASS_0 = (1, -1)
"""The derivative of the two classes' shares by s."""


def two_classes(view: NetworkView) -> IntArray | None:
    """Return the class, 0 or 1, of each edge, shape (m,); `None` unless there are two classes.

    Edges count as equivalent if their costs, end degrees and effective resistances agree. They need
    not be truly symmetric; the certificate of `best_share` is valid either way.
    """
    return _two_classes(view.nodes, view.ends.astype(np.int64).tobytes(), view.cost.tobytes())


@functools.lru_cache(maxsize=1)
def _two_classes(nodes: int, ends_bytes: bytes, cost_bytes: bytes) -> IntArray | None:
    """Compute `two_classes`; the arrays are passed as bytes, so that the result can be cached."""
    ends = np.frombuffer(ends_bytes, dtype=np.int64).reshape(-1, 2)
    cost = np.frombuffer(cost_bytes)

    # Classify by end degrees and cost first. The real part of an edge's key encodes its two degrees
    # and the imaginary part is its cost, so `np.unique` numbers the distinct combinations.
    end_degrees = np.sort(np.bincount(ends.ravel())[ends], axis=1)
    degree_pair_key = end_degrees @ [nodes, 1]
    _, label = np.unique(degree_pair_key + 1j * cost, return_inverse=True)
    if label.max() > 1 or components(nodes, ends).max() > 0:
        return None

    # The resistances need sparse factors of the Laplacian. If these fill in heavily, the
    # resistances are affordable only on a symmetric graph, where one edge stands for its whole
    # orbit. `orbits` is `None` if the graph is too large for the search for symmetries, or has too
    # many orbits.
    if is_unfactorisable(nodes, ends):
        return None
    if has_heavy_fill(nodes, ends) and orbits(nodes, ends, 1 / cost) is None:
        return None

    # If all edges are alike so far, split them into those of low and of high resistance. Either
    # way, there must now be two classes, each with a single resistance.
    log_resistance = np.log(resistances(nodes, ends, np.ones(len(ends))))
    if label.max() == 0 and np.ptp(log_resistance) > EQUALITY_TOLERANCE:
        midpoint = (log_resistance.min() + log_resistance.max()) / 2
        label = (log_resistance > midpoint).astype(np.int64)
    if not label.any():
        return None
    if max(np.ptp(log_resistance[label == k]) for k in (0, 1)) > EQUALITY_TOLERANCE:
        return None

    # All bridges have the same resistance, wherever they are. The node potentials of a unit current
    # across an edge tell them apart, so compare these for a sample of each class.
    rng = np.random.default_rng(0)
    sample = np.concatenate([rng.choice(np.flatnonzero(label == k), SAMPLE) for k in (0, 1)])
    solve = laplacian_solver(nodes, ends, 1 / cost)
    potential = solve(incidence(nodes, ends[sample]).toarray())  # Shape (n, 2 * SAMPLE).
    log_norm = np.log(np.linalg.norm(potential, axis=0)).reshape(2, SAMPLE)
    return label if np.ptp(log_norm, axis=1).max() < POTENTIAL_TOLERANCE else None


def best_share(view: NetworkView, label: IntArray, deadline: Part) -> tuple[FloatArray, Proof]:
    """Return the best rates of a total cost of 1, shape (m,), and a certificate for all rates.

    `label` gives the class of each edge. The caller computes the certificate's `value`. Raises
    `ArithmeticError` if the Fiedler eigenspace cannot be separated from the next.
    """
    surrogate = _Surrogate(view, label)
    log_odds = math.log(surrogate.class_cost[0] / surrogate.class_cost[1])  # Equal rates.
    if view.objective == "total_resistance":
        return _min_total_resistance(surrogate, log_odds, deadline)

    visited = []
    for _ in range(MAX_REFINEMENTS):
        surrogate.refine(log_odds)
        visited.append((surrogate.evaluate(log_odds).merit, log_odds))

        # Maximise the surrogate within the trust region, by bisection on the sign of its slope.
        low = max(log_odds - TRUST_RADIUS, -MAX_LOG_ODDS)
        high = min(log_odds + TRUST_RADIUS, MAX_LOG_ODDS)
        while high - low > BISECTION_TOLERANCE:
            middle = (low + high) / 2
            if surrogate.evaluate(middle).slope > 0:
                low = middle
            else:
                high = middle

        if abs(low - log_odds) < CONVERGENCE_TOLERANCE:
            return surrogate.rate(low), surrogate.proof(low, high)
        log_odds = low
        if deadline.is_late():
            break

    # The surrogate is exact only where it was refined, so return the best such point.
    _, log_odds = max(visited)
    return surrogate.rate(log_odds), surrogate.proof(log_odds, log_odds)


@dataclass(frozen=True, slots=True)
class _SurrogateValue:
    """The surrogate at one split."""

    space: int
    """Index of the eigenspace whose cutting plane is lowest."""
    edge_class: int
    """The class with the larger resistance."""
    merit: float
    slope: float
    """Derivative of the logarithm of the merit by the share s."""


def _shares(log_odds: float) -> FloatArray:
    """Return the budget shares (s, 1 - s) of the two classes."""
    return np.asarray(1 / (1 + np.exp([-log_odds, log_odds])))


class _Surrogate:
    """An upper bound on the merit, from the eigenspaces and potentials computed so far.

    The Laplacian at a split is s L_0 + (1 - s) L_1, where L_k gives class k the whole budget. Each
    edge of that class then has the rate 1 / class_cost[k], so L_k = B_k^T B_k / class_cost[k].
    """

    def __init__(self, view: NetworkView, label: IntArray) -> None:
        self.view = view
        self.label = label
        self.class_cost = np.bincount(label, view.cost)
        # B_k of each class k, with a row for each of its edges and a column for each node.
        self._class_incidence = [incidence(view.nodes, view.ends[label == k]).T for k in (0, 1)]

        # A unit current across one edge of each class, shape (n, 2).
        representatives = [label.argmin(), label.argmax()]  # The first edges of classes 0 and 1.
        self._currents = incidence(view.nodes, view.ends[representatives]).toarray()

        # Each eigenspace X has one row of `_cuts`, with tr(X^T L_k X) for both classes.
        self._eigenspaces: list[FloatArray] = []
        self._cuts = np.zeros((0, 2))
        self._potential_basis = np.zeros((view.nodes, 0))

    def rate(self, log_odds: float) -> FloatArray:
        """Return the rates of all edges at a split, shape (m,)."""
        return np.asarray((_shares(log_odds) / self.class_cost)[self.label])

    def refine(self, log_odds: float) -> None:
        """Make the surrogate exact at one split."""
        view = self.view
        rate = self.rate(log_odds)
        matrix = laplacian(view.nodes, view.ends, rate).tocsc()

        # Add a cutting plane if the known planes all overestimate lambda_2 at this split. One
        # factorisation tests whether lambda_2 lies below `threshold`, without computing it.
        lowest_cut = float((self._cuts @ _shares(log_odds)).min(initial=np.inf))
        threshold = lowest_cut * (1 - CONVERGENCE_TOLERANCE)
        if not self._eigenspaces or _is_above_lambda_2(_shifted_factors(matrix, threshold)):
            _, rough_vectors = lowest_vectors(view.nodes, view.ends, rate, count=1, tolerance=1e-4)
            eigenspace = _eigenspace(matrix, rough_vectors[:, 0])
            cut = self._project(eigenspace).trace(axis1=1, axis2=2)
            self._eigenspaces.append(eigenspace)
            self._cuts = np.vstack([self._cuts, cut])

        # Extend the orthonormal basis by the exact potentials at this split. The SVD drops
        # directions that the basis already spans. `evaluate` then works with matrices of the
        # basis's size.
        if view.objective != "fastest_mixing":
            potentials = laplacian_solver(view.nodes, view.ends, rate)(self._currents)
            normalised = potentials / np.linalg.norm(potentials, axis=0)
            extended = np.hstack([self._potential_basis, normalised])
            basis, singular_values, _ = np.linalg.svd(extended, full_matrices=False)
            self._potential_basis = basis[:, singular_values > EQUALITY_TOLERANCE]
            self._projected_laplacians = self._project(self._potential_basis)
            self._projected_currents = self._potential_basis.T @ self._currents

    def _project(self, columns: FloatArray) -> FloatArray:
        """Return X^T L_k X of both classes for the r columns X, shape (2, r, r)."""
        differences = [matrix @ columns for matrix in self._class_incidence]
        products = np.array([difference.T @ difference for difference in differences])
        return np.asarray(products / self.class_cost[:, None, None])

    def evaluate(self, log_odds: float) -> _SurrogateValue:
        """Return the surrogate's merit and slope at one split."""
        share = _shares(log_odds)
        space = int((self._cuts @ share).argmin())
        connectivity = float(self._cuts[space] @ share)
        slope = float(self._cuts[space] @ TOWARDS_CLASS_0) / connectivity
        if self.view.objective == "fastest_mixing":
            return _SurrogateValue(space, 0, connectivity, slope)

        # Solve for the potentials p_k of the unit current across an edge of class k, within the r
        # basis vectors. That edge's resistance is the current's energy p_k^T L p_k, which is
        # s energy[k, 0] + (1 - s) energy[k, 1] with energy[k, c] = p_k^T L_c p_k.
        projected = self._projected_laplacians
        matrix = np.tensordot(share, projected, 1)  # s L_0 + (1 - s) L_1 in the basis, (r, r).
        potential = np.linalg.solve(matrix, self._projected_currents)  # Shape (r, 2).
        energy = np.einsum("ak,cab,bk->kc", potential, projected, potential)

        # R is the larger of the two resistances. Its derivative by the share of class c is
        # -energy[k, c], so that of -log R by s is (energy[k, 0] - energy[k, 1]) / R. The log-merit
        # is (log lambda_2 - log R) / 2, so this term is added to the slope, and the sum is halved.
        edge_class = int((energy @ share).argmax())
        resistance = float(energy[edge_class] @ share)
        slope += float(energy[edge_class] @ TOWARDS_CLASS_0) / resistance
        return _SurrogateValue(space, edge_class, math.sqrt(connectivity / resistance), slope / 2)

    def proof(self, low: float, high: float) -> Proof:
        """Return a dual solution for the full graph, from two splits that bracket the optimum.

        `low` and `high` are log-odds. The merit may have a kink between them, where the lowest
        eigenspace or the class of largest resistance changes. The two sides are therefore mixed,
        with weights that cancel their slopes: moving budget to either class then gains nothing.
        """
        left, right = self.evaluate(low), self.evaluate(high)

        # Solve left_weight * left.slope + right_weight * right.slope = 0. If the slope does not
        # change its sign, the right side alone is used.
        left_weight = 0.0
        if left.slope > 0 > right.slope:
            left_weight = right.slope / (right.slope - left.slope)
        right_weight = 1 - left_weight

        # The bound is linear in the squared distances between the points, hence the square roots.
        left_points = math.sqrt(left_weight) * self._eigenspaces[left.space]
        right_points = math.sqrt(right_weight) * self._eigenspaces[right.space]
        points = np.hstack([left_points, right_points])
        if self.view.objective == "fastest_mixing":
            return EmbeddingCertificate(value=0.0, points=points)

        # The certificate replaces R by a mean of the edges' resistances, with the weights theta.
        # Each side gives its weight to its class of largest resistance, whose edges share it
        # equally.
        classes = [left.edge_class, right.edge_class]
        class_weight = np.bincount(classes, [left_weight, right_weight], minlength=2)
        theta = class_weight / np.bincount(self.label)

        # The bound uses the AM-GM inequality lambda_2 + beta^2 R >= 2 beta sqrt(lambda_2 R), which
        # is tight if beta is the merit, sqrt(lambda_2 / R).
        return MessagesCertificate(
            value=0.0,
            points=points,
            theta=theta[self.label],
            reference=self.rate(low),
            beta=left.merit,
            inverse="selected",
        )


def _shifted_factors(matrix: Any, shift: float) -> Any:
    """Return the sparse LU factors of matrix - shift I."""
    from scipy import sparse

    return sparse_lu(matrix - shift * sparse.eye_array(matrix.shape[0], format="csc"))


def _is_above_lambda_2(factors: Any) -> bool:
    """Return whether the shift of a factorised Laplacian exceeds its second eigenvalue.

    By Sylvester's law of inertia, the negative pivots count the eigenvalues below the shift.
    """
    return bool((factors.U.diagonal() < 0).sum() > 1)


def _eigenspace(matrix: Any, start: FloatArray) -> FloatArray:
    """Return a basis of a Laplacian's Fiedler eigenspace, shape (n, r), of Frobenius norm 1.

    Only the full eigenspace is invariant under the graph's symmetries. It is found by block inverse
    iteration with a shift just below lambda_2. `start` is an approximate unit eigenvector.
    """
    rayleigh_quotient = float(start @ (matrix @ start))
    factors = _shifted_factors(matrix, rayleigh_quotient * (1 - EQUALITY_TOLERANCE))
    if _is_above_lambda_2(factors):
        # `start` was too rough to give a shift below lambda_2, so compute lambda_2 accurately.
        eigenpair = bracket_fiedler(matrix, start)
        if eigenpair is None:
            raise ArithmeticError("the second eigenvalue cannot be enclosed")
        lambda_2, _ = eigenpair
        factors = _shifted_factors(matrix, lambda_2 * (1 - EQUALITY_TOLERANCE))

    nodes = len(start)
    rng = np.random.default_rng(0)
    for width in BLOCK_WIDTHS:
        block = rng.standard_normal((nodes, min(width, nodes - 1)))
        space = block[:, :0]  # No vectors yet, shape (n, 0).
        for _ in range(INVERSE_ITERATIONS):
            block = factors.solve(block)
            block, _ = np.linalg.qr(block - block.mean(axis=0))

            # Keep the Ritz vectors that share the lowest Ritz value, until their span is stable.
            values, rotation = np.linalg.eigh(block.T @ (matrix @ block))
            is_lowest = values < values[0] + EQUALITY_TOLERANCE * abs(values[0])
            previous = space
            space = block @ rotation[:, is_lowest]
            outside_previous = space - previous @ (previous.T @ space)
            if np.linalg.norm(outside_previous) < CONVERGENCE_TOLERANCE:
                break

        # If the eigenspace fills the block, it may have further dimensions.
        if space.shape[1] < width:
            return np.asarray(space / np.linalg.norm(space))
    raise ArithmeticError("the second eigenspace cannot be separated from the next")


def _min_total_resistance(
    surrogate: _Surrogate, log_odds: float, deadline: Part
) -> tuple[FloatArray, Proof]:
    """Find the split at which both classes lower the total resistance equally per unit of cost.

    A class's gain is the rate at which the total resistance falls with its share of the budget. The
    secant method seeks the zero of the imbalance, the logarithm of the ratio of the two gains.
    """
    view = surrogate.view
    step = previous_imbalance = 0.0
    for _ in range(MAX_REFINEMENTS):
        _, sensitivity = complex_step_sensitivities(view.nodes, view.ends, surrogate.rate(log_odds))
        gain_per_cost = np.bincount(surrogate.label, sensitivity) / surrogate.class_cost
        imbalance = float(np.log(gain_per_cost) @ TOWARDS_CLASS_0)
        has_converged = abs(imbalance) < CONVERGENCE_TOLERANCE
        if has_converged or abs(log_odds) > MAX_LOG_ODDS or deadline.is_late():
            break

        # `decline` estimates the fall of the imbalance per unit of log-odds. The first step assumes
        # that a gain falls with the square of its rate, as in a tree.
        decline = 2.0
        if step:
            decline = max((previous_imbalance - imbalance) / step, EQUALITY_TOLERANCE)
        step = float(np.clip(imbalance / decline, -TRUST_RADIUS, TRUST_RADIUS))
        previous_imbalance = imbalance
        log_odds += step

    rate = surrogate.rate(log_odds)
    return rate, ReferenceCertificate(value=0.0, reference=rate)
