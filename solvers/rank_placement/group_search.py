"""Graph partitioning by space-filling paths and local search: few bytes leave the node groups.

A *layout* cuts the groups of nodes into *pieces*, and lays these one after another along a path
that snakes through the grid of positions. The search has three steps:

1. Evaluate layouts with paths and pieces of many shapes.
2. Improve the best layouts by rearranging their pieces at random.
3. Improve the resulting orders by swapping single nodes, with Kernighan-Lin gains.

The groups may have several *levels*, such as pods and leaves, whose traffic is minimised
lexicographically. One run of the three steps is a *pass*.
"""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from scipy import sparse

from planner.models.base.arrays import IntArray
from planner.models.rank_placement.groups import Grouping
from planner.solvers.rank_placement.swap_gains import SwapGains

LAYOUTS_IMPROVED = 12
"""Layouts that reach steps 2 and 3 in the first pass."""
WORK = 30_000_000
"""Array entries that step 2 or step 3 may process for one layout in the first pass."""
LATER_LAYOUTS_IMPROVED = 3
LATER_WORK = 10_000_000
"""The same two limits in later passes."""
REARRANGEMENTS = 1500
"""Trials per layout in step 2, unless the limit on work allows fewer."""
SWEEPS = 12
"""Trials per layout and position in step 3, unless the limit on work allows fewer."""
PIECE_WORK = 20
"""Entries that take as long to handle as one piece."""
LEVEL_WEIGHT = 1e-4
"""Weight of a level relative to the one before it, where a pass improves several."""


class Pass(NamedTuple):
    """The role of the levels in one run of the three steps."""

    moved: Grouping
    """The level whose groups are cut into pieces."""
    fixed: Sequence[Grouping]
    """The levels on which each position keeps its group."""
    improved: Sequence[Grouping]
    """The levels whose traffic is minimised."""


@dataclass(frozen=True, eq=False)
class Layout:
    """Pieces of groups along a path. The nodes that land on spare positions stay unused."""

    path: IntArray
    """All positions, then the spare ones; sorted by pool."""
    pieces: list[IntArray]
    """The nodes of each piece."""


class GroupSearch:
    """One pass from the order `start`. Orders here also list the spare nodes, at the end."""

    def __init__(self, search_pass: Pass, start: IntArray, rng: np.random.Generator) -> None:
        moved, fixed, improved = search_pass
        self.allocation = moved.allocation
        self.training = moved.traffic
        self.rng = rng
        self.is_first_pass = not fixed and len(improved) == 1

        self.group = moved.group
        """The group of each node, on the moved level."""
        self.members = moved.members
        """The nodes of each group."""
        self.bound_shares = moved.bound.shares
        """How many nodes each group contributes in the solution of the lower bound."""
        self.weighted_levels = [
            (LEVEL_WEIGHT**index, level.group) for index, level in enumerate(improved)
        ]
        """For each improved level: its weight, and the group of each node."""

        # A position may only take a node of the same pool as its node in `start`. Dividing the
        # user's pools by the groups of the fixed levels keeps these levels unchanged.
        pool_and_groups = np.column_stack([self.allocation.pool, *(level.group for level in fixed)])
        _, pool = np.unique(pool_and_groups, axis=0, return_inverse=True)
        self.pool = pool.ravel()
        self.start = np.append(start, np.setdiff1d(np.arange(len(self.group)), start))

        shape = (len(self.group), len(self.group))
        sent = sparse.csr_array(shape)
        for phase in self.allocation.phases:
            sent = sent + sparse.csr_array((phase.size, (phase.source, phase.target)), shape)
        self.bytes_between = sparse.csr_array(sent + sent.T)
        """Bytes between two positions, both ways together."""
        self.pairs = sparse.triu(self.bytes_between, format="coo")
        """The same, with each pair of positions listed once."""

    def leaving(self, order: IntArray) -> float:
        """Return the weighted bytes that leave the groups of the improved levels."""
        total = 0.0
        for weight, group_of_node in self.weighted_levels:
            group = group_of_node[order]
            is_cut = group.take(self.pairs.row) != group.take(self.pairs.col)
            total += weight * float((self.pairs.data * is_cut).sum())
        return total

    def orders(self) -> Iterator[IntArray]:
        """Run the three steps, and yield the order of each layout and of each improvement."""
        traffic_of: dict[Layout, float] = {}
        for layout in self._layouts():
            order = self._order_of(layout)
            traffic_of[layout] = self.leaving(order)
            yield order

        max_layouts = LAYOUTS_IMPROVED if self.is_first_pass else LATER_LAYOUTS_IMPROVED
        max_work = WORK if self.is_first_pass else LATER_WORK
        work_per_trial = (self.pairs.nnz + len(self.group)) * len(self.weighted_levels)
        swaps = min(SWEEPS * self.allocation.nodes, max_work // work_per_trial)
        for layout in sorted(traffic_of, key=traffic_of.__getitem__)[:max_layouts]:
            affordable = max_work // (work_per_trial + PIECE_WORK * len(layout.pieces))
            order = self._rearranged(layout, min(REARRANGEMENTS, affordable))
            yield order
            yield self._swapped(order, swaps)

        yield self._swapped(self.start, swaps)

    def sorted_within_groups(self, order: IntArray) -> IntArray:
        """Return the order in which each group fills the same positions, but sorted by subgroup."""
        nodes = self.allocation.by_path  # Sorted by their groups on all levels, then by name.

        # Two stable sorts by group and pool pair the k-th such position with the k-th such node.
        positions = np.lexsort((self.pool[order], self.group[order]))
        sorted_order = np.empty_like(nodes)
        sorted_order[positions] = nodes[np.lexsort((self.pool[nodes], self.group[nodes]))]
        return sorted_order

    def _layouts(self) -> Iterator[Layout]:
        """Yield layouts for strips of several heights, with pieces of several sizes."""
        stages = self.training.pipeline
        width = self.allocation.width
        heights = {stages, *(height for height in (1, 2, 3, 4, 6, 8, 16) if height < stages)}
        block_widths = {1, self.training.expert_group}

        # A group contributes either all its nodes, or as many as the lower bound suggests.
        share_options = (np.bincount(self.group), self.bound_shares)
        pieces_by_unit: dict[int, list[list[IntArray]]] = {}
        for height, block_width in itertools.product(sorted(heights), sorted(block_widths)):
            path = self._path(height, block_width)

            # Pieces are multiples of a node, a block's row, a block, a stage or a strip.
            for unit in sorted({1, block_width, height * block_width, width, height * width}):
                if unit not in pieces_by_unit:
                    pieces_by_unit[unit] = [self._pieces(unit, shares) for shares in share_options]
                for pieces in pieces_by_unit[unit]:
                    yield Layout(path, pieces)

    def _path(self, height: int, block_width: int) -> IntArray:
        """Return a path along strips of `height` stages, in blocks of `block_width` columns.

        With strips of 2 stages and blocks of 1 column, it visits a grid in this order:

             0  3  4
             1  2  5
            10  9  6
            11  8  7
        """
        stage, column = np.divmod(np.arange(self.allocation.nodes), self.allocation.width)
        strip = stage // height
        block = column // block_width

        # The path snakes: odd strips run from right to left, and odd blocks from bottom to top.
        block_rank = np.where(strip % 2, -block, block)
        stage_rank = np.where(block % 2, -stage, stage)
        positions = np.lexsort((column, stage_rank, block_rank, strip))  # The last key comes first.

        spare = np.arange(self.allocation.nodes, len(self.group))
        path = np.concatenate([positions, spare])
        pool = self.pool[self.start[path]]
        return path[np.argsort(pool, kind="stable")]

    def _pieces(self, unit: int, shares: IntArray) -> list[IntArray]:
        """Cut each group into up to three pieces, and return these kind by kind, largest first.

        The kinds are the largest multiple of `unit` within the group's share, the remainder of the
        share, and the surplus beyond the share.
        """
        multiples, remainders, surpluses = [], [], []
        for members, share in zip(self.members, shares, strict=True):
            rounded_share = share // unit * unit
            multiples.append(members[:rounded_share])
            remainders.append(members[rounded_share:share])
            surpluses.append(members[share:])

        pieces = []
        for kind in (multiples, remainders, surpluses):
            pieces += sorted((piece for piece in kind if len(piece)), key=len, reverse=True)
        return pieces

    def _order_of(self, layout: Layout) -> IntArray:
        # The path is sorted by pool, so sorting the nodes likewise matches their pools.
        nodes = np.concatenate(layout.pieces)
        order = np.empty_like(nodes)
        order[layout.path] = nodes[np.argsort(self.pool[nodes], kind="stable")]
        return order

    def _rearranged(self, layout: Layout, trials: int) -> IntArray:
        """Return the order after random swaps and moves of pieces that add no bytes."""
        order = self._order_of(layout)
        traffic = self.leaving(order)
        for _ in range(trials):
            pieces = list(layout.pieces)
            one, other = self.rng.integers(len(pieces), size=2)
            if self.rng.random() < 0.5:
                pieces[one], pieces[other] = pieces[other], pieces[one]
            else:
                pieces.insert(other, pieces.pop(one))

            trial_layout = Layout(layout.path, pieces)
            trial_order = self._order_of(trial_layout)
            trial_traffic = self.leaving(trial_order)
            if trial_traffic <= traffic:
                layout = trial_layout
                order = trial_order
                traffic = trial_traffic
        return order

    def _swapped(self, order: IntArray, trials: int) -> IntArray:
        """Return the order after giving random positions their best swap that adds no bytes."""
        order = order.copy()
        pool = self.pool[order]
        gains_by_level = self._weighted_gains(order)
        for position in self.rng.integers(self.allocation.nodes, size=trials).tolist():
            if not any(gains.is_on_border[position] for _, gains in gains_by_level):
                continue

            # The partner must be in another group, but in the same pool.
            by_level = [weight * gains.savings(position) for weight, gains in gains_by_level]
            savings = np.sum(by_level, axis=0)
            group = self.group[order]
            savings[(group == group[position]) | (pool != pool[position])] = -np.inf
            if savings.max() < 0:
                continue

            best_partners = np.flatnonzero(savings == savings.max())
            partner = int(self.rng.choice(best_partners))
            order[[position, partner]] = order[[partner, position]]
            gains_by_level = self._weighted_gains(order)
        return order

    def _weighted_gains(self, order: IntArray) -> list[tuple[float, SwapGains]]:
        return [
            (weight, SwapGains(self.bytes_between, group[order]))
            for weight, group in self.weighted_levels
        ]
