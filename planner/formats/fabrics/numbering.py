"""Turns the cables of a fabric dump into a wiring of numbered, named devices.

1. Cables that carry no traffic between servers are left out, as are those that the user excludes.
2. The adapter ports are grouped into servers, and every switch and port gets a unique name.
3. The switches are numbered, and then the *hosts*. A host is one adapter port, not a whole server.

A `Link` is a cable as the dump lists it, with the ends `near` and `far`. An `End` is one port: its
`kind` is `switch`, `adapter` or `router`, and its `device` is a GUID or a name. A `Cable` is the
same link between two device numbers.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from fractions import Fraction
from typing import NamedTuple

from planner.formats.fabrics.hosts import selected_hosts
from planner.formats.fabrics.inventory import Inventory, matching
from planner.formats.fabrics.links import End, Link
from planner.formats.fabrics.naming import group_by_server, name_switches
from planner.formats.fabrics.wiring import Cable, Wiring
from planner.formats.options import Options
from planner.models.descriptions.routes import device_names


class _NumberedLink(NamedTuple):
    """A link with the device numbers of its two ends."""

    near: int
    far: int
    link: Link


def take_inventory(
    cables: Iterable[Link], rate_of: Callable[[str], Fraction], options: Options
) -> Inventory:
    """Return the fabric of these cables. The result does not depend on their order or direction.

    `rate_of` gives the bit/s of a link's `speed`. The options are `exclude`, `hosts`, `hostfile`.
    """
    links, left_out = _usable_links(cables, options)

    # Adapters are at the near ends. A port whose server cannot be told from its description becomes
    # a server of its own, and is listed in `unnamed`.
    adapters = [link.near for link in links if link.near.kind == "adapter"]
    servers, unnamed = group_by_server(adapters)

    # The servers that the user selects take the user's spelling, which may differ from the dump's
    # in case or domain.
    user_spelling = selected_hosts(options, servers)
    servers = {user_spelling.get(name, name): ends for name, ends in servers.items()}

    # Hosts are called `gpu01/0`, `gpu01/1`, ..., or `gpu01` if their server has only one port.
    host_names: dict[End, str] = {}
    for server, ends in servers.items():
        host_names.update(zip(ends, device_names([server], len(ends)), strict=True))
    all_ends = (end for link in links for end in (link.near, link.far))
    switch_names = name_switches(all_ends, taken=servers)

    switch_numbers = {device: number for number, device in enumerate(switch_names)}
    host_numbers = {end: number for number, end in enumerate(host_names, start=len(switch_names))}
    numbered = _in_canonical_order(links, switch_numbers, host_numbers)

    no_latency = Fraction(0)  # A dump gives no latencies.
    wiring = Wiring(
        hosts=tuple(host_numbers.values()),
        switches=tuple(switch_numbers.values()),
        cables=tuple(Cable(a, b, rate_of(link.speed), no_latency) for a, b, link in numbered),
        names=(*switch_names.values(), *host_names.values()),
        servers={name: tuple(host_numbers[end] for end in ends) for name, ends in servers.items()},
    )
    return Inventory(
        wiring=wiring,
        links=[entry.link for entry in numbered],
        unnamed=unnamed,
        selected=list(user_spelling.values()),
        left_out=left_out,
    )


def _usable_links(
    cables: Iterable[Link], options: Options
) -> tuple[list[Link], dict[str, list[Link]]]:
    """Return the usable cables, and those that are left out, by cause.

    Each usable cable is turned so that its far end is a switch.
    """
    links = [link if link.far.kind == "switch" else link.reversed() for link in cables]

    # The option `exclude` refers to switches by name, and to other ports by description.
    ends = {end for link in links for end in (link.near, link.far)}
    switch_names = name_switches(ends)
    labels = {
        end: switch_names[end.device] if end.kind == "switch" else end.description for end in ends
    }
    excluded = matching(options, "exclude", set(labels.values()))

    usable = []
    left_out: defaultdict[str, list[Link]] = defaultdict(list)
    for link in links:
        if labels[link.near] in excluded or labels[link.far] in excluded:
            left_out["excluded"].append(link)
        elif link.near.device == link.far.device:
            left_out["loopback"].append(link)
        elif "router" in (link.near.kind, link.far.kind):
            left_out["router"].append(link)
        elif link.far.kind != "switch":
            left_out["direct"].append(link)  # Between two adapters.
        elif link.near.kind == "adapter" and "Aggregation Node" in link.near.description:
            left_out["aggregation"].append(link)  # A switch's own engine for in-network reduction.
        else:
            usable.append(link)
    return usable, dict(left_out)


def _in_canonical_order(
    links: Iterable[Link], switch_numbers: Mapping[str, int], host_numbers: Mapping[End, int]
) -> list[_NumberedLink]:
    """Return the links sorted by their ends; between two switches, the lower number is near."""
    numbered = []
    for link in links:
        far = switch_numbers[link.far.device]
        if link.near.kind != "switch":
            numbered.append(_NumberedLink(host_numbers[link.near], far, link))
            continue

        near = switch_numbers[link.near.device]
        if far < near:
            numbered.append(_NumberedLink(far, near, link.reversed()))
        else:
            numbered.append(_NumberedLink(near, far, link))

    def by_devices_then_port(entry: _NumberedLink) -> tuple[tuple[int, int], tuple[int, str]]:
        port = entry.link.near.port
        shorter_port_first = (len(port), port)  # Port 9 comes before port 10.
        return (entry.near, entry.far), shorter_port_first

    return sorted(numbered, key=by_devices_then_port)
