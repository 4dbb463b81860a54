"""Search for affinity. With its neighbours fixed, the best layer is a linear assignment."""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray
from planner.solvers.contract import Run
from planner.solvers.expert_placement.labels import Symmetry, cheapest
from planner.solvers.expert_placement.traffic.caps import Cap


@dataclass(frozen=True, eq=False)
class Chain:
    """L layers of n = G c experts. Homes [L, n] give the GPU of each, and are changed in place."""

    counts: FloatArray
    """[L - 1, n, n]."""
    distance: FloatArray
    symmetry: Symmetry
    caps: list[Cap] | None = None
    allowed: BoolArray | None = None
    """[L, n, G] pins."""

    @classmethod
    def uniform(cls, counts: FloatArray, parts: int) -> "Chain":
        """Return the chain in which every change of part costs 1."""
        return cls(counts, 1 - np.eye(parts), Symmetry([np.arange(parts)]))

    @property
    def slots(self) -> int:
        """Experts of a GPU in a layer."""
        return int(self.counts.shape[1]) // len(self.distance)

    def pins(self, layer: int) -> BoolArray | None:
        """Return [n, G]: the GPUs that each expert of a layer may use; `None` without pins."""
        return None if self.allowed is None else self.allowed[layer]

    def traffic(self, home: IntArray, layer: int) -> FloatArray:
        """Return the tokens [G, G] from a layer to the next."""
        member = np.eye(len(self.distance))
        return np.asarray(member[home[layer]].T @ self.counts[layer] @ member[home[layer + 1]])

    def cost(self, home: IntArray) -> float:
        """Return the tokens that change GPU, times the distance."""
        layers = range(len(self.counts))
        return sum(float((self.traffic(home, layer) * self.distance).sum()) for layer in layers)

    def prices(self, home: IntArray, layer: int, experts: IntArray, gpus: IntArray) -> FloatArray:
        """Return what some experts of a layer cost on each of some GPUs."""
        prices = np.zeros((len(experts), len(gpus)))
        if layer > 0:
            prices += self.counts[layer - 1].T[experts] @ self.distance[:, gpus][home[layer - 1]]
        if layer < len(self.counts):
            prices += self.counts[layer][experts] @ self.distance.T[:, gpus][home[layer + 1]]
        return prices

    def reassign(
        self, home: IntArray, layer: int, gpus: IntArray, rng: np.random.Generator | None = None
    ) -> float:
        """Deal the experts of some GPUs anew, at random with `rng`; return the change of cost."""
        experts, old = np.nonzero(home[layer, :, None] == gpus)
        prices, at = self.prices(home, layer, experts, gpus), np.arange(len(experts))
        allowed = None if self.allowed is None else self.allowed[layer][np.ix_(experts, gpus)]
        if rng is None:
            new = dealt(prices, allowed)
        elif allowed is None or allowed.all():
            new = rng.permutation(old)
        else:
            new = dealt(rng.random(prices.shape), allowed)
        if self.caps is not None and (new != old).any():
            cap = self.caps[layer].of(experts, gpus)
            kept = cap.enforced(new, prices)
            new = old if kept is None else kept
            if rng is None:
                both = (cap.improved(each, prices) for each in (old, new))
                new = min(both, key=lambda each: float(prices[at, each].sum()))
        before, after = prices[at, old].sum(), prices[at, new].sum()
        home[layer, experts] = gpus[new]
        return float(after - before) if abs(after - before) > 1e-12 * abs(before) else 0.0

    def settle(self, home: IntArray, layers: range, gpus: IntArray, run: Run) -> float:
        """Reassign layers, forth and back, until none gains; return the change of cost."""
        waiting, change = set(layers), 0.0
        while waiting and not run.stopping():
            for layer in layers:
                if layer in waiting and (gain := self.reassign(home, layer, gpus)):
                    change += gain
                    waiting.update(near for near in (layer - 1, layer + 1) if near in layers)
                waiting.discard(layer)
            layers = layers[::-1]
        return change

    def align(self, home: IntArray) -> bool:
        """Renumber the GPUs of all layers after each cut; return whether that gained."""
        has_gained = False
        for layer in range(len(self.counts)):
            costs = self.traffic(home, layer).T @ self.distance
            label = self.symmetry.best(costs)
            if costs[:, label].trace() < costs.trace() - 1e-12 * abs(costs.trace()):
                home[layer + 1 :], has_gained = label[home[layer + 1 :]], True
        return has_gained

    def descend(self, home: IntArray, run: Run) -> IntArray:
        """Settle and align until neither gains (block-coordinate descent); return the homes."""
        while not run.stopping():
            self.settle(home, range(len(home)), np.arange(len(self.distance)), run)
            if not self.align(home):
                break
        return home

    def iterate(
        self, home: IntArray, kicks: int, heat: float, rng: np.random.Generator, run: Run
    ) -> None:
        """Shuffle 2 to 4 GPUs in up to 6 layers and settle them, again and again.

        At first a loss of about `heat` times the usual one is accepted, at last none.
        """
        layers, best, above, usual = len(home), home.copy(), 0.0, 0.0
        for kick in range(kicks):
            if run.stopping():
                break
            length = int(rng.integers(1, min(6, layers) + 1))
            first = int(rng.integers(layers - length + 1))
            gpus = self._related(home, min(first, layers - 2), rng)[: rng.integers(2, 5)]
            window = range(max(first - 1, 0), min(first + length + 1, layers))
            before = home[window]
            change = sum(self.reassign(home, at, gpus, rng) for at in range(first, first + length))
            change += self.settle(home, window, gpus, run)
            usual += (abs(change) - usual) / min(kick + 1, 100)
            if change > heat * (1 - kick / kicks) * usual * rng.exponential():
                home[window] = before
            elif (above := above + change) <= 0:
                best, above = home.copy(), 0.0
        home[:] = best
        self.descend(home, run)

    def _related(self, home: IntArray, layer: int, rng: np.random.Generator) -> IntArray:
        """Return a random GPU, then the others, likely those first that it sends most to."""
        gpu = rng.integers(len(self.distance))
        sent = np.bincount(home[layer + 1], self.counts[layer][home[layer] == gpu].sum(axis=0))
        liking = (sent + 0.1 * sent.mean() + 1e-100) / rng.exponential(size=len(sent))
        liking[gpu] = np.inf
        return np.argsort(-liking)

    def annealed(self, sweeps: int, rng: np.random.Generator, run: Run) -> IntArray:
        """Return homes, heedless of caps and pins, that agree best with the `shares`."""
        soft = self.shares(sweeps, rng, run)
        return rounded(soft) if run.stopping() else np.array([dealt(-each) for each in soft])

    def shares(self, sweeps: int, rng: np.random.Generator, run: Run) -> FloatArray:
        """Return [L, n, G] by graduated assignment (Gold and Rangarajan, 1996).

        Experts belong to GPUs by shares that grow sharper; so a layer hears of distant ones before
        it is fixed, which descent from a random start does not achieve.
        """
        layers, width, gpus = len(self.counts) + 1, self.counts.shape[1], len(self.distance)
        counts: FloatArray = (self.counts / (self.counts.max() or 1)).astype("float32")
        distance: FloatArray = (self.distance / (self.distance.max() or 1)).astype("float32")
        soft: FloatArray = rng.dirichlet(np.ones(gpus), (layers, width)).astype("float32")
        order = range(layers)
        for sweep, sharpness in enumerate(np.geomspace(1.0, 4.0, sweeps).tolist()):
            if 0 < sweep < sweeps - 1 and run.stopping():  # The last one makes the shares sharp.
                continue
            for layer in order:
                prices = np.zeros_like(soft[0])
                if layer > 0:
                    prices += counts[layer - 1].T @ (soft[layer - 1] @ distance)
                # The first sweep passes one numbering of the GPUs down the whole chain.
                if layer < layers - 1 and (sweep or not layer):
                    prices += counts[layer] @ (soft[layer + 1] @ distance.T)
                soft[layer] = softened(prices, sharpness, rng, self.pins(layer))
            order = order[::-1]
        return soft


def rounded(shares: FloatArray) -> IntArray:
    """Return homes for shares [L, n, G] at once: the surest expert first, where there is room."""
    layers, width, gpus = shares.shape
    at, room = np.arange(layers), np.full((layers, gpus), width // gpus)
    home = np.empty((layers, width), dtype=np.int64)
    for expert in np.argsort(-shares.max(axis=2), axis=1).T:
        home[at, expert] = gpu = np.where(room > 0, shares[at, expert], -1).argmax(axis=1)
        room[at, gpu] -= 1
    return home


def dealt(prices: FloatArray, allowed: BoolArray | None = None) -> IntArray:
    """Return the cheapest `allowed` GPU of each expert at `prices` [n, G], as many on every GPU."""
    slots = len(prices) // prices.shape[1]
    prices = prices - prices.mean(axis=0)
    if allowed is not None:
        prices[~allowed] = np.inf
    return np.asarray(cheapest(prices.repeat(slots, axis=1)) // slots)


def softened(
    prices: FloatArray, sharpness: float, rng: np.random.Generator, allowed: BoolArray | None = None
) -> FloatArray:
    """Return shares [n, G] that favour low prices and fill all GPUs alike (Sinkhorn's scaling)."""
    prices = prices - prices.mean(axis=1, keepdims=True)
    prices -= prices.mean(axis=0)
    spread = (prices * prices).mean(axis=1, keepdims=True)
    prices *= sharpness / (np.sqrt(spread) + 1e-20)
    prices += 0.3 * rng.random(prices.shape, dtype=np.float32)
    if allowed is not None:
        prices[~allowed] = np.inf
    kernel = np.exp(np.maximum(prices.min(axis=1, keepdims=True) - prices, -25))
    columns = np.ones_like(kernel[0])
    for _ in range(6):
        columns = len(kernel) / len(columns) / ((1 / (kernel @ columns)) @ kernel)
    return np.asarray(kernel * columns / (kernel @ columns)[:, None])


def shrunk(counts: FloatArray) -> FloatArray:
    """Return transitions [E, E] with less sampling noise.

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
