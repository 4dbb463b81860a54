"""Lowers the costliest link after each layer (MoETuner, arXiv 2502.06643) by swaps of experts."""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.contract import Run
from planner.solvers.expert_placement.pins import may_swap
from planner.solvers.expert_placement.traffic.chain import Chain


def link_cost(chain: Chain, home: IntArray) -> float:
    """Return the objective `max_link`."""
    layers = range(len(chain.counts))
    return sum(float((chain.traffic(home, layer) * chain.distance).max()) for layer in layers)


def relieved(chain: Chain, home: IntArray, sweeps: int, run: Run) -> IntArray:
    """Return homes of no higher cost, by descent on the 4-, 8-, ... 64-norm of the links."""
    best, home = home, home.copy()
    for squarings in range(2, 7):
        for _ in range(sweeps):
            gains = [
                _sweep(chain, home, at, squarings) for at in range(len(home)) if not run.stopping()
            ]
            if not any(gains):
                break
        best = min(best, home.copy(), key=lambda each: link_cost(chain, each))
    return best


def kicked(
    chain: Chain, home: IntArray, kicks: int, rng: np.random.Generator, run: Run
) -> IntArray:
    """Return homes of no higher cost: up to 3 GPUs are shuffled in up to 3 layers, and relieved."""
    least = link_cost(chain, home)
    for _ in range(kicks):
        if run.stopping():
            break
        trial, gpus = home.copy(), rng.permutation(len(chain.distance))[: rng.integers(2, 4)]
        middle = int(rng.integers(len(home)))
        before, after = rng.integers(2, size=2).tolist()
        for layer in range(len(home))[max(middle - before, 0) : middle + after + 1]:
            chain.reassign(trial, layer, gpus, rng)
        for squarings in (2, 3, 5):
            for layer in rng.permutation(
                range(len(home))[max(middle - 2, 0) : middle + 3]
            ).tolist():
                _sweep(chain, trial, layer, squarings)
        if (cost := link_cost(chain, trial)) <= least:
            home, least = trial, cost
    return home


def _sweep(chain: Chain, home: IntArray, layer: int, squarings: int) -> bool:
    """Give the GPUs of a layer with the costliest links their best swap; return if any gained."""
    member, here, sides = np.eye(len(chain.distance)), home[layer], []
    if layer > 0:
        sides.append((chain.counts[layer - 1].T @ member[home[layer - 1]], chain.distance.T))
    if layer < len(chain.counts):
        sides.append((chain.counts[layer] @ member[home[layer + 1]], chain.distance))
    has_gained, is_open = False, np.ones(len(member), dtype=bool)
    for _ in range(12):
        links = [member[here].T @ tokens * distance for tokens, distance in sides]
        worst = np.max([each.max(axis=1) / (each.max() or 1) for each in links], axis=0)
        gpu = int((worst + 2 * is_open).argmax())
        own = np.flatnonzero(here == gpu)
        change = np.zeros((len(own), len(here)))
        for (tokens, distance), now in zip(sides, links, strict=True):
            unit = now.max() or float(tokens.max() * distance.max()) or 1.0
            shift, before = (tokens - tokens[own, None]) / unit, _powers(now / unit, squarings)
            after = _powers(now[gpu] / unit + shift * distance[gpu], squarings)
            after += _powers(now[here] / unit - shift * distance[here], squarings)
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
        if (~is_open).sum() >= min(4, len(member)):
            break
    return has_gained


def _powers(links: FloatArray, squarings: int) -> FloatArray:
    links = np.clip(links, 1e-4, 1e4)
    for _ in range(squarings):
        links *= links
    return np.asarray(links.sum(axis=-1))
