"""Writes the planned next hops of a Clos fabric as route maps for the routing suite FRR.

The maps only break BGP's ties between equal paths. A switch chooses its uplink by a route's origin
attribute, and its downlink by the MED. Both are compared after local preference and AS path length,
so a drained spine or a detour never wins. The MED ranks only the routes of one neighbouring AS,
which suffices for a choice among parallel downlinks.

The origin is advertised onwards, so a spine that pins a core switch would attract or repel the
hashed traffic of its leaves. These therefore give all their routes to such a prefix one origin.
"""

# A prefix is pinned if the plan chooses its next hop. These lines of a leaf pin one to `swp1`:
#
#     ip prefix-list TOPOPLAN-VIA-V4-swp1 seq 1 permit 10.0.0.0/31 le 32
#     route-map TOPOPLAN permit 1
#      match ip address prefix-list TOPOPLAN-VIA-V4-swp1
#      match peer swp1
#      set origin igp
#     exit
#     route-map TOPOPLAN permit 2
#      match ip address prefix-list TOPOPLAN-VIA-V4-swp1
#      set origin incomplete
#     exit
#
# FRR applies the first entry that matches a route, and BGP prefers the origin `igp`. Each switch
# gets two files, or fragments: `remove` deletes any earlier plan, and `load` also adds this one.

import itertools
import logging
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import quote

from planner.formats.flow_splitting.plans.addresses import Prefix
from planner.formats.flow_splitting.plans.bgp_sessions import Pins, pins_by_switch
from planner.formats.options import Options
from planner.loading.output import write_files
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.topologies.fabrics.leaf_spine import FatTree
from planner.results.result import Result

IP_KEYWORD = {4: "ip", 6: "ipv6"}
TITLE = "For the switch {switch!r} and the job {job!r}."
USAGE = "Load with `vtysh -f FILE`. Each NIC must be advertised as its own prefix, as listed here."
# The instructions put `call` into existing entries of the site's map. A new entry would accept
# every route until its `on-match next` has been typed.
SET_UP = """
Set up each switch before loading a plan. Remove any plan of the export `frr` first.
With an inbound route map, for each existing entry that accepts the routes to the NICs:
    route-map MAP permit NUMBER
     call TOPOPLAN
Take NUMBER from `show running-config`: a new entry would accept every route.
If the entry already calls a map, change the accepting entries of that map instead.
Only if neither the neighbour nor its peer group has an inbound route map (for IPv6, write ipv6):
    route-map TOPOPLAN-IN permit 10
     call TOPOPLAN
    router bgp
     address-family ipv4 unicast
      neighbor NEIGHBOUR_OR_GROUP route-map TOPOPLAN-IN in
Cover every session between {switches}. About 5 s after loading a plan,
`show ip route PREFIX` must list one next hop for each prefix in the switch's file.
Graceful shutdown and prepending drain a spine as usual. Before a drain by MED, remove the plan.
Neither the set-up nor a plan is saved. Repeat both after FRR restarts or reloads its configuration.
On SONiC, copy the files to /etc/sonic, which FRR's container sees, and load them by full path.
On Cumulus Linux, NVUE removes what vtysh has added; use an NVUE snippet for frr.conf instead."""
# This leaves `TOPOPLAN` with only a last entry that accepts every route. FRR would skip a call to
# a missing map, but rejects a route that matches no entry of an existing one.
EMPTY_POLICY = "no route-map TOPOPLAN\nroute-map TOPOPLAN permit 65535\nexit\n"


def write_policy(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> list[Path]:
    """Write `frr-policy`: for each switch, one route map that the site's own policy calls.

    The file at `path` gets the predicted times and the instructions for the set-up.
    `example_tables` are any made-up input tables that the option `example` has written.
    """
    pins_of, notes, example_tables = pins_by_switch(result, instance, path, options)
    notes += [f"The routes take effect only after the set-up in {path.name!r}."]
    logging.getLogger(__name__).warning("%s", "\n".join(notes))
    notes += instance._export_notes()  # Every export logs these.

    switches = "leaves and spines"
    if isinstance(instance.topology, FatTree):
        switches = "switches, and load the files of every tier"
    files = {path: _comments([*notes, SET_UP.format(switches=switches)])}
    for switch, pins in pins_of.items():
        remove, load = _called_map(pins)
        title = TITLE.format(switch=switch, job=instance.name)
        files[_fragment(path, switch, "load")] = _comments([title, *notes, USAGE]) + remove + load
        files[_fragment(path, switch, "remove")] = _comments([title]) + remove
    return [*write_files(files), *example_tables]


def _called_map(pins: Pins) -> tuple[str, str]:
    """Return the commands that empty the map `TOPOPLAN`, and those that fill it.

    Each neighbour with pinned prefixes gets two entries: the first prefers its own routes to these
    prefixes, and the second avoids everyone else's.
    """
    entry_numbers = itertools.count(1)
    remove = EMPTY_POLICY
    load = ""
    for version, ip in IP_KEYWORD.items():
        for neighbour, prefixes in pins.prefixes_by_neighbour.items():
            name = f"TOPOPLAN-VIA-V{version}-{neighbour}"
            remove += f"no {ip} prefix-list {name}\n"

            if prefix_list := _prefix_list(name, version, prefixes):
                prefer, avoid = _actions(pins, neighbour)
                match = f"match {ip} address prefix-list {name}"
                load += prefix_list
                load += _entry(
                    "TOPOPLAN", next(entry_numbers), match, f"match peer {neighbour}", prefer
                )
                load += _entry("TOPOPLAN", next(entry_numbers), match, avoid)

        if pins.pinned_above is not None:
            name = f"TOPOPLAN-ECMP-V{version}"
            remove += f"no {ip} prefix-list {name}\n"
            if prefix_list := _prefix_list(name, version, pins.pinned_above):
                match = f"match {ip} address prefix-list {name}"
                load += prefix_list
                load += _entry("TOPOPLAN", next(entry_numbers), match, "set origin incomplete")
    return remove, load


def _actions(pins: Pins, neighbour: str) -> tuple[str, str]:
    """Return the action on a prefix from its planned neighbour, and from any other."""
    # FRR calls the MED `metric`, and the lowest one wins.
    if neighbour in pins.among_parallel_links:
        return "", "set metric +1"
    return "set origin igp", "set origin incomplete"


def _prefix_list(name: str, version: int, prefixes: Iterable[Prefix]) -> str:
    """Return the commands that list the prefixes of one IP version; empty if there are none."""
    lines = []
    of_version = [prefix for prefix in prefixes if prefix.version == version]
    for number, prefix in enumerate(of_version, start=1):
        match = str(prefix)
        if prefix.num_addresses > 1:  # A subnet also matches the host routes in it.
            match += f" le {prefix.max_prefixlen}"
        lines.append(f"{IP_KEYWORD[version]} prefix-list {name} seq {number} permit {match}\n")
    return "".join(lines)


def _entry(name: str, number: int, *clauses: str) -> str:
    """Return an entry of the route map `name`, without any empty clauses."""
    return "\n ".join([f"route-map {name} permit {number}", *filter(None, clauses)]) + "\nexit\n"


def _comments(notes: Iterable[str]) -> str:
    return "".join(f"! {line}\n" for note in notes for line in note.splitlines())


def _fragment(path: Path, switch: str, action: str) -> Path:
    return Path(f"{path.with_suffix('')}.{quote(switch, safe='')}.{action}.conf")
