"""The neighbours that lldpd reports as `json` or `json0`, paired into cables."""

# The source is a folder with one JSON file per device, which is named after the device:
#
#     leaf1.json   lists the neighbour on its port swp1: the port swp7 of spine1
#     spine1.json  lists the neighbour on its port swp7: the port swp1 of leaf1
#
# These two entries are one cable. A neighbour without a file, such as a server, is imported too.
# An entry is a `Neighbour`: the local `port`, the `peer` device, and the `peer_port`. The last is
# the name that the peer sends, which may be empty, or an alias instead of its own `port`.

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from planner.formats.accounting import note, note_unused_keys
from planner.formats.fabrics.ethernet import ETHERNET_OPTIONS, data_at_one_rate, port_of
from planner.formats.fabrics.importer import PROBLEMS
from planner.formats.fabrics.links import Link
from planner.formats.flow_splitting.fabrics.lldp_json import (
    FIX,
    Neighbour,
    read_neighbours,
    short_host_name,
)
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import quote

FORMAT = Format(
    name="lldp",
    summary="A folder with the output of `lldpcli -f json show neighbors`, one file per device.",
    problems=PROBLEMS,
    suffixes=(".json",),
    read="planner.formats.flow_splitting.lldp:read",
    signature="planner.formats.flow_splitting.lldp:signature",
    options=ETHERNET_OPTIONS,
    required=("rate",),
)

_AFFIX = re.compile(r"^(lldp[a-z]*[-_.])?(neighbou?rs[-_.])?|([-_.](lldp[a-z]*|neighbou?rs))+$")
"""The words around the device's name in a file name such as `lldp-leaf1` or `leaf1_neighbors`."""


def signature(sample: Sample) -> Match:
    """Match lldpd's outermost key, in a file or in one of a folder."""
    # The pattern matches `"lldp": {"interface"`, `"lldp": [{"interface"` and `"lldp": {}`.
    return Match.of(
        sample.inside("[!.]*.json", "[!.]*").has(r'"lldp"\s*:[\s\[]*\{\s*("interface"|\})')
    )


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    paths = _device_files(source)
    note("Only the names of the files, neighbours and ports are used.", is_warning=False)

    neighbours_of: dict[str, list[Neighbour]] = {}
    for path in paths:
        file = Source(path)
        device = short_host_name(_AFFIX.sub("", path.stem))
        if device in neighbours_of:
            file.stop("import-reference", f"another file describes {quote(device)}", "Keep one.")
        neighbours_of[device] = read_neighbours(file)
    cables = list(_cables(_with_reported_names(neighbours_of)))

    # Errors from here on concern the whole folder. A `Source` reports errors under its `path`, so
    # the last one is reused with the folder's path, and without a text.
    file.path = source.resolve()
    file.text = ""
    cables_at_port = Counter(end for link in cables for end in (link.near, link.far))
    for end, count in cables_at_port.items():
        if count > 1:
            fix = f"Give every device its own host name. {FIX}"
            file.stop("import-reference", f"{end} has {count} cables", fix)
    return data_at_one_rate(file, cables, options)


def _device_files(source: Path) -> list[Path]:
    """Return a folder's `.json` files, or else all its visible files, or else the source itself."""
    visible = sorted(source.glob("[!.]*")) if source.is_dir() else []
    json_files = [path for path in visible if path.suffix == ".json"]
    paths = json_files or visible or [source]
    note_unused_keys((path.name for path in visible if path not in paths), "Files")
    return paths


def _with_reported_names(neighbours_of: dict[str, list[Neighbour]]) -> dict[str, list[Neighbour]]:
    """Spell each device as its neighbours do, since the name of its file may differ in case."""
    reported_name = {}
    for neighbours in neighbours_of.values():
        for neighbour in neighbours:
            reported_name[neighbour.peer.lower()] = neighbour.peer
    return {
        reported_name.get(device.lower(), device): neighbours
        for device, neighbours in neighbours_of.items()
    }


def _cables(neighbours_of: dict[str, list[Neighbour]]) -> Iterator[Link]:
    """Yield each cable once, and remove its entries at both ends from `neighbours_of`."""
    local_ports = {
        (device, neighbour.port)
        for device, neighbours in neighbours_of.items()
        for neighbour in neighbours
    }
    for device, neighbours in neighbours_of.items():
        # Entries that name an existing port of the peer come first, so that no other takes it.
        exact = [entry for entry in neighbours if (entry.peer, entry.peer_port) in local_ports]
        aliased = [
            entry for entry in neighbours if (entry.peer, entry.peer_port) not in local_ports
        ]
        neighbours[:] = exact + aliased

        while neighbours:
            entry = neighbours.pop(0)
            port, peer, peer_port = entry.port, entry.peer, entry.peer_port
            if peer in neighbours_of:
                reverse = _reverse_entry(device, entry, neighbours_of[peer])
                if reverse is None:
                    note(
                        f"Only {quote(device)} lists its cable from {quote(port)} to {quote(peer)}."
                    )
                else:
                    neighbours_of[peer].remove(reverse)
                    peer_port = reverse.port

            # If the peer's port has no name, it is called after the local port.
            far = port_of(peer, peer_port, f"{device} {port}")
            # The speed and line number are placeholders: the option `rate` applies to all cables.
            yield Link(port_of(device, port), far, speed="", line=0)


def _reverse_entry(
    device: str, entry: Neighbour, peer_entries: list[Neighbour]
) -> Neighbour | None:
    """Return the peer's entry for the cable that `entry` of `device` describes, if it has one."""
    candidates = [other for other in peer_entries if other.peer == device]
    for other in candidates:
        if other.port == entry.peer_port or other.peer_port == entry.port:
            return other

    # No name matches, as when both devices send aliases. Their cables are then paired in order.
    return candidates[0] if candidates else None
