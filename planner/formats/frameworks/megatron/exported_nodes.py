"""Recovers the nodes and their ranks from a launch script that this project exported."""

import re

from planner.formats.frameworks.configuration import Node

# Two passages of the launch scripts that this project exports.
_EXPORTED_NODES = re.compile(r"\(([\d|]+)\)\s+pool=(\S+) gpus=(\d{1,4}) kind=(\S+)")
"""`(0|1) pool=fast gpus=8 kind=h100`, which describes the nodes 0 and 1."""
_RANK_TABLE = re.compile(r"RANKS_BY_NODE = \[\r?\n((?: *\[(?:\d{1,7}(?:, )?)+\],\r?\n)+)")
"""A Python list with one line per node, such as `[0, 1, 4, 5],`."""


def exported_nodes(text: str) -> list[Node]:
    """Return the nodes that an exported launch script describes, with their renumbered ranks."""
    nodes = []
    for node_numbers, pool, gpus, gpu_name in _EXPORTED_NODES.findall(text):
        nodes += [Node(pool, gpu_name, int(gpus))] * len(node_numbers.split("|"))

    table = _RANK_TABLE.search(text)
    if not table:
        return nodes
    node_ranks = [tuple(map(int, re.findall(r"\d+", line))) for line in table[1].splitlines()]

    # An edited table says nothing unless it still gives each GPU a rank of its own.
    all_ranks = sorted(rank for ranks in node_ranks for rank in ranks)
    has_all_nodes = [len(ranks) for ranks in node_ranks] == [node.gpus for node in nodes]
    if not has_all_nodes or all_ranks != list(range(len(all_ranks))):
        return nodes
    return [node._replace(ranks=ranks) for node, ranks in zip(nodes, node_ranks, strict=True)]
