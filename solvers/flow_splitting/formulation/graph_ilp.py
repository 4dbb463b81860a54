"""Arc-flow MILP of unsplittable flows on a graph, in PuLP, and its decomposition into paths.

Flows with the same ends and size form a class, and n(class, arc) counts those that use an arc:

    minimise    u
    subject to  inflow - outflow = net demand of the node             (each class and node)
                sum over classes of size * n(class, arc) <= u * rate  (each arc)
"""

from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import Pins
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses
from planner.solvers.flow_splitting.search.graph.rerouting import SinglePathRouting

Variables = dict[tuple[int, int], Any]
"""Variable by (class, arc)."""
_NEGLIGIBLE_SHARE = 1e-12


@dataclass(frozen=True, slots=True)
class PathFlow:
    """An amount on a path."""

    arcs: tuple[int, ...]
    size: float


class FlowDecomposer:
    """Decomposes the arc flow of one source into paths, cancelling cycles."""

    def __init__(self, network: ArcNetwork, source: int, amount: FloatArray) -> None:
        """Start from `amount`, by arc."""
        self._source = source
        self._remaining = amount.tolist()
        self._tolerance = float(amount.max(initial=0.0)) * _NEGLIGIBLE_SHARE
        self._tail = network.tail.tolist()
        used = np.flatnonzero(amount > self._tolerance)
        self._entering: dict[int, list[int]] = {}
        for arc, head in zip(used.tolist(), network.head[used].tolist(), strict=True):
            self._entering.setdefault(head, []).append(arc)

    def take(self, target: int, size: float) -> list[PathFlow]:
        """Remove and return paths that carry `size` to a target, or as much as remains.

        A path is traced backwards along the arcs with the most flow. It exhausts an arc or the
        demand.
        """
        paths = []
        while size > self._tolerance:
            arcs = self._follow(target)
            if arcs is None:
                break
            width = min(size, min(self._remaining[arc] for arc in arcs))
            self._use(arcs, width)
            size -= width
            paths.append(PathFlow(tuple(reversed(arcs)), width))
        return paths

    def _follow(self, target: int) -> list[int] | None:
        """Return the arcs of a path, last one first, or `None` if the traffic gives out."""
        arcs: list[int] = []
        nodes = [target]
        while nodes[-1] != self._source:
            best = max(
                self._entering.get(nodes[-1], ()), key=self._remaining.__getitem__, default=None
            )
            if best is None or self._remaining[best] <= self._tolerance:
                return None
            arcs.append(best)
            node = self._tail[best]
            if node in nodes:
                # Cancel the cycle, and continue from where it began.
                start = nodes.index(node)
                cycle = arcs[start:]
                self._use(cycle, min(self._remaining[arc] for arc in cycle))
                del arcs[start:], nodes[start + 1 :]
            else:
                nodes.append(node)
        return arcs

    def _use(self, arcs: list[int], width: float) -> None:
        for arc in arcs:
            self._remaining[arc] -= width


class SinglePathMilp:
    """The integer program of a graph; the utilisation is in units of `reference`.

    A pinned flow has to be a class of its own.
    """

    def __init__(
        self, network: ArcNetwork, classes: FlowClasses, reference: float, pins: Pins | None = None
    ) -> None:
        from pulp import LpMinimize, LpProblem

        self.network, self.classes, self.reference = network, classes, reference
        self.problem = LpProblem("whole_paths", LpMinimize)
        self.utilisation = self.problem.add_variable("utilisation", lowBound=1.0)
        self.problem += self.utilisation
        self.counts = self._count_variables()
        if pins is not None:
            first = classes.flow[np.cumsum(classes.count) - classes.count].tolist()
            allowed = {
                flow_class: pins.arcs(flow)
                for flow_class, flow in enumerate(first)
                if flow in pins.hops
            }
            for (flow_class, arc), variable in self.counts.items():
                if flow_class in allowed and arc not in allowed[flow_class]:
                    variable.upBound = 0
        conservation_block(self.problem, network, classes, self.counts)
        limit = self.utilisation * reference
        self.capacity = capacity_block(self.problem, network, classes, self.counts, limit)

    def _count_variables(self) -> Variables:
        ends = zip(self.network.tail.tolist(), self.network.head.tolist(), strict=True)
        classes = list(
            zip(
                self.classes.source.tolist(),
                self.classes.target.tolist(),
                self.classes.count.tolist(),
                strict=True,
            )
        )
        return {
            (flow_class, arc): self.problem.add_variable(
                f"n_{flow_class}_{arc}", 0, count, cat="Integer"
            )
            for arc, (tail, head) in enumerate(ends)
            for flow_class, (source, target, count) in enumerate(classes)
            # No flow enters its source or leaves its target.
            if head != source and tail != target
        }

    def hint(self, routing: SinglePathRouting) -> dict[str, float]:
        """Return the paths of a routing as values of the counts."""
        table = np.zeros((len(self.classes), len(self.network.rate)))
        class_of = np.repeat(np.arange(len(self.classes)), self.classes.count)
        for flow_class, flow in zip(class_of.tolist(), self.classes.flow.tolist(), strict=True):
            table[flow_class, list(routing.paths[flow])] += 1
        return {variable.name: float(table[key]) for key, variable in self.counts.items()}

    def put_into(self, routing: SinglePathRouting) -> None:
        """Decompose the current values of the variables into the paths of `routing`."""
        table = np.zeros((len(self.classes), len(self.network.rate)))
        for key, variable in self.counts.items():
            table[key] = round(variable.varValue)
        first = np.cumsum(self.classes.count) - self.classes.count
        for flow_class, count in enumerate(self.classes.count.tolist()):
            source = int(self.classes.source[flow_class])
            target = int(self.classes.target[flow_class])
            paths = FlowDecomposer(self.network, source, table[flow_class]).take(
                target, float(count)
            )
            flow_paths = [path.arcs for path in paths for _ in range(round(path.size))]
            flows: IntArray = self.classes.flow[first[flow_class] : first[flow_class] + count]
            for flow, path in zip(flows.tolist(), flow_paths, strict=True):
                routing.put(flow, path)


def conservation_block(
    problem: Any, network: ArcNetwork, classes: FlowClasses, counts: Variables
) -> None:
    """Flow is conserved at every node but the source and the target of its class."""
    from pulp import lpSum

    balance: dict[tuple[int, int], list[Any]] = {}
    for (flow_class, arc), variable in counts.items():
        balance.setdefault((flow_class, int(network.head[arc])), []).append(variable)
        balance.setdefault((flow_class, int(network.tail[arc])), []).append(-variable)
    for (flow_class, node), terms in balance.items():
        flows = int(classes.count[flow_class])
        net_demand = {
            int(classes.target[flow_class]): flows,
            int(classes.source[flow_class]): -flows,
        }.get(node, 0)
        problem += lpSum(terms) == net_demand, f"conservation_{flow_class}_{node}"


def capacity_block(
    problem: Any, network: ArcNetwork, classes: FlowClasses, counts: Variables, utilisation: Any
) -> dict[int, Any]:
    """No arc is busier than `utilisation`; return the rows by arc."""
    from pulp import lpSum

    loads: dict[int, list[Any]] = {}
    for (flow_class, arc), variable in counts.items():
        loads.setdefault(arc, []).append(
            float(classes.size[flow_class] / network.rate[arc]) * variable
        )
    rows = {arc: lpSum(load) <= utilisation for arc, load in loads.items()}
    for arc, row in rows.items():
        problem += row, f"capacity_{arc}"
    return rows
