"""Greedy descent on all layers of an expert placement at once, with one budget of moves.

A round finds the best change for the busiest GPU of every layer. A GPU without one is *settled*
(its don't-look bit is set) until a change involves it.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import FloatArray, IntArray
from planner.solvers.rebalancing.neighbourhood import CHANGE, Neighbourhood, better

MIN_GAIN = 3e-3
"""Minimum gain of a change, relative to an average GPU's term of the bound."""
BATCH = 0.4
"""Under a limit on moves, a layer waits while its gain per move is below this share of the best."""
TEAM_SLOTS = 48
"""Slots of a team. Larger teams find better swaps, but fewer in a round."""
TEAM_GAIN = 0.05
"""A team waits while its gain is below this share of the best in its layer."""
TEAM_SUCCESS = 0.2
"""Teams stop when, in a moving average, a smaller share of them finds a swap."""
DEMOTION = 0.4
"""Factor on the priority of a GPU that finds no swap in its team."""
BLOCK = 100_000
"""Candidates that are scored together, so that they stay in the processor's cache."""


class Effort(NamedTuple):
    """How much of the neighbourhood a descent searches."""

    patience: int = 32
    """A layer is finished when this many GPUs in succession have no good change."""
    partners: int = 640
    """Slots with which a GPU may swap."""
    replaces: bool = True
    """Whether the replica counts may change."""
    sources: int = 1
    """Busiest GPUs among whose changes a round picks the best; more of them save moves."""


THOROUGH, QUICK = Effort(), Effort(patience=4)


def swap_in_teams(
    state: Neighbourhood, price: float = 0.0, should_stop: Callable[[], object] = lambda: None
) -> None:
    """Remove most of the imbalance cheaply, if shares are even and the moves in all are unlimited.

    A round deals each node's GPUs into teams, and the busiest of each team swaps within it.
    """
    (count, gpus, per_gpu), nodes = state.slots.shape, state.rules.nodes
    size = max(TEAM_SLOTS // per_gpu, 2)
    teams, active = gpus // nodes // size, np.arange(count)
    priority, success = np.ones((count, gpus)), np.ones(count)
    while teams * nodes > 1 and len(active) and not should_stop():
        order = (
            (state.bound.terms * priority)[active]
            .reshape(len(active), nodes, -1)
            .argsort(kind="stable")
        )
        order += np.arange(0, gpus, gpus // nodes)[:, None]
        layers, source = active.repeat(nodes * teams), order[..., : -teams - 1 : -1].ravel()
        others = order[..., np.arange((size - 1) * teams).reshape(-1, teams).T]
        changes = _best_changes(state, layers, source, others.reshape(-1, size - 1))
        gain = _gains(state, layers, changes, price).reshape(len(active), -1)
        is_good = gain > TEAM_GAIN * gain.max(axis=1, keepdims=True)
        state.swap(layers[is_good.ravel()], changes[is_good.ravel()])
        state.bound.rescale(active)
        priority[layers, source] *= np.where(gain.ravel() > 0, 1, DEMOTION)
        success[active] = (success[active] + (gain > 0).mean(axis=1)) / 2
        active = active[success[active] > TEAM_SUCCESS]


def descend(
    state: Neighbourhood,
    effort: Effort = THOROUGH,
    max_moves: float | None = None,
    price: float = 0.0,
    should_stop: Callable[[], object] = lambda: None,
    paths: list[list[IntArray]] | None = None,
) -> IntArray:
    """Return the improved placement [L, G, c]; append each layer's intermediate ones to `paths`.

    At most `max_moves` moves are made in total, and each must gain more than `price` tokens.
    """
    bound, (count, gpus, per_gpu) = state.bound, state.slots.shape
    state.moves_left = np.inf if max_moves is None else max_moves
    changes, gain = np.zeros(count, CHANGE), np.zeros(count)
    failures, is_settled = np.zeros(count, int), np.zeros((count, gpus), bool)
    sources = min(effort.sources, gpus)
    while (is_active := failures < min(effort.patience, gpus)).any() and not should_stop():
        gain[changes["moves"] > state.moves_left] = 0
        layers = np.flatnonzero(is_active & (gain == 0))
        busy = np.where(is_settled[layers], 1, -bound.terms[layers]).argsort(kind="stable")
        rows, source = layers.repeat(sources), busy[:, :sources].ravel()
        others = _partners(state, rows, source, max(effort.partners // per_gpu, 2))
        found = _best_changes(state, rows, source, others, replaces=effort.replaces)
        gains = _gains(state, rows, found, price)
        best = gains.reshape(-1, sources).argmax(axis=1) + sources * np.arange(len(layers))
        changes[layers], gain[layers] = found[best], gains[best]
        is_settled[rows, source] = gains == 0
        failures[layers] = (failures[layers] + sources) * (gain[layers] == 0)

        layers = np.flatnonzero(gain)
        if state.moves_left < np.inf and len(layers):
            layers = layers[np.argsort(-gain[layers], kind="stable")]
            moves = changes["moves"][layers]
            is_due = gain[layers] >= BATCH * gain.max()
            layers = layers[(is_due & (moves.clip(0).cumsum() <= state.moves_left)) | (moves <= 0)]
        if len(layers):
            gain[layers] = 0
            layers = layers[state.apply(layers, changes[layers])]
            state.moves_left -= changes["moves"][layers].sum()
            is_settled[layers[:, None], changes["slots"][layers] // per_gpu] = False
            is_settled[bound.rescale(layers)] = False
            if paths is not None:
                for layer in layers:
                    paths[layer].append(state.slots[layer].copy())
    return state.slots


def _partners(state: Neighbourhood, layers: IntArray, source: IntArray, count: int) -> IntArray:
    """Return [n, m]: at most `count` other GPUs of each source's node, the least busy ones."""
    size, source = state.slots.shape[1] // state.rules.nodes, source[:, None]
    others: IntArray = source // size * size + (source + np.arange(1, size)) % size
    if count >= size - 1:
        return others
    order = state.bound.terms[layers[:, None], others].argsort(kind="stable")
    return np.take_along_axis(others, order[:, :count], axis=1)


def _best_changes(
    state: Neighbourhood,
    layers: IntArray,
    source: IntArray,
    others: IntArray,
    *,
    replaces: bool = False,
) -> np.ndarray:
    changes = np.zeros(len(layers), CHANGE)
    size = BLOCK // ((others.shape[1] + 1) * state.slots.shape[2] ** 2) + 1
    for first in range(0, len(layers), size):
        block = slice(first, first + size)
        if others.size:
            changes[block] = state.swaps(layers[block], source[block], others[block])
        if replaces and state.slots[0].size > state.rules.allowed.shape[2]:
            changes[block] = better(
                changes[block], state.replacements(layers[block], source[block])
            )
    return changes


def _gains(state: Neighbourhood, layers: IntArray, changes: np.ndarray, price: float) -> FloatArray:
    """Return the tokens that `changes` [n] gain per move, or zero if they are not worth making."""
    relative = changes["gain"] / state.bound.terms.sum(axis=1)[layers]
    tokens = relative / state.bound.beta[layers]
    is_good = (relative > MIN_GAIN / state.slots.shape[1]) & (
        tokens > price * (changes["moves"] > 0)
    )
    return np.where(is_good, tokens, 0.0)
