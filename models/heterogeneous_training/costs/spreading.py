"""Round-robin placement of a cluster's stages on its nodes, so that each stage uses many NICs.

A *block* is the smallest set of a stage's GPUs that splits no TP, CP, EP or HSDP shard group. In a
spread cluster of N nodes, the stages still take consecutive GPU numbers, but block k of these
numbers lies on node k mod N.
"""

import math

import numpy as np

from planner.models.base.arrays import IntArray


def spread_gpus(first: int, count: int, block: int, nodes: int, node_gpus: int) -> IntArray:
    """Return where the `count` GPUs of a stage from number `first` lie, in the order of its ranks.

    The result counts the GPUs of the cluster node by node.
    """
    first_block, blocks = first // block, count // block
    position = np.arange(blocks)

    # Each complete round over the nodes is ranked from node 0. Its replicas then have all their
    # stages on one node, and send over NVLink.
    round_start = position - position % nodes
    is_complete = round_start + nodes <= blocks
    rotated = round_start + (position - first_block) % nodes
    number = first_block + np.where(is_complete, rotated, position)

    slot, node = np.divmod(number, nodes)
    starts = node * node_gpus + slot * block
    return np.asarray((starts[:, None] + np.arange(block)).ravel())


def most_on_a_node(count: int, block: int, nodes: int) -> int:
    """Return the most GPUs that a spread stage of `count` GPUs has on one node."""
    return block * math.ceil(count / block / nodes)


def fewest_on_a_node(count: int, block: int, nodes: int) -> int:
    """Return the fewest GPUs that a spread stage of `count` GPUs has on one of its nodes."""
    return block * max(count // block // nodes, 1)
