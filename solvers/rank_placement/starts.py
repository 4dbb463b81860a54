"""Initial orders that keep expert groups, stages or pipelines on few leaves.

The job's positions form a grid, with one row per pipeline stage. A *strip* is a number of adjacent
rows, and a *block* is a number of adjacent columns, such as one expert group. An initial order
lists the nodes leaf by leaf, and fills the grid with them strip by strip and block by block. Strips
of one row keep the stages together, and a strip of all rows keeps the pipelines together.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rank_placement.cables import Cables


def best_start(cables: Cables, usual: IntArray, expert_group: int) -> IntArray:
    """Return the fastest of `usual` and the initial orders; in a tie, the most local one."""
    return min(
        [usual, *_initial_orders(cables, expert_group)],
        key=lambda order: (cables.route_times(cables.routes, order).sum(), cables.crossing(order)),
    )


def _initial_orders(cables: Cables, expert_group: int) -> Iterator[IntArray]:
    """Yield the orders for strips of 1, 2, 4, ... stages, and of all stages."""
    job = cables.allocation
    stages = job.nodes // job.width
    stage, column = np.divmod(np.arange(job.nodes), job.width)
    heights = sorted({min(2**power, stages) for power in range(stages.bit_length() + 1)})

    for block_size in sorted({1, expert_group}):
        ranking = _ranking(cables, block_size)
        for height in heights:
            # The last key of `lexsort` is the main one: by strip, then by block, then by stage.
            fill_order = np.lexsort((stage, column // expert_group, stage // height))
            yield job.fill(ranking, fill_order)


def _ranking(cables: Cables, block_size: int) -> IntArray:
    """Return the candidate nodes leaf by leaf in whole blocks, and then the remaining ones."""
    job = cables.allocation
    has_spare_nodes = job.nodes < len(job.names)
    nodes_by_leaf: dict[str, list[int]] = {}
    for node in job.by_path.tolist():
        nodes_by_leaf.setdefault(job.leaves[node], []).append(node)

    # The end of the ranking stays unused, so large leaves come first.
    leaves = list(nodes_by_leaf.values())
    if has_spare_nodes:
        leaves.sort(key=len, reverse=True)

    ranked = []
    remainders = []
    for nodes in leaves:
        surplus = len(nodes) % block_size
        remainders.append(nodes[:surplus])
        ranked += nodes[surplus:]

    # Add the largest remainder that fits into the open block, or else the smallest of all.
    remainders.sort(key=len, reverse=True)
    while remainders:
        space = block_size - len(ranked) % block_size
        fitting = (index for index, nodes in enumerate(remainders) if len(nodes) <= space)
        ranked += remainders.pop(next(fitting, -1))

    # Nodes with a slower NIC than the job needs to accept come last.
    ranking = np.array(ranked)
    if has_spare_nodes:
        slowest_needed = np.sort(cables.node_rate)[-job.nodes]
        is_slow = cables.node_rate[ranking] < slowest_needed
        ranking = ranking[np.argsort(is_slow, kind="stable")]
    return ranking
