"""A mutable routing of equally split flows on a graph, with greedy choice of a flow's split.

Each flow uses a subset of its candidate paths, with an equal share on each, and arc loads are
updated incrementally. The utilisation of an arc is its load over its rate, and the bottleneck of a
path is its most utilised arc. To split a flow k ways, the k paths with the least utilised
bottlenecks are taken; all values of k are evaluated at once.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph.path_set import PathSet

IMPROVEMENT_FACTOR = 1 - 1e-12
"""A utilisation must fall below this factor to be better by more than rounding error."""
PathChoice = tuple[int, ...]
"""A split: the numbers of the candidate paths that a flow uses; empty while it is removed."""


@dataclass(frozen=True, eq=False)
class _PathIncidence:
    """The candidate paths of one pair of nodes, as a path-arc incidence matrix."""

    arcs: IntArray
    """The arcs that lie on any of the paths."""
    rate: FloatArray
    """The rate of each of these arcs."""
    matrix: FloatArray
    """By [path, position in `arcs`]: 1 if the path has the arc, and else 0."""


class EqualSplitRouting:
    """How each flow is split over its candidate paths, and the load of each arc.

    Flows with the same two ends share their candidates. `paths.pair[flow]` numbers that pair of
    nodes, and `paths.paths[pair]` lists its candidates, each as a sequence of arcs.
    """

    def __init__(self, flows: Flows, paths: PathSet) -> None:
        self.flows = flows
        self.paths = paths
        self._rate = paths.network.rate
        self._incidence_by_pair: dict[int, _PathIncidence] = {}

        self.chosen: list[PathChoice] = [()] * len(flows)
        """The split of each flow."""
        self._load: FloatArray = np.zeros(len(self._rate))

    def utilisation(self) -> float:
        """Return the highest load over rate of any arc."""
        return float((self._load / self._rate).max(initial=0.0))

    def restore(self, chosen: list[PathChoice]) -> None:
        """Replace the splits of all flows, and recompute the loads."""
        self._load[:] = 0.0
        self.chosen = [()] * len(chosen)
        for flow in self.flows.largest_first:  # Flow numbers, by descending size.
            self.put(flow, chosen[flow])

    def put(self, flow: int, chosen: PathChoice) -> None:
        """Split a flow over the chosen paths, or remove it if there are none."""
        incidence = self._incidence_of(flow)
        size = float(self.flows.size[flow])

        # Take the old subflows off their arcs, and add the new ones.
        for split, amount in ((self.chosen[flow], -size), (chosen, size)):
            if split:
                subflows_on_arc = incidence.matrix[list(split)].sum(axis=0)
                self._load[incidence.arcs] += subflows_on_arc * (amount / len(split))
        self.chosen[flow] = chosen

    def place(self, flow: int) -> None:
        """Give a removed flow its best split."""
        _, split = self.best_split(flow)
        self.put(flow, split)

    def best_split(self, flow: int) -> tuple[float, PathChoice]:
        """Return the least bottleneck utilisation for a removed flow, and the split that has it."""
        utilisation, is_picked = self._evaluate_splits(flow)

        # `argmax` finds the first split that is best up to rounding error: that of fewest subflows.
        best = int(np.argmax(utilisation <= utilisation.min() / IMPROVEMENT_FACTOR))
        return float(utilisation[best]), _as_split(is_picked[best])

    def fewest_within(self, flow: int, limit: float) -> PathChoice:
        """Return a removed flow's smallest split within the utilisation `limit`; () if none is."""
        utilisation, is_picked = self._evaluate_splits(flow)
        fitting = np.flatnonzero(utilisation <= limit)
        return _as_split(is_picked[fitting[0]]) if len(fitting) else ()

    def flows_of_busiest(self, rng: np.random.Generator | None = None) -> list[int]:
        """Return the flows with a subflow on the busiest arc; `rng` breaks ties between arcs."""
        utilisation = self._load / self._rate
        if rng is None:
            arc = int(utilisation.argmax())
        else:
            busiest_arcs = np.flatnonzero(utilisation >= utilisation.max() * IMPROVEMENT_FACTOR)
            arc = int(rng.choice(busiest_arcs))
        return [flow for flow in self.flows.largest_first if self._uses(flow, arc)]

    def relieve(self, lower_bound: float, run: Run) -> None:
        """Re-split flows of the busiest arc until that fails or `lower_bound` is reached."""
        while self.utilisation() > lower_bound and run.stopping() is None:
            limit = self.utilisation() * IMPROVEMENT_FACTOR

            # `any` stops at the first flow that gets a better split.
            if not any(self._resplit(flow, limit) for flow in self.flows_of_busiest()):
                return

    def _resplit(self, flow: int, limit: float) -> bool:
        """Re-split a flow so that all its arcs stay below `limit`; return whether that worked."""
        old_split = self.chosen[flow]
        self.put(flow, ())

        utilisation, new_split = self.best_split(flow)
        is_better = utilisation < limit
        self.put(flow, new_split if is_better else old_split)
        return is_better

    def _uses(self, flow: int, arc: int) -> bool:
        candidates = self.paths.paths[self.paths.pair[flow]]
        return any(arc in candidates[number] for number in self.chosen[flow])

    def _evaluate_splits(self, flow: int) -> tuple[FloatArray, NDArray[np.bool_]]:
        """Evaluate a removed flow's k-way split, for each k up to its number of candidates.

        Returns two arrays whose row k - 1 describes that split: the highest utilisation of any arc
        that it uses, and a mask of the paths that it picks.
        """
        incidence = self._incidence_of(flow)
        load = self._load[incidence.arcs]
        k = np.arange(1, len(incidence.matrix) + 1)
        subflow_size = float(self.flows.size[flow]) / k[:, None]

        # Judge each path by its bottleneck with one subflow added, and pick the k best paths.
        arc_utilisation = (load + subflow_size) / incidence.rate  # By [k - 1, arc].
        on_paths = arc_utilisation[:, None, :] * incidence.matrix  # By [k - 1, path, arc].
        path_utilisation = on_paths.max(axis=2)  # By [k - 1, path].
        best_first = np.argsort(path_utilisation, axis=1, kind="stable")

        # Mark the first k paths of each row's ranking. For k = 2, the ranking [2, 0, 1] gives the
        # mask [True, False, True].
        is_picked = np.empty(best_first.shape, dtype=bool)
        is_among_first_k = k[None, :] <= k[:, None]  # By [k - 1, position in `best_first`].
        np.put_along_axis(is_picked, best_first, is_among_first_k, axis=1)

        # The picked paths may share arcs, which then carry several subflows.
        subflows_on_arc = is_picked.astype(float) @ incidence.matrix  # By [k - 1, arc].
        utilisation = (load + subflow_size * subflows_on_arc) / incidence.rate
        return np.where(subflows_on_arc > 0, utilisation, 0.0).max(axis=1), is_picked

    def _incidence_of(self, flow: int) -> _PathIncidence:
        """Return the incidence matrix of a flow's candidates, which is built once per pair."""
        pair = int(self.paths.pair[flow])
        if pair not in self._incidence_by_pair:
            candidates = self.paths.paths[pair]
            arcs = np.unique(np.concatenate([np.array(path) for path in candidates]))
            matrix = np.zeros((len(candidates), len(arcs)))
            for row, path in enumerate(candidates):
                matrix[row, np.searchsorted(arcs, path)] = 1.0
            self._incidence_by_pair[pair] = _PathIncidence(arcs, self._rate[arcs], matrix)
        return self._incidence_by_pair[pair]

    def plan(self) -> ExplicitPathsPlan:
        """Return the subflows of all flows as a plan."""
        flows = self.flows.crossing_ids
        subflow_paths = []
        for flow, pair in zip(flows.tolist(), self.paths.pair[flows].tolist(), strict=True):
            for number in self.chosen[flow]:
                subflow_paths.append(self.paths.paths[pair][number])

        count = np.array([len(self.chosen[flow]) for flow in flows.tolist()], dtype=np.int64)
        size = np.repeat(self.flows.size[flows] / count, count)
        return Paths.from_lists(subflow_paths).plan(np.repeat(flows, count), size)


def _as_split(is_picked: NDArray[np.bool_]) -> PathChoice:
    return tuple(np.flatnonzero(is_picked).tolist())
