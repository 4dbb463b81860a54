"""Candidate paths for each pair of nodes that exchanges traffic.

On a small graph every simple path is a candidate, so that a search over them is exact. Otherwise
they are the paths that column generation found for the flow LP.
"""

import itertools

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import SpentError
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.proofs.simple_paths import SimplePaths
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph.path_master import PathMaster
from planner.solvers.flow_splitting.search.graph.paths_plan import flow_paths

MAX_LP_PATHS = 16
"""Most paths per pair that are taken from the LP."""
MAX_ENUMERATED_PAIRS = 400
"""Pairs of nodes up to which all their paths may be listed."""
MAX_ENUMERATED_PATHS = 24
"""Enumeration is abandoned if any pair has more simple paths than this."""

Path = tuple[int, ...]
"""The arcs of a path, from source to target."""


class PathSet:
    """Distinct paths for each pair of nodes with traffic, the most promising first."""

    def __init__(self, network: ArcNetwork, flows: Flows) -> None:
        self.network = network

        # A pair is identified by the key source * nodes + target.
        key = flows.source[flows.crossing_ids] * network.nodes + flows.target[flows.crossing_ids]
        self._pair_keys, pair = np.unique(key, return_inverse=True)
        self.pair: IntArray = np.full(len(flows), -1, dtype=np.int64)
        """The index of each flow's pair; -1 if a flow stays at its node."""
        self.pair[flows.crossing_ids] = pair

        self.paths: list[list[Path]] = [[] for _ in self._pair_keys]
        """The candidates of each pair."""
        self.is_complete = False
        """Whether every simple path is a candidate."""

    def __len__(self) -> int:
        return len(self.paths)

    def add(self, pair: IntArray, paths: Paths) -> None:
        """Add path i to the candidates of `pair[i]`, if it is new and they are not yet full."""
        for pair_number, path in zip(pair.tolist(), paths.lists(), strict=True):
            candidates = self.paths[pair_number]
            if len(candidates) < MAX_LP_PATHS and path not in candidates:
                candidates.append(path)

    def include(self, flow: int, path: Path) -> int:
        """Return the position of a path among a flow's candidates, adding it if it is new."""
        candidates = self.paths[self.pair[flow]]
        if path not in candidates:
            candidates.append(path)
        return candidates.index(path)

    def add_master(self, master: PathMaster) -> None:
        """Add the paths that column generation has found, those with the most traffic first."""
        flow, paths = flow_paths(master, MAX_LP_PATHS)  # Path i belongs to `flow[i]`.
        self.add(self.pair[flow], paths)

    def complete(self) -> None:
        """Enumerate all simple paths, shortest first; do nothing if there are too many."""
        if len(self) > MAX_ENUMERATED_PAIRS:
            return

        enumerator = SimplePaths(self.network)
        all_paths = []
        for key in self._pair_keys.tolist():
            source, target = divmod(key, self.network.nodes)
            try:
                paths = list(
                    itertools.islice(enumerator.between(source, target), MAX_ENUMERATED_PATHS + 1)
                )
            except SpentError:  # The enumerator has reached its limit on work.
                return
            if len(paths) > MAX_ENUMERATED_PATHS:
                return
            all_paths.append(sorted(paths, key=len))

        self.paths = all_paths
        self.is_complete = True
