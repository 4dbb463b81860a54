"""Turns any wiring into a topology: a leaf-spine fabric or fat-tree if exact, else a graph."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from fractions import Fraction
from itertools import combinations_with_replacement, groupby
from operator import attrgetter

from planner.formats.accounting import note
from planner.formats.fabrics.fat_tree import NotFatTree, recognise_fat_tree
from planner.formats.fabrics.leaf_spine import recognise
from planner.formats.fabrics.two_tiers import NotLeafSpine
from planner.formats.fabrics.units import rate_text, time_text
from planner.formats.fabrics.wiring import Shape, Wiring
from planner.loading.words import choices


def shape_of(
    wiring: Wiring,
    *,
    name: Callable[[int], str] | None = None,
    has_detours: bool = False,
    why_no_fat_tree: str = "",
) -> Shape:
    """Return the wiring as a leaf-spine fabric or fat-tree, or else as a graph with the reason.

    `has_detours` says that routes cross more than one switch between two leaves, which only a
    graph can express. `name` gives a graph's node names by device number, if the wiring has none.
    `why_no_fat_tree` is any reason other than the cables why three tiers must become a graph.
    """
    try:
        shape = recognise(wiring)
        if not has_detours:
            return shape
        why_graph = "Written as a graph, because the forwarding tables take detours through leaves."
    except NotLeafSpine as reason:
        why_graph = f"Not a leaf-spine fabric: {reason}."

        # A simulator's input, which has no names, gives each link its own latency.
        try:
            tree = recognise_fat_tree(wiring) if wiring.names else None
            if tree is not None and why_no_fat_tree:
                raise NotFatTree(why_no_fat_tree)
            if tree is not None:
                return tree
        except NotFatTree as obstacle:
            why_graph = f"Written as a graph and not as a `fat_tree`, because {obstacle}."
            note(why_graph)

    graph = as_graph(wiring, name=name, notes=(why_graph,))

    if not hosts_must_forward(wiring):  # Declared hosts never do.
        fields = {"hosts": list(graph.hosts), **wiring.server_field()}
        return replace(graph, topology={**graph.topology, **fields})

    cable_counts = _cable_counts(wiring)
    hosts = zip(sorted(wiring.hosts), graph.hosts, strict=True)
    multi_homed = [host_name for host, host_name in hosts if cable_counts[host] > 1]
    if multi_homed:
        note(
            f"Plans may forward traffic through hosts with several cables: {choices(multi_homed)}. "
            "If hosts do not forward, list them all in `topology.hosts`."
        )
    return graph


def hosts_must_forward(wiring: Wiring) -> bool:
    """Return whether hosts are cabled to each other, or the switches alone do not join them all.

    A host with a single cable cannot forward, so the answer is no if all hosts have just one.
    """
    cable_counts = _cable_counts(wiring)
    if all(cable_counts[host] == 1 for host in wiring.hosts):
        return False

    import networkx as nx

    hosts = set(wiring.hosts)
    graph = nx.Graph([(cable.a, cable.b) for cable in wiring.cables])
    graph.add_nodes_from(hosts)
    if graph.subgraph(hosts).number_of_edges():
        return True

    # The switches may form separate planes. Any two hosts then need a plane in common.
    planes = nx.connected_components(graph.subgraph(wiring.switches))
    plane_of = {switch: number for number, plane in enumerate(planes) for switch in plane}
    plane_sets = {frozenset(plane_of[switch] for switch in graph[host]) for host in hosts}
    return any(one.isdisjoint(other) for one, other in combinations_with_replacement(plane_sets, 2))


def _cable_counts(wiring: Wiring) -> Counter[int]:
    return Counter(end for cable in wiring.cables for end in (cable.a, cable.b))


def as_graph(
    wiring: Wiring,
    *,
    name: Callable[[int], str] | None = None,
    notes: tuple[str, ...] = (),
) -> Shape:
    """Return the wiring as a graph; unnamed nodes are `host7` and `switch9`, or given by `name`.

    The most frequent rate becomes `link_rate`; parallel cables stay apart.
    """
    hosts = set(wiring.hosts)

    def name_of(device: int) -> str:
        if wiring.names:
            return wiring.names[device]
        if name is not None:
            return name(device)
        return f"host{device}" if device in hosts else f"switch{device}"

    # Consecutive cables of equal rate and latency are handled together, as fractions are slow.
    by_rate_and_latency = groupby(wiring.cables, attrgetter("rate", "latency"))
    runs = [(rate, latency, list(cables)) for (rate, latency), cables in by_rate_and_latency]

    cables_by_rate: Counter[Fraction] = Counter()
    for rate, _, cables in runs:
        cables_by_rate[rate] += len(cables)
    usual_rate, _ = cables_by_rate.most_common(1)[0]

    links = []
    for rate, latency, cables in runs:
        fields = {}
        if rate != usual_rate:
            fields["rate"] = rate_text(rate)
        if latency:
            fields["latency"] = time_text(latency)
        links += [{"a": name_of(cable.a), "b": name_of(cable.b), **fields} for cable in cables]

    topology: dict[str, object] = {
        "kind": "graph",
        "nodes": [name_of(device) for device in (*wiring.hosts, *wiring.switches)],
        "link_rate": rate_text(usual_rate),
        "links": links,
    }
    host_names = tuple(name_of(host) for host in sorted(wiring.hosts))
    return Shape(topology=topology, hosts=host_names, notes=notes)
