"""Derives unique names for servers and switches from the descriptions in a fabric dump.

An adapter's description usually begins with its server's name, as in `gpu01 mlx5_0`. A port whose
description names no server becomes a one-port server of its own, called `port-GUID`. A switch is
named after its description, with part of its GUID if several switches have the same.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable

from planner.formats.fabrics.inventory import clean_name
from planner.formats.fabrics.links import End
from planner.models.descriptions.hostlist import natural

MOST_PORTS = 32
"""Adapters with the same one-word description that can still belong to one server."""

_FACTORY_TEXT = re.compile(
    r"$|MT\d{4,5}\s|localhost\b|\(none\)|.*Mellanox Technologies"
    r"|(Mellanox|NVIDIA|QLogic|Intel|Voltaire|ConnectX\S*|BlueField\S*|HCA-\d+|mlx\d_\d+)(\s|$)"
)
"""A description that names no server: it is empty, a placeholder, or a vendor or a model."""
_MANAGED_SWITCH = re.compile(r"MF\d+;(?P<name>[^:]+):[^/]*(?P<slot>.*?)(?:/U1)?")
"""`MF0;NAME:MODEL/U1`, or in a chassis `MF0;NAME:MODEL/SLOT/U1`."""
_SHORT_GUID_DIGITS = 6


def group_by_server(adapters: Iterable[End]) -> tuple[dict[str, list[End]], set[str]]:
    """Return the ports of each server in order, and the servers that are just an unnamed port."""
    ports_by_name: defaultdict[str, list[End]] = defaultdict(list)
    for end in adapters:
        ports_by_name[_server_name(end.description)].append(end)
    unnamed_ports = ports_by_name.pop("", [])

    servers = {}
    for name in sorted(ports_by_name, key=_name_order):
        ports = ports_by_name[name]
        if _are_on_several_machines(ports):
            unnamed_ports += ports
        else:
            ports.sort(key=lambda end: (natural(end.description), end.port, end.device))
            servers[name] = ports

    ports_per_device = Counter(end.device for end in unnamed_ports)
    unnamed_servers = {}
    for end in sorted(unnamed_ports):
        name = f"port-{end.device}"
        if ports_per_device[end.device] > 1:
            name += f"-{clean_name(end.port)}"
        unnamed_servers[name] = [end]
    return servers | unnamed_servers, set(unnamed_servers)


def _server_name(description: str) -> str:
    """Return the server's name in an adapter's description; it is empty if there is none."""
    if _FACTORY_TEXT.match(description):
        return ""
    return clean_name(description.split()[0])


def _are_on_several_machines(ports: Iterable[End]) -> bool:
    """Return whether ports with one server name belong to machines that share a default name."""
    repeats = Counter((end.description, end.port) for end in ports)
    for (description, _), count in repeats.items():
        # A machine has only one `ubuntu mlx5_0`, but may describe all its adapters as `ubuntu`.
        names_the_adapter = " " in description
        most_per_machine = 1 if names_the_adapter else MOST_PORTS
        if count > most_per_machine:
            return True
    return False


def name_switches(ends: Iterable[End], taken: Collection[str] = ()) -> dict[str, str]:
    """Return a unique name for each switch among `ends`, by device and in the order of the names.

    `taken` holds the names that other devices already have.
    """
    descriptions = {end.device: end.description for end in ends if end.kind == "switch"}
    plain_names = {device: _switch_name(text) for device, text in descriptions.items()}

    # A repeated name gets the end of the GUID, and if it is still repeated, the whole GUID.
    names = dict(plain_names)
    for device in _with_repeated_names(names, taken):
        names[device] = f"{plain_names[device]}-{device[-_SHORT_GUID_DIGITS:]}"
    for device in _with_repeated_names(names, taken):
        names[device] = f"{plain_names[device]}-{device}"

    in_order = sorted(names, key=lambda device: _name_order(names[device]))
    return {device: names[device] for device in in_order}


def _switch_name(description: str) -> str:
    managed = _MANAGED_SWITCH.fullmatch(description)
    text = managed["name"] + managed["slot"] if managed else description
    return clean_name(re.sub(r"Mellanox Technologies|GUID=\S+", "", text)) or "switch"


def _with_repeated_names(names: dict[str, str], taken: Collection[str]) -> list[str]:
    """Return the devices whose name is also another device's."""
    uses = Counter([*names.values(), *taken])
    return [device for device, name in names.items() if uses[name] > 1]


def _name_order(name: str) -> tuple[list[str | int], str]:
    """Return a sort key that puts `gpu2` before `gpu10`, and leaves no ties."""
    return natural(name), name
