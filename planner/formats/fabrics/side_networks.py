"""Detects management, storage and front-end networks among the switches of an imported fabric.

A cable list often includes these *side networks*. They would carry GPU traffic in the imported
instance, so the import suggests leaving them out.
"""

import re
from collections import defaultdict

from planner.formats.fabrics.inventory import Inventory

SIDE_NETWORK_RATIO = 2
"""A port is slow if its server's fastest port has at least this many times its rate."""
MANAGEMENT_NAME = re.compile(r"oob|mgmt|management|ipmi|bmc|front-?end|inband", re.IGNORECASE)
STORAGE_NAME = re.compile(r"storage|weka|gpfs|lustre|(?<![a-z])(stor|ceph|nfs)(?![a-z])", re.I)


def side_switches(fabric: Inventory) -> list[str]:
    """Return the names of the switches that seem to belong to a side network."""
    switches = [fabric.wiring.names[switch] for switch in fabric.wiring.switches]
    suspects = _switches_with_only_slow_ports(fabric) | _peers_of_management_ports(fabric)
    suspects.update(filter(MANAGEMENT_NAME.search, switches))

    # If every switch is named after storage, the storage network is the one to import.
    if not all(map(STORAGE_NAME.search, switches)):
        suspects.update(filter(STORAGE_NAME.search, switches))
    return [name for name in switches if name in suspects]


def _switches_with_only_slow_ports(fabric: Inventory) -> set[str]:
    """Return the switches that have several ports of multi-port servers, all of them slow."""
    host_ports = fabric.host_ports()
    is_slow_by_switch = defaultdict(list)
    for hosts in fabric.wiring.servers.values():
        if len(hosts) < 2:
            continue
        ports = [host_ports[host] for host in hosts]
        slow_rate = max(port.rate for port in ports) / SIDE_NETWORK_RATIO
        for port in ports:
            is_slow_by_switch[port.switch].append(port.rate <= slow_rate)

    return {
        fabric.wiring.names[switch]
        for switch, is_slow in is_slow_by_switch.items()
        if len(is_slow) > 1 and all(is_slow)
    }


def _peers_of_management_ports(fabric: Inventory) -> set[str]:
    """Return the devices that are cabled to the management port of a switch."""
    ends_with_peers = []
    for link in fabric.links:
        ends_with_peers += [(link.near, link.far), (link.far, link.near)]

    # `eth0` is a switch's management port, unless its data ports are called `eth0`, `eth1`, ...
    devices_with_eth1 = {end.device for end, _ in ends_with_peers if end.port == "eth1"}

    peers = set()
    for end, peer in ends_with_peers:
        is_lone_eth0 = end.port == "eth0" and end.device not in devices_with_eth1
        if end.kind == "switch" and (is_lone_eth0 or MANAGEMENT_NAME.match(end.port)):
            peers.add(peer.device)
    return peers
