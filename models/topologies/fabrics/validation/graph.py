"""Validation of a graph: nodes and links that do not exist, loops and missing rates.

A *link* joins the nodes `a` and `b` in both directions, and an *arc* leads one way. A `Loc` is the
path of a field in the input. A `Naming` is a list of names, whose `find` gives `None` for an
unknown name. `INPUT_ERRORS` gives the meaning, an example and a fix of each error code.
"""

from collections import Counter
from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.graph import Arc, Graph, Link
from planner.models.topologies.fabrics.validation.links import Loc, check_rates, check_repeats
from planner.models.topologies.fabrics.validation.selections import check_selection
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

    for field, ends in (("links", ("a", "b")), ("arcs", ("from", "to"))):
        for position, edge in enumerate(getattr(graph, field)):
            yield from _check_edge(graph, edge, (*loc, field, position), ends, names)

    # Each pair of nodes may be listed once, in either order. An entry is (key, text for a message).
    down = ((frozenset((edge.a, edge.b)), f"{edge.a}-{edge.b}") for edge in graph.failed_links)
    yield from check_repeats(down, (*loc, "failed_links"))
    yield from _check_failures(graph, (*loc, "failed_links"))
    for position, text in enumerate(graph.failed_switches):
        place = (*loc, "failed_switches", position)
        yield from check_selection(text, graph.joined.nodes, "node", place)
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


def _check_failures(graph: Graph, loc: Loc) -> Iterator[Issue]:
    """Check that each failed link exists, and that no more of them are down than there are."""
    parallel = Counter(frozenset((link.a, link.b)) for link in graph.links)

    for position, edge in enumerate(graph.failed_links):
        place = (*loc, position)
        issues = [
            *check_selection(edge.a, graph.joined.nodes, "node", (*place, "a")),
            *check_selection(edge.b, graph.joined.nodes, "node", (*place, "b")),
        ]
        if issues:
            yield from issues
            continue

        pairs = graph.joined.between(edge.a, edge.b)
        existing = min((parallel[frozenset(pair)] for pair in pairs), default=0)
        if not pairs and edge.a == edge.b:
            yield _loop(edge.a, place)
        elif not pairs:
            yield Issue(
                code="unknown-link",
                loc=place,
                message=f"no link or arc joins `{edge.a}` and `{edge.b}`",
                fix="Name two nodes that are joined, or remove the entry.",
            )
        elif (edge.links or 0) > existing:  # `None` means all of them, which is valid.
            yield Issue(
                code="out-of-range",
                loc=(*place, "links"),
                message=f"{edge.links} links are down between `{edge.a}` and `{edge.b}`, where "
                f"there are {existing}",
                fix=f"Give at most {existing}, or leave `links` out if all are down.",
            )


def _check_edge(
    graph: Graph,
    edge: Link | Arc,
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
        yield _loop(ends[0], loc)
    if edge.rate is None and graph.link_rate is None:
        yield Issue(
            code="missing-key",
            loc=(*loc, "rate"),
            message="the rate is missing, and the topology has no `link_rate`",
            fix="Give `rate` here or `link_rate` for the whole topology.",
        )


def _loop(node: str, loc: Loc) -> Issue:
    message = f"this connects `{node}` to itself"
    fix = "Name two different nodes, or remove the line."
    return Issue(code="loop", loc=loc, message=message, fix=fix)
