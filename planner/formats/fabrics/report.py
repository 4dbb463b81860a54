"""What is wrong with a fabric. A dump has no cabling plan, so the majority serves as one."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from planner.formats.fabrics.hosts import hostlist
from planner.formats.fabrics.inventory import Inventory
from planner.formats.fabrics.leaf_spine import LEAST_LINKED
from planner.formats.fabrics.links import Link
from planner.formats.fabrics.units import rate_text
from planner.formats.fabrics.wiring import most_common
from planner.models.base.readable import counted

EXAMPLES = 2
"""Items of a finding that the terminal shows."""
MOST_CROSSED = 0.25
"""Share of ports that may be off their leaf's rail in a fabric that has rails at all."""

Neighbours = Mapping[int, Counter[int]]
"""For each switch, the number of cables to each other switch."""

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
        f"{counted(len(wiring.servers) - len(fabric.unnamed), 'named server')}."
    )
    if inside := len(fabric.left_out.get("aggregation", ())):
        text += f" Not counted: {counted(inside, 'aggregation node')} inside switches."
    return text


def findings(fabric: Inventory) -> list[Finding]:
    """Return every kind of irregularity that occurs."""
    found = [*_switch_findings(fabric), *_speed_findings(fabric), *_server_findings(fabric)]
    for cause, title in _LEFT_OUT.items():
        found.append(Finding(title, [cable_text(link) for link in fabric.left_out.get(cause, ())]))
    return [finding for finding in found if finding.items]


def cable_text(link: Link) -> str:
    """Return a cable in the words of the dump."""
    return f"{link.near} to {link.far}"


def usual_ports(fabric: Inventory) -> int:
    """Return the port count of the named servers that hold most ports together."""
    named = (ports for name, ports in fabric.wiring.servers.items() if name not in fabric.unnamed)
    return _usual(len(ports) for ports in named for _ in ports)


def _usual(counts: Iterable[int]) -> int:
    """Return the most frequent count; of several the highest, and 1 if there are none."""
    return most_common(sorted(counts, reverse=True) or [1])


def _distances(start: int, among: Collection[int], neighbours: Neighbours) -> dict[int, int]:
    """Return the hops to the switches that `start` reaches without leaving `among`."""
    hops = {start: 0}
    queue = [start]
    for switch in queue:
        for other in neighbours[switch]:
            if other in among and other not in hops:
                hops[other] = hops[switch] + 1
                queue.append(other)
    return hops


def _components(switches: Iterable[int], neighbours: Neighbours) -> Iterator[dict[int, int]]:
    """Yield the connected parts of some switches, each as the hops from its first switch."""
    left = set(switches)
    while left:
        part = _distances(min(left), left, neighbours)
        left.difference_update(part)
        yield part


def _switch_findings(fabric: Inventory) -> list[Finding]:
    wiring = fabric.wiring
    names = wiring.names
    neighbours: dict[int, Counter[int]] = {switch: Counter() for switch in wiring.switches}
    end_ports: Counter[int] = Counter()
    for cable in wiring.cables:
        if cable.a in neighbours:
            neighbours[cable.a][cable.b] += 1
            neighbours[cable.b][cable.a] += 1
        else:
            end_ports[cable.b] += 1

    parts = list(_components(wiring.switches, neighbours))
    missing, surplus, short, on_spines, irregular = [], [], [], [], []
    absent = 0
    for part in parts:
        blocks = list(_blocks(part, neighbours, end_ports))
        if not blocks and len(part) > 2:
            irregular += [names[switch] for switch in sorted(part)]
        for lower, upper, usual in blocks:
            for a, b in itertools.product(lower, upper):
                if (count := neighbours[a][b]) != usual:
                    item = f"{names[a]} to {names[b]} has {count} of {usual}"
                    (missing if count < usual else surplus).append(item)
                    absent += max(usual - count, 0)
            if uplinks := {a: neighbours[a].total() for a in lower if end_ports[a]}:
                full = _usual(uplinks.values())
                short += [f"{names[a]} has {n} of {full}" for a, n in uplinks.items() if n < full]
                on_spines += [b for b in upper if end_ports[b]]
    separate = [
        f"{counted(len(part), 'switch', 'switches')} around {names[min(part)]}" for part in parts
    ]
    return [
        Finding("Parts that are not connected to each other", separate if len(parts) > 1 else []),
        Finding("Switches in no regular pattern, not checked for missing cables", irregular),
        Finding("Cables missing from the regular pattern", missing, absent),
        Finding("Switch pairs with more cables than most", surplus),
        Finding("Leaves short of uplinks", short),
        Finding(
            "End ports on spines",
            [f"{end_ports[spine]} on {names[spine]}" for spine in on_spines],
            sum(end_ports[spine] for spine in on_spines),
        ),
    ]


def _blocks(
    part: Mapping[int, int], neighbours: Neighbours, end_ports: Counter[int]
) -> Iterator[tuple[list[int], list[int], int]]:
    """Yield two groups of switches that should be fully cabled, and the usual cables per pair.

    The groups are the leaves and spines of a pod, and with three tiers the cores and their spines.
    """
    sides = [{switch for switch, hops in part.items() if hops % 2 == side} for side in (0, 1)]
    if any(other in side for side in sides for switch in side for other in neighbours[switch]):
        return  # Not a Clos network.
    spines, outer = sorted(sides, key=lambda side: sum(end_ports[switch] for switch in side))
    leaves = {switch for switch in outer if end_ports[switch]}
    pods = list(_components(leaves | spines, neighbours))
    has_cores = sum(not leaves.isdisjoint(pod) for pod in pods) > 1
    groups = [*pods, *_components(part.keys() - leaves, neighbours)] if has_cores else [part]
    for group in groups:
        lower = sorted(outer.intersection(group))
        upper = sorted(spines.intersection(group))
        cables = [count for switch in lower for count in neighbours[switch].values()]
        usual = _usual(cables)
        has_pattern = cables.count(usual) > 1
        if has_pattern and sum(cables) > LEAST_LINKED * usual * len(lower) * len(upper):
            yield lower, upper, usual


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
        slow = []
        for cable, link in cables:
            start = names[cable.a] + (f" port {link.near.port}" if kind == "switch" else "")
            item = f"{start} to {names[cable.b]} port {link.far.port} at {link.speed}"
            if link.speed in slower:
                slow.append(item)
            if link.speed.startswith(("1x", "2x")):
                narrow.append(item)
        yield Finding(f"{title} slower than the usual {rate_text(usual)}", slow)
    yield Finding("Links narrower than 4x, which is normal only for split cables", narrow)


def _server_findings(fabric: Inventory) -> list[Finding]:
    names = fabric.wiring.names
    cables = fabric.host_cables()
    usual = usual_ports(fabric)
    servers = {
        name: ports for name, ports in fabric.wiring.servers.items() if name not in fabric.unnamed
    }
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
