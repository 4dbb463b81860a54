"""The `link` from the shared `cluster`: a ring all-reduce over all GPUs of the job."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from planner.models.base.quantities import DURATION, RATE
from planner.models.costs.collectives import ring_seconds
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    fastest_network,
    link_notes,
    quantity,
    working_pools,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.routes import (
    gpu_bandwidth,
    network_notes,
    required_route,
)
from planner.models.descriptions.transformer import Transformer


class _Hop(NamedTuple):
    """A kind of step from one GPU of the ring to the next."""

    rate: float
    latency: float
    times: int
    """How many steps of the ring are of this kind."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `link`: the size over the time of an all-reduce, and its start-up time."""
    expansion = Expansion()
    if cluster is None:
        return expansion
    gpus = cluster.gpus
    if gpus < 2:
        message = "gradient exchange needs at least two GPUs"
        raise ExpansionError("cluster", message, "Give the job more GPUs, or write `link`.")
    hops = _hops(expansion, cluster, working_pools(cluster))
    seconds_per_byte = 2 * ring_seconds(1.0, gpus, min(hop.rate for hop in hops))
    # A chunk travels round the ring twice, and pays the latency of each hop as it passes.
    mean_latency = sum(hop.latency * hop.times for hop in hops) / gpus
    start_up = 2 * ring_seconds(0.0, gpus, 1.0, mean_latency)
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
    """Return the hops of a ring that passes the pools in order, and their nodes in order."""
    hops = []
    for at, pool in enumerate(pools):
        domains = -(-pool.gpus // pool.gpus_per_domain)
        if inside := gpu_bandwidth(pool):
            hops.append(_Hop(inside, 0.0, pool.gpus - domains))
            expansion.notes += link_notes(pool)
        # NCCL runs parallel rings, so that all NICs of an NVLink domain are used.
        smallest_domain = pool.nodes % pool.nodes_per_domain or pool.nodes_per_domain
        if domains > 1:
            network = fastest_network(cluster, pool)
            crossings = domains if len(pools) == 1 else domains - 1
            rate = network.achieved * smallest_domain
            hops.append(_Hop(rate, network.nic.one_way_latency, crossings))
            expansion.notes += network_notes([network])
        if len(pools) > 1:
            route = required_route(cluster, pool, pools[(at + 1) % len(pools)])
            rate = min(route.trunk, *(end.achieved for end in route.ends))
            hops.append(_Hop(rate, route.latency, 1))
            expansion.notes += route.notes
    return hops
