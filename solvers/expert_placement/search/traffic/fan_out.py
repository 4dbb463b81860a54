"""Balanced hypergraph partitioning of one layer, by tabu search (Glover, 1989) over swaps.

The n experts of the layer are vertices, and each token is a hyperedge over its k experts. The
objective `fan_out` is the connectivity metric: the number of *parts* that each token reaches,
summed over the tokens. The parts are GPUs, and some instances add a second *level* whose parts are
nodes. Each level has its own cost.

`gpu_of` [n] gives the GPU of each expert, with equally many on each of G GPUs. The search starts
from a clustering of the experts that tokens choose together. It then repeatedly makes the best
swap of two experts, even if that is a loss, and keeps both from moving again for a few steps.

The constants are tuning values.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import tokens_reaching
from planner.models.expert_placement.input.routing import pair_counts
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.pins import may_swap
from planner.solvers.expert_placement.search.traffic.assignments import (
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
    """Return the GPU [n] of each expert, with no more fan-out than `gpu_of` on the sampled tokens.

    Parameters
    ----------
    view, layer
        The instance as arrays, and the layer to partition.
    gpu_of
        A feasible assignment. A dummy expert stands for each empty slot.
    cap
        The limit on the GPUs' loads, if any.
    allowed
        [n, G] pins, if any: whether an expert may be on a GPU.
    steps
        Maximum number of swaps.
    rng, run
        The source of random numbers, and the run that tells the search when to stop.
    """
    experts = view.width
    trace = view.profile.records[:, layer]
    stride = -(-len(trace) // MAX_TOKENS)
    # `sample` [tokens, k] is padded with -1, and `tokens` is the same with the padding expert n.
    sample = trace[::stride].astype(np.int64)
    tokens = np.where(sample < 0, experts, sample)
    is_chosen = np.ascontiguousarray(holdings(sample, experts).T)  # [n, tokens]

    # The search begins at the best of the new, clustered starts, even if `gpu_of` is better, so
    # that a repeated call explores other solutions. `gpu_of` still competes for the result.
    starts = [gpu_of, *_clustered_starts(view, sample, cap, allowed, rng)]
    costs = [_fan_out(view, sample, start) for start in starts]
    start_index = 1 + int(np.argmin(costs[1:])) if len(starts) > 1 else 0
    current = starts[start_index].copy()
    best = starts[int(np.argmin(costs))].copy()
    cost_above_best = costs[start_index] - min(costs)

    levels = []
    for level_cost, part_of_gpu in view.fan_out_levels:
        tables = _GainTables(level_cost, part_of_gpu, experts)
        tables.count_tokens(tokens, current, sign=1)
        levels.append(tables)

    tabu_until = np.zeros(experts)
    for step in range(steps):
        change = np.sum([tables.swap_changes(current) for tables in levels], axis=0)

        # Aspiration: a tabu swap is allowed if it gives a new best solution.
        is_tabu = tabu_until > step
        is_barred = (is_tabu[:, None] | is_tabu) & (change + cost_above_best >= 0)
        is_barred |= current[:, None] == current
        if allowed is not None:
            is_barred |= ~may_swap(allowed, current)
        if cap is not None:
            is_barred |= ~cap.feasible_swaps(current)
        change[is_barred] = np.inf

        first, second = divmod(int(change.argmin()), experts)
        if np.isinf(change[first, second]) or run.stopping():
            break

        # Make the swap, and recount the tokens that choose either expert.
        previous = current.copy()
        current[first], current[second] = current[second], current[first]
        affected = tokens[is_chosen[first] | is_chosen[second]]
        for tables in levels:
            if tables.part_of_gpu[current[first]] != tables.part_of_gpu[current[second]]:
                tables.count_tokens(affected, previous, sign=-1)
                tables.count_tokens(affected, current, sign=1)

        # Each expert stays tabu for a random number of steps, from 1 to n / 4.
        tabu_until[[first, second]] = step + 2 + rng.integers(max(experts // 4, 1), size=2)
        cost_above_best += change[first, second]
        if cost_above_best < 0:
            best = current.copy()
            cost_above_best = 0.0
    return best


def _fan_out(view: View, sample: IntArray, gpu_of: IntArray) -> float:
    """Return the objective for the tokens of `sample` [tokens, k]."""
    total = 0.0
    for level_cost, part_of_gpu in view.fan_out_levels:
        total += level_cost * tokens_reaching(sample, part_of_gpu[gpu_of]).sum()
    return total


def _clustered_starts(
    view: View,
    sample: IntArray,
    cap: LoadCap | None,
    allowed: BoolArray | None,
    rng: np.random.Generator,
) -> list[IntArray]:
    """Return assignments [n] that put together the experts which tokens choose together.

    They come from graduated assignment, which sharpens each expert's probabilities for the GPUs
    sweep by sweep. An assignment is left out if it cannot be repaired for the load cap.
    """
    # `together` [n, n] counts the tokens that choose two different experts, and `saving` [G, G] is
    # what such a token saves if these experts are on two given GPUs.
    together = pair_counts(sample, sample, view.width)
    np.fill_diagonal(together, 0.0)
    saving = np.zeros((view.gpus, view.gpus))
    for level_cost, part_of_gpu in view.fan_out_levels:
        saving[part_of_gpu[:, None] == part_of_gpu] += level_cost

    starts = []
    for _ in range(CLUSTERED_STARTS):
        # Each sweep goes half of the way to the new probabilities [n, G].
        soft = rng.dirichlet(np.ones(view.gpus), view.width)
        costs = -(together @ soft) @ saving
        for sharpness in SHARPNESS_SCHEDULE:
            soft = (soft + soft_assignment(costs, sharpness, rng, allowed)) / 2
            costs = -(together @ soft) @ saving

        rounded = balanced_assignment(costs, allowed)
        start = rounded if cap is None else cap.repair(rounded, costs)
        if start is not None:
            starts.append(start)
    return starts


class _GainTables:
    """Incremental counts of tokens, from which the effect of every swap on one level follows.

    Tokens with fewer than k experts are padded with the expert n, which is in a part of its own.

    Attributes
    ----------
    level_cost
        Cost of each part that a token reaches.
    part_of_gpu
        [G] the part to which each GPU belongs.
    reaching
        [n + 1, parts + 1]: entry [e, p] counts the tokens that choose e and reach part p.
    alone
        [n + 1, n + 1]: entry [e, f] counts the tokens that choose e and f, and no other expert in
        the part of e. The diagonal so counts all tokens that reach the part of e only because of e.
    """

    def __init__(self, level_cost: float, part_of_gpu: IntArray, experts: int) -> None:
        self.level_cost = level_cost
        self.part_of_gpu = part_of_gpu
        self._padding_part = int(part_of_gpu.max()) + 1
        self.reaching = np.zeros((experts + 1, self._padding_part + 1))
        self.alone = np.zeros((experts + 1, experts + 1))

    def count_tokens(self, tokens: IntArray, gpu_of: IntArray, sign: int) -> None:
        """Add `tokens` [m, k] to the tables if `sign` is 1, or remove them if it is -1."""
        experts, parts = self.reaching.shape
        part_of_choice = np.append(self.part_of_gpu[gpu_of], self._padding_part)[tokens]

        # With one bin for each token and part, `occupancy` counts a token's experts in a part.
        bins = part_of_choice + parts * np.arange(len(tokens))[:, None]
        occupancy = np.bincount(bins.ravel())

        token, reached_part = np.divmod(np.flatnonzero(occupancy), parts)
        _increment(self.reaching, tokens[token] * parts + reached_part[:, None], sign)

        token, lone_choice = np.nonzero(occupancy[bins] == 1)
        _increment(self.alone, tokens[token, lone_choice, None] * experts + tokens[token], sign)

    def swap_changes(self, gpu_of: IntArray) -> FloatArray:
        """Return [n, n]: the change in this level's cost if two experts change places."""
        part_of_expert = self.part_of_gpu[gpu_of]

        # An expert e adds its new part p for those of its tokens that do not yet reach p. All its
        # tokens reach its old part, so their number is reaching[e, old part] - reaching[e, p]. This
        # is the rise of the linear cost `-reaching`, which `swap_costs` sums over both experts.
        newly_reached = swap_costs(-self.reaching[:-1], part_of_expert)

        # It removes its old part for the tokens with which it was alone there, unless they also
        # choose the expert that replaces it.
        alone = self.alone[:-1, :-1]
        no_longer_reached = alone.diagonal()[:, None] - alone

        change = newly_reached - no_longer_reached - no_longer_reached.T
        change[part_of_expert[:, None] == part_of_expert] = 0
        return np.asarray(self.level_cost * change)


def _increment(table: FloatArray, flat_indices: IntArray, amount: int) -> None:
    """Add `amount` to an entry of `table` for each time that it occurs in `flat_indices`."""
    table += amount * np.bincount(flat_indices.ravel(), minlength=table.size).reshape(table.shape)
