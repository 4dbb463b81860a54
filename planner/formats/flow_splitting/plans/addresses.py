"""Reads the option `addresses`: a file with a host and its IP address on each line.

    gpu01/0,10.0.0.1/31
    10.0.0.3 gpu01/1

A host is one NIC; `gpu01/1` is port 1 of the server `gpu01`, and `gpu01/eth0` its port of that name
in `topology.interfaces`. The two cells may come in either order, and other cells are skipped. The
prefix length is optional, and only routes need it.

Hosts are numbered. A `Naming` is the sequence of their names, and its `find` returns the number of
a name, or `None`.
"""

import functools
import itertools
import re
from collections.abc import Container, Iterable
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_interface, ip_network
from pathlib import Path
from typing import NamedTuple

from planner.formats.accounting import note
from planner.formats.options import Options
from planner.formats.source import Source
from planner.loading.data_files.cells import from_text_cell
from planner.loading.words import choices, in_lines
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.naming import Naming

Address = IPv4Address | IPv6Address
Prefix = IPv4Network | IPv6Network


class _Entry(NamedTuple):
    ip: Address
    subnet: Prefix | None
    """`None` if the file gives no prefix length."""


@functools.lru_cache
def parse_address(text: str) -> Address | None:
    """Return the unicast address in `10.0.0.1` or `10.0.0.1/24`; `10.0.0.0/24` is a subnet."""
    try:
        interface = ip_interface(text)
    except ValueError:
        return None

    # Both addresses of a point-to-point subnet (/31) belong to hosts.
    ip, subnet = interface.ip, interface.network
    is_subnet = subnet.num_addresses > 2 and ip == subnet.network_address
    if is_subnet or ip.is_loopback or ip.is_unspecified or ip.is_multicast:
        return None
    return ip


def addressed_names(options: Options, ports: Naming, nics: Naming) -> Naming:
    """Return `ports` if the file gives addresses to single ports, and otherwise `nics`.

    A NIC may have a port in each of several planes (copies of the fabric). With 8 NICs on 2 planes,
    the hosts are the 16 ports. The file then has 16 addresses, or 8 that hosts h and h + 8 share.
    """
    ports_have_own_names = ports[:1] != nics[:1]
    if not ports_have_own_names:
        return nics

    file = Source(Path(options.text("addresses", "")))
    cells = (cell for _, words in file.lines() for cell in _cells(words))
    names_a_port = any(ports.find(cell) is not None for cell in cells)
    return ports if names_a_port else nics


def read_addresses(
    options: Options, topology: LeafSpine | Graph, hosts: Naming, needed: Iterable[int]
) -> dict[int, Address]:
    """Return address[host]; raises `InputError` unless each needed host has one of its own."""
    entries = _read_entries(options, topology, hosts, needed, example="10.0.0.1")
    return {host: entry.ip for host, entry in entries.items()}


def read_prefixes(
    options: Options, topology: LeafSpine | Graph, hosts: Naming, needed: list[int]
) -> tuple[dict[int, Prefix], list[str]]:
    """Return, for each needed host, a routing prefix that covers no other host; and warnings.

    The prefix is the host's subnet. If that is unknown or shared, it is a host route (the single
    address), which gets a warning because the host's leaf may not advertise it.
    """
    entries = _read_entries(options, topology, hosts, needed, example="10.0.0.1/31")
    prefix_of_ip = {entry.ip: entry.subnet or ip_network(entry.ip) for entry in entries.values()}
    shared = _in_shared_subnets(prefix_of_ip)
    for ip in shared:
        prefix_of_ip[ip] = ip_network(ip)
    prefixes = {host: prefix_of_ip[entries[host].ip] for host in needed}

    sharing = [hosts[host] for host in prefixes if entries[host].ip in shared]
    without_length = [hosts[host] for host in prefixes if not entries[host].subnet]
    names_by_reason = {"share a subnet": sharing, "are not given as IP/LENGTH": without_length}
    risk = "stay on ECMP unless their leaves advertise host routes (/32 or /128)"
    warnings = []
    for reason, names in names_by_reason.items():
        if names:
            warnings.append(f"NICs that {reason} {risk}: {choices(names)}.")
    return prefixes, warnings


def _in_shared_subnets(subnets: dict[Address, Prefix]) -> set[Address]:
    """Return the addresses whose subnet also holds another of the addresses."""
    # A subnet is a range, so if it holds another address, it holds an adjacent one in sorted order.
    shared = set()
    for low, high in itertools.pairwise(sorted(subnets, key=lambda ip: (ip.version, ip))):
        if high in subnets[low]:
            shared.add(low)
        if low in subnets[high]:
            shared.add(high)
    return shared


class _Assignment:
    """Hosts and addresses, which must match one to one."""

    def __init__(self, hosts: Naming) -> None:
        self.ip_of_host: dict[int, Address] = {}
        self._host_of_ip: dict[Address, int] = {}
        self._names = hosts

    def add(self, host: int, ip: Address) -> str | None:
        """Record a host's first address; return a message if host or address is already taken."""
        if host not in self.ip_of_host:
            self.ip_of_host[host] = ip
        owner = self._host_of_ip.get(ip, host)
        if owner != host or self.ip_of_host[host] != ip:
            earlier = f"`{self._names[owner]}` has {self.ip_of_host[owner]}"
            return f"`{self._names[host]}` is given {ip}, but {earlier}"

        self._host_of_ip[ip] = host
        return None


def _read_entries(
    options: Options,
    topology: LeafSpine | Graph,
    hosts: Naming,
    needed: Iterable[int],
    example: str,
) -> dict[int, _Entry]:
    """Return the entry of each host in the file; an error suggests the address `example`."""
    file = Source(Path(options.text("addresses", "")))
    assignment = _Assignment(hosts)
    cells_with_length: list[str] = []
    partly_skipped_lines = []
    for line, cells in _rows(file, topology, hosts):
        line_hosts = [host for host in map(hosts.find, cells) if host is not None]
        line_ips = [ip for ip in map(parse_address, cells) if ip]
        cells_with_length += [cell for cell in cells if "/" in cell and parse_address(cell)]

        is_fully_read = len(cells) == 2 and line_hosts and line_ips
        if not is_fully_read:
            partly_skipped_lines.append(line)
        if not line_hosts:
            _check_for_missing_ports(file, line, cells, hosts)

        for ip, host in itertools.product(line_ips, line_hosts):
            if conflict := assignment.add(host, ip):
                fix = "Give each host one address of its own: that of its NIC on this fabric."
                file.add_error("import-syntax", conflict, fix, line=line)

    ip_of_host = assignment.ip_of_host
    if missing := [hosts[host] for host in sorted(set(needed) - ip_of_host.keys())]:
        fix = f"Write a line such as `{missing[0]},{example}` for each."
        raise options.refuse("addresses", f"no IP address for {choices(missing, 50)}", fix)
    file.stop_if_faulty()  # Raises the errors that were added above.
    if partly_skipped_lines:
        lines = in_lines(partly_skipped_lines)
        note(f"{file.name}: all but hosts and their addresses is skipped in {lines}.")

    subnets = _widest_subnets(cells_with_length)
    return {host: _Entry(ip, subnets.get(ip)) for host, ip in ip_of_host.items()}


def _rows(file: Source, topology: LeafSpine | Graph, hosts: Naming) -> list[tuple[int, list[str]]]:
    """Return the number and the cells of each line, with the hosts under their own names."""
    rows = [(line, _with_name_joined(_cells(words), hosts)) for line, words in file.lines()]
    host_of = _hosts_by_interface(topology)
    rows = [(line, _with_interface_joined(cells, host_of)) for line, cells in rows]

    # If a sheet numbers its ports from 1, `gpu01/1` has two meanings. The other lines decide.
    named = {cell for _, cells in rows for cell in cells if cell in host_of}
    if all(hosts.find(name) is not None for name in named):
        return rows
    return [(line, [host_of.get(cell, cell) for cell in cells]) for line, cells in rows]


def _hosts_by_interface(topology: LeafSpine | Graph) -> dict[str, str]:
    """Return the host behind each name `SERVER/INTERFACE` that the topology gives."""
    if isinstance(topology, Graph) or not topology.hosts:
        return {}

    leaf_of = {host: leaf for leaf, its_hosts in topology.hosts.items() for host in its_hosts}
    host_of = {}
    for device, interfaces_by_leaf in topology.interfaces.items():
        ports = topology.servers.get(device, (device,))
        for leaf, interfaces in interfaces_by_leaf.items():
            on_leaf = [host for host in ports if leaf_of.get(host) == leaf]
            for interface, host in zip(interfaces, on_leaf, strict=False):
                host_of[f"{device}/{interface}"] = host
    return host_of


def _with_interface_joined(cells: list[str], names: Container[str]) -> list[str]:
    """Join the cells that are not addresses, if they are a server and one of its interfaces."""
    server, *words = [cell for cell in cells if not parse_address(cell)] or [""]
    interface = "".join(words)  # The import drops the blanks of a name such as `Port 1`.
    for name in (f"{server}/{interface}", server + interface):
        if name in names:
            return [name, *filter(parse_address, cells)]
    return cells


def _cells(words: Iterable[str]) -> list[str]:
    """Split a line at blanks, commas and semicolons, and drop quotation marks and escapes."""
    return [from_text_cell(cell) for cell in re.findall(r'[^,;"\s]+', " ".join(words))]


def _with_name_joined(cells: list[str], hosts: Naming) -> list[str]:
    """Join the cells that are not addresses, if together they are a host's name with spaces."""
    name = " ".join(cell for cell in cells if not parse_address(cell))
    if " " in name and hosts.find(name) is not None:
        return [name, *filter(parse_address, cells)]
    return cells


def _check_for_missing_ports(file: Source, line: int, cells: list[str], hosts: Naming) -> None:
    """Add an error if a line names an unknown port of a known server, such as `gpu01/8`.

    The fabric numbers only working ports. If the file has more, its numbers may be shifted against
    the fabric's, and the addresses would go to the wrong ports.
    """
    for cell in cells:
        server, _, port = cell.rpartition("/")
        if port.isdigit() and hosts.find(f"{server}/0") is not None:
            message = f"`{server}` has no port {port}, so its other ports may have moved too"
            fix = "Working ports are numbered from 0 without a gap; renumber their addresses."
            file.add_error("import-reference", message, fix, line=line)


def _widest_subnets(cells: list[str]) -> dict[Address, Prefix]:
    """Return, for each address in cells such as `10.0.0.1/24`, the widest subnet given for it."""
    subnets: dict[Address, Prefix] = {}
    for interface in map(ip_interface, cells):
        ip, length = interface.ip, interface.network.prefixlen
        if ip not in subnets or length < subnets[ip].prefixlen:
            subnets[ip] = ip_network((ip, length), strict=False)
    return subnets
