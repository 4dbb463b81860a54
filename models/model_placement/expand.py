"""The `nodes` from the shared `cluster`, and the `size` of entries of `models` that name one."""

from collections.abc import Mapping
from typing import Any

from pydantic import ValidationError

from planner.models.base.quantities import RATE, SIZE
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    quantity,
    working_pools,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer
from planner.models.model_placement.instance import MOST_NODES, Node

LOAD_BANDWIDTH = 25e9
"""Bytes per second from host to GPU memory that are assumed: 80 % of PCIe 4.0 x16."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `nodes`, one per GPU, and `models` with the size of their weights."""
    expansion = Expansion()
    job = job or Job()
    models = given.get("models")
    entries = models if isinstance(models, list) else []
    if any(isinstance(entry, dict) and "model" in entry for entry in entries):
        expansion.rewritten["models"] = [_sized(expansion, entry, job) for entry in entries]
    if cluster is not None:
        needs_bandwidth = any(given_at(entry, "load_time") is None for entry in entries)
        _add_nodes(expansion, cluster, job, given.get("nodes"), needs_bandwidth=needs_bandwidth)
    return expansion


def _sized(expansion: Expansion, entry: Any, job: Job) -> Any:
    if not isinstance(entry, dict) or "model" not in entry:
        return entry
    own = {key: value for key, value in entry.items() if key != "model"}
    model = entry["model"]
    if not isinstance(model, Transformer):
        return own
    if model.name is not None:
        own = {"name": model.name} | own
    if own.get("size") is not None:
        expansion.notes.append(f"The `size` of `{own.get('name')}` replaces that of its `model`.")
        return own
    expansion.uses.add("job.parameter_bytes")
    return own | {"size": quantity(model.parameters * job.parameter_bytes, SIZE)}


def _add_nodes(
    expansion: Expansion, cluster: Cluster, job: Job, own: Any, *, needs_bandwidth: bool
) -> None:
    """Add the GPUs; an entry of the user's `nodes` named after a pool changes those of the pool."""
    changes = _changes_by_pool(cluster, own)
    if changes is None:
        expansion.notes.append("`nodes` names no pool, so it replaces the GPUs of the `cluster`.")
        return
    try:
        for entry in own or ():
            Node.model_validate(entry)
    except ValidationError:
        return  # Validation then reports the error once, and not for every host of the pool.
    nodes = []
    for pool in working_pools(cluster):
        change = changes.get(pool.name, {})
        figures = _figures(expansion, pool, job, change)
        if needs_bandwidth and "load_bandwidth" not in change:
            figures["load_bandwidth"] = quantity(LOAD_BANDWIDTH, RATE)
            expansion.notes.append(
                "GPUs are assumed to load models from host memory at "
                f"{LOAD_BANDWIDTH / 1000000000.0:g} GB/s. To change that, set `nodes: [{{name: "
                "POOL, load_bandwidth: ...}]`."
            )
        if pool.speed != 1:
            expansion.notes.append(f"The `speed` of `{pool.name}` does not change `run_time`.")
        nodes += [{**group, **figures, **change} for group in _groups(pool, change)]
    expansion.rewritten["nodes"] = nodes
    expansion.sources["nodes"] = "cluster"
    expansion.uses.add("cluster")


def _changes_by_pool(cluster: Cluster, own: Any) -> dict[str, dict[str, Any]] | None:
    """Return the user's fields for each pool; `None` if `nodes` is a list in its own right."""
    if own is None:
        return {}
    pools = [pool.name for pool in cluster.pools]
    names = [given_at(entry, "name") for entry in own] if isinstance(own, list) else []
    if not any(name in pools for name in names):
        return None
    for at, name in enumerate(names):
        if name not in pools or name in names[:at]:
            message = "if any entry of `nodes` names a pool, each entry must name a different pool"
            fix = f"Write one of {', '.join(pools)}, each once."
            raise ExpansionError(f"nodes[{at}]", message, fix, code="unknown-node")
    return {entry["name"]: {k: v for k, v in entry.items() if k != "name"} for entry in own}


def _figures(expansion: Expansion, pool: Pool, job: Job, change: dict[str, Any]) -> dict[str, Any]:
    """Return the memory of one GPU, and the part of it that weights cannot use."""
    if "memory" in change:
        return {}
    figures = {"memory": quantity(pool.gpu.memory, SIZE)}
    if "reserved" not in change:
        figures["reserved"] = quantity(round(pool.gpu.memory * (1 - job.memory_share)), SIZE)
        expansion.uses.add("job.memory_share")
        if "memory_share" not in job.model_fields_set:
            expansion.notes.append(
                f"Weights may fill {job.memory_share:.0%} of a GPU, which leaves nothing for KV "
                "cache. Lower `job.memory_share`, or give `reserved`."
            )
    return figures


def _groups(pool: Pool, change: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the names and counts of the entries of `nodes` for a pool."""
    if "count" in change:
        return [{"name": pool.name}]
    if pool.gpus > MOST_NODES:
        message = f"this problem takes at most {MOST_NODES:,} GPUs, not {pool.gpus:,}"
        raise ExpansionError("cluster", message, "Select fewer `nodes`.", code="out-of-range")
    # The number of the GPU is appended to the name.
    separator = "/" if pool.gpus_per_node > 1 else ""
    return [{"name": host + separator, "count": pool.gpus_per_node} for host in pool.host_names]
