"""Gossip plans as one weight or rate per edge, in the order in which the user listed the edges.

`EdgeValues` lets a user score many plans at once, and converts between three forms of a plan:

- An array has one value for each of the m edges, in listed order. If workers have clocks, it has
  2 m call rates instead: how often each edge's first node calls the second, and then the reverse.
- A `RatesPlan` follows the order of the instance's view, whose edges are sorted by their nodes.
- The native forms are a networkx graph, a pandas table, and an (n, n) mixing matrix on the n nodes.
"""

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
"""Error in the row sums up to which an array is taken for a mixing matrix. This is looser than
`MATRIX_TOLERANCE`, so that a rounded matrix gets an error message instead of being misread."""


def listed_edges(instance: GossipRates) -> tuple[IntArray, IntArray]:
    """Return the edges as first listed: their ends (m, 2), and their positions in the view (m,)."""
    view = instance.view

    # If the edges are generated, as all pairs or from a family of graphs, the user has listed none.
    if instance.overlay == "complete" or instance.family is not None:
        return view.ends, np.arange(view.edges)

    ends, _ = edge_columns(instance)
    ends = ends[ends[:, 0] != ends[:, 1]]  # The view has no self-loops.

    # The view has each edge once, sorted by its nodes, as `np.unique` does. For example, the list
    # (2, 1), (0, 1), (1, 2) gives the view (0, 1), (1, 2), whose edges first occur in rows 1 and 0.
    _, first_row_of_edge = np.unique(np.sort(ends, axis=1), axis=0, return_index=True)
    view_position = np.argsort(first_row_of_edge)
    return ends[first_row_of_edge[view_position]], view_position


def _call_columns(ends: IntArray, view_position: IntArray) -> tuple[IntArray, IntArray]:
    """Turn the m listed edges into 2 m calls: first along each edge, and then against each.

    Returns the caller and callee of each call (2 m, 2), and its position in the view's order. That
    order has the calls by the lower-numbered ends of all edges, and then those by the higher ends.
    """
    calls = np.concatenate([ends, ends[:, ::-1]])
    is_by_higher_end = calls[:, 0] > calls[:, 1]
    return calls, np.tile(view_position, 2) + np.where(is_by_higher_end, len(ends), 0)


class EdgeValues(ArrayForm):
    """Weights or rates by edge; with clocks, call rates along each edge and then against each."""

    def __init__(self, instance: GossipRates) -> None:
        view = instance.view
        if view.is_matching:
            raise CapabilityError(
                "under `budget.matching` a plan is a list of matchings, which has no array form; "
                "`budget: {node: 1}` is its relaxation"
            )

        self._instance = instance
        self._has_rates = view.objective not in SYNCHRONOUS
        self._noun = "rate" if self._has_rates else "weight"
        self._has_calls = view.clock is not None
        self.work_size = view.nodes**2

        if self._has_calls:
            self.quantity = "the rate at which the first node of each pair calls the second"
            self.limits = (0, MAX_MAGNITUDE)
        else:
            self.quantity = f"the {self._noun} of each edge"
            self.limits = (-MAX_MAGNITUDE, MAX_MAGNITUDE)
        if self._has_rates and view.unit == "1/s":
            self.quantity += " per second"

        ends, position = listed_edges(instance)
        if self._has_calls:
            ends, position = _call_columns(ends, position)
        self._ends = ends
        self._view_position = position  # For each column of an array, its position in the view.
        self._array_column = np.argsort(position)  # The inverse permutation.

        self._names = list(instance.topology.names())
        labels = node_labels(instance, self._names)
        self.axes = {"edge": [(labels[a], labels[b]) for a, b in ends.tolist()]}
        self._column_of = EdgeMapping(
            {edge: column for column, edge in enumerate(self.axes["edge"])}
        )

        self._droppable = np.array([np.zeros(view.edges, dtype=bool), *slow_sets(view)])
        """Masks (sets, m) of the edges that a plan may drop: none, then ever more slow links."""

    def _dropped_set(self, rate: FloatArray) -> IntArray:
        """Return the row of `_droppable` with the edges that rates (..., m) are taken to drop.

        Dropping an edge differs from giving it a rate of zero, since the objectives of accelerated
        gossip depend on the largest effective resistance of any kept edge. An array cannot say
        which edges it drops. By convention, it drops the largest set on which all rates are zero.
        Given the sets {}, {a} and {a, b, c}, zero rates on a and b thus drop only a.
        """
        rate_in_set = abs(rate) @ self._droppable[1:].T  # Shape (..., non-empty sets).
        is_unused = rate_in_set == 0

        # The sets are nested, so the number of unused ones is the row of the largest.
        return np.asarray(is_unused.sum(axis=-1))

    def _rates_and_calls(self, array: FloatArray) -> tuple[FloatArray, FloatArray]:
        """Return the `rate` and `calls` of a `RatesPlan`, both in the view's order.

        With clocks, an edge's rate is the sum of the calls in both directions, and `calls` is the
        part that its lower-numbered end initiates. Without clocks, the calls are empty.
        """
        values = array[..., self._array_column]
        if not self._has_calls:
            return values, values[..., :0]
        forward, backward = np.split(values, 2, axis=-1)
        return forward + backward, forward

    def score(self, plans: FloatArray) -> Scores:
        """Score the plans in batches; large networks and ill-conditioned plans one at a time."""
        view = self._instance.view
        scores = Scores(np.empty(len(plans)), np.zeros(len(plans), dtype=bool))
        is_unscored = np.ones(len(plans), dtype=bool)

        # Batches use dense matrices. For synchronous weights, so does `evaluate` at any size.
        if view.nodes <= DENSE_SOLVE_NODES or view.objective in SYNCHRONOUS:
            # The plans that drop the same edges form a batch.
            rate, calls = self._rates_and_calls(plans)
            dropped_set = self._dropped_set(rate)
            for index in np.unique(dropped_set):
                in_batch = dropped_set == index
                network = subgraph(view, self._droppable[index])
                scored, is_ill_conditioned = batch.score(network, rate[in_batch], calls[in_batch])
                scores.value[in_batch] = scored.value
                scores.feasible[in_batch] = scored.feasible
                is_unscored[in_batch] = is_ill_conditioned

        for row in np.flatnonzero(is_unscored):
            evaluation = evaluate(self._instance, self.plan(plans[row]))
            scores.value[row] = evaluation.objectives[0].value
            scores.feasible[row] = not evaluation.violations
        return scores

    def plan(self, array: FloatArray) -> RatesPlan:
        """Return the plan, which keeps every edge but the slow links that it does not use."""
        rate, calls = self._rates_and_calls(array)
        dropped = np.flatnonzero(self._droppable[self._dropped_set(rate)])
        return RatesPlan(rate=rate, calls=calls, dropped=dropped)

    def array(self, plan: GossipPlan) -> FloatArray:
        """Return the values of a plan in the listed order."""
        view = self._instance.view
        if not isinstance(plan, RatesPlan) or not self._has_value_per_edge(plan):
            raise CapabilityError(f"the plan does not give {self.quantity}")

        # Only the accelerated objectives depend on whether an unused edge is dropped or kept.
        is_kept_by_array = view.usable & ~self._droppable[self._dropped_set(plan.rate)]
        if view.objective in ACCELERATED and is_kept_by_array[plan.dropped].any():
            raise CapabilityError(
                "an array cannot drop these edges; give them `max_rate: 0` instead"
            )

        values = plan.rate
        if self._has_calls:
            calls_by_higher_end = plan.rate - plan.calls
            values = np.append(plan.calls, calls_by_higher_end).clip(0)
        return values[self._view_position]

    def _has_value_per_edge(self, plan: RatesPlan) -> bool:
        values = plan.calls if self._has_calls else plan.rate
        return len(values) == self._instance.view.edges

    def from_native(self, given: Any) -> Any:
        """Convert a networkx graph, a pandas table or mixing matrices; return others unchanged."""
        if hasattr(given, "adj"):
            return self._from_graph(given)
        if hasattr(given, "iloc"):
            return self._from_table(given)

        try:
            matrix = given.toarray() if hasattr(given, "toarray") else np.asarray(given)
        except ValueError:  # The caller reports ragged lists.
            return given
        nodes = len(self._names)
        if matrix.shape[-2:] != (nodes, nodes) or not _is_numeric(matrix):
            return given

        node_row = self._node_rows(matrix)
        if self._is_stack_of_plans(matrix, node_row):
            return given
        return self._from_matrix(matrix, node_row)

    def _node_rows(self, matrix: Any) -> IntArray:
        """Return the row of each node in an unlabelled matrix, judging by its pattern of zeros.

        A matrix from networkx has the nodes in listed order, and an exported one has them by rank
        in the training job. For example, if the nodes are listed as "1", "2", "0", the first is in
        row 0 of the one and in row 1 of the other.
        """
        listed = np.arange(len(self._names))
        by_rank = np.argsort(rank_order(self._names))
        if not self._fits_order(matrix, listed):
            return by_rank  # The caller checks whether this order fits.
        if not self._has_only_edges(matrix, by_rank):
            return listed

        # Both orders fit, which is acceptable only if they give the same plan.
        reordered = matrix[..., by_rank[:, None], by_rank]
        if not _is_close(matrix, reordered):
            message = "the rows may follow the listed order of the nodes, or their numbers"
            raise refuse("array-shape", message, "Label them in a DataFrame.", "plan")
        return listed

    def _fits_order(self, square: Any, node_row: IntArray) -> bool:
        """Return whether an (n, n) array may be a mixing matrix with the nodes in these rows."""
        if self._is_stack_of_plans(square, node_row):
            return False
        return self._has_only_edges(square, node_row)

    def _is_stack_of_plans(self, square: Any, node_row: IntArray) -> bool:
        """Return whether an (n, n) array holds n plans rather than one mixing matrix.

        The two can be confused only if a plan has n values, as on a ring of n nodes and n edges.
        """
        plan_has_n_values = len(self._ends) == len(node_row)
        if not plan_has_n_values or not _is_numeric(square):
            return False

        # The graph's pattern is an entry on at least one edge, and none between other nodes.
        i, j = node_row[self._ends].T
        has_pattern = square[..., i, j].any() and self._has_only_edges(square, node_row)
        is_stochastic = np.allclose(square.sum(axis=-1), 1, atol=ROUNDED_ROW_SUM)
        is_mixing_matrix = has_pattern and is_stochastic and _is_close(square, square.mT)
        return not is_mixing_matrix

    def _has_only_edges(self, matrix: Any, node_row: IntArray) -> bool:
        """Return whether a matrix is zero between all pairs of nodes that have no edge."""
        i, j = node_row[self._ends].T
        must_be_zero: BoolArray = ~np.eye(len(node_row), dtype=bool)
        must_be_zero[i, j] = must_be_zero[j, i] = False
        return _is_close(matrix[..., must_be_zero], 0)

    def _from_graph(self, graph: Any) -> FloatArray:
        """Return the `weight` or `rate` attributes of a networkx graph; 0 for a missing edge."""
        if graph.is_multigraph() or graph.is_directed() != self._has_calls:
            raise self._error(f"the plan must be a `{'DiGraph' if self._has_calls else 'Graph'}`")

        array = np.zeros(len(self._ends))
        for a, b, value in graph.edges(data=self._noun):
            if not isinstance(value, Real):
                raise self._error(f"the edge {(a, b)} has no number as its `{self._noun}`")
            if (a, b) in self._column_of:
                array[self._column_of[a, b]] = value
            elif a != b and value:
                raise self._error(f"the network has no edge {(a, b)}")
        return array

    def _from_table(self, table: Any) -> Any:
        """Convert a pandas table that is labelled by nodes or by edges; return others unchanged."""
        matrix = self._matrix_in_table(table)
        if matrix is not None:
            # A table may state the step of W = I - step L in its attributes.
            return self._from_matrix(matrix, np.arange(len(table)), step=table.attrs.get("step"))

        # Otherwise the last axis may name every edge once, in any order.
        columns = [self._column_of.get(label, -1) for label in table.axes[-1]]
        if sorted(columns) == list(range(len(self._ends))):
            return table.to_numpy()[..., np.argsort(columns)]
        return table

    def _matrix_in_table(self, table: Any) -> Any:
        """Return the mixing matrix of a table, in the nodes' listed order; `None` if it is none."""
        # A mixing matrix has all nodes on both axes.
        axis_names = [list(map(node_name, axis)) for axis in table.axes]
        nodes = sorted(self._names)
        if [sorted(names) for names in axis_names] != [nodes, nodes]:
            return None

        row_names, column_names = axis_names
        labelled = table.set_axis(row_names).set_axis(column_names, axis=1)
        matrix = labelled.loc[self._names, self._names].to_numpy()

        # The default labels 0, 1, ... of a stack of plans may equal the node names by chance.
        listed = np.arange(len(table))
        has_default_labels = list(table.columns) == listed.tolist()
        if has_default_labels and self._is_stack_of_plans(matrix, listed):
            return None
        return matrix

    def _from_matrix(
        self, matrix: Any, node_row: IntArray, step: float | None = None
    ) -> FloatArray:
        """Return the edges' values in W = I - step L, where L is their Laplacian.

        `node_row` (n,) is the row of each node. Weights have a step of 1; rates need its value.
        """
        if self._has_calls or (self._has_rates and step is None):
            raise self._error("a mixing matrix does not determine rates")
        if not _is_numeric(matrix) or not _is_close(matrix.sum(axis=-1), 1):
            raise self._error("the rows of the mixing matrix do not sum to 1")
        if not _is_close(matrix, matrix.swapaxes(-1, -2)):
            raise self._error("the mixing matrix is not symmetric")
        if not self._has_only_edges(matrix, node_row):
            raise self._error("the mixing matrix joins nodes that have no edge; check their order")

        i, j = node_row[self._ends].T
        return np.asarray(matrix[..., i, j] / (step if self._has_rates else 1))

    def _error(self, message: str) -> InputError:
        return refuse("array-shape", message, f"Give {self.quantity}.", "plan")


def _is_numeric(array: Any) -> bool:
    """Return whether an array holds integers or floats."""
    return array.dtype.kind in "iuf"


def _is_close(values: Any, expected: Any) -> bool:
    return np.allclose(values, expected, rtol=0, atol=MATRIX_TOLERANCE)
