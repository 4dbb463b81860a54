"""Derives the fields of wide-area training from the shared `cluster`, `model` and `job`.

Each pool (group of identical nodes) of the cluster is one site. The field `model` gets the sizes
and a step time, which is estimated unless the job gives one. The field `link` comes from the routes
between the pools. It has either one `bandwidth` for a number of `participants`, or a list `between`
with the bandwidth of each pair of sites.

This runs before validation: `given` is the user's raw input, and its values override derived ones.
"""

import itertools
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import Any

from planner.models.base.quantities import DURATION, RATE
from planner.models.costs.collectives import ring_seconds
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    gpu_value,
    job_value,
    quantity,
    working_pools,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.node_network import Network, fastest_network
from planner.models.descriptions.routes import Route, route_between
from planner.models.descriptions.transformer import Transformer
from planner.models.wan_training.instance import USUAL_LATENCY
from planner.models.wan_training.site_step import RECIPE_FIELDS, site_step_seconds


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `model` with the time of a step, and the `link` between the pools."""
    # It collects the derived `fields` and `notes` for the user. `uses` names the inputs that had an
    # effect, so that the user can be told of the others.
    expansion = Expansion()
    job = job or Job()

    model_fields: dict[str, Any] = {}
    if model is not None:
        model_fields = {"layers": model.layers, "parameters": model.parameters}
        expansion.uses.add("model")
        if job.step_time is None:
            seconds = _step_seconds(expansion, cluster, model, job, given)
            model_fields["step_time"] = quantity(seconds, DURATION)
    if job.step_time is not None:
        model_fields["step_time"] = quantity(job.step_time, DURATION)
        expansion.uses.add("job.step_time")
    if model is not None or "gradient_bytes" in job.model_fields_set:
        model_fields["gradient_bits"] = 8 * job.gradient_bytes
        expansion.uses.add("job.gradient_bytes")
    if model_fields:
        expansion.fields["model"] = model_fields

    if cluster is not None:
        pools = working_pools(cluster)  # Those in which the job has nodes.
        if len(pools) > 1:
            expansion.fields["link"] = _link(expansion, cluster, pools, given)
            expansion.sources["link"] = "cluster.links"
            expansion.uses.add("cluster")

    # An error in a derived field names the input from which the field came.
    expansion.sources |= {
        "model": "model",
        "model.step_time": "job.step_time",
        "model.gradient_bits": "job.gradient_bytes",
    }
    return expansion


def _step_seconds(
    expansion: Expansion,
    cluster: Cluster | None,
    model: Transformer,
    job: Job,
    given: Mapping[str, Any],
) -> float:
    """Return the seconds in which the slowest site computes its equal share of the batch."""
    if cluster is None:
        message = "the step time needs a `cluster` or a measurement"
        fix = "Add `cluster`, or for example `job: {step_time: 2 s}`."
        raise ExpansionError("model", message, fix, code="missing-key")

    # A single pool describes every site, and the number of sites then comes from `link`.
    pools = working_pools(cluster)
    sites = len(pools)
    if sites == 1:
        sites = _count_given_sites(given)
        expansion.notes.append(
            f"Each of the {sites} sites is assumed to be identical to `{pools[0].name}`."
        )

    # `job_value` raises an error for a missing field; the message suggests the last argument.
    sequence = job_value(job, "sequence", "4096")
    samples = job_value(job, "global_batch", "256") / sites
    seconds_by_pool = {}
    for pool in pools:
        # These raise an error if the GPU lacks a value that the estimate needs.
        gpu_value(pool, "peak")
        gpu_value(pool, "memory_bandwidth")
        network = _site_network(expansion, cluster, pool)
        seconds = site_step_seconds(model, pool, network, job, sequence, samples)
        if seconds is None:
            message = f"the training state with its activations does not fit `{pool.name}`"
            fix = "Every site holds the whole model: give it more nodes, or give `job.step_time`."
            raise ExpansionError("cluster.pools", message, fix)
        seconds_by_pool[pool.name] = seconds

    slowest = max(seconds_by_pool, key=lambda name: seconds_by_pool[name])
    step_time = seconds_by_pool[slowest]
    expansion.notes.append(
        f"The step time is estimated at {step_time:.3g} s, in which `{slowest}` trains on "
        f"{samples:.4g} samples with Megatron-LM. A measured `job.step_time` replaces it."
    )

    # `features` lists how the model differs from a plain transformer. An unusual head size leaves
    # its layers identical and dense, and so needs no note.
    ignored = [feature.phrase for name, feature in model.features.items() if name != "head_size"]
    if ignored:
        expansion.notes.append(
            "All layers are synchronised as if identical, although the model has "
            f"{', '.join(ignored)}."
        )

    used = ("sequence", "global_batch", *RECIPE_FIELDS)
    expansion.uses |= {"cluster", "job.memory_share", *(f"job.{name}" for name in used)}
    return step_time


def _site_network(expansion: Expansion, cluster: Cluster, pool: Pool) -> Network | None:
    """Return the fabric between a pool's NVLink domains; `None` if it needs or describes none."""
    if pool.gpus <= pool.gpus_per_domain:
        return None
    if not any(nic.count for nic in pool.nics):
        expansion.notes.append(
            f"`{pool.name}` has no `nics`, so transfers between its nodes are not priced."
        )
        return None

    # Many files list only the NICs that reach the other sites, and omit the site's own fabric.
    other_sites = [other for other in working_pools(cluster) if other.name != pool.name]
    their_fabrics = {nic.fabric for other in other_sites for nic in other.nics}
    own_nics = tuple(
        nic for nic in pool.nics if nic.protocol != "tcp" or nic.fabric not in their_fabrics
    )
    if not any(nic.count for nic in own_nics):
        expansion.notes.append(
            f"`{pool.name}` lists no fabric of its own, so transfers within it are not priced."
        )
        return None

    network = fastest_network(cluster, pool.model_copy(update={"nics": own_nics}))
    expansion.notes.append(f"The nodes of `{pool.name}` communicate over `{network.nic.fabric}`.")
    return replace(network, nic=network.nic.under_nccl())


def _count_given_sites(given: Mapping[str, Any]) -> int:
    """Return the number of sites in the user's `link`; 2 if that is missing or malformed."""
    pairs = given_at(given, "link.between")
    if isinstance(pairs, list) and pairs:
        return len({str(given_at(pair, end)) for pair in pairs for end in ("a", "b")})

    participants = given_at(given, "link.participants") or 2
    try:
        return max(2, int(float(participants)))
    except (TypeError, ValueError, OverflowError):
        # Validation reports the error later.
        return 2


def _link(
    expansion: Expansion, cluster: Cluster, pools: tuple[Pool, ...], given: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the field `link` for two or more pools, and add notes to `expansion`."""
    pairs = list(itertools.combinations(pools, 2))
    routes = {}
    for one, other in pairs:
        route = route_between(cluster, one, other)
        if route is not None:
            routes[one.name, other.name] = route

    # A site has two neighbours in a ring, unless there are only two sites.
    needed_neighbours = min(2, len(pools) - 1)
    for pool in pools:
        neighbours = sum(pool.name in ends for ends in routes)
        if neighbours < needed_neighbours:
            message = f"`{pool.name}` reaches too few other pools to be part of a ring"
            fix = "Give the pools NICs on one fabric: `nics: [{fabric: wan, profile: TCP-10}]`."
            raise ExpansionError("cluster.pools", message, fix)
    expansion.notes += [note for route in routes.values() for note in route.notes]

    link = _latency(expansion, routes.values(), len(pools), given)

    # Bandwidths that the user gives replace those of the routes.
    if given_at(given, "link.between") is not None:
        return link
    if given_at(given, "link.bandwidth") is not None:
        return link | {"participants": len(pools)}

    # If all pairs are linked equally fast, every ring is as good as any other.
    bandwidths = {route.bandwidth for route in routes.values()}
    if len(bandwidths) == 1 and len(routes) == len(pairs):
        return link | {"participants": len(pools), "bandwidth": quantity(bandwidths.pop(), RATE)}

    between = [
        {"a": a, "b": b, "bandwidth": quantity(route.bandwidth, RATE)}
        for (a, b), route in routes.items()
    ]
    return link | {"between": between}


def _latency(
    expansion: Expansion, routes: Collection[Route], sites: int, given: Mapping[str, Any]
) -> dict[str, Any]:
    """Return `latency` as a field of `link`, or no field if the problem's default applies."""
    # The latency is the time of an empty all-reduce, which goes round the ring twice. Each round
    # waits for the longest hop; as the ring is not chosen yet, assume the longest of all routes.
    longest_hop = max(route.latency for route in routes)
    latency = 2 * ring_seconds(size=0.0, members=sites, rate=1.0, latency=longest_hop)
    derived = {"latency": quantity(latency, DURATION)}
    if latency >= USUAL_LATENCY or all(route.is_latency_stated for route in routes):
        return derived

    # The default latency of a NIC holds within a site, and says nothing of the distance to another.
    if given.get("schema_version") != 1:
        return {}
    if given_at(given, "link.latency") is None:
        expansion.notes.append(
            "Under `schema_version: 1`, sites without a stated latency are as close as the nodes "
            "of one site. Give `latency` in `cluster.links`, or write `schema_version: 2`."
        )
    return derived
