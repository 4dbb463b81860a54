"""A mutable routing of equally split flows on a graph, with greedy choice of a flow's split.

Each flow uses a subset of its candidate paths, with an equal share on each, and arc loads are
updated incrementally. To split a flow k ways, the k paths with the least utilised bottlenecks are
taken; all k are evaluated at once.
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
"""The candidate paths that a flow uses; empty while the flow is removed."""


@dataclass(frozen=True, eq=False)
class _PathIncidence:
    """The paths of one pair of nodes."""

    arcs: IntArray
    """The arcs of any of them."""
    rate: FloatArray
    table: FloatArray
    """1 where a path (row) has an arc (column)."""


class EqualSplitRouting:
    """How each flow is split, and the load of each arc."""

    def __init__(self, flows: Flows, paths: PathSet) -> None:
        self.flows, self.paths = flows, paths
        self._rate = paths.network.rate
        self._incidences: dict[int, _PathIncidence] = {}
        self.chosen: list[PathChoice] = [()] * len(flows)
        self._load: FloatArray = np.zeros(len(self._rate))

    def utilisation(self) -> float:
        """Return the highest load over rate of any arc."""
        return float((self._load / self._rate).max(initial=0.0))

    def restore(self, chosen: list[PathChoice]) -> None:
        """Return to an earlier choice of paths for all flows."""
        self._load[:] = 0.0
        self.chosen = [()] * len(chosen)
        for flow in self.flows.largest_first:
            self.put(flow, chosen[flow])

    def put(self, flow: int, chosen: PathChoice) -> None:
        """Split a flow over the chosen paths, or remove it if there are none."""
        incidence, size = self._incidence_of(flow), float(self.flows.size[flow])
        for paths, sign in ((self.chosen[flow], -1), (chosen, 1)):
            if paths:
                share = incidence.table[list(paths)].sum(axis=0) * (sign * size / len(paths))
                self._load[incidence.arcs] += share
        self.chosen[flow] = chosen

    def best_split(self, flow: int) -> tuple[float, PathChoice]:
        """Return the least bottleneck utilisation for a removed flow, and the split that has it.

        Ties go to the fewest subflows.
        """
        utilisation, picked = self._evaluate_splits(flow)
        best = int(np.argmax(utilisation <= utilisation.min() / IMPROVEMENT_FACTOR))
        return float(utilisation[best]), _chosen(picked[best])

    def fewest_within(self, flow: int, limit: float) -> PathChoice:
        """Return the split of fewest subflows that keeps all arcs within `limit`, or ()."""
        utilisation, picked = self._evaluate_splits(flow)
        fits = np.flatnonzero(utilisation <= limit)
        return _chosen(picked[fits[0]]) if len(fits) else ()

    def users_of_busiest(self, rng: np.random.Generator | None = None) -> list[int]:
        """Return the flows with a subflow on the busiest arc, or on one drawn from the busiest."""
        utilisation = self._load / self._rate
        arc = int(utilisation.argmax())
        if rng is not None:
            arc = int(
                rng.choice(np.flatnonzero(utilisation >= utilisation.max() * IMPROVEMENT_FACTOR))
            )
        return [flow for flow in self.flows.largest_first if self._uses(flow, arc)]

    def relieve(self, lower_bound: float, run: Run) -> None:
        """Re-split flows of the busiest arc until that fails or `lower_bound` is reached."""
        while self.utilisation() > lower_bound and run.stopping() is None:
            limit = self.utilisation() * IMPROVEMENT_FACTOR
            if not any(self._resplit(flow, limit) for flow in self.users_of_busiest()):
                return

    def _resplit(self, flow: int, limit: float) -> bool:
        """Re-split a flow so that all its arcs stay below `limit`; return whether that worked."""
        old = self.chosen[flow]
        self.put(flow, ())
        utilisation, chosen = self.best_split(flow)
        self.put(flow, chosen if utilisation < limit else old)
        return utilisation < limit

    def _uses(self, flow: int, arc: int) -> bool:
        paths = self.paths.paths[self.paths.pair[flow]]
        return any(arc in paths[number] for number in self.chosen[flow])

    def _evaluate_splits(self, flow: int) -> tuple[FloatArray, NDArray[np.bool_]]:
        """Return the bottleneck utilisation[k - 1] and picked[k - 1, path] of each k-way split."""
        incidence, size = self._incidence_of(flow), float(self.flows.size[flow])
        load = self._load[incidence.arcs]
        subflows = np.arange(1, len(incidence.table) + 1)
        of_arc = (load + size / subflows[:, None]) / incidence.rate
        of_path = (of_arc[:, None, :] * incidence.table).max(axis=2)
        order = np.argsort(of_path, axis=1, kind="stable")
        picked = np.empty(order.shape, dtype=bool)
        np.put_along_axis(picked, order, subflows[None, :] <= subflows[:, None], axis=1)
        taken = picked.astype(float) @ incidence.table
        utilisation = (load + size / subflows[:, None] * taken) / incidence.rate
        return np.where(taken > 0, utilisation, 0.0).max(axis=1), picked

    def _incidence_of(self, flow: int) -> _PathIncidence:
        pair = int(self.paths.pair[flow])
        if pair not in self._incidences:
            paths = self.paths.paths[pair]
            arcs = np.unique(np.concatenate([np.array(path) for path in paths]))
            table = np.zeros((len(paths), len(arcs)))
            for row, path in enumerate(paths):
                table[row, np.searchsorted(arcs, path)] = 1.0
            self._incidences[pair] = _PathIncidence(arcs, self._rate[arcs], table)
        return self._incidences[pair]

    def plan(self) -> ExplicitPathsPlan:
        """Return the subflows of all flows as a plan."""
        crossing = self.flows.crosses
        count = np.array([len(self.chosen[flow]) for flow in crossing.tolist()], dtype=np.int64)
        paths = [
            self.paths.paths[pair][number]
            for flow, pair in zip(
                crossing.tolist(), self.paths.pair[crossing].tolist(), strict=True
            )
            for number in self.chosen[flow]
        ]
        size = np.repeat(self.flows.size[crossing] / count, count)
        return Paths.from_lists(paths).plan(np.repeat(crossing, count), size)


def _chosen(picked: NDArray[np.bool_]) -> PathChoice:
    return tuple(np.flatnonzero(picked).tolist())
