"""Greedy descent on all layers of an expert placement at once, with one budget of moves.

The objective of a layer is a smooth bound on its expected peak load, log(sum of terms) / beta. Each
GPU has one positive *term*, and the busiest GPU has the largest. A *change* swaps two replicas or
gives a slot to another expert.

`descend` is the main search. In each round it finds, in every layer, the best change for the
busiest GPU (the *source*), and makes the changes that the budget allows. A GPU without a good
change is *settled*: it is skipped until a change involves it, as with don't-look bits.

`swap_in_teams` is a faster first phase, which makes many swaps per layer in each round.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray
from planner.solvers.rebalancing.neighbourhood import CHANGE, Neighbourhood
from planner.solvers.rebalancing.scoring import best_replacements, best_swaps, better

MIN_GAIN = 3e-3
"""Minimum gain of a change, relative to an average GPU's term of the bound."""
MIN_SHARE_OF_BEST_GAIN = 0.4
"""Under a limit on moves, a layer waits while its gain per move is below this share of the best."""
TEAM_SLOTS = 48
"""Slots of a team of GPUs. Larger teams find better swaps, but fewer in a round."""
MIN_TEAM_GAIN = 0.05
"""A team waits while its gain is below this share of the best gain in its layer."""
MIN_TEAM_SUCCESS = 0.2
"""A layer's teams stop when, in a moving average, no more than this share of them finds a swap."""
DEMOTION = 0.4
"""Factor on the priority of a GPU that finds no swap in its team."""
BLOCK_SIZE = 100_000
"""Number of candidates that are scored together, so that they stay in the processor's cache."""


class Effort(NamedTuple):
    """How much of the neighbourhood a descent searches."""

    patience: int = 32
    """A layer is finished when this many GPUs in succession have no good change."""
    partners: int = 640
    """Number of slots, on the least busy GPUs, with which a source may swap."""
    replaces: bool = True
    """Whether the replica counts may change."""
    sources: int = 1
    """Number of busiest GPUs among whose changes a round picks the best. More save moves."""


THOROUGH = Effort()
QUICK = Effort(patience=4)


def descend(
    state: Neighbourhood,
    effort: Effort = THOROUGH,
    max_moves: float | None = None,
    price: float = 0.0,
    should_stop: Callable[[], object] = lambda: None,
    trajectories: list[list[IntArray]] | None = None,
) -> IntArray:
    """Improve `state` until no layer has a good change, and return its placement [L, G, c].

    Parameters
    ----------
    state
        The placement and its constraints.
    effort
        How much of the neighbourhood to search.
    max_moves
        Limit on the moves in all layers together; `None` for no limit.
    price
        Tokens by which each move must lower the bound on its layer's peak.
    should_stop
        Called before each round. A true value ends the search.
    trajectories
        If given, one list per layer, to which the layer [G, c] is appended after each change.
    """
    layer_count, gpus, slots_per_gpu = state.slots.shape
    state.moves_left = np.inf if max_moves is None else max_moves
    sources_per_layer = min(effort.sources, gpus)
    partner_count = max(effort.partners // slots_per_gpu, 2)

    # Each layer has at most one pending change. A gain of zero means that it has none. A `CHANGE`
    # record holds its "gain", its "moves", and the two "slots" (as GPU * c + slot) that it fills.
    pending = np.zeros(layer_count, CHANGE)
    pending_gain = np.zeros(layer_count)
    failures = np.zeros(layer_count, int)  # GPUs in succession without a good change.
    is_settled = np.zeros((layer_count, gpus), bool)

    while True:
        is_active = failures < min(effort.patience, gpus)
        if not is_active.any() or should_stop():
            return state.slots

        # A layer searches again if it has no pending change that the budget still allows.
        pending_gain[pending["moves"] > state.moves_left] = 0
        searching = np.flatnonzero(is_active & (pending_gain == 0))

        # The sources, and their candidates, are listed layer by layer.
        source = _busiest_unsettled(state, searching, is_settled, sources_per_layer).ravel()
        source_layer = searching.repeat(sources_per_layer)
        partners = _partners(state, source_layer, source, partner_count)
        candidates = _best_changes(state, source_layer, source, partners, replaces=effort.replaces)
        gains = _gains(state, source_layer, candidates, price)
        is_settled[source_layer, source] = gains == 0

        # The best candidate of each layer becomes its pending change.
        best = _argmax_of_each_run(gains, sources_per_layer)
        pending[searching] = candidates[best]
        pending_gain[searching] = gains[best]
        has_failed = gains[best] == 0
        failures_if_failed = failures[searching] + sources_per_layer
        failures[searching] = np.where(has_failed, failures_if_failed, 0)

        due = _due_layers(pending, pending_gain, state.moves_left)
        if not len(due):
            continue
        pending_gain[due] = 0
        # A gain may be only an estimate, and `apply` undoes a change that falls far short of it.
        is_applied = state.apply(due, pending[due])
        changed = due[is_applied]
        state.moves_left -= pending["moves"][changed].sum()

        # Look again at the GPUs that changed. `rescale` raises beta in layers that have become much
        # better balanced, which alters all their terms, so these layers are searched again too.
        changed_gpus = pending["slots"][changed] // slots_per_gpu  # [changed layers, 2]
        is_settled[changed[:, None], changed_gpus] = False
        rescaled_layers = state.bound.rescale(changed)
        is_settled[rescaled_layers] = False
        if trajectories is not None:
            for layer in changed:
                trajectories[layer].append(state.slots[layer].copy())


def _busiest_unsettled(
    state: Neighbourhood, layers: IntArray, is_settled: BoolArray, count: int
) -> IntArray:
    """Return [n, count]: the busiest GPUs of the n `layers`, taking settled GPUs last."""
    # Terms are positive, so the key 1 sorts after every negated term.
    sort_key = np.where(is_settled[layers], 1, -state.bound.terms[layers])
    return np.asarray(sort_key.argsort(kind="stable")[:, :count])


def _argmax_of_each_run(values: FloatArray, length: int) -> IntArray:
    """Return the index of the maximum in each run of `length` consecutive values.

    For the values 3, 5, 9, 2 and a length of 2, the indices are 1 and 2.
    """
    index_in_run = values.reshape(-1, length).argmax(axis=1)
    return np.asarray(index_in_run + length * np.arange(len(index_in_run)))


def _due_layers(pending: np.ndarray, pending_gain: FloatArray, moves_left: float) -> IntArray:
    """Return the layers that make their pending change in this round.

    Without a limit on moves, all of them do. Otherwise the moves go to the highest gains.
    """
    layers = np.flatnonzero(pending_gain)
    if moves_left == np.inf or not len(layers):
        return layers

    layers = layers[np.argsort(-pending_gain[layers], kind="stable")]
    moves = pending["moves"][layers]
    is_near_best = pending_gain[layers] >= MIN_SHARE_OF_BEST_GAIN * pending_gain.max()
    is_affordable = moves.clip(0).cumsum() <= moves_left
    # A change that needs no moves takes nothing from the budget, so it never waits.
    return np.asarray(layers[(is_near_best & is_affordable) | (moves <= 0)])


def swap_in_teams(
    state: Neighbourhood, price: float = 0.0, should_stop: Callable[[], object] = lambda: None
) -> None:
    """Remove most of the imbalance cheaply, by swaps within disjoint teams of GPUs.

    In each round, each of a node's busiest GPUs forms a team with some of the least busy ones,
    and takes its best swap within that team. An expert's tokens must be divided evenly among its
    replicas, and the total moves must be unlimited. `price` and `should_stop` are as for `descend`.
    """
    layer_count, gpus, slots_per_gpu = state.slots.shape
    nodes = state.rules.nodes  # Equal ranges of GPUs; replicas are swapped only within one.
    gpus_per_node = gpus // nodes
    team_size = max(TEAM_SLOTS // slots_per_gpu, 2)
    teams_per_node = gpus_per_node // team_size
    if teams_per_node * nodes <= 1:
        return

    # The least busy GPUs join the teams round-robin. With two teams of three, the busiest GPU gets
    # the partners of rank 0 and 2 from the bottom, and the second busiest those of rank 1 and 3.
    partner_ranks = np.arange((team_size - 1) * teams_per_node).reshape(-1, teams_per_node).T
    first_gpu_of_node = np.arange(0, gpus, gpus_per_node)[:, None]

    active = np.arange(layer_count)
    priority = np.ones((layer_count, gpus))
    success_rate = np.ones(layer_count)
    while len(active) and not should_stop():
        # `ranking` [active layers, nodes, GPUs of a node] starts with the least busy GPU.
        urgency = (state.bound.terms * priority)[active].reshape(len(active), nodes, -1)
        ranking = urgency.argsort(kind="stable") + first_gpu_of_node
        busiest_first = ranking[..., ::-1]

        # The next three arrays have one row per team, ordered by layer and then by node.
        source = busiest_first[..., :teams_per_node].ravel()
        partners = ranking[..., partner_ranks].reshape(-1, team_size - 1)
        team_layer = active.repeat(nodes * teams_per_node)

        changes = _best_changes(state, team_layer, source, partners)
        gain = _gains(state, team_layer, changes, price).reshape(len(active), -1)
        is_good = (gain > MIN_TEAM_GAIN * gain.max(axis=1, keepdims=True)).ravel()
        if state.row_sums is not None:
            good = changes[is_good]
            is_good[is_good] = state.row_sums.admit_together(
                team_layer[is_good], good["slots"], good["experts"]
            )
        state.swap(team_layer[is_good], changes[is_good])
        state.bound.rescale(active)

        # A source without a swap gives way to other GPUs in the next rounds.
        priority[team_layer, source] *= np.where(gain.ravel() > 0, 1, DEMOTION)

        latest_success_rate = (gain > 0).mean(axis=1)
        success_rate[active] = (success_rate[active] + latest_success_rate) / 2
        active = active[success_rate[active] > MIN_TEAM_SUCCESS]


def _partners(state: Neighbourhood, layers: IntArray, source: IntArray, count: int) -> IntArray:
    """Return [n, m]: the least busy other GPUs in the node of each source, at most `count`."""
    gpus_per_node = state.slots.shape[1] // state.rules.nodes
    first_in_node = source[:, None] // gpus_per_node * gpus_per_node
    other_positions = (source[:, None] + np.arange(1, gpus_per_node)) % gpus_per_node
    others: IntArray = first_in_node + other_positions
    if count >= gpus_per_node - 1:
        return others

    order = state.bound.terms[layers[:, None], others].argsort(kind="stable")
    return np.take_along_axis(others, order[:, :count], axis=1)


def _best_changes(
    state: Neighbourhood,
    layers: IntArray,
    source: IntArray,
    partners: IntArray,
    *,
    replaces: bool = False,
) -> np.ndarray:
    """Return each source's best `CHANGE` [n]: a swap, or with `replaces` also a replacement."""
    _, gpus, slots_per_gpu = state.slots.shape
    experts = state.rules.allowed.shape[2]  # That mask is [layer, GPU, expert].
    has_redundant_slots = gpus * slots_per_gpu > experts
    candidates_per_source = (partners.shape[1] + 1) * slots_per_gpu**2
    sources_per_block = BLOCK_SIZE // candidates_per_source + 1

    changes = np.zeros(len(layers), CHANGE)
    for first in range(0, len(layers), sources_per_block):
        block = slice(first, first + sources_per_block)
        if partners.size:
            changes[block] = best_swaps(state, layers[block], source[block], partners[block])
        if replaces and has_redundant_slots:
            replacements = best_replacements(state, layers[block], source[block])
            changes[block] = better(changes[block], replacements)
    return changes


def _gains(state: Neighbourhood, layers: IntArray, changes: np.ndarray, price: float) -> FloatArray:
    """Return the tokens that `changes` [n] gain per move, or zero if they are not worth making."""
    # A change's `gain` is the fall in the sum of the terms, per move. The bound is the logarithm of
    # that sum over beta, so it falls by about the relative gain over beta.
    relative_gain = changes["gain"] / state.bound.terms.sum(axis=1)[layers]
    tokens = relative_gain / state.bound.beta[layers]

    gpus = state.slots.shape[1]
    is_significant = relative_gain > MIN_GAIN / gpus
    pays_for_moves = tokens > np.where(changes["moves"] > 0, price, 0.0)
    gains: FloatArray = np.where(is_significant & pays_for_moves, tokens, 0.0)
    return gains
