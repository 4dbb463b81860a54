"""The neighbours that lldpd reports as `json` or `json0`, paired into cables."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from planner.formats.accounting import note, note_unused_keys
from planner.formats.fabrics.ethernet import ETHERNET_OPTIONS, data_at_one_rate, port_of
from planner.formats.fabrics.importer import PROBLEMS
from planner.formats.fabrics.links import Link
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import quote
from planner.models.descriptions.expansion import given_at
from planner.models.descriptions.hostlist import natural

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
_FIX = "Save the output of `lldpcli -f json0 show neighbors` on each switch as HOSTNAME.json."


class _Neighbour(NamedTuple):
    port: str
    """The local port."""
    peer: str
    peer_port: str
    """Empty if the peer sends no name for it."""


def signature(sample: Sample) -> Match:
    """Match lldpd's outermost key, in a file or in one of a folder."""
    return Match.of(
        sample.inside("[!.]*.json", "[!.]*").has(r'"lldp"\s*:[\s\[]*\{\s*("interface"|\})')
    )


def read(source: Path, options: Options) -> InstanceData:
    """Return a cluster description or an instance; raises `InputError` with the first error."""
    listed = sorted(source.glob("[!.]*")) if source.is_dir() else []
    paths = [path for path in listed if path.suffix == ".json"] or listed or [source]
    note_unused_keys((path.name for path in listed if path not in paths), "Files")
    note("Only the names of the files, neighbours and ports are used.", is_warning=False)
    seen: dict[str, list[_Neighbour]] = {}
    for path in paths:
        file, device = Source(path), _host(_AFFIX.sub("", path.stem))
        if device in seen:
            file.stop("import-reference", f"another file describes {quote(device)}", "Keep one.")
        seen[device] = _neighbours(file)
    spelling = {each.peer.lower(): each.peer for own in seen.values() for each in own}
    cables = list(_cables({spelling.get(name.lower(), name): own for name, own in seen.items()}))
    file.path, file.text = source.resolve(), ""  # What follows concerns the whole folder.
    for end, count in Counter(end for link in cables for end in (link.near, link.far)).items():
        if count > 1:
            fix = f"Give every device its own host name. {_FIX}"
            file.stop("import-reference", f"{end} has {count} cables", fix)
    return data_at_one_rate(file, cables, options)


def _host(name: str) -> str:
    return name if name.replace(".", "").isdecimal() else name.partition(".")[0]


def _entries(owner: Any, key: str) -> list[Any]:
    """Return the values of a key; `json0` always lists them, and `json` only several."""
    value = given_at(owner, key) or []
    return value if isinstance(value, list) else [value]


def _text(owner: Any, key: str, field: str = "value") -> str:
    value = next(iter(_entries(owner, key)), "")
    return str(value.get(field, "") if isinstance(value, dict) else value)


def _named(owner: Any, key: str) -> Iterator[tuple[str, Any]]:
    """Yield names and entries; `json0` has the name in the entry, and `json` as its key."""
    for entry in _entries(owner, key):
        is_keyed = isinstance(entry, dict) and entry.keys().isdisjoint(("name", "id"))
        yield from entry.items() if is_keyed else [(_text(entry, "name"), entry)]


def _neighbours(file: Source) -> list[_Neighbour]:
    """Return the neighbour on each port that has exactly one with a name, in the order of ports."""
    data = file.json(_FIX, None)
    if given_at(data, "lldp") is None:
        file.stop("import-syntax", "the key `lldp` is missing", _FIX)
    peers: dict[str, dict[str, str]] = {}
    for port, entry in (x for root in _entries(data, "lldp") for x in _named(root, "interface")):
        remote = next(iter(_entries(entry, "port")), None)
        name = _text(remote, "id")
        if _text(remote, "id", "type") == "mac" or name.isdecimal():
            name = "" if " " in _text(remote, "descr") else _text(remote, "descr")
        named = {_host(peer): name for peer, _ in _named(entry, "chassis") if peer}
        peers[port] = named | peers.get(port, {})
    unclear = [port for port in peers if len(peers[port]) != 1]
    note_unused_keys(unclear, f"{file.name}: ports with several neighbours or an unnamed one are")
    clear = sorted(peers.keys() - unclear, key=natural)
    return [_Neighbour(port, *peers[port].popitem()) for port in clear]


def _cables(seen: dict[str, list[_Neighbour]]) -> Iterator[Link]:
    """Yield each cable once. Its ends are paired by port name, or else (aliases) in port order."""
    local_ports = {(device, each.port) for device, own in seen.items() for each in own}
    for device, neighbours in seen.items():
        # Exact matches come first, so that no other cable takes their ends.
        neighbours.sort(key=lambda each: (each.peer, each.peer_port) not in local_ports)
        while neighbours:
            port, peer, peer_port = neighbours.pop(0)
            if back := [each for each in seen.get(peer, ()) if each.peer == device]:
                other = max(back, key=lambda each: each.port == peer_port or each.peer_port == port)
                seen[peer].remove(other)
                peer_port = other.port
            elif peer in seen:
                note(f"Only {quote(device)} lists its cable from {quote(port)} to {quote(peer)}.")
            yield Link(port_of(device, port), port_of(peer, peer_port, f"{device} {port}"), "", 0)
