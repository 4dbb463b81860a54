"""Graph-partitioning lower bounds on the tokens that travel between GPUs or nodes.

A placement partitions the n expert slots of each layer into P *parts* (GPUs or nodes) of s slots. A
token *stays* if its experts in two consecutive layers are in the same part. An upper bound on the
tokens that stay gives a lower bound on the traffic.

Take a *window* of m consecutive layers. Let Y [m n, m n] be the unknown 0/1 matrix of the pairs of
slots that are in the same part, and C the symmetric matrix of the tokens between slots. The tokens
that stay are <C, Y>, the sum of the entrywise product. `subgraph_bound` bounds it by a b-matching
problem, and `eigenvalue_bound` by the spectrum of C (Donath and Hoffman 1973).

`chain_bound` and `fan_out_bound` turn these into bounds on an objective. To allow for rounding,
`lower(x, k)` rounds x down by the error of k floating-point operations.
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
"""Maximum magnitude of a certificate's duals and scale, which keeps the norms from overflowing."""
_DUAL_ITERATIONS = 8
"""Updates of the duals in the bound on `fan_out`. A tuning value: any duals give a valid bound."""
_SUM_OPERATIONS = 64
"""The floating-point operations that are allowed for in rounding a sum down."""


@dataclass(frozen=True, slots=True)
class Level:
    """A level of the hardware, GPUs or nodes, seen as a partition of each layer's slots."""

    parts: int
    """The number of GPUs or nodes, P."""
    size: int
    """Slots of the largest part in one layer, s."""
    cost: float
    """Lower bound on the cost of a token that leaves its part."""

    def padded(self, counts: FloatArray) -> FloatArray:
        """Extend token counts between experts [..., E, E] to all slots [..., n, n] with zeros."""
        spare_slots = self.parts * self.size - counts.shape[-1]
        if not spare_slots:
            return counts

        leading_axes = [(0, 0)] * (counts.ndim - 2)
        return np.pad(counts, [*leading_axes, (0, spare_slots), (0, spare_slots)])


def level_of(view: View, part_of_gpu: IntArray, cost: float) -> Level:
    """Return the level whose parts are the GPUs with equal entries of `part_of_gpu`."""
    gpus_per_part = np.bincount(part_of_gpu)
    return Level(
        parts=len(gpus_per_part), size=int(gpus_per_part.max()) * view.slots, cost=float(cost)
    )


def levels(view: View) -> tuple[Level, Level]:
    """Return the level of GPUs and the level of nodes, with their costs under the objective.

    The objective `affinity` is the total cost of the tokens that change GPU between layers.
    `max_link` counts only the cost on the worst link after each layer.
    """
    gpus = np.arange(view.gpus)
    between_gpus = view.distance[gpus[:, None] != gpus]
    between_nodes = view.distance[view.node[:, None] != view.node]

    if view.fields.objective == "max_link":
        gpu_cost = _parallel_link_cost(between_gpus)
        node_cost = _parallel_link_cost(between_nodes)
    else:
        # A token that changes node also changes GPU, so the node level has only the extra cost.
        gpu_cost = between_gpus.min() if between_gpus.size else 0.0
        node_cost = between_nodes.min() - gpu_cost if between_nodes.size else 0.0
    return level_of(view, gpus, gpu_cost), level_of(view, view.node, node_cost)


def _parallel_link_cost(link_costs: FloatArray) -> float:
    """Return the worst link's cost per token, if tokens are spread optimally over the links.

    If no link's total cost exceeds z, a link of cost d per token carries at most z / d tokens. So
    z is at least the number of all tokens divided by the sum of 1 / d.
    """
    if not link_costs.size or not link_costs.all():
        return 0.0
    return float(1 / (1 / link_costs).sum())


def subgraph_bound(counts: FloatArray, size: int, duals: FloatArray) -> float:
    """Return an upper bound on <counts, Y> for a 0/1 matrix Y with `size` ones per row and column.

    This is the Lagrangian dual of a b-matching problem. The column sums are relaxed with the
    multipliers `duals` [n], so each row of `counts` [n, n] takes its `size` best columns. By weak
    duality, any multipliers give a valid bound.
    """
    best_entries = np.sort(counts - duals, axis=1)[:, -size:]
    rounding_error = 4 * _EPS * (np.abs(best_entries).sum() + size * np.abs(duals).sum())
    return float(math.fsum(best_entries.ravel()) + size * math.fsum(duals) + rounding_error)


def chain_matrix(counts: FloatArray) -> FloatArray:
    """Return C [m n, m n] for the tokens `counts` [m - 1, n, n] between consecutive layers."""
    layers = len(counts) + 1
    width = counts.shape[1]

    # Half of the tokens stand on each side of the diagonal, so that C is symmetric.
    blocks = np.zeros((layers, width, layers, width))
    for layer, block in enumerate(counts):
        blocks[layer, :, layer + 1] = block / 2
        blocks[layer + 1, :, layer] = block.T / 2
    return blocks.reshape(layers * width, -1)


def deflated(matrix: FloatArray, width: int) -> FloatArray:
    """Project a matrix onto the vectors that sum to zero over the `width` slots of each layer.

    The directions that are projected out, the layers' indicator vectors, get an eigenvalue below
    all others, so that they never count among the largest.
    """
    layers = len(matrix) // width
    blocks = matrix.reshape(layers, width, layers, width)

    # The projection centres the columns and the rows of every block.
    blocks = blocks - blocks.mean(axis=1, keepdims=True)
    blocks -= blocks.mean(axis=3, keepdims=True)

    # No eigenvalue is below minus the norm. Subtracting x / width from every entry of the diagonal
    # blocks moves that of the indicators from 0 to -x, and x is twice the norm.
    blocks[np.arange(layers), :, np.arange(layers)] -= 2 * np.linalg.norm(blocks) / width
    return np.asarray(blocks.reshape(matrix.shape))


def eigenvalue_bound(matrix: FloatArray, level: Level) -> float:
    """Return an upper bound on the off-diagonal terms of <M, Y>, for a symmetric `matrix` M.

    1. Each part has m s slots in the window, so Y / (m s) is the projection onto the indicator
       vectors of the P parts.
    2. Removing the direction of the all-ones vector leaves a projection Q of rank P - 1. With J the
       all-ones matrix, Y = J / P + m s Q, and so <M, Y> = sum(M) / P + m s <M, Q>.
    3. Every part has equally many slots of each layer, so Q is orthogonal to the layers' indicator
       vectors. Deflating M therefore leaves <M, Q> unchanged.
    4. By Ky Fan's inequality, <M, Q> is at most the sum of the deflated matrix's P - 1 largest
       eigenvalues.
    5. The diagonal of Y is 1, so subtracting the trace of M leaves the off-diagonal terms.

    For example, take one layer of four slots in two parts, with M = 1 for the pairs (0, 1) and
    (2, 3) in both orders. The largest eigenvalue is 1, and the bound 4 / 2 + 2 x 1 = 4 is exact.
    """
    order = len(matrix)  # m n, so that m s = order / P
    eigenvalues = np.linalg.eigvalsh(deflated(matrix, level.parts * level.size))
    rank = level.parts - 1
    largest_sum = eigenvalues[order - rank :].sum()

    # The margin covers the backward error of the eigenvalues.
    margin = 16 * order**2 * _EPS * np.linalg.norm(matrix)
    return float((matrix.sum() + order * largest_sum) / level.parts - matrix.trace() + margin)


def window_bound(counts: FloatArray, level: Level, window: Window) -> float:
    """Return an upper bound on the tokens that stay, of a window's `counts` [m - 1, n, n]."""
    # The certificate's `window` selects the bound: its `prices` are duals of the subgraph bound.
    if window.prices is not None:
        return subgraph_bound(counts[0], level.size, window.prices)

    matrix = chain_matrix(counts)
    if window.multipliers is not None:
        matrix += _multiplier_matrix(window.multipliers * window.scale, len(matrix))
    return eigenvalue_bound(matrix, level)


def _multiplier_matrix(multipliers: np.ndarray, order: int) -> FloatArray:
    """Return a symmetric matrix that may be added to C, and may tighten the eigenvalue bound.

    `multipliers` is its diagonal alone, or its whole upper triangle by rows. The bound stays valid:

    - The diagonal can be anything, since only the off-diagonal terms of <C, Y> are bounded.
    - The other entries are clipped at 0. Since Y >= 0, they can then only raise <C, Y>.
    """
    if len(multipliers) == order:
        return np.diag(multipliers)

    triangle = np.zeros((order, order))
    triangle[np.triu_indices(order)] = multipliers
    above_diagonal = np.maximum(np.triu(triangle, 1), 0.0)
    return np.asarray(above_diagonal + above_diagonal.T + np.diag(triangle.diagonal()))


def are_valid_windows(view: View, level: Level, windows: Sequence[Window]) -> bool:
    """Return whether windows fit the layers and slots, and their numbers are of a usable size."""
    width = level.parts * level.size
    for window in windows:
        order = window.layers * width
        if window.layers < 2 or order > max(2 * width, MAX_WINDOW_ORDER):
            return False
        if window.scale > MAX_MULTIPLIER:
            return False

        duals = window.prices
        if duals is not None:
            if window.layers != 2 or len(duals) != width or np.abs(duals).max() > MAX_MULTIPLIER:
                return False

        triangle_size = order * (order + 1) // 2
        if window.multipliers is not None and len(window.multipliers) not in (order, triangle_size):
            return False

    # Consecutive windows share a layer.
    return sum(window.layers - 1 for window in windows) < view.layers


def crossing_bound(view: View, level: Level, windows: Sequence[Window]) -> float:
    """Return a lower bound on the tokens that leave their part, summed over the layers.

    The `windows` start at the first layer. With replicas, the bound is valid only without windows.
    """
    transitions = view.profile.transitions

    # Each pair of layers after the last window gets the subgraph bound with zero duals.
    default_window = Window(layers=2, prices=np.zeros(level.parts * level.size))
    uncovered_pairs = len(transitions) - sum(window.layers - 1 for window in windows)
    all_windows = list(windows) + [default_window] * uncovered_pairs

    first_layer = 0
    leaving = 0.0
    for window in all_windows:
        last_layer = first_layer + window.layers - 1
        counts = level.padded(transitions[first_layer:last_layer])
        tokens = lower(float(counts.sum()), _SUM_OPERATIONS)
        max_staying = window_bound(counts, level, window)
        min_leaving = max(tokens - max_staying, 0.0)

        # If all counts are integers, so is the number of tokens that leave.
        is_integral = (counts == np.rint(counts)).all()
        leaving += math.ceil(min_leaving) if is_integral else min_leaving
        first_layer = last_layer
    return leaving


def chain_bound(view: View, gpus: Sequence[Window], nodes: Sequence[Window]) -> float:
    """Return the lower bound on `affinity` or `max_link` from the windows of the two levels."""
    level_bounds = []
    for level, windows in zip(levels(view), (gpus, nodes), strict=True):
        if level.cost:
            level_bounds.append(level.cost * crossing_bound(view, level, windows))
        else:
            level_bounds.append(0.0)

    # For `affinity` the node level has only the extra cost of changing the node, so the two bounds
    # add up. For `max_link` each level bounds the same worst link, so the larger one is taken.
    total = math.fsum(level_bounds) if view.fields.objective == "affinity" else max(level_bounds)
    return total if total.is_integer() else lower(total, view.layers + _SUM_OPERATIONS)


def fan_out_bound(view: View) -> float:
    """Return the lower bound on `fan_out`, the number of parts that the tokens are sent to.

    Take a token with k experts, of which p pairs share a part. It reaches at least

    - k / s parts, because a part holds only s experts;
    - k - p parts, because each expert that adds no new part adds at least one pair;
    - k^2 / (k + 2 p) parts, by the Cauchy-Schwarz inequality, because the numbers of its experts in
      the parts sum to k, and their squares sum to k + 2 p.

    The last two bounds also hold for the sums of k and p over all tokens of a layer, so an upper
    bound on the sum of p is all that is needed.
    """
    total = 0.0
    for layer in range(view.layers):
        chosen = view.profile.records[:, layer]  # [tokens, k] expert ids, padded with -1
        experts_per_token = (chosen >= 0).sum(axis=1)
        total_k = float(experts_per_token.sum())
        co_occurrence = pair_counts(chosen, chosen, view.experts)
        np.fill_diagonal(co_occurrence, 0.0)

        for cost, part_of_gpu in view.fan_out_levels:
            level = level_of(view, part_of_gpu, cost)
            max_twice_p = _colocated_pairs_bound(level.padded(co_occurrence), level)

            by_size = int(np.ceil(experts_per_token / level.size).sum())
            by_pairs = total_k - max_twice_p / 2
            by_cauchy_schwarz = total_k**2 / (total_k + max_twice_p)
            rounded_up = math.ceil(lower(max(by_pairs, by_cauchy_schwarz), operations=8))
            total += cost * max(rounded_up, by_size)

    return total if total.is_integer() else lower(total, 4 * view.layers)


def _colocated_pairs_bound(co_occurrence: FloatArray, level: Level) -> float:
    """Return an upper bound on the ordered pairs of a token's experts that share a part.

    `co_occurrence` [n, n] counts the tokens that choose both of two different experts.
    """
    if level.size == 1:
        return 0.0

    # Each slot shares its part with s - 1 others, so the subgraph bound applies.
    neighbours = level.size - 1

    # Tune its duals. The best dual of a row is the smallest of the s - 1 entries that the row would
    # take. The matrix is symmetric, so the column's dual is moved halfway towards that value.
    duals = np.zeros(len(co_occurrence))
    for _ in range(_DUAL_ITERATIONS):
        marginal_entry = np.sort(co_occurrence - duals, axis=1)[:, -neighbours]
        duals = (duals + marginal_entry) / 2

    return min(
        subgraph_bound(co_occurrence, neighbours, duals), eigenvalue_bound(co_occurrence, level)
    )
