"""Large networks with two classes of edges: one number, the share of the budget of the first.

The objective is concave in it. A small model that never underrates the objective is solved by
bisection, and mended at its optimum until it is right there: lambda_2 by the eigenspaces met so far
(cutting planes; Kelley 1960), resistances by the potentials met so far (Galerkin projection). What
binds on the two sides of the optimum, mixed, is a certificate of the whole network.
"""

import functools
import math
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.laplacian.eigenvalues import enclosed, lowest_vectors
from planner.models.gossip_rates.laplacian.fill_in import is_too_wide, is_wide
from planner.models.gossip_rates.laplacian.matrices import components, incidence, laplacian, solver
from planner.models.gossip_rates.laplacian.resistances import resistances, slopes_by_shift
from planner.models.gossip_rates.laplacian.selected_inverse import decompose
from planner.models.gossip_rates.laplacian.symmetries import orbits
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Part
from planner.solvers.gossip_rates.unfolding.reweighting import Proof

ALIKE, EXACT = 1e-9, 1e-7
"""Relative differences: of figures that are the same, and of a model that is right."""
ROUNDS, STRIDE, FARTHEST = 30, 3.0, 17.0
"""Models at most; the longest move, and the largest size, of the log of the odds of the share."""
SAMPLE = 6
"""Edges of each class whose potentials are compared."""
WIDTHS, SHIFTED = (6, 24, 96), 12
"""Columns in which an eigenspace is sought, and steps of inverse iteration at most."""


def two_classes(view: View) -> IntArray | None:
    """Return 0 or 1 for each edge, (m,), if costs, degrees and resistances tell two kinds apart.

    That symmetries are behind them is a guess, which the certificate confirms.
    """
    return _two_classes(view.nodes, view.ends.astype(np.int64).tobytes(), view.cost.tobytes())


@functools.lru_cache(maxsize=1)
def _two_classes(nodes: int, pairs: bytes, costs: bytes) -> IntArray | None:
    ends, cost = np.frombuffer(pairs, dtype=np.int64).reshape(-1, 2), np.frombuffer(costs)
    degree = np.sort(np.bincount(ends.ravel())[ends], axis=1)
    kind = np.unique(degree @ [nodes, 1] + 1j * cost, return_inverse=True)[1]
    if kind.max() > 1 or components(nodes, ends).max() > 0 or is_too_wide(nodes, ends):
        return None
    if is_wide(nodes, ends) and orbits(nodes, ends, 1 / cost) is None:
        return None
    found = np.log(resistances(nodes, ends, np.ones(len(ends))))
    if kind.max() == 0 and np.ptp(found) > ALIKE:
        kind = (found > (found.min() + found.max()) / 2).astype(np.int64)
    if not kind.any() or max(np.ptp(found[kind == k]) for k in (0, 1)) > ALIKE:
        return None
    # All bridges have one resistance, wherever they are; their potentials tell them apart.
    rng = np.random.default_rng(0)
    some = np.concatenate([rng.choice(np.flatnonzero(kind == k), SAMPLE) for k in (0, 1)])
    potential = solver(nodes, ends, 1 / cost)(incidence(nodes, ends[some]).toarray())
    size = np.log(np.linalg.norm(potential, axis=0)).reshape(2, SAMPLE)
    return kind if np.ptp(size, axis=1).max() < 1e-5 else None


def best_share(view: View, label: IntArray, end: Part) -> tuple[FloatArray, Proof]:
    """Return the best rates of a total cost of 1, and a proof whose `value` is left to the check.

    Raises `ArithmeticError` where an eigenspace cannot be told from the next.
    """
    model = _Model(view, label)
    odds = math.log(model.cost[0] / model.cost[1])
    if view.objective == "total_resistance":
        return _least_resistance(model, odds, end)
    known = []
    for _ in range(ROUNDS):
        model.mend(odds)
        known.append((model.at(odds).merit, odds))
        low, high = max(odds - STRIDE, -FARTHEST), min(odds + STRIDE, FARTHEST)
        while high - low > 1e-11:
            middle = (low + high) / 2
            low, high = (middle, high) if model.at(middle).slope > 0 else (low, middle)
        moved, odds = abs(low - odds), low
        if moved < EXACT:
            return model.rate(odds), model.proof(low, high)
        if end.is_late():
            break
    # Where it has not been mended the model may be far too hopeful.
    odds = max(known)[1]
    return model.rate(odds), model.proof(odds, odds)


@dataclass(frozen=True, slots=True)
class _Point:
    """The model at one share: eigenspace and class that bind, the merit, its log's slope."""

    space: int
    kind: int
    merit: float
    slope: float


def _shares(odds: float) -> FloatArray:
    return np.asarray(1 / (1 + np.exp([-odds, odds])))


class _Model:
    """Eigenspaces and potentials, and what the two classes make of them at a cost of 1 each."""

    def __init__(self, view: View, label: IntArray) -> None:
        self.view, self.label, self.cost = view, label, np.bincount(label, view.cost)
        self._rows = [incidence(view.nodes, view.ends[label == k]).T for k in (0, 1)]
        self._fed = incidence(view.nodes, view.ends[[label.argmin(), label.argmax()]]).toarray()
        self._spaces, self._cuts = list[FloatArray](), np.zeros((0, 2))
        self._basis = np.zeros((view.nodes, 0))

    def rate(self, odds: float) -> FloatArray:
        """Return the rates of all edges, (m,)."""
        return np.asarray((_shares(odds) / self.cost)[self.label])

    def mend(self, odds: float) -> None:
        """Make the model right at one share."""
        view, rate = self.view, self.rate(odds)
        matrix = laplacian(view.nodes, view.ends, rate).tocsc()
        claimed = float((self._cuts @ _shares(odds)).min(initial=np.inf)) * (1 - EXACT)
        # Negative pivots count the eigenvalues below the shift (Sylvester).
        if not self._spaces or (_shifted(matrix, claimed).U.diagonal() < 0).sum() > 1:
            start = lowest_vectors(view.nodes, view.ends, rate, 1, 1e-4)[1][:, 0]
            self._spaces.append(_eigenspace(matrix, start))
            cut = self._energies(self._spaces[-1]).trace(axis1=1, axis2=2)
            self._cuts = np.vstack([self._cuts, cut])
        if view.objective != "fastest_mixing":
            more = solver(view.nodes, view.ends, rate)(self._fed)
            both = np.hstack([self._basis, more / np.linalg.norm(more, axis=0)])
            basis, size, _ = np.linalg.svd(both, full_matrices=False)
            self._basis = basis[:, size > ALIKE]
            self._parts, self._right = self._energies(self._basis), self._basis.T @ self._fed

    def _energies(self, columns: FloatArray) -> FloatArray:
        """Return X^T L X of each class, (2, r, r)."""
        drops = [rows @ columns for rows in self._rows]
        return np.asarray(np.array([drop.T @ drop for drop in drops]) / self.cost[:, None, None])

    def at(self, odds: float) -> _Point:
        """Return what the model says of one share."""
        share = _shares(odds)
        space = int((self._cuts @ share).argmin())
        mixing = float(self._cuts[space] @ share)
        slope = float(self._cuts[space] @ [1, -1]) / mixing
        if self.view.objective == "fastest_mixing":
            return _Point(space, 0, mixing, slope)
        potential = np.linalg.solve(np.tensordot(share, self._parts, 1), self._right)
        energy = np.einsum("ak,cab,bk->kc", potential, self._parts, potential)
        kind = int((energy @ share).argmax())
        resistance = float(energy[kind] @ share)
        slope += float(energy[kind] @ [1, -1]) / resistance
        return _Point(space, kind, math.sqrt(mixing / resistance), slope / 2)

    def proof(self, low: float, high: float) -> Proof:
        """Return what binds at two shares around the optimum, mixed so that the slopes cancel."""
        left, right = self.at(low), self.at(high)
        part = right.slope / (right.slope - left.slope) if left.slope > 0 > right.slope else 0.0
        sides = ((left, part), (right, 1 - part))
        points = np.hstack([math.sqrt(weight) * self._spaces[at.space] for at, weight in sides])
        if self.view.objective == "fastest_mixing":
            return EmbeddingCertificate(value=0.0, points=points)
        theta = np.bincount([left.kind, right.kind], [part, 1 - part], 2) / np.bincount(self.label)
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

    return decompose(matrix - shift * sparse.eye_array(matrix.shape[0], format="csc"))


def _eigenspace(matrix: Any, start: FloatArray) -> FloatArray:
    """Return a basis of all of the second eigenspace, (n, r), whose squares sum to 1.

    Only all of it is as symmetric as the network. `start` is near one of its vectors.
    """
    factors = _shifted(matrix, float(start @ (matrix @ start)) * (1 - ALIKE))
    if (factors.U.diagonal() < 0).sum() > 1:
        if (found := enclosed(matrix, start)) is None:
            raise ArithmeticError("the second eigenvalue cannot be enclosed")
        factors = _shifted(matrix, found[0] * (1 - ALIKE))
    rng = np.random.default_rng(0)
    for width in WIDTHS:
        block = rng.standard_normal((len(start), min(width, len(start) - 1)))
        space = block[:, :0]
        for _ in range(SHIFTED):
            block = factors.solve(block)
            block = np.linalg.qr(block - block.mean(axis=0))[0]
            values, turn = np.linalg.eigh(block.T @ (matrix @ block))
            old, space = space, block @ turn[:, values < values[0] + ALIKE * abs(values[0])]
            if np.linalg.norm(space - old @ (old.T @ space)) < EXACT:
                break
        if space.shape[1] < width:
            return np.asarray(space / np.linalg.norm(space))
    raise ArithmeticError("the second eigenspace cannot be separated from the next")


def _least_resistance(model: _Model, odds: float, end: Part) -> tuple[FloatArray, Proof]:
    """Return the rates at which both classes are worth the same, by secants: it is smooth."""
    view, step, before = model.view, 0.0, 0.0
    for _ in range(ROUNDS):
        slope = slopes_by_shift(view.nodes, view.ends, model.rate(odds))[1]
        excess = float(np.log(np.bincount(model.label, slope) / model.cost) @ [1, -1])
        if abs(excess) < EXACT or abs(odds) > FARTHEST or end.is_late():
            break
        fall = max((before - excess) / step, ALIKE) if step else 2.0
        step, before = float(np.clip(excess / fall, -STRIDE, STRIDE)), excess
        odds += step
    return model.rate(odds), ReferenceCertificate(value=0.0, reference=model.rate(odds))
