"""Block-coordinate descent, iterated local search and graduated assignment for `affinity`.

The objective is a quadratic assignment along the chain of layers: the tokens that go from expert i
of one layer to expert j of the next, times the distance between their GPUs. With its two neighbours
fixed, the best placement of a layer is a linear assignment.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.symmetry import Symmetry, linear_assignment
from planner.solvers.expert_placement.search.traffic.load_cap import LoadCap

MAX_KICK_LAYERS = 6
"""Maximum number of consecutive layers that a kick shuffles."""
MAX_KICK_GPUS = 4
"""Maximum number of GPUs that a kick shuffles."""
FINAL_SHARPNESS = 4.0
"""Inverse temperature of the last sweep of graduated assignment; the first has 1."""
COST_NOISE = 0.3
"""Amplitude of the uniform noise on the scaled costs of a soft assignment."""
SINKHORN_ITERATIONS = 6
"""Row and column scalings that balance a soft assignment."""


@dataclass(frozen=True, eq=False)
class LayerChain:
    """The affinity problem for L layers of n experts, equally many on each of G GPUs.

    A solution `gpu_of` [L, n] gives the GPU of each expert. The methods change it in place.
    """

    counts: FloatArray
    """[L - 1, n, n] tokens from each expert to each expert of the next layer."""
    distance: FloatArray
    symmetry: Symmetry
    caps: list[LoadCap] | None = None
    allowed: BoolArray | None = None
    """[L, n, G] pins."""

    @classmethod
    def uniform(cls, counts: FloatArray, parts: int) -> "LayerChain":
        """Return the chain in which every change of part costs 1."""
        return cls(counts, 1 - np.eye(parts), Symmetry([np.arange(parts)]))

    @property
    def slots(self) -> int:
        """Experts of a GPU in a layer."""
        return int(self.counts.shape[1]) // len(self.distance)

    def pins(self, layer: int) -> BoolArray | None:
        """Return [n, G]: the GPUs that each expert of a layer may use; `None` without pins."""
        return None if self.allowed is None else self.allowed[layer]

    def traffic(self, gpu_of: IntArray, layer: int) -> FloatArray:
        """Return the tokens [G, G] from a layer to the next."""
        member = np.eye(len(self.distance))
        return np.asarray(member[gpu_of[layer]].T @ self.counts[layer] @ member[gpu_of[layer + 1]])

    def cost(self, gpu_of: IntArray) -> float:
        """Return the tokens that change GPU, times the distance."""
        layers = range(len(self.counts))
        return sum(float((self.traffic(gpu_of, layer) * self.distance).sum()) for layer in layers)

    def expert_costs(
        self, gpu_of: IntArray, layer: int, experts: IntArray, gpus: IntArray
    ) -> FloatArray:
        """Return the cost of some experts on some GPUs, with the adjacent layers fixed."""
        costs = np.zeros((len(experts), len(gpus)))
        if layer > 0:
            costs += self.counts[layer - 1].T[experts] @ self.distance[:, gpus][gpu_of[layer - 1]]
        if layer < len(self.counts):
            costs += self.counts[layer][experts] @ self.distance.T[:, gpus][gpu_of[layer + 1]]
        return costs

    def reassign(
        self, gpu_of: IntArray, layer: int, gpus: IntArray, rng: np.random.Generator | None = None
    ) -> float:
        """Reassign the experts on `gpus`, at random if given `rng`; return the change in cost."""
        experts, old = np.nonzero(gpu_of[layer, :, None] == gpus)
        costs, index = self.expert_costs(gpu_of, layer, experts, gpus), np.arange(len(experts))
        allowed = None if self.allowed is None else self.allowed[layer][np.ix_(experts, gpus)]
        if rng is None:
            new = balanced_assignment(costs, allowed)
        elif allowed is None or allowed.all():
            new = rng.permutation(old)
        else:
            new = balanced_assignment(rng.random(costs.shape), allowed)
        if self.caps is not None and (new != old).any():
            cap = self.caps[layer].of(experts, gpus)
            feasible = cap.repair(new, costs)
            new = old if feasible is None else feasible
            if rng is None:
                both = (cap.descend(option, costs) for option in (old, new))
                new = min(both, key=lambda option: float(costs[index, option].sum()))
        before, after = costs[index, old].sum(), costs[index, new].sum()
        gpu_of[layer, experts] = gpus[new]
        return float(after - before) if abs(after - before) > 1e-12 * abs(before) else 0.0

    def settle(self, gpu_of: IntArray, layers: range, gpus: IntArray, run: Run) -> float:
        """Reassign layers in alternating sweeps until none improves; return the change in cost."""
        waiting, change = set(layers), 0.0
        while waiting and not run.stopping():
            for layer in layers:
                if layer in waiting and (gain := self.reassign(gpu_of, layer, gpus)):
                    change += gain
                    waiting.update(near for near in (layer - 1, layer + 1) if near in layers)
                waiting.discard(layer)
            layers = layers[::-1]
        return change

    def align(self, gpu_of: IntArray) -> bool:
        """Relabel the GPUs in each suffix of the layers; return whether the cost fell."""
        has_gained = False
        for layer in range(len(self.counts)):
            costs = self.traffic(gpu_of, layer).T @ self.distance
            label = self.symmetry.best(costs)
            if costs[:, label].trace() < costs.trace() - 1e-12 * abs(costs.trace()):
                gpu_of[layer + 1 :], has_gained = label[gpu_of[layer + 1 :]], True
        return has_gained

    def descend(self, gpu_of: IntArray, run: Run) -> IntArray:
        """Alternate `settle` and `align` until neither improves; return `gpu_of`."""
        while not run.stopping():
            self.settle(gpu_of, range(len(gpu_of)), np.arange(len(self.distance)), run)
            if not self.align(gpu_of):
                break
        return gpu_of

    def iterate(
        self, gpu_of: IntArray, kicks: int, heat: float, rng: np.random.Generator, run: Run
    ) -> None:
        """Run an iterated local search with simulated-annealing acceptance.

        A kick shuffles the experts of a few GPUs in consecutive layers, and descends. The
        temperature falls linearly from `heat` times the mean change in cost to zero.
        """
        layers, best, above_best, mean_change = len(gpu_of), gpu_of.copy(), 0.0, 0.0
        for kick in range(kicks):
            if run.stopping():
                break
            length = int(rng.integers(1, min(MAX_KICK_LAYERS, layers) + 1))
            first = int(rng.integers(layers - length + 1))
            gpus = self._related_gpus(gpu_of, min(first, layers - 2), rng)[
                : rng.integers(2, MAX_KICK_GPUS + 1)
            ]
            window = range(max(first - 1, 0), min(first + length + 1, layers))
            before = gpu_of[window]
            change = sum(
                self.reassign(gpu_of, layer, gpus, rng) for layer in range(first, first + length)
            )
            change += self.settle(gpu_of, window, gpus, run)
            mean_change += (abs(change) - mean_change) / min(kick + 1, 100)
            if change > heat * (1 - kick / kicks) * mean_change * rng.exponential():
                gpu_of[window] = before
            elif (above_best := above_best + change) <= 0:
                best, above_best = gpu_of.copy(), 0.0
        gpu_of[:] = best
        self.descend(gpu_of, run)

    def _related_gpus(self, gpu_of: IntArray, layer: int, rng: np.random.Generator) -> IntArray:
        """Return a random GPU, then the others in random order, weighted by its traffic to them."""
        gpu = rng.integers(len(self.distance))
        sent = np.bincount(gpu_of[layer + 1], self.counts[layer][gpu_of[layer] == gpu].sum(axis=0))
        priority = (sent + 0.1 * sent.mean() + 1e-100) / rng.exponential(size=len(sent))
        priority[gpu] = np.inf
        return np.argsort(-priority)

    def annealed(self, sweeps: int, rng: np.random.Generator, run: Run) -> IntArray:
        """Return the rounded result of graduated assignment; it may violate caps and pins."""
        soft = self.graduated_assignment(sweeps, rng, run)
        return (
            round_greedily(soft)
            if run.stopping()
            else np.array([balanced_assignment(-weights) for weights in soft])
        )

    def graduated_assignment(self, sweeps: int, rng: np.random.Generator, run: Run) -> FloatArray:
        """Return a soft assignment [L, n, G] by graduated assignment (Gold and Rangarajan, 1996).

        The assignment sharpens gradually, so distant layers influence a layer before it is fixed.
        Descent from a random start does not achieve that.
        """
        layers, width, gpus = len(self.counts) + 1, self.counts.shape[1], len(self.distance)
        counts: FloatArray = (self.counts / (self.counts.max() or 1)).astype("float32")
        distance: FloatArray = (self.distance / (self.distance.max() or 1)).astype("float32")
        soft: FloatArray = rng.dirichlet(np.ones(gpus), (layers, width)).astype("float32")
        order = range(layers)
        for sweep, sharpness in enumerate(np.geomspace(1.0, FINAL_SHARPNESS, sweeps).tolist()):
            if 0 < sweep < sweeps - 1 and run.stopping():  # The last one makes the shares sharp.
                continue
            for layer in order:
                costs = np.zeros_like(soft[0])
                if layer > 0:
                    costs += counts[layer - 1].T @ (soft[layer - 1] @ distance)
                # The first sweep passes one numbering of the GPUs down the whole chain.
                if layer < layers - 1 and (sweep or not layer):
                    costs += counts[layer] @ (soft[layer + 1] @ distance.T)
                soft[layer] = soft_assignment(costs, sharpness, rng, self.pins(layer))
            order = order[::-1]
        return soft


def round_greedily(shares: FloatArray) -> IntArray:
    """Round a soft assignment [L, n, G] greedily, the most decided expert first."""
    layers, width, gpus = shares.shape
    rows, free_slots = np.arange(layers), np.full((layers, gpus), width // gpus)
    gpu_of = np.empty((layers, width), dtype=np.int64)
    for expert in np.argsort(-shares.max(axis=2), axis=1).T:
        gpu_of[rows, expert] = gpu = np.where(free_slots > 0, shares[rows, expert], -1).argmax(
            axis=1
        )
        free_slots[rows, gpu] -= 1
    return gpu_of


def balanced_assignment(costs: FloatArray, allowed: BoolArray | None = None) -> IntArray:
    """Return each expert's GPU at minimum total `costs` [n, G], with equally many per GPU."""
    slots = len(costs) // costs.shape[1]
    costs = costs - costs.mean(axis=0)
    if allowed is not None:
        costs[~allowed] = np.inf
    return np.asarray(linear_assignment(costs.repeat(slots, axis=1)) // slots)


def soft_assignment(
    costs: FloatArray, sharpness: float, rng: np.random.Generator, allowed: BoolArray | None = None
) -> FloatArray:
    """Return a balanced soft assignment [n, G]: a noisy softmin, then Sinkhorn scaling."""
    costs = costs - costs.mean(axis=1, keepdims=True)
    costs -= costs.mean(axis=0)
    variance = (costs * costs).mean(axis=1, keepdims=True)
    costs *= sharpness / (np.sqrt(variance) + 1e-20)
    costs += COST_NOISE * rng.random(costs.shape, dtype=np.float32)
    if allowed is not None:
        costs[~allowed] = np.inf
    kernel = np.exp(np.maximum(costs.min(axis=1, keepdims=True) - costs, -25))
    columns = np.ones_like(kernel[0])
    for _ in range(SINKHORN_ITERATIONS):
        columns = len(kernel) / len(columns) / ((1 / (kernel @ columns)) @ kernel)
    return np.asarray(kernel * columns / (kernel @ columns)[:, None])


def denoise_transitions(counts: FloatArray) -> FloatArray:
    """Return transition counts [E, E] denoised by singular-value shrinkage.

    The residuals from independence, over their standard deviation, have noise of variance 1. Its
    singular values end at 2 sqrt(E), and sqrt(s^2 - 4 E) estimates a true one best (Gavish and
    Donoho, Optimal Shrinkage of Singular Values, 2017). A tenth of the counts stays as it is.
    """
    expected = np.outer(counts.sum(axis=1), counts.sum(axis=0)) / (counts.sum() or 1.0)
    deviation = np.sqrt(expected)
    residuals = (counts - expected) / np.maximum(deviation, 1e-100)
    squares, left = np.linalg.eigh(residuals @ residuals.T)
    edge = np.sqrt(counts.any(axis=0).sum()) + np.sqrt(counts.any(axis=1).sum())
    left, squares = left[:, squares > edge**2], squares[squares > edge**2]
    signal = (left * np.sqrt(1 - edge**2 / squares)) @ (left.T @ residuals)
    return np.asarray(0.9 * np.maximum(expected + deviation * signal, 0) + 0.1 * counts)
