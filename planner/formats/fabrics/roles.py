"""Corrects a guess of which devices in a cable list are switches, by the fabric that it gives.

A list has few *kinds* of device, which the letters of their names tell apart. A *reading* is a set
of switches; all other devices are servers. The readings that differ from the guess in the roles of
whole kinds are graded, and replace it if they are better. No kind takes a role against a sure hint.

Servers often join several networks, such as two planes or a management network. A reading is
therefore graded by its largest network, and gains nothing by connecting them.
"""

import fnmatch
import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from fractions import Fraction
from typing import NamedTuple

from planner.formats.fabrics.fat_tree import NotFatTree, recognise_fat_tree
from planner.formats.fabrics.gpu_nodes import SERVICE_NAME
from planner.formats.fabrics.links import Link
from planner.formats.fabrics.side_networks import MANAGEMENT_NAME
from planner.formats.fabrics.tiers import Switches
from planner.formats.fabrics.two_tiers import NotLeafSpine, find_tiers
from planner.formats.fabrics.wiring import Cable, Wiring
from planner.models.descriptions.hostlist import natural

SWITCH_NAME = re.compile(
    r"leaf|spine|switch|core|(?<![a-z])(sw|tor|aggr?|t[0-2])(?![a-z])", re.IGNORECASE
)
"""Matches names such as `leaf01`, `rack3-sw` and `t1-04`, but not the `tor` in `storage`."""
_SERVER_NAME = re.compile(r"gpu|[dh]gx|server|srv|host|node|worker|compute|storage", re.IGNORECASE)
_SWITCH_PORT = re.compile(r"swp\d|(et|xe|ge)-\d")
_SERVER_PORT = re.compile(r"en[ops]\d|mlx|(nic|rail|rdma|roce|gpu)[-_]?\d", re.IGNORECASE)

MOST_READINGS = 64
"""The readings that are graded, those nearest to the guess first; enough for six doubtful kinds."""

Reading = frozenset[str]


class _Grade(NamedTuple):
    """The quality of a reading; a higher one is better."""

    is_plausible: bool = False
    """Whether GPU servers may be among its servers, which hang on one tier."""
    is_clos: bool = False
    """Whether its largest network is a `leaf_spine` or a `fat_tree`."""
    follows_hints: bool = False
    """Whether each device has the role that its name or ports show."""
    ports_differ: bool = False
    """Whether no server spells its ports as a switch does."""


def best_readings(
    cables: Sequence[Link], guess: Collection[str], is_switch: Mapping[str, bool]
) -> list[Reading]:
    """Return the guess, or else the best readings if they are better.

    `is_switch` holds the roles that the file states.
    """
    # A management switch reaches every server, and would pass for a spine above them.
    data_cables = [link for link in cables if not _is_for_management(link)]
    network = _Network(data_cables, is_switch)
    first = frozenset(guess)
    # Any unconnected devices could pass for the leaves of a rail-only fabric, so only a guess may.
    first_grade = network.grade(first, may_be_rail_only=True)
    if all(first_grade):
        return [first]

    others = itertools.islice(network.other_readings(first), MOST_READINGS)
    grades = {reading: network.grade(reading) for reading in others}
    best = max(grades.values(), default=first_grade)
    if best <= first_grade:
        return [first]
    return [reading for reading, grade in grades.items() if grade == best]


def as_patterns(switches: Collection[str], devices: Collection[str]) -> str:
    """Return a short value of the option `switches` that selects exactly these of the devices."""
    servers = [device.lower() for device in devices if device not in switches]
    names_by_pattern = defaultdict(list)
    for name in sorted(switches, key=natural):
        names_by_pattern[re.sub(r"[0-9]+", "*", name)].append(name)

    items = []
    for pattern, names in names_by_pattern.items():
        items += names if fnmatch.filter(servers, pattern.lower()) else [pattern]
    return ",".join(items)


def _is_for_management(link: Link) -> bool:
    return any(MANAGEMENT_NAME.search(end.device) for end in (link.near, link.far))


def _kind(device: str) -> tuple[str, ...]:
    """Return the words of a name; a single letter beside a word is a number, as in `tor-a`."""
    words = re.findall(r"[^\W\d_]+", device.lower())
    return tuple([word for word in words if len(word) > 1] or words)


def _hinted_role(device: str, ports: Collection[str]) -> bool | None:
    """Return whether a name and ports are a switch's; `None` if they show both roles or neither."""
    by_name = bool(SWITCH_NAME.search(device)), bool(_SERVER_NAME.search(device))
    by_ports = any(map(_SWITCH_PORT.match, ports)), any(map(_SERVER_PORT.match, ports))
    for like_switch, like_server in (by_name, by_ports):
        if like_switch != like_server:
            return like_switch
    return None


class _Network:
    """The devices of a cable list, with their cables and the roles that are stated or hinted."""

    def __init__(self, cables: Sequence[Link], is_switch: Mapping[str, bool]) -> None:
        self._peers: defaultdict[str, Counter[str]] = defaultdict(Counter)
        ports = defaultdict(set)
        for link in cables:
            for end, peer in ((link.near, link.far), (link.far, link.near)):
                ports[end.device].add(end.port)
                if end.device != peer.device:
                    self._peers[end.device][peer.device] += 1

        self._port_styles = {
            device: {re.sub(r"[0-9]+", "0", port) for port in its_ports}
            for device, its_ports in ports.items()
        }
        self._role: dict[str, bool | None] = {}
        for device in self._peers:
            role = _hinted_role(device, ports[device])
            if role is None and SERVICE_NAME.search(device) and not SWITCH_NAME.search(device):
                role = False
            self._role[device] = is_switch.get(device, role)

    def other_readings(self, guess: Reading) -> Iterator[Reading]:
        """Yield the guess with the roles of one kind changed, then of two, and so on."""
        kinds = defaultdict(set)
        for device in sorted(self._peers):
            kinds[_kind(device), device in guess].add(device)
        doubtful = [
            kind for (_, is_switch), kind in kinds.items() if self._may_change(kind, is_switch)
        ]

        for count in range(1, len(doubtful) + 1):
            for changed in itertools.combinations(doubtful, count):
                reading = guess.symmetric_difference(itertools.chain(*changed))
                # A cable between two servers would be left out of the import.
                if all(reading.issuperset(self._peers[server]) for server in guess - reading):
                    yield reading

    def _may_change(self, kind: Collection[str], is_switch: bool) -> bool:
        """Return whether devices of one kind and role could all have the other role."""
        if any(self._role[device] is is_switch for device in kind):
            return False
        return is_switch or all(len(self._peers[device]) > 1 for device in kind)

    def grade(self, switches: Reading, *, may_be_rail_only: bool = False) -> _Grade:
        """Return the quality of a reading."""
        servers = self._peers.keys() - switches
        if all(map(SERVICE_NAME.search, servers)):
            return _Grade()

        wiring = self._wiring(switches)
        graph = Switches(wiring)
        networks = graph.components()
        largest = max(networks, key=len, default=[])
        leaves = graph.end_ports.keys() & largest
        on_one_tier = all(leaves.isdisjoint(graph.neighbours[leaf]) for leaf in leaves)
        if not leaves or not on_one_tier:
            return _Grade()

        lone_switches = sum(len(network) == 1 for network in networks)
        is_rail_only = len(networks) > 1 and lone_switches >= len(leaves)
        if is_rail_only and not may_be_rail_only:
            return _Grade()

        main_wiring = self._wiring({wiring.names[switch] for switch in largest})
        roles = self._role.items()
        follows_hints = all(role in (None, device in switches) for device, role in roles)
        switch_styles = set().union(*(self._port_styles.get(switch, ()) for switch in switches))
        return _Grade(
            is_plausible=True,
            is_clos=not is_rail_only and _is_clos(main_wiring),
            follows_hints=follows_hints,
            ports_differ=all(switch_styles.isdisjoint(self._port_styles[each]) for each in servers),
        )

    def _wiring(self, switches: Set[str]) -> Wiring:
        """Return the wiring of whole networks, with equal rates, since these show no roles."""
        names = sorted(switches & self._peers.keys())
        number = {switch: index for index, switch in enumerate(names)}
        rate = Fraction(1)
        latency = Fraction(0)

        cables = []
        for switch, far in number.items():
            for peer in self._peers[switch].elements():
                if peer not in number:  # Each port of a server is a host.
                    cables.append(Cable(len(names), far, rate, latency))
                    names.append(peer)
                elif number[peer] < far:
                    cables.append(Cable(number[peer], far, rate, latency))

        return Wiring(
            hosts=tuple(range(len(number), len(names))),
            switches=tuple(number.values()),
            cables=tuple(cables),
            names=tuple(names),
        )


def _is_clos(wiring: Wiring) -> bool:
    try:
        tiers = find_tiers(wiring)
    except NotLeafSpine:
        try:
            return recognise_fat_tree(wiring) is not None
        except NotFatTree:
            return False

    # With GPU servers as its spines, a fabric would have servers on only a few of its leaves.
    return len(tiers.hosts_by_leaf) > len(tiers.leaves) / 2
