"""Chooses UDP source ports from observed paths, so that ECMP sends each subflow as planned.

Hash functions differ by vendor and seed, so the switches are probed. The first export writes the
pairs of addresses and the ports to try. The user fills in the column `path`, with enough switches
or interfaces to identify it, and the second export gives each subflow a port that took its path:

    source_ip,target_ip,udp_source_port,path
    10.0.0.1,10.0.1.1,49152,spine1
    10.0.0.1,10.0.1.1,49153,leaf0>swp2

A *pair* is a sending and a receiving host, and a *route* is the number of a path between them.
"""

import itertools
import math
import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np

from planner.formats.accounting import note
from planner.formats.csv_file import write_csv
from planner.formats.flow_splitting.plans.addresses import parse_address, read_addresses
from planner.formats.options import MissingOptionError, Options
from planner.formats.source import Source, whole_cell
from planner.loading.words import choices, in_lines
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows

Pair = tuple[int, int]
NamedPath = list[str]
"""Switches, with the outgoing interface (empty if unknown) between them: leaf0, swp2, spine1."""

PORTS = range(49_152, 65_536)
"""The dynamic UDP ports, from which the source ports are taken."""
MOST_PATHS = 1_000_000
"""The most paths, over all pairs, that are listed."""
SWITCHES_IN_POD = 3
"""Those on a path that passes no core switch: a leaf, a spine and a leaf."""
RISK = 0.01
"""Accepted probability that the probes miss the path of some subflow."""
COLUMNS = {
    "source_ip": ("source address", "source", "src ip", "src"),
    "target_ip": ("target address", "target", "destination", "dst ip", "dst"),
    "udp_source_port": ("source port", "src port", "sport", "port"),
    "path": ("switches", "spine", "uplink", "interface"),
}
"""The columns of the observations, with the other headings that are accepted."""


class Probes:
    """The probes for `subflows`, each of which is given as its pair and its planned route."""

    def __init__(self, instance: FlowSplitting, options: Options, subflows: list[tuple[Pair, int]]):
        if "addresses" not in options or not _has_one_mode(options):
            fix = "`probe=true` or, once that table is filled in, `observations=FILE`"
            raise MissingOptionError(f"probing needs the option `addresses`, and either {fix}")

        self.options = options
        self.subflows = subflows
        self.hosts = Labels(instance).hosts  # The name of each host, by its number.
        self.subflows_per_pair = Counter(pair for pair, _ in subflows)

        pairs = list(self.subflows_per_pair)
        needed = itertools.chain(*pairs)
        self.address = read_addresses(options, instance.topology, self.hosts, needed)
        self.paths = _working_paths(instance, pairs)

    def write_form(self, file: Path) -> list[Path]:
        """Write the probes to make, as a table of observations whose column `path` is empty."""
        # Each subflow gets k * t ports, where k is its pair's number of equally likely paths and t
        # is `tries_per_path`. They all miss its path with probability (1 - 1/k)^(k t) < exp(-t).
        # With n subflows in all, t = ln(n / RISK) keeps the sum of these below `RISK`.
        tries_per_path = math.ceil(math.log(max(1, len(self.subflows)) / RISK))
        rows = (
            (self.address[source], self.address[target], port, None)
            for (source, target), subflows in self.subflows_per_pair.items()
            for port in PORTS[: subflows * len(self.paths[source, target]) * tries_per_path]
        )
        return write_csv(file, COLUMNS, rows)

    def select_ports(self) -> list[int]:
        """Return a distinct port for each subflow; raises `InputError` where none was observed."""
        ports: defaultdict[tuple[Pair, int], list[int]] = defaultdict(list)
        for (pair, port), route in sorted(self._observed_routes().items()):
            ports[pair, route].append(port)

        missing = []
        for (pair, route), needed in Counter(self.subflows).items():
            if len(ports[pair, route]) < needed:
                source, target = pair
                path = _path_text(self.paths[pair].get(route, []))
                missing.append(f"{self.hosts[source]} to {self.hosts[target]} over {path}")
        if missing:
            fix = "Probe more ports. If a path never occurs, give each tier its own hash seed."
            raise self.options.refuse("observations", f"too few ports for {choices(missing)}", fix)

        note("Probe the ports again whenever an ECMP group changes, as when a link fails.")
        return [ports[pair, route].pop(0) for pair, route in self.subflows]

    def _observed_routes(self) -> dict[tuple[Pair, int], int]:
        """Return route[pair, port]; raises `InputError` with each line that cannot be used."""
        file = Source(Path(self.options.text("observations", "")))
        # Only `path` may have empty cells. A note tells the user that they count as "not probed".
        table = file.table(COLUMNS, needed=COLUMNS, empty={"path": "not probed"})
        pair_of = {tuple(map(self.address.get, pair)): pair for pair in self.subflows_per_pair}

        observed: dict[tuple[Pair, int], int] = {}
        unused_lines = []
        for line, row in table.records():
            addresses = parse_address(row["source_ip"]), parse_address(row["target_ip"])
            port = whole_cell(row["udp_source_port"])
            if None in addresses or not port or port > PORTS[-1]:
                message = "an address or the port is invalid"
                fix = "Write two IP addresses and a port."
                file.add_error("import-syntax", message, fix, line=line)
                continue
            if addresses not in pair_of:
                unused_lines.append(line)
                continue

            pair = pair_of[addresses]
            route = _identify_route(file, line, row["path"], self.paths[pair])
            if route is None:
                continue
            first_route = observed.setdefault((pair, port), route)
            if route != first_route:
                message = "an earlier line gives this pair and port another path"
                file.add_error("import-syntax", message, "Probe again.", line=line)
        file.stop_if_faulty()

        if unused_lines:
            note(f"{file.name}: no subflow joins the addresses in {in_lines(unused_lines)}.")
        return observed


def _has_one_mode(options: Options) -> bool:
    """Return whether the user either asks for probes or gives observations, but not both."""
    return options.flag("probe") != ("observations" in options)


def _working_paths(instance: FlowSplitting, pairs: list[Pair]) -> dict[Pair, dict[int, NamedPath]]:
    """Return path[pair][route] for the routes whose links are all up."""
    fabric = instance.view.fabric
    assert fabric is not None

    # `Routes` numbers the paths of flows, so make one flow for each pair.
    sources, targets = np.array(pairs, dtype=np.int64).reshape(-1, 2).T
    flows = Flows(
        source=fabric.host_leaf[sources],
        target=fabric.host_leaf[targets],
        size=np.ones(len(pairs)),
        source_host=sources,
        target_host=targets,
    )
    routes = Routes(fabric, flows)
    if len(pairs) * routes.count > MOST_PATHS:
        raise MissingOptionError(f"{len(pairs):,} pairs are too many to probe; use `frr-policy`")

    bottleneck_rate = routes.width(np.arange(len(pairs))[:, None], np.arange(routes.count))
    flow, route = bottleneck_rate.nonzero()  # One entry per working path.

    # A *lane* is one of the parallel links between two switches. Planes have only one.
    up_lane, _spine, core, down_lane = routes.choices(route)
    _, core_up_lane, core_down_lane = routes.core_choices(core)
    has_planes = fabric.port is not None
    if has_planes:
        up_lane = down_lane = np.zeros_like(route)

    interfaces = getattr(instance.topology, "interfaces", {})
    paths: defaultdict[Pair, dict[int, NamedPath]] = defaultdict(dict)
    for index, switches in enumerate(Labels(instance).paths(routes, flow, route)):
        lanes = [up_lane[index], down_lane[index]]
        if len(switches) > SWITCHES_IN_POD:
            lanes[1:1] = core_up_lane[index], core_down_lane[index]
        path = _with_interfaces(switches, interfaces, lanes)
        paths[pairs[flow[index]]][int(route[index])] = path
    return paths


def _with_interfaces(
    switches: Sequence[str],
    interfaces: Mapping[str, Mapping[str, Sequence[str]]],
    lanes: Sequence[int],
) -> NamedPath:
    """Return a path, given its switches, interfaces[switch][peer][lane] and each hop's lane."""
    path = [switches[0]]
    for (switch, peer), lane in zip(itertools.pairwise(switches), lanes, strict=False):
        names = interfaces.get(switch, {}).get(peer, ())
        path += [names[lane] if lane < len(names) else "", peer]
    return path


def _identify_route(file: Source, line: int, cell: str, paths: dict[int, NamedPath]) -> int | None:
    """Return the one route that a cell describes; `None` if it is empty or an error was added."""
    words = re.findall(r"[^\s>,;]+", cell)  # `leaf0>swp2` and `leaf0 swp2` give the same words.
    if not words:
        return None

    routes = [route for route, path in paths.items() if _describes(words, path)]
    if len(routes) == 1:
        return routes[0]

    example = _path_text(next(iter(paths.values())))
    message = f"{len(routes)} working paths of the pair match `{cell}`"
    fix = f"Name one, as `{example}`; `topology.interfaces` names the links."
    file.add_error("import-syntax", message, fix, line=line)
    return None


def _describes(words: list[str], path: NamedPath) -> bool:
    """Return whether `words` are a subsequence of a path, with each interface behind its switch.

    Different switches use the same interface names, so only the first uplink may stand alone.
    For the path leaf0, swp2, spine1, swp5, leaf1, `swp2` and `spine1 swp5` match, but not `swp5`.
    """
    if words[-1] not in path:  # This rules out most paths quickly.
        return False

    matched = 0
    previous_matched = False
    for position, name in enumerate(path):
        is_switch = position % 2 == 0
        is_first_uplink = position == 1
        may_match = is_switch or is_first_uplink or previous_matched
        previous_matched = may_match and name == words[matched]
        if previous_matched:
            matched += 1
            if matched == len(words):
                return True
    return False


def _path_text(path: NamedPath) -> str:
    return ">".join(name for name in path if name)
