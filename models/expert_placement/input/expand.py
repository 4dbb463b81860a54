"""Derives this problem's `topology` and `model` from the shared `cluster`, `model` and `job`."""

import contextlib
from collections.abc import Mapping
from typing import Any

from pydantic_core import PydanticCustomError

from planner.models.base.field_errors import fix_of
from planner.models.base.quantities import COMPUTE, RATE, SIZE
from planner.models.descriptions.catalog import model_catalog
from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    gpu_value,
    quantity,
    size_path,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.routes import interconnect
from planner.models.descriptions.transformer import Tensor, Transformer
from planner.models.expert_placement.input.engine_support import FAMILIES
from planner.models.expert_placement.input.fields import MAX_SIZE, moe_sizes, named_sizes

MEMORY_EFFICIENCY, COMPUTE_EFFICIENCY = 0.83, 0.615
"""Shares of the data-sheet rates; fitted to InferSim's FP8 grouped GEMMs on H800."""
_OTHER_COSTS = ("distance", "intra_node_cost")
"""Fields of `topology` with which the user sets the unit of costs."""


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return `topology` with its rates, and the sizes of the MoE layers as `model`."""
    expansion = Expansion()
    if cluster is not None:
        _add_topology(expansion, cluster, given)
    if model is not None:
        _add_model(expansion, model)
    if job is not None and "parameter_bytes" in job.model_fields_set:
        precision = {"bytes_per_weight": job.parameter_bytes}
        if isinstance(name := given.get("model"), str):
            expansion.rewritten["model"] = {"name": name, **precision}
        else:
            expansion.fields.setdefault("model", {}).update(precision)
        expansion.sources["model.bytes_per_weight"] = "job.parameter_bytes"
        expansion.uses.add("job.parameter_bytes")

    # Stored violations name `redundant_experts`, whichever field sets the slots.
    has_slots = given_at(given, "limits.slots_per_gpu") is not None
    slots = "limits.slots_per_gpu" if has_slots else "limits.extra_slots"
    expansion.sources["limits.redundant_experts"] = slots
    return expansion


def _add_topology(expansion: Expansion, cluster: Cluster, given: Mapping[str, Any]) -> None:
    if cluster.gpus > MAX_SIZE:
        message = f"an expert-parallel group has at most {MAX_SIZE:,} GPUs, not {cluster.gpus:,}"
        raise ExpansionError("cluster", message, "Select its `nodes` or `hosts`.")
    for key in ("gpus", "nodes"):
        if given_at(given, f"topology.{key}") is not None:
            message = f"both `cluster` and `topology.{key}` give the number of GPUs"
            fix = "Remove it, and select `nodes` or `hosts` of the cluster."
            raise ExpansionError(f"topology.{key}", message, fix, code="one-of")
    links = interconnect(cluster)
    topology: dict[str, Any] = {"gpus": cluster.gpus, "nodes": cluster.gpus // links.gpus_per_node}
    # Nodes of one GPU send nothing within the node, but times are reported only with a rate.
    if gpu_bandwidth := links.gpu_bandwidth or links.node_bandwidth:
        topology["gpu_bandwidth"] = quantity(gpu_bandwidth, RATE)
    if links.node_bandwidth and gpu_bandwidth:
        topology["node_bandwidth"] = quantity(links.node_bandwidth, RATE)
        # The cost of a token is its time on the link, in units of that within a node.
        slowdown = gpu_bandwidth * links.gpus_per_node / links.node_bandwidth
        if all(given_at(given, f"topology.{key}") is None for key in _OTHER_COSTS):
            topology["inter_node_cost"] = max(1.0, round(slowdown, 2))
    if given.get("schema_version") != 1:
        topology["gpu_memory"] = quantity(min(pool.gpu.memory for pool in links.pools), SIZE)
    expansion.fields["topology"] = topology | _compute_rates(links.pools)
    has_rates = all(pool.gpu.peak and pool.gpu.memory_bandwidth for pool in links.pools)
    if has_rates and given_at(given, "workload.tokens_per_pass") is not None:
        expansion.fields["topology"] |= _kernel_rates(links.pools, given)
    expansion.notes += links.notes
    size = size_path(cluster, links.pools[0]) if len(links.pools) == 1 else "cluster"
    expansion.sources |= {"topology": "cluster", "topology.gpus": size, "topology.nodes": size}
    expansion.uses.add("cluster")


def _compute_rates(pools: tuple[Pool, ...]) -> dict[str, Any]:
    """Return the sustained rate of the fastest kind of GPU, and each GPU's speed relative to it."""
    if len({pool.gpu for pool in pools}) == 1 and pools[0].gpu.peak is None:
        fields = {}
        speeds = [pool.speed for pool in pools]
    else:
        rates = [gpu_value(pool, "peak") * pool.fit.matrix_efficiency for pool in pools]
        fields = {"gpu_compute": quantity(max(rates), COMPUTE)}
        speeds = [pool.speed * rate / max(rates) for pool, rate in zip(pools, rates, strict=True)]
    if set(speeds) == {1.0}:
        return fields
    by_gpu = [speed for pool, speed in zip(pools, speeds, strict=True) for _ in range(pool.gpus)]
    return {**fields, "speeds": by_gpu}


def _kernel_rates(pools: tuple[Pool, ...], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the rates of expert kernels at speed 1; of several kinds of GPU, the lowest."""
    rates = [gpu_value(pool, "peak") * pool.fit.matrix_efficiency for pool in pools]

    def lowest(figure: str) -> float:
        # A GPU without units for a precision computes in 16 bits.
        values = (getattr(pool.gpu, figure) or gpu_value(pool, "peak") for pool in pools)
        return min(value * (max(rates) / rate) for value, rate in zip(values, rates, strict=True))

    fields = {
        "gpu_memory_bandwidth": quantity(MEMORY_EFFICIENCY * lowest("memory_bandwidth"), RATE)
    }
    for bits in () if given_at(given, "topology.gpu_compute") else ("", "_8bit", "_4bit"):
        fields[f"gpu_compute{bits}"] = quantity(COMPUTE_EFFICIENCY * lowest(f"peak{bits}"), COMPUTE)
    return fields


def _add_model(expansion: Expansion, model: Transformer) -> None:
    try:
        sizes = moe_sizes(model)
    except PydanticCustomError as error:
        fix = fix_of(error)
        raise ExpansionError("model", error.message(), fix, code=error.type) from None
    # Exports need to know that no layer is dense.
    fields = {**sizes, "dense_layers": list(sizes.get("dense_layers", ()))}
    # With the name they also know how an engine treats the model.
    with contextlib.suppress(PydanticCustomError):  # The name may be that of a dense `base`.
        if named_sizes(model.name) == sizes:
            fields["name"] = model.name
    if "name" not in fields and (name := _catalog_name(model)):
        fields["name"] = name
        expansion.notes.append(f"The model has the layers of `{name}`, and is treated as such.")
    expansion.fields["model"] = fields
    expansion.sources["model"] = "model"
    expansion.uses.add("model")


def _catalog_name(model: Transformer) -> str | None:
    """Return the model of the catalog that has the same layers, as for its `config.json`."""
    catalog = model_catalog()
    sizes = moe_sizes(model)
    names = [name for family in FAMILIES.values() for name in family.models if name in catalog]
    described = [name for name in names if "moe" not in catalog[name]]
    candidates = [Transformer.named(name) for name in described if named_sizes(name) == sizes]
    equal = [each for each in candidates if _layer_tensors(each) == _layer_tensors(model)]
    if not equal:
        return None

    # Qwen3 and Qwen3-VL differ only in their type, and the releases of Kimi K2 in their settings.
    def likeness(other: Transformer) -> tuple[bool, bool]:
        return other.model_type == model.model_type, other.settings == model.settings

    return max(equal, key=likeness).name


def _layer_tensors(model: Transformer) -> list[Tensor]:
    """Return the weights without the vocabulary, which fine-tuning may extend."""
    return [tensor for tensor in model.tensors() if tensor.layers]
