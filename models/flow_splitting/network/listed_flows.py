"""Converts the flows or demands that a user lists, as records, a table or a matrix, to arrays.

A flow records both the switch and the host (NIC) at each of its ends. The host is -1 if the user
named only the switch: a leaf of a fabric, or a node of a graph. `normalised` says that sizes and
rates have no units.
"""

import functools
from collections.abc import Callable, Sequence

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.sidecar import Sidecar
from planner.models.flow_splitting.input.sidecars import Rows, read_rows
from planner.models.flow_splitting.input.workload import Demands, Flow
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.leaf_spine_arrays import host_leaves


def flows_from_records(flows: Sequence[Flow], topology: LeafSpine | Graph) -> Flows:
    """Return the flows of `workload.flows`, with names if any of them has one."""
    find = _end_finder(topology)
    ends = np.array([(*find(flow.source), *find(flow.target)) for flow in flows], dtype=np.int64)
    source, source_host, target, target_host = ends.T

    has_names = any(flow.name for flow in flows)
    names = tuple(flow.name or f"flow{number}" for number, flow in enumerate(flows))
    return Flows(
        source=source,
        target=target,
        size=np.array([flow.size for flow in flows]),
        source_host=source_host,
        target_host=target_host,
        names=names if has_names else None,
    )


def _end_finder(topology: LeafSpine | Graph) -> Callable[[str], tuple[int, int]]:
    """Return a function from a name to its leaf (or node) and its host (or -1)."""
    if not isinstance(topology, LeafSpine):
        nodes = topology.node_names()
        return lambda name: (_require_known(nodes.find(name)), -1)

    hosts = topology.host_names()
    leaves = topology.leaf_names()
    leaf = host_leaves(topology)

    @functools.cache
    def find(name: str) -> tuple[int, int]:
        host = hosts.find(name)
        if host is not None:
            return int(leaf[host]), host
        return _require_known(leaves.find(name)), -1

    return find


def flows_from_table(sidecar: Sidecar, topology: LeafSpine | Graph, *, normalised: bool) -> Flows:
    """Return a flow for each row of the file `sidecar`, between hosts or a graph's nodes."""
    names = topology.host_names() if isinstance(topology, LeafSpine) else topology.node_names()
    loc = ("workload", "flow_table")  # The input field that error messages cite.
    rows = read_rows(sidecar, loc, names, "host", normalised=normalised)
    if not isinstance(topology, LeafSpine):
        return _between_nodes(rows.source, rows.target, rows.size)
    leaf = host_leaves(topology)
    source_leaf, target_leaf = leaf[rows.source], leaf[rows.target]
    return Flows(
        source_leaf, target_leaf, rows.size, source_host=rows.source, target_host=rows.target
    )


def flows_from_demands(demands: Demands, topology: LeafSpine | Graph, *, normalised: bool) -> Flows:
    """Return flows between leaves or nodes, from pairs, a table, a matrix or a uniform amount.

    A demand's amount is either a size or a steady rate, and becomes the flow's `size` either way.
    """
    is_fabric = isinstance(topology, LeafSpine)
    names = topology.leaf_names() if isinstance(topology, LeafSpine) else topology.node_names()
    if demands.pairs:
        ends = [
            (_require_known(names.find(pair.source)), _require_known(names.find(pair.target)))
            for pair in demands.pairs
        ]
        source, target = np.array(ends, dtype=np.int64).T
        size = np.array([pair.rate if pair.size is None else pair.size for pair in demands.pairs])
        return _between_nodes(source, target, size.astype(np.float64))

    if demands.table is not None:
        loc = ("workload", "demands", "table")
        kind = "leaf" if is_fabric else "node"
        rates = demands._rate_column  # The column that holds rates instead of sizes, if any.
        rows = read_rows(demands.table, loc, names, kind, normalised=normalised, rates=rates)
        return _between_rows(rows)

    if demands.matrix is not None:
        matrix = np.array(demands.matrix, dtype=np.float64)
    else:
        matrix = np.full((len(names), len(names)), demands.uniform or 0.0)
    return _between_matrix(matrix)


def _between_matrix(matrix: FloatArray) -> Flows:
    """Return a flow for each positive entry of amount[source, target] off the diagonal."""
    sends = matrix > 0
    np.fill_diagonal(sends, val=False)
    # The row and the column of every entry, as views that need no memory of their own.
    rows, columns = matrix.shape
    source, target = np.broadcast_arrays(*np.indices((rows, columns), sparse=True))
    return _between_nodes(source[sends], target[sends], matrix[sends])


def _between_rows(rows: Rows) -> Flows:
    """Return a flow for each row with a positive amount between two different nodes."""
    keep = (rows.size > 0) & (rows.source != rows.target)
    return _between_nodes(rows.source[keep], rows.target[keep], rows.size[keep])


def _between_nodes(source: IntArray, target: IntArray, size: FloatArray) -> Flows:
    """Return flows that start and end at leaves or nodes as a whole, not at hosts."""
    no_host = np.broadcast_to(-1, len(size))
    return Flows(source, target, size, source_host=no_host, target_host=no_host)


def _require_known(position: int | None) -> int:
    if position is None:
        raise ValueError("the workload names a node that does not exist; run cross_check first")
    return position
