"""Kelley's cutting-plane method for the budget split between two classes of equivalent edges.

If the edges form two symmetric classes, as in a rectangular torus, all edges of a class share one
rate. The only decision is then the share s of the total budget that class 0 gets. The search
represents this split by its log-odds, log(s / (1 - s)).

The search maximises a "merit" that is concave in s: the algebraic connectivity lambda_2, or
sqrt(lambda_2 / R) with R the largest effective resistance of an edge. Computing these on a large
graph is costly, so it keeps a cheap `_Surrogate` that never underestimates the merit. It alternates
between making the surrogate exact at the current split and maximising it, until the split stops
moving. The total resistance is smooth, and is minimised directly by the secant method.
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
"""Numbers of vectors that are tried until they span more than the eigenspace of lambda_2."""
INVERSE_ITERATIONS = 12
ROUGH_TOLERANCE = 1e-4
"""Accuracy of the eigenvector that gives the shift of the inverse iteration."""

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

    label = _label_by_degrees_and_cost(nodes, ends, cost)
    if label.max() > 1 or components(nodes, ends).max() > 0:
        return None
    if not _can_afford_resistances(nodes, ends, cost):
        return None

    # If all edges are alike so far, split them into those of low and of high resistance.
    log_resistance = np.log(resistances(nodes, ends, np.ones(len(ends))))
    if label.max() == 0 and np.ptp(log_resistance) > EQUALITY_TOLERANCE:
        midpoint = (log_resistance.min() + log_resistance.max()) / 2
        label = (log_resistance > midpoint).astype(np.int64)

    # There must now be two classes, each with a single resistance.
    if not label.any():
        return None
    if max(np.ptp(log_resistance[label == k]) for k in (0, 1)) > EQUALITY_TOLERANCE:
        return None
    return label if _potentials_agree(nodes, ends, cost, label) else None


def _label_by_degrees_and_cost(nodes: int, ends: IntArray, cost: FloatArray) -> IntArray:
    """Label the edges from 0, so that those with equal end degrees and cost share a label."""
    low_degree, high_degree = np.sort(np.bincount(ends.ravel())[ends], axis=1).T
    degree_pair = low_degree * nodes + high_degree

    # A complex number holds both keys, so that `np.unique` numbers their combinations.
    _, label = np.unique(degree_pair + 1j * cost, return_inverse=True)
    return label


def _can_afford_resistances(nodes: int, ends: IntArray, cost: FloatArray) -> bool:
    """Return whether the resistances can be computed from sparse factors of the Laplacian."""
    if is_unfactorisable(nodes, ends):
        return False
    if not has_heavy_fill(nodes, ends):
        return True

    # Heavy fill is affordable only if the graph is known to have few orbits of symmetric edges,
    # since one edge then stands for its whole orbit.
    return orbits(nodes, ends, 1 / cost) is not None


def _potentials_agree(nodes: int, ends: IntArray, cost: FloatArray, label: IntArray) -> bool:
    """Return whether unit currents across sampled edges of a class give potentials of equal norm.

    This tells bridges apart, which have the same resistance wherever they are.
    """
    rng = np.random.default_rng(0)
    sample = np.concatenate([rng.choice(np.flatnonzero(label == k), SAMPLE) for k in (0, 1)])

    solve = laplacian_solver(nodes, ends, 1 / cost)
    potential = solve(incidence(nodes, ends[sample]).toarray())  # Shape (n, 2 * SAMPLE).
    log_norm = np.log(np.linalg.norm(potential, axis=0)).reshape(2, SAMPLE)
    return bool(np.ptp(log_norm, axis=1).max() < POTENTIAL_TOLERANCE)


def best_share(view: NetworkView, label: IntArray, deadline: Part) -> tuple[FloatArray, Proof]:
    """Return the best rates of a total cost of 1, shape (m,), and a certificate for all rates.

    `label` gives the class of each edge. The caller computes the certificate's `value`. Raises
    `ArithmeticError` if the eigenspace of lambda_2 cannot be separated from the next.
    """
    surrogate = _Surrogate(view, label)
    log_odds = math.log(surrogate.class_cost[0] / surrogate.class_cost[1])  # Equal rates.
    if view.objective == "total_resistance":
        return _min_total_resistance(surrogate, log_odds, deadline)

    visited = []
    for _ in range(MAX_REFINEMENTS):
        surrogate.refine(log_odds)
        visited.append((surrogate.evaluate(log_odds).merit, log_odds))

        low, high = _bracket_maximum(surrogate, log_odds)
        if abs(low - log_odds) < CONVERGENCE_TOLERANCE:
            return surrogate.rate(low), surrogate.proof(low, high)
        log_odds = low
        if deadline.is_late():
            break

    # The surrogate is exact only where it was refined, so return the best such point.
    _, log_odds = max(visited)
    return surrogate.rate(log_odds), surrogate.proof(log_odds, log_odds)


def _bracket_maximum(surrogate: "_Surrogate", log_odds: float) -> tuple[float, float]:
    """Return two close log-odds around the surrogate's maximum within the trust region."""
    low = max(log_odds - TRUST_RADIUS, -MAX_LOG_ODDS)
    high = min(log_odds + TRUST_RADIUS, MAX_LOG_ODDS)
    while high - low > BISECTION_TOLERANCE:
        middle = (low + high) / 2
        if surrogate.evaluate(middle).slope > 0:
            low = middle
        else:
            high = middle
    return low, high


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
    """An upper bound on the merit: it overestimates lambda_2, and underestimates R.

    The Laplacian at a split is L = s L_0 + (1 - s) L_1, where L_k gives class k the whole budget.
    Each edge of that class then has the rate 1 / class_cost[k].
    """

    def __init__(self, view: NetworkView, label: IntArray) -> None:
        self.view = view
        self.label = label
        self.class_cost = np.bincount(label, view.cost)
        # The incidence matrix of each class, shape (its edges, n).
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

        if not self._eigenspaces or self._overestimates_lambda_2(matrix, log_odds):
            self._add_cut(matrix, rate)
        if view.objective != "fastest_mixing":
            self._add_potentials(rate)

    def _overestimates_lambda_2(self, matrix: Any, log_odds: float) -> bool:
        """Return whether all cutting planes lie above lambda_2 of `matrix`, the split's L."""
        lowest_cut = float((self._cuts @ _shares(log_odds)).min(initial=np.inf))
        threshold = lowest_cut * (1 - CONVERGENCE_TOLERANCE)
        return _is_above_lambda_2(_shifted_factors(matrix, threshold))

    def _add_cut(self, matrix: Any, rate: FloatArray) -> None:
        """Add the cutting plane (Kelley 1960) that is exact at `rate`, whose Laplacian is `matrix`.

        Let X be a basis of the eigenspace of lambda_2, scaled to norm 1. Then
        lambda_2 <= tr(X^T L X) holds at every split, and the right side is linear in s.
        """
        view = self.view
        _, rough_vectors = lowest_vectors(
            view.nodes, view.ends, rate, count=1, tolerance=ROUGH_TOLERANCE
        )
        eigenspace = _eigenspace(matrix, rough_vectors[:, 0])
        cut = self._project(eigenspace).trace(axis1=1, axis2=2)
        self._eigenspaces.append(eigenspace)
        self._cuts = np.vstack([self._cuts, cut])

    def _add_potentials(self, rate: FloatArray) -> None:
        """Extend the basis of node potentials by those that the unit currents set up at `rate`.

        The surrogate computes resistances within the span of this basis (a Galerkin projection).
        That can only underestimate them, and is exact at each rate that has been added.
        """
        potentials = laplacian_solver(self.view.nodes, self.view.ends, rate)(self._currents)
        normalised = potentials / np.linalg.norm(potentials, axis=0)

        # The SVD keeps the basis orthonormal, and drops directions that it already spans.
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
        log_connectivity_rise = float(self._cuts[space] @ TOWARDS_CLASS_0) / connectivity
        if self.view.objective == "fastest_mixing":
            return _SurrogateValue(space, 0, connectivity, log_connectivity_rise)

        energy = self._energies(share)
        edge_class = int((energy @ share).argmax())
        resistance = float(energy[edge_class] @ share)
        log_resistance_fall = float(energy[edge_class] @ TOWARDS_CLASS_0) / resistance

        # The logarithm of the merit is (log lambda_2 - log R) / 2.
        slope = (log_connectivity_rise + log_resistance_fall) / 2
        return _SurrogateValue(space, edge_class, math.sqrt(connectivity / resistance), slope)

    def _energies(self, share: FloatArray) -> FloatArray:
        """Return energy[k, c] = p^T L_c p, for the potentials p of the unit current of class k.

        1. An edge of class k has the resistance p^T L p = s energy[k, 0] + (1 - s) energy[k, 1].
        2. That resistance falls by energy[k, c] per unit of budget that class c gains.
        """
        projected = self._projected_laplacians  # Shape (2, r, r), for r basis vectors.
        matrix = np.tensordot(share, projected, 1)  # s L_0 + (1 - s) L_1.
        potential = np.linalg.solve(matrix, self._projected_currents)  # Shape (r, 2).
        return np.asarray(np.einsum("ak,cab,bk->kc", potential, projected, potential))

    def proof(self, low: float, high: float) -> Proof:
        """Return a certificate for the full graph, from two log-odds that bracket the optimum.

        The merit may have a kink between them, so the certificate mixes both sides.
        """
        left, right = self.evaluate(low), self.evaluate(high)
        left_weight, right_weight = _cancelling_weights(left.slope, right.slope)

        # The points X bound lambda_2 by tr(X^T L X). That is quadratic in X, hence the roots.
        left_points = math.sqrt(left_weight) * self._eigenspaces[left.space]
        right_points = math.sqrt(right_weight) * self._eigenspaces[right.space]
        points = np.hstack([left_points, right_points])
        if self.view.objective == "fastest_mixing":
            return EmbeddingCertificate(value=0.0, points=points)

        # R is at least the mean of the edges' resistances under any weights theta. Each side
        # divides its weight equally among the edges of its class of largest resistance.
        classes = [left.edge_class, right.edge_class]
        class_weight = np.bincount(classes, [left_weight, right_weight], minlength=2)
        theta = class_weight / np.bincount(self.label)

        # `beta` joins both parts by lambda_2 + beta^2 R >= 2 beta sqrt(lambda_2 R). This is an
        # equality if beta is the merit.
        return MessagesCertificate(
            value=0.0,
            points=points,
            theta=theta[self.label],
            reference=self.rate(low),
            beta=left.merit,
            inverse="selected",
        )


def _cancelling_weights(left_slope: float, right_slope: float) -> tuple[float, float]:
    """Return weights that sum to 1 and mix two slopes to zero, so that no other split gains.

    The slopes 3 and -1 get 1/4 and 3/4. If they enclose no maximum, the weights are 0 and 1.
    """
    left_weight = 0.0
    if left_slope > 0 > right_slope:
        left_weight = right_slope / (right_slope - left_slope)
    return left_weight, 1 - left_weight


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
    """Return a basis of the eigenspace of lambda_2, shape (n, r), of Frobenius norm 1.

    All of the eigenspace is needed, since only that is invariant under the graph's symmetries.
    `start` is an approximate unit eigenvector.
    """
    factors = _factors_just_below_lambda_2(matrix, start)

    nodes = len(start)
    rng = np.random.default_rng(0)
    for width in BLOCK_WIDTHS:
        block = rng.standard_normal((nodes, min(width, nodes - 1)))
        space = _inverse_iteration(matrix, factors, block)

        # If the eigenspace fills the block, it may have further dimensions.
        if space.shape[1] < width:
            return np.asarray(space / np.linalg.norm(space))
    raise ArithmeticError("the second eigenspace cannot be separated from the next")


def _factors_just_below_lambda_2(matrix: Any, start: FloatArray) -> Any:
    """Return the factors of matrix - shift I, for a shift just below lambda_2."""
    rayleigh_quotient = float(start @ (matrix @ start))
    factors = _shifted_factors(matrix, rayleigh_quotient * (1 - EQUALITY_TOLERANCE))
    if not _is_above_lambda_2(factors):
        return factors

    # The eigenvector `start` was too rough, so compute lambda_2 accurately.
    eigenpair = bracket_fiedler(matrix, start)
    if eigenpair is None:
        raise ArithmeticError("the second eigenvalue cannot be enclosed")
    lambda_2, _ = eigenpair
    return _shifted_factors(matrix, lambda_2 * (1 - EQUALITY_TOLERANCE))


def _inverse_iteration(matrix: Any, factors: Any, block: FloatArray) -> FloatArray:
    """Return orthonormal eigenvectors of lambda_2, by inverse iteration on a block of vectors."""
    space = block[:, :0]  # No vectors yet, shape (n, 0).
    for _ in range(INVERSE_ITERATIONS):
        block = factors.solve(block)
        block, _ = np.linalg.qr(block - block.mean(axis=0))

        # Keep the Ritz vectors that share the lowest Ritz value.
        values, rotation = np.linalg.eigh(block.T @ (matrix @ block))
        is_lowest = values < values[0] + EQUALITY_TOLERANCE * abs(values[0])
        previous = space
        space = block @ rotation[:, is_lowest]

        outside_previous = space - previous @ (previous.T @ space)
        if np.linalg.norm(outside_previous) < CONVERGENCE_TOLERANCE:
            break
    return space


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
