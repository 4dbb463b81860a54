"""Validation of flows and demands: known and distinct endpoints, shapes, and non-zero traffic.

A flow is a message between hosts, leaves or nodes of a graph. A demand is an entry of a traffic
matrix between leaves or nodes. Either may come from a sidecar, which is a CSV or NPZ file. Each
check yields all its errors. `loc` is the path of the offending field, and `kind` is the word that
messages use for an endpoint. If an instance is `normalised`, its sizes and rates have no units.
"""

import itertools
from collections.abc import Iterator, Sequence

from planner.models.base.errors import Issue
from planner.models.base.quantities import PerSecond
from planner.models.base.sidecar import Sidecar
from planner.models.flow_splitting.input.sidecars import (
    TableError,
    read_rows,
)
from planner.models.flow_splitting.input.workload import Demand, Demands, Flow, Workload
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.validation.links import Loc
from planner.models.topologies.naming import Naming, unknown_node

# For the reference manual: the meaning of each error code, an example, and the fix.
INPUT_ERRORS = {
    "self-flow": (
        "A flow or demand goes from a node to itself.",
        "`{from: host0, to: host0}`",
        "Name two different ends, or remove it.",
    ),
    "workload-empty": (
        "The workload has no traffic.",
        "`flows: []`",
        "Give at least one flow, demand or collective.",
    ),
    "matrix-shape": (
        "A demand matrix does not have one row and column per node.",
        "3 rows for 4 leaves",
        "Give a square matrix of the right size.",
    ),
    "size-and-rate": (
        "Some demands are sizes and some are rates.",
        "`size` here, `rate` there",
        "Use one of the two everywhere.",
    ),
    "rate-on-fabric": (
        "A fabric takes message sizes, not steady rates.",
        "`rate: 1 GB/s`",
        "Give `size`, or describe a `graph`.",
    ),
}

FORMS = ("flows", "flow_table", "demands", "collective", "training", "jobs")
"""The fields of a workload, of which exactly one must be given."""
DEMAND_FORMS = ("uniform", "pairs", "matrix", "table")
"""The same for the fields of `demands`."""


def check_workload(
    workload: Workload, topology: LeafSpine | Graph, *, normalised: bool
) -> Iterator[Issue]:
    """Yield the validation errors of a workload's form, flows, flow table and demands."""
    given = workload.forms()
    if len(given) != 1:
        yield _one_of(("workload",), FORMS, given)
    if workload.flows:
        yield from _check_flows(workload.flows, topology)
    if workload.flow_table is not None:
        yield from _check_flow_table(workload.flow_table, topology, normalised=normalised)
    if workload.demands is not None:
        yield from _check_demands(workload.demands, topology, normalised=normalised)


def _one_of(loc: Loc, options: Sequence[str], given: Sequence[str]) -> Issue:
    """Return the error for giving the fields `given`, instead of exactly one of `options`."""
    listed = ", ".join(f"`{option}`" for option in options)
    found = " and ".join(f"`{field}`" for field in given) or "none of them"
    return Issue(
        code="one-of",
        loc=loc,
        message=f"give exactly one of {listed}; this gives {found}",
        fix="Keep one of the fields." if given else "Add one of the fields.",
    )


def _self_flow(loc: Loc, name: str) -> Issue:
    return Issue(
        code="self-flow",
        loc=loc,
        message=f"this goes from `{name}` to itself",
        fix="Name two different ends, or remove the entry.",
    )


def _end_names(topology: LeafSpine | Graph) -> tuple[str, tuple[Naming, ...]]:
    """Return what the ends of a flow are called, and the names they may have.

    A `Naming` is a sequence of names, whose `find` returns the position of a name or `None`.
    """
    if isinstance(topology, LeafSpine):
        return "host or leaf", (topology.host_names(), topology.leaf_names())
    return "node", (topology.node_names(),)


def _check_flows(flows: Sequence[Flow], topology: LeafSpine | Graph) -> Iterator[Issue]:
    kind, namings = _end_names(topology)
    ends = {name for flow in flows for name in (flow.source, flow.target)}
    unknown = {name for name in ends if all(names.find(name) is None for names in namings)}

    seen: set[str] = set()
    for number, flow in enumerate(flows):
        loc: Loc = ("workload", "flows", number)
        for key, name in (("from", flow.source), ("to", flow.target)):
            if name in unknown:
                yield unknown_node((*loc, key), name, kind, *namings)
        if flow.source == flow.target:
            yield _self_flow(loc, flow.source)
        if flow.name in seen:
            yield Issue(
                code="name-repeated",
                loc=(*loc, "name"),
                message=f"two flows are named `{flow.name}`",
                fix="Give every flow a unique name, or no name.",
            )
        if flow.name:
            seen.add(flow.name)


def _check_flow_table(
    sidecar: Sidecar, topology: LeafSpine | Graph, *, normalised: bool
) -> Iterator[Issue]:
    is_fabric = isinstance(topology, LeafSpine)
    names = topology.host_names() if isinstance(topology, LeafSpine) else topology.node_names()
    kind = "host" if is_fabric else "node"
    loc = ("workload", "flow_table")
    try:
        rows = read_rows(sidecar, loc, names, kind, normalised=normalised)
    except TableError as error:
        yield error.issue
        return

    # `rows` has an array per column, with the ends as positions in `names`. For the messages,
    # `sidecar.content.place` says where a row stands in the file.
    self_flows = (rows.source == rows.target).nonzero()[0]
    if len(self_flows):
        name = names[int(rows.source[self_flows[0]])]
        message = f"{len(self_flows)} rows go from a {kind} to itself, the first is `{name}` in"
        yield Issue(
            code="self-flow",
            loc=loc,
            message=f"{message} {sidecar.content.place(int(self_flows[0]))}",
            fix="Remove these rows.",
        )

    zero_rows = (rows.size == 0).nonzero()[0]
    if len(zero_rows):
        first = sidecar.content.place(int(zero_rows[0]))
        yield Issue(
            code="sidecar-size",
            loc=loc,
            message=f"{len(zero_rows)} rows have the size 0, the first is {first}",
            fix="Remove these rows: a flow needs a size above zero.",
        )

    if not len(rows.size):
        yield _empty(loc)


def _empty(loc: Loc) -> Issue:
    return Issue(
        code="workload-empty",
        loc=loc,
        message="the workload has no traffic",
        fix="Give at least one amount above zero between two different ends.",
    )


def _check_demands(
    demands: Demands, topology: LeafSpine | Graph, *, normalised: bool
) -> Iterator[Issue]:
    is_fabric = isinstance(topology, LeafSpine)
    names = topology.leaf_names() if isinstance(topology, LeafSpine) else topology.node_names()
    kind = "leaf" if is_fabric else "node"
    loc = ("workload", "demands")

    given = [field for field in DEMAND_FORMS if getattr(demands, field) not in (None, ())]
    if len(given) != 1:
        yield _one_of(loc, DEMAND_FORMS, given)

    if demands.uniform is not None and len(names) < 2:
        yield _empty((*loc, "uniform"))
    for number, demand in enumerate(demands.pairs):
        yield from _check_pair(demand, (*loc, "pairs", number), names, kind)
    if demands._has_rates:  # Some amount is a steady rate, such as 1 GB/s, instead of a size.
        yield from _check_rates(demands, (*loc, given[0]), is_fabric=is_fabric)
    if demands.matrix is not None:
        yield from _check_matrix(demands.matrix, (*loc, "matrix"), len(names), kind)
    if demands.table is not None:
        yield from _check_demand_table(
            demands.table, demands._rate_column, names, kind, normalised=normalised
        )


def _check_pair(demand: Demand, loc: Loc, names: Naming, kind: str) -> Iterator[Issue]:
    for key, name in (("from", demand.source), ("to", demand.target)):
        if names.find(name) is None:
            yield unknown_node((*loc, key), name, kind, names)
    if demand.source == demand.target:
        yield _self_flow(loc, demand.source)
    if (demand.size is None) == (demand.rate is None):
        given = [key for key in ("size", "rate") if getattr(demand, key) is not None]
        yield _one_of(loc, ("size", "rate"), given)


def _check_rates(demands: Demands, loc: Loc, *, is_fabric: bool) -> Iterator[Issue]:
    """Check that demands with a rate are on a graph, and that none of them is a size."""
    pairs_loc: Loc = ("workload", "demands", "pairs")
    with_rate = [number for number, demand in enumerate(demands.pairs) if demand.rate is not None]
    with_size = [number for number, demand in enumerate(demands.pairs) if demand.size is not None]
    if is_fabric:
        yield Issue(
            code="rate-on-fabric",
            loc=(*pairs_loc, with_rate[0], "rate") if with_rate else loc,
            message="a leaf-spine fabric takes message sizes, not steady rates",
            fix="Give `size`, or describe the network as a `graph`.",
        )

    if with_rate and with_size:
        first_conflict = max(with_rate[0], with_size[0])
        yield _size_and_rate((*pairs_loc, first_conflict))

    # The rates in a matrix have the type `PerSecond`, and any other amount is a size. Only a zero
    # needs no unit, and so is neither.
    amounts = itertools.chain.from_iterable(demands.matrix or ())
    if any(amount != 0 and not isinstance(amount, PerSecond) for amount in amounts):
        yield _size_and_rate(("workload", "demands", "matrix"))


def _size_and_rate(loc: Loc) -> Issue:
    return Issue(
        code="size-and-rate",
        loc=loc,
        message="some demands are sizes and some are rates",
        fix="Give sizes everywhere or rates everywhere.",
    )


def _check_matrix(
    matrix: tuple[tuple[float, ...], ...], loc: Loc, nodes: int, kind: str
) -> Iterator[Issue]:
    if len(matrix) != nodes or any(len(row) != nodes for row in matrix):
        widths = sorted({len(row) for row in matrix})
        shape = f"{len(matrix)} rows of {' or '.join(map(str, widths)) or 0} amounts"
        yield Issue(
            code="matrix-shape",
            loc=loc,
            message=f"this has {shape}, but there are {nodes} nodes of kind {kind}",
            fix=f"Give {nodes} rows of {nodes} amounts.",
        )
    elif not _has_traffic(matrix):
        yield _empty(loc)


def _has_traffic(matrix: tuple[tuple[float, ...], ...]) -> bool:
    """Return whether any entry off the diagonal is positive."""
    for source, row in enumerate(matrix):
        if any(amount > 0 for target, amount in enumerate(row) if target != source):
            return True
    return False


def _check_demand_table(
    sidecar: Sidecar, rate_column: str | None, names: Naming, kind: str, *, normalised: bool
) -> Iterator[Issue]:
    """Check a file of demands; `rate_column` names its column of rates, or is `None` for sizes."""
    loc = ("workload", "demands", "table")
    try:
        rows = read_rows(sidecar, loc, names, kind, normalised=normalised, rates=rate_column)
    except TableError as error:
        yield error.issue
        return

    # As on the diagonal of a matrix, an entry from a node to itself is allowed, but is no traffic.
    if not rows.size[rows.source != rows.target].sum() > 0:
        yield _empty(loc)
