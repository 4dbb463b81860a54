"""Maps the next hops of a plan to a site's BGP sessions and prefixes."""

import fnmatch
import re
from ipaddress import IPv4Address
from pathlib import Path
from typing import NamedTuple, cast

from planner.formats.csv_file import write_csv
from planner.formats.flow_splitting.plans.addresses import Prefix, addressed_names, read_prefixes
from planner.formats.options import MissingOptionError, Options
from planner.formats.source import Source
from planner.loading.output import write_file
from planner.loading.words import choices
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import uses_ecmp
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.plans.next_hops import NextHops, next_hops
from planner.results.result import Result
from planner.solvers.flow_splitting.reporting.link_failure import failure_report

NEIGHBOUR = re.compile(r"[A-Za-z][\w.-]{0,14}|\d+(\.\d+){3}|[\dA-Fa-f]+:[\dA-Fa-f:]+", re.ASCII)
OTHER_HEADINGS = {"neighbour": ("neighbor", "interface"), "as": ("asn",)}
EXAMPLE_ADDRESS = IPv4Address("198.18.0.1")
"""The start of the range that is reserved for benchmarks, and so is no site's."""
SHARED_ADDRESS = (
    "The ports of a NIC share one address, so the spines of joined planes hash over them, which is "
    "slower than predicted. Give each port, such as `{port}`, its own address, or solve with "
    "`planes.striped: false`."
)
Links = dict[tuple[str, str], int]
"""Link[switch, neighbour]."""
Rows = dict[tuple[str, str], str]
"""Row[switch, peer] of the table `neighbours`."""


class Pins(NamedTuple):
    """The routes that one switch prefers."""

    prefixes: dict[str, list[Prefix]]
    """By neighbour, including those that the plan does not use."""
    among_parallel_links: bool
    """Whether all shortest routes to a prefix come from the same switch."""


def checked_hops(result: Result, instance: FlowSplitting) -> NextHops:
    """Return the next hops of a plan; raises `CapabilityError` unless BGP can hold them."""
    plan, fabric, labels = result.plan, instance.view.fabric, Labels(instance)
    if instance.is_infiniband:
        raise CapabilityError("InfiniBand has no BGP; order the ranks with `rank_placement`")
    if not (fabric and isinstance(plan, FabricPlan) and result.value) or result.violations:
        raise CapabilityError("routes need a feasible plan for a leaf-spine fabric")
    hops = next_hops(instance.view, plan)
    # Plain ECMP has files too, which clear the routes of an earlier plan.
    is_empty = not len(hops.target) and not uses_ecmp(plan)
    if is_empty or (hops.target >= len(labels.hosts)).any():
        raise CapabilityError("routes need flows that cross the fabric and end at hosts")
    if len(hops.conflicts):
        message = f"a switch has two next hops for `{labels.hosts[hops.target[hops.conflicts[0]]]}`"
        raise CapabilityError(f"{message}; solve with `--set workload.routes=per_target_or_ecmp`")
    return hops


def pins_by_switch(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> tuple[dict[str, Pins], list[str], list[Path]]:
    """Return each switch's pins, notes for the operator, and the example tables beside `path`."""
    hops = checked_hops(result, instance)
    plan, fabric, labels = cast("FabricPlan", result.plan), instance.view.fabric, Labels(instance)
    assert fabric is not None
    routes, tables = Routes(fabric), {}
    sessions, missing = _links(instance, routes, options)
    if options.flag("example"):
        tables = _example_tables(instance, routes, path, options, missing)
        options = options.extended(tables)
        sessions, missing = _links(instance, routes, options)
    _require_tables(options, missing)
    addressed = addressed_names(options, labels.hosts, instance.topology.host_names())
    target = hops.target % len(addressed)
    prefixes, warnings = read_prefixes(options, addressed, target.tolist())
    if instance.planes and instance.planes.joined and len(addressed) < len(labels.hosts):
        warnings.append(SHARED_ADDRESS.format(port=labels.hosts[0]))
    # ECMP would ignore the constraints that a user has added to the model.
    time = cast("float", result.value)
    notes = failure_report(instance, plan, time, with_ecmp=not result.is_extended) + warnings
    notes += [
        f"EXAMPLE, not for a real switch: the {name} are made up. Put yours in a copy of "
        f"{file.name!r}, and give it as the option `{name}`."
        for name, file in tables.items()
    ]
    notes += ["Hosts need routes to choose the planes in `qp-table`."] if fabric.is_tiered else []
    down = [" ".join(session) for session, link in sessions.items() if not routes.rate[link]]
    if down:
        notes += [f"Taken as down: {choices(down)}. Of parallel links, list the failed ones last."]
    if not routes.rate[hops.link].all():
        notes += ["Some routes name a link that is down. Export and load again after its repair."]
    pins: dict[str, Pins] = {}
    for (switch, neighbour), link in sessions.items():
        is_downlink = link >= routes.first[1]
        pins.setdefault(switch, Pins({}, is_downlink and not fabric.is_tiered))
        targets = dict.fromkeys(target[hops.link == link].tolist())
        pins[switch].prefixes[neighbour] = [prefixes[host] for host in targets]
    return pins, notes, list(tables.values())


def _example_tables(
    instance: FlowSplitting, routes: Routes, path: Path, options: Options, missing: Rows
) -> dict[str, Path]:
    """Write tables of the unknown addresses and neighbours, with values that no site has."""
    labels, files = Labels(instance), {}
    neighbours: dict[tuple[str, str], list[str]] = {}
    for link in range(routes.first[0], routes.first[2]):
        neighbours.setdefault(labels.link(routes, link)[:2], []).append(f"example{link}")
    if "addresses" not in options:
        files["addresses"] = path.with_suffix(".example-addresses.csv")
        lines = (f"{host},{EXAMPLE_ADDRESS + 2 * at}/31\n" for at, host in enumerate(labels.hosts))
        write_file(files["addresses"], "".join(lines))
    if missing and "neighbours" not in options:
        files["neighbours"] = path.with_suffix(".example-neighbours.csv")
        rows = ((*ends, " ".join(neighbours[ends])) for ends in missing)
        write_csv(files["neighbours"], ("switch", "peer", "neighbour"), rows)
    return files


def _links(instance: FlowSplitting, routes: Routes, options: Options) -> tuple[Links, Rows]:
    """Return the named links, even failed ones with old preferences, and the missing rows."""
    labels, interfaces = Labels(instance), getattr(instance.topology, "interfaces", {})
    ends = {link: labels.link(routes, link) for link in range(routes.first[0], routes.first[2])}
    names: dict[str, dict[str, list[str]]] = {}
    for switch, peer, _ in ends.values():
        names.setdefault(switch, {})[peer] = interfaces.get(switch, {}).get(peer, [])
    for row in read_rows(options, "neighbours", "switch", "peer", "neighbour"):
        switches = fnmatch.filter(names, row["switch"])
        pairs = [(at, peer) for at in switches for peer in fnmatch.filter(names[at], row["peer"])]
        if not pairs:
            message = f"no link leads from {row['switch']!r} to {row['peer']!r}"
            raise options.refuse("neighbours", message, f"The switches are {choices(names)}.")
        for switch, peer in pairs:
            names[switch][peer] = row["neighbour"].split()
    # Leaves always get fragments, and spines if they have further links to one leaf.
    choosing = {switch for link, (switch, _, lane) in ends.items() if lane and routes.rate[link]}
    links, missing = Links(), Rows()
    for link, (switch, peer, lane) in ends.items():
        if link < routes.first[1] or (switch in choosing and not routes.fabric.keeps_lane):
            place = 0 if routes.fabric.is_tiered else lane
            name = "".join(names[switch][peer][place : place + 1])
            is_named = NEIGHBOUR.fullmatch(name) and links.setdefault((switch, name), link) == link
            if routes.rate[link] and not is_named:
                missing[switch, peer] = f"{switch},{peer},{' '.join(['NAME'] * (place + 1))}"
    return links, missing


def _require_tables(options: Options, missing: Rows) -> None:
    needs = [] if "addresses" in options else ["`--option addresses=FILE` with `HOST,IP/LENGTH`"]
    if missing:
        needs.append(
            "`--option neighbours=FILE` with the header `switch,peer,neighbour` and the rows "
            f"{choices(missing.values(), 6)}. Each NAME is the Linux interface or the address of "
            "one link's BGP session, unique on its switch; `leaf*` matches several switches"
        )
    if needs:
        hint = "`--option example=true` writes tables to fill in"
        raise MissingOptionError(f"the routes need {', and '.join(needs)}. {hint}")


def read_rows(options: Options, option: str, *columns: str) -> list[dict[str, str]]:
    """Return the rows of the CSV file that an option names, if it is given."""
    if option not in options:
        return []
    spellings = {column: OTHER_HEADINGS.get(column, ()) for column in columns}
    table = Source(Path(options.text(option, ""))).table(spellings, needed=columns)
    return [row for _, row in table.records()]
