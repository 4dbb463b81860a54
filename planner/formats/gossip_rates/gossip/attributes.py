"""Makes links of workers from the attributes of networks that others published."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from planner.formats.accounting import note
from planner.formats.gossip_rates.gossip.links import Link, great_circle
from planner.formats.graphs.figures import (
    LEAST,
    MOST,
    assumed,
    figures,
    note_assumptions,
    writes_bytes,
)
from planner.formats.options import Options
from planner.models.base.quantities import LINK_RATE, RATE

LEAST_RATE = 1e6
"""Bits per second below which a bare number is rather a rate in another unit."""
Edge = tuple[int, int, Mapping[str, object]]
"""Numbers of the two nodes, and attributes."""


def number(value: object) -> float | None:
    """Return a number that an instance may hold as a figure, or `None`."""
    try:
        found = float(str(value))
    except ValueError:
        return None
    return found if LEAST <= found <= MOST else None


def links_of(
    edges: Sequence[Edge],
    places: Mapping[int, tuple[float, float]],
    options: Options,
    *,
    is_directed: bool = False,
) -> list[Link]:
    """Return links with what their attributes say, and note what was taken for granted.

    Lengths follow from `places` (latitude and longitude of nodes) where attributes say none. Where
    edges are directed, the slower of both directions counts. Raises `FigureError` for what no link
    can have, which readers look for beforehand.
    """
    links = []
    is_weighted = False
    for a, b, row in edges:
        found = figures(row)
        km, cost = found.get("length"), found.get("cost")
        if km is None and a in places and b in places:
            km = great_circle(places[a], places[b])
        is_weighted = is_weighted or (cost not in (None, 1) and "cost" not in map(str.lower, row))
        links.append(
            Link(
                a=a,
                b=b,
                km=km,
                bandwidth=found.get("rate"),
                dimension=RATE if writes_bytes(row) else LINK_RATE,
                latency=found.get("latency"),
                cost=cost,
            )
        )
    note_assumptions([row for _, _, row in edges])
    for doubt in _doubtful_rates(edges):
        note(doubt)
    if is_directed:
        links = _both_ways(links)
    if is_weighted and options.text("costs", "unit") == "unit":
        # A weight may as well say how strong a link is.
        note("The weight of a link is used as the cost of an exchange.")
    return links


def _doubtful_rates(edges: Sequence[Edge]) -> Iterator[str]:
    """Yield a sentence on rates without a unit that are small for bit/s: 10 often means Gbit/s."""
    for name, unit in assumed(row for _, _, row in edges).items():
        bare = [value for _, _, row in edges if (value := number(row.get(name))) is not None]
        if unit == "bit/s" and (least := min(bare, default=LEAST_RATE)) < LEAST_RATE:
            yield (
                f"`{name}` of an edge is {least:g} without a unit, and is read as {least:g} bit/s. "
                f"If that is not meant, write `{least:g} Gbit/s` or call it `{name}_gbps`."
            )


def _both_ways(links: Sequence[Link]) -> list[Link]:
    """Return one link for each pair of opposite ones."""
    found: list[Link] = []
    single: dict[tuple[int, int], list[int]] = {}
    for link in links:
        if back := single.get((link.b, link.a)):
            place = back.pop(0)
            other = found[place]
            if replace(link, a=other.a, b=other.b) != other:
                note("The slower direction of a link counts.", is_warning=False)
                found[place] = _slower(other, link)
        else:
            single.setdefault((link.a, link.b), []).append(len(found))
            found.append(link)
    return found


def _slower(one: Link, other: Link) -> Link:
    """Return the first link with the worse of both figures where both are known."""

    def worse(name: str, choose: Callable[[Iterable[float]], float]) -> float | None:
        known = [value for link in (one, other) if (value := getattr(link, name)) is not None]
        return choose(known) if known else None

    return replace(
        one,
        km=worse("km", max),
        bandwidth=worse("bandwidth", min),
        latency=worse("latency", max),
        cost=worse("cost", max),
    )


def place_of(row: Mapping[str, object]) -> tuple[float, float] | None:
    """Return latitude and longitude of a node, or `None`."""
    try:
        north, east = float(str(row["Latitude"])), float(str(row["Longitude"]))
    except (KeyError, ValueError):
        return None
    return (north, east) if abs(north) <= 90 and abs(east) <= 360 else None
