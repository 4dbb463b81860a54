"""Source ports from observed paths: hashes differ by vendor and seed, so the switches are asked."""

import functools
import itertools
import math
import re
from collections import Counter, defaultdict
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
PORTS = range(49_152, 65_536)
MOST_PATHS = 1_000_000
RISK = 0.01
"""Accepted probability that the probes miss the path of some subflow."""
COLUMNS = {
    "source_ip": ("source address", "source", "src ip", "src"),
    "target_ip": ("target address", "target", "destination", "dst ip", "dst"),
    "udp_source_port": ("source port", "src port", "sport", "port"),
    "path": ("switches", "spine", "uplink", "interface"),
}


class Probes:
    """The subflows that need a port, each as its pair and route, and the paths open to them."""

    def __init__(self, instance: FlowSplitting, options: Options, subflows: list[tuple[Pair, int]]):
        if "addresses" not in options or options.flag("probe") == ("observations" in options):
            fix = "`probe=true` or, once that table is filled in, `observations=FILE`"
            raise MissingOptionError(f"probing needs the option `addresses`, and either {fix}")
        self.options = options
        self.subflows = subflows
        self.hosts = Labels(instance).hosts
        self.pairs = Counter(pair for pair, _ in subflows)
        self.address = read_addresses(options, self.hosts, itertools.chain(*self.pairs))
        self.paths = _working_paths(instance, list(self.pairs))

    def write_form(self, file: Path) -> list[Path]:
        """Write the probes to make, as a table of observations whose column `path` is empty."""
        # k t ports all miss one of k equally likely paths with a probability below exp(-t).
        tries = math.ceil(math.log(max(1, len(self.subflows)) / RISK))
        rows = (
            (self.address[source], self.address[target], port, None)
            for (source, target), subflows in self.pairs.items()
            for port in PORTS[: subflows * len(self.paths[source, target]) * tries]
        )
        return write_csv(file, COLUMNS, rows)

    def select_ports(self) -> list[int]:
        """Return a distinct port for each subflow; raises `InputError` where none was observed."""
        free = defaultdict[tuple[Pair, int], list[int]](list)
        for (pair, port), route in sorted(self._observed_routes().items(), reverse=True):
            free[pair, route].append(port)
        if missing := [
            f"{self.hosts[source]} to {self.hosts[target]} over {path}"
            for ((source, target), route), count in Counter(self.subflows).items()
            if len(free[(source, target), route]) < count
            for path in [">".join(filter(None, self.paths[source, target].get(route, ())))]
        ]:
            fix = "Probe more ports. If a path never occurs, give each tier its own hash seed."
            raise self.options.refuse("observations", f"too few ports for {choices(missing)}", fix)
        note("Probe the ports again whenever an ECMP group changes, as when a link fails.")
        return [free[subflow].pop() for subflow in self.subflows]

    def _observed_routes(self) -> dict[tuple[Pair, int], int]:
        """Return route[pair, port]; raises `InputError` with each line that cannot be used."""
        source = Source(Path(self.options.text("observations", "")))
        table = source.table(COLUMNS, needed=COLUMNS, empty={"path": "not probed"})
        pairs = {tuple(map(self.address.get, pair)): pair for pair in self.pairs}
        observed, unused = dict[tuple[Pair, int], int](), list[int]()
        for line, row in table.records():
            refuse = functools.partial(source.add_error, "import-syntax", line=line)
            ends = parse_address(row["source_ip"]), parse_address(row["target_ip"])
            port, words = whole_cell(row["udp_source_port"]), re.findall(r"[^\s>,;]+", row["path"])
            if None in ends or not port or port > PORTS[-1]:
                refuse("an address or the port is invalid", "Write two IP addresses and a port.")
            elif ends not in pairs:
                unused.append(line)
            elif words:
                paths = self.paths[pairs[ends]]
                routes = [route for route, path in paths.items() if _describes(words, path)]
                if len(routes) != 1:
                    example = ">".join(filter(None, next(iter(paths.values()))))
                    fix = f"Name one, as `{example}`; `topology.interfaces` names the links."
                    refuse(f"{len(routes)} working paths of the pair match `{row['path']}`", fix)
                elif observed.setdefault((pairs[ends], port), routes[0]) != routes[0]:
                    refuse("an earlier line gives this pair and port another path", "Probe again.")
        source.stop_if_faulty()
        if unused:
            note(f"{source.name}: no subflow joins the addresses in {in_lines(unused)}.")
        return observed


def _working_paths(instance: FlowSplitting, pairs: list[Pair]) -> dict[Pair, dict[int, list[str]]]:
    """Return path[pair][route]: a switch, its interface (empty if unknown), the next switch..."""
    fabric, interfaces = instance.view.fabric, getattr(instance.topology, "interfaces", {})
    assert fabric is not None
    hosts, leaf = np.array(pairs, dtype=np.int64).reshape(-1, 2).T, fabric.host_leaf
    flows = Flows(leaf[hosts[0]], leaf[hosts[1]], np.ones(len(pairs)), *hosts)
    routes, paths = Routes(fabric, flows), defaultdict[Pair, dict[int, list[str]]](dict)
    if len(pairs) * routes.count > MOST_PATHS:
        raise MissingOptionError(f"{len(pairs):,} pairs are too many to probe; use `frr-policy`")
    flow, route = routes.width(np.arange(len(pairs))[:, None], np.arange(routes.count)).nonzero()
    # A plane has switches of its own, so its lane selects no interface.
    up, _, _, down = routes.choices(route * (fabric.port is None))
    for at, switches in enumerate(Labels(instance).paths(routes, flow, route)):
        path = paths[pairs[flow[at]]][int(route[at])] = [switches[0]]
        for tail, head in itertools.pairwise(switches):
            lane = up[at] if tail == switches[0] else down[at] if head == switches[-1] else 0
            path += ["".join(interfaces.get(tail, {}).get(head, ())[lane : lane + 1]), head]
    return paths


def _describes(words: list[str], path: list[str]) -> bool:
    """Return whether `words` are a subsequence of a path, with each interface behind its switch."""
    matched, follows = 0, False
    for at, name in enumerate(path if words[-1] in path else ()):
        # The first uplink may stand alone; other switches may use the same name for another link.
        follows = (at % 2 == 0 or at == 1 or follows) and words[matched : matched + 1] == [name]
        matched += follows
    return matched == len(words)
