"""Block-coordinate descent, iterated local search and graduated assignment for `affinity`.

Each of L layers has n experts, equally many on each of G GPUs. A solution `gpu_of` [L, n] gives the
GPU of each expert. The objective is a quadratic assignment along the chain of layers:

    sum over l, i, j of counts[l, i, j] x distance[gpu_of[l, i], gpu_of[l + 1, j]]

With its two neighbours fixed, the best placement of one layer is a linear assignment. `LayerChain`
builds on that: `anneal` constructs a solution, `descend` takes it to a local optimum, and
`iterated_local_search` escapes from local optima by random *kicks*.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.symmetry import Symmetry
from planner.solvers.expert_placement.search.traffic.assignments import (
    balanced_assignment,
    round_greedily,
    soft_assignment,
)
from planner.solvers.expert_placement.search.traffic.load_cap import ROUNDING_ERROR, LoadCap

MAX_KICK_LAYERS = 6
"""Maximum number of consecutive layers that a kick shuffles."""
MAX_KICK_GPUS = 4
"""Maximum number of GPUs that a kick shuffles."""
AVERAGED_KICKS = 100
"""Length of the moving average of the change in cost, which sets the scale of the temperature."""
BASE_TRAFFIC = 0.1
"""Share of the mean traffic that is added to each GPU's, so that a kick can choose any GPU."""
FINAL_SHARPNESS = 4.0
"""Inverse temperature of the last sweep of graduated assignment; the first has 1."""


@dataclass(frozen=True, eq=False)
class LayerChain:
    """The data of the affinity problem. Methods that improve a solution change it in place."""

    counts: FloatArray
    """[L - 1, n, n] tokens from each expert to each expert of the next layer."""
    distance: FloatArray
    """[G, G] cost of sending a token from one GPU to another."""
    symmetry: Symmetry
    """The permutations of GPUs that do not change the cost if all layers undergo them."""
    caps: list[LoadCap] | None = None
    """For each layer, the limit on the GPUs' loads; `None` without a limit."""
    allowed: BoolArray | None = None
    """[L, n, G] pins: whether an expert may be on a GPU; `None` without pins."""

    @classmethod
    def uniform(cls, counts: FloatArray, gpus: int) -> "LayerChain":
        """Return the chain in which every change of GPU costs 1."""
        return cls(counts, 1 - np.eye(gpus), Symmetry([np.arange(gpus)]))

    def traffic(self, gpu_of: IntArray, layer: int) -> FloatArray:
        """Return the tokens [G, G] from each GPU in a layer to each GPU in the next."""
        one_hot = np.eye(len(self.distance))
        sent = one_hot[gpu_of[layer]].T @ self.counts[layer]
        next_one_hot = one_hot[gpu_of[layer + 1]]
        return np.asarray(sent @ next_one_hot)

    def cost(self, gpu_of: IntArray) -> float:
        """Return the objective."""
        layers = range(len(self.counts))
        return sum(float((self.traffic(gpu_of, layer) * self.distance).sum()) for layer in layers)

    def expert_costs(
        self, gpu_of: IntArray, layer: int, experts: IntArray, gpus: IntArray
    ) -> FloatArray:
        """Return the costs [experts, gpus] of a layer's experts, with the adjacent layers fixed."""
        costs = np.zeros((len(experts), len(gpus)))

        # Each product is tokens [experts, n] @ distances [n, gpus], over the n experts of the layer
        # before or after.
        if layer > 0:
            costs += self.counts[layer - 1].T[experts] @ self.distance[:, gpus][gpu_of[layer - 1]]
        if layer < len(self.counts):
            costs += self.counts[layer][experts] @ self.distance.T[:, gpus][gpu_of[layer + 1]]
        return costs

    def reassign(
        self, gpu_of: IntArray, layer: int, gpus: IntArray, rng: np.random.Generator | None = None
    ) -> float:
        """Redistribute the experts that a layer has on some `gpus`; return the change in cost.

        The new assignment is random if `rng` is given, and otherwise minimises the cost. It
        satisfies the pins and the load cap.
        """
        # `old` and `new` give each expert's GPU as a position in `gpus`.
        experts, old = np.nonzero(gpu_of[layer, :, None] == gpus)
        index = np.arange(len(experts))
        costs = self.expert_costs(gpu_of, layer, experts, gpus)
        allowed = None if self.allowed is None else self.allowed[layer][np.ix_(experts, gpus)]

        if rng is None:
            # This is the cheapest assignment that gives each GPU equally many experts.
            new = balanced_assignment(costs, allowed)
        elif allowed is None or allowed.all():
            new = rng.permutation(old)
        else:
            # Random costs give a random assignment that obeys the pins.
            new = balanced_assignment(rng.random(costs.shape), allowed)

        # The assignment ignores the load cap, so it is repaired by swaps; `None` means failure.
        if self.caps is not None and (new != old).any():
            cap = self.caps[layer].restricted_to(experts, gpus)
            repaired = cap.repair(new, costs)
            new = old if repaired is None else repaired
            if rng is None:
                # The repair can cost more than the assignment gained, so `old` competes with it.
                # Both are first improved by swaps that keep within the cap.
                from_old = cap.descend(old, costs)
                from_new = cap.descend(new, costs)
                is_new_better = costs[index, from_new].sum() < costs[index, from_old].sum()
                new = from_new if is_new_better else from_old

        gpu_of[layer, experts] = gpus[new]
        old_cost = costs[index, old].sum()
        change = costs[index, new].sum() - old_cost
        return float(change) if abs(change) > ROUNDING_ERROR * abs(old_cost) else 0.0

    def reassign_until_stable(
        self, gpu_of: IntArray, layers: range, gpus: IntArray, run: Run
    ) -> float:
        """Sweep up and down some `layers` with `reassign`; return the total change in cost.

        A layer is visited again only if one of its neighbours has changed.
        """
        pending = set(layers)
        total_change = 0.0
        while pending and not run.stopping():
            for layer in layers:
                if layer not in pending:
                    continue
                pending.remove(layer)
                change = self.reassign(gpu_of, layer, gpus)
                if change != 0:
                    total_change += change
                    pending.update(near for near in (layer - 1, layer + 1) if near in layers)
            layers = layers[::-1]
        return total_change

    def align(self, gpu_of: IntArray) -> bool:
        """Renumber the GPUs beyond each boundary between layers; return whether the cost fell.

        If all layers after a boundary undergo the same permutation from `symmetry`, the costs among
        them stay the same. Only the cost across that boundary changes, and it is minimised.
        """
        has_gained = False
        for layer in range(len(self.counts)):
            # `costs[g, h]` results if the experts on GPU g in the next layer go to GPU h, so the
            # trace is the cost of the present numbering.
            costs = self.traffic(gpu_of, layer).T @ self.distance
            labels = self.symmetry.best_labels(costs)  # [G]: the best new number of each GPU.
            old_cost = costs.trace()
            if costs[:, labels].trace() < old_cost - ROUNDING_ERROR * abs(old_cost):
                gpu_of[layer + 1 :] = labels[gpu_of[layer + 1 :]]
                has_gained = True
        return has_gained

    def descend(self, gpu_of: IntArray, run: Run) -> IntArray:
        """Reassign and align the layers until neither lowers the cost; return `gpu_of`."""
        all_gpus = np.arange(len(self.distance))
        while not run.stopping():
            self.reassign_until_stable(gpu_of, range(len(gpu_of)), all_gpus, run)
            if not self.align(gpu_of):
                break
        return gpu_of

    def iterated_local_search(
        self, gpu_of: IntArray, kicks: int, heat: float, rng: np.random.Generator, run: Run
    ) -> None:
        """Improve `gpu_of` by an iterated local search with simulated-annealing acceptance.

        A kick shuffles the experts of a few GPUs in consecutive layers, and descends. The
        temperature falls linearly to zero from `heat` times the mean size of a change in cost.
        """
        layers = len(gpu_of)
        best = gpu_of.copy()
        cost_above_best = 0.0
        mean_change = 0.0

        for kick in range(kicks):
            if run.stopping():
                break

            length = int(rng.integers(1, min(MAX_KICK_LAYERS, layers) + 1))
            first = int(rng.integers(layers - length + 1))
            # GPUs are related by their traffic to the next layer, which the last layer lacks.
            related_gpus = self._related_gpus(gpu_of, min(first, layers - 2), rng)
            gpus = related_gpus[: rng.integers(2, MAX_KICK_GPUS + 1)]

            # The descent also covers one layer on each side of the shuffled ones.
            shuffled = range(first, first + length)
            window = range(max(first - 1, 0), min(first + length + 1, layers))
            before = gpu_of[window]  # Indexing by a range makes a copy.
            change = sum(self.reassign(gpu_of, layer, gpus, rng) for layer in shuffled)
            change += self.reassign_until_stable(gpu_of, window, gpus, run)

            mean_change += (abs(change) - mean_change) / min(kick + 1, AVERAGED_KICKS)
            temperature = heat * (1 - kick / kicks) * mean_change
            # Metropolis rule: keep a rise in cost with probability exp(-change / temperature).
            if change > temperature * rng.exponential():
                gpu_of[window] = before
                continue

            cost_above_best += change
            if cost_above_best <= 0:
                best = gpu_of.copy()
                cost_above_best = 0.0

        gpu_of[:] = best
        self.descend(gpu_of, run)

    def _related_gpus(self, gpu_of: IntArray, layer: int, rng: np.random.Generator) -> IntArray:
        """Return a random GPU, then the others in random order, weighted by its traffic to them."""
        gpu = rng.integers(len(self.distance))
        sent_to_experts = self.counts[layer][gpu_of[layer] == gpu].sum(axis=0)
        sent_to_gpus = np.bincount(gpu_of[layer + 1], weights=sent_to_experts)
        # The last term keeps the weights positive if the GPU sends nothing at all.
        weights = sent_to_gpus + BASE_TRAFFIC * sent_to_gpus.mean() + 1e-100

        # Sorting by weight over an exponential variate is weighted sampling without replacement.
        priority = weights / rng.exponential(size=len(weights))
        priority[gpu] = np.inf
        return np.argsort(-priority)

    def anneal(self, sweeps: int, rng: np.random.Generator, run: Run) -> IntArray:
        """Return a new solution, by rounding `graduated_assignment`. It may break caps and pins."""
        soft = self.graduated_assignment(sweeps, rng, run)
        if run.stopping():
            return round_greedily(soft)
        return np.array([balanced_assignment(-probabilities) for probabilities in soft])

    def graduated_assignment(self, sweeps: int, rng: np.random.Generator, run: Run) -> FloatArray:
        """Return each expert's probability [L, n, G] for each GPU (Gold and Rangarajan, 1996).

        Each sweep sets the probabilities of one layer after another from its expected costs. They
        sharpen gradually, so distant layers influence a layer before it is fixed. Descent from a
        random start does not achieve that.
        """
        layers = len(self.counts) + 1
        experts = self.counts.shape[1]
        gpus = len(self.distance)
        counts: FloatArray = (self.counts / (self.counts.max() or 1)).astype("float32")
        distance: FloatArray = (self.distance / (self.distance.max() or 1)).astype("float32")
        soft: FloatArray = rng.dirichlet(np.ones(gpus), (layers, experts)).astype("float32")

        order = range(layers)
        for sweep, sharpness in enumerate(np.geomspace(1.0, FINAL_SHARPNESS, sweeps).tolist()):
            # Even a stopped run makes the first sweep, and the last, which sharpens the result.
            if 0 < sweep < sweeps - 1 and run.stopping():
                continue

            for layer in order:
                costs = np.zeros_like(soft[0])
                if layer > 0:
                    costs += counts[layer - 1].T @ (soft[layer - 1] @ distance)
                # In the first sweep the later layers are still random. Ignoring them passes one
                # numbering of the GPUs from layer 0 down the whole chain.
                looks_ahead = sweep > 0 or layer == 0
                if looks_ahead and layer < layers - 1:
                    costs += counts[layer] @ (soft[layer + 1] @ distance.T)

                pins = None if self.allowed is None else self.allowed[layer]
                soft[layer] = soft_assignment(costs, sharpness, rng, pins)
            order = order[::-1]
        return soft
