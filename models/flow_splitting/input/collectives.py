"""Communication schedules of ring, halving-doubling, direct and double-binary-tree collectives.

M is the size of the full buffer of a rank, N the number of ranks. The order of halving-doubling is
that of the simulator ASTRA-sim: neighbours first. A `Collective` is the user's request, with an
`operation` such as all-reduce, an `algorithm`, and the `size` M.
"""

from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.input.workload import Collective

Pattern = Literal["ring", "exchange", "all_pairs", "trees"]


@dataclass(frozen=True, slots=True)
class Phase:
    """A run of `times` identical communication steps."""

    pattern: Pattern
    times: int
    size: float
    """Size of each message."""
    distance: int = 0
    """In an exchange, the partner of rank r is r xor `distance`."""

    @property
    def label(self) -> str:
        """What the steps are called in results."""
        if self.pattern == "exchange":
            return f"exchange at distance {self.distance}"
        return self.pattern.replace("_", " ")

    def targets(self, ranks: int) -> IntArray:
        """Return target[rank] of a pattern in which every rank sends one message."""
        rank = np.arange(ranks)
        return rank ^ self.distance if self.pattern == "exchange" else (rank + 1) % ranks


def algorithm_ranks(collective: Collective, hosts: int, ranks_per_host: float) -> int:
    """Return the N that determines the sizes and repeats of the messages.

    `hosts` is the number of NICs that take part, and `ranks_per_host` the GPUs per NIC. A ring
    passes through every GPU, so N counts these, with at least one per NIC. Other algorithms are
    modelled with one rank per NIC.
    """
    if collective.algorithm == "ring":
        return round(hosts * max(ranks_per_host, 1))
    return hosts


def phases(collective: Collective, ranks: int) -> tuple[Phase, ...]:
    """Return the steps of a collective over `ranks` ranks (at least 2), in order.

    * ring: N - 1 steps of M/N from rank r to r + 1; twice that for an all-reduce;
    * halving-doubling: exchanges at distance 2^t of M/2^(t+1), t = 0, 1, ... for a
      reduce-scatter, in the mirrored order for an all-gather, both for an all-reduce;
    * direct: one step in which every rank sends M/N to every other, two for an all-reduce;
    * double binary tree: one pipelined step, with M/2 up and down every edge of both trees.
    """
    # An all-reduce is a reduce-scatter followed by an all-gather.
    rounds = 2 if collective.operation == "all_reduce" else 1
    share = collective.size / ranks
    if collective.algorithm == "direct":
        return (Phase("all_pairs", rounds, share),)
    if collective.algorithm == "double_binary_tree":
        return (Phase("trees", 1, collective.size / 2),)
    if collective.algorithm == "ring":
        return (Phase("ring", rounds * (ranks - 1), share),)

    halving = tuple(
        Phase("exchange", 1, collective.size / 2 ** (t + 1), 2**t)
        for t in range(ranks.bit_length() - 1)
    )
    doubling = halving[::-1]
    if collective.operation == "all_reduce":
        return halving + doubling
    return halving if collective.operation == "reduce_scatter" else doubling


def distinct_phases(collective: Collective, ranks: int) -> tuple[Phase, ...]:
    """Return the phases to plan, in order of first appearance, with identical ones merged."""
    schedule = phases(collective, ranks)

    # If the user asks for a single `step`, counted from 0, find the phase that contains it.
    if collective.step is not None:
        ends = np.cumsum([phase.times for phase in schedule])
        picked = schedule[int(np.searchsorted(ends, collective.step, side="right"))]
        return (replace(picked, times=1),)

    repeats: dict[Phase, int] = {}
    for phase in schedule:
        single_step = replace(phase, times=1)
        repeats[single_step] = repeats.get(single_step, 0) + phase.times
    return tuple(replace(single_step, times=count) for single_step, count in repeats.items())


def tree_messages(ranks: int) -> tuple[IntArray, IntArray]:
    """Return sender and receiver along both directions of each edge of a double binary tree.

    The trees are NCCL's (after Sanders, Speck and Träff 2009). In the first, rank 0 is the root,
    and the height of any other rank is the position of its lowest set bit. The second tree is the
    mirror image of the first or, for an odd number of ranks, the first shifted by one rank.
    """
    # The parent is found by clearing the lowest set bit and setting the next higher one. If that
    # rank does not exist, the bit is only cleared. Rank 5 (binary 101) thus has the parent 6 (110),
    # or 4 (100) if there are only six ranks.
    child = np.arange(1, ranks)
    lowest_bit = child & -child
    cleared = child ^ lowest_bit
    parent = cleared | (lowest_bit << 1)
    parent = np.where(parent < ranks, parent, cleared)

    first_tree = np.stack([child, parent])  # [child or parent, edge]
    if ranks % 2:
        second_tree = (first_tree + 1) % ranks
    else:
        second_tree = ranks - 1 - first_tree

    children, parents = np.hstack([first_tree, second_tree])
    return np.concatenate([children, parents]), np.concatenate([parents, children])
