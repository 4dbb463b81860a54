"""Derives the input of model placement from the shared `cluster`, `model` and `job` descriptions.

A cluster consists of *pools* of identical hosts. Every GPU becomes a *node* of this problem. An
entry of the user's `nodes` that is named after a pool overrides fields of all that pool's nodes.
An entry of `models` that names a `model` gets its `size` from that model's parameters.

`given` holds the fields as the user wrote them, not yet validated. The returned `Expansion` has the
`rewritten` fields, the description to name in an error about each (`sources`), the inputs that had
an effect (`uses`), and `notes` for the user. `quantity` writes a number with its unit.
"""

from collections.abc import Mapping
from typing import Any

from pydantic import ValidationError

from planner.models.base.quantities import RATE, SIZE
from planner.models.base.readable import readable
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
from planner.models.model_placement.instance import MAX_NODES, Model, Node

LOAD_BANDWIDTH = 25e9
"""The assumed bytes per second from host to GPU memory: 80 % of PCIe 4.0 x16."""
SMALL_CACHE = 1e9
"""Bytes beside its weights that a server needs to start, for its KV cache and activations."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `nodes`, one per GPU, and `models` with the size of their weights."""
    expansion = Expansion()
    job = job or Job()
    models = given.get("models")
    entries = models if isinstance(models, list) else []

    if any(isinstance(entry, dict) and "model" in entry for entry in entries):
        expansion.rewritten["models"] = [_with_size(expansion, entry, job) for entry in entries]

    if cluster is not None:
        # A model without a `load_time` takes its size divided by the node's `load_bandwidth`.
        needs_bandwidth = any(given_at(entry, "load_time") is None for entry in entries)
        _add_nodes(expansion, cluster, job, given.get("nodes"), needs_bandwidth=needs_bandwidth)

        # A lowered `job.memory_share` sets memory aside for the caches, as `reserved` does.
        is_share_lowered = job.memory_share < Job().memory_share
        if "nodes" in expansion.rewritten and not is_share_lowered:
            _add_caches(expansion, cluster, given, entries)
    return expansion


def _with_size(expansion: Expansion, entry: Any, job: Job) -> Any:
    """Return an entry of `models` with its `model` replaced by a default name and size."""
    if not isinstance(entry, dict) or "model" not in entry:
        return entry

    fields = {key: value for key, value in entry.items() if key != "model"}
    model = entry["model"]
    if not isinstance(model, Transformer):  # Only a loaded description has a number of parameters.
        return fields

    if model.name is not None:
        fields = {"name": model.name} | fields
    if fields.get("size") is not None:
        name = fields.get("name")
        expansion.notes.append(f"The `size` of `{name}` replaces that of its `model`.")
        return fields

    expansion.uses.add("job.parameter_bytes")
    return fields | {"size": quantity(model.parameters * job.parameter_bytes, SIZE)}


def _add_nodes(
    expansion: Expansion, cluster: Cluster, job: Job, given_nodes: Any, *, needs_bandwidth: bool
) -> None:
    """Add the cluster's GPUs as `nodes`; `needs_bandwidth` if some model has no `load_time`."""
    overrides_by_pool = _overrides_by_pool(cluster, given_nodes)
    if overrides_by_pool is None:
        expansion.notes.append("`nodes` names no pool, so it replaces the GPUs of the `cluster`.")
        return

    try:
        for entry in given_nodes or ():
            Node.model_validate(entry)
    except ValidationError:
        return  # Validation then reports the error once, and not for every host of the pool.

    nodes = []
    for pool in working_pools(cluster):  # Each pool, reduced to the hosts that the job uses.
        overrides = overrides_by_pool.get(pool.name, {})
        defaults = _memory_fields(expansion, pool, job, overrides)
        if needs_bandwidth and "load_bandwidth" not in overrides:
            defaults["load_bandwidth"] = quantity(LOAD_BANDWIDTH, RATE)
            expansion.notes.append(
                "GPUs are assumed to load models from host memory at "
                f"{LOAD_BANDWIDTH / 1e9:g} GB/s. To change that, set `nodes: [{{name: "
                "POOL, load_bandwidth: ...}]`."
            )
        if pool.speed != 1:
            expansion.notes.append(f"The `speed` of `{pool.name}` does not change `run_time`.")
        nodes += [{**entry, **defaults, **overrides} for entry in _node_entries(pool, overrides)]

    expansion.rewritten["nodes"] = nodes
    expansion.sources["nodes"] = "cluster"
    expansion.uses.add("cluster")


def _add_caches(
    expansion: Expansion, cluster: Cluster, given: Mapping[str, Any], entries: list[Any]
) -> None:
    """Give each of the `entries` of `models` that has a server of its own a default `cache`."""
    overrides_by_pool = _overrides_by_pool(cluster, given.get("nodes")) or {}
    pools = [overrides_by_pool.get(pool.name, {}) for pool in working_pools(cluster)]
    if all("reserved" in overrides for overrides in pools):
        return

    has_slots = all(overrides.get("slots") for overrides in pools)
    servers = [index for index, entry in enumerate(entries) if _needs_cache(entry, has_slots)]
    if not servers:
        return

    cache = readable(SMALL_CACHE, SIZE)
    if given.get("schema_version") == 1:
        expansion.notes.append(
            f"`schema_version: 1` keeps no memory for KV caches. For {cache} beside each loaded "
            "model, write `schema_version: 2`."
        )
        return

    models = expansion.rewritten.setdefault("models", list(entries))
    for index in servers:
        models[index] = models[index] | {"cache": quantity(SMALL_CACHE, SIZE)}
    expansion.notes.append(
        f"Each loaded model, but no adapter, is assumed to need {cache} for its KV cache. To "
        "change that, set its `cache`, or give every pool a `reserved`."
    )


def _needs_cache(entry: Any, has_slots: bool) -> bool:
    """Return whether an entry of `models` states no `cache`, and is not an adapter.

    An adapter names no `model`. It is small, or the nodes have `slots`, as the exports assume.
    """
    if not isinstance(entry, dict) or "cache" in entry:
        return False
    if "model" in entry:
        return True

    try:
        size = Model.model_validate(entry).size or 0
    except ValidationError:
        return False  # Validation reports the error later.
    return size >= SMALL_CACHE and not has_slots


def _overrides_by_pool(cluster: Cluster, given_nodes: Any) -> dict[str, dict[str, Any]] | None:
    """Return the user's fields for each pool, or `None` if the given `nodes` name no pool."""
    if given_nodes is None:
        return {}
    if not isinstance(given_nodes, list):
        return None

    pools = [pool.name for pool in cluster.pools]
    names = [given_at(entry, "name") for entry in given_nodes]
    if not any(name in pools for name in names):
        return None

    for index, name in enumerate(names):
        if name not in pools or name in names[:index]:
            message = "if any entry of `nodes` names a pool, each entry must name a different pool"
            fix = f"Write one of {', '.join(pools)}, each once."
            raise ExpansionError(f"nodes[{index}]", message, fix, code="unknown-node")

    overrides = {}
    for entry in given_nodes:
        overrides[entry["name"]] = {key: value for key, value in entry.items() if key != "name"}
    return overrides


def _memory_fields(
    expansion: Expansion, pool: Pool, job: Job, overrides: dict[str, Any]
) -> dict[str, Any]:
    """Return the `memory` of one GPU, and the `reserved` part that weights cannot use."""
    if "memory" in overrides:
        return {}

    fields = {"memory": quantity(pool.gpu.memory, SIZE)}
    if "reserved" not in overrides:
        # `job.memory_share` is the share of a GPU's memory that may be filled.
        fields["reserved"] = quantity(round(pool.gpu.memory * (1 - job.memory_share)), SIZE)
        expansion.uses.add("job.memory_share")
    return fields


def _node_entries(pool: Pool, overrides: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a pool's entries of `nodes`: one per host, unless the user has given a `count`."""
    if "count" in overrides:
        return [{"name": pool.name}]
    if pool.gpus > MAX_NODES:
        message = f"this problem takes at most {MAX_NODES:,} GPUs, not {pool.gpus:,}"
        raise ExpansionError("cluster", message, "Select fewer `nodes`.", code="out-of-range")

    # An entry stands for `count` nodes. If these are several, each gets an index after the name,
    # which gives `host/0`, `host/1`, and so on.
    separator = "/" if pool.gpus_per_node > 1 else ""
    return [{"name": host + separator, "count": pool.gpus_per_node} for host in pool.host_names]
