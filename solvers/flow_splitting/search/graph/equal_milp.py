"""MILP for the best equal splits of a graph's flows over given paths.

Identical flows form a class c. Of these, n(c, k) are split into k subflows, and x(c, k, p) of those
flows have a subflow on path p:

    minimise    u
    subject to  sum over k of n(c, k) = flows of the class
                sum over p of x(c, k, p) = k n(c, k),   x(c, k, p) <= n(c, k)
                sum of size / k * x(c, k, p) over the paths through an arc <= u * rate

Assigning the subflows to the flows cyclically, path by path, gives no flow a path twice.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.base.rounding import COMBINATORIAL, lower
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Outcome
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses, group_flows
from planner.solvers.flow_splitting.search.graph.equal_routing import EqualSplitRouting, PathChoice

MAX_VARIABLES = 4_000
"""Most variables of a program."""
MAX_NODES = 2_000
"""Nodes of the search tree where the run has no time limit."""


class EqualSplitMilp:
    """The integer program of a graph; the utilisation is in units of `reference`."""

    def __init__(self, routing: EqualSplitRouting, reference: float) -> None:
        self._routing, self._reference = routing, reference
        self._classes: FlowClasses = group_flows(routing.flows)
        first = np.cumsum(self._classes.count) - self._classes.count
        self._pair: IntArray = routing.paths.pair[self._classes.flow[first]]
        number = np.array([len(paths) for paths in routing.paths.paths], dtype=np.int64)
        self._paths: IntArray = number[self._pair]
        """Paths of each class."""
        self._class = np.repeat(np.arange(len(self._classes)), self._paths)
        """Class[entry]: an entry is a class with a number of subflows."""
        self._subflows = rank_by(self._class) + 1
        """Subflows[entry]."""

    @property
    def columns(self) -> int:
        """The number of variables."""
        return int((self._paths * (self._paths + 1)).sum()) + 1

    def solve(self, run: Run) -> Outcome:
        """Solve the MILP, warm-started from the routing. The columns are u, then n, then x."""
        from scipy.sparse import csc_array

        from planner.solvers.engines.highs import solve_linear
        from planner.solvers.engines.linear import make_linear

        entries, classes = len(self._class), len(self._classes)
        of_entry = np.repeat(np.arange(entries), self._paths[self._class])
        path = rank_by(of_entry)
        n_column, x_column = 1 + np.arange(entries), 1 + entries + np.arange(len(path))
        arcs = len(self._routing.paths.network.rate)
        total_row = classes
        distinct_row = classes + entries
        capacity_row = classes + entries + len(path)
        rows, columns, values = self._loads(of_entry, path)
        blocks = [
            (self._class, n_column, np.ones(entries)),
            (total_row + of_entry, x_column, np.ones(len(path))),
            (total_row + np.arange(entries), n_column, -self._subflows.astype(float)),
            (distinct_row + np.arange(len(path)), x_column, np.ones(len(path))),
            (distinct_row + np.arange(len(path)), n_column[of_entry], -np.ones(len(path))),
            (capacity_row + rows, x_column[columns], values),
            (capacity_row + np.arange(arcs), np.zeros(arcs, dtype=np.int64), -np.ones(arcs)),
        ]
        row, column, value = (np.concatenate(arrays) for arrays in zip(*blocks, strict=True))
        shape = (capacity_row + arcs, 1 + entries + len(path))
        count = self._classes.count.astype(float)
        row_lower = np.concatenate([count, np.zeros(entries), np.full(len(path) + arcs, -np.inf)])
        row_upper = np.concatenate([count, np.zeros(entries + len(path) + arcs)])
        upper = np.concatenate([[np.inf], count[self._class], count[self._class[of_entry]]])
        cost, integral = np.zeros(shape[1]), np.ones(shape[1], dtype=bool)
        cost[0], integral[0] = 1.0, False
        column_lower = np.zeros(shape[1])
        column_lower[0] = 1.0
        matrix = csc_array((value, (row, column)), shape=shape)
        return solve_linear(
            make_linear(cost, matrix, row_lower, row_upper, column_lower, upper, integral),
            run=run,
            hint=self._hint(),
            options={"mip_max_nodes": MAX_NODES} if run.budget.time_limit is None else None,
        )

    def bound(self, outcome: Outcome) -> float | None:
        """Return the utilisation below which the solver excludes every plan over these paths."""
        if outcome.bound is None:
            return None
        # The solver satisfies its rows only to a tolerance.
        return lower(outcome.bound * self._reference) * (1 - COMBINATORIAL)

    def splits(self, values: FloatArray) -> list[PathChoice]:
        """Return the paths of each flow in a solution."""
        chosen: list[PathChoice] = [()] * len(self._routing.chosen)
        flows = np.rint(values[1 : 1 + len(self._class)]).astype(int)
        column = 1 + len(self._class)
        start = (np.cumsum(self._classes.count) - self._classes.count).tolist()
        for flow_class, number in zip(self._class.tolist(), flows.tolist(), strict=True):
            paths = int(self._paths[flow_class])
            taken = np.rint(values[column : column + paths]).astype(int)
            column += paths
            subflow_paths = np.repeat(np.arange(paths), taken)
            for member in range(number):
                flow = int(self._classes.flow[start[flow_class] + member])
                chosen[flow] = tuple(sorted(subflow_paths[member::number].tolist()))
            start[flow_class] += number
        return chosen

    def _hint(self) -> FloatArray:
        class_of = np.repeat(np.arange(len(self._classes)), self._classes.count)
        first = np.cumsum(self._paths) - self._paths
        flows = np.zeros(len(self._class))
        taken = [np.zeros(int(self._paths[flow_class])) for flow_class in self._class.tolist()]
        for flow_class, flow in zip(class_of.tolist(), self._classes.flow.tolist(), strict=True):
            chosen = self._routing.chosen[flow]
            entry = int(first[flow_class]) + len(chosen) - 1
            flows[entry] += 1
            taken[entry][list(chosen)] += 1
        return np.concatenate([[self._routing.utilisation() / self._reference], flows, *taken])

    def _loads(self, of_entry: IntArray, path: IntArray) -> tuple[IntArray, IntArray, FloatArray]:
        """Return (arc, subflow, scaled utilisation), one per arc of a subflow."""
        routes = [
            self._routing.paths.paths[pair][number]
            for pair, number in zip(
                self._pair[self._class[of_entry]].tolist(), path.tolist(), strict=True
            )
        ]
        subflow = np.repeat(np.arange(len(path)), [len(route) for route in routes])
        arc = np.array([arc for route in routes for arc in route], dtype=np.int64)
        size = (self._classes.size[self._class] / self._subflows)[of_entry[subflow]]
        return arc, subflow, size / self._routing.paths.network.rate[arc] / self._reference
