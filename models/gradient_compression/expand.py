"""Derives the `link` from the shared `cluster`, as a ring all-reduce over all its GPUs.

The ring passes through the cluster's pools in order. It has three kinds of hop: within an NVLink
domain, between the domains of a pool, and between pools. The slowest hop sets the bandwidth, and
the latencies of all hops add up.
"""

import math
from collections.abc import Mapping
from typing import Any, NamedTuple

from planner.models.base.quantities import DURATION, RATE
from planner.models.costs.collectives import ring_seconds
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    link_notes,
    quantity,
    working_pools,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.node_network import fastest_network
from planner.models.descriptions.routes import (
    gpu_bandwidth,
    network_notes,
    required_route,
)
from planner.models.descriptions.transformer import Transformer


class _Hop(NamedTuple):
    """A kind of step from one GPU of the ring to the next."""

    rate: float
    """Bytes per second."""
    latency: float
    """Seconds."""
    steps: int
    """How many steps of the ring are of this kind."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `link`, with the algorithm bandwidth and the start-up time of an all-reduce."""
    expansion = Expansion()
    if cluster is None:
        return expansion
    gpus = cluster.gpus
    if gpus < 2:
        message = "gradient exchange needs at least two GPUs"
        raise ExpansionError("cluster", message, "Give the job more GPUs, or write `link`.")

    # An all-reduce is a reduce-scatter and an all-gather, so a chunk travels round the ring twice.
    hops = _hops(expansion, cluster, working_pools(cluster))
    slowest_rate = min(hop.rate for hop in hops)
    mean_latency = sum(hop.latency * hop.steps for hop in hops) / gpus
    seconds_per_byte = 2 * ring_seconds(size=1.0, members=gpus, rate=slowest_rate)
    start_up = 2 * ring_seconds(size=0.0, members=gpus, rate=1.0, latency=mean_latency)

    expansion.fields["link"] = {
        "bandwidth": quantity(1 / seconds_per_byte, RATE),
        "latency": quantity(start_up, DURATION),
    }
    expansion.notes.append(
        f"`link` is a ring all-reduce over {gpus:,} GPUs, without launch overhead. A compressor "
        "that needs an all-gather, such as top-k, takes longer."
    )
    expansion.sources["link"] = "cluster"
    expansion.uses.add("cluster")
    return expansion


def _hops(expansion: Expansion, cluster: Cluster, pools: tuple[Pool, ...]) -> list[_Hop]:
    """Return the hops of the ring, and add the assumptions about their rates to the notes."""
    hops = []
    for index, pool in enumerate(pools):
        domains = math.ceil(pool.gpus / pool.gpus_per_domain)
        if rate_within_domain := gpu_bandwidth(pool):
            hops.append(_Hop(rate_within_domain, latency=0.0, steps=pool.gpus - domains))
            expansion.notes += link_notes(pool)

        if domains > 1:
            # NCCL runs parallel rings that use the NICs of all nodes of a domain. So the domain
            # with the fewest nodes, which is the last one, limits the rate.
            network = fastest_network(cluster, pool)
            fewest_nodes = pool.nodes % pool.nodes_per_domain or pool.nodes_per_domain
            rate = network.achieved * fewest_nodes

            # From the last domain the ring returns to the first, unless it goes on to another pool.
            crossings = domains if len(pools) == 1 else domains - 1
            hops.append(_Hop(rate, network.nic.one_way_latency, steps=crossings))
            expansion.notes += network_notes([network])

        if len(pools) > 1:
            next_pool = pools[(index + 1) % len(pools)]
            route = required_route(cluster, pool, next_pool)
            rate = min(route.trunk, *(end.achieved for end in route.ends))
            hops.append(_Hop(rate, route.latency, steps=1))
            expansion.notes += route.notes
    return hops
