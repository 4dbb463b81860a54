"""Validation of a graph: nodes and links that do not exist, loops and missing rates.

A *link* joins the nodes `a` and `b` in both directions, and an *arc* leads one way. A `Loc` is the
path of a field in the input. A `Naming` is a list of names, whose `find` gives `None` for an
unknown name. `INPUT_ERRORS` gives the meaning, an example and a fix of each error code.
"""

from collections import Counter
from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.graph import Arc, FailedEdge, Graph, Link
from planner.models.topologies.fabrics.validation.links import Loc, check_rates, check_repeats
from planner.models.topologies.naming import Naming, unknown_node

INPUT_ERRORS = {
    "loop": (
        "A link or arc joins a node to itself.",
        "`{a: x, b: x}`",
        "Name two nodes, or remove it.",
    ),
    "unknown-link": (
        "`failed_links` of a graph names two nodes that no link or arc joins.",
        "`{a: x, b: z}` on a path x, y, z",
        "Name two nodes that are joined, or remove the entry.",
    ),
}
_REPORTED = 10
"""Limit on the errors of one kind in `hosts`; a list meant for another fabric gives thousands."""


def check_graph(graph: Graph) -> Iterator[Issue]:
    """Yield references to nodes and links that do not exist, loops and missing rates."""
    loc: Loc = ("topology",)
    yield from check_rates(graph, loc)

    names = graph.node_names()
    for name in names.repeated():
        yield Issue(
            code="name-repeated",
            loc=(*loc, "nodes"),
            message=f"two nodes are named `{name}`",
            fix="Give every node a unique name.",
        )

    for field, ends in (
        ("links", ("a", "b")),
        ("arcs", ("from", "to")),
        ("failed_links", ("a", "b")),
    ):
        for position, edge in enumerate(getattr(graph, field)):
            yield from _check_edge(graph, edge, (*loc, field, position), ends, names)

    # Each pair of nodes may be listed once, in either order. An entry is (key, text for a message).
    down = ((frozenset((edge.a, edge.b)), f"{edge.a}-{edge.b}") for edge in graph.failed_links)
    yield from check_repeats(down, (*loc, "failed_links"))
    yield from _check_failures(graph, (*loc, "failed_links"), names)
    yield from _check_hosts(graph, names)


def _check_hosts(graph: Graph, nodes: Naming) -> Iterator[Issue]:
    """Check that hosts are different nodes."""
    hosts = graph.host_names()
    unknown = [at for at, host in enumerate(hosts) if nodes.find(host) is None]
    for at in unknown[:_REPORTED]:
        yield unknown_node(("topology", "hosts", at), hosts[at], "node", nodes)
    for host in hosts.repeated()[:_REPORTED]:
        message = f"the host `{host}` is listed twice"
        yield Issue(
            code="name-repeated", loc=("topology", "hosts"), message=message, fix="List it once."
        )


def _check_failures(graph: Graph, loc: Loc, names: Naming) -> Iterator[Issue]:
    """Check that each failed link exists, and that no more of them are down than there are."""
    parallel = Counter(frozenset((link.a, link.b)) for link in graph.links)
    joined = parallel.keys() | {frozenset((arc.source, arc.target)) for arc in graph.arcs}

    for position, edge in enumerate(graph.failed_links):
        ends = frozenset((edge.a, edge.b))
        if len(ends) < 2 or any(names.find(end) is None for end in ends):
            continue  # `_check_edge` reports loops and unknown nodes.

        # `edge.links` counts the parallel links that are down; `None` means all, which is valid.
        if ends not in joined:
            yield Issue(
                code="unknown-link",
                loc=(*loc, position),
                message=f"no link or arc joins `{edge.a}` and `{edge.b}`",
                fix="Name two nodes that are joined, or remove the entry.",
            )
        elif (edge.links or 0) > parallel[ends]:
            yield Issue(
                code="out-of-range",
                loc=(*loc, position, "links"),
                message=f"{edge.links} links are down between `{edge.a}` and `{edge.b}`, where "
                f"there are {parallel[ends]}",
                fix=f"Give at most {parallel[ends]}, or leave `links` out if all are down.",
            )


def _check_edge(
    graph: Graph,
    edge: Link | Arc | FailedEdge,
    loc: Loc,
    keys: tuple[str, str],
    names: Naming,
) -> Iterator[Issue]:
    """Check the ends and the rate of an entry; `keys` are the user's fields for its two ends."""
    ends = (edge.source, edge.target) if isinstance(edge, Arc) else (edge.a, edge.b)
    for key, name in zip(keys, ends, strict=True):
        if names.find(name) is None:
            yield Issue(
                code="unknown-node",
                loc=(*loc, key),
                message=f"there is no node `{name}`",
                fix=names.suggested_fix(name),
            )
    if ends[0] == ends[1]:
        yield Issue(
            code="loop",
            loc=loc,
            message=f"this connects `{ends[0]}` to itself",
            fix="Name two different nodes, or remove the line.",
        )
    if not isinstance(edge, FailedEdge) and edge.rate is None and graph.link_rate is None:
        yield Issue(
            code="missing-key",
            loc=(*loc, "rate"),
            message="the rate is missing, and the topology has no `link_rate`",
            fix="Give `rate` here or `link_rate` for the whole topology.",
        )
