"""Gossip plans as one weight or rate per edge, in the order in which the user listed the edges."""

from numbers import Real
from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.errors import CapabilityError, InputError, refuse
from planner.models.base.record import node_name
from planner.models.gossip_rates.evaluate import evaluate
from planner.models.gossip_rates.evaluation import batch
from planner.models.gossip_rates.evaluation.slow_links import slow_sets, subgraph
from planner.models.gossip_rates.input.fields import ACCELERATED, MAX_MAGNITUDE, SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import DENSE_SOLVE_NODES
from planner.models.gossip_rates.plan import GossipPlan, RatesPlan
from planner.models.gossip_rates.view import edge_columns
from planner.models.topologies.labels import EdgeMapping, node_labels, rank_order

MATRIX_TOLERANCE = 1e-6
"""Error allowed in the symmetry and row sums of a matrix, which may be in single precision."""
ROUNDED_ROW_SUM = 0.05
"""Error in the row sums up to which a matrix is recognised, if only to be refused."""


def listed_edges(instance: GossipRates) -> tuple[IntArray, IntArray]:
    """Return the edges as first listed: their ends (m, 2), and their positions in the view (m,)."""
    view = instance.view
    if instance.overlay == "complete" or instance.family is not None:
        return view.ends, np.arange(view.edges)
    ends, _ = edge_columns(instance)
    ends = ends[ends[:, 0] != ends[:, 1]]
    _, first = np.unique(np.sort(ends, axis=1), axis=0, return_index=True)
    return ends[np.sort(first)], np.argsort(first)


class EdgeValues(ArrayForm):
    """Weights or rates by edge; with clocks, call rates along each edge and then against each."""

    def __init__(self, instance: GossipRates) -> None:
        self._instance, view = instance, instance.view
        if view.is_matching:
            raise CapabilityError(
                "under `budget.matching` a plan is a list of matchings, which has no array form; "
                "`budget: {node: 1}` is its relaxation"
            )
        ends, position = listed_edges(instance)
        self._noun = "weight" if view.objective in SYNCHRONOUS else "rate"
        self._has_calls = view.clock is not None
        self.quantity = f"the {self._noun} of each edge"
        self.limits = (0 if self._has_calls else -MAX_MAGNITUDE, MAX_MAGNITUDE)
        if self._has_calls:
            self.quantity = "the rate at which the first node of each pair calls the second"
            ends = np.concatenate([ends, ends[:, ::-1]])
            position = np.tile(position, 2) + view.edges * (ends[:, 0] > ends[:, 1])
        self.quantity += " per second" if (self._noun, view.unit) == ("rate", "1/s") else ""
        self._ends, self._position, self._column = ends, position, np.argsort(position)
        self._names = list(instance.topology.names())
        labels = node_labels(instance, self._names)
        self.axes = {"edge": [(labels[a], labels[b]) for a, b in ends.tolist()]}
        self._index = EdgeMapping({edge: at for at, edge in enumerate(self.axes["edge"])})
        self.work_size = view.nodes**2
        self._droppable = np.array([np.zeros(view.edges, dtype=bool), *slow_sets(view)])

    def _dropped_set(self, rate: FloatArray) -> IntArray:
        """Return the index of the largest set of slow links that rates (..., m) do not use."""
        return np.asarray((abs(rate) @ self._droppable[1:].T == 0).sum(axis=-1))

    def _rates_and_calls(self, array: FloatArray) -> tuple[FloatArray, FloatArray]:
        values = array[..., self._column]
        if not self._has_calls:
            return values, values[..., :0]
        forward, backward = np.split(values, 2, axis=-1)
        return forward + backward, forward

    def score(self, plans: FloatArray) -> Scores:
        """Score in one batch, except for large networks, which need sparse factors."""
        view, is_left = self._instance.view, np.ones(len(plans), dtype=bool)
        scores = Scores(np.empty(len(plans)), ~is_left)
        if view.nodes <= DENSE_SOLVE_NODES or view.objective in SYNCHRONOUS:
            rate, calls = self._rates_and_calls(plans)
            dropped_set = self._dropped_set(rate)
            for index in np.unique(dropped_set):
                rows, kept = dropped_set == index, subgraph(view, self._droppable[index])
                part, is_left[rows] = batch.score(kept, rate[rows], calls[rows])
                scores.value[rows], scores.feasible[rows] = part
        for at in np.flatnonzero(is_left):
            found = evaluate(self._instance, self.plan(plans[at]))
            scores.value[at], scores.feasible[at] = found.objectives[0].value, not found.violations
        return scores

    def plan(self, array: FloatArray) -> RatesPlan:
        """Return the plan, which keeps every edge but the slow links that it does not use."""
        rate, calls = self._rates_and_calls(array)
        dropped = np.flatnonzero(self._droppable[self._dropped_set(rate)])
        return RatesPlan(rate=rate, calls=calls, dropped=dropped)

    def array(self, plan: GossipPlan) -> FloatArray:
        """Return the values of a plan in the listed order."""
        view = self._instance.view
        if (
            not isinstance(plan, RatesPlan)
            or len(plan.calls if self._has_calls else plan.rate) != view.edges
        ):
            raise CapabilityError(f"the plan does not give {self.quantity}")
        is_kept = view.usable & ~self._droppable[self._dropped_set(plan.rate)]
        if view.objective in ACCELERATED and is_kept[plan.dropped].any():
            raise CapabilityError(
                "an array cannot drop these edges; give them `max_rate: 0` instead"
            )
        values = (
            np.append(plan.calls, plan.rate - plan.calls).clip(0) if self._has_calls else plan.rate
        )
        return values[self._position]

    def from_native(self, given: Any) -> Any:
        """Convert a networkx graph, mixing matrices, or a table whose edges may be reversed."""
        if hasattr(given, "adj"):
            return self._from_graph(given)
        if hasattr(given, "iloc"):
            return self._from_table(given)
        try:
            matrix = given.toarray() if hasattr(given, "toarray") else np.asarray(given)
        except ValueError:  # The caller reports ragged lists.
            return given
        nodes = len(self._names)
        if matrix.shape[-2:] != (nodes, nodes) or matrix.dtype.kind not in "iuf":
            return given
        row = self._rows_of(matrix)
        return given if self._is_stack(matrix, row) else self._from_matrix(matrix, row)

    def _rows_of(self, matrix: Any) -> IntArray:
        """Return each node's row: networkx keeps the listed order, and exports that of ranks."""
        listed, by_rank = np.arange(len(self._names)), np.argsort(rank_order(self._names))
        if self._is_stack(matrix, listed) or not _is_close(matrix[..., self._absent(listed)], 0):
            return by_rank
        is_either = _is_close(matrix[..., self._absent(by_rank)], 0)
        if is_either and not _is_close(matrix, matrix[..., by_rank[:, None], by_rank]):
            message = "the rows may follow the listed order of the nodes, or their numbers"
            raise refuse("array-shape", message, "Label them in a DataFrame.", "plan")
        return listed

    def _is_stack(self, square: Any, row: IntArray) -> bool:
        """With as many edges as nodes, a square array is a stack unless it has the graph's form."""
        if len(row) != len(self._ends) or square.dtype.kind not in "iuf":
            return False
        i, j = row[self._ends].T
        has_pattern = square[..., i, j].any() and _is_close(square[..., self._absent(row)], 0)
        is_stochastic = np.allclose(square.sum(axis=-1), 1, atol=ROUNDED_ROW_SUM)
        return not (has_pattern and is_stochastic and _is_close(square, square.mT))

    def _absent(self, row: IntArray) -> BoolArray:
        """Return the entries of a mixing matrix that must be zero."""
        i, j = row[self._ends].T
        is_absent = ~np.eye(len(row), dtype=bool)
        is_absent[i, j] = is_absent[j, i] = False
        return is_absent

    def _from_graph(self, graph: Any) -> FloatArray:
        if graph.is_multigraph() or graph.is_directed() != self._has_calls:
            raise self._error(f"the plan must be a `{'DiGraph' if self._has_calls else 'Graph'}`")
        array = np.zeros(len(self._ends))
        for a, b, value in graph.edges(data=self._noun):
            if not isinstance(value, Real):
                raise self._error(f"the edge {(a, b)} has no number as its `{self._noun}`")
            if (a, b) in self._index:
                array[self._index[a, b]] = value
            elif a != b and value:
                raise self._error(f"the network has no edge {(a, b)}")
        return array

    def _from_table(self, table: Any) -> Any:
        names = [list(map(node_name, axis)) for axis in table.axes]
        if list(map(sorted, names)) == [sorted(self._names)] * 2:
            named = table.set_axis(names[0]).set_axis(names[1], axis=1)
            matrix, row = named.loc[self._names, self._names].to_numpy(), np.arange(len(table))
            if not (list(table.columns) == row.tolist() and self._is_stack(matrix, row)):
                return self._from_matrix(matrix, row, table.attrs.get("step"))
        columns = [self._index.get(label, -1) for label in table.axes[-1]]
        if sorted(columns) == list(range(len(self._ends))):
            return table.to_numpy()[..., np.argsort(columns)]
        return table

    def _from_matrix(self, matrix: Any, row: IntArray, step: float | None = None) -> FloatArray:
        """Return the edges' values in W = I - step L; `row` is the row of each node."""
        if self._has_calls or (self._noun == "rate" and step is None):
            raise self._error("a mixing matrix does not determine rates")
        if matrix.dtype.kind not in "iuf" or not _is_close(matrix.sum(axis=-1), 1):
            raise self._error("the rows of the mixing matrix do not sum to 1")
        if not _is_close(matrix, matrix.swapaxes(-1, -2)):
            raise self._error("the mixing matrix is not symmetric")
        i, j = row[self._ends].T
        if not _is_close(matrix[..., self._absent(row)], 0):
            raise self._error("the mixing matrix joins nodes that have no edge; check their order")
        return np.asarray(matrix[..., i, j] / (step if self._noun == "rate" else 1))

    def _error(self, message: str) -> InputError:
        return refuse("array-shape", message, f"Give {self.quantity}.", "plan")


def _is_close(values: Any, expected: Any) -> bool:
    return np.allclose(values, expected, rtol=0, atol=MATRIX_TOLERANCE)
