"""Guesses which servers of an imported fabric are GPU nodes, and groups them into pools.

A fabric dump shows only the names and ports of servers, and includes storage and login nodes. The
user can select the GPU nodes with the option `hosts`. Otherwise they are guessed, and the import
reports its guess. Nodes with the same number and rate of ports form one pool.

The dump is given as an `Inventory`. Its `selected` servers are the user's, and are empty without
the option. Its `unnamed` ones are single ports whose description names no server.
"""

import logging
import re
from collections import defaultdict
from collections.abc import Sequence
from fractions import Fraction
from statistics import median_low
from typing import NamedTuple

from planner.formats.fabrics.inventory import Inventory
from planner.formats.fabrics.tiers import Switches
from planner.formats.fabrics.units import rate_text
from planner.formats.options import Options
from planner.loading.words import quote, shorten
from planner.models.base.readable import counted
from planner.models.descriptions.hostlist import hostlist
from planner.models.topologies.fabrics.servers import usual_ports

MOST_POOLS = 16

SERVICE_NAME = re.compile(
    r"stor|login|master|frontend|admin|mgmt|ufm|weka|gpfs|lustre|beegfs|ceph|firewall"
    r"|(?<![a-z])(oss|mds|nfs|nsd|ddn|vast|head|gw|fw)(?![a-z])",
    re.IGNORECASE,
)
"""Names that suggest a storage, login or management node or a firewall, such as `oss-3`.

The short words must stand alone, so that `crossbar1` does not match `oss`.
"""

log = logging.getLogger(__name__)


class NodeGroup(NamedTuple):
    """Servers with the same network ports."""

    ports_per_server: int
    rate: Fraction
    """The bit/s of each server's slowest port."""
    servers: list[str]


def gpu_node_groups(fabric: Inventory, options: Options) -> list[NodeGroup]:
    """Return the selected or guessed GPU nodes in groups, by falling total number of ports."""
    gpu_nodes = fabric.selected or _guess_gpu_nodes(fabric)
    if not gpu_nodes:
        fix = "Use `ibnetdiscover --node-name-map`, or import with `workload=all_to_all`."
        raise options.refuse("hosts", "no port has the name of a server", fix)

    # `wiring.servers` has the numbers of each server's ports, which are the keys of `ports`.
    ports = fabric.host_ports()
    servers_by_kind = defaultdict(list)
    for server in gpu_nodes:
        rates = [ports[number].rate for number in fabric.wiring.servers[server]]
        servers_by_kind[len(rates), min(rates)].append(server)

    groups = [NodeGroup(count, rate, names) for (count, rate), names in servers_by_kind.items()]
    return sorted(groups, key=lambda group: -group.ports_per_server * len(group.servers))


def _guess_gpu_nodes(fabric: Inventory) -> list[str]:
    """Return the named servers that have over half of the usual ports, and no service's name."""
    servers = fabric.named_servers()
    # The usual port count is the one that accounts for the most ports: with 4 servers of 8 ports
    # and 10 servers of 1 port, it is 8.
    usual = usual_ports(servers)
    well_connected = [name for name, ports in servers.items() if len(ports) > usual / 2]
    without_services = [name for name in well_connected if not SERVICE_NAME.search(name)]

    # If most names look like services, they mislead: the GPU nodes are called `storm01`, say.
    if len(without_services) < len(well_connected) / 2:
        return well_connected
    return without_services


def refuse_ambiguous_ports(fabric: Inventory, options: Options) -> None:
    """Raise `InputError` if the named servers show that an unnamed port need not be a GPU node."""
    if not fabric.unnamed:
        return

    named = fabric.named_servers()
    with_several_ports = [name for name, ports in named.items() if len(ports) > 1]
    services = [name for name in named if SERVICE_NAME.search(name)]
    if with_several_ports:
        server = with_several_ports[0]
        evidence = f"{quote(server)} has {len(named[server])} ports"
    elif services:
        evidence = f"{quote(services[0])} is named like a server without GPUs"
    else:
        return

    message = (
        f"the GPU nodes are unknown: no server is named for {len(fabric.unnamed):,} of "
        f"{len(fabric.wiring.hosts):,} ports, and {evidence}"
    )
    fix = "Name the servers with `ibnetdiscover --node-name-map`, or select the ranks with `hosts`."
    raise options.refuse("hosts", message, fix)


def report_guess(fabric: Inventory, gpu_nodes: Sequence[str]) -> str:
    """Log which servers were guessed to be GPU nodes; return the same in full, as a comment."""
    accounted_for = {*gpu_nodes, *fabric.unnamed}
    other_servers = hostlist(name for name in fabric.wiring.servers if name not in accounted_for)

    count = counted(len(gpu_nodes), "server")
    gpu_servers = hostlist(gpu_nodes)

    def sentence(taken: str, others: str) -> str:
        not_taken = [others] if other_servers else []
        if fabric.unnamed:
            not_taken.append("the unnamed ports")

        text = f"took {count} as GPU nodes ({taken})"
        if not_taken:
            text += f", and not {' or '.join(not_taken)}"
        return f"{text}. The option `hosts` selects others."

    log.warning("warning: %s", sentence(shorten(gpu_servers), shorten(other_servers)))
    return f"The import {sentence(gpu_servers, other_servers)}"


def pool_fields(
    fabric: Inventory, options: Options, protocol: str
) -> tuple[list[dict[str, object]], str]:
    """Return the pools of a cluster description, and a comment if their servers were guessed.

    Beyond `MOST_POOLS` groups, a user's selection is refused, whereas a guess drops the smallest.
    """
    groups = gpu_node_groups(fabric, options)
    if fabric.selected and len(groups) > MOST_POOLS:
        message = f"the servers have {len(groups)} combinations of port count and rate"
        fix = f"Select servers with at most {MOST_POOLS} combinations."
        raise options.refuse("hosts", message, fix)
    groups = groups[:MOST_POOLS]

    pools: list[dict[str, object]] = []
    for index, (port_count, rate, servers) in enumerate(groups):
        name = "main" if index == 0 else f"ports{port_count}-{float(rate) / 1e9:.4g}G"
        in_rank_order = servers if fabric.selected else _by_pod_and_leaf(fabric, servers)
        nic = {
            "fabric": protocol,
            "protocol": protocol,
            "count": port_count,
            "bandwidth": rate_text(rate),
        }
        pools.append({"name": name, "hosts": hostlist(in_rank_order), "nics": [nic]})

    if fabric.selected:
        return pools, ""
    return pools, report_guess(fabric, [server for group in groups for server in group.servers])


def _by_pod_and_leaf(fabric: Inventory, servers: Sequence[str]) -> list[str]:
    """Sort servers so that those which are close in the network are adjacent."""
    leaves_of = fabric.server_switches()
    leaves = {leaf for server in servers for leaf in leaves_of[server]}
    switches_by_pod = Switches(fabric.wiring).by_pod(leaves)
    position = {switch: index for index, switch in enumerate(switches_by_pod)}

    # A server may be on several leaves. Their median is hardly moved by one misplugged cable.
    def median_position(server: str) -> int:
        return median_low(position[leaf] for leaf in leaves_of[server])

    return sorted(servers, key=median_position)
