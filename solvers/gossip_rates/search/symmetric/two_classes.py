"""Kelley's cutting-plane method for the budget split between two classes of equivalent edges.

The objective is concave in the first class's share of the budget, parametrised by its log-odds. An
optimistic surrogate is maximised by bisection, and refined at its maximiser until that stops
moving. Each Fiedler eigenspace gives a cutting plane on lambda_2 (Kelley 1960). Resistances come
from a Galerkin projection onto the potentials computed so far. A convex combination of the active
constraints on both sides of the optimum is a certificate for the full graph.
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

EQUALITY_TOLERANCE = 1e-9
CONVERGENCE_TOLERANCE = 1e-7
BISECTION_TOLERANCE, POTENTIAL_TOLERANCE = 1e-11, 1e-5
MAX_REFINEMENTS = 30
TRUST_RADIUS = 3.0
"""Largest change of the log-odds per refinement."""
MAX_LOG_ODDS = 17.0
SAMPLE = 6
"""Edges of each class whose potentials are compared."""
BLOCK_WIDTHS, INVERSE_ITERATIONS = (6, 24, 96), 12
"""Block sizes that are tried for an eigenspace, and the iteration limit for each."""


def two_classes(view: NetworkView) -> IntArray | None:
    """Return 0 or 1 for each edge, (m,), if costs, degrees and resistances tell two kinds apart.

    The classes need not be orbits; the certificate is valid either way.
    """
    return _two_classes(view.nodes, view.ends.astype(np.int64).tobytes(), view.cost.tobytes())


@functools.lru_cache(maxsize=1)
def _two_classes(nodes: int, pairs: bytes, costs: bytes) -> IntArray | None:
    ends, cost = np.frombuffer(pairs, dtype=np.int64).reshape(-1, 2), np.frombuffer(costs)
    degree = np.sort(np.bincount(ends.ravel())[ends], axis=1)
    kind = np.unique(degree @ [nodes, 1] + 1j * cost, return_inverse=True)[1]
    if kind.max() > 1 or components(nodes, ends).max() > 0 or is_unfactorisable(nodes, ends):
        return None
    if has_heavy_fill(nodes, ends) and orbits(nodes, ends, 1 / cost) is None:
        return None
    log_resistance = np.log(resistances(nodes, ends, np.ones(len(ends))))
    if kind.max() == 0 and np.ptp(log_resistance) > EQUALITY_TOLERANCE:
        kind = (log_resistance > (log_resistance.min() + log_resistance.max()) / 2).astype(np.int64)
    if (
        not kind.any()
        or max(np.ptp(log_resistance[kind == k]) for k in (0, 1)) > EQUALITY_TOLERANCE
    ):
        return None
    # All bridges have one resistance, wherever they are; their potentials tell them apart.
    rng = np.random.default_rng(0)
    sample = np.concatenate([rng.choice(np.flatnonzero(kind == k), SAMPLE) for k in (0, 1)])
    potential = laplacian_solver(nodes, ends, 1 / cost)(incidence(nodes, ends[sample]).toarray())
    size = np.log(np.linalg.norm(potential, axis=0)).reshape(2, SAMPLE)
    return kind if np.ptp(size, axis=1).max() < POTENTIAL_TOLERANCE else None


def best_share(view: NetworkView, label: IntArray, deadline: Part) -> tuple[FloatArray, Proof]:
    """Return the best rates of a total cost of 1, and a proof whose `value` is left to the check.

    Raises `ArithmeticError` if the Fiedler eigenspace cannot be separated from the next.
    """
    model = _Surrogate(view, label)
    log_odds = math.log(model.cost[0] / model.cost[1])
    if view.objective == "total_resistance":
        return _min_total_resistance(model, log_odds, deadline)
    visited = []
    for _ in range(MAX_REFINEMENTS):
        model.refine(log_odds)
        visited.append((model.evaluate(log_odds).merit, log_odds))
        low = max(log_odds - TRUST_RADIUS, -MAX_LOG_ODDS)
        high = min(log_odds + TRUST_RADIUS, MAX_LOG_ODDS)
        while high - low > BISECTION_TOLERANCE:
            middle = (low + high) / 2
            low, high = (middle, high) if model.evaluate(middle).slope > 0 else (low, middle)
        moved, log_odds = abs(low - log_odds), low
        if moved < CONVERGENCE_TOLERANCE:
            return model.rate(log_odds), model.proof(low, high)
        if deadline.is_late():
            break
    # The surrogate is exact only where it was refined, so return the best such point.
    _, log_odds = max(visited)
    return model.rate(log_odds), model.proof(log_odds, log_odds)


@dataclass(frozen=True, slots=True)
class _SurrogateValue:
    """The active eigenspace and class at one split, the objective, and its logarithmic slope."""

    space: int
    edge_class: int
    merit: float
    slope: float


def _shares(log_odds: float) -> FloatArray:
    return np.asarray(1 / (1 + np.exp([-log_odds, log_odds])))


class _Surrogate:
    """An upper model of the objective, from the eigenspaces and potentials computed so far."""

    def __init__(self, view: NetworkView, label: IntArray) -> None:
        self.view, self.label, self.cost = view, label, np.bincount(label, view.cost)
        self._rows = [incidence(view.nodes, view.ends[label == k]).T for k in (0, 1)]
        self._injections = incidence(
            view.nodes, view.ends[[label.argmin(), label.argmax()]]
        ).toarray()
        self._spaces, self._cuts = list[FloatArray](), np.zeros((0, 2))
        self._basis = np.zeros((view.nodes, 0))

    def rate(self, log_odds: float) -> FloatArray:
        """Return the rates of all edges, (m,)."""
        return np.asarray((_shares(log_odds) / self.cost)[self.label])

    def refine(self, log_odds: float) -> None:
        """Make the surrogate exact at one split."""
        view, rate = self.view, self.rate(log_odds)
        matrix = laplacian(view.nodes, view.ends, rate).tocsc()
        claimed = float((self._cuts @ _shares(log_odds)).min(initial=np.inf)) * (
            1 - CONVERGENCE_TOLERANCE
        )
        # Negative pivots count the eigenvalues below the shift (Sylvester).
        if not self._spaces or (_shifted(matrix, claimed).U.diagonal() < 0).sum() > 1:
            start = lowest_vectors(view.nodes, view.ends, rate, 1, 1e-4)[1][:, 0]
            self._spaces.append(_eigenspace(matrix, start))
            cut = self._energies(self._spaces[-1]).trace(axis1=1, axis2=2)
            self._cuts = np.vstack([self._cuts, cut])
        if view.objective != "fastest_mixing":
            potentials = laplacian_solver(view.nodes, view.ends, rate)(self._injections)
            both = np.hstack([self._basis, potentials / np.linalg.norm(potentials, axis=0)])
            basis, size, _ = np.linalg.svd(both, full_matrices=False)
            self._basis = basis[:, size > EQUALITY_TOLERANCE]
            self._projected = self._energies(self._basis)
            self._rhs = self._basis.T @ self._injections

    def _energies(self, columns: FloatArray) -> FloatArray:
        """Return X^T L X of each class, (2, r, r)."""
        drops = [rows @ columns for rows in self._rows]
        return np.asarray(np.array([drop.T @ drop for drop in drops]) / self.cost[:, None, None])

    def evaluate(self, log_odds: float) -> _SurrogateValue:
        """Return the surrogate's value and slope at one split."""
        share = _shares(log_odds)
        space = int((self._cuts @ share).argmin())
        connectivity = float(self._cuts[space] @ share)
        slope = float(self._cuts[space] @ [1, -1]) / connectivity
        if self.view.objective == "fastest_mixing":
            return _SurrogateValue(space, 0, connectivity, slope)
        potential = np.linalg.solve(np.tensordot(share, self._projected, 1), self._rhs)
        energy = np.einsum("ak,cab,bk->kc", potential, self._projected, potential)
        kind = int((energy @ share).argmax())
        resistance = float(energy[kind] @ share)
        slope += float(energy[kind] @ [1, -1]) / resistance
        return _SurrogateValue(space, kind, math.sqrt(connectivity / resistance), slope / 2)

    def proof(self, low: float, high: float) -> Proof:
        """Combine the active constraints at two splits so that their slopes cancel."""
        left, right = self.evaluate(low), self.evaluate(high)
        left_weight = (
            right.slope / (right.slope - left.slope) if left.slope > 0 > right.slope else 0.0
        )
        sides = ((left, left_weight), (right, 1 - left_weight))
        points = np.hstack([math.sqrt(weight) * self._spaces[side.space] for side, weight in sides])
        if self.view.objective == "fastest_mixing":
            return EmbeddingCertificate(value=0.0, points=points)
        theta = np.bincount(
            [left.edge_class, right.edge_class], [left_weight, 1 - left_weight], 2
        ) / np.bincount(self.label)
        return MessagesCertificate(
            value=0.0,
            points=points,
            theta=theta[self.label],
            reference=self.rate(low),
            beta=left.merit,
            inverse="selected",
        )


def _shifted(matrix: Any, shift: float) -> Any:
    from scipy import sparse

    return sparse_lu(matrix - shift * sparse.eye_array(matrix.shape[0], format="csc"))


def _eigenspace(matrix: Any, start: FloatArray) -> FloatArray:
    """Return a basis of the Fiedler eigenspace, (n, r), of Frobenius norm 1.

    Only the full eigenspace is invariant under the graph's symmetries. It is found by block inverse
    iteration, shifted by the Rayleigh quotient of the approximate eigenvector `start`.
    """
    factors = _shifted(matrix, float(start @ (matrix @ start)) * (1 - EQUALITY_TOLERANCE))
    if (factors.U.diagonal() < 0).sum() > 1:
        if (bracket := bracket_fiedler(matrix, start)) is None:
            raise ArithmeticError("the second eigenvalue cannot be enclosed")
        factors = _shifted(matrix, bracket[0] * (1 - EQUALITY_TOLERANCE))
    rng = np.random.default_rng(0)
    for width in BLOCK_WIDTHS:
        block = rng.standard_normal((len(start), min(width, len(start) - 1)))
        space = block[:, :0]
        for _ in range(INVERSE_ITERATIONS):
            block = factors.solve(block)
            block = np.linalg.qr(block - block.mean(axis=0))[0]
            values, rotation = np.linalg.eigh(block.T @ (matrix @ block))
            old = space
            space = block @ rotation[:, values < values[0] + EQUALITY_TOLERANCE * abs(values[0])]
            if np.linalg.norm(space - old @ (old.T @ space)) < CONVERGENCE_TOLERANCE:
                break
        if space.shape[1] < width:
            return np.asarray(space / np.linalg.norm(space))
    raise ArithmeticError("the second eigenspace cannot be separated from the next")


def _min_total_resistance(
    model: _Surrogate, log_odds: float, deadline: Part
) -> tuple[FloatArray, Proof]:
    """Equalise the two classes' sensitivities per unit of cost, by the secant method."""
    view, step, before = model.view, 0.0, 0.0
    for _ in range(MAX_REFINEMENTS):
        slope = complex_step_sensitivities(view.nodes, view.ends, model.rate(log_odds))[1]
        excess = float(np.log(np.bincount(model.label, slope) / model.cost) @ [1, -1])
        if (
            abs(excess) < CONVERGENCE_TOLERANCE
            or abs(log_odds) > MAX_LOG_ODDS
            or deadline.is_late()
        ):
            break
        secant = max((before - excess) / step, EQUALITY_TOLERANCE) if step else 2.0
        step, before = float(np.clip(excess / secant, -TRUST_RADIUS, TRUST_RADIUS)), excess
        log_odds += step
    return model.rate(log_odds), ReferenceCertificate(value=0.0, reference=model.rate(log_odds))
