"""Balanced hypergraph partitioning of one layer, by tabu search (Glover, 1989) over swaps.

The n experts are vertices, and each token is a hyperedge over its k experts. The objective is the
connectivity metric: the number of parts (GPUs or nodes) that each token reaches, summed.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import tokens_reaching
from planner.models.expert_placement.input.routing import pair_counts
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.pins import may_swap
from planner.solvers.expert_placement.search.traffic.chain import (
    balanced_assignment,
    soft_assignment,
)
from planner.solvers.expert_placement.search.traffic.load_cap import LoadCap, swap_costs

MAX_TOKENS = 20_000
"""Maximum number of tokens, evenly spaced in the trace, on which swaps are evaluated."""
CLUSTERED_STARTS = 3
"""Number of initial partitions from graduated assignment."""
SHARPNESS_SCHEDULE = np.geomspace(1.0, 6.0, 40).tolist()
"""Inverse temperature of each sweep of graduated assignment."""


class _GainTables:
    """Incremental gain tables: how each swap changes the number of parts that tokens reach.

    Expert n stands for the padding, in a part of its own.
    """

    def __init__(self, part: IntArray, width: int) -> None:
        self.part, self.parts, self.width = part, int(part.max()) + 1, width
        self.present = np.zeros((width + 1, self.parts + 1))
        """Tokens of an expert that reach a part."""
        self.alone = np.zeros((width + 1, width + 1))
        """Tokens of two experts for which the first is the only one in its part."""

    def count(self, chosen: IntArray, gpu_of: IntArray, sign: int) -> None:
        """Add the tokens `chosen` [m, k] to the tables (`sign` 1), or remove them (-1)."""
        part_of = np.append(self.part[gpu_of], self.parts)[chosen]
        cell = part_of + (self.parts + 1) * np.arange(len(chosen))[:, None]
        occupancy = np.bincount(cell.ravel())
        token, part = np.divmod(np.flatnonzero(occupancy), self.parts + 1)
        _add(self.present, chosen[token] * (self.parts + 1) + part[:, None], sign)
        token, rank = np.nonzero(occupancy[cell] == 1)
        _add(self.alone, chosen[token, rank, None] * (self.width + 1) + chosen[token], sign)

    def changes(self, gpu_of: IntArray) -> FloatArray:
        """Return each swap's change in fan-out [n, n]; tokens with both experts are unaffected."""
        part_of, alone = self.part[gpu_of], self.alone[:-1, :-1]
        kept = alone - alone.diagonal()[:, None]
        change = swap_costs(-self.present[:-1], part_of) + kept + kept.T
        return np.asarray(change * (part_of[:, None] != part_of))


def _add(table: FloatArray, cells: IntArray, sign: int) -> None:
    table += sign * np.bincount(cells.ravel(), minlength=table.size).reshape(table.shape)


def tabu_search(
    view: View,
    layer: int,
    gpu_of: IntArray,
    cap: LoadCap | None,
    allowed: BoolArray | None,
    steps: int,
    rng: np.random.Generator,
    run: Run,
) -> IntArray:
    """Return the GPU [n] of each expert, with no more fan-out than the feasible `gpu_of`.

    The search starts from a clustering of experts that tokens choose together, and makes up to
    `steps` swaps within the load `cap` and the pins `allowed` [n, G].
    """
    width, trace = view.width, view.profile.records[:, layer]
    sample = trace[:: -(-len(trace) // MAX_TOKENS)].astype(np.int64)
    chosen, co_occurrence = np.where(sample < 0, width, sample), pair_counts(sample, sample, width)
    starts = [gpu_of]
    for _ in range(CLUSTERED_STARTS):
        gpu_costs = _clustering_costs(view, co_occurrence, allowed, rng)
        packed = balanced_assignment(gpu_costs, allowed)
        start = packed if cap is None else cap.repair(packed, gpu_costs)
        starts += [] if start is None else [start]
    costs = [
        sum(
            cost * tokens_reaching(sample, part[candidate]).sum()
            for cost, part in view.fan_out_levels
        )
        for candidate in starts
    ]
    # The search begins at the best new start even if `gpu_of` is better, so that a repeat can gain.
    first = 1 + int(np.argmin(costs[1:])) if len(starts) > 1 else 0
    best = starts[int(np.argmin(costs))].copy()
    above_best = costs[first] - min(costs)
    gpu_of = starts[first].copy()
    levels = [(cost, _GainTables(part, width)) for cost, part in view.fan_out_levels]
    for _, gains in levels:
        gains.count(chosen, gpu_of, 1)
    wants = np.ascontiguousarray(holdings(sample, width).T)
    tabu_until = np.zeros(width)
    for step in range(steps):
        change = np.sum([cost * gains.changes(gpu_of) for cost, gains in levels], axis=0)
        is_tabu = tabu_until > step
        # Aspiration: a tabu swap is allowed if it gives a new best solution.
        is_barred = (is_tabu[:, None] | is_tabu) & (change + above_best >= 0) | (
            gpu_of[:, None] == gpu_of
        )
        if allowed is not None:
            is_barred |= ~may_swap(allowed, gpu_of)
        change[is_barred if cap is None else is_barred | ~cap.allows(gpu_of)] = np.inf
        one, other = divmod(int(change.argmin()), width)
        if np.isinf(change[one, other]) or run.stopping():
            break
        touched, before = chosen[wants[one] | wants[other]], gpu_of.copy()
        gpu_of[one], gpu_of[other] = gpu_of[other], gpu_of[one]
        for _, gains in levels:
            if gains.part[gpu_of[one]] != gains.part[gpu_of[other]]:
                gains.count(touched, before, -1)
                gains.count(touched, gpu_of, 1)
        tabu_until[[one, other]] = step + 2 + rng.integers(max(width // 4, 1), size=2)
        above_best += change[one, other]
        if above_best < 0:
            best, above_best = gpu_of.copy(), 0.0
    return best


def _clustering_costs(
    view: View, co_occurrence: FloatArray, allowed: BoolArray | None, rng: np.random.Generator
) -> FloatArray:
    """Return assignment costs [n, G] after graduated assignment on the co-occurrence counts."""
    pairs = co_occurrence - np.diag(co_occurrence.diagonal())
    saving = np.sum([cost * (part[:, None] == part) for cost, part in view.fan_out_levels], axis=0)
    soft = rng.dirichlet(np.ones(view.gpus), view.width)
    for sharpness in SHARPNESS_SCHEDULE:
        soft = (soft + soft_assignment(-(pairs @ soft) @ saving, sharpness, rng, allowed)) / 2
    return np.asarray(-(pairs @ soft) @ saving)
