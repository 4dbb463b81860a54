"""Single-path routing on a graph by bottleneck shortest paths, with ruin and recreate.

A flow is routed on the path that minimises the highest utilisation of its arcs. Construction does
this largest flow first, local search for the flows of the busiest arc, and ruin and recreate
(Schrimpf et al. 2000) for random sets of flows. Such paths may take long detours that leave no
capacity for others, so ruin and recreate can also take shortest paths under a convex cost per arc.
"""

import copy
import heapq
import operator
from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.trees import Paths, shortest_trees

_IMPROVEMENT_FACTOR = 1 - 1e-12
"""A utilisation must fall below this factor to be better by more than rounding error."""
MAX_REMOVED_FLOWS = 40
"""Most flows that are removed at a time."""
PATIENCE = 150
"""Failed attempts in a row after which ruin and recreate ends."""
POWER = 20
"""Exponent of a utilisation in the congestion; a tuning value."""
_MAX_RATIO = 1e6
"""Utilisations are capped at this multiple of the reference, so that their powers stay finite."""


class SinglePathRouting:
    """One path for each flow, and the load of each arc."""

    def __init__(self, network: ArcNetwork, flows: Flows, free_utilisation: float = 0.0) -> None:
        """Start without paths; path choice ignores utilisations up to `free_utilisation`."""
        self._free_utilisation = free_utilisation
        self._network, self._flows, self._rate = network, flows, network.rate
        self._tail, self._head = network.tail.tolist(), network.head.tolist()
        self._leaving: list[list[int]] = [[] for _ in range(network.nodes)]
        for arc, tail in enumerate(self._tail):
            self._leaving[tail].append(arc)
        self.paths: list[tuple[int, ...]] = [()] * len(flows)
        self._load: FloatArray = np.zeros(len(network.rate))

    def utilisation(self) -> float:
        """Return the highest load over rate of any arc."""
        return float((self._load / self._rate).max(initial=0.0))

    @property
    def crossing(self) -> list[int]:
        """The flows that leave their node, the largest first."""
        return self._flows.largest_first

    def copy(self) -> "SinglePathRouting":
        """Return a routing that may be changed without changing this one."""
        other = copy.copy(self)
        other.paths, other._load = self.paths.copy(), self._load.copy()
        return other

    def rank(self) -> tuple[float, int]:
        """Return the utilisation and how many arcs have it; less is better."""
        utilisation = self._load / self._rate
        return float(utilisation.max(initial=0.0)), int(
            (utilisation >= utilisation.max(initial=0.0) * _IMPROVEMENT_FACTOR).sum()
        )

    def congestion(self, reference: float) -> float:
        """Return the sum of (utilisation / `reference`) ** `POWER`, a smooth maximum."""
        return float(self._arc_congestion(self._load, reference).sum())

    def _arc_congestion(self, load: FloatArray, reference: float) -> FloatArray:
        utilisation = np.maximum(load / self._rate, self._free_utilisation)
        return np.asarray(np.minimum(utilisation / reference, _MAX_RATIO) ** POWER)

    def flows_of_busiest(self, rng: np.random.Generator) -> list[int]:
        """Return the flows of an arc drawn from those that are busiest."""
        utilisation = self._load / self._rate
        arc = int(
            rng.choice(np.flatnonzero(utilisation >= utilisation.max() * _IMPROVEMENT_FACTOR))
        )
        return self._flows_on(arc)

    def _flows_on(self, arc: int) -> list[int]:
        paths = self.paths
        return [flow for flow in self.crossing if arc in paths[flow]]

    def put(self, flow: int, path: tuple[int, ...]) -> None:
        """Give a flow another path."""
        size = self._flows.size[flow]
        self._load[list(self.paths[flow])] -= size
        self._load[list(path)] += size
        self.paths[flow] = path

    def place_longest_first(self, run: Run) -> None:
        """Give every flow, the largest first, the path whose bottleneck it loads least.

        Pinned flows come first. Flows for which the run leaves no time take their fastest paths.
        """
        pinned = () if self._flows.pins is None else self._flows.pins.hops
        for flow in self.crossing:
            if flow in pinned:
                self.put(flow, self.least_busy_path(flow)[1])

        order = [flow for flow in self.crossing if flow not in pinned]
        for done, flow in enumerate(order):
            if run.stopping() is not None:
                self._place_fastest(np.array(order[done:]))
                return
            self.put(flow, self.least_busy_path(flow)[1])

    def _place_fastest(self, flows: IntArray) -> None:
        """Give flows without a path those of least sum of 1 / rate, all at once."""
        sources, row = np.unique(self._flows.source[flows], return_inverse=True)
        _, trees = shortest_trees(self._network, sources, 1 / self._rate)
        paths = trees.paths(row * self._network.nodes + self._flows.target[flows])
        size = self._flows.size[flows][paths.owner]
        self._load += sum_by(paths.arcs, size, len(self._rate))
        for flow, path in zip(flows.tolist(), paths.lists(), strict=True):
            self.paths[flow] = path

    def relieve(self, lower_bound: float, run: Run) -> None:
        """Reroute flows of the busiest arc until that fails or `lower_bound` is reached."""
        while self.utilisation() > lower_bound and run.stopping() is None:
            busiest = int((self._load / self._rate).argmax())
            limit = self.utilisation() * _IMPROVEMENT_FACTOR
            if not any(self._reroute(flow, limit) for flow in self._flows_on(busiest)):
                return

    def _reroute(self, flow: int, limit: float) -> bool:
        """Give a flow a path on which every arc stays below `limit`; `False` if there is none."""
        old = self.paths[flow]
        self.put(flow, ())
        utilisation, path = self.least_busy_path(flow)
        better = utilisation < limit
        self.put(flow, path if better else old)
        return better

    def least_busy_path(self, flow: int) -> tuple[float, tuple[int, ...]]:
        """Return the least bottleneck utilisation with the flow added, and a path that has it."""
        with_flow = (self._load + self._flows.size[flow]) / self._rate
        pins = self._flows.pins
        if pins is not None and flow in pins.hops:
            arcs = pins.shortest(flow, with_flow)
            return float(with_flow[arcs].max()), tuple(arcs)
        return self._best_path(flow, with_flow.tolist(), max, self._free_utilisation)

    def reinsert(self, flows: list[int], reference: float, rng: np.random.Generator) -> None:
        """Give each of some removed flows the path that adds the least `congestion`."""
        # Large flows have the fewest paths that fit, so they tend to go first.
        priority = self._flows.size[flows] * rng.uniform(0.5, 1, len(flows))
        pins = self._flows.pins
        for position in np.argsort(-priority).tolist():
            flow = flows[position]
            if pins is not None and flow in pins.hops:
                _, path = self.least_busy_path(flow)
            else:
                before = self._arc_congestion(self._load, reference)
                after = self._arc_congestion(self._load + self._flows.size[flow], reference)
                _, path = self._best_path(flow, (after - before).tolist(), operator.add, 0.0)
            self.put(flow, path)

    def _best_path(
        self, flow: int, weights: list[float], extend: Callable[[float, float], float], start: float
    ) -> tuple[float, tuple[int, ...]]:
        """Run Dijkstra's algorithm (1959) with `extend` as its sum; fewer hops win a tie."""
        source = int(self._flows.source[flow])
        target = int(self._flows.target[flow])
        reached: dict[int, int] = {}
        queue = [(start, 0, source, -1)]
        while queue:
            label, hops, node, arc = heapq.heappop(queue)
            if node in reached:
                continue
            reached[node] = arc
            if node == target:
                break
            for next_arc in self._leaving[node]:
                head = self._head[next_arc]
                if head not in reached:
                    entry = extend(label, weights[next_arc]), hops + 1, head, next_arc
                    heapq.heappush(queue, entry)

        path = []
        while node != source:
            path.append(reached[node])
            node = self._tail[reached[node]]
        return label, tuple(reversed(path))

    def plan(self) -> ExplicitPathsPlan:
        """Return the paths of all flows as a plan."""
        flows = self._flows.crosses
        paths = Paths.from_lists([self.paths[flow] for flow in flows.tolist()])
        return paths.plan(flows, self._flows.size[flows])


def recreate(
    routing: SinglePathRouting,
    lower_bound: float,
    run: Run,
    *,
    seed: int,
    tries: float,
    is_convex: bool = False,
) -> Iterator[SinglePathRouting]:
    """Yield ever better routings, until `lower_bound` is met or `tries` attempts in a row fail.

    If it `is_convex`, the search lowers the congestion of all arcs instead of the busiest one.
    """
    rng = np.random.default_rng(seed)
    current, best, failed = routing, routing.utilisation(), 0
    while best > lower_bound and failed < tries and run.stopping() is None:
        trial = current.copy()
        flows = flows_to_remove(trial.flows_of_busiest(rng), trial.crossing, MAX_REMOVED_FLOWS, rng)
        for flow in flows:
            trial.put(flow, ())

        if is_convex:
            trial.reinsert(flows, best, rng)
            is_accepted = trial.congestion(best) <= current.congestion(best)
        else:
            for flow in flows:
                trial.put(flow, trial.least_busy_path(flow)[1])
            trial.relieve(lower_bound, run)
            is_accepted = trial.rank() <= current.rank()

        failed += 1
        if is_accepted:
            current = trial
        if trial.utilisation() < best * _IMPROVEMENT_FACTOR:
            best, failed = trial.utilisation(), 0
            yield trial


def flows_to_remove(
    on_bottleneck: list[int], crossing: list[int], limit: int, rng: np.random.Generator
) -> list[int]:
    """Draw fewer than `limit` flows, half of them from the bottleneck, in random order."""
    count = int(rng.integers(2, limit))
    drawn = rng.permutation(on_bottleneck)[: count // 2].tolist()
    others = rng.choice(len(crossing), min(count - len(drawn), len(crossing)), replace=False)
    drawn += [crossing[position] for position in others]

    flows = list(dict.fromkeys(drawn))
    rng.shuffle(flows)
    return flows
