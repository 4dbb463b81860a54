"""Detects a link sheet with a row for each direction, which doubles every capacity."""

from collections.abc import Iterator

from planner.models.base.evaluation import PlanWarning
from planner.models.base.readable import counted
from planner.models.topologies.fabrics.graph import Graph


def mirrored_link_warnings(graph: Graph) -> Iterator[PlanWarning]:
    """Yield a warning if `links` joins some nodes both from a to b and from b to a."""
    ends = {(link.a, link.b) for link in graph.links}
    mirrored = [(a, b) for a, b in ends if a < b and (b, a) in ends]
    if not mirrored:
        return

    a, b = min(mirrored)
    message = (
        f"Both directions are listed for {counted(len(mirrored), 'pair')} of nodes, such as "
        f"`{a}` and `{b}`. Each row is a two-way link, so their rates add up. "
        "If each row is one direction, write `arcs` instead of `links`."
    )
    yield PlanWarning(code="links-listed-twice", field="topology.links", message=message)
