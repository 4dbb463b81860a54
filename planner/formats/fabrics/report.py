"""What is wrong with a fabric. A dump has no cabling plan, so the majority serves as one."""

import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from planner.formats.fabrics.inventory import Inventory
from planner.formats.fabrics.tiers import Switches, usual_count
from planner.formats.fabrics.units import rate_text
from planner.models.base.readable import counted
from planner.models.descriptions.hostlist import hostlist
from planner.models.topologies.fabrics.servers import usual_ports

EXAMPLES = 2
"""Items of a finding that the terminal shows."""
MOST_CROSSED = 0.25
"""Share of ports that may be off their leaf's rail in a fabric that has rails at all."""
MOST_ALIKE = 2 / 3
"""Share of leaves with equally many uplinks from which the others stand out, without a pattern."""
SIDE_NETWORK_RATIO = 2
"""How many times faster a server's best port is than one that is taken for a side network."""
MANAGEMENT_NAME = re.compile(r"oob|mgmt|management|ipmi|bmc|front-?end|inband", re.IGNORECASE)
STORAGE_NAME = re.compile(r"storage|weka|gpfs|lustre|(?<![a-z])(stor|ceph|nfs)(?![a-z])", re.I)

_LEFT_OUT = {
    "loopback": "Loopback cables, left out",
    "router": "Cables to routers, left out",
    "direct": "Cables between two adapters, left out",
    "excluded": "Ports left out by `exclude`",
}


@dataclass(frozen=True, slots=True)
class Finding:
    """One kind of irregularity, and where it occurs."""

    title: str
    items: Sequence[str]
    count: int | None = None
    """The number of cases, if it is not one per item."""

    @property
    def heading(self) -> str:
        """The title with the number of cases."""
        return f"{self.title}: {self.count or len(self.items):,}"

    def brief(self) -> str:
        """Return one line for the terminal."""
        more = "; ..." if len(self.items) > EXAMPLES else ""
        return f"{self.heading} ({'; '.join(self.items[:EXAMPLES])}{more})"

    def full(self) -> list[str]:
        """Return the lines for the header of the file."""
        return [self.heading, *(f"  {item}" for item in self.items)]


def summary(fabric: Inventory) -> str:
    """Return the counts of devices and cables."""

    def speeds(kind: str) -> str:
        counts = Counter(link.speed for link in fabric.links if link.near.kind == kind)
        listed = ", ".join(f"{count:,} at {speed}" for speed, count in counts.most_common())
        return f" ({listed})" if counts else ""

    wiring = fabric.wiring
    text = (
        f"{counted(len(wiring.switches), 'switch', 'switches')}, "
        f"{counted(len(wiring.cables) - len(wiring.hosts), 'cable')} between them"
        f"{speeds('switch')}, {counted(len(wiring.hosts), 'end port')}{speeds('adapter')}, "
        f"{counted(len(fabric.named_servers()), 'named server')}."
    )
    if inside := len(fabric.left_out.get("aggregation", ())):
        text += f" Not counted: {counted(inside, 'aggregation node')} inside switches."
    return text


def findings(fabric: Inventory) -> list[Finding]:
    """Return every kind of irregularity; those that do not occur have no items."""
    found = [*_switch_findings(fabric), *_speed_findings(fabric), *_server_findings(fabric)]
    for cause, title in _LEFT_OUT.items():
        links = fabric.left_out.get(cause, ())
        found.append(Finding(title, [f"{link.near} to {link.far}" for link in links]))
    return found


def side_switches(fabric: Inventory) -> list[str]:
    """Return the switches that seem to form a management, storage or front-end network.

    They are named so, have only the slow ports of servers, or lead to a switch's management port.
    """
    names, cables = fabric.wiring.names, fabric.host_cables()
    is_slow = defaultdict(list)
    for ports in (ports for ports in fabric.wiring.servers.values() if len(ports) > 1):
        own = [cables[port][0] for port in ports]
        limit = max(cable.rate for cable in own) / SIDE_NETWORK_RATIO
        for cable in own:
            is_slow[names[cable.b]].append(cable.rate <= limit)
    found = {name for name, ports in is_slow.items() if len(ports) > 1 and all(ports)}
    ends = [pair for x in fabric.links for pair in ((x.near, x.far), (x.far, x.near))]
    forwards_on_eth = {end.device for end, _ in ends if end.port == "eth1"}
    for end, peer in ends:
        is_eth0 = end.port == "eth0" and end.device not in forwards_on_eth
        if end.kind == "switch" and (is_eth0 or MANAGEMENT_NAME.match(end.port)):
            found.add(peer.device)
    switches = [names[switch] for switch in fabric.wiring.switches]
    if not all(map(STORAGE_NAME.search, switches)):  # Otherwise no network would remain.
        found.update(filter(STORAGE_NAME.search, switches))
    return [name for name in switches if name in found or MANAGEMENT_NAME.search(name)]


def _switch_findings(fabric: Inventory) -> list[Finding]:
    names = fabric.wiring.names
    network = Switches(fabric.wiring)
    end_ports = network.end_ports
    parts = network.parts()
    missing: list[str] = []
    surplus: list[str] = []
    short: list[str] = []
    misplaced: list[str] = []
    irregular: list[str] = []
    on_spines: list[int] = []
    absent = 0
    for part in parts:
        blocks, within_tier = network.pattern(part)
        misplaced += [f"{names[a]} to {names[b]}" for a, b in within_tier]
        for lower, upper, usual in blocks:
            for a, b in itertools.product(lower, upper):
                if (count := network.neighbours[a][b]) != usual:
                    item = f"{names[a]} to {names[b]} has {count} of {usual}"
                    (missing if count < usual else surplus).append(item)
                    absent += max(usual - count, 0)
            if leaves := [switch for switch in lower if end_ports[switch]]:
                uplinks = {a: sum(network.neighbours[a][b] for b in upper) for a in leaves}
                short += _short_of_uplinks(uplinks, names)
                on_spines += [b for b in upper if end_ports[b]]
        if not blocks and len(part) > 2:
            irregular += [names[switch] for switch in part]
            # The leaves of a dragonfly, say, are alike although their spines are not a tier.
            uplinks = {a: network.neighbours[a].total() for a in part if end_ports[a]}
            if max(Counter(uplinks.values()).values(), default=0) > MOST_ALIKE * len(uplinks):
                short += _short_of_uplinks(uplinks, names)
    separate = [
        f"{counted(len(part), 'switch', 'switches')} around {names[part[0]]}" for part in parts
    ]
    return [
        Finding("Parts that are not connected to each other", separate if len(parts) > 1 else []),
        Finding("Switches in no regular pattern, not checked for missing cables", irregular),
        Finding("Cables between two switches of the same tier", misplaced),
        Finding("Cables missing from the regular pattern", missing, absent),
        Finding("Switch pairs with more cables than most", surplus),
        Finding("Leaves short of uplinks", short),
        Finding(
            "End ports on spines",
            [f"{end_ports[spine]} on {names[spine]}" for spine in on_spines],
            sum(end_ports[spine] for spine in on_spines),
        ),
    ]


def _short_of_uplinks(uplinks: Mapping[int, int], names: Sequence[str]) -> list[str]:
    full = usual_count(uplinks.values())
    return [
        f"{names[leaf]} has {count} of {full}" for leaf, count in uplinks.items() if count < full
    ]


def _speed_findings(fabric: Inventory) -> Iterator[Finding]:
    names = fabric.wiring.names
    narrow = []
    for kind, title in (("adapter", "End ports"), ("switch", "Cables between switches")):
        pairs = zip(fabric.wiring.cables, fabric.links, strict=True)
        cables = [(cable, link) for cable, link in pairs if link.near.kind == kind]
        if not cables:
            continue
        rates = {link.speed: cable.rate for cable, link in cables}
        speeds = Counter(link.speed for _, link in cables)
        # 2xHDR and 4xEDR count together. Of equally frequent rates the lowest is the usual one.
        usual = max(
            sorted(rates.values()),
            key=lambda rate: sum(n for speed, n in speeds.items() if rates[speed] == rate),
        )
        slower = {speed for speed, rate in rates.items() if rate < usual}
        # Where most cables are split, listing them all would hide the one that lost a lane.
        is_split = speeds.most_common(1)[0][0].startswith("2x")
        slow = []
        for cable, link in cables:
            start = names[cable.a] + (f" port {link.near.port}" if kind == "switch" else "")
            item = f"{start} to {names[cable.b]} port {link.far.port} at {link.speed}"
            if link.speed in slower:
                slow.append(item)
            if link.speed.startswith("1x" if is_split else ("1x", "2x")):
                narrow.append(item)
        yield Finding(f"{title} slower than the usual {rate_text(usual)}", slow)
    yield Finding("Links narrower than 4x, which is normal only for split cables", narrow)


def _server_findings(fabric: Inventory) -> list[Finding]:
    names = fabric.wiring.names
    cables = fabric.host_cables()
    servers = fabric.named_servers()
    usual = usual_ports(servers)
    by_count: defaultdict[int, list[str]] = defaultdict(list)
    for name, ports in servers.items():
        by_count[len(ports)].append(name)

    # The rail of a port is its position in a complete server; a leaf serves the rails of most.
    rail_of = {port: rail for name in by_count[usual] for rail, port in enumerate(servers[name])}
    rails: defaultdict[int, Counter[int]] = defaultdict(Counter)
    for port, rail in rail_of.items():
        rails[cables[port][0].b][rail] += 1
    crossed = []
    for port, rail in rail_of.items():
        cable, link = cables[port]
        ((served, most),) = rails[cable.b].most_common(1)
        if 2 * rails[cable.b][rail] <= most:
            crossed.append(
                f"`{link.near.description}` of rail {rail} is on {names[cable.b]} of rail {served}"
            )
    if len(crossed) > MOST_CROSSED * len(rail_of):
        crossed = []

    unnamed = []
    for name in sorted(fabric.unnamed):
        cable, link = cables[fabric.wiring.servers[name][0]]
        unnamed.append(f"`{link.near.description}` on {names[cable.b]} port {link.far.port}")
    return [
        *(
            Finding(f"Servers with {count} of the usual {usual} ports", [hostlist(few)], len(few))
            for count, few in sorted(by_count.items(), reverse=True)
            if count < usual
        ),
        Finding("Ports on the leaf of another rail", crossed),
        Finding("Ports without a unique server name, kept as hosts `port-GUID`", unnamed),
    ]
