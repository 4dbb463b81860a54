"""Finds the BGP session of each link between two switches.

FRR knows a session by its *neighbour*, which is a local interface or the peer's address. The names
come from `topology.interfaces`, and from the CSV file of the option `neighbours`, which overrides
it. A row lists the neighbours of parallel links in order, and may match several switches:

    switch,peer,neighbour
    leaf*,spine0,swp1 swp2
    spine0,leaf0,10.1.0.1 10.1.0.3

`Routes` numbers the directed links tier by tier. `routes.tier_start[tier]` is the number of a
tier's first link, and `routes.rate[link]` is 0 for a link that is down. A link's *lane* is its
number among the parallel links or, in a fabric with planes (parallel copies), the number of its
plane.
"""

import fnmatch
import re
from pathlib import Path
from typing import NamedTuple

from planner.formats.options import Options
from planner.formats.source import Source
from planner.loading.words import choices
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.fabric_names import LinkLabel
from planner.models.flow_splitting.network.routes import CORE_DOWN, LEAF_DOWN, LEAF_UP, Routes

_INTERFACE = re.compile(r"[A-Za-z][\w.-]{0,14}", re.ASCII)
NEIGHBOUR = re.compile(_INTERFACE.pattern + r"|\d+(\.\d+){3}|[\dA-Fa-f]+:[\dA-Fa-f:]+", re.ASCII)
"""A Linux interface name or an IP address: `swp1`, `10.1.0.1` or `fe80::1`."""
_COLUMNS = {"switch": (), "peer": (), "neighbour": ("neighbor", "interface")}
"""The columns of the option `neighbours`, with their further headings."""


class Sessions(NamedTuple):
    """The sessions among which the switches choose."""

    link_by_session: dict[tuple[str, str], int]
    """The link's number by switch and neighbour. Failed links are included, as the switch may still
    prefer them from an earlier plan."""
    missing_rows: dict[tuple[str, str], str]
    """By switch and peer, a row for the user to fill in, where a working link has no valid name."""
    assumed_ports: list[str]
    """The neighbours that are only ports of `topology.interfaces`, and so assume unnumbered BGP."""


def switch_links(instance: FlowSplitting, routes: Routes) -> dict[int, LinkLabel]:
    """Return the switch, peer and lane of each link between switches, by its number in `routes`."""
    labels = Labels(instance)
    last_tier = LEAF_DOWN if routes.fabric.core is None else CORE_DOWN
    links = range(routes.tier_start[LEAF_UP], routes.tier_start[last_tier + 1])
    return {link: labels.link(routes, link) for link in links}


def is_downlink(routes: Routes, link: int) -> bool:
    """Return whether one of the `switch_links` leads down."""
    return routes.tier_of(link) in (LEAF_DOWN, CORE_DOWN)


def find_sessions(instance: FlowSplitting, routes: Routes, options: Options) -> Sessions:
    """Return the sessions of all uplinks, and of the downlinks among which a switch chooses."""
    link_ends = switch_links(instance, routes)
    interfaces = getattr(instance.topology, "interfaces", {})
    listed = _listed_neighbours(link_ends, options)
    with_choice = _switches_with_choice_of_lane(routes, link_ends)

    sessions = Sessions(link_by_session={}, missing_rows={}, assumed_ports=[])
    for link, ends in link_ends.items():
        switch, peer = ends.tail, ends.head
        if is_downlink(routes, link) and switch not in with_choice:
            continue

        position = _position_in_row(routes, ends.lane)
        ports = interfaces.get(switch, {}).get(peer, [])
        names = listed.get((switch, peer), ports)
        name = names[position] if position < len(names) else ""

        # A name identifies one session of a switch. If it is repeated, the first link keeps it,
        # and the user is asked to name the others.
        is_repeated = (switch, name) in sessions.link_by_session
        if NEIGHBOUR.fullmatch(name) and not is_repeated:
            sessions.link_by_session[switch, name] = link
            if (switch, peer) not in listed and _INTERFACE.fullmatch(name):
                sessions.assumed_ports.append(name)
        elif routes.rate[link] > 0:
            placeholders = " ".join(["NAME"] * (position + 1))
            sessions.missing_rows[switch, peer] = f"{switch},{peer},{placeholders}"
    return sessions


def _switches_with_choice_of_lane(routes: Routes, link_ends: dict[int, LinkLabel]) -> set[str]:
    """Return the switches that may send on a working downlink beyond the first lane."""
    # No switch joins the planes, so none can choose between them.
    if routes.fabric.has_separate_planes:
        return set()
    working = [link for link in link_ends if routes.rate[link] > 0 and is_downlink(routes, link)]
    return {link_ends[link].tail for link in working if link_ends[link].lane > 0}


def _position_in_row(routes: Routes, lane: int) -> int:
    """Return the position of a link among the neighbours in the row of its switch and peer."""
    has_planes = routes.fabric.port is not None
    if has_planes:
        return 0  # Each plane has its own leaves, so only one link leads to a peer.
    return lane


def _listed_neighbours(
    link_ends: dict[int, LinkLabel], options: Options
) -> dict[tuple[str, str], list[str]]:
    """Return each lane's neighbour by switch and peer, as far as the option lists them."""
    peers: dict[str, set[str]] = {}
    for switch, peer, _ in link_ends.values():
        peers.setdefault(switch, set()).add(peer)

    neighbours = {}
    for row in _read_rows(options):
        matches = [
            (switch, peer)
            for switch in fnmatch.filter(peers, row["switch"])
            for peer in fnmatch.filter(peers[switch], row["peer"])
        ]
        if not matches:
            message = f"no link leads from {row['switch']!r} to {row['peer']!r}"
            raise options.refuse("neighbours", message, f"The switches are {choices(peers)}.")
        for switch, peer in matches:
            neighbours[switch, peer] = row["neighbour"].split()
    return neighbours


def _read_rows(options: Options) -> list[dict[str, str]]:
    """Return the rows of the CSV file of the option `neighbours`, if it is given."""
    if "neighbours" not in options:
        return []
    table = Source(Path(options.text("neighbours", ""))).table(_COLUMNS, needed=_COLUMNS)
    return [row for _, row in table.records()]
