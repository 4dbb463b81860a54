"""The servers of a fabric, and those that a training job may use.

A host is one NIC, also called a port of its server. Rail k connects the k-th port of every server.
An NVLink domain is a set of servers whose GPUs reach each other without their NICs.

`topology.servers` maps the name of a server to those of its ports, in rail order.
`topology.domains` maps the name of a domain to those of its servers. Both may be empty.
"""

from collections import Counter
from collections.abc import Mapping, Sized

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.readable import counted
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.naming import Naming
from planner.models.topologies.training_traffic import TrainingTraffic


def host_names(topology: LeafSpine | Graph) -> Naming:
    """Return the names of the hosts."""
    return Naming(topology.hosts, "host") if isinstance(topology, Graph) else topology.host_names()


def server_ports(topology: LeafSpine | Graph) -> dict[str, IntArray]:
    """Return the host numbers of each server, in rail order.

    Those of `topology.servers` come first. Every other host then forms a server by itself.

    If a fabric has `rails` but no `servers`, each run of `rails.count` hosts forms a server. Hosts
    such as `gpu01/0`, `gpu01/1` give it the name `gpu01`. If any run lacks such a name, servers of
    several ports are called `server0`, `server1` and so on.
    """
    hosts = host_names(topology)
    named = dict(topology.servers)
    if not named and isinstance(topology, LeafSpine) and topology.rails is not None:
        count = topology.rails.count
        groups = [tuple(hosts[first : first + count]) for first in range(0, len(hosts), count)]
        named = {ports[0].removesuffix("/0"): ports for ports in groups}
        if count > 1 and not all(ports[0].endswith("/0") for ports in groups):
            named = {f"server{number}": ports for number, ports in enumerate(groups)}

    listed = {port for ports in named.values() for port in ports}
    named |= {host: (host,) for host in hosts if host not in listed}
    return {name: np.array([hosts.find(port) for port in ports]) for name, ports in named.items()}


def domain_ports(topology: LeafSpine | Graph) -> list[IntArray]:
    """Return the hosts of each NVLink domain; a server outside `domains` is one by itself."""
    servers = server_ports(topology)

    # Each listed domain takes its servers out of `servers`, which leaves those outside any domain.
    joined = [[servers.pop(name) for name in names] for names in topology.domains.values() if names]
    return [*map(np.concatenate, joined), *servers.values()]


def host_domains(topology: LeafSpine | Graph) -> IntArray:
    """Return domain[host], numbered as in `domain_ports`."""
    domain = np.empty(len(host_names(topology)), dtype=np.int64)
    for number, ports in enumerate(domain_ports(topology)):
        domain[ports] = number
    return domain


def scale_up_rate(topology: LeafSpine | Graph) -> float:
    """Return the bytes per second of a GPU within its server; infinite if not given."""
    if topology.rails is not None and topology.rails.scale_up_rate:
        return topology.rails.scale_up_rate
    return topology.scale_up_rate or np.inf


def usual_ports(servers: Mapping[str, Sized]) -> int:
    """Return the number of ports per server that accounts for the most ports in all.

    With 4 servers of 8 ports and 10 of 1 port, this is 8. In a tie, the larger number wins.
    """
    server_count = Counter(map(len, servers.values()))  # By the number of ports.
    return max(server_count, key=lambda ports: (ports * server_count[ports], ports), default=0)


def job_servers(servers: Mapping[str, Sized], traffic: TrainingTraffic) -> tuple[str, ...]:
    """Return the servers that the job names, or else those with the usual number of ports.

    Despite its name, the job's field `hosts` lists servers and not NICs.
    The default leaves out storage and login nodes, unnamed ports and servers with a port down.
    """
    usual = usual_ports(servers)
    return traffic.hosts or tuple(name for name, ports in servers.items() if len(ports) == usual)


def job_ports(
    servers: Mapping[str, IntArray], traffic: TrainingTraffic
) -> tuple[tuple[str, ...], IntArray]:
    """Return the servers that a job may use, and the host at each [server, rail] among them.

    The job need not use them all, as `traffic.nodes` may be smaller than their number.
    """
    names = job_servers(servers, traffic)
    return names, np.array([servers[name] for name in names], dtype=np.int64)


def job_notes(servers: Mapping[str, Sized], traffic: TrainingTraffic) -> list[str]:
    """Return a note if servers are left out although the job does not give `hosts`."""
    used = set(job_servers(servers, traffic))
    others = [name for name in servers if name not in used]
    if traffic.hosts or not others:
        return []
    return [
        f"The job gives no `hosts`, so it may use the {counted(len(used), 'server')} with "
        f"{counted(usual_ports(servers), 'port')}. Left out: {Naming(others, '').describe()}."
    ]
