"""Starts and rounds of the search for `affinity` and `max_link`, on a view without replicas."""

import functools
import itertools
import math
from collections.abc import Callable, Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.proofs.peaks import slot_weights
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.expert_placement.labels import Symmetry
from planner.solvers.expert_placement.traffic.chain import Chain, dealt
from planner.solvers.expert_placement.traffic.links import kicked, link_cost, relieved

SWEEPS = 60
FEW_SWEEPS = 6
"""Of the further starts of a small chain: long annealing leads to the same few local optima."""
KICKS = 4000
"""Of one round of the iterated local search, at most."""
RECOVERY = 80
"""Kicks for each GPU of each layer that a round needs to recover from the losses it accepts."""
AGREEING = 4
"""Independent rounds that must end at the best cost for the search to end before its time limit."""


def searched(view: View, chain: Chain, start: IntArray, factor: float, run: Run) -> IntArray:
    """Return the best of several annealed starts, improved; `start` keeps the caps and pins."""
    rng = run.rng("chain")
    best = _best_start(view, chain, start, factor, SWEEPS, rng, run)
    best = min(best, start, key=_cost(view, chain))
    # Kicks gain less than the bounds do, and can go on after them.
    return _kicked(view, chain, best, factor, rng, run.part(1 / 3))


def further_homes(view: View, chain: Chain, best: IntArray, run: Run) -> Iterator[IntArray]:
    """Yield the best homes after each further round, until independent rounds agree.

    A large chain gains from every round on the best homes. A small one soon stops gaining, so
    every second round starts anew.
    """
    rng = run.rng("further")
    cost = _cost(view, chain)
    least = cost(best)
    is_small = RECOVERY * view.layers * view.gpus <= 2 * KICKS
    sweeps = FEW_SWEEPS if is_small else SWEEPS
    agreeing = 0
    gains = True
    for turn in itertools.count():
        is_fresh = turn % 2 == 0 and (is_small or not gains)
        home = _best_start(view, chain, best, 0.5, sweeps, rng, run) if is_fresh else best.copy()
        home = _kicked(view, chain, home, 0.35 if is_small else 1.0, rng, run)
        found = cost(home)
        is_tie = math.isclose(found, least, rel_tol=1e-12)
        gains = found < least and not is_tie
        agreeing = 0 if gains else agreeing + (is_fresh and is_tie)
        if gains:
            best = home
            least = found
        yield best
        if agreeing == AGREEING:
            return


def _cost(view: View, chain: Chain) -> Callable[[IntArray], float]:
    is_summed = view.fields.objective == "affinity"
    return chain.cost if is_summed else functools.partial(link_cost, chain)


def _best_start(
    view: View,
    chain: Chain,
    start: IntArray,
    factor: float,
    sweeps: int,
    rng: np.random.Generator,
    run: Run,
) -> IntArray:
    """Return the best of some annealed homes; layers of `start` replace those above the cap."""
    size = view.layers * view.width
    found: list[IntArray] = []
    can_stage = 1 < view.nodes < view.gpus and not np.ptp(np.bincount(view.node))
    fewest = 2 if can_stage or chain.allowed is not None else 1
    for attempt in range(max(round(factor * min(8000 / size, size / 8)), fewest)):
        if found and run.stopping():
            break
        if attempt % 2:
            home = chain.annealed(sweeps, rng, run)
        elif can_stage:
            home = _staged(view, chain, sweeps, rng, run)
        else:
            home = replace(chain, allowed=None).annealed(sweeps, rng, run)
        if chain.allowed is not None:
            home = _pinned(view, chain, home)
        for layer, cap in enumerate(chain.caps or ()):
            prices = chain.prices(home, layer, np.arange(view.width), np.arange(view.gpus))
            kept = cap.enforced(home[layer], prices)
            home[layer] = start[layer] if kept is None else kept
        found.append(chain.descend(home, run))
    if view.fields.objective == "max_link":
        passes = max(round(factor * min(30_000 / size, 10)), 1)
        found = [relieved(chain, home, passes, run) for home in found]
    return min(found, key=_cost(view, chain))


def _kicked(
    view: View, chain: Chain, home: IntArray, factor: float, rng: np.random.Generator, run: Run
) -> IntArray:
    """Return homes of no higher cost after one round of the iterated local search."""
    size = view.layers * view.width
    if view.fields.objective == "max_link":
        return kicked(chain, home, int(factor * min(size**2 / 12, 200, 1e5 / size)), rng, run)
    kicks = int(factor * min(size**2 / 4, KICKS // 4 if chain.caps else KICKS))
    # Losses pay only where every GPU of every layer gets enough kicks to recover from them.
    chain.iterate(home, kicks, 0.5 * min(kicks / (RECOVERY * view.layers * view.gpus), 1), rng, run)
    return home


def _pinned(view: View, chain: Chain, home: IntArray) -> IntArray:
    """Return homes within the pins: GPUs are renumbered to suit them, then experts move."""
    assert chain.allowed is not None
    misplaced = np.zeros((view.gpus, view.gpus))
    tokens = slot_weights(view) + 1
    np.add.at(misplaced, home, ~chain.allowed * tokens[:, :, None])
    home = Symmetry.of(replace(view, allowed=None)).best(misplaced)[home]
    for layer, allowed in enumerate(chain.allowed):
        prices = chain.prices(home, layer, np.arange(view.width), np.arange(view.gpus))
        home[layer] = dealt(prices, allowed)
    return home


def _staged(view: View, chain: Chain, sweeps: int, rng: np.random.Generator, run: Run) -> IntArray:
    """Return homes from a placement on nodes, and then one on the GPUs of each node."""
    outer, gpus = Chain.uniform(chain.counts, view.nodes), view.gpus // view.nodes
    node = outer.descend(outer.annealed(sweeps, rng, run), run)
    home, layer = np.empty_like(node), np.arange(view.layers)[:, None]
    for each in range(view.nodes):
        own = np.nonzero(node == each)[1].reshape(view.layers, -1)
        counts = chain.counts[layer[:-1, None], own[:-1, :, None], own[1:, None]]
        home[layer, own] = each * gpus + Chain.uniform(counts, gpus).annealed(sweeps, rng, run)
    return home
