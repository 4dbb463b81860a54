"""Turns the edges of a graph file or an edge list into links between workers.

An edge has attributes such as `{"bandwidth": "10 Gbit/s", "delay": "2 ms", "dist": 310}`, whose
names differ between sources. They become a link's length, bandwidth, latency and cost. Notes tell
the user about every unit or meaning that had to be assumed.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

from planner.formats.accounting import note
from planner.formats.gossip_rates.gossip.links import Link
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

MIN_PLAUSIBLE_RATE = 1e6
"""A bandwidth without a unit is read in bit/s; below this value, another unit is more likely."""
EARTH_RADIUS_KM = 6371.0
Edge = tuple[int, int, Mapping[str, object]]
"""Numbers of the two nodes, and attributes."""


def positive_number(value: object) -> float | None:
    """Return a value as a number, or `None` unless it is one from `LEAST` (above 0) to `MOST`."""
    try:
        number = float(str(value))
    except ValueError:
        return None
    return number if LEAST <= number <= MOST else None


def links_of(
    edges: Sequence[Edge],
    places: Mapping[int, tuple[float, float]],
    options: Options,
    *,
    is_directed: bool = False,
) -> list[Link]:
    """Return a link per edge, and note what was assumed.

    `places` has the latitude and longitude of nodes, which give the lengths that edges lack. If the
    edges are directed, opposite ones become one link, and the slower direction counts. Raises
    `FigureError` for an invalid attribute; readers check for those beforehand.
    """
    links = []
    has_weight_as_cost = False
    for a, b, attributes in edges:
        # The keys are `length` (km), `rate` (bytes per second), `latency` (seconds) and `cost`.
        values = figures(attributes)
        km = values.get("length")
        if km is None and a in places and b in places:
            km = _great_circle_km(places[a], places[b])

        # A cost comes from an attribute `cost`, or else from one such as `weight`. The latter gets
        # a note, unless it equals the default cost of 1.
        cost = values.get("cost")
        if cost not in (None, 1) and "cost" not in map(str.lower, attributes):
            has_weight_as_cost = True

        links.append(
            Link(
                a=a,
                b=b,
                km=km,
                bandwidth=values.get("rate"),
                # The bandwidth is shown in bytes (`RATE`) or in bits, as the file has it.
                dimension=RATE if writes_bytes(attributes) else LINK_RATE,
                latency=values.get("latency"),
                cost=cost,
            )
        )

    all_attributes = [attributes for _, _, attributes in edges]
    note_assumptions(all_attributes)
    _note_implausible_rates(all_attributes)
    if options.text("costs", "unit") == "unit" and any(map(_has_zero_cost, all_attributes)):
        note("A cost of 0 is read as unknown, so as 1. Free links need `cost: 0` and a `budget`.")

    if is_directed:
        links = _merge_opposite(links)
    # Only `costs=unit` uses the file's costs. The user may have meant a weight as a strength.
    if has_weight_as_cost and options.text("costs", "unit") == "unit":
        note("The weight of a link is used as the cost of an exchange.")
    return links


def _has_zero_cost(attributes: Mapping[str, object]) -> bool:
    costs = (str(value).strip() for name, value in attributes.items() if name.lower() == "cost")
    return any(re.fullmatch(r"0+\.?0*", cost) for cost in costs)


def _note_implausible_rates(all_attributes: Sequence[Mapping[str, object]]) -> None:
    """Warn of bandwidths without a unit that are small for bit/s: 10 often means Gbit/s."""
    # `assumed` maps each attribute that occurs as a bare number to its default unit.
    for name, assumed_unit in assumed(all_attributes).items():
        if assumed_unit != "bit/s":
            continue

        numbers = (positive_number(attributes.get(name)) for attributes in all_attributes)
        lowest = min((number for number in numbers if number is not None), default=math.inf)
        if lowest < MIN_PLAUSIBLE_RATE:
            note(
                f"`{name}` of an edge is {lowest:g} without a unit, and is read as {lowest:g} "
                f"bit/s. If that is not meant, write `{lowest:g} Gbit/s` or call it `{name}_gbps`."
            )


def _merge_opposite(links: Sequence[Link]) -> list[Link]:
    """Return one link for each pair of opposite ones; a link without a reverse stays."""
    merged: list[Link] = []
    unpaired: dict[tuple[int, int], list[int]] = {}  # Indices in `merged`, by their ends.
    for link in links:
        opposite_indices = unpaired.get((link.b, link.a))
        if not opposite_indices:
            unpaired.setdefault((link.a, link.b), []).append(len(merged))
            merged.append(link)
            continue

        index = opposite_indices.pop(0)
        opposite = merged[index]
        is_symmetric = replace(link, a=opposite.a, b=opposite.b) == opposite
        if not is_symmetric:
            note("The slower direction of a link counts.", is_warning=False)
            merged[index] = _slower(opposite, link)
    return merged


def _slower(one: Link, other: Link) -> Link:
    """Return the first link, with the worse of each value that either link has."""
    return replace(
        one,
        km=max(_known(one.km, other.km), default=None),
        bandwidth=min(_known(one.bandwidth, other.bandwidth), default=None),
        latency=max(_known(one.latency, other.latency), default=None),
        cost=max(_known(one.cost, other.cost), default=None),
    )


def _known(*values: float | None) -> list[float]:
    return [value for value in values if value is not None]


def _great_circle_km(one: tuple[float, float], other: tuple[float, float]) -> float:
    """Return the distance of two places (latitude, longitude in degrees); haversine formula."""
    latitude_1, longitude_1 = map(math.radians, one)
    latitude_2, longitude_2 = map(math.radians, other)
    north_south = math.sin((latitude_2 - latitude_1) / 2) ** 2
    east_west = math.sin((longitude_2 - longitude_1) / 2) ** 2
    haversine = north_south + math.cos(latitude_1) * math.cos(latitude_2) * east_west
    return 2 * EARTH_RADIUS_KM * math.asin(math.sqrt(min(1.0, haversine)))


def place_of(row: Mapping[str, object]) -> tuple[float, float] | None:
    """Return latitude and longitude of a node, or `None`."""
    try:
        north, east = float(str(row["Latitude"])), float(str(row["Longitude"]))
    except (KeyError, ValueError):
        return None
    return (north, east) if abs(north) <= 90 and abs(east) <= 360 else None
