"""Reads the option `addresses`: a host and its IP address on each line, in either order."""

import functools
import itertools
import re
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_interface, ip_network
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.options import Options
from planner.formats.source import Source
from planner.loading.words import choices, in_lines
from planner.models.topologies.naming import Naming

Address = IPv4Address | IPv6Address
Prefix = IPv4Network | IPv6Network


@functools.lru_cache
def parse_address(text: str) -> Address | None:
    """Return the unicast address in `10.0.0.1` or `10.0.0.1/24`; `10.0.0.0/24` is a subnet."""
    with suppress(ValueError):
        interface = ip_interface(text)
        ip, subnet = interface.ip, interface.network
        is_subnet = subnet.num_addresses > 2 and ip == subnet.network_address
        return None if is_subnet or ip.is_loopback or ip.is_unspecified or ip.is_multicast else ip
    return None


def read_addresses(options: Options, hosts: Naming, needed: Iterable[int]) -> dict[int, Address]:
    """Return address[host]; raises `InputError` unless each needed host has one of its own."""
    return _read(options, hosts, needed)[0]


def read_prefixes(
    options: Options, hosts: Naming, needed: list[int]
) -> tuple[dict[int, Prefix], list[str]]:
    """Return prefix[host], and the hosts that get a host route because their subnet is shared."""
    addresses, written = _read(options, hosts, needed)
    widest_last = sorted(map(ip_interface, written), key=lambda each: each.network.num_addresses)
    subnets = {x.ip: ip_network((x.ip, x.network.prefixlen), strict=False) for x in widest_last}
    # If a subnet holds another address, it holds an adjacent one in sorted order.
    pairs = list(itertools.pairwise(sorted(addresses.values(), key=lambda ip: (ip.version, ip))))
    shared = {low for low, high in pairs if high in subnets[low]}
    shared |= {high for low, high in pairs if low in subnets[high]}
    subnets |= {ip: ip_network(ip) for ip in shared}
    prefixes = {host: subnets[addresses[host]] for host in needed}
    return prefixes, [hosts[host] for host in prefixes if addresses[host] in shared]


def _read(
    options: Options, hosts: Naming, needed: Iterable[int]
) -> tuple[dict[int, Address], list[str]]:
    """Return address[host], and the addresses as written, with any prefix lengths."""
    written: list[str] = []
    source = Source(Path(options.text("addresses", "")))
    found, owner, unused = dict[int, Address](), dict[Address, int](), list[int]()
    for line, words in source.lines():
        cells = re.findall(r'[^,;"\s]+', " ".join(words))
        # A name with spaces is all that stands beside the address.
        name = " ".join(cell for cell in cells if not parse_address(cell))
        if " " in name and hosts.find(name) is not None:
            cells = [name, *filter(parse_address, cells)]
        named = [host for host in map(hosts.find, cells) if host is not None]
        pairs = [(host, ip) for ip in map(parse_address, cells) if ip for host in named]
        written += filter(parse_address, cells)
        unused += [] if len(cells) == 2 and pairs else [line]
        for server, _, port in (cell.rpartition("/") for cell in cells if not named):
            if port.isdigit() and hosts.find(f"{server}/0") is not None:
                message = f"`{server}` has no port {port}, so its other ports may have moved too"
                fix = "Working ports are numbered from 0 without a gap; renumber their addresses."
                source.add_error("import-reference", message, fix, line=line)
        for host, ip in pairs:
            if found.setdefault(host, ip) != ip or owner.setdefault(ip, host) != host:
                other = owner.get(ip, host)
                message = f"`{hosts[host]}` is given {ip}, but `{hosts[other]}` has {found[other]}"
                fix = "Give each host one address of its own: that of its NIC on this fabric."
                source.add_error("import-syntax", message, fix, line=line)
    if missing := [hosts[host] for host in sorted(set(needed) - found.keys())]:
        fix = f"Write a line such as `{missing[0]},10.0.0.1` for each."
        raise options.refuse("addresses", f"no IP address for {choices(missing, 50)}", fix)
    source.stop_if_faulty()
    if unused:
        note(f"{source.name}: all but hosts and their addresses is skipped in {in_lines(unused)}.")
    return found, written
