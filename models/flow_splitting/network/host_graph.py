"""Maps flows onto a graph with hosts (NICs), in which no path may lead through a host.

The user's graph is said to have *nodes*, and the network that is routed *vertices*. A host with a
single cable may be folded into its switch, and the cable's rate then becomes its NIC rate. Any
other host becomes two vertices, of which one only sends and one only receives.

The traffic of a step is either listed flow by flow, or is an implicit all-to-all (`AllPairs`),
which lists only its ranks.
"""

from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.network.traffic import AllPairs, Step
from planner.models.topologies.fabrics.hosts import HostNetwork

FEW_PAIRS = 1_000
"""Flows up to which all-pairs traffic on a graph is listed, so that its plan has subflows."""


def map_to_host_graph(step: Step, hosts: HostNetwork, *, is_listed: bool) -> Step:
    """Return the step with the ends of its flows mapped to vertices of `hosts.network`.

    `is_listed` forces all-pairs traffic to be listed flow by flow.
    """
    # An implicit all-to-all has a single switch per rank, so each rank must send and receive at the
    # same vertex. `start` and `end` give these two vertices[node], which are equal for a host that
    # is folded into its switch.
    traffic = step.traffic
    if isinstance(traffic, AllPairs) and not is_listed and len(traffic) > FEW_PAIRS:
        node = hosts.node[traffic.host]
        if (hosts.start[node] == hosts.end[node]).all():
            return replace(step, traffic=replace(traffic, leaf=hosts.start[node]))

    # Each end of a flow is given as a host or, where the host is -1, as a node of the graph.
    flows = step.flows
    source_node = np.where(flows.source_host < 0, flows.source, hosts.node[flows.source_host])
    target_node = np.where(flows.target_host < 0, flows.target, hosts.node[flows.target_host])

    host_of_node = np.full(len(hosts.start), -1)
    host_of_node[hosts.node] = np.arange(len(hosts.node))
    flows = replace(
        flows,
        source=hosts.start[source_node],
        target=hosts.end[target_node],
        source_host=host_of_node[source_node],
        target_host=host_of_node[target_node],
    )
    return replace(step, traffic=flows)
