"""Greedy replication, packing and share-preserving swaps under an engine's replica rule.

A replica rule decides which replica of an expert each rank sends its tokens to, so a replica's
share depends on where the others are. Placements [n, G, c] hold the expert in each of c slots of G
GPUs, for n independent layers of E experts.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import by_expert, slot_loads
from planner.models.expert_placement.replica_rules import (
    Nearest,
    ReplicaRule,
    Replicas,
    run_heads,
    run_totals,
)
from planner.models.expert_placement.view import BoolArray


def swap_ranges(rule: ReplicaRule, placed: IntArray, ids: IntArray | None = None) -> IntArray:
    """Return [n, G, c, 2]: the lowest and highest GPU that each replica can move to.

    No share changes while all replicas of `placed` [n, G, c] stay in their ranges and none joins
    another of its expert on a GPU. See `Replicas` for `ids`.
    """
    replicas = Replicas(placed, ids)
    gpu = replicas.gpu
    last_gpu = placed.shape[1] - 1
    if isinstance(rule, Nearest):
        node = rule.node[gpu]
        lowest = np.searchsorted(rule.node, node)
        highest = lowest + rule.node_sizes[node] - 1
        leads = replicas.first_in(node)
        # The first replica of a node takes that node's tokens, so it has to remain the first.
        is_ordered = (run_totals(replicas.is_first, leads) > 1) & (run_totals(leads, ~leads) > 0)
        lowest = np.where(is_ordered & ~leads, gpu[run_heads(leads)] + 1, lowest)
        highest = np.where(is_ordered & leads, gpu, highest)
        is_free = (replicas.count == 2) & (np.ptp(rule.node_sizes) == 0)
    else:
        # Replicas keep their order if none passes the midpoint to its neighbour.
        lowest = np.where(replicas.is_first, 0, (np.roll(gpu, 1) + gpu) // 2 + 1)
        highest = np.where(np.roll(replicas.is_first, -1), last_gpu, (gpu + np.roll(gpu, -1)) // 2)
        is_uneven = rule.senders(replicas) * replicas.count != rule.ranks
        is_free = run_totals(replicas.is_first, is_uneven) == 0
    ranges = np.tile([0, last_gpu], (placed.size, 1))
    ranges[replicas.slot[~is_free]] = np.column_stack([lowest, highest])[~is_free]
    shares_a_gpu = run_totals(replicas.is_first, ~replicas.first_in(gpu)) > 0
    ranges[replicas.slot[shares_a_gpu]] = gpu[shares_a_gpu, None]
    return ranges.reshape(*placed.shape, 2)


def out_of_range(ranges: IntArray, target: IntArray) -> BoolArray:
    """Return [m, c]: whether the GPUs `target` [m] are outside the `ranges` [m, c, 2]."""
    return np.asarray((target[:, None] < ranges[..., 0]) | (target[:, None] > ranges[..., 1]))


def replications(rule: ReplicaRule, weights: FloatArray, width: int) -> Iterator[IntArray]:
    """Yield several choices of the replicas [n, width] for experts with `weights` [n, E].

    One more replica can raise an expert's largest share. Each choice therefore uses only some
    counts: those that lower it, those with equal shares, or those up to a node's size or to the
    number of nodes.
    """
    counts = np.arange(1, len(rule.node) + 1)
    largest = np.array([rule.share_bounds(count)[0] for count in counts.tolist()])
    lowers = largest < np.minimum.accumulate(np.append(np.inf, largest[:-1]))
    choices = [lowers, np.isclose(largest * counts, 1)]
    if isinstance(rule, Nearest):
        choices += [counts <= rule.node_sizes.max(), counts <= len(rule.node_sizes)]
    for is_used in np.unique(choices, axis=0):
        yield _replicate(weights, width, counts[is_used], largest)


def _replicate(weights: FloatArray, width: int, counts: IntArray, largest: FloatArray) -> IntArray:
    """Raise the expert with the heaviest replica to the next of `counts` until no slot is left."""
    replicas = np.ones(weights.shape, dtype=np.int64)
    gpus = len(largest)
    next_count = np.append(counts, 2 * width)[
        np.searchsorted(counts, np.arange(width + 1), "right")
    ]
    rows = np.arange(len(weights))
    while (spare := width - replicas.sum(axis=1)).any():
        step = next_count[replicas] - replicas
        fits = step <= spare[:, None]
        heaviest = weights * largest[np.minimum(replicas, gpus) - 1]
        hot = np.where(fits, heaviest, -1).argmax(axis=1)
        # A slot that no such step can use does the least harm with the lightest expert.
        cold = np.where(replicas < gpus, weights, np.inf).argmin(axis=1)
        can_step = fits[rows, hot]
        added = np.where(can_step, step[rows, hot], spare > 0)
        replicas[rows, np.where(can_step, hot, cold)] += added
    experts = np.tile(np.arange(weights.shape[1]), len(rows))
    return experts.repeat(replicas.ravel()).reshape(len(rows), width)


def pack_by_node(
    rule: Nearest, weights: FloatArray, owner: IntArray, speed: FloatArray
) -> IntArray:
    """Return [n, G, c] with the replicas `owner` [n, G c] laid out for equal shares if possible.

    Experts with three or more replicas go first, those with the most before the others. The rest
    is packed longest first. `weights` is [n, E] and `speed` [n, G].
    """
    layers, gpus = speed.shape
    slots = owner.shape[1] // gpus
    rows = np.arange(layers)
    counts = by_expert(owner, weights.shape[1]).copy()
    per_replica = weights / counts
    placed = np.full((layers, gpus, slots), -1)
    filled = np.zeros((layers, gpus), dtype=np.int64)
    load = np.zeros((layers, gpus))
    for expert in np.lexsort((-weights, -counts)).T:
        wanted = np.where(counts[rows, expert] > 2, counts[rows, expert], 0)
        if not wanted.any():
            break
        finish = (load + per_replica[rows, expert, None]) / speed
        is_host = _choose_gpus(rule, np.where(filled < slots, finish, np.inf), wanted)
        row, gpu = np.nonzero(is_host)
        placed[row, gpu, filled[row, gpu]] = expert[row]
        filled += is_host
        load += is_host * per_replica[rows, expert, None]
        counts[rows, expert] -= is_host.sum(axis=1)

    load = slot_loads(weights, placed, rule.shares(placed)).sum(axis=2)
    load[filled == slots] = np.inf
    order = np.argsort(-per_replica, axis=1, kind="stable")
    queue = order.ravel().repeat(np.take_along_axis(counts, order, axis=1).ravel())
    lengths = counts.sum(axis=1)
    starts = lengths.cumsum() - lengths
    has_speeds = np.ptp(speed) > 0
    for step in range(lengths.max()):
        row = rows[lengths > step]
        expert = queue[starts[row] + step]
        added = per_replica[row, expert]
        finish = (load[row] + added[:, None]) / speed[row] if has_speeds else load[row]
        gpu = finish.argmin(axis=1)
        slot = filled[row, gpu]
        placed[row, gpu, slot] = expert
        filled[row, gpu] = slot + 1
        load[row, gpu] += np.where(slot + 1 < slots, added, np.inf)
    return placed


def _choose_gpus(rule: Nearest, finish: FloatArray, wanted: IntArray) -> BoolArray:
    """Return [n, G]: GPUs for `wanted` [n] replicas, one per node or on as few nodes as can be.

    `finish` [n, G] is each GPU's time with a replica added, infinite if it has no free slot.
    """
    size = rule.node_sizes.max()
    position = np.arange(len(rule.node)) - np.searchsorted(rule.node, rule.node)
    grid = np.full((len(finish), len(rule.node_sizes), size), np.inf)
    grid[:, rule.node, position] = finish
    rank_in_node = grid.argsort(axis=2, kind="stable").argsort(axis=2)
    is_open = np.isfinite(grid)
    # Among equally good nodes the emptiest is taken, which keeps both layouts possible.
    crowding = np.where(is_open, grid, 2 * grid[is_open].max(initial=1.0)).sum(axis=2)

    def layout(nodes: IntArray) -> tuple[BoolArray, FloatArray]:
        """Spread replicas round-robin over the best `nodes`; return their GPUs and makespan."""
        per_node = np.clip(-(-wanted // nodes), 1, size)
        slowest = np.where(rank_in_node < per_node[:, None, None], grid, 0.0).max(axis=2)
        node_rank = np.lexsort((crowding, slowest)).argsort(axis=1)[:, :, None]
        sequence = rank_in_node * nodes[:, None, None] + node_rank
        is_host = (node_rank < nodes[:, None, None]) & (sequence < wanted[:, None, None])
        return is_host & is_open, np.where(is_host, grid, 0.0).max(axis=(1, 2))

    spread, spread_finish = layout(np.clip(wanted, 1, len(rule.node_sizes)))
    compact, compact_finish = layout(np.maximum(-(-wanted // size), 1))
    spreads = (wanted <= len(rule.node_sizes)) & (
        (spread_finish <= compact_finish) | (wanted > size)
    )
    return np.where(spreads[:, None, None], spread, compact)[:, rule.node, position]
