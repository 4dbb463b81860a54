"""Reads one device's neighbours from the output of `lldpcli show neighbors`.

lldpd has two JSON layouts. In `json`, a name is a key, and a single value stands alone:

    {"lldp": {"interface": [
        {"swp1": {"chassis": {"spine1": {}}, "port": {"id": {"type": "ifname", "value": "swp7"}}}}
    ]}}

In `json0`, a name is a field, and a nested value is in a list even if there is only one:

    {"lldp": [{"interface": [
        {"name": "swp1", "chassis": [{"name": [{"value": "spine1"}]}],
         "port": [{"id": [{"type": "ifname", "value": "swp7"}]}]}
    ]}]}

Both say that the local port `swp1` is cabled to the port `swp7` of `spine1`.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from planner.formats.accounting import note_unused_keys
from planner.formats.source import Source
from planner.models.descriptions.expansion import given_at
from planner.models.descriptions.hostlist import natural

FIX = "Save the output of `lldpcli -f json0 show neighbors` on each switch as HOSTNAME.json."


class Neighbour(NamedTuple):
    """The device at the other end of a cable."""

    port: str
    """The local port."""
    peer: str
    peer_port: str
    """Empty if the peer sends no name for its port."""


def short_host_name(name: str) -> str:
    """Return a host name without its domain. An IPv4 address stays whole."""
    is_address = name.replace(".", "").isdecimal()
    if is_address:
        return name
    host, _, _ = name.partition(".")
    return host


def read_neighbours(file: Source) -> list[Neighbour]:
    """Return the neighbour on each port that has exactly one with a name, in the order of ports."""
    data = file.json(FIX, keys=None)
    if given_at(data, "lldp") is None:
        file.stop("import-syntax", "the key `lldp` is missing", FIX)

    # A local port occurs once for each of its neighbours. Collect peer_port[local port][peer].
    peer_ports: dict[str, dict[str, str]] = {}
    for root in _values(data, "lldp"):
        for port, interface in _named_values(root, "interface"):
            peer_port = _peer_port(interface)
            peers = peer_ports.setdefault(port, {})
            for peer, _ in _named_values(interface, "chassis"):
                if peer:
                    peers.setdefault(short_host_name(peer), peer_port)

    unclear = [port for port, peers in peer_ports.items() if len(peers) != 1]
    note_unused_keys(unclear, f"{file.name}: ports with several neighbours or an unnamed one are")

    neighbours = []
    for port in sorted(peer_ports.keys() - unclear, key=natural):
        peer, peer_port = peer_ports[port].popitem()
        neighbours.append(Neighbour(port, peer, peer_port))
    return neighbours


def _peer_port(interface: Any) -> str:
    """Return the name that the neighbour sends for its own port; empty if it sends none."""
    remote = next(iter(_values(interface, "port")), None)
    port_id = _text(remote, "id")
    is_name = _text(remote, "id", field="type") != "mac" and not port_id.isdecimal()
    if is_name:
        return port_id

    # The description may be the name instead, but not if it is free text.
    description = _text(remote, "descr")
    return "" if " " in description else description


def _values(parent: Any, key: str) -> list[Any]:
    """Return the values of a key as a list, in either layout."""
    value = given_at(parent, key) or []
    return value if isinstance(value, list) else [value]


def _text(parent: Any, key: str, field: str = "value") -> str:
    """Return the first value of a key, or its `field` if it is an object; empty if it is absent."""
    value = next(iter(_values(parent, key)), "")
    return str(value.get(field, "") if isinstance(value, dict) else value)


def _named_values(parent: Any, key: str) -> Iterator[tuple[str, Any]]:
    """Yield each value of a key with its name, in either layout."""
    for value in _values(parent, key):
        is_keyed_by_name = isinstance(value, dict) and value.keys().isdisjoint(("name", "id"))
        if is_keyed_by_name:
            yield from value.items()
        else:
            yield _text(value, "name"), value
