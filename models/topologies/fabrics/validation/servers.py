"""Errors in `servers`, `domains` and `host_rates`: unknown and repeated names."""

import itertools
from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import host_names, server_ports, usual_ports
from planner.models.topologies.naming import Naming, unknown_node

_REPORTED = 10
"""Errors per field; the servers of another fabric would give thousands, each with a suggestion."""


def check_servers(topology: LeafSpine | Graph) -> Iterator[Issue]:
    """Yield the first errors of `servers`, `domains` and `host_rates`."""
    if topology.servers:
        yield from itertools.islice(_check_ports(topology, host_names(topology)), _REPORTED)
    elif isinstance(topology, Graph) and topology.rails:
        message, fix = "the rails of a graph need `servers`", "List the ports of each server."
        yield Issue(code="missing-key", loc=("topology", "rails"), message=message, fix=fix)
    if topology.domains:
        yield from itertools.islice(_check_domains(topology), _REPORTED)
    if isinstance(topology, LeafSpine) and topology.host_rates:
        yield from itertools.islice(_check_rates(topology), _REPORTED)


def _check_ports(topology: LeafSpine | Graph, hosts: Naming) -> Iterator[Issue]:
    """Check that each server has ports, which are hosts and belong to no other server."""
    rails = topology.rails
    usual = usual_ports(topology.servers)
    owner: dict[str, str] = {}
    for server, ports in topology.servers.items():
        loc = ("topology", "servers", server)
        if not ports:
            message, fix = f"the server `{server}` has no ports", "List its hosts, or remove it."
            yield Issue(code="missing-key", loc=loc, message=message, fix=fix)
        elif hosts.find(server) is not None and server not in ports:
            message = f"`{server}` names both a server and a host that is not one of its ports"
            yield Issue(code="name-repeated", loc=loc, message=message, fix="Rename one of them.")

        # A server with more ports than rails is an error only if the usual server has too many as
        # well. Otherwise it is an exception, which a job leaves out by default.
        if rails is not None and min(len(ports), usual) > rails.count:
            message = f"`{server}` has {len(ports)} ports, but `rails.count` is {rails.count}"
            fix = "Raise `rails.count`, or leave storage ports out of the server."
            yield Issue(code="out-of-range", loc=loc, message=message, fix=fix)

        for at, port in enumerate(ports):
            if hosts.find(port) is None:
                yield unknown_node((*loc, at), port, "host", hosts)
            elif port in owner:
                message = f"`{port}` is already a port of `{owner[port]}`"
                fix = "List each port once."
                yield Issue(code="name-repeated", loc=(*loc, at), message=message, fix=fix)
            owner[port] = server


def _check_domains(topology: LeafSpine | Graph) -> Iterator[Issue]:
    """Check that the domains list known servers, each of them once."""
    loc = ("topology", "domains")
    servers = Naming(list(server_ports(topology)), "server")
    listed = Naming(list(itertools.chain(*topology.domains.values())), "server")

    for name in listed:
        if servers.find(name) is None:
            yield unknown_node(loc, name, "server", servers)
    for name in listed.repeated():
        message, fix = f"`{name}` is listed twice", "List each server in one domain."
        yield Issue(code="name-repeated", loc=loc, message=message, fix=fix)


def _check_rates(fabric: LeafSpine) -> Iterator[Issue]:
    """Check that `host_rates` has its default, and names only hosts."""
    loc = ("topology", "host_rates")
    hosts = fabric.host_names()
    if fabric.nic_rate is None:
        message = "`host_rates` lists the exceptions to `nic_rate`, which is missing"
        fix = "Give the rate of the other hosts, for example `nic_rate: 400 Gbit/s`."
        yield Issue(code="missing-key", loc=loc, message=message, fix=fix)
    for host in fabric.host_rates:
        if hosts.find(host) is None:
            yield unknown_node((*loc, host), host, "host", hosts)
