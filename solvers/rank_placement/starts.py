"""Initial orders that keep expert groups, stages or pipelines on few leaves."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rank_placement.cables import Cables


def best_start(cables: Cables, usual: IntArray, block: int) -> IntArray:
    """Return the order from which to search; `block` is the size of an expert group."""
    return min(
        [usual, *_strips(cables, block)],
        key=lambda order: (cables.route_times(cables.routes, order).sum(), cables.crossing(order)),
    )


def _strips(cables: Cables, block: int) -> Iterator[IntArray]:
    """Yield orders that lay the leaves along strips of 1, 2, 4, ... stages, block by block."""
    job = cables.allocation
    stages = job.nodes // job.width
    stage, column = np.divmod(np.arange(job.nodes), job.width)
    for ranking in (_ranking(cables, size) for size in sorted({1, block})):
        for height in sorted({min(2**power, stages) for power in range(stages.bit_length() + 1)}):
            yield job.fill(ranking, np.lexsort((stage, column // block, stage // height)))


def _ranking(cables: Cables, block: int) -> IntArray:
    """Return the candidates leaf by leaf in whole blocks, then the rest; slow nodes come last."""
    job = cables.allocation
    by_leaf: dict[str, list[int]] = {}
    for node in job.by_path.tolist():
        by_leaf.setdefault(job.leaves[node], []).append(node)
    leaves = list(by_leaf.values())
    if job.nodes < len(job.names):
        leaves.sort(key=len, reverse=True)
    ranked = [node for nodes in leaves for node in nodes[len(nodes) % block :]]
    rests = sorted((nodes[: len(nodes) % block] for nodes in leaves), key=len, reverse=True)
    while rests:  # The largest rest that fits into the open block, or else the smallest.
        free = block - len(ranked) % block
        ranked += rests.pop(next((at for at, rest in enumerate(rests) if len(rest) <= free), -1))
    ranking = np.array(ranked)
    if job.nodes < len(job.names):
        is_slow = cables.node_rate[ranking] < np.sort(cables.node_rate)[-job.nodes]
        ranking = ranking[np.argsort(is_slow, kind="stable")]
    return ranking
