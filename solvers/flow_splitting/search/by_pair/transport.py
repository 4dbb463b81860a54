"""A transportation LP that moves traffic between two groups of spines until every leaf fits both.

`taken[pair]` is the traffic of a pair of leaves that the first group takes; the second group takes
the rest. The LP changes these amounts at a small cost, and its basic solutions split few pairs.

Every leaf is two *nodes*: a sender, numbered as the leaf, and a receiver, numbered after all
senders. Each group will be bisected again, so the LP tries to leave slack for those deeper levels.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run

CANDIDATES = (16, 96)
"""Sampled pairs per leaf in the first LPs; the last attempt uses all pairs."""
USABLE_SLACK = 0.5
"""Share of a leaf's slack that is free to use; the rest is reserved for deeper levels."""

_MOVE_COST = 1e-3
"""LP cost of moving a unit of traffic to the other group."""
_RESERVE_COST = 0.1
"""LP cost of using the reserved slack."""
_EXCESS_COST = 10.0
"""LP cost of exceeding a capacity."""

ROUNDING = 1e-12
"""Relative error of floating-point arithmetic that is ignored."""
_NO_EXCESS = 1e-9
"""Relative excess over a capacity that counts as solver noise."""
_SNAP_TOLERANCE = 1e-9
"""Relative distance of a move from its limit that counts as solver noise."""
_OPTIONS = {"primal_feasibility_tolerance": 1e-9, "dual_feasibility_tolerance": 1e-9}


@dataclass(frozen=True, eq=False)
class NodeLimits:
    """Limits on the traffic of each node that the first group takes.

    Beyond a hard limit, one of the groups is overloaded. The soft limits are narrower, and leave
    slack for the deeper levels of the bisection.
    """

    hard_min: FloatArray
    soft_min: FloatArray
    soft_max: FloatArray
    hard_max: FloatArray
    capacity: FloatArray
    """The capacity of both groups together."""


def node_limits(
    load: FloatArray, first: FloatArray, second: FloatArray, *, integral: bool
) -> NodeLimits:
    """Return the limits, given the total load of each node and its capacity in the two groups.

    With `integral`, traffic is divided in whole units, so the limits are rounded to integers.
    """
    capacity = first + second
    proportional = np.divide(load * first, capacity, out=np.zeros_like(load), where=capacity > 0)

    # The first group must take the load that exceeds the second group's capacity, and can take at
    # most its own capacity. If a node has more load than both can carry, both limits are the share
    # in proportion to capacity, which overloads the two groups by the same factor.
    beyond_second = np.maximum(load - second, 0.0)
    at_least = np.minimum(beyond_second, proportional)
    at_most = np.maximum(np.minimum(load, first), proportional)
    is_overloaded = load > capacity
    hard_min = np.where(is_overloaded, proportional, at_least)
    hard_max = np.where(is_overloaded, proportional, at_most)

    # The soft limits lie part of the way from the proportional share to the hard limits.
    soft_min = proportional + (hard_min - proportional) * USABLE_SLACK
    soft_max = proportional + (hard_max - proportional) * USABLE_SLACK

    if integral:
        # Hard limits are rounded inwards. At an overloaded node they are equal, and are rounded
        # outwards instead, since the minimum would otherwise exceed the maximum.
        hard_min = np.where(is_overloaded, np.floor(hard_min), np.ceil(hard_min))
        hard_max = np.where(is_overloaded, np.ceil(hard_max), np.floor(hard_max))
        soft_min = np.clip(np.floor(soft_min), hard_min, hard_max)
        soft_max = np.clip(np.ceil(soft_max), hard_min, hard_max)
    return NodeLimits(hard_min, soft_min, soft_max, hard_max, capacity)


def correct_imbalance(
    ends: IntArray, taken: FloatArray, opposite: FloatArray, limits: NodeLimits, run: Run
) -> FloatArray:
    """Move each pair some way from `taken` to `opposite`, to bring all nodes within their limits.

    `ends` has two rows: the sending and the receiving node of each pair.
    `taken[pair]` is at one end of the range that the first group may take, and `opposite[pair]` is
    the other end. The result is the new `taken`.
    """
    sender, receiver = ends
    nodes = len(limits.capacity)
    first_load = sum_by(sender, taken, nodes) + sum_by(receiver, taken, nodes)
    tolerance = ROUNDING * limits.capacity
    if (
        (first_load >= limits.soft_min - tolerance) & (first_load <= limits.soft_max + tolerance)
    ).all():
        return taken

    # A sample of the pairs gives a smaller LP. It is enlarged while a hard limit is still exceeded.
    max_move = opposite - taken
    movable = np.flatnonzero(max_move)
    for per_leaf in (*CANDIDATES, len(max_move)):
        sample = _sample_pairs(sender, movable, per_leaf)
        move, excess = _solve_transportation(
            ends[:, sample], max_move[sample], first_load, limits, run
        )
        if excess <= _NO_EXCESS or len(sample) == len(movable):
            break

    corrected = taken.copy()
    corrected[sample] += move
    return corrected


def _solve_transportation(
    ends: IntArray, max_move: FloatArray, load: FloatArray, limits: NodeLimits, run: Run
) -> tuple[FloatArray, float]:
    """Return how far to move each pair, from 0 to the signed `max_move`, and the excess left.

    Here `load[node]` is only the traffic that the first group takes before the moves.
    The LP has a variable x in [0, |max_move|] for each pair, and one row for each node:

        soft_min <= load + sum of sign(max_move) x over the node's pairs - above + below <= soft_max

    The violations `above` and `below` each consist of a cheap variable, which reaches up to the
    hard limit, and an expensive excess beyond it. All amounts are in units of the largest move, and
    so is the returned excess. It is infinite if the solver found no solution.
    """
    from scipy.sparse import csr_matrix, hstack, identity

    from planner.solvers.engines.highs import solve_lp

    pairs = len(max_move)
    nodes = len(load)
    reach = np.abs(max_move)
    unit = float(reach.max(initial=0.0)) or 1.0

    # incidence[node, pair] is the sign of the pair's move at its two nodes, and 0 elsewhere.
    incidence = csr_matrix(
        (np.tile(np.sign(max_move), 2), (ends.ravel(), np.tile(np.arange(pairs), 2))),
        shape=(nodes, pairs),
    )

    # The columns are the moves, then per node: reserve above, excess above, and the same below.
    eye = identity(nodes, format="csr")
    matrix = hstack([incidence, -eye, -eye, eye, eye], format="csr")

    reserve_above = limits.hard_max - limits.soft_max
    reserve_below = limits.soft_min - limits.hard_min
    unbounded = np.full(nodes, np.inf)
    upper = np.concatenate([reach, reserve_above, unbounded, reserve_below, unbounded]) / unit

    # A violation costs more at a node with less capacity. The weights are at most 1, so any excess
    # costs far more than any use of the reserve.
    weight = np.divide(unit, limits.capacity, out=np.ones(nodes), where=limits.capacity > 0)
    weight /= weight.max()
    reserve_cost = _RESERVE_COST * weight
    excess_cost = _EXCESS_COST + weight
    move_cost = np.full(pairs, _MOVE_COST)
    cost = np.concatenate([move_cost, reserve_cost, excess_cost, reserve_cost, excess_cost])

    outcome = solve_lp(
        cost,
        matrix,
        (limits.soft_min - load) / unit,
        (limits.soft_max - load) / unit,
        np.zeros(len(cost)),
        upper,
        run=run,
        method="simplex",
        crossover=False,
        options=_OPTIONS,
    )
    if outcome.values is None:
        return np.zeros(pairs), np.inf

    # Snap values near a limit to it, so that solver noise splits no pair.
    distance = outcome.values[:pairs] * unit
    distance[distance <= _SNAP_TOLERANCE * reach] = 0.0
    distance = np.where(distance >= reach * (1 - _SNAP_TOLERANCE), reach, distance)

    _, excess_above, _, excess_below = outcome.values[pairs:].reshape(4, nodes)
    return np.sign(max_move) * distance, float(excess_above.max() + excess_below.max())


def _sample_pairs(sender: IntArray, candidates: IntArray, per_leaf: int) -> IntArray:
    """Return a reproducible sample of on average `per_leaf` candidates for each sending leaf."""
    sample_size = per_leaf * len(np.unique(sender[candidates]))
    if len(candidates) <= sample_size:
        return candidates
    return np.random.default_rng(len(candidates)).choice(candidates, sample_size, replace=False)
