"""Random exchanges of nodes for local search, aimed at the flows on overloaded links.

An order gives each position of the job a node, and lists the spare nodes after them. The positions
form a grid of `width` columns, with position = stage * width + column; a column is a pipeline.
An exchange swaps the nodes of two equally long lists of positions, its *sides*.

Each flow between two positions has a *blame*, the weighted overload on its route. One side of an
exchange contains an end of a flow, which is drawn in proportion to its blame.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rank_placement.cables import Cables
from planner.solvers.rank_placement.loads import Loads

# This constant, and the probabilities of the moves, are tuning values.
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
        rng, job = self._rng, self._job
        stages = job.nodes // job.width
        height = length = 1
        draw = rng.random()
        if draw < 1 / 8:
            height = int(rng.integers(1, stages + 1))
        elif draw < 1 / 4 and self._expert_group > 1:
            length = self._expert_group
        elif draw < 1 / 4:
            length = int(rng.integers(min(job.width, 8))) + 1

        count = max(BATCH // (height * length), 8)
        sides = self._sample_pairs(cumulative_blame, count)[:, :, None]  # [side, move, k]

        # Extend each position to a block of the grid. Spare positions are mapped into the grid.
        if height * length > 1:
            stage, column = np.divmod(sides % job.nodes, job.width)
            if height > 1:
                # Both sides get the same stages, around that of the first side.
                first_stage = stage[0] - rng.integers(height, size=(count, 1))
                block_stages = first_stage.clip(0, stages - height) + np.arange(height)
                sides = block_stages * job.width + column
            else:
                first_column = column - column % self._expert_group
                sides = stage * job.width + (first_column + np.arange(length)) % job.width

        # The sides must not overlap, and each node must stay in a position of its pool.
        these, those = sides
        order = self._loads.order
        is_allowed = (job.pool[order[these]] == job.pool[order[those]]).all(axis=1)
        is_allowed &= (these[:, :, None] != those[:, None]).all(axis=(1, 2))
        return these[is_allowed], those[is_allowed]

    def _sample_pairs(self, cumulative_blame: FloatArray, count: int) -> IntArray:
        """Return positions [2, count]: an end of a flow drawn by its blame, and a partner."""
        loads, rng = self._loads, self._rng
        flow = np.searchsorted(cumulative_blame, rng.random(count) * cumulative_blame[-1])
        ends = np.array([loads.source[flow], loads.target[flow]])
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
