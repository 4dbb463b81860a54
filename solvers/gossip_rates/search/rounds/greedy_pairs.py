"""Greedy matchings for one-peer SGD, which keep the models of workers with unequal data close.

Row i of a state (n, n) holds what worker i has accumulated of each worker's constant gradient.
Matchings that are chosen for pure averaging, without these gradients, can slow training down.
"""

import math

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.laplacian.matrices import components, edge_forms
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.matchings.peeling import greedy_matching

MAX_NODES = 2_000
"""The state is a dense matrix."""
PERSISTENCE = 0.99
"""Share of the disagreement that outlasts a gradient step."""
SLOT_QUANTILES = (0.1, 0.25, 0.5, 0.75, 0.9, 1.0)
"""Quantiles of the exchange times that are tried as the length of a slot."""


def refuses(view: NetworkView) -> str | None:
    """Return why the slots may not depart from a plan, or `None`."""
    if view.objective in (*SYNCHRONOUS, "edge_selection"):
        return f"a plan for `{view.objective}` fixes the weight of every edge"
    if view.nodes > MAX_NODES:
        return f"there are more than {MAX_NODES:,} workers"
    limits = {
        "`budget.total`, which is 1 without another budget": view.total is not None,
        "`budget.clock`": view.clock is not None,
        "a `min_rate`": view.min_rate.any(),
        "a `max_rate`": (view.usable & (view.max_rate < 1 / view.duration)).any(),
        "a concurrency below 1": view.concurrency is not None and view.concurrency.min() < 1,
    }
    return next((f"greedy pairs could violate {name}" for name in limits if limits[name]), None)


def greedy_slots(view: NetworkView, edges: IntArray, count: int) -> list[list[int]]:
    """Return slots of `edges` that each remove the most disagreement per second."""
    limits = np.unique(np.quantile(view.duration[edges], SLOT_QUANTILES, method="lower"))
    allowed = np.isin(np.arange(view.edges), edges) & (view.duration <= limits[:, None])
    identity, slots = np.eye(view.nodes), []
    state, gram = np.zeros_like(identity), np.zeros_like(identity)
    for _ in range(2 * count):
        # Updating the Gram matrix, state @ state.T, takes n^2 operations instead of n^3.
        gram = PERSISTENCE**2 * gram + PERSISTENCE * (state + state.T) + identity
        state = PERSISTENCE * state + identity
        gain = edge_forms(gram, view.ends).round(6)  # Rounding errors must not break ties.
        choices = [greedy_matching(view, gain * mask) for mask in allowed]
        speeds = [gain[slot].sum() / view.duration[slot].max() for slot in choices]
        slots.append(choices[int(np.argmax(speeds))].tolist())
        _average(view.ends[slots[-1]], state, gram, gram.T)
    return slots[count:]  # The first half is a warm-up.


def disagreement(view: NetworkView, slots: list[list[int]]) -> float:
    """Return a cycle's steady root-mean-square disagreement, in seconds of gradient steps."""
    slots = [slot for slot in slots if slot]
    if components(view.nodes, view.ends[np.concatenate(slots)]).any():
        return math.inf
    gradients = np.eye(view.nodes) - 1 / view.nodes
    mixing, added = gradients.copy(), np.zeros_like(gradients)
    for slot in slots:
        added += gradients
        _average(view.ends[slot], added, mixing)
    state, squares = np.linalg.solve(np.eye(view.nodes) - mixing, added), 0.0
    for slot in slots:
        state += gradients
        _average(view.ends[slot], state)
        squares += float(np.vdot(state, state))
    slot_time = float(np.mean([view.duration[slot].max() for slot in slots]))
    return slot_time * math.sqrt(squares / len(slots) / view.nodes)


def _average(pairs: IntArray, *matrices: np.ndarray) -> None:
    """Average the rows of disjoint pairs (k, 2), in place."""
    i, j = pairs.T
    for matrix in matrices:
        matrix[i] = matrix[j] = (matrix[i] + matrix[j]) / 2
