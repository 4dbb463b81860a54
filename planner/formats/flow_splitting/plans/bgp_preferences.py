"""Writes the planned next hops of a leaf-spine fabric as route maps for the routing suite FRR.

The maps only break BGP's ties between equal paths. Leaves set a route's origin attribute, and
spines its MED. Both are compared after local preference and AS path length, so a drained spine or a
detour never wins. Spines cannot use the origin, since it is advertised onwards and would attract
the unplanned traffic of all leaves. The MED ranks the routes of one neighbouring AS, which suffices
for a spine's choice among its parallel links to a leaf.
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
import re
from collections.abc import Iterable
from pathlib import Path
from urllib.parse import quote

from planner.formats.flow_splitting.plans.addresses import Prefix
from planner.formats.flow_splitting.plans.bgp_sessions import Pins, pins_by_switch
from planner.formats.flow_splitting.plans.neighbour_table import read_rows
from planner.formats.options import Options
from planner.loading.output import write_files
from planner.loading.words import choices
from planner.models.flow_splitting.instance import FlowSplitting
from planner.results.result import Result

# An AS number with an optional VRF: `65101` or `65101 vrf blue`.
AS_AND_VRF = re.compile(r"[1-9]\d{0,9}( vrf [\w.-]+)?", re.ASCII)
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
Cover every session between leaves and spines. About 5 s after loading a plan,
`show ip route PREFIX` must list one next hop for each prefix in the switch's file.
Graceful shutdown and prepending drain a spine as usual. Before a drain by MED, remove the plan.
Neither the set-up nor a plan is saved. Repeat both after FRR restarts or reloads its configuration.
On SONiC, copy the files to /etc/sonic, which FRR's container sees, and load them by full path.
On Cumulus Linux, NVUE removes what vtysh has added; use an NVUE snippet for frr.conf instead."""
# This leaves `TOPOPLAN` with only a last entry that accepts every route. FRR would skip a call to
# a missing map, but rejects a route that matches no entry of an existing one.
EMPTY_POLICY = "no route-map TOPOPLAN\nroute-map TOPOPLAN permit 65535\nexit\n"
OUTAGE_WARNING = (
    "WARNING: these files can cause an outage on a switch that has inbound route maps.",
    "Loading displaces the map of a neighbour or its peer group, and so admits filtered prefixes.",
    "Both files detach a neighbour's own map. Under `bgp ebgp-requires-policy`, FRR's traditional",
    "default, a neighbour left without one loses ALL its routes until you attach the map again.",
    "If `show running-config` has an inbound route map, use the export `frr-policy` instead.",
)
# Files exported by an earlier release created this AS path list, which a switch may still have.
# Deleting a missing list is an error, so the list is first created.
REMOVE_PATH_LIST = """bgp as-path access-list TOPOPLAN seq 5 permit ^$
no bgp as-path access-list TOPOPLAN\n"""
IN_FAMILY = "{router}\n address-family ipv{version} unicast\n  {line}\n exit-address-family\nexit\n"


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

    files = {path: _comments([*notes, SET_UP])}
    for switch, pins in pins_of.items():
        remove, load = _called_map(pins)
        title = TITLE.format(switch=switch, job=instance.name)
        files[_fragment(path, switch, "load")] = _comments([title, *notes, USAGE]) + remove + load
        files[_fragment(path, switch, "remove")] = _comments([title]) + remove
    return [*write_files(files), *example_tables]


def write(result: Result, instance: FlowSplitting, path: Path, options: Options) -> list[Path]:
    """Write `frr`: for each switch, a route map per neighbour that is attached to its session.

    The file at `path` gets the predicted times.
    """
    pins_of, notes, example_tables = pins_by_switch(result, instance, path, options)
    router_lines = _router_lines(sorted(pins_of), options)
    logging.getLogger(__name__).warning("%s", "\n".join([*notes, *OUTAGE_WARNING]))

    versions = _ip_versions(pins_of.values())
    files = {path: _comments([*OUTAGE_WARNING, *notes])}
    for switch, pins in pins_of.items():
        remove, load = _attached_maps(pins, router_lines[switch], versions)
        head = _comments([*OUTAGE_WARNING, TITLE.format(switch=switch, job=instance.name)])
        files[_fragment(path, switch, "load")] = head + _comments([*notes, USAGE]) + remove + load
        files[_fragment(path, switch, "remove")] = head + remove
    return [*write_files(files), *example_tables]


def _ip_versions(switches: Iterable[Pins]) -> list[int]:
    """Return the IP versions of the pinned prefixes; both for a plan that only clears routes."""
    versions: set[int] = set()
    for pins in switches:
        for prefixes in pins.prefixes_by_neighbour.values():
            versions.update(prefix.version for prefix in prefixes)
    return sorted(versions) if versions else [4, 6]


def _called_map(pins: Pins) -> tuple[str, str]:
    """Return the commands that empty the map `TOPOPLAN`, and those that fill it.

    Each neighbour with pinned prefixes gets two entries: the first prefers its own routes to these
    prefixes, and the second avoids everyone else's.
    """
    prefer, avoid = _actions(pins)
    entry_numbers = itertools.count(1)
    remove = EMPTY_POLICY
    load = ""
    for version, ip in IP_KEYWORD.items():
        for neighbour, prefixes in pins.prefixes_by_neighbour.items():
            name = f"TOPOPLAN-VIA-V{version}-{neighbour}"
            remove += f"no {ip} prefix-list {name}\n"

            if prefix_list := _prefix_list(name, version, prefixes):
                match = f"match {ip} address prefix-list {name}"
                load += prefix_list
                load += _entry(
                    "TOPOPLAN", next(entry_numbers), match, f"match peer {neighbour}", prefer
                )
                load += _entry("TOPOPLAN", next(entry_numbers), match, avoid)
    return remove, load


def _attached_maps(pins: Pins, router_line: str, versions: Iterable[int]) -> tuple[str, str]:
    """Return the commands that detach and delete each neighbour's map, and those that add it.

    A neighbour's map has three entries: number 10 prefers the prefixes that are pinned to it, 15
    avoids all other pinned prefixes, and 20 accepts the remaining routes unchanged.
    """
    prefer, avoid = _actions(pins)
    _, _, vrf = router_line.partition(" vrf ")
    remove = load = ""
    for version in versions:
        ip = IP_KEYWORD[version]
        all_name = f"TOPOPLAN-ALL-V{version}-{vrf or 'default'}"
        all_pinned = _prefix_list(
            all_name, version, itertools.chain(*pins.prefixes_by_neighbour.values())
        )
        load += all_pinned

        for neighbour, prefixes in pins.prefixes_by_neighbour.items():
            name = f"TOPOPLAN-V{version}-{neighbour}"
            attach = f"neighbor {neighbour} route-map {name} in"
            remove += IN_FAMILY.format(router=router_line, version=version, line=f"no {attach}")
            remove += f"no route-map {name}\nno {ip} prefix-list {name}\n"

            if pinned_to_neighbour := _prefix_list(name, version, prefixes):
                load += pinned_to_neighbour
                load += _entry(name, 10, f"match {ip} address prefix-list {name}", prefer)
            if all_pinned:
                load += _entry(name, 15, f"match {ip} address prefix-list {all_name}", avoid)
                load += _entry(name, 20)
                load += IN_FAMILY.format(router=router_line, version=version, line=attach)
        remove += f"no {ip} prefix-list {all_name}\n"
    return remove + REMOVE_PATH_LIST, load


def _actions(pins: Pins) -> tuple[str, str]:
    """Return the action on a prefix from its planned neighbour, and from any other."""
    if pins.among_parallel_links:  # A spine; FRR calls the MED `metric`, and the lowest one wins.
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


def _router_lines(switches: list[str], options: Options) -> dict[str, str]:
    """Return each switch's `router bgp` line. Without a number FRR opens its only BGP instance."""
    rows = read_rows(options, "as_numbers", "switch", "as")
    as_of = {row["switch"]: row["as"] for row in rows}

    missing = [switch for switch in switches if not AS_AND_VRF.fullmatch(as_of.get(switch, ""))]
    if missing and "as_numbers" in options:
        fix = f"Write rows such as `{missing[0]},65101` or `{missing[0]},65101 vrf NAME`."
        raise options.refuse("as_numbers", f"no AS number for {choices(missing)}", fix)
    return {switch: f"router bgp {as_of.get(switch, '')}".strip() for switch in switches}
