"""Derives the gossip `topology` from a `cluster`, and `message_size` from `model` and `job`.

A cluster consists of pools of identical nodes. With several pools, each pool is one gossip worker.
With a single pool, each node is a worker. A message holds all parameters of the model.

An `Expansion` collects the derived `fields`, and `notes` for the user. Its `sources` say which
input the user must edit to change each derived field, and `uses` which inputs had an effect.
"""

import itertools
from collections.abc import Mapping
from typing import Any

from planner.models.base.quantities import DURATION, RATE, SIZE
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    nic_rate_path,
    quantity,
    working_pools,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.node_network import fastest_network
from planner.models.descriptions.routes import network_notes, route_between
from planner.models.descriptions.transformer import Transformer


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return the derived fields, with their sources and notes on the assumptions made.

    `given` is the input as the user wrote it, which may contain parts of the topology.
    """
    expansion = Expansion()
    if model is not None:
        size = model.parameters * (job or Job()).parameter_bytes
        expansion.fields["message_size"] = quantity(size, SIZE)
        expansion.sources["message_size"] = "model"
        expansion.uses |= {"model", "job.parameter_bytes"}

    if cluster is not None:
        pools = working_pools(cluster)
        if len(pools) > 1:
            topology = _between_pools(expansion, cluster, pools)
        else:
            topology = _between_nodes(expansion, cluster, pools[0], given)

        # A topology cannot have both `edges` and an `edge_table`, so the user's table wins.
        if given_at(given, "topology.edge_table") is not None:
            topology.pop("edges", None)
        expansion.fields["topology"] = topology
        expansion.sources["topology"] = "cluster"
        expansion.uses.add("cluster")

    return expansion


def _between_pools(
    expansion: Expansion, cluster: Cluster, pools: tuple[Pool, ...]
) -> dict[str, Any]:
    """Return a graph with one worker per pool, and an edge wherever two pools have a route."""
    edges = []
    for one, other in itertools.combinations(pools, 2):
        if route := route_between(cluster, one, other):
            bandwidth = quantity(route.bandwidth, RATE)
            latency = quantity(route.latency, DURATION)
            edges.append(
                {"a": one.name, "b": other.name, "bandwidth": bandwidth, "latency": latency}
            )
            expansion.notes += route.notes

    if not edges:
        message = "no two pools share a working fabric"
        fix = "Give the pools NICs on one fabric: `nics: [{fabric: wan, profile: TCP-10}]`."
        raise ExpansionError("cluster.pools", message, fix)

    if any(pool.nodes > 1 for pool in pools):
        expansion.notes.append(
            "Each pool is one worker, whose nodes send equal shares of a message at the same time."
        )

    source = "cluster.links" if cluster.links else "cluster.pools"
    expansion.sources["topology.edges"] = source
    for index, attribute in itertools.product(range(len(edges)), ("bandwidth", "latency")):
        expansion.sources[f"topology.edges[{index}].{attribute}"] = source
    return {"kind": "graph", "nodes": [pool.name for pool in pools], "edges": edges}


def _between_nodes(
    expansion: Expansion, cluster: Cluster, pool: Pool, given: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a graph with one worker per node of a pool; complete unless the user lists edges."""
    if pool.nodes < 2:
        message = "gossip needs two workers, and the job has one node"
        raise ExpansionError("cluster", message, "Give it more nodes, or several pools.")

    network = fastest_network(cluster, pool)
    expansion.notes += network_notes([network])
    # `achieved` is the bytes per second that large transfers of one node reach.
    link_defaults = {
        "bandwidth": quantity(network.achieved, RATE),
        "latency": quantity(network.nic.one_way_latency, DURATION),
    }
    expansion.sources["topology.bandwidth"] = nic_rate_path(cluster, network.nic)
    nvlink_spans_nodes = pool.gpus_per_domain > pool.gpus_per_node
    if nvlink_spans_nodes:
        expansion.notes.append("NVLink between nodes is not modelled: exchanges use the NICs.")

    # The user gives the edges, so only the nodes and the defaults of the links are derived.
    if given_at(given, "topology.kind") == "graph" or given_at(given, "topology.edges"):
        return {"kind": "graph", "nodes": list(pool.host_names), **link_defaults}

    expansion.notes.append(
        f"Each node of `{pool.name}` is a worker; `node0` is `{pool.host_names[0]}`."
    )
    expansion.sources["topology.edges"] = nic_rate_path(cluster, network.nic)
    return {"kind": "family", "family": "complete", "size": [pool.nodes], **link_defaults}
