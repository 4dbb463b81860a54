"""Multi-start iterated local search for `affinity` and `max_link`, without replicas.

Both objectives count the tokens that go from an expert on one GPU to an expert of the next layer on
another: `affinity` in total, and `max_link` for the costliest pair of GPUs. A `LayerChain` has the
token `counts`, the load `caps` of each layer, and the *pins* `allowed` [layers, experts, GPUs]; the
last two are `None` if there are none. A solution `gpu_of` [layers, experts] gives the GPU of each
expert. Idle dummy experts fill any empty slots, so a layer has `view.slots_per_layer` of both.

A *start* is a new solution, constructed by graduated assignment (annealing) and taken to a local
optimum by descent. A *round* is one iterated local search: it repeatedly perturbs a solution by a
random *kick*, and descends again. `multi_start_search` runs one round on the best of several
starts, and `further_rounds` continues if time is left.
"""

import functools
import itertools
import math
from collections.abc import Callable, Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.proofs.peaks.layers import slot_weights
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.symmetry import Symmetry
from planner.solvers.expert_placement.search.traffic.assignments import balanced_assignment
from planner.solvers.expert_placement.search.traffic.chain import LayerChain
from planner.solvers.expert_placement.search.traffic.max_link import (
    iterate_norm_descent,
    link_cost,
    norm_descent,
)

# Starts. A model's *size* is the number of slots in all its layers. The numbers of starts and kicks
# depend on it, and are multiplied by a factor `effort`.
SWEEPS = 60
"""Annealing sweeps of a start."""
START_WORK = 8000
"""Limit on starts times size."""
SLOTS_PER_START = 8
"""A model gets at most one start for this many slots, since a tiny one needs only a few."""

# Rounds. A *restart* is a further round on a new start instead of the best solution.
FEW_SWEEPS = 6
"""Sweeps for restarts of a small model, where long annealing finds the same few local optima."""
RESTART_EFFORT = 0.5
"""The `effort` for the starts of a restart."""
SMALL_ROUND_EFFORT = 0.35
"""The `effort` for the further rounds of a small model."""
FIRST_ROUND_TIME_SHARE = 1 / 3
"""Share of the time left for the first round. The rest is better spent on lower bounds."""
AGREEING_RESTARTS = 4
"""Restarts that must end at the best cost for the search to end before its time limit."""

# A round for `affinity`.
KICKS = 4000
"""Maximum number of kicks."""
KICKS_UNDER_CAP = 1000
"""Maximum number of kicks under a load cap."""
SLOT_PAIRS_PER_KICK = 4
"""A model gets at most size^2 / this many kicks."""
MAX_HEAT = 0.5
"""Highest initial temperature, relative to the mean change in cost of a kick."""
RECOVERY_KICKS = 80
"""Kicks per GPU and layer that a round needs to recover from accepting worse solutions."""

# The search for `max_link`.
LINK_KICKS = 200
"""Maximum number of kicks in a round."""
LINK_KICK_WORK = 1e5
"""Limit on those kicks times size."""
SLOT_PAIRS_PER_LINK_KICK = 12
"""A round has at most size^2 / this many kicks."""
NORM_DESCENT_SWEEPS = 10
"""Maximum number of sweeps for each norm in the descent on p-norms."""
NORM_DESCENT_WORK = 30_000
"""Limit on those sweeps times size."""


def multi_start_search(
    view: View, chain: LayerChain, feasible: IntArray, effort: float, run: Run
) -> IntArray:
    """Return the best of several starts after one round.

    `feasible` is a solution within the load caps and pins, and the result is no worse.
    """
    rng = run.rng("chain")
    start = _best_start(view, chain, feasible, effort, SWEEPS, rng, run)
    initial = min(start, feasible, key=_objective(view, chain))
    return _run_round(view, chain, initial, effort, rng, run.part(FIRST_ROUND_TIME_SHARE))


def further_rounds(view: View, chain: LayerChain, best: IntArray, run: Run) -> Iterator[IntArray]:
    """Yield the best solution after each further round, until enough restarts agree on its cost.

    A small model soon stalls, so every second round is a restart. A large one usually gains from
    each round on the best solution, and restarts only after a round without a gain.
    """
    rng = run.rng("further")
    cost_of = _objective(view, chain)

    is_small = _is_small(view)
    sweeps = FEW_SWEEPS if is_small else SWEEPS
    round_effort = SMALL_ROUND_EFFORT if is_small else 1.0

    best_cost = cost_of(best)
    agreeing_restarts = 0
    has_improved = True
    for round_number in itertools.count():
        is_restart = round_number % 2 == 0 and (is_small or not has_improved)
        if is_restart:
            initial = _best_start(view, chain, best, RESTART_EFFORT, sweeps, rng, run)
        else:
            initial = best.copy()
        result = _run_round(view, chain, initial, round_effort, rng, run)

        cost = cost_of(result)
        is_tie = math.isclose(cost, best_cost, rel_tol=1e-12)
        has_improved = cost < best_cost and not is_tie
        if has_improved:
            best = result
            best_cost = cost
            agreeing_restarts = 0
        elif is_restart and is_tie:
            agreeing_restarts += 1

        yield best
        if agreeing_restarts == AGREEING_RESTARTS:
            return


def _size(view: View) -> int:
    """Return the number of slots in all layers."""
    return view.layers * view.slots_per_layer


def _kicks_to_recover(view: View) -> int:
    """Return the kicks that a round needs to recover from accepting worse solutions."""
    return RECOVERY_KICKS * view.layers * view.gpus


def _is_small(view: View) -> bool:
    """Return whether a model is so small that `KICKS` is at least half of what recovery needs."""
    return _kicks_to_recover(view) / 2 <= KICKS


def _objective(view: View, chain: LayerChain) -> Callable[[IntArray], float]:
    """Return the function that computes the instance's objective of a solution."""
    if view.fields.objective == "affinity":
        return chain.cost
    return functools.partial(link_cost, chain)


def _best_start(
    view: View,
    chain: LayerChain,
    feasible: IntArray,
    effort: float,
    sweeps: int,
    rng: np.random.Generator,
    run: Run,
) -> IntArray:
    """Return the best of several starts, each annealed for `sweeps`, repaired and descended.

    A layer that cannot be repaired for the load cap is taken from the solution `feasible`.
    """
    size = _size(view)
    has_equal_nodes = np.ptp(np.bincount(view.node_of_gpu)) == 0
    is_hierarchical = 1 < view.nodes < view.gpus and has_equal_nodes

    # Two kinds of start take turns below. If they differ, each gets at least one attempt.
    has_two_kinds = is_hierarchical or chain.allowed is not None
    attempts = round(effort * min(START_WORK / size, size / SLOTS_PER_START))
    attempts = max(attempts, 2 if has_two_kinds else 1)

    starts: list[IntArray] = []
    for attempt in range(attempts):
        if starts and run.stopping():
            break

        # The first kind ignores the pins, and assigns the experts to nodes first where it can. The
        # second kind anneals the problem as it is.
        is_first_kind = attempt % 2 == 0
        if is_first_kind and is_hierarchical:
            gpu_of = _hierarchical_start(view, chain, sweeps, rng, run)
        elif is_first_kind:
            gpu_of = replace(chain, allowed=None).anneal(sweeps, rng, run)
        else:
            gpu_of = chain.anneal(sweeps, rng, run)

        if chain.allowed is not None:
            gpu_of = _repair_pins(view, chain, gpu_of)
        if chain.caps is not None:
            _repair_caps(view, chain, gpu_of, feasible)
        starts.append(chain.descend(gpu_of, run))

    # So far the starts minimise the total traffic. For `max_link`, continue with a descent on
    # p-norms of the links' costs, which approach the cost of the costliest link as p rises.
    if view.fields.objective == "max_link":
        norm_sweeps = max(round(effort * min(NORM_DESCENT_WORK / size, NORM_DESCENT_SWEEPS)), 1)
        starts = [norm_descent(chain, start, norm_sweeps, run) for start in starts]
    return min(starts, key=_objective(view, chain))


def _run_round(
    view: View,
    chain: LayerChain,
    gpu_of: IntArray,
    effort: float,
    rng: np.random.Generator,
    run: Run,
) -> IntArray:
    """Return a solution of no higher cost after one round. `gpu_of` may be overwritten."""
    size = _size(view)
    if view.fields.objective == "max_link":
        full_kicks = min(size**2 / SLOT_PAIRS_PER_LINK_KICK, LINK_KICKS, LINK_KICK_WORK / size)
        return iterate_norm_descent(chain, gpu_of, int(effort * full_kicks), rng, run)

    max_kicks = KICKS_UNDER_CAP if chain.caps else KICKS
    kicks = int(effort * min(size**2 / SLOT_PAIRS_PER_KICK, max_kicks))
    # Accepting losses pays only if there are enough kicks to recover, so a short round is colder.
    heat = MAX_HEAT * min(kicks / _kicks_to_recover(view), 1)
    chain.iterated_local_search(gpu_of, kicks, heat, rng, run)
    return gpu_of


def _repair_pins(view: View, chain: LayerChain, gpu_of: IntArray) -> IntArray:
    """Return a solution within the pins: relabel the GPUs to suit them, then move experts."""
    assert chain.allowed is not None

    # `misplaced[g, h]` sums the loads of the experts on GPU g that may not be on GPU h. One token
    # is added to each load, so that idle experts count too.
    loads = slot_weights(view) + 1  # [layers, experts]
    misplaced = np.zeros((view.gpus, view.gpus))
    forbidden_load = np.where(chain.allowed, 0.0, loads[:, :, None])
    np.add.at(misplaced, gpu_of, forbidden_load)

    # Only GPUs that are alike apart from their pins exchange labels, so the cost stays the same.
    labels = Symmetry.of(replace(view, pin_mask=None)).best_labels(misplaced)
    gpu_of = labels[gpu_of]

    # Then give each layer in turn its cheapest assignment within the pins. `costs` is the traffic
    # cost by [expert, GPU], with the adjacent layers fixed.
    for layer, allowed in enumerate(chain.allowed):
        costs = chain.expert_costs(
            gpu_of, layer, np.arange(view.slots_per_layer), np.arange(view.gpus)
        )
        gpu_of[layer] = balanced_assignment(costs, allowed)
    return gpu_of


def _repair_caps(view: View, chain: LayerChain, gpu_of: IntArray, feasible: IntArray) -> None:
    """Bring each layer of `gpu_of` within its load cap, or else copy it from `feasible`."""
    assert chain.caps is not None
    for layer, cap in enumerate(chain.caps):
        costs = chain.expert_costs(
            gpu_of, layer, np.arange(view.slots_per_layer), np.arange(view.gpus)
        )
        repaired = cap.repair(gpu_of[layer], costs)
        gpu_of[layer] = feasible[layer] if repaired is None else repaired


def _hierarchical_start(
    view: View, chain: LayerChain, sweeps: int, rng: np.random.Generator, run: Run
) -> IntArray:
    """Return a solution that assigns the experts to equal nodes, and then to each node's GPUs."""
    # Each node first stands for one GPU. A `uniform` chain has equal distances between its GPUs.
    node_chain = LayerChain.uniform(chain.counts, view.nodes)
    node_of = node_chain.descend(node_chain.anneal(sweeps, rng, run), run)

    gpus_per_node = view.gpus // view.nodes
    layer = np.arange(view.layers)[:, None]
    gpu_of = np.empty_like(node_of)
    for node in range(view.nodes):
        _, flat_experts = np.nonzero(node_of == node)
        experts = flat_experts.reshape(view.layers, -1)  # The node's experts in each layer.
        counts = _counts_among(chain, experts)

        gpu_in_node = LayerChain.uniform(counts, gpus_per_node).anneal(sweeps, rng, run)
        gpu_of[layer, experts] = node * gpus_per_node + gpu_in_node
    return gpu_of


def _counts_among(chain: LayerChain, experts: IntArray) -> FloatArray:
    """Return the tokens [layers - 1, m, m] between some `experts` [layers, m] of adjacent layers.

    Entry [l, i, j] is `chain.counts[l, experts[l, i], experts[l + 1, j]]`.
    """
    layer = np.arange(len(experts) - 1)[:, None, None]
    senders = experts[:-1, :, None]
    receivers = experts[1:, None, :]
    return chain.counts[layer, senders, receivers]
