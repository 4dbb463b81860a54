"""Random exchanges of nodes for local search, aimed at the flows on overloaded links.

Here an order lists the spare nodes after the job's positions. An exchange swaps the nodes of two
equally long lists of positions, its *sides*.

Each flow between two positions has a *blame*, the weighted overload on its route. One side of an
exchange contains an end of a flow, which is drawn in proportion to its blame.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rank_placement.cables import Cables
from planner.solvers.rank_placement.loads import Loads

BATCH = 64
"""Pairs of nodes that one step of the search tries."""


class ExchangeSampler:
    """Draws exchanges for the current order of `loads`.

    `expert_group` is the number of consecutive columns that form an expert-parallel group.
    """

    def __init__(
        self, cables: Cables, loads: Loads, expert_group: int, rng: np.random.Generator
    ) -> None:
        self._loads = loads
        self._job = cables.allocation
        self._stages = self._job.nodes // self._job.width
        self._expert_group = expert_group
        self._rng = rng

        # A site is a set of nodes on the same leaves. Each is a slice of `_nodes_by_site`.
        self._site = cables.routes.site
        self._nodes_by_site = np.argsort(self._site, kind="stable")
        self._site_size = np.bincount(self._site)
        self._site_start = self._site_size.cumsum() - self._site_size

    def sample(self, cumulative_blame: FloatArray) -> tuple[IntArray, IntArray]:
        """Return the two sides of some exchanges, each as position[move, k].

        Most batches exchange single nodes (k = 1). The others exchange `height` consecutive stages
        of two pipelines, or `length` consecutive nodes within stages. `cumulative_blame` is the
        running sum of the blame over the flows.
        """
        height, length = self._sample_block_shape()
        count = max(BATCH // (height * length), 8)
        sides = self._sample_pairs(cumulative_blame, count)[:, :, None]  # [side, move, k]
        if height > 1:
            sides = self._extend_along_pipelines(sides, height)
        elif length > 1:
            sides = self._extend_within_stages(sides, length)

        # The sides must not overlap, and each node must stay in a position of its pool.
        these, those = sides
        order, pool = self._loads.order, self._job.pool
        is_allowed = (pool[order[these]] == pool[order[those]]).all(axis=1)
        is_allowed &= (these[:, :, None] != those[:, None]).all(axis=(1, 2))
        return these[is_allowed], those[is_allowed]

    def _sample_block_shape(self) -> tuple[int, int]:
        """Return the height and the length of the sides; at least one of them is 1."""
        draw = self._rng.random()
        if draw >= 1 / 4:
            return 1, 1
        if draw < 1 / 8:
            return int(self._rng.integers(1, self._stages + 1)), 1
        if self._expert_group > 1:
            return 1, self._expert_group
        return 1, int(self._rng.integers(min(self._job.width, 8))) + 1

    def _extend_along_pipelines(self, sides: IntArray, height: int) -> IntArray:
        """Give both sides the same `height` stages, around that of the first side."""
        stage, column = self._stage_and_column(sides)
        first_stage = stage[0] - self._rng.integers(height, size=stage[0].shape)
        block_stages = first_stage.clip(0, self._stages - height) + np.arange(height)
        return np.asarray(block_stages * self._job.width + column)

    def _extend_within_stages(self, sides: IntArray, length: int) -> IntArray:
        """Give each side `length` columns, from the start of its expert group on."""
        stage, column = self._stage_and_column(sides)
        first_column = column - column % self._expert_group
        block_columns = (first_column + np.arange(length)) % self._job.width
        return np.asarray(stage * self._job.width + block_columns)

    def _stage_and_column(self, positions: IntArray) -> tuple[IntArray, IntArray]:
        """Locate positions in the grid; spare ones wrap around into it."""
        return np.divmod(positions % self._job.nodes, self._job.width)

    def _sample_pairs(self, cumulative_blame: FloatArray, count: int) -> IntArray:
        """Return positions [2, count]: an end of a flow drawn by its blame, and a partner."""
        loads, rng = self._loads, self._rng
        flow = np.searchsorted(cumulative_blame, rng.random(count) * cumulative_blame[-1])
        source, target = loads.source[flow], loads.target[flow]
        ends = np.array([source, target])
        # `ends` is [source or target, draw]. Pick one end per draw, twice independently.
        moved, anchor = ends[rng.integers(2, size=(2, count)), np.arange(count)]

        # Half of the partners are on the leaves of `anchor`, a second draw among the flow's ends.
        site = self._site[loads.order[anchor]]
        near_node = self._nodes_by_site[
            self._site_start[site] + rng.integers(self._site_size[site])
        ]
        is_near = rng.random(count) < 0.5
        any_node = rng.integers(len(self._site), size=count)

        position_of_node = np.argsort(loads.order)
        return np.array([moved, position_of_node[np.where(is_near, near_node, any_node)]])
