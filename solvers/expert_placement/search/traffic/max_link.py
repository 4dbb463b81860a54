"""Swap descent on p-norms of the link costs, for `max_link` (MoETuner, arXiv 2502.06643).

The objective sums, over consecutive layers, the highest cost (tokens x distance) between two GPUs.
Few swaps change a maximum, so the search minimises the p-norm instead, with p = 2^`squarings`.
`gpu_of` [layers, experts] gives the GPU of each expert.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.pins import may_swap
from planner.solvers.expert_placement.search.traffic.chain import LayerChain

SWEEP_ATTEMPTS = 12
"""Maximum number of swaps that a sweep attempts in one layer."""
MAX_FAILED_GPUS = 4
"""Number of GPUs without an improving swap after which a sweep ends."""


def link_cost(chain: LayerChain, gpu_of: IntArray) -> float:
    """Return the objective `max_link`."""
    layers = range(len(chain.counts))
    return sum(float((chain.traffic(gpu_of, layer) * chain.distance).max()) for layer in layers)


def norm_descent(chain: LayerChain, gpu_of: IntArray, sweeps: int, run: Run) -> IntArray:
    """Return an assignment of no higher cost, by descent on the 4-, 8-, ... 64-norm."""
    best, gpu_of = gpu_of, gpu_of.copy()
    for squarings in range(2, 7):
        for _ in range(sweeps):
            gains = [
                _sweep(chain, gpu_of, layer, squarings)
                for layer in range(len(gpu_of))
                if not run.stopping()
            ]
            if not any(gains):
                break
        best = min(best, gpu_of.copy(), key=lambda candidate: link_cost(chain, candidate))
    return best


def iterate_norm_descent(
    chain: LayerChain, gpu_of: IntArray, kicks: int, rng: np.random.Generator, run: Run
) -> IntArray:
    """Run an iterated local search: shuffle up to 3 GPUs in up to 3 layers, then descend."""
    best_cost = link_cost(chain, gpu_of)
    for _ in range(kicks):
        if run.stopping():
            break
        trial, gpus = gpu_of.copy(), rng.permutation(len(chain.distance))[: rng.integers(2, 4)]
        middle = int(rng.integers(len(gpu_of)))
        before, after = rng.integers(2, size=2).tolist()
        for layer in range(len(gpu_of))[max(middle - before, 0) : middle + after + 1]:
            chain.reassign(trial, layer, gpus, rng)
        for squarings in (2, 3, 5):
            for layer in rng.permutation(
                range(len(gpu_of))[max(middle - 2, 0) : middle + 3]
            ).tolist():
                _sweep(chain, trial, layer, squarings)
        if (cost := link_cost(chain, trial)) <= best_cost:
            gpu_of, best_cost = trial, cost
    return gpu_of


def _sweep(chain: LayerChain, gpu_of: IntArray, layer: int, squarings: int) -> bool:
    """Apply the best swaps of the GPUs with the costliest links; return whether any improved."""
    member, here, sides = np.eye(len(chain.distance)), gpu_of[layer], []
    if layer > 0:
        sides.append((chain.counts[layer - 1].T @ member[gpu_of[layer - 1]], chain.distance.T))
    if layer < len(chain.counts):
        sides.append((chain.counts[layer] @ member[gpu_of[layer + 1]], chain.distance))
    has_gained, is_open = False, np.ones(len(member), dtype=bool)
    for _ in range(SWEEP_ATTEMPTS):
        links = [member[here].T @ tokens * distance for tokens, distance in sides]
        worst = np.max([side.max(axis=1) / (side.max() or 1) for side in links], axis=0)
        # `worst` is at most 1, so GPUs that have not failed yet come first.
        gpu = int((worst + 2 * is_open).argmax())
        own = np.flatnonzero(here == gpu)
        change = np.zeros((len(own), len(here)))
        for (tokens, distance), current in zip(sides, links, strict=True):
            unit = current.max() or float(tokens.max() * distance.max()) or 1.0
            shift, before = (tokens - tokens[own, None]) / unit, _powers(current / unit, squarings)
            after = _powers(current[gpu] / unit + shift * distance[gpu], squarings)
            after += _powers(current[here] / unit - shift * distance[here], squarings)
            after += np.maximum(before.sum() - before[gpu] - before[here], 0)
            change += unit * (after**0.5**squarings - before.sum() ** 0.5**squarings + 1e-9)
        change[:, own] = 0
        if chain.caps is not None:
            change[~chain.caps[layer].allows(here)[own]] = 0
        if chain.allowed is not None:
            change[~may_swap(chain.allowed[layer], here)[own]] = 0
        one, other = np.unravel_index(change.argmin(), change.shape)
        if change[one, other] < 0:
            here[own[one]], here[other], has_gained = here[other], gpu, True
        else:
            is_open[gpu] = False
        if (~is_open).sum() >= min(MAX_FAILED_GPUS, len(member)):
            break
    return has_gained


def _powers(links: FloatArray, squarings: int) -> FloatArray:
    """Return the sum of p-th powers over the last axis, clipped to stay within range."""
    links = np.clip(links, 1e-4, 1e4)
    for _ in range(squarings):
        links *= links
    return np.asarray(links.sum(axis=-1))
