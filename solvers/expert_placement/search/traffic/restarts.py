"""Multi-start iterated local search for `affinity` and `max_link`, without replicas.

Starts come from graduated assignment (annealing) and descent. A round then applies random kicks to
the best one. `gpu_of` [layers, experts] gives the GPU of each expert, and `effort` scales the
numbers of starts and kicks.
"""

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
from planner.solvers.expert_placement.common.symmetry import Symmetry
from planner.solvers.expert_placement.search.traffic.chain import LayerChain, balanced_assignment
from planner.solvers.expert_placement.search.traffic.max_link import (
    iterate_norm_descent,
    link_cost,
    norm_descent,
)

SWEEPS = 60
"""Annealing sweeps of a start."""
FEW_SWEEPS = 6
"""Sweeps for restarts of a small chain, where long annealing finds the same few local optima."""
KICKS = 4000
"""Maximum number of kicks in one round of the iterated local search."""
RECOVERY = 80
"""Kicks per GPU and layer that a round needs to recover from accepting worse solutions."""
AGREEING = 4
"""Independent rounds that must end at the best cost for the search to end before its time limit."""
START_WORK = 8000
"""Limit on starts times slots of all layers, at `effort` 1."""
NORM_DESCENT_WORK = 30_000
"""Limit on sweeps times slots of all layers in the descent for `max_link`, at `effort` 1."""


def multi_start_search(
    view: View, chain: LayerChain, start: IntArray, effort: float, run: Run
) -> IntArray:
    """Return the best of several annealed starts, improved; `start` keeps the caps and pins."""
    rng = run.rng("chain")
    best = _best_start(view, chain, start, effort, SWEEPS, rng, run)
    best = min(best, start, key=_objective(view, chain))
    # Kicks gain less than the bounds do, and can go on after them.
    return _run_round(view, chain, best, effort, rng, run.part(1 / 3))


def further_rounds(view: View, chain: LayerChain, best: IntArray, run: Run) -> Iterator[IntArray]:
    """Yield the incumbent after each further round, until independent rounds agree on its cost.

    A large chain gains from every round on the incumbent. A small one soon stalls, so every second
    round is a restart.
    """
    rng = run.rng("further")
    cost = _objective(view, chain)
    best_cost = cost(best)
    is_small = RECOVERY * view.layers * view.gpus <= 2 * KICKS
    sweeps = FEW_SWEEPS if is_small else SWEEPS
    agreeing = 0
    has_improved = True
    for iteration in itertools.count():
        is_restart = iteration % 2 == 0 and (is_small or not has_improved)
        gpu_of = (
            _best_start(view, chain, best, 0.5, sweeps, rng, run) if is_restart else best.copy()
        )
        gpu_of = _run_round(view, chain, gpu_of, 0.35 if is_small else 1.0, rng, run)
        new_cost = cost(gpu_of)
        is_tie = math.isclose(new_cost, best_cost, rel_tol=1e-12)
        has_improved = new_cost < best_cost and not is_tie
        if has_improved:
            best = gpu_of
            best_cost = new_cost
            agreeing = 0
        elif is_restart and is_tie:
            agreeing += 1
        yield best
        if agreeing == AGREEING:
            return


def _objective(view: View, chain: LayerChain) -> Callable[[IntArray], float]:
    is_summed = view.fields.objective == "affinity"
    return chain.cost if is_summed else functools.partial(link_cost, chain)


def _best_start(
    view: View,
    chain: LayerChain,
    start: IntArray,
    effort: float,
    sweeps: int,
    rng: np.random.Generator,
    run: Run,
) -> IntArray:
    """Return the best annealed start; `start` replaces layers that cannot meet the load cap."""
    size = view.layers * view.width
    candidates: list[IntArray] = []
    is_hierarchical = 1 < view.nodes < view.gpus and not np.ptp(np.bincount(view.node))
    min_starts = 2 if is_hierarchical or chain.allowed is not None else 1
    for attempt in range(max(round(effort * min(START_WORK / size, size / 8)), min_starts)):
        if candidates and run.stopping():
            break
        if attempt % 2:
            gpu_of = chain.annealed(sweeps, rng, run)
        elif is_hierarchical:
            gpu_of = _hierarchical_start(view, chain, sweeps, rng, run)
        else:
            gpu_of = replace(chain, allowed=None).annealed(sweeps, rng, run)
        if chain.allowed is not None:
            gpu_of = _repair_pins(view, chain, gpu_of)
        for layer, cap in enumerate(chain.caps or ()):
            costs = chain.expert_costs(gpu_of, layer, np.arange(view.width), np.arange(view.gpus))
            feasible = cap.repair(gpu_of[layer], costs)
            gpu_of[layer] = start[layer] if feasible is None else feasible
        candidates.append(chain.descend(gpu_of, run))
    if view.fields.objective == "max_link":
        passes = max(round(effort * min(NORM_DESCENT_WORK / size, 10)), 1)
        candidates = [norm_descent(chain, gpu_of, passes, run) for gpu_of in candidates]
    return min(candidates, key=_objective(view, chain))


def _run_round(
    view: View,
    chain: LayerChain,
    gpu_of: IntArray,
    effort: float,
    rng: np.random.Generator,
    run: Run,
) -> IntArray:
    """Return an assignment of no higher cost after one round of the iterated local search."""
    size = view.layers * view.width
    if view.fields.objective == "max_link":
        return iterate_norm_descent(
            chain, gpu_of, int(effort * min(size**2 / 12, 200, 1e5 / size)), rng, run
        )
    kicks = int(effort * min(size**2 / 4, KICKS // 4 if chain.caps else KICKS))
    # Losses pay only where every GPU of every layer gets enough kicks to recover from them.
    chain.iterate(
        gpu_of, kicks, 0.5 * min(kicks / (RECOVERY * view.layers * view.gpus), 1), rng, run
    )
    return gpu_of


def _repair_pins(view: View, chain: LayerChain, gpu_of: IntArray) -> IntArray:
    """Return an assignment within the pins: relabel the GPUs to suit them, then move experts."""
    assert chain.allowed is not None
    misplaced = np.zeros((view.gpus, view.gpus))
    tokens = slot_weights(view) + 1
    np.add.at(misplaced, gpu_of, ~chain.allowed * tokens[:, :, None])
    gpu_of = Symmetry.of(replace(view, allowed=None)).best(misplaced)[gpu_of]
    for layer, allowed in enumerate(chain.allowed):
        costs = chain.expert_costs(gpu_of, layer, np.arange(view.width), np.arange(view.gpus))
        gpu_of[layer] = balanced_assignment(costs, allowed)
    return gpu_of


def _hierarchical_start(
    view: View, chain: LayerChain, sweeps: int, rng: np.random.Generator, run: Run
) -> IntArray:
    """Return a hierarchical start: assign experts to nodes, then to the GPUs of each node."""
    outer, gpus = LayerChain.uniform(chain.counts, view.nodes), view.gpus // view.nodes
    node = outer.descend(outer.annealed(sweeps, rng, run), run)
    gpu_of, layer = np.empty_like(node), np.arange(view.layers)[:, None]
    for index in range(view.nodes):
        members = np.nonzero(node == index)[1].reshape(view.layers, -1)
        counts = chain.counts[layer[:-1, None], members[:-1, :, None], members[1:, None]]
        gpu_of[layer, members] = index * gpus + LayerChain.uniform(counts, gpus).annealed(
            sweeps, rng, run
        )
    return gpu_of
