"""Candidate paths per pair of nodes: all simple paths if they are few, or those of the flow LP."""

import itertools

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import SpentError
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.proofs.simple_paths import SimplePaths
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph.column_generation import PathMaster
from planner.solvers.flow_splitting.search.graph.paths_plan import flow_paths

MAX_LP_PATHS = 16
"""Most paths per pair that are taken from the LP."""
MAX_ENUMERATED_PAIRS = 400
"""Pairs of nodes up to which all their paths may be listed."""
MAX_ENUMERATED_PATHS = 24
"""Enumeration is abandoned if any pair has more simple paths than this."""

Path = tuple[int, ...]


class PathSet:
    """Different paths for each pair of nodes with traffic, good ones first."""

    def __init__(self, network: ArcNetwork, flows: Flows) -> None:
        self.network = network
        key = flows.source[flows.crosses] * network.nodes + flows.target[flows.crosses]
        self._keys, pair = np.unique(key, return_inverse=True)
        self.pair: IntArray = np.full(len(flows), -1, dtype=np.int64)
        """Pair[flow]; -1 where a flow stays at its node."""
        self.pair[flows.crosses] = pair
        self.paths: list[list[Path]] = [[] for _ in self._keys]
        self.is_complete = False
        """Whether every simple path is there."""

    def __len__(self) -> int:
        return len(self.paths)

    def add(self, pair: IntArray, paths: Paths) -> None:
        """Add paths of pairs, in the order given, as far as they are not known yet."""
        for number, path in zip(pair.tolist(), paths.lists(), strict=True):
            known = self.paths[number]
            if len(known) < MAX_LP_PATHS and path not in known:
                known.append(path)

    def include(self, flow: int, path: Path) -> int:
        """Return the number of a path among those of a flow, adding it if it is new."""
        known = self.paths[self.pair[flow]]
        if path not in known:
            known.append(path)
        return known.index(path)

    def add_master(self, master: PathMaster) -> None:
        """Add the paths of column generation, those that carry most first."""
        flow, paths = flow_paths(master, MAX_LP_PATHS)
        self.add(self.pair[flow], paths)

    def complete(self) -> None:
        """Enumerate all simple paths, shortest first; do nothing if there are too many."""
        if len(self) > MAX_ENUMERATED_PAIRS:
            return
        search = SimplePaths(self.network)
        all_paths = []
        for ends in zip(*np.divmod(self._keys, self.network.nodes), strict=True):
            source, target = (int(end) for end in ends)
            try:
                paths = list(
                    itertools.islice(search.between(source, target), MAX_ENUMERATED_PATHS + 1)
                )
            except SpentError:
                return
            if len(paths) > MAX_ENUMERATED_PATHS:
                return
            all_paths.append(sorted(paths, key=len))
        self.paths, self.is_complete = all_paths, True
