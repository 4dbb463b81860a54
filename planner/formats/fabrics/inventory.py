"""Names the switches and servers of a dump, and numbers them as a wiring."""

import fnmatch
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction

from planner.formats.fabrics.hosts import selected_hosts
from planner.formats.fabrics.links import End, Link
from planner.formats.fabrics.wiring import Cable, Wiring
from planner.formats.options import Options
from planner.loading.words import quote
from planner.models.descriptions.hostlist import natural
from planner.models.descriptions.routes import device_names

MOST_PORTS = 32
"""Adapters with the same one-word description that can still belong to one server."""
UNNAMED_PORT = "(line"
"""How the stand-in for a port begins that a cable sheet does not name."""

_FACTORY_TEXT = re.compile(
    r"$|MT\d{4,5}\s|localhost\b|\(none\)|.*Mellanox Technologies"
    r"|(Mellanox|NVIDIA|QLogic|Intel|Voltaire|ConnectX\S*|BlueField\S*|HCA-\d+|mlx\d_\d+)(\s|$)"
)
_MANAGED_SWITCH = re.compile(r"MF\d+;([^:]+):[^/]*(.*?)(?:/U1)?")
"""`MF0;NAME:MODEL/U1`, in a chassis with the slot before the unit."""


@dataclass(frozen=True, slots=True)
class Inventory:
    """A fabric with named devices; the switches are numbered first, then the hosts."""

    wiring: Wiring
    links: Sequence[Link]
    """The line of each cable of `wiring`; `near` is its end `a`, and a host is always `a`."""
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

    def host_cables(self) -> dict[int, tuple[Cable, Link]]:
        """Return the cable of each host, and its line."""
        pairs = zip(self.wiring.cables, self.links, strict=True)
        return {cable.a: (cable, link) for cable, link in pairs if link.near.kind == "adapter"}

    def interfaces(self) -> dict[str, dict[str, list[str]]]:
        """Return the field `interfaces`; the k-th names of two switches are ends of one cable."""
        ports: defaultdict[tuple[int, int], list[str]] = defaultdict(list)
        for cable, link in zip(self.wiring.cables, self.links, strict=True):
            if link.near.kind == "switch":
                ports[cable.a, cable.b].append(link.near.port)
                ports[cable.b, cable.a].append(link.far.port)
        names = self.wiring.names
        found: dict[str, dict[str, list[str]]] = {}
        for (switch, peer), own in sorted(ports.items()):
            if not any(port.startswith(UNNAMED_PORT) for port in own):
                written = [re.sub(r"[\s,;]", "", port) for port in own]
                found.setdefault(names[switch], {})[names[peer]] = written
        return found


def clean_name(text: str) -> str:
    """Return a text as a name that is valid in an instance and in a host list."""
    return re.sub(r"[^\w.+:@=-]+", "-", text).strip("-")[:100]


def matching(options: Options, option: str, texts: Collection[str]) -> set[str]:
    """Return the texts that, whole or in one word, match the shell patterns of an option."""
    found: set[str] = set()
    for pattern in filter(None, map(str.strip, options.text(option, "").split(","))):
        fits = re.compile(fnmatch.translate(pattern), re.IGNORECASE).match
        matches = {text for text in texts if any(map(fits, (text, *text.split())))}
        if not matches:
            fix = "Write whole words of the file, or use `*`, as in `storage*`."
            raise options.refuse(option, f"{quote(pattern)} matches nothing", fix)
        found |= matches
    return found


def take_inventory(
    cables: Iterable[Link], rate_of: Callable[[str], Fraction], options: Options
) -> Inventory:
    """Return the fabric of these cables. The result does not depend on their order or direction.

    `rate_of` gives the bit/s of a link's `speed`. The options are `exclude`, `hosts`, `hostfile`.
    """
    links, left_out = _usable(cables, options)
    ports, unnamed = _servers([link.near for link in links if link.near.kind == "adapter"])
    spelling = selected_hosts(options, ports)
    ports = {spelling.get(name, name): ends for name, ends in ports.items()}
    host_names = {
        end: name
        for server, ends in ports.items()
        for end, name in zip(ends, device_names([server], len(ends)), strict=True)
    }
    ends = (end for link in links for end in (link.near, link.far))
    descriptions = {end.device: end.description for end in ends if end.kind == "switch"}
    switch_names = _switch_names(descriptions, taken=ports)
    switches = {device: number for number, device in enumerate(switch_names)}
    hosts = {end: number for number, end in enumerate(host_names, start=len(switches))}

    numbered = []
    for link in links:
        near = switches[link.near.device] if link.near.kind == "switch" else hosts[link.near]
        far = switches[link.far.device]
        if link.near.kind == "switch" and far < near:
            numbered.append((far, near, link._replace(near=link.far, far=link.near)))
        else:
            numbered.append((near, far, link))
    numbered.sort(key=lambda row: (*row[:2], len(row[2].near.port), row[2].near.port))
    no_latency = Fraction(0)
    wiring = Wiring(
        hosts=tuple(hosts.values()),
        switches=tuple(switches.values()),
        cables=tuple(Cable(a, b, rate_of(link.speed), no_latency) for a, b, link in numbered),
        names=(*switch_names.values(), *host_names.values()),
        servers={name: tuple(hosts[end] for end in ends) for name, ends in ports.items()},
    )
    lines = [link for _, _, link in numbered]
    return Inventory(wiring, lines, unnamed, list(spelling.values()), left_out)


def _usable(cables: Iterable[Link], options: Options) -> tuple[list[Link], dict[str, list[Link]]]:
    """Return the cables of the fabric with a switch at the far end, and the others by cause."""
    turned = [
        link if link.far.kind == "switch" else link._replace(near=link.far, far=link.near)
        for link in cables
    ]
    ends = {end for link in turned for end in (link.near, link.far)}
    switches = _switch_names({x.device: x.description for x in ends if x.kind == "switch"}, ())
    labels = {x: switches[x.device] if x.kind == "switch" else x.description for x in ends}
    excluded = matching(options, "exclude", set(labels.values()))
    by_cause: defaultdict[str, list[Link]] = defaultdict(list)
    for link in turned:
        if labels[link.near] in excluded or labels[link.far] in excluded:
            cause = "excluded"
        elif link.near.device == link.far.device:
            cause = "loopback"
        elif "router" in (link.near.kind, link.far.kind):
            cause = "router"
        elif link.far.kind != "switch":
            cause = "direct"
        elif link.near.kind == "adapter" and "Aggregation Node" in link.near.description:
            cause = "aggregation"
        else:
            cause = ""
        by_cause[cause].append(link)
    return by_cause.pop("", []), dict(by_cause)


def _servers(adapters: Iterable[End]) -> tuple[dict[str, list[End]], set[str]]:
    """Return the ports of each server in order, and the servers that are just an unnamed port."""
    by_name: defaultdict[str, list[End]] = defaultdict(list)
    for end in adapters:
        is_named = not _FACTORY_TEXT.match(end.description)
        by_name[clean_name(end.description.split()[0]) if is_named else ""].append(end)
    alone = by_name.pop("", [])
    for name, ends in list(by_name.items()):
        # Two ports 1 of `ubuntu mlx5_0` are on two machines that kept a default name.
        repeats = Counter((end.description, end.port) for end in ends)
        if any(count > (1 if " " in text else MOST_PORTS) for (text, _), count in repeats.items()):
            alone += by_name.pop(name)
    servers = {
        name: sorted(
            by_name[name], key=lambda end: (natural(end.description), end.port, end.device)
        )
        for name in sorted(by_name, key=lambda name: (natural(name), name))
    }
    sharing = Counter(end.device for end in alone)
    unnamed = {
        f"port-{end.device}" + (f"-{clean_name(end.port)}" if sharing[end.device] > 1 else ""): [
            end
        ]
        for end in sorted(alone)
    }
    return servers | unnamed, set(unnamed)


def _switch_names(descriptions: Mapping[str, str], taken: Collection[str]) -> dict[str, str]:
    """Return a unique name for each switch, in the order of the names."""
    names = {}
    for device, text in descriptions.items():
        managed = _MANAGED_SWITCH.fullmatch(text)
        short = managed[1] + managed[2] if managed else text
        names[device] = clean_name(re.sub(r"Mellanox Technologies|GUID=\S+", "", short)) or "switch"
    plain = dict(names)
    for suffix in (slice(-6, None), slice(None)):  # The end of the GUID, and if need be all of it.
        uses = Counter([*names.values(), *taken])
        repeated = [device for device, name in names.items() if uses[name] > 1]
        names |= {device: f"{plain[device]}-{device[suffix]}" for device in repeated}
    return dict(sorted(names.items(), key=lambda item: (natural(item[1]), item[1])))
