"""Reads a gossip plan from a networkx graph, a pandas table or a mixing matrix.

A plan gives each edge a rate or a weight. The result is an array with one column for each edge, or
for each direction of an edge, and a *stack* of plans has one row for each plan. A mixing matrix has
the shape (n, n) for n nodes, is symmetric, and has rows that sum to 1. An unlabelled square array
leaves two questions open, which its entries must answer:

- In which order do its rows have the nodes? `node_row` gives the row of each node.
- If a plan has n values, is it one mixing matrix, or a stack of n plans?
"""

from dataclasses import dataclass
from numbers import Real
from typing import Any

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.errors import InputError, refuse
from planner.models.base.record import node_name
from planner.models.topologies.labels import EdgeMapping, rank_order

MATRIX_TOLERANCE = 1e-6
"""Error allowed in the symmetry and row sums of a matrix, which may be in single precision."""
ROUNDED_ROW_SUM = 0.05
"""Error in the row sums up to which an array is taken for a mixing matrix. This is looser than
`MATRIX_TOLERANCE`, so that a rounded matrix gets an error message instead of being misread."""


@dataclass(frozen=True, slots=True)
class NativePlans:
    """Converts graphs, tables and mixing matrices into the array of plans for one instance."""

    names: list[str]
    """The names of the nodes, in listed order."""
    ends: IntArray
    """The two nodes of each column's edge or call, shape (columns, 2)."""
    column_of: EdgeMapping
    """The column of each pair of node labels."""
    has_rates: bool
    """Whether the values are rates, rather than the weights of synchronous averaging."""
    has_calls: bool
    """Whether each direction of an edge has its own rate, at which one node calls the other."""
    quantity: str
    """What the values are, in words, for error messages."""

    def to_array(self, given: Any) -> Any:
        """Convert a networkx graph, a pandas table or mixing matrices; return others unchanged."""
        # Attributes identify the types without an import: `adj` a networkx graph, `iloc` a pandas
        # table, and `toarray` a sparse matrix.
        if hasattr(given, "adj"):
            return self._from_graph(given)
        if hasattr(given, "iloc"):
            return self._from_table(given)

        try:
            matrix = given.toarray() if hasattr(given, "toarray") else np.asarray(given)
        except ValueError:  # The caller reports ragged lists.
            return given
        nodes = len(self.names)
        if matrix.shape[-2:] != (nodes, nodes) or not _is_numeric(matrix):
            return given

        node_row = self._node_rows(matrix)
        if self._is_stack_of_plans(matrix, node_row):
            return given
        return self._from_matrix(matrix, node_row)

    def _node_rows(self, matrix: Any) -> IntArray:
        """Return the row of each node in an unlabelled matrix, judging by its pattern of zeros.

        A matrix from networkx has the nodes in listed order. One that the planner has exported has
        them by rank, which is a node's name if the names are 0 to n - 1. For example, nodes listed
        as "1", "2", "0" have the rows [0, 1, 2] in listed order, and [1, 2, 0] by rank.
        """
        listed = np.arange(len(self.names))
        by_rank = np.argsort(rank_order(self.names))
        if not self._fits_order(matrix, listed):
            return by_rank  # If this does not fit either, the later conversion finds out.
        if not self._has_only_edges(matrix, by_rank):
            return listed

        # Both orders fit, which is acceptable only if they give the same plan.
        reordered = matrix[..., by_rank[:, None], by_rank]  # Rows and columns are both permuted.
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
        plan_has_n_values = len(self.ends) == len(node_row)
        if not plan_has_n_values or not _is_numeric(square):
            return False

        # A mixing matrix has an entry on at least one edge, and none between nodes without an edge.
        i, j = node_row[self.ends].T
        has_pattern = square[..., i, j].any() and self._has_only_edges(square, node_row)
        is_stochastic = np.allclose(square.sum(axis=-1), 1, atol=ROUNDED_ROW_SUM)
        is_mixing_matrix = has_pattern and is_stochastic and _is_close(square, square.mT)
        return not is_mixing_matrix

    def _has_only_edges(self, matrix: Any, node_row: IntArray) -> bool:
        """Return whether a matrix is zero between all pairs of nodes that have no edge."""
        i, j = node_row[self.ends].T
        must_be_zero: BoolArray = ~np.eye(len(node_row), dtype=bool)
        must_be_zero[i, j] = must_be_zero[j, i] = False
        return _is_close(matrix[..., must_be_zero], 0)

    def _from_graph(self, graph: Any) -> FloatArray:
        """Return the `weight` or `rate` attributes of a networkx graph; 0 for a missing edge."""
        if graph.is_multigraph() or graph.is_directed() != self.has_calls:
            raise self._error(f"the plan must be a `{'DiGraph' if self.has_calls else 'Graph'}`")

        attribute = "rate" if self.has_rates else "weight"
        array = np.zeros(len(self.ends))
        for a, b, value in graph.edges(data=attribute):
            if not isinstance(value, Real):
                raise self._error(f"the edge {(a, b)} has no number as its `{attribute}`")
            if (a, b) in self.column_of:
                array[self.column_of[a, b]] = value
            elif a != b and value:
                raise self._error(f"the network has no edge {(a, b)}")
        return array

    def _from_table(self, table: Any) -> Any:
        """Convert a pandas table that is labelled by nodes or by edges; return others unchanged."""
        matrix = self._matrix_in_table(table)
        if matrix is not None:
            # A table may state the step size, which turns rates into weights, in its attributes.
            return self._from_matrix(matrix, np.arange(len(table)), step=table.attrs.get("step"))

        # Otherwise the last axis may name every edge once, in any order.
        columns = [self.column_of.get(label, -1) for label in table.axes[-1]]
        if sorted(columns) == list(range(len(self.ends))):
            return table.to_numpy()[..., np.argsort(columns)]
        return table

    def _matrix_in_table(self, table: Any) -> Any:
        """Return the mixing matrix of a table, in the nodes' listed order; `None` if it is none."""
        # A mixing matrix has all nodes on both axes.
        axis_names = [list(map(node_name, axis)) for axis in table.axes]
        nodes = sorted(self.names)
        if [sorted(names) for names in axis_names] != [nodes, nodes]:
            return None

        row_names, column_names = axis_names
        labelled = table.set_axis(row_names).set_axis(column_names, axis=1)
        matrix = labelled.loc[self.names, self.names].to_numpy()

        # The default labels 0, 1, ... of a stack of plans may equal the node names by chance.
        listed = np.arange(len(table))
        has_default_labels = list(table.columns) == listed.tolist()
        if has_default_labels and self._is_stack_of_plans(matrix, listed):
            return None
        return matrix

    def _from_matrix(
        self, matrix: Any, node_row: IntArray, step: float | None = None
    ) -> FloatArray:
        """Return the value of each edge in a mixing matrix W.

        With the Laplacian L of the values, W = I - step L, so edge (i, j) has W_ij / step. Weights
        have a step of 1, and for rates it must be given. `node_row` (n,) is the row of each node.
        """
        if self.has_calls or (self.has_rates and step is None):
            raise self._error("a mixing matrix does not determine rates")
        if not _is_numeric(matrix) or not _is_close(matrix.sum(axis=-1), 1):
            raise self._error("the rows of the mixing matrix do not sum to 1")
        if not _is_close(matrix, matrix.swapaxes(-1, -2)):
            raise self._error("the mixing matrix is not symmetric")
        if not self._has_only_edges(matrix, node_row):
            raise self._error("the mixing matrix joins nodes that have no edge; check their order")

        i, j = node_row[self.ends].T
        return np.asarray(matrix[..., i, j] / (step if self.has_rates else 1))

    def _error(self, message: str) -> InputError:
        return refuse("array-shape", message, f"Give {self.quantity}.", "plan")


def _is_numeric(array: Any) -> bool:
    """Return whether an array holds integers or floats."""
    return array.dtype.kind in "iuf"


def _is_close(values: Any, expected: Any) -> bool:
    return np.allclose(values, expected, rtol=0, atol=MATRIX_TOLERANCE)
