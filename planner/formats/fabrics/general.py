"""Turns any wiring into a topology: a leaf-spine fabric where that is exact, else a graph."""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from fractions import Fraction
from itertools import groupby
from operator import attrgetter

from planner.formats.fabrics.leaf_spine import NotLeafSpine, recognise
from planner.formats.fabrics.units import rate_text, time_text
from planner.formats.fabrics.wiring import Shape, Wiring


def shape_of(
    wiring: Wiring, *, name: Callable[[int], str] | None = None, has_detours: bool = False
) -> Shape:
    """Return the wiring as a leaf-spine fabric, or else as a graph with the reason as a note.

    `has_detours` says that routes cross more than one switch between two leaves.
    """
    try:
        shape = recognise(wiring)
        if not has_detours:
            return shape
        note = "Written as a graph, because the forwarding tables take detours through leaves."
    except NotLeafSpine as reason:
        note = f"Not a leaf-spine fabric: {reason}."
    graph = as_graph(wiring, name=name, notes=(note,))
    # Declared hosts never forward, which a device with several cables, as in a ring, may have to.
    cables = Counter(end for cable in wiring.cables for end in (cable.a, cable.b))
    if any(cables[host] != 1 for host in wiring.hosts):
        return graph
    fields = {"hosts": list(graph.hosts), **wiring.server_field()}
    return replace(graph, topology={**graph.topology, **fields})


def as_graph(
    wiring: Wiring,
    *,
    name: Callable[[int], str] | None = None,
    notes: tuple[str, ...] = (),
) -> Shape:
    """Return the wiring as a graph; unnamed nodes are `host7` and `switch9`, or given by `name`.

    The most frequent rate becomes `link_rate`; parallel cables stay apart.
    """
    is_host = set(wiring.hosts)

    def usual_name(device: int) -> str:
        return f"host{device}" if device in is_host else f"switch{device}"

    call = wiring.names.__getitem__ if wiring.names else name or usual_name
    kinds = groupby(wiring.cables, attrgetter("rate", "latency"))
    runs = [(rate, latency, list(cables)) for (rate, latency), cables in kinds]
    counts: Counter[Fraction] = Counter()
    for rate, _, cables in runs:
        counts[rate] += len(cables)
    usual = counts.most_common(1)[0][0]
    links = []
    for rate, latency, cables in runs:
        figures = {} if rate == usual else {"rate": rate_text(rate)}
        figures |= {"latency": time_text(latency)} if latency else {}
        links += [{"a": call(cable.a), "b": call(cable.b), **figures} for cable in cables]
    topology: dict[str, object] = {
        "kind": "graph",
        "nodes": [call(device) for device in (*wiring.hosts, *wiring.switches)],
        "link_rate": rate_text(usual),
        "links": links,
    }
    hosts = tuple(call(host) for host in sorted(wiring.hosts))
    return Shape(topology=topology, hosts=hosts, notes=notes)
