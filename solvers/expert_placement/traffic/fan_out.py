"""Balanced hypergraph partitioning of one layer: experts are vertices, tokens are hyperedges."""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs import reached
from planner.models.expert_placement.routing import pair_counts
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.pins import may_swap
from planner.solvers.expert_placement.traffic.caps import Cap, swap_costs
from planner.solvers.expert_placement.traffic.chain import dealt, softened

TOKENS = 20_000
"""Of a longer trace the swaps are priced on so many, evenly spread."""


class _Gains:
    """What every swap changes in the number of parts that tokens reach, kept up to date.

    Expert n stands for the padding, in a part of its own.
    """

    def __init__(self, part: IntArray, width: int) -> None:
        self.part, self.parts, self.width = part, int(part.max()) + 1, width
        self.present = np.zeros((width + 1, self.parts + 1))
        """Tokens of an expert that reach a part."""
        self.alone = np.zeros((width + 1, width + 1))
        """Tokens of two experts for which the first is the only one in its part."""

    def count(self, chosen: IntArray, home: IntArray, sign: int) -> None:
        """Add the tokens [m, k], or take them away."""
        where = np.append(self.part[home], self.parts)[chosen]
        cell = where + (self.parts + 1) * np.arange(len(chosen))[:, None]
        company = np.bincount(cell.ravel())
        token, part = np.divmod(np.flatnonzero(company), self.parts + 1)
        _add(self.present, chosen[token] * (self.parts + 1) + part[:, None], sign)
        token, rank = np.nonzero(company[cell] == 1)
        _add(self.alone, chosen[token, rank, None] * (self.width + 1) + chosen[token], sign)

    def changes(self, home: IntArray) -> FloatArray:
        """Return [n, n]. A token with both experts reaches the same parts as before."""
        where, alone = self.part[home], self.alone[:-1, :-1]
        kept = alone - alone.diagonal()[:, None]
        change = swap_costs(-self.present[:-1], where) + kept + kept.T
        return np.asarray(change * (where[:, None] != where))


def _add(table: FloatArray, cells: IntArray, sign: int) -> None:
    table += sign * np.bincount(cells.ravel(), minlength=table.size).reshape(table.shape)


def partitioned(
    view: View,
    layer: int,
    home: IntArray,
    cap: Cap | None,
    allowed: BoolArray | None,
    steps: int,
    rng: np.random.Generator,
    run: Run,
) -> IntArray:
    """Return homes [n] with no more fan-out than `home`, which keeps the cap and pins [n, G].

    Clusters of experts that are chosen together are the start of a tabu search over swaps.
    """
    width, trace = view.width, view.profile.records[:, layer]
    sample = trace[:: -(-len(trace) // TOKENS)].astype(np.int64)
    chosen, together = np.where(sample < 0, width, sample), pair_counts(sample, sample, width)
    starts = [home]
    for _ in range(3):
        prices = _clustered(view, together, allowed, rng)
        packed = dealt(prices, allowed)
        start = packed if cap is None else cap.enforced(packed, prices)
        starts += [] if start is None else [start]
    costs = [
        sum(cost * reached(sample, part[each]).sum() for cost, part in view.fan_out_levels)
        for each in starts
    ]
    # The search begins at the best new start even if `home` is better, so that a repeat can gain.
    first = 1 + int(np.argmin(costs[1:])) if len(starts) > 1 else 0
    best = starts[int(np.argmin(costs))].copy()
    above = costs[first] - min(costs)
    home = starts[first].copy()
    levels = [(cost, _Gains(part, width)) for cost, part in view.fan_out_levels]
    for _, gains in levels:
        gains.count(chosen, home, 1)
    wants = np.ascontiguousarray(holdings(sample, width).T)
    free_from = np.zeros(width)
    for step in range(steps):
        change = np.sum([cost * gains.changes(home) for cost, gains in levels], axis=0)
        is_tabu = free_from > step
        is_barred = (is_tabu[:, None] | is_tabu) & (change + above >= 0) | (home[:, None] == home)
        if allowed is not None:
            is_barred |= ~may_swap(allowed, home)
        change[is_barred if cap is None else is_barred | ~cap.allows(home)] = np.inf
        one, other = divmod(int(change.argmin()), width)
        if np.isinf(change[one, other]) or run.stopping():
            break
        touched, before = chosen[wants[one] | wants[other]], home.copy()
        home[one], home[other] = home[other], home[one]
        for _, gains in levels:
            if gains.part[home[one]] != gains.part[home[other]]:
                gains.count(touched, before, -1)
                gains.count(touched, home, 1)
        free_from[[one, other]] = step + 2 + rng.integers(max(width // 4, 1), size=2)
        above += change[one, other]
        if above < 0:
            best, above = home.copy(), 0.0
    return best


def _clustered(
    view: View, together: FloatArray, allowed: BoolArray | None, rng: np.random.Generator
) -> FloatArray:
    """Return prices [n, G] after a graduated assignment on the pairs that are chosen together."""
    pairs = together - np.diag(together.diagonal())
    saving = np.sum([cost * (part[:, None] == part) for cost, part in view.fan_out_levels], axis=0)
    soft = rng.dirichlet(np.ones(view.gpus), view.width)
    for sharpness in np.geomspace(1.0, 6.0, 40).tolist():
        soft = (soft + softened(-(pairs @ soft) @ saving, sharpness, rng, allowed)) / 2
    return np.asarray(-(pairs @ soft) @ saving)
