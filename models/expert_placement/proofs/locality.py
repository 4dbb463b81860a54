"""Graph-partitioning bounds on token locality: b-matching duality, spectral and semidefinite.

A *part* is a GPU or a node. An upper bound on the tokens that stay in their part from one layer to
the next gives a lower bound on the traffic. A *window* of m consecutive layers is bounded at a
time; the spectral bound is that of Donath and Hoffman (1973), projected onto the balance
constraints.

Y is the 0/1 matrix of pairs of slots that are in the same part, and J the all-ones matrix. With P
parts of s slots in each layer (n = P s), the rows of Y have s ones in every layer, and Y - J / P is
m s times a projection of rank P - 1 that is orthogonal to the layers' indicator vectors.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.expert_placement.input.routing import pair_counts
from planner.models.expert_placement.proofs.certificate import Window
from planner.models.expert_placement.view import View

_EPS = math.ulp(1.0)
MAX_WINDOW_ORDER = 2048
"""Maximum number of slots in a window of more than two layers."""
MAX_MULTIPLIER = 1e60
"""Maximum magnitude of a certificate's duals and scale."""


@dataclass(frozen=True, slots=True)
class Level:
    """GPUs or nodes, as `parts` of at most `size` slots; leaving one costs at least `cost`."""

    parts: int
    size: int
    cost: float

    def padded(self, counts: FloatArray) -> FloatArray:
        """Return counts [..., E, E] with rows and columns of zeros for the spare slots."""
        spare = (0, self.parts * self.size - counts.shape[-1])
        return np.pad(counts, [(0, 0)] * (counts.ndim - 2) + [spare, spare]) if spare[1] else counts


def level_of(view: View, part: IntArray, cost: float) -> Level:
    """Return the level in which GPU g belongs to the part `part[g]`."""
    sizes = np.bincount(part)
    return Level(len(sizes), int(sizes.max()) * view.slots, float(cost))


def levels(view: View) -> tuple[Level, Level]:
    """Return the levels of GPUs and of nodes.

    For `affinity` their costs add up to no more than any distance. For `max_link` each is what a
    token costs if all are spread over the links between parts in the best proportion.
    """
    gpus = np.arange(view.gpus)
    links = [view.distance[part[:, None] != part] for part in (gpus, view.node)]
    if view.fields.objective == "max_link":
        near, far = (
            1 / (1 / costs).sum() if costs.size and costs.all() else 0.0 for costs in links
        )
    else:
        between_gpus, between_nodes = links
        near = between_gpus.min() if between_gpus.size else 0.0
        far = between_nodes.min() - near if between_nodes.size else 0.0
    return level_of(view, gpus, near), level_of(view, view.node, far)


def subgraph_bound(counts: FloatArray, size: int, duals: FloatArray) -> float:
    """Return an upper bound on <counts, Y> with `size` ones per row and column, by weak duality.

    The column sums are relaxed with the multipliers `duals`, so each row takes its best columns.
    """
    best = np.sort(counts - duals, axis=1)[:, -size:]
    error = 4 * _EPS * (np.abs(best).sum() + size * np.abs(duals).sum())
    return float(math.fsum(best.ravel()) + size * math.fsum(duals) + error)


def chain_matrix(counts: FloatArray) -> FloatArray:
    """Return the symmetric C [m n, m n] of counts [m - 1, n, n], so that <C, Y> tokens stay."""
    layers, width = len(counts) + 1, counts.shape[1]
    blocks = np.zeros((layers, width, layers, width))
    for layer, block in enumerate(counts):
        blocks[layer, :, layer + 1], blocks[layer + 1, :, layer] = block / 2, block.T / 2
    return blocks.reshape(layers * width, -1)


def deflated(matrix: FloatArray, width: int) -> FloatArray:
    """Return a matrix with centred blocks, and the layers' indicators as lowest eigenvectors."""
    layers = len(matrix) // width
    blocks = matrix.reshape(layers, width, layers, width)
    blocks = blocks - blocks.mean(axis=1, keepdims=True)
    blocks -= blocks.mean(axis=3, keepdims=True)
    blocks[np.arange(layers), :, np.arange(layers)] -= 2 * np.linalg.norm(blocks) / width
    return np.asarray(blocks.reshape(matrix.shape))


def eigenvalue_bound(matrix: FloatArray, level: Level) -> float:
    """Return an upper bound on <M, Y> off the diagonal, for a symmetric M with any diagonal.

    By Ky Fan's inequality <M, Y> <= sum(M) / P + m s (sum of the P - 1 largest eigenvalues of M on
    that complement). With M = C + N + Diag(u), N >= 0, this is the dual of the semidefinite
    relaxation, valid for any multipliers. The margin covers the backward error of the eigenvalues.
    """
    order = len(matrix)
    values = np.linalg.eigvalsh(deflated(matrix, level.parts * level.size))
    largest = values[order - level.parts + 1 :].sum()
    margin = 16 * order**2 * _EPS * np.linalg.norm(matrix)
    return float((matrix.sum() + order * largest) / level.parts - matrix.trace() + margin)


def window_bound(counts: FloatArray, level: Level, window: Window) -> float:
    """Return an upper bound on the tokens that stay, for a window's counts [m - 1, n, n]."""
    if window.prices is not None:
        return subgraph_bound(counts[0], level.size, window.prices)
    matrix = chain_matrix(counts)
    if window.multipliers is not None and len(window.multipliers) == len(matrix):
        matrix += np.diag(window.multipliers * window.scale)
    elif window.multipliers is not None:
        upper = np.zeros_like(matrix)
        upper[np.triu_indices(len(matrix))] = window.multipliers * window.scale
        above = np.maximum(np.triu(upper, 1), 0.0)
        matrix += above + above.T + np.diag(upper.diagonal())
    return eigenvalue_bound(matrix, level)


def are_valid_windows(view: View, level: Level, windows: Sequence[Window]) -> bool:
    """Return whether windows fit the layers and slots, and their numbers are of a usable size."""
    width = level.parts * level.size
    for window in windows:
        order, duals = window.layers * width, window.prices
        if (
            window.layers < 2
            or order > max(2 * width, MAX_WINDOW_ORDER)
            or window.scale > MAX_MULTIPLIER
        ):
            return False
        if duals is not None and (window.layers != 2 or len(duals) != width):
            return False
        if duals is not None and np.abs(duals).max() > MAX_MULTIPLIER:
            return False
        lengths = (order, order * (order + 1) // 2)
        if window.multipliers is not None and len(window.multipliers) not in lengths:
            return False
    return sum(window.layers - 1 for window in windows) < view.layers


def crossing_bound(view: View, level: Level, windows: Sequence[Window]) -> float:
    """Return a lower bound on the tokens that leave their part.

    It is valid with replicas only if there are no `windows`.
    """
    counts, first, leaving = view.profile.transitions, 0, 0.0
    zero_duals = Window(layers=2, prices=np.zeros(level.parts * level.size))
    rest = len(counts) - sum(window.layers - 1 for window in windows)
    for window in (*windows, *[zero_duals] * rest):
        block = level.padded(counts[first : first + window.layers - 1])
        bound = max(lower(float(block.sum()), 64) - window_bound(block, level, window), 0.0)
        leaving += math.ceil(bound) if (block == np.rint(block)).all() else bound
        first += window.layers - 1
    return leaving


def chain_bound(view: View, gpus: Sequence[Window], nodes: Sequence[Window]) -> float:
    """Return the bound on `affinity` or `max_link`."""
    terms = [
        level.cost * crossing_bound(view, level, windows) if level.cost else 0.0
        for level, windows in zip(levels(view), (gpus, nodes), strict=True)
    ]
    total = math.fsum(terms) if view.fields.objective == "affinity" else max(terms)
    return total if total.is_integer() else lower(total, view.layers + 64)


def fan_out_bound(view: View) -> float:
    """Return the bound on `fan_out`.

    A token with k experts, of which p pairs share a part, reaches at least k / s parts, at least
    k - p, and by Cauchy and Schwarz k^2 / (k + 2 p). The sum of p is bounded like tokens that stay.
    """
    total = 0.0
    for layer in range(view.layers):
        chosen = view.profile.records[:, layer]
        wanted = (chosen >= 0).sum(axis=1)
        co_occurrence, routed = pair_counts(chosen, chosen, view.experts), float(wanted.sum())
        np.fill_diagonal(co_occurrence, 0.0)
        for cost, part in view.fan_out_levels:
            level = level_of(view, part, cost)
            ordered_pairs = _colocated_pairs_bound(level.padded(co_occurrence), level)
            bound = max(routed - ordered_pairs / 2, routed**2 / (routed + ordered_pairs))
            total += cost * max(math.ceil(lower(bound, 8)), int((-(-wanted // level.size)).sum()))
    return total if total.is_integer() else lower(total, 4 * view.layers)


def _colocated_pairs_bound(co_occurrence: FloatArray, level: Level) -> float:
    """Return an upper bound on the ordered pairs of a token's experts that share a part."""
    if level.size == 1:
        return 0.0
    others = level.size - 1
    duals = np.zeros(len(co_occurrence))
    for _ in range(8):
        duals = (duals + np.sort(co_occurrence - duals, axis=1)[:, -others]) / 2
    return min(subgraph_bound(co_occurrence, others, duals), eigenvalue_bound(co_occurrence, level))
