"""Weak-duality bounds from an embedding, which places each node of the graph at a point.

Edge k has the cost c_k, the rate w_k and the effective resistance R_k.

- `mixing_bound` limits lambda_2.
- `foster_messages_bound` limits the messages, total cost * sqrt(R_max / lambda_2).
- `foster_gradient_bound` limits the gradient rate, sqrt(lambda_2 / R_max).

Any embedding bounds lambda_2 by a linear function of the rates. `linear_bound` then bounds that
function within the budgets, from their Lagrange multipliers (`duals`). `upper` and `lower` round a
bound outwards, allowing for a given number of floating-point operations.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower, upper
from planner.models.gossip_rates.proofs.bounds.minimax import minimax_scale
from planner.models.gossip_rates.proofs.duals import BudgetDuals, linear_bound
from planner.models.gossip_rates.proofs.normalisation import centred
from planner.models.gossip_rates.view import NetworkView

BLOCK_ENTRIES = 4_000_000
"""Coordinate differences that are computed at a time, to limit memory."""


def squared_lengths(points: FloatArray, ends: IntArray) -> FloatArray:
    """Return |x_i - x_j|^2 of every edge, shape (m,)."""
    lengths = np.empty(len(ends))
    block_size = max(1, BLOCK_ENTRIES // max(1, points.shape[1]))
    for first in range(0, len(ends), block_size):
        i, j = ends[first : first + block_size].T
        difference = points[i] - points[j]
        lengths[first : first + block_size] = (difference * difference).sum(axis=1)
    return lengths


def stretches(view: NetworkView, points: FloatArray) -> FloatArray | None:
    """Return the *stretch* h_k of each edge k = (i, j), or `None` if the points coincide.

    A certificate places each node i at a point x_i, a row of `points` (n, r). After centring them,
    h_k = |x_i - x_j|^2 / (sum of |x|^2 over all nodes). By the Rayleigh quotient, any rates satisfy
    lambda_2 <= sum_k w_k h_k (Sun, Boyd, Xiao and Diaconis 2006).
    """
    # `centred` takes any number of embeddings, centres them, and divides them by a common `scale`.
    normalised = centred(points)
    if normalised is None:
        return None

    (scaled,) = normalised.embeddings
    return squared_lengths(scaled, view.ends) / float((scaled * scaled).sum())


def mixing_bound(view: NetworkView, points: FloatArray, duals: BudgetDuals) -> float | None:
    """Return an upper bound on lambda_2 of every plan within the limits.

    `None` if the points coincide, or if the duals cannot be made feasible.
    """
    normalised = centred(points)
    if normalised is None:
        return None
    (scaled,) = normalised.embeddings

    # `centred` has divided the points by `scale`, and so their squared lengths by its square. The
    # duals must be divided likewise. Dividing twice avoids an overflow of the square.
    scaled_duals = duals.times(1 / normalised.scale).times(1 / normalised.scale)

    # lambda_2 <= sum_k w_k |x_i - x_j|^2 / sum_i |x_i|^2. The numerator is linear in the rates.
    numerator = linear_bound(view, squared_lengths(scaled, view.ends), scaled_duals)
    if numerator is None:
        return None
    return upper(numerator / float((scaled * scaled).sum()), points.size + 8)


def foster_messages_bound(view: NetworkView, points: FloatArray) -> float | None:
    """Return a lower bound on the messages of every plan, also of those that drop edges.

    Scale the rates w to a total cost of 1, and let W be their sum. Foster's theorem,
    sum_k w_k R_k = n - 1, gives R_max >= (n - 1) / W. The messages are thus at least
    sqrt(n - 1) / sqrt(W lambda_2). For every a > 0, the AM-GM inequality gives

        sqrt(W lambda_2) <= (a W + lambda_2 / a) / 2
                         <= sum_k w_k (a + h_k / a) / 2       (as lambda_2 <= sum_k w_k h_k)
                         <= max_k (a + h_k / a) / (2 c_k)     (as sum_k w_k c_k = 1).
    """
    stretch = stretches(view, points)
    if stretch is None:
        return None

    # The usable edges are those that the instance does not forbid.
    cost = view.cost[view.usable]
    usable_stretch = stretch[view.usable]

    # `minimax_scale` returns the a that minimises the maximum of falling / a + rising * a.
    a = minimax_scale(falling=usable_stretch / cost, rising=1 / cost)
    maximum = float(((a + usable_stretch / a) / cost).max()) / 2
    return lower(math.sqrt(view.nodes - 1) / maximum, points.size + 16)


def foster_gradient_bound(view: NetworkView, points: FloatArray) -> float | None:
    """Return an upper bound on sqrt(lambda_2 / R_max) of every plan, also of those that drop edges.

    Let W be the sum of the rates. The steps of `foster_messages_bound` give, for every a > 0,

        sqrt(lambda_2 / R_max) <= sqrt(W lambda_2) / sqrt(n - 1)
                               <= (sum_k w_k (a + h_k / a) / 2) / sqrt(n - 1).

    Returns `None` if the points coincide, or if `linear_bound` finds no bound on that sum.
    """
    stretch = stretches(view, points)
    if stretch is None:
        return None

    cost = view.positive_cost[view.usable]
    # Any a is valid. This one is the best if the only budget is the total cost.
    a = minimax_scale(falling=stretch[view.usable] / cost, rising=1 / cost)

    # `linear_bound` raises these zero duals until they are feasible.
    maximum = linear_bound(view, (a + stretch / a) / 2, BudgetDuals(total=0.0, node=np.zeros(0)))
    if maximum is None:
        return None
    operations = points.size + 8 * view.edges + 64
    return upper(maximum / math.sqrt(view.nodes - 1), operations)
