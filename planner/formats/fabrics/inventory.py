"""An imported fabric with named devices, and the selection of devices by name.

A *dump* is the file that lists the fabric's cables. A *host* is one adapter port, so a server has
one or several hosts. `numbering.take_inventory` builds an `Inventory` from a dump.
"""

import fnmatch
import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import NamedTuple

from planner.formats.fabrics.links import End, Link
from planner.formats.fabrics.wiring import Wiring
from planner.formats.options import Options
from planner.loading.words import quote

UNNAMED_PORT = "(line"
"""The beginning of the stand-in, such as `(line 7)`, for a port that the file does not name."""


class HostPort(NamedTuple):
    """How a host is attached to the fabric."""

    switch: int
    rate: Fraction
    """In bit/s."""
    adapter: End
    """The host's end of the cable, as the dump describes it."""
    switch_port: str


@dataclass(frozen=True, slots=True)
class Inventory:
    """A fabric with named devices; the switches are numbered first, then the hosts."""

    wiring: Wiring
    links: Sequence[Link]
    """Each cable of `wiring` as the dump lists it. `near` is its end `a`; a host is always `a`."""
    unnamed: Collection[str]
    """The one-port servers whose description names no server."""
    selected: Sequence[str]
    """The servers that the options select, in the user's order and spelling; empty for none."""
    left_out: Mapping[str, Sequence[Link]]
    """The cables that are not in `wiring`, by cause: `loopback`, `aggregation`, `router`, `direct`
    or `excluded`."""

    def named_servers(self) -> dict[str, tuple[int, ...]]:
        """Return the ports of each server that has a name."""
        servers = self.wiring.servers
        return {name: ports for name, ports in servers.items() if name not in self.unnamed}

    def host_ports(self) -> dict[int, HostPort]:
        """Return the attachment of each host, in the order of the hosts."""
        return {
            cable.a: HostPort(cable.b, cable.rate, link.near, link.far.port)
            for cable, link in zip(self.wiring.cables, self.links, strict=True)
            if link.near.kind == "adapter"
        }

    def server_switches(self) -> dict[str, list[int]]:
        """Return for each server the switch of each of its ports."""
        ports = self.host_ports()
        servers = self.wiring.servers
        return {name: [ports[host].switch for host in hosts] for name, hosts in servers.items()}

    def interfaces(self) -> dict[str, dict[str, list[str]]]:
        """Return the topology's field `interfaces`: the ports of each device, by peer switch.

        The k-th port of A towards B and the k-th port of B towards A are the ends of one cable.
        """
        ports_by_pair: defaultdict[tuple[int, int], list[str]] = defaultdict(list)
        for cable, link in zip(self.wiring.cables, self.links, strict=True):
            if link.near.kind == "switch":
                ports_by_pair[cable.a, cable.b].append(link.near.port)
                ports_by_pair[cable.b, cable.a].append(link.far.port)

        # A server's ports follow the order of its hosts, of which the first stands for it.
        names = list(self.wiring.names)
        host_ports = self.host_ports()
        for server, hosts in self.wiring.servers.items():
            names[hosts[0]] = server
            for port in (host_ports[host] for host in hosts):
                ports_by_pair[hosts[0], port.switch].append(port.adapter.port)

        interfaces: dict[str, dict[str, list[str]]] = {}
        for (device, peer), ports in sorted(ports_by_pair.items()):
            if any(port.startswith(UNNAMED_PORT) for port in ports):
                continue
            without_separators = [re.sub(r"[\s,;]", "", port) for port in ports]
            interfaces.setdefault(names[device], {})[names[peer]] = without_separators
        return interfaces


def clean_name(text: str) -> str:
    """Return a text as a name that is valid in an instance and in a host list."""
    return re.sub(r"[^\w.+:@=-]+", "-", text).strip("-")[:100]


def matching(options: Options, option: str, texts: Collection[str]) -> set[str]:
    """Return the texts that, whole or in one word, match the shell patterns of an option."""
    matched: set[str] = set()
    for item in options.text(option, "").split(","):
        pattern = item.strip()
        if not pattern:
            continue

        fits = re.compile(fnmatch.translate(pattern), re.IGNORECASE).match
        matches = {text for text in texts if fits(text) or any(map(fits, text.split()))}
        if not matches:
            fix = "Write whole words of the file, or use `*`, as in `storage*`."
            raise options.refuse(option, f"{quote(pattern)} matches nothing", fix)
        matched |= matches
    return matched
