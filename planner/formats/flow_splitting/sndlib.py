"""Networks with demands of SNDlib, in its XML form or its native text.

XML has `node id`, `link` with `source`, `target` and `preInstalledModule`, and `demand` with
`source`, `target`, `demandValue` and `routingUnit`. The native form is `NODES ( N1 ( 1 2 ) )`,
`LINKS ( L1 ( N1 N2 ) installed cost cost cost ( modules ) )`, `DEMANDS ( D1 ( N1 N2 ) unit value
longest_path )`.
The network file does not say whether links are directed (Orlowski, Wessaely, Pioro, Tomaszewski:
SNDlib 1.0, Networks 55, 2010). Where every link has a reverse link, as in janos-us, giul39 and
sun, each is one arc; otherwise each is two. The option `directed` overrides this.
"""

import math
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.flow_splitting.fabrics.sndlib_file import FIX, Entry, read_contents
from planner.formats.format import Format
from planner.formats.graphs.demand_network import (
    MAX_AMOUNT,
    OPTIONS,
    DemandNetwork,
    demand_instance,
    other_file,
)
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData

FORMAT = Format(
    name="sndlib",
    summary="An SNDlib network with its demands, in XML or the native text format.",
    problems=("flow_splitting",),
    suffixes=(".xml", ".txt"),
    read="planner.formats.flow_splitting.sndlib:read",
    signature="planner.formats.flow_splitting.sndlib:signature",
    options={
        **OPTIONS,
        "capacity": (
            "capacity of every arc, in the unit of the demands, or `installed` for the "
            "pre-installed capacities (default: 1)"
        ),
        "directed": (
            "true if a link is one arc, false if it is two (default: true if every link has a "
            "reverse link)"
        ),
        "demands": "another SNDlib file to take the demands from, such as those of one hour",
    },
)


def signature(sample: Sample) -> Match:
    """Match SNDlib's XML elements, or the section `NODES (` of its native format."""
    # The patterns match `<networkStructure>` or `<ns:demandValue>`, and the line `NODES (`.
    is_xml = sample.has(r"<(\w+:)?(networkStructure|demandValue)\b")
    return Match.of(is_xml or sample.has(r"^[ \t]*NODES[ \t]*\("))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a network file.

    Raises `InputError` (`import-syntax`, `import-reference`) with every error of the file, and
    (`option-value`) where nothing is installed and `capacity` asks for it.
    """
    # One capacity for all arcs, or `None` to use the installed ones.
    capacity = None
    if options.text("capacity", "") != "installed":
        capacity = options.positive("capacity", 1.0)

    file = Source(source)
    contents = read_contents(file)
    node_number = {name: number for number, name in enumerate(contents.nodes)}
    if len(node_number) < len(contents.nodes) or not contents.nodes:
        file.add_error("import-syntax", "every node needs a unique name", FIX)
    if not contents.links:
        file.add_error("import-syntax", "there are no links", FIX)
    # Each edge is (source, target, installed capacity), where 0 means that none is installed.
    edges = _ends_and_amounts(file, node_number, "link", contents.links)
    file.stop_if_faulty()

    is_directed = _is_directed(edges, options)
    _check_installed_capacities(edges, options)

    origin = f"{source.name} (SNDlib)"
    demand_file, demand_contents = file, contents
    if "demands" in options:
        demand_file = Source(other_file(source, options.text("demands", "")))
        demand_contents = read_contents(demand_file)
        origin = f"{source.name} with the demands of {demand_file.name} (SNDlib)"

    # The option `uniform` replaces the file's demands by one between every pair of nodes.
    if not demand_contents.demands and "uniform" not in options:
        fix = "Name a file that has some with the option `demands`, or give `uniform`."
        demand_file.add_error("import-syntax", "there are no demands", fix)
    demands = _ends_and_amounts(demand_file, node_number, "demand", demand_contents.demands)
    demand_file.stop_if_faulty()
    if demand_contents.restricts_paths:
        note("Hop limits and admissible paths are ignored: demands may use any path.")

    network = DemandNetwork(
        name=source.stem,
        origin=origin,
        labels=list(node_number),
        edges=edges,
        demands=demands,
        is_directed=is_directed,
        notes=["Coordinates, costs and additional modules are not used."],
    )
    return demand_instance(network, options, capacity=capacity)


def _is_directed(edges: list[tuple[int, int, float]], options: Options) -> bool:
    """Return whether each link is one arc: by the option, or if every link has a reverse link."""
    if "directed" in options:
        return options.flag("directed")

    arcs = {(a, b) for a, b, _ in edges}
    is_symmetric = all((b, a) in arcs for a, b in arcs)
    if is_symmetric:
        note(
            "Every link has a reverse link, so each is read as a single arc. "
            "`directed=false` makes each two arcs, which doubles the capacity."
        )
    return is_symmetric


def _check_installed_capacities(edges: list[tuple[int, int, float]], options: Options) -> None:
    """Warn if installed capacities are ignored by default, and refuse a request for absent ones."""
    installed = sum(capacity > 0 for _, _, capacity in edges)
    if installed and "capacity" not in options:
        note(
            f"The installed capacities of {installed} of {len(edges)} links are ignored: "
            "every arc has capacity 1. Use the option `capacity=installed` to keep them."
        )
    if not installed and options.text("capacity", "") == "installed":
        fix = "Leave `capacity` out for a rate of 1, or write a number."
        raise options.refuse("capacity", "no link has an installed capacity", fix)


def _ends_and_amounts(
    file: Source, node_number: dict[str, int], kind: str, entries: list[Entry]
) -> list[tuple[int, int, float]]:
    """Return the source, target and amount of each link or demand; add errors for invalid ones.

    The amount is an entry's `value` times its `unit`, the routing unit of a demand or else 1.
    """
    valid = []
    for name, source, target, value, unit in entries:
        path = f"{kind} {name}"
        if missing := [end for end in (source, target) if end not in node_number]:
            file.add_error("import-reference", f"there is no node `{missing[0]}`", FIX, path=path)
            continue

        try:
            amount = float(value) * float(unit)
        except ValueError:
            amount = math.nan  # This fails the test below.
        if 0 <= amount < MAX_AMOUNT:
            valid.append((node_number[source], node_number[target], amount))
        else:
            product = f"{value} x {unit}"
            message = f"`{product[:60]}` is not an amount of traffic"
            file.add_error("import-syntax", message, FIX, path=path)
    return valid
