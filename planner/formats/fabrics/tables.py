"""Turns InfiniBand forwarding tables into a next-hop matrix, and checks them against the fabric.

There are two inputs. The *tables* give each switch's output port for each *LID*, the address of a
destination port. The *fabric dump* gives the LID of each host (a port of a server), and the peer of
each switch port. Together they give two matrices [switch, host]:

- `next_hop`: the next switch; the switch itself if the host is attached to it; or `NO_ENTRY`.
- `lane`: which of the parallel cables to the next switch is used, counted from 0.

Devices are numbered with the switches first, so the host in column h is device `switch_count + h`.
A *GUID* is a hardware identifier in hexadecimal. An *adapter* is the host's end of a cable.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.formats.fabrics.inventory import Inventory
from planner.formats.fabrics.links import AGAIN, End, guid, last_line
from planner.formats.fabrics.report import Finding
from planner.formats.fabrics.table_dump import SAME_TIME, LidOwner, PackedSource, parse_tables
from planner.formats.source import Source
from planner.loading.words import quote
from planner.models.base.arrays import BoolArray, IntArray

NO_PORT = 255
"""The port of an unused entry."""
NO_ENTRY = -1


class Tables(NamedTuple):
    """The tables of all switches."""

    forwarding: dict[str, object]
    """The topology's field of that name."""
    findings: list[Finding]
    has_detours: bool
    """Whether some route between hosts takes more than two cables between switches."""


def read_tables(path: Path, fabric: Inventory) -> Tables:
    """Return the tables in a file.

    Raises `InputError` with the first line that is malformed or contradicts the fabric.
    """
    next_hop, lane, owners = _read_matrices(PackedSource(path), fabric)

    names = fabric.wiring.names
    switch_count = len(next_hop)
    forwarding: dict[str, object] = {
        "switches": list(names[:switch_count]),
        "targets": list(names[switch_count:]),
        "next_hop": next_hop,
    }
    if lane.any():
        forwarding["lane"] = lane

    leaf_of_host = np.array([port.switch for port in fabric.host_ports().values()])

    # The masks are [switch, host]. A route without a loop has fewer hops than there are switches.
    arrives = _switch_after(next_hop, hops=switch_count) == leaf_of_host

    # A route from a leaf is a detour if it is longer than leaf, spine, leaf.
    arrives_in_two_hops = _switch_after(next_hop, hops=2) == leaf_of_host
    is_detour = arrives & ~arrives_in_two_hops
    leaves = np.unique(leaf_of_host)

    findings = [_unreachable(names, leaf_of_host, arrives), *_address_findings(fabric, owners)]
    return Tables(forwarding, findings, has_detours=bool(is_detour[leaves].any()))


def _read_matrices(
    file: Source, fabric: Inventory
) -> tuple[NDArray[np.int32], NDArray[np.int16], dict[int, LidOwner]]:
    """Return `next_hop`, `lane`, and the *owner* of each LID: the port that the tables name."""
    wiring = fabric.wiring
    adapters = [port.adapter for port in fabric.host_ports().values()]
    _require_lids(file, adapters)

    switch_by_guid, cable_at_port = _index_switches(fabric)
    switch_count = len(switch_by_guid)
    next_hop = np.full((switch_count, len(adapters)), NO_ENTRY, dtype=np.int32)
    lane = np.zeros(next_hop.shape, dtype=np.int16)
    header_lines: dict[int, int] = {}  # Of the tables read so far, by switch.
    owners: dict[int, LidOwner] = {}  # The parser adds to it as it reads.
    for table in parse_tables(file, owners):
        if table.guid not in switch_by_guid:
            message = f"the fabric has no switch with the GUID 0x{table.guid}"
            file.stop("import-reference", message, SAME_TIME, line=table.line)
        switch = switch_by_guid[table.guid]
        if switch in header_lines:
            message = f"`{wiring.names[switch]}` already has a table in line {header_lines[switch]}"
            file.stop("import-reference", message, "Keep one dump only.", line=table.line)
        header_lines[switch] = table.line

        for column, adapter in enumerate(adapters):
            port = table.port_by_lid.get(adapter.lid, NO_PORT)
            peer, lane_to_peer = cable_at_port.get((switch, port), (NO_ENTRY, 0))
            lane[switch, column] = lane_to_peer

            peer_is_target = peer == wiring.hosts[column]
            peer_is_switch = 0 <= peer < switch_count
            if peer_is_target:
                next_hop[switch, column] = switch
            elif peer_is_switch:
                next_hop[switch, column] = peer
            elif port != NO_PORT:
                # If the tables and the fabric dump disagree on LIDs, that is the more useful error.
                _check_lids(file, owners, adapters)
                message = (
                    f"`{wiring.names[switch]}` sends traffic for {quote(adapter.description)} to "
                    f"port {port}, which is cabled neither to it nor to another switch"
                )
                line = table.line_by_lid[adapter.lid]
                file.stop("import-reference", message, SAME_TIME, line=line)

    _check_lids(file, owners, adapters)
    missing = [wiring.names[switch] for switch in wiring.switches if switch not in header_lines]
    if missing:
        message = (
            f"the file ends without the tables of {len(missing)} of {switch_count} switches, "
            f"such as `{missing[0]}`"
        )
        file.stop("import-count", message, AGAIN, line=last_line(file))
    return next_hop, lane, owners


def _index_switches(
    fabric: Inventory,
) -> tuple[dict[str, int], dict[tuple[int, int], tuple[int, int]]]:
    """Return the switch numbers by GUID, and for each (switch, port) its (peer device, lane)."""
    switch_by_guid = {}
    cable_at_port = {}
    cables_so_far: Counter[tuple[int, int]] = Counter()

    # A cable has the device numbers `a` and `b`. Its link has the same two ends as the dump lists
    # them, `near` and `far`, each with a GUID (`device`) and a port.
    for cable, link in zip(fabric.wiring.cables, fabric.links, strict=True):
        lane = cables_so_far[cable.a, cable.b]
        cables_so_far[cable.a, cable.b] += 1
        for end, device, peer in ((link.near, cable.a, cable.b), (link.far, cable.b, cable.a)):
            if end.kind == "switch":
                switch_by_guid[end.device] = device
                cable_at_port[device, int(end.port)] = (peer, lane)
    return switch_by_guid, cable_at_port


def _require_lids(file: Source, adapters: list[End]) -> None:
    for adapter in adapters:
        if not adapter.lid:
            fix = f"Check that a subnet manager runs, or use `exclude`. {SAME_TIME}"
            file.stop("import-reference", f"the fabric dump gives {adapter} no LID", fix)


def _check_lids(file: Source, owners: Mapping[int, LidOwner], adapters: list[End]) -> None:
    """Refuse tables that give an adapter's LID to another port, or the adapter another LID."""
    lowest_lid_by_guid: dict[str, int] = {}
    for owned_lid in sorted(owners):
        lowest_lid_by_guid.setdefault(guid(owners[owned_lid].guid), owned_lid)

    for adapter in adapters:
        # An adapter called `lid7` comes from a fabric dump without GUIDs, and cannot be compared.
        if adapter.device.startswith("lid"):
            continue

        if adapter.lid in owners:
            lid_in_tables = adapter.lid
        elif adapter.device in lowest_lid_by_guid:
            lid_in_tables = lowest_lid_by_guid[adapter.device]
        else:
            continue

        owner = owners[lid_in_tables]
        if lid_in_tables != adapter.lid or not _has_guid(adapter, owner.guid):
            message = (
                f"LID {lid_in_tables} belongs to the port 0x{owner.guid} here, but in the fabric "
                f"dump {quote(adapter.description)} (0x{adapter.device}) has LID {adapter.lid}"
            )
            file.stop("import-reference", message, SAME_TIME, line=owner.line)


def _has_guid(adapter: End, port_guid: str) -> bool:
    """Return whether a GUID is the adapter's; the simulator ibsim may add the port number to it."""
    offset = int(port_guid, 16) - int(adapter.device, 16)
    return offset in (0, int(adapter.port))


def _address_findings(fabric: Inventory, owners: Mapping[int, LidOwner]) -> list[Finding]:
    """Return the hosts with several LIDs, and the ports that only the tables know."""
    lid_counts = Counter(guid(owner.guid) for owner in owners.values())
    several = [
        fabric.wiring.names[host]
        for host, port in fabric.host_ports().items()
        if lid_counts[port.adapter.device] > 1
    ]

    # The cables that the import has left out, such as excluded ones, are known to the dump too.
    all_links = list(fabric.links)
    for links in fabric.left_out.values():
        all_links += links
    ends = [end for link in all_links for end in (link.near, link.far)]
    known_guids = {end.device for end in ends}
    known_lids = {end.lid for end in ends}
    unknown = [
        f"0x{owner.guid} in line {owner.line}"
        for lid, owner in owners.items()
        if lid not in known_lids and guid(owner.guid) not in known_guids
    ]

    return [
        Finding("Ports with several LIDs (LMC above 0), of which the base LID is used", several),
        Finding("Ports in the tables that the fabric dump does not have", unknown),
    ]


def _switch_after(next_hop: NDArray[np.int32], hops: int) -> IntArray:
    """Return where each route [switch, host] is after `hops` hops, rounded up to a power of two.

    This is pointer jumping: each round doubles the number of hops. A route that has arrived stays
    at its last switch, and one that meets a missing entry stays at `NO_ENTRY`.
    """
    # As an index, `NO_ENTRY` (-1) selects the last row, so an extra row keeps such routes there.
    reached = np.vstack([next_hop, np.full_like(next_hop[0], NO_ENTRY)])
    rounds = (hops - 1).bit_length()  # log2(hops), rounded up.
    for _ in range(rounds):
        # The new reached[s, h] is reached[reached[s, h], h].
        reached = np.take_along_axis(reached, reached, axis=0)
    return reached[:-1]


def _unreachable(names: Sequence[str], leaf_of_host: IntArray, arrives: BoolArray) -> Finding:
    """Return the pairs of hosts without a route, given `arrives` [switch, target host]."""
    # The senders [switch, target] are the hosts on the switch, other than the target itself.
    switch_count = len(arrives)
    hosts_on_switch = np.bincount(leaf_of_host, minlength=switch_count)[:, None]
    has_target = np.arange(switch_count)[:, None] == leaf_of_host
    senders = np.where(has_target, hosts_on_switch - 1, hosts_on_switch)
    stranded = np.where(arrives, 0, senders)

    items = []
    for target in np.flatnonzero(stranded.any(axis=0)).tolist():
        worst_switch = int(stranded[:, target].argmax())
        items.append(f"to {names[switch_count + target]}, for example from {names[worst_switch]}")
    return Finding("Pairs of end ports without a route", items, count=int(stranded.sum()))
