"""Placement of whole tensor-parallel groups, as a two-level assignment.

The new devices are cut into *blocks* of one group's size, each on as few nodes as possible. An
inner assignment prices each pair of a group and a block, and an outer one chooses the pairs. The
blocks are fixed beforehand, so the result is a heuristic.

As in `matching`, a device is identified by its position in the list of new devices.
"""

import math

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.checkpoint_resharding.overlaps import Overlaps
from planner.solvers.checkpoint_resharding.matching import (
    UNMATCHED,
    max_weight_matching,
    place_unmatched_shards,
)


def place_whole_groups(
    overlaps: Overlaps, node: IntArray, optimum: IntArray, per_node: int
) -> IntArray | None:
    """Return a placement that splits no group, or `None` if the nodes have too few blocks.

    `node` has the node of each new device. `optimum` (groups, group_size) is the best placement
    that may split groups.
    """
    groups, group_size = optimum.shape
    max_nodes = math.ceil(group_size / per_node)
    devices = np.arange(len(node))
    block_sets = [_blocks(devices, node, group_size, max_nodes)]

    # After a device has failed, those blocks straddle the groups that could stay where they are.
    intact = optimum[[len(set(nodes)) <= max_nodes for nodes in node[optimum].tolist()]]
    if len(intact):
        others = _blocks(np.setdiff1d(devices, intact), node, group_size, max_nodes)
        block_sets.append(np.concatenate([intact, others]))

    placements = [
        _place_on_blocks(overlaps, node, groups, blocks)
        for blocks in block_sets
        if len(blocks) >= groups
    ]
    return max(placements, key=overlaps.kept, default=None)


def _place_on_blocks(overlaps: Overlaps, node: IntArray, groups: int, blocks: IntArray) -> IntArray:
    """Return a placement that gives each group the nodes of one block."""
    prices = _group_overlaps(overlaps, blocks, len(node))
    match = max_weight_matching(prices, groups, len(blocks))
    placement = blocks[place_unmatched_shards(match, len(blocks))].ravel()

    # First order the shards in their blocks, which may span nodes. They can then use any device of
    # their node.
    block_of_device = np.full(len(node), -1)
    block_of_device[blocks] = np.arange(len(blocks))[:, None]
    placement = _best_within(overlaps, placement, block_of_device)
    return _best_within(overlaps, placement, node)


def _blocks(devices: IntArray, node: IntArray, group_size: int, max_nodes: int) -> IntArray:
    """Return disjoint blocks of `devices` (blocks, group_size), filling the nodes in order."""
    by_node = devices[np.argsort(node[devices], kind="stable")]

    blocks = []
    first = 0
    while first + group_size <= len(devices):
        block = by_node[first : first + group_size]
        if len(set(node[block].tolist())) <= max_nodes:
            blocks.append(block)
            first += group_size
        else:
            first += 1
    return np.array(blocks, np.int64).reshape(-1, group_size)


def _group_overlaps(overlaps: Overlaps, blocks: IntArray, devices: int) -> Overlaps:
    """Return the most parameters that each group can keep on each block, where there are any."""
    from scipy.optimize import linear_sum_assignment

    block_count, size = blocks.shape
    index_in_blocks = np.full(devices, -1)
    index_in_blocks[blocks.ravel()] = np.arange(blocks.size)

    # Each overlap is a cell (rank, place) in the table of one pair of a group and a block.
    in_block = index_in_blocks[overlaps.position] >= 0
    group, rank = np.divmod(overlaps.shard[in_block], size)
    index_of_overlap = index_in_blocks[overlaps.position[in_block]]
    block, place = np.divmod(index_of_overlap, size)
    amount = overlaps.amount[in_block]
    pairs, pair_of_cell = np.unique(group * block_count + block, return_inverse=True)

    # Replicas repeat the same table very often. A random projection finds the distinct tables.
    weights = np.random.default_rng(0).random((size, size))
    fingerprint = np.bincount(pair_of_cell, amount * weights[rank, place])
    _, examples, kind_of_pair = np.unique(fingerprint, return_index=True, return_inverse=True)

    is_example = examples[kind_of_pair[pair_of_cell]] == pair_of_cell
    kind = kind_of_pair[pair_of_cell[is_example]]
    tables = np.zeros((len(examples), size, size), np.int64)
    tables[kind, rank[is_example], place[is_example]] = amount[is_example]

    kept = [table[linear_sum_assignment(table, maximize=True)].sum() for table in tables]
    pair_group, pair_block = np.divmod(pairs, block_count)
    return Overlaps(pair_group, pair_block, np.array(kept, np.int64)[kind_of_pair])


def _best_within(overlaps: Overlaps, placement: IntArray, area: IntArray) -> IntArray:
    """Return the best placement that leaves each shard in its area; `area` is by device."""
    area_of_shard = area[placement]
    stays = area[overlaps.position] == area_of_shard[overlaps.shard]
    local = Overlaps(overlaps.shard[stays], overlaps.position[stays], overlaps.amount[stays])
    match = max_weight_matching(local, len(placement), len(area))

    # Shards that keep nothing take the unused devices of their areas.
    unused: dict[int, list[int]] = {}
    for device in np.setdiff1d(np.arange(len(area)), match)[::-1].tolist():
        unused.setdefault(area[device], []).append(device)
    for shard in np.flatnonzero(match == UNMATCHED).tolist():
        match[shard] = unused[area_of_shard[shard]].pop()
    return match
