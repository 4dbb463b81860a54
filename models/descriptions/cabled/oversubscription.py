"""The oversubscription of a fabric whose input lists where each server is cabled.

A `Cabled` has the switch of every server port, and the working uplink rate of every switch. For the
servers of a job, a switch's "share" is its uplink rate over the rate of the job's ports on it;
below 1, it is oversubscribed. The input calls each port a `host`. In a rail-optimised fabric, each
port of a server is on a different leaf, its rail.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from statistics import mode
from typing import NamedTuple

from planner.models.descriptions.nics import Nic


class Cable(NamedTuple):
    """The link of a port to its switch."""

    switch: str
    rate: float
    """Bytes per second; infinite if the fabric does not say."""


class NodeSwitch(NamedTuple):
    """The leaf or pod above a node."""

    name: str
    uplinks: float
    """Bytes per second of all its uplinks."""
    share: float
    """That rate over the rate of the NICs below the switch."""


@dataclass(frozen=True)
class Cabled:
    """The servers of a fabric and their switches."""

    ports: dict[str, tuple[str, ...]]
    """The ports of each server; a port that belongs to no listed server is a server itself."""
    cables: Mapping[str, list[Cable]]
    """The working cables by port."""
    uplinks: Mapping[str, float]
    """Bytes per second of the working links from each switch to other switches."""
    changes_rail: bool = False
    """Whether traffic between two rails crosses the spines."""

    def cables_of(self, server: str) -> list[Cable]:
        """Return the working cables of all ports of a server."""
        return [cable for port in self.ports.get(server, ()) for cable in self.cables.get(port, ())]

    def shares(self, nic_rates: Mapping[str, float]) -> dict[str, float]:
        """Return for each switch of a job its uplink rate over the rate of the job's ports on it.

        `nic_rates` has the bytes per second of one NIC for each server of the job. The result is
        empty for a job under one switch, or one per rail, which needs no uplinks.
        """
        offered: dict[str, float] = defaultdict(float)  # The rate of the job's ports by switch.
        rails = 0  # The most switches that one server is cabled to.
        for server, nic_rate in nic_rates.items():
            cables = self.cables_of(server)
            rails = max(rails, len({cable.switch for cable in cables}))
            for cable in cables:
                offered[cable.switch] += min(cable.rate, nic_rate)

        # A job needs no uplinks if all its servers are on the same leaves, one per rail. If traffic
        # between rails crosses the spines, that holds only for a job on a single switch.
        switches_without_uplinks = 1 if self.changes_rail else rails
        if len(offered) <= switches_without_uplinks:
            return {}
        return {switch: self.uplinks.get(switch, 0.0) / rate for switch, rate in offered.items()}

    def leaves(self, nics: Mapping[str, Nic]) -> dict[str, NodeSwitch]:
        """Return the leaf of each server of a job; empty if the job needs no uplinks.

        `nics` has the number of NICs of each server, and the bandwidth of one. The leaves of a
        server's rails are merged into one *leaf group*, which is as oversubscribed as the worst of
        them. It is returned as a single leaf, whose uplink rate is at most that of its NICs.
        """
        shares = self.shares({server: nic.bandwidth for server, nic in nics.items()})
        if not shares:
            return {}

        switches_of = {}
        for server in nics:
            switches = {cable.switch for cable in self.cables_of(server)}
            switches_of[server] = tuple(sorted(switches))

        leaves: dict[str, NodeSwitch] = {}
        for number, servers in enumerate(_servers_by_leaf_group(switches_of)):
            used_shares = [shares[switch] for server in servers for switch in switches_of[server]]
            share = min(used_shares, default=1.0)
            nic_rate = sum(nics[server].count * nics[server].bandwidth for server in servers)
            leaf = NodeSwitch(f"leaf{number}", uplinks=min(share, 1.0) * nic_rate, share=share)
            leaves |= dict.fromkeys(servers, leaf)
        return leaves


def _servers_by_leaf_group(switches_of: Mapping[str, tuple[str, ...]]) -> list[list[str]]:
    """Group the servers that share their leaves, given the switches that each is cabled to."""
    # A group is identified by its tuple of switches. Each switch is assigned to the most common
    # tuple that contains it, which is taken to be the intended cabling.
    group_of: dict[str, tuple[str, ...]] = {}
    for switches, _ in Counter(switches_of.values()).most_common():
        for switch in switches:
            group_of.setdefault(switch, switches)

    # A miscabled server joins the group that has most of its switches.
    members = defaultdict(list)
    for server, switches in switches_of.items():
        groups = [group_of[switch] for switch in switches]
        group = mode(groups) if groups else ()  # A server may have no working cable.
        members[group].append(server)
    return list(members.values())


def ports_by_server(
    servers: Mapping[str, tuple[str, ...]], hosts: Mapping[str, object]
) -> dict[str, tuple[str, ...]]:
    """Return the ports of each server; a host in none of the `servers` is a one-port server."""
    listed = {port for ports in servers.values() for port in ports}
    single_port_servers = {host: (host,) for host in hosts if host not in listed}
    return {**single_port_servers, **servers}
