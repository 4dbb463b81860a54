"""Expansion of the shared `cluster`, `model` and `job` descriptions into this problem's fields."""

from collections.abc import Mapping
from itertools import combinations, product
from typing import Any

from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import readable
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    given_at,
    job_value,
    network_of,
    pool_path,
    quantity,
    size_path,
    switches_of,
    uncounted_parameters_notes,
)
from planner.models.descriptions.job import Job, Recipe, RunLength
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.fields import Model
from planner.models.heterogeneous_training.input.machines import Gpu, Link

MOST_CHUNKS = 16
"""Virtual stages per stage that the search is offered for a `job`."""
FASTEST_TCP = 12.5e9
"""The most bytes per second at which a node without a NIC for a trunk is assumed to reach it."""
_POOL_FIELDS = {
    "name",
    "hosts",
    "gpus_per_node",
    "nodes_per_domain",
    "calibration",
    "speed",
    "mtbf",
}
"""The fields that an entry of `clusters` takes from its pool unchanged."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `clusters`, `links`, `model`, `training` and `limits`."""
    expansion = Expansion()
    if cluster is not None:
        _add_clusters(expansion, cluster)
    if model is not None:
        shape = model.model_dump(
            mode="json", include=set(Model.model_fields), exclude_defaults=True
        )
        expansion.fields["model"] = shape | {"sequence": job_value(job, "sequence", "4096")}
        expansion.sources |= {"model": "model", "model.sequence": "job.sequence"}
        expansion.uses |= {"model", "job.sequence"}
        expansion.notes += uncounted_parameters_notes(model)
    elif job is not None and job.sequence is not None and given.get("model") is not None:
        expansion.fields["model"] = {"sequence": job.sequence}
        expansion.sources["model.sequence"] = "job.sequence"
        expansion.uses.add("job.sequence")
    if job is not None:
        _add_training(expansion, job, given)
        if "model" in expansion.fields and given.get("cost_model") != 1:
            _add_usual_practice(expansion, given)
    return expansion


def _add_clusters(expansion: Expansion, cluster: Cluster) -> None:
    names = {pool.name for pool in cluster.selected}
    expansion.fields["clusters"] = [_cluster(expansion, cluster, pool) for pool in cluster.selected]
    links = [link for link in cluster.links if {link.a, link.b} <= names]
    if links:
        expansion.fields["links"] = [
            link.model_dump(mode="json", exclude_defaults=True) for link in links
        ]
    _connect_to_trunks(expansion, cluster, links)
    _add_sources(expansion, cluster, links)
    expansion.uses.add("cluster")
    _add_storage(expansion, cluster)


def _add_sources(expansion: Expansion, cluster: Cluster, links: list[Link]) -> None:
    """Name the pool and link behind each entry; those outside the job shift their positions."""
    sources = expansion.sources
    sources |= {"clusters": "cluster.pools", "links": "cluster.links"}
    for position, link in enumerate(links):
        sources[f"links[{position}]"] = f"cluster.links[{cluster.links.index(link)}]"

    for position, pool in enumerate(cluster.selected):
        entry = f"clusters[{position}]"
        source = pool_path(cluster, pool)
        sources[entry] = source
        sources[f"{entry}.nodes"] = size_path(cluster, pool)
        # The interface that `_connect_to_trunks` assumes follows the pool's own NICs.
        sources[f"{entry}.nics[{len(pool.nics)}].bandwidth"] = f"{source}.nics"


def _connect_to_trunks(expansion: Expansion, cluster: Cluster, links: list[Link]) -> None:
    """Give linked pools that share no fabric one TCP interface for all their trunks.

    The interfaces form one fabric, as the world group of a job needs.
    """
    pools = {pool.name: pool for pool in cluster.selected}
    rates: dict[str, float] = {}
    for link in links:
        ends = pools[link.a], pools[link.b]
        if link.trunk is None or link.fabric is not None or _shared_rate(*ends):
            continue
        nic_rates = (max(nic.bandwidth for nic in pool.nics) for pool in ends if pool.nics)
        rate = min(link.trunk, FASTEST_TCP, *nic_rates)
        rates |= {name: max(rate, rates.get(name, 0.0)) for name in (link.a, link.b)}
    if not rates:
        return

    fabric = "-".join(rates) if len(rates) == 2 else "trunks"
    while any(nic.fabric == fabric for pool in pools.values() for nic in pool.nics):
        fabric += "_"

    # A trunk does not join the nodes inside a pool, so validation must still ask for their NICs.
    rates = {name: x for name, x in rates.items() if pools[name].nics or pools[name].nodes <= 1}
    for entry in expansion.fields["clusters"]:
        if entry["name"] in rates:
            bandwidth = quantity(rates[entry["name"]], LINK_RATE)
            entry["nics"].append({"fabric": fabric, "protocol": "tcp", "bandwidth": bandwidth})

    for a, b in combinations(rates, 2):
        if _is_shortcut(pools[a], pools[b], links, min(rates[a], rates[b])):
            expansion.fields["links"].append({"a": a, "b": b, "fabric": fabric, "down": True})

    for rate in sorted(set(rates.values())):
        names = ", ".join(f"`{name}`" for name in rates if rates[name] == rate)
        expansion.notes.append(
            f"In {names}, each node is assumed to reach its trunks over TCP at "
            f"{readable(rate, LINK_RATE)}, since the linked pools share no fabric. To change that, "
            "add a NIC such as `{fabric: eth, profile: TCP-25}` to all of them."
        )


def _shared_rate(a: Pool, b: Pool) -> float:
    """Return the B/s of one NIC on the fastest fabric that two pools share; 0 without one."""
    pairs = product(a.nics, b.nics)
    return max((min(x.bandwidth, y.bandwidth) for x, y in pairs if x.fabric == y.fabric), default=0)


def _is_shortcut(a: Pool, b: Pool, links: list[Link], rate: float) -> bool:
    """Return whether assumed interfaces of this rate would join two pools better than described."""
    between = [link for link in links if {link.a, link.b} == {a.name, b.name}]
    if between:
        return all(link.fabric for link in between)  # A link without `fabric` limits all fabrics.
    return _shared_rate(a, b) < rate


def _add_storage(expansion: Expansion, cluster: Cluster) -> None:
    """Add the rate of checkpoints if failures are to be counted, or say what is missing."""
    has_mtbf = [pool.mtbf is not None for pool in cluster.selected]
    if all(has_mtbf) and cluster.storage is not None:
        expansion.fields["storage_bandwidth"] = cluster.storage.model_dump(mode="json")["bandwidth"]
        expansion.sources["storage_bandwidth"] = "cluster.storage.bandwidth"
    elif any(has_mtbf):
        expansion.notes.append(
            "Checkpoints and failures are not counted: they need `cluster.storage.bandwidth`, and "
            "an `mtbf` in every pool."
        )


def _cluster(expansion: Expansion, cluster: Cluster, pool: Pool) -> dict[str, Any]:
    """Return a pool as an entry of `clusters`, and add what is approximated to the notes."""
    fields = pool.model_dump(mode="json", include=_POOL_FIELDS, exclude_defaults=True)
    if pool.price is not None:
        fields["price"] = pool.gpu_price
    gpu = pool.gpu.model_dump(mode="json", include=set(Gpu.model_fields), exclude_defaults=True)
    nics = []
    for nic in (each.under_nccl() for each in pool.nics):
        if switches := switches_of(cluster, pool, nic):
            fields.setdefault("switches", {})[nic.fabric] = switches
        # `profile` stays, so that `--set` of another has its effect; results store its values.
        plain = nic.model_copy(update={"efficiency": nic.large_efficiency})
        nics.append(plain.model_dump(mode="json", exclude_defaults=True))
        expansion.notes += network_of(cluster, nic, by_phase=True).notes
        if not isinstance(nic.efficiency, float):
            expansion.notes.append(
                f"All transfers of `{pool.name}` on `{nic.fabric}` use the efficiency at the "
                f"largest size of its curves: {nic.large_efficiency:.0%}."
            )
    return fields | {"nodes": pool.nodes, "gpu": gpu, "nics": nics}


def _add_training(expansion: Expansion, job: Job, given: Mapping[str, Any]) -> None:
    if given_at(given, "training.global_batch") is None:
        job_value(job, "global_batch", "256")
    names = {"global_batch", *Recipe.model_fields}
    if "model" in expansion.fields or given.get("model") is not None:
        # Layer profiles do not say how many tokens a sample has.
        names |= {"tokens", *RunLength.model_fields}
    expansion.fields["training"] = job.model_dump(mode="json", include=names, exclude_unset=True)
    if "memory_share" in job.model_fields_set:
        expansion.fields["limits"] = {"memory_share": job.memory_share}
    expansion.sources |= {"training": "job", "limits.memory_share": "job.memory_share"}
    expansion.uses |= {f"job.{name}" for name in (*names, "memory_share")}


def _add_usual_practice(expansion: Expansion, given: Mapping[str, Any]) -> None:
    """Turn on what every framework has and practitioners use, unless the user has set it.

    These cannot be the defaults of the fields, since stored instances omit defaults.
    """
    if given_at(given, "training.overlap_gradients") is None:
        expansion.fields["training"].setdefault("overlap_gradients", True)
    if given_at(given, "search.interleave") is None:
        expansion.fields["search"] = {"interleave": list(range(1, MOST_CHUNKS + 1))}
